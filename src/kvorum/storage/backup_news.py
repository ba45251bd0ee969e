"""Brings a pin or a test's result from one copy of a backup to its other places, also to absent ones.

    await backup_news.tell(store, storages, entry, volid, News(is_pinned=True))

The cluster's file has what each place is still owed. The node that lists a place writes that beside the
backups there, and ends the debt. Until then, ``overlaid`` gives retention the same view.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec
from msgspec.structs import replace

from kvorum.core import lenient
from kvorum.core.ids import VolumeId
from kvorum.storage import pins
from kvorum.storage.entry import StorageEntry
from kvorum.storage.kind import StorageKind
from kvorum.storage.model import Verification, Volume
from kvorum.storage.roles.backups import Backups
from kvorum.store import Edit, File, Store, edit_files

FILE = "backup-news.json"
"""Maps ``pins.place_of`` and ``pins.key_of`` to ``News``. **A stored format.**"""
_ELSEWHERE = "tested in another place: "
"""Begins the text of a result that a copy has taken over. **A stored format.**"""
_MAX_TESTS = 100
"""How many results a place is owed at most, so that one that stays away does not fill the store."""


class News(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A change to a backup. A field that is ``None`` has not changed."""

    is_pinned: bool | None = None
    test: Verification | None = None


_Owed = dict[str, dict[str, News]]


def taken_over(result: Verification) -> Verification:
    """Returns a test's result for the backup's other copies."""
    return replace(result, text=_ELSEWHERE + result.text.removeprefix(_ELSEWHERE)[:160])


async def tell(
    store: Store, storages: Iterable[StorageEntry], source: StorageEntry, volid: str, news: News
) -> None:
    """Owe the change of a backup on this node to the other places on ``storages``. Raises ``KvorumError``."""
    key, own = pins.key_of(volid), pins.place_of(source, store.node)
    nodes = {store.node, *store.membership.nodes}
    others = {
        pins.place_of(entry, node)
        for entry in storages
        for node in nodes
        if "backup" in entry.content and (not entry.nodes or node in entry.nodes)
    } - {own}
    changes = {name: value for name, value in msgspec.structs.asdict(news).items() if value is not None}

    def change(edit: Edit) -> None:
        owed = decode(edit.original(FILE))
        for place in (own, *others):
            before = owed.setdefault(place, {}).pop(key, News())
            owed[place][key] = replace(before, **(dict.fromkeys(changes) if place == own else changes))
            tests = [name for name, each in owed[place].items() if each.is_pinned is None and each.test]
            for name in tests[:-_MAX_TESTS]:
                del owed[place][name]
        _write(edit, owed)
        if news.is_pinned is not None:
            pins.note_one(edit, key, own, others, is_pinned=news.is_pinned)

    if key:
        await edit_files(store, change, who="root@pam")


def decode(file: File | None) -> _Owed:
    """Parses the file."""
    return _parsed(file.data) if file is not None else {}


def owed_to(store: Store, entry: StorageEntry, node: str) -> Mapping[str, News]:
    """Returns what a storage of a node is owed, by ``pins.key_of``."""
    return decode(store.read(FILE)).get(pins.place_of(entry, node), {})


def overlaid(volumes: Iterable[Volume], owed: Mapping[str, News]) -> list[Volume]:
    """Returns a place's backups with the results that it is owed."""
    pairs = ((each, owed.get(pins.key_of(each.volid)) if owed else None) for each in volumes)
    return [
        replace(volume, verification=news.test) if news and news.test and _takes_result(volume) else volume
        for volume, news in pairs
    ]


async def apply(kind: StorageKind, volume: Volume, news: News) -> bool:
    """Write news beside a listed backup. Returns whether that has changed it. Raises ``StorageError``."""
    id, has_changed = VolumeId.parse(volume.volid), False
    if news.is_pinned not in (None, bool(volume.protected)):
        await Backups.of(kind).annotate(id, None, news.is_pinned)
        has_changed = True
    if news.test and news.test != volume.verification and _takes_result(await kind.details(volume)):
        await Backups.of(kind).save_verification(id, news.test)
        has_changed = True
    return has_changed


async def settle(store: Store, entry: StorageEntry, done: Mapping[str, News]) -> None:
    """End the debts to a storage of this node, except those that have changed. Raises ``KvorumError``."""

    def change(edit: Edit) -> None:
        owed, place = decode(edit.original(FILE)), pins.place_of(entry, store.node)
        left = {key: news for key, news in owed.get(place, {}).items() if done.get(key) != news}
        _write(edit, owed | {place: left})

    await edit_files(store, change, who="root@pam")


def without_node(text: str, node: str) -> str:
    """Returns the file's text without the places of a node."""
    before = _parsed(text.encode(errors="replace"))
    left = {place: news for place, news in before.items() if not place.endswith(f"/{node}")}
    return text if left == before else msgspec.json.encode(left).decode()


def _takes_result(volume: Volume) -> bool:
    """A copy's own result outranks that of another copy."""
    return volume.verification is None or volume.verification.text.startswith(_ELSEWHERE)


def _parsed(data: bytes) -> _Owed:
    return lenient.from_json(data, dict[str, dict[str, News]]) or {}


def _write(edit: Edit, owed: _Owed) -> None:
    places = {place: {key: news for key, news in owed[place].items() if news != News()} for place in owed}
    if left := {place: news for place, news in places.items() if news}:
        edit.update(FILE, msgspec.json.encode(left).decode())
    else:
        edit.delete(FILE)
