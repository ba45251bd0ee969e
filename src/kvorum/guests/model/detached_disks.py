"""Remembers the key and the options that an unused disk last had, so that Attach can propose them.

They are not stored in the ``unusedN`` line, because clients take that line for a volume's id.
"""

from __future__ import annotations

from typing import TypedDict

import msgspec

from kvorum.core import lenient
from kvorum.guests.model.config import GuestConfig
from kvorum.store import Delete, Store, Write

PATH = "detached-disks/{vmid}"
_OF_THE_VOLUME = ("size", "format")


class Drive(TypedDict):
    """How a volume was last attached. It is stored, so fields may only be added."""

    key: str
    options: dict[str, str]


def of_unused(store: Store, config: GuestConfig) -> dict[str, Drive]:
    """Returns the former drives by the keys of the unused disks, such as ``unused0``."""
    stored = _read(store, config.vmid)
    return {key: stored[disk.file] for key, disk in config.unused.items() if disk.file in stored}


def following(store: Store, before: GuestConfig, after: GuestConfig) -> list[Write | Delete]:
    """Returns the operations for the transaction that writes ``after``."""
    stored, path = _read(store, after.vmid), PATH.format(vmid=after.vmid)
    unused = {disk.file for disk in after.unused.values()}
    drives = {volume: drive for volume, drive in stored.items() if volume in unused}
    for key, disk in before.disks.items() if unused else ():
        if disk.file in unused:
            options = {name: value for name, value in disk.options.items() if name not in _OF_THE_VOLUME}
            drives[disk.file] = Drive(key=key, options=options)
    if drives == stored:
        return []
    return [Write(path, msgspec.json.encode(drives)) if drives else Delete(path)]


def _read(store: Store, vmid: int) -> dict[str, Drive]:
    file = store.read(PATH.format(vmid=vmid))
    return (lenient.from_json(file.data, dict[str, Drive]) if file else None) or {}
