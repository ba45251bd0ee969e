"""Reads and changes the update's record in the store."""

from __future__ import annotations

from collections.abc import Callable

from kvorum.store import Edit, Store, edit_files
from kvorum.workflows.rolling_update import control
from kvorum.workflows.rolling_update.record import FILE, Record, Unreadable, decode, encode

WHO = "root@pam"
"""The author of the daemons' changes."""


def read(store: Store) -> Record | None:
    """Returns the record of the latest update, if there is one. Raises ``Unreadable``."""
    file = store.read(FILE)
    return decode(file.data) if file is not None else None


def read_usable(store: Store) -> Record | None:
    """Like ``read``, but an unreadable record counts as none. The list of problems reports such a record."""
    try:
        return read(store)
    except Unreadable:
        return None


def starts_at_boot(store: Store, vmid: int) -> bool:
    """Returns false for a guest of this node that was off before the update rebooted the node."""
    return control.starts_at_boot(read_usable(store), store.node, vmid)


async def change(store: Store, edit: Callable[[Record | None], Record | None], who: str = WHO) -> bool:
    """Replace the record with ``edit(record)``, unless that is ``None``. Returns whether it was replaced.

    Raises ``Unreadable``, and the errors of ``edit`` and of ``Store.transact``.
    """

    def change_file(files: Edit) -> bool:
        file = files.original(FILE)
        if (record := edit(decode(file.data) if file is not None else None)) is not None:
            files.write(FILE, encode(record))
        return record is not None

    return await edit_files(store, change_file, who=who)
