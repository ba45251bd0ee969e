"""Records the settings that are open only because an upgrade or a move has written an old meaning out.

Whoever writes such a value also records it, in the same transaction::

    edit.write(path, text_with_verify_0)
    openings.record(edit, REALM, "corp")

A package declares a ``Kind``, and adds it to ``KINDS`` in ``monitoring/problems/openings.py``. One problem
then lists the entries, and one command closes them. What a user has set is never recorded, and so never
listed. An entry ends when somebody changes its setting.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from kvorum.store.cluster_files import ClusterFile
from kvorum.store.edits import Edit

FILE = "openings"
"""Has one id in each line: ``KIND:NAME``, or only ``KIND`` for a setting that exists once."""
CARD, NODE = "card", "node"
"""The kinds whose names are ``VMID/KEY`` and a node's name. They follow their guest or node."""


@dataclass(frozen=True, slots=True)
class Kind:
    """Declares one kind of setting. Both functions get the entry's name, and must accept any file."""

    id: str
    """The file stores it, so it must not change."""
    files: tuple[str, ...]
    """The files and folders that ``describe`` reads."""
    describe: Callable[[Edit, str], str | None]
    """Names the setting for a list in any language, as in ``realm corp (verify 0)``.

    Returns ``None`` if the setting has changed since, and "" if it opens nothing at present.
    """
    close: Callable[[Edit, str], None]
    """Gives the setting today's default. May raise ``KvorumError`` with what must be done first."""


def recorded(text: str) -> list[str]:
    """Returns the ids in the text of ``FILE``."""
    return list(dict.fromkeys(text.split()))


def record(edit: Edit, kind: Kind | str, name: str = "") -> None:
    """Add an entry. The name has no spaces."""
    id = kind if isinstance(kind, str) else kind.id
    edit.update(FILE, _render([*recorded(edit.text(FILE)), f"{id}:{name}" if name else id]))


def forget(edit: Edit, *ids: str) -> None:
    """Remove entries, and the file with the last one."""
    if text := _render(id for id in recorded(edit.text(FILE)) if id not in ids):
        edit.update(FILE, text)
    else:
        edit.delete(FILE)


def _render(ids: Iterable[str]) -> str:
    return "".join(f"{id}\n" for id in dict.fromkeys(ids))


def _replaced(text: str, id: str, line: str) -> str:
    """Replaces the lines that the pattern ``id`` matches."""
    return re.sub(rf"(?m)^{id}$\n?", line, text)


DECLARED = ClusterFile(
    FILE,
    rename_node=lambda text, old, new: _replaced(text, re.escape(f"{NODE}:{old}"), f"{NODE}:{new}\n"),
    remove_node=lambda text, node: _replaced(text, re.escape(f"{NODE}:{node.name}"), ""),
    remove_guest=lambda text, guest: _replaced(text, f"{CARD}:{guest.vmid}/.*", ""),
)
