"""Says who changed what, by comparing the revisions in this node's history of the store.

A guest's configuration moves between the nodes' folders in one transaction. So the revisions of a transaction
are read together, and are grouped by guest.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from typing import Literal, NotRequired, TypedDict

from kvorum.core import clock, plain_text
from kvorum.core.guest_types import CONFIG_PATH, FIREWALL_FILE, GuestType
from kvorum.guests.model import snapshot_tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.vm_config.cloud import INSTANCE_KEY
from kvorum.guests.operations.secret_settings import View
from kvorum.storage import identities
from kvorum.store import Revision, Store
from kvorum.store.cluster_files import ClusterFile

_BOOKKEEPING = frozenset(
    {"lock", "meta", "parent", "vmgenid", "vmstate", "runningcpu", "runningmachine", "running-nets-host-mtu"}
    | {INSTANCE_KEY}
)
_MASKS = View(is_root=False, changes_options=False, is_unprivileged=False)
"""Nobody gets secrets, because a former one may still be valid elsewhere."""
_GUEST_RULES = re.compile(r"firewall/(?P<vmid>[0-9]{1,9})\.fw")
_IDENTITY = re.compile(rf"{identities.FOLDER}/(?P<vmid>[0-9]{{1,9}})")
_LOCK = re.compile(rb"^lock: .*\n", re.MULTILINE)
_MAX_ITEMS = 50
_MAX_LENGTH = 300

_Entries = Sequence[tuple[str, str]]
"""The keys and values of a file. A key may repeat."""


class Item(TypedDict):
    """One setting. ``old`` is missing if it was added, and ``new`` if it was removed."""

    key: str
    old: NotRequired[str]
    new: NotRequired[str]


class Change(TypedDict):
    """What one write has done to a guest, or else to one of the cluster's files."""

    version: int
    """The store's version after the write."""
    time: int
    user: NotRequired[str]
    """Missing if the entry sums up what the node has missed. It then has the time of its return."""
    vmid: NotRequired[int]
    file: NotRequired[str]
    event: NotRequired[Literal["created", "destroyed"]]
    items: list[Item]
    omitted: NotRequired[int]
    """The number of further items."""


async def read(
    store: Store, vmid: int | None, files: Sequence[ClusterFile], sees: Callable[[int], bool]
) -> AsyncIterator[Change]:
    """Yields the changes of one guest or all guests, and of ``files``, newest first."""
    guest = "*" if vmid is None else str(vmid)
    patterns = [
        *(f"{type.config_folder('*')}/{guest}.conf" for type in GuestType),
        FIREWALL_FILE.format(vmid=guest),
        f"{identities.FOLDER}/{guest}",
        *(re.sub(r"\{\w+\}", "*", file.path) for file in files),
    ]
    existing = {int(each) for each in store.guests()}
    pruned: set[int] = set()
    async for revisions in _transactions(store, patterns):
        await clock.pass_turn()
        by_guest: dict[int, list[Revision]] = {}
        for each in revisions:
            path = each.path
            if (
                match := CONFIG_PATH.fullmatch(path)
                or _GUEST_RULES.fullmatch(path)
                or _IDENTITY.fullmatch(path)
            ):
                by_guest.setdefault(int(match["vmid"]), []).append(each)
            elif items := _file_items(each, files):
                yield {**_change(each, items), "file": path}
        for id, own in by_guest.items():
            if id in pruned or not sees(id) or (change := _guest_change(id, own)) is None:
                continue
            if change.get("event") == "created":
                existing.discard(id)
            elif change.get("event") == "destroyed":
                if id in existing:  # the rest of a move, or the next guest's creation, is pruned
                    pruned.add(id)
                    continue
                existing.add(id)
            yield change


async def _transactions(store: Store, patterns: Sequence[str]) -> AsyncIterator[list[Revision]]:
    """Yields the revisions of each transaction, which may span two pages."""
    current: list[Revision] = []
    while page := await store.revisions(patterns, current[-1].number if current else 0):
        for each in page:
            if current and (current[0].version, current[0].time) != (each.version, each.time):
                yield current
                current = []
            current.append(each)
    if current:
        yield current


def _change(revision: Revision, items: list[Item]) -> Change:
    change = Change(version=revision.version, time=int(revision.time), items=items[:_MAX_ITEMS])
    if not revision.is_fetched:
        change["user"] = _printable(revision.who)
    if len(items) > _MAX_ITEMS:
        change["omitted"] = len(items) - _MAX_ITEMS
    return change


