"""Tells all nodes which backups are pinned (protected), so that none prunes a copy of them.

A pin lies beside its backup. The cluster's file repeats it for the time in which that place does not answer.
The node that lists a place keeps the file up to date. ``backup_news`` brings a pin to the other copies.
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
_OF_REMOVED = "*"
"""Stands for the places of removed nodes. Their pins pass to the remaining copies."""


def key_of(volid: str) -> str:
    """Returns a text that is equal for all copies of a backup, or "" for a renamed backup."""
    parsed = prune.parse_backup_name(volid)
    return f"{parsed[0]}-{parsed[1]}-{parsed[2]:%Y%m%d-%H%M%S}" if parsed else ""


def pinned(store: Store, storages: Iterable[StorageEntry]) -> set[str]:
    """Returns the keys of the backups that are pinned in a place that still exists."""
    nodes, file = {store.node, *store.membership.nodes}, store.read(FILE)
    places = {place_of(entry, node) for entry in storages for node in nodes}
    by_place = _decode(file.data if file is not None else b"")
    return {key for place in {*places, _OF_REMOVED} & by_place.keys() for key in by_place[place]}


def of_removed_nodes(store: Store) -> list[str]:
    """Returns the keys of the backups that were pinned on a node when it was removed."""
    return _decode(file.data).get(_OF_REMOVED, []) if (file := store.read(FILE)) is not None else []


async def note_all(store: Store, entry: StorageEntry, listed: Mapping[str, bool]) -> None:
    """Record which of the listed backups on a storage of this node are pinned. Raises ``KvorumError``.

    A backup that is not listed keeps its pin, because its disk may only be unplugged.
    """
    with_pin = {key_of(volid) for volid, is_pinned in listed.items() if is_pinned}
    gone, place = {*map(key_of, listed)}, place_of(entry, store.node)
    await edit_files(
        store, lambda edit: _change(edit, {place: lambda keys: keys - gone | with_pin}), who="root@pam"
    )


def note_one(edit: Edit, key: str, place: str, others: Iterable[str], *, is_pinned: bool) -> None:
    """Record that a backup has got its pin in a place, or has lost it there and in ``others``."""
    if is_pinned:
        _change(edit, {place: lambda keys: keys | {key}})
    else:
        _change(edit, dict.fromkeys((place, *others, _OF_REMOVED), lambda keys: keys - {key}))


def without_node(text: str, node: str) -> str:
    """Returns the file's text without the places of a node. Their pins stay."""
    before = _decode(text.encode(errors="replace"))
    left = {place: keys for place, keys in before.items() if not place.endswith(f"/{node}")}
    if left == before:
        return text
    passed = {key for place in before.keys() - left.keys() for key in before[place]}
    left[_OF_REMOVED] = sorted({*left.get(_OF_REMOVED, ()), *passed})
    return msgspec.json.encode(left, order="sorted").decode()


def _change(edit: Edit, changes: Mapping[str, Callable[[set[str]], set[str]]]) -> None:
    file = edit.original(FILE)
    before = _decode(file.data if file is not None else b"")
    after = before | {place: sorted(changes[place]({*before.get(place, ())}) - {""}) for place in changes}
    after = {place: keys for place, keys in after.items() if keys}
    if after != before:
        edit.write(FILE, msgspec.json.encode(after, order="sorted"))


def place_of(entry: StorageEntry, node: str) -> str:
    """Returns the name of a node's storage in the file."""
    return entry.id if entry.shared else f"{entry.id}/{node}"


def _decode(data: bytes) -> dict[str, list[str]]:
    return (lenient.from_json(data, dict[str, list[str]]) if data else None) or {}
