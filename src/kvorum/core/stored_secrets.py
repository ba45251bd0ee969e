"""Keeps a stored secret from being sent to an address for which nobody has entered it. Does no I/O.

Users who may change a server's address can't read its password. Without this rule, they could enter a server
of their own and receive the password there. Root can read all secrets, so the rule does not apply to root.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from kvorum.core.errors import ParameterError

MASK = "**********"
"""Stands for a secret in an answer. A client that sends it back keeps the stored value."""


def require_again(
    before: Mapping[str, object], after: Mapping[str, object], kept: Collection[str], *, by_root: bool
) -> None:
    """Raise ``ParameterError`` if a change of an address keeps a stored secret.

    ``before`` and ``after`` have the settings that decide who receives the secrets. ``kept`` has the
    parameters whose stored secrets the request neither replaces nor removes.
    """
    changed = [key for key in {**before, **after} if before.get(key) != after.get(key)]
    if changed and kept and not by_root:
        cause = f"enter it again, because '{changed[0]}' changes and a stored secret goes to no new address"
        raise ParameterError(dict.fromkeys(kept, cause))
