"""Tells all nodes which backups are pinned (protected), so that none prunes a copy of them.

A pin lies beside its backup. The cluster's file repeats it for the time in which that place does not answer.
The node that lists a place keeps the file up to date.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

import msgspec

from kvorum.core import lenient
from kvorum.storage import prune
from kvorum.storage.entry import StorageEntry
from kvorum.store import Edit, Store, edit_files

FILE = "backup-pins.json"
"""Maps ``STORAGE`` or ``STORAGE/NODE`` to the results of ``key_of``. **A stored format.**"""


def key_of(volid: str) -> str:
    """Returns a text that is equal for all copies of a backup, or "" for a renamed backup."""
    parsed = prune.parse_backup_name(volid)
    return f"{parsed[0]}-{parsed[1]}-{parsed[2]:%Y%m%d-%H%M%S}" if parsed else ""


def pinned(store: Store, storages: Iterable[StorageEntry]) -> set[str]:
    """Returns the keys of the backups that are pinned in a place that still exists."""
    nodes, file = {store.node, *store.membership.nodes}, store.read(FILE)
    places = {_place(entry, node) for entry in storages for node in nodes}
    by_place = _decode(file.data if file is not None else b"")
    return {key for place in places & by_place.keys() for key in by_place[place]}


async def note_all(store: Store, entry: StorageEntry, listed: Mapping[str, bool]) -> None:
    """Record which of the listed backups on a storage of this node are pinned. Raises ``KvorumError``.

    A backup that is not listed keeps its pin, because its disk may only be unplugged.
    """
    with_pin = {key_of(volid) for volid, is_pinned in listed.items() if is_pinned}
    await _change(store, entry, lambda keys: keys - {*map(key_of, listed)} | with_pin)


async def note_one(store: Store, entry: StorageEntry, volid: str, *, is_pinned: bool) -> None:
    """Record that a backup on a storage of this node has got or lost its pin. Raises ``KvorumError``."""
    key = key_of(volid)
    await _change(store, entry, lambda keys: keys | {key} if is_pinned else keys - {key})


def without_node(text: str, node: str) -> str:
    """Returns the file's text without the places of a node."""
    before = _decode(text.encode(errors="replace"))
    left = {place: keys for place, keys in before.items() if not place.endswith(f"/{node}")}
    return text if left == before else msgspec.json.encode(left, order="sorted").decode()


async def _change(store: Store, entry: StorageEntry, changed: Callable[[set[str]], set[str]]) -> None:
    def change(edit: Edit) -> None:
        file, place = edit.original(FILE), _place(entry, store.node)
        before = _decode(file.data if file is not None else b"")
        after = before | {place: sorted(changed({*before.get(place, ())}) - {""})}
        after = {place: keys for place, keys in after.items() if keys}
        if after != before:
            edit.write(FILE, msgspec.json.encode(after, order="sorted"))

    await edit_files(store, change, who="root@pam")


def _place(entry: StorageEntry, node: str) -> str:
    return entry.id if entry.shared else f"{entry.id}/{node}"


def _decode(data: bytes) -> dict[str, list[str]]:
    return (lenient.from_json(data, dict[str, list[str]]) if data else None) or {}
