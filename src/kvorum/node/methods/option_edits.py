"""Applies an API call's changes to a file of options, such as datacenter.cfg or a node's configuration."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from kvorum.core.errors import ParameterError
from kvorum.core.options_file import OptionsFile


def option_edit(
    changes: Mapping[str, object], delete: Collection[str], description: str | None
) -> Callable[[str], str]:
    """Returns the function for ``edit_file``. Raises ``ParameterError`` if an option is set and deleted."""
    if conflicts := sorted(changes.keys() & set(delete)):
        raise ParameterError({key: f"can't delete '{key}' and set it at the same time" for key in conflicts})

    def change(text: str) -> str:
        new = OptionsFile.parse(text).changed({key: str(value) for key, value in changes.items()}, delete)
        if description is not None or "description" in delete:
            new = new.with_description(description or "")
        return new.render()

    return change
