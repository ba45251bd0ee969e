"""Writes marks into guests' disks, and finds them again as a user would (see ``ledger_walk.py``).

The reader lists the storages and the timelines. It reads a volume directly, and an earlier state through a
clone. A state must never change, so it is read when its listing changes, and again in an ``audit``.
"""

from __future__ import annotations

import asyncio
import os
import re
import stat
import subprocess
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from crossing_operations import SPARE
from crossing_site import Client, Row, Stuck
from ledger import Holding

from kvorum.core.errors import KvorumError

_BYTE, _LENGTH = 199, 16
"""Each half of a mark is this byte so many times, 0 or 1, and the mark's two digits to that base."""
_HALF = re.compile(re.escape(bytes([_BYTE]) * _LENGTH) + b"([\0\1])(..)", re.DOTALL)
_BLOCK, _PIECE, _PLACES = 64 << 10, 4 << 20, 3
"""The halves lie on both sides of an offset at which every block, cluster and piece of a backup ends."""
VM_DISK_GIB = (_PLACES * _PIECE + (1 << 20)) / (1 << 30)
_DISK_KEY = re.compile(r"(scsi|sata|virtio|mp|unused)\d+|rootfs")
_SHARED = ("shared", "san")
_POINT = "replica-"
"""A restore point has this before its id while it is a snapshot of its guest."""
Marks = frozenset[int]


def write_commands(mark: int, former: Iterable[int]) -> list[str]:
    """Returns the commands of qemu-io that discard a VM disk's ``former`` marks, and write a new one.

    The marks' places take turns. Otherwise, each write would mend a block that a copy has missed.
    """
    commands = [f"write -z -u {_offset(each) - _BLOCK} {2 * _BLOCK}" for each in former]
    start, half = _offset(mark) - len(_half(mark, 0)), len(_half(mark, 0))
    commands.append(f"write -P {_BYTE} {start} {2 * half}")
    content = enumerate(_half(mark, 0) + _half(mark, 1), start)
    return [*commands, *(f"write -P {byte} {at} 1" for at, byte in content if byte != _BYTE), "flush"]


def _offset(mark: int) -> int:
    return (1 + mark % _PLACES) * _PIECE


def _half(mark: int, which: int) -> bytes:
    return bytes([*[_BYTE] * _LENGTH, which, *divmod(mark, _BYTE)])


def write_file(folder: Path, mark: int) -> None:
    """Put a mark into a container's volume. It replaces the former one in its block."""
    with os.fdopen(os.open(folder / "mark", os.O_RDWR | os.O_CREAT | os.O_SYNC, 0o644), "wb") as file:
        file.write((_half(mark, 0) + _half(mark, 1)).ljust(4096))


def disks_in(config: Row) -> dict[str, str]:
    """Returns the volumes in a configuration by their keys, also the unused ones."""
    return {
        key: str(value).partition(",")[0] for key, value in sorted(config.items()) if _DISK_KEY.fullmatch(key)
    }


def state_name(entry: Row) -> str:
    """Returns the part of an entry's id that does not depend on its place, or on the time zone."""
    if entry["kind"] == "backup":
        return str(entry["places"][0]["volid"]).partition("/")[2].partition(".")[0]
    return str(entry["id"]).partition("@")[0].removeprefix(_POINT)


class Unavailable(Stuck):
    """A listed state can't be read. A replication run may just have renamed or replaced it."""


@dataclass
class Seen:
    """What the last look has shown of a guest. A deleted guest has no node."""

    node: str = ""
    config: Row = field(default_factory=dict)
    entries: list[Row] = field(default_factory=list)


