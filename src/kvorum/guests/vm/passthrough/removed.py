"""Remembers the mappings that were removed while guests named them.

A new mapping with such a name would give those guests a device or a directory that nobody has granted them.
The file has a line for each mapping, such as ``dir/share``. A line goes when its name is used again.
"""

from __future__ import annotations

from kvorum.store import Edit

FILE = "mapping/removed"


def names(edit: Edit) -> set[str]:
    """Returns the ``Kind.id`` of each such mapping."""
    return set(edit.text(FILE).split())


def note(edit: Edit, mapping: str) -> None:
    """Add a mapping's ``Kind.id``."""
    _write(edit, names(edit) | {mapping})


def take(edit: Edit, mapping: str) -> bool:
    """Remove a mapping's ``Kind.id``, and return whether the file had it."""
    noted = names(edit)
    if mapping in noted:
        _write(edit, noted - {mapping})
    return mapping in noted


def _write(edit: Edit, mappings: set[str]) -> None:
    if mappings:
        edit.write(FILE, "".join(f"{each}\n" for each in sorted(mappings)))
    else:
        edit.delete(FILE)