def _guest_change(vmid: int, revisions: Sequence[Revision]) -> Change | None:
    configs = [each for each in revisions if CONFIG_PATH.fullmatch(each.path)]
    old = next(((each.path, each.before) for each in configs if each.before is not None), None)
    new = next(((each.path, each.after) for each in configs if each.after is not None), None)
    # A former guest's rules may outlast its configuration in the history. Its identity still shows its end.
    has_ended = not configs and any(
        _IDENTITY.fullmatch(each.path) and each.after is None for each in revisions
    )
    if bool(old) != bool(new) or has_ended:
        return {**_change(revisions[0], []), "vmid": vmid, "event": "created" if new else "destroyed"}
    items: list[Item] = []
    # Most revisions only take or release a lock, and need no parsing.
    if old and new and (old[0] != new[0] or _LOCK.sub(b"", old[1]) != _LOCK.sub(b"", new[1])):
        before, after = (parse_config(vmid, _text(data), path) for path, data in (old, new))
        if before.lock in ("create", "clone") and not before.disks:  # it only reserved the new guest's id
            return None
        items = [Item(key="rollback", new=name) for name in _rollbacks(before) - _rollbacks(after)]
        items += _differences(_settings(before, old[0]), _settings(after, new[0]), _MASKS.value)
    for each in revisions:
        if _GUEST_RULES.fullmatch(each.path):
            items += _differences(
                _lines(_text(each.before), "firewall"), _lines(_text(each.after), "firewall")
            )
    return {**_change(revisions[0], items), "vmid": vmid} if items else None


def _rollbacks(config: GuestConfig) -> set[str]:
    """Returns the snapshot to which the guest is going back, if there is one."""
    snapshots = snapshot_tree.snapshots(config).items()
    return {_printable(name) for name, each in snapshots if each.step is snapshot_tree.Step.ROLL_BACK}


def _settings(config: GuestConfig, path: str) -> _Entries:
    """A pending change counts at once. Otherwise it would be put down to whoever restarts the guest."""
    pending = config.pending
    settings = {**config.settings, **pending.changes, "description": config.document.description.strip()}
    left_out = _BOOKKEEPING | pending.delete.keys()
    snapshots = (
        name
        for name, each in snapshot_tree.snapshots(config).items()
        if each.settings.get("snapstate") != snapshot_tree.Step.TAKE.state
        and not (each.job or snapshot_tree.is_restore_point(each))
    )
    return [
        ("node", path.split("/")[1]),
        *((key, value) for key, value in sorted(settings.items()) if value and key not in left_out),
        *((line.key, line.value) for line in config.document.raw_lines()),
        *(("snapshot", name) for name in sorted(snapshots)),
    ]


def _file_items(revision: Revision, files: Sequence[ClusterFile]) -> list[Item]:
    report = next((file.report for file in files if file.matches(revision.path)), None)
    if report is None:
        return []
    return _differences(_lines(report(_text(revision.before))), _lines(report(_text(revision.after))))


def _lines(text: str, prefix: str = "") -> _Entries:
    """Splits each line at its first space. The key of an indented line begins with its section's title."""
    entries, title = [], ""
    for line in text.splitlines():
        if not (words := line.split(maxsplit=1)) or words[0].startswith("#"):
            continue
        key, value = words[0].removesuffix(":"), "".join(words[1:]).strip()
        if line.startswith("["):  # a part of a firewall's file
            title = line.partition("#")[0].strip()[:_MAX_LENGTH]
        elif line[0].isspace() or title.startswith("["):
            entries.append((f"{prefix} {title} {key}".strip(), value))
        else:
            title = f"{key} {value[:_MAX_LENGTH]}:"
            entries.append((f"{prefix} {key}".strip(), value))
    return entries


def _differences(
    old: _Entries, new: _Entries, mask: Callable[[str, str], str] = lambda _, value: value
) -> list[Item]:
    """Compares the true values, and returns masked ones."""
    sides: Mapping[Literal["old", "new"], Counter[tuple[str, str]]] = {
        "old": Counter(old) - Counter(new),
        "new": Counter(new) - Counter(old),
    }
    counts = Counter((side, key) for side, entries in sides.items() for key, _ in entries)
    items: dict[tuple[str, str], Item] = {}
    for side, entries in sides.items():
        for key, value in entries:
            is_pair = counts["old", key] == counts["new", key] == 1
            item = items.setdefault((key, "" if is_pair else value), Item(key=_printable(key)))
            item[side] = _printable(mask(key, value))
    return list(items.values())


def _text(data: bytes | None) -> str:
    return plain_text.readable(plain_text.decode(data or b""))


def _printable(text: str) -> str:
    """Returns one short line without control characters, which could rewrite the reader's terminal."""
    shown = "".join(each if each.isprintable() else " " for each in text[:_MAX_LENGTH])
    return shown + "…" * (len(text) > _MAX_LENGTH)