class Reader:
    """Finds all holdings of a cluster. A node that is away keeps those that it had."""

    def __init__(self, client: Client, type: str, vmids: Collection[int], storages: Collection[str]) -> None:
        self._api, self._site, self._type, self.storages = client, client.site, type, [*storages]
        self.guests = {vmid: Seen() for vmid in vmids}
        self.volumes: dict[str, dict[str, tuple[int, Marks]]] = {}
        """The guest's id and the marks of each volume, by node. The shared volumes have the node ""."""
        self._files: dict[tuple[int, ...], Marks] = {}
        self._states: dict[tuple[int, str, str], tuple[str, dict[int, str]]] = {}
        """Each state's listing, and the disk of each of its marks. The state read longest ago is first."""
        self._jobs: dict[str, str] = {}
        self._extras: set[str] = set()
        """The restore points that go with the next run. Another remark may hide that later."""
        self._undoing: set[str] = set()
        """The restore points that were kept for a day. They lose that remark before they go."""
        self._undo_snapshots: set[tuple[int, str]] = set()
        """The snapshots that were taken before going back. With a new note, they look like any other."""
        self._backups: set[Holding] = set()
        self.damaged: tuple[str, str] | None = None
        """The storage and the ``Holding.node`` of a place with a damaged file. It keeps what it had."""
        self.clones = 0

    @property
    def reachable(self) -> list[int]:
        """The guests that exist on a node that is on."""
        return [vmid for vmid, seen in self.guests.items() if seen.node and seen.node not in self._api.away]

    def end_damage(self) -> None:
        """Read the backups in the damaged place again with the next look."""
        for each in (each for each in self._backups if (each.storage, each.node) == self.damaged):
            if state := self._states.get((*each.state, "")):
                self._states[*each.state, ""] = "", state[1]
        self.damaged = None

    async def backups(self, vmid: int) -> list[Row]:
        """Returns the backups that a guest's timeline lists now."""
        return [each for each in await self._entries(vmid) if each["kind"] == "backup"]

    def place(self, volume: str, node: str) -> str:
        """Returns the ``Holding.node`` of a volume that a node uses."""
        return "" if volume.partition(":")[0] in _SHARED else node

    async def read(self) -> set[Holding]:
        """Returns the present holdings. Raises ``Stuck`` if a listed state can't be had, or has changed."""
        owners, found = await self._api.owners(), set[Holding]()
        for vmid, seen in self.guests.items():
            seen.node = owners.get(vmid, "")
            if seen.node not in self._api.away:
                path = f"/nodes/{seen.node}/{self._type}/{vmid}/config"
                seen.config = await self._api.get(path, current=True) if seen.node else {}
            unseen = [e for e in seen.entries if "copy" in e and _node_of(e) in self._api.away]
            seen.entries = [*await self._entries(vmid), *unseen]
            for entry in seen.entries:
                found |= await self._holdings_of(vmid, entry)
        found |= {e for e in self._backups if e.node in self._api.away or (e.storage, e.node) == self.damaged}
        self._backups = {each for each in found if each.kind == "backup"}
        listed = {_key(vmid, entry) for vmid, seen in self.guests.items() for entry in seen.entries}
        listed |= {(*each.state, "") for each in self._backups}
        self._states = {key: state for key, state in self._states.items() if key in listed}
        try:
            await self._list_volumes()
        except (FileNotFoundError, subprocess.CalledProcessError) as error:
            raise Unavailable(f"a listed volume can't be read: {error}") from None
        return found | self._holdings_in_volumes(found)

    async def _entries(self, vmid: int) -> list[Row]:
        """Returns a guest's timeline. A node that is on, but too busy to answer, is asked again."""
        for _ in range(10):
            timeline = await self._api.get(f"/kvorum/guests/{vmid}/timeline")
            unseen = (e for e in timeline["unseen"] if (e.get("storage"), e.get("node", "")) != self.damaged)
            silent = {each.get("node") for each in unseen if each["reason"] == "silent"}
            if silent <= self._api.away:
                return timeline["entries"]
        raise Unavailable(f"the timeline of {vmid} lacks {timeline['unseen']}")

    async def audit(self, vmids: Collection[int], most: int | None = None) -> None:
        """Read those states of some guests again that were read longest ago. Raises ``Stuck``."""
        entries = {_key(vmid, entry): entry for vmid in vmids for entry in self.guests[vmid].entries}
        for key in [key for key in self._states if key in entries][:most]:
            await self._read_state(key[0], entries[key])

    # Volumes

    async def _list_volumes(self) -> None:
        up = [node for node in self._site.nodes if node not in self._api.away]
        for node in (*up, ""):
            found, via = {}, node or up[0]
            for storage in (each for each in self.storages if (each in _SHARED) == (not node)):
                for row in await self._api.get(f"/nodes/{via}/storage/{storage}/content"):
                    if row["content"] in ("images", "rootdir"):
                        found[row["volid"]] = int(row["vmid"]), await self._read_volume(via, row["volid"])
            self.volumes[node] = found

    def _holdings_in_volumes(self, states: Iterable[Holding]) -> set[Holding]:
        """A volume that no guest has counts only if no copy on its node has its mark."""
        in_copies, found = (
            {(each.node, each.mark) for each in states if each.node and not each.storage},
            set(),
        )
        users = {
            (self.place(volume, seen.node), volume): (vmid, key)
            for vmid, seen in self.guests.items()
            for key, volume in disks_in(seen.config).items()
        }
        for node, volumes in self.volumes.items():
            for volume, (owner, marks) in volumes.items():
                for mark in marks:
                    if user := users.get((node, volume)):
                        found.add(Holding(mark, "disk", user[0], volume, node, key=user[1]))
                    elif (node, mark) not in in_copies:
                        found.add(Holding(mark, "volume", owner, volume, node, is_expendable=True))
        return found

    async def _read_volume(self, node: str, volume: str) -> Marks:
        async with self._site.opened(node, volume) as path:
            file = path.stat()
            stamp = file.st_dev, file.st_ino, file.st_ctime_ns, file.st_mtime_ns
            if stamp not in self._files or not stat.S_ISREG(file.st_mode):
                self._files[stamp] = await asyncio.to_thread(
                    _present_marks, path, self._site.shared / "read.raw"
                )
            self._check_whole(f"'{volume}' on {node}", self._files[stamp])
            return self._files[stamp]

    def _check_whole(self, name: str, marks: Collection[int]) -> None:
        """A VM's disk has one whole mark, or none. A container's free blocks may have further ones."""
        if min(marks, default=0) < 0 or (self._type == "qemu" and len(marks) > 1):
            found = (f"mark {each}" if each > 0 else f"half of mark {-each}" for each in sorted(marks))
            raise Unavailable(f"{name} has {' and '.join(found)}, which no guest has written like that")

    # Earlier states

    async def _holdings_of(self, vmid: int, entry: Row) -> set[Holding]:
        key, copy = _key(vmid, entry), entry.get("copy", {})
        if entry["kind"] == "disks" or "clone" not in entry["actions"]:  # such disks count as volumes
            return set()
        _, name, node = key
        if "expires" in entry:
            self._undo_snapshots.add((vmid, name))
        if self._states.get(key, ("",))[0] != _listing(entry):
            await self._read_state(vmid, entry)
        if has_job := copy.get("origin") in ("job", "former-job"):  # a new job takes a former one's over
            self._jobs[name] = copy["job"]
        is_stray = copy.get("note", "").startswith("expires by the rules of job")
        is_covered = has_job or is_stray or "snapshot" in entry or copy.get("origin") == "failover"
        job = self._jobs.get(name, "") if is_covered and copy.get("remark") != "undo" else ""
        if "kept until the next run" in copy.get("note", ""):
            self._extras.add(name)
        is_expendable = name in self._extras or copy.get("remark") == "spare"
        if copy.get("remark") == "undo":
            self._undoing.add(name)
        is_undo = self._is_undo_snapshot(vmid, entry) or (name in self._undoing and bool(copy))
        holding = Holding(0, entry["kind"], vmid, name, node, job, is_expendable, is_undo=is_undo)
        marks = self._states[key][1] if key in self._states else {}
        places = [holding]
        if entry["kind"] == "backup":
            places = [
                replace(holding, storage=storage, node=at) for storage, at in map(_place, entry["places"])
            ]
        if not marks and entry["kind"] in ("restore-point", "backup"):  # blank disks displace older ones too
            return {replace(each, is_expendable=True) for each in places}
        return {replace(each, mark=mark, key=disk) for each in places for mark, disk in marks.items()}

    def _is_undo_snapshot(self, vmid: int, entry: Row) -> bool:
        was_one = entry["kind"] == "snapshot" and (vmid, state_name(entry)) in self._undo_snapshots
        return was_one or "expires" in entry

    async def _read_state(self, vmid: int, entry: Row) -> None:
        key, node, marks = _key(vmid, entry), _node_of(entry), dict[int, str]()
        listing = _listing(entry)
        if entry["kind"] == "backup":  # its places take turns
            sound = [each for each in entry["places"] if _place(each) != self.damaged]
            if not sound and key in self._states:
                return
            places = sound or entry["places"]
            entry = {**entry, "places": [places[self.clones % len(places)]]}
            node = _node_of(entry)
        if node in self._api.away:
            return
        name, clone = f"the {entry['kind']} '{entry['id']}' of {vmid}", f"/nodes/{node}/{self._type}/{SPARE}"
        try:
            await self._clone(vmid, entry, node)
            disks, left_out = {}, await self._left_out(vmid, entry, node)
            for disk, volume in disks_in(await self._api.get(f"{clone}/config")).items():
                if disk in left_out:
                    continue
                async with self._site.opened(node, volume) as path:
                    disks[disk] = _marks_in(path)  # a new image has nothing but its content
                marks |= dict.fromkeys(disks[disk], disk)
            await self._api.run("DELETE", clone)
            if self._is_undo_snapshot(vmid, entry):
                marks = await self._detached_in(vmid, entry["snapshot"], node) | marks
        except (KvorumError, subprocess.CalledProcessError) as error:
            raise Unavailable(f"{name} can't be had: {error}") from None
        for disk, found in disks.items():
            self._check_whole(f"{disk} in {name}", found)
        _, before = self._states.pop(key, ("", marks))
        self._states[key] = listing, marks
        self.clones += 1
        if marks.keys() - before.keys():
            raise Stuck(f"{name} had the marks {before}, but has {marks}")

    async def _left_out(self, vmid: int, entry: Row, node: str) -> set[str]:
        """Returns the read-only disks that a snapshot lacks. Its clone has their present content."""
        if entry["kind"] != "snapshot":
            return set()
        config = await self._api.get(f"/nodes/{node}/{self._type}/{vmid}/snapshot/{entry['snapshot']}/config")
        read_only = {key for key in disks_in(config) if "ro=1" in config[key].split(",")}
        return read_only - set(config.get("snapdisks", "").split(","))

    async def _disks_of(self, vmid: int, snapshot: str, node: str) -> dict[str, str]:
        try:
            return disks_in(
                await self._api.get(f"/nodes/{node}/{self._type}/{vmid}/snapshot/{snapshot}/config")
            )
        except KvorumError as error:
            raise Unavailable(f"the snapshot '{snapshot}' of {vmid} can't be had: {error}") from None

    async def _detached_in(self, vmid: int, snapshot: str, node: str) -> dict[int, str]:
        """Returns the marks that the state before going back has in detached disks. A clone lacks those."""
        marks = dict[int, str]()
        for key, volume in (await self._disks_of(vmid, snapshot, node)).items():
            if key.startswith("unused"):
                file = await self._site.copy_of_snapshot(node, volume, snapshot)
                marks |= dict.fromkeys(_marks_in(file), key)
        return marks

    async def _clone(self, vmid: int, entry: Row, node: str) -> None:
        if "snapshot" in entry:
            clone = {"newid": SPARE, "snapname": entry["snapshot"], "full": True}
            await self._api.run("POST", f"/nodes/{node}/{self._type}/{vmid}/clone", clone)
        elif "copy" in entry:
            clone = {"newid": SPARE, "copy": entry["copy"]["copy"], "node": node}
            await self._api.run("POST", f"/kvorum/copies/{vmid}/clone", clone)
        else:
            restore = {"vmid": SPARE, "storage": "shared", **archive_of(self._type, entry["places"][0])}
            await self._api.run("POST", f"/nodes/{node}/{self._type}", restore)


def archive_of(type: str, place: Row) -> Mapping[str, object]:
    """Returns the parameters that restore a backup from one of its places."""
    volume = place["volid"]
    return {"archive": volume} if type == "qemu" else {"ostemplate": volume, "restore": True}


def _node_of(entry: Row) -> str:
    return str(entry["places"][0]["node"])


def _place(place: Row) -> tuple[str, str]:
    return place["storage"], "" if place.get("shared") else place["node"]


def _listing(entry: Row) -> str:
    if entry["kind"] == "backup":
        return "backup"
    return f"{_node_of(entry)} {entry.get('copy', {}).get('disks')}"


def _key(vmid: int, entry: Row) -> tuple[int, str, str]:
    is_placeless = "snapshot" in entry or entry["kind"] == "backup" or entry["places"][0].get("shared")
    return vmid, state_name(entry), "" if is_placeless else _node_of(entry)


def _present_marks(image: Path, scratch: Path) -> Marks:
    """Leaves out an image's snapshots, and includes its backing file. A running guest may have it open."""
    if image.suffix != ".qcow2":
        return _marks_in(image)
    subprocess.run(["qemu-img", "convert", "-U", "-f", "qcow2", "-O", "raw", image, scratch], check=True)
    return _marks_in(scratch)


def _marks_in(file: Path) -> Marks:
    """A mark with only one of its halves is negative."""
    halves = {(which, high * _BYTE + low) for which, (high, low) in _HALF.findall(file.read_bytes())}
    return Marks(mark if count == 2 else -mark for mark, count in Counter(m for _, m in halves).items())
