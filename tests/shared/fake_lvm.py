"""Plays LVM in this process. A logical volume is a sparse file, and its device is a hard link to that file.

    lvm = FakeLvm(folder, monkeypatch)
    lvm.add_group("pve", pool="data")

``lvm_facts.py`` checks that this fake and the real LVM behave alike. Unlike a device, a file can be resized
by QEMU, root can write to it although it is read-only, and writing zeroes to it need not take space.

After ``give_each_node_its_view``, node n1 calls the group ``pve`` by the name ``pve.n1``. That is either a
group of its own, or its view of the shared group ``pve``, with devices of its own.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from kvorum.storage.images import stamps
from kvorum.storage.kinds.lvm import commands, group, thick, thin_devices
from kvorum.storage.kinds.lvm.base import LogicalStorage

if TYPE_CHECKING:
    import pytest

MIB = 1 << 20
GROUP_BYTES, POOL_BYTES = 8 << 30, 4 << 30
_FLAGS = (
    "--nosuffix", "--force", "--snapshot", "--ignoreactivationskip", "--refresh", "--segments", "--nohints",
)  # fmt: skip
_IN_USE_S = 0.5
"""LVM tries again for a while if a device is open."""


class _Refused(Exception):
    pass


@dataclass
class _Volume:
    file: Path
    size: int
    pool: str = ""
    tags: set[str] = field(default_factory=set)
    is_pool: bool = False
    is_writable: bool = True
    is_skipped: bool = False
    is_automatic: bool = True


@dataclass
class _Group:
    extent: int
    disk: str
    uuid: str
    volumes: dict[str, _Volume] = field(default_factory=dict)

    @property
    def free(self) -> int:
        return GROUP_BYTES - sum(each.size for each in self.volumes.values() if not each.pool)


class FakeLvm:
    """All volume groups of a test."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self._folder, self._patch, self._lock = folder, monkeypatch, threading.RLock()
        self._groups: dict[str, _Group] = {}
        self._numbers = itertools.count()
        self._off: set[str] = set()
        self._nodes: list[str] = []
        self.commands: list[str] = []
        """The name of each command that has run."""
        self.archived: list[str] = []
        """Each change before which LVM would have copied a group's metadata to its archive."""
        self.area_free = MIB // 2
        self._twins: list[tuple[str, _Group]] = []
        self._devices: list[str] | None = None
        (folder / "extents").mkdir(parents=True)
        monkeypatch.setattr(commands, "execute", self.execute)
        monkeypatch.setattr(group, "DEVICES", folder)
        monkeypatch.setattr(thick, "programs", SimpleNamespace(run=self._dmsetup))
        monkeypatch.setattr(thin_devices, "stamp", lambda device: f"{stamps.take(device)}||0")
        monkeypatch.setattr(thin_devices, "allocated_ranges", lambda device, record: _data_ranges(device))
        for kind in LogicalStorage.__subclasses__():
            monkeypatch.setattr(kind, "needed_programs", classmethod(lambda cls, entry: {}))

    def add_group(self, name: str, pool: str = "", extent: int = 4 * MIB) -> None:
        """Create a volume group, and perhaps an active thin pool in it."""
        self._groups[name] = _Group(extent, f"/dev/fake-{name}", f"uuid-{next(self._numbers)}")
        if pool:
            self._groups[name].volumes[pool] = _Volume(self._new_file(), POOL_BYTES, is_pool=True)
            self._activate(name, pool)

    def add_twin(self, name: str, disk: str) -> None:
        """Create a further, empty group with a name that may be taken, as a guest does in its disk."""
        self._twins.append((name, _Group(4 * MIB, disk, f"uuid-{next(self._numbers)}")))

    @contextlib.contextmanager
    def unplugged(self, name: str) -> Iterator[None]:
        """Take a group's disk away for a while."""
        away = self._groups.pop(name)
        yield
        self._groups[name] = away

    def files(self, name: str) -> dict[str, Path]:
        """Returns the file of each volume in a group, whether it is active or not. Leaves out the pool."""
        with self._lock:
            return {lv: each.file for lv, each in self._group(name).volumes.items() if not each.is_pool}

    def active(self, name: str) -> set[str]:
        """Returns the names of a group's devices."""
        return {path.name for path in (self._folder / name).glob("*")}

    def give_each_node_its_view(self) -> None:
        """Let several nodes run in this process."""

        def open_view(cls: type[LogicalStorage], entry: Any, resources: Any) -> LogicalStorage:
            store, suffix = resources.leases, f".{resources.leases.node}"
            if store.node not in self._nodes:
                self._nodes.append(store.node)
            leases = SimpleNamespace(
                node=store.node,
                hold=lambda name, *rest: store.hold(name.removesuffix(suffix), *rest),
                release_lease=lambda name, owner: store.release_lease(name.removesuffix(suffix), owner),
            )
            options = {**entry.options, "vgname": entry.options["vgname"] + suffix}
            return cls(replace(entry, options=options), replace(resources, leases=leases))

        self._patch.setattr(LogicalStorage, "open", classmethod(open_view))

    def switch_off(self, node: str) -> None:
        """Remove a node's devices, and fail its commands."""
        with self._lock:
            self._off.add(node)
            for device in list(self._folder.glob(f"*.{node}/*")):
                device.unlink()

    def switch_on(self, node: str) -> None:
        """Activate the volumes that a node activates when it boots."""
        with self._lock:
            self._off.discard(node)
            for name in self._groups:
                view = name if "." in name else f"{name}.{node}"
                for lv, volume in self._group(view).volumes.items():
                    if view.endswith(f".{node}") and volume.is_automatic and not volume.is_skipped:
                        self._activate(view, lv)

    def execute(self, arguments: Sequence[str], abort: threading.Event | None) -> tuple[int, str, str]:
        """Stands in for ``commands.execute``."""
        options, names, rest = dict[str, str](), list[str](), iter(arguments[1:])
        for word in rest:
            if not word.startswith("--"):
                names.append(word)
            elif word in _FLAGS:
                options[word[2:]] = ""
            else:
                options[word[2:]] = ",".join(filter(None, (options.get(word[2:]), next(rest).lstrip("+"))))
        with self._lock:
            self.commands.append(arguments[0])
            self._devices = options["devices"].split(",") if "devices" in options else None
            if arguments[0] != "lvmconfig" and "backup/archive=0" not in options.get("config", ""):
                self.archived.append(" ".join((arguments[0], *names)))
            try:
                return 0, getattr(self, f"_{arguments[0]}")(options, *names) or "", ""
            except _Refused as refusal:
                return 5, "", f"  {refusal}\n"
            finally:
                self._devices = None

    # The commands

    def _lvmconfig(self, options: dict[str, str], setting: str) -> str:
        return f'archive_dir="{self._folder / "archive"}"\n'

    def _pvs(self, options: dict[str, str]) -> str:
        groups = [*self._groups.items(), *self._twins]
        views = ((f"{name}.{node}", each) for name, each in self._groups.items() for node in self._nodes)
        groups += [(view, each) for view, each in views if view not in self._groups]
        return _report(
            "pv", [{"pv_name": each.disk, "vg_name": n, "vg_uuid": each.uuid} for n, each in groups]
        )

    def _vgs(self, options: dict[str, str], view: str) -> str:
        found, fields = self._group(view), options["options"].split(",")
        sizes = {
            "vg_size": GROUP_BYTES, "vg_free": found.free, "vg_extent_size": found.extent,
            "vg_mda_size": MIB, "vg_mda_free": self.area_free, "vg_uuid": found.uuid,
        }  # fmt: skip
        rows: list[dict[str, object]] = [{}]
        if "lv_name" in fields:
            opened = self._open_devices()
            rows = [self._row(view, name, opened) for name in found.volumes]
        return _report("vg", [{key: str((sizes | row)[key]) for key in fields} for row in rows])

    def _vgcreate(self, options: dict[str, str], view: str, device: str) -> None:
        self.add_group(view.partition(".")[0])
        with Path(device).open("r+b") as disk:
            os.pwrite(disk.fileno(), b"LABELONE", 512)

    def _lvs(self, options: dict[str, str], path: str) -> str:
        assert "segments" in options
        view, _, volume = self._volume(path)
        extents = str(volume.size // self._group(view).extent)
        return _report("seg", [{"seg_size_pe": extents, "seg_pe_ranges": volume.file.name}])

    def _lvcreate(self, options: dict[str, str], origin: str = "") -> None:
        view, _, pool = (options.get("thinpool") or origin).partition("/")
        found, name = self._group(view), options["name"]
        if name in found.volumes:
            raise _Refused(f'Logical Volume "{name}" already exists in volume group "{view}"')
        if len(f"{view}{name}") > 124:
            raise _Refused(f'Logical Volume name "{name}" is too long.')
        new = _Volume(self._new_file(), 0, tags=set(filter(None, options.get("addtag", "").split(","))))
        if "snapshot" in options:
            source = self._volume(origin)[2]
            new.pool, new.size = source.pool, source.size
            new.is_skipped = options.get("setactivationskip") != "n"
            subprocess.run(["cp", "--sparse=always", source.file, new.file], check=True)
        elif "thinpool" in options:
            self._volume(options["thinpool"])
            new.pool = pool
            self._extend(found, new, int(options["virtualsize"].removesuffix("b")))
        else:
            self._extend(found, new, int(options["size"].removesuffix("b")))
        new.is_writable = options.get("permission") != "r"
        new.is_automatic = options.get("setautoactivation") != "n"
        if (self._folder / view / name).exists():
            raise _Refused("device-mapper: create ioctl failed: Device or resource busy")
        found.volumes[name] = new
        if not new.is_skipped:
            self._activate(view, name)

    def _lvextend(self, options: dict[str, str], path: str, *ranges: str) -> None:
        view, _, volume = self._volume(path)
        found, end = self._group(view), volume.size
        if "extents" in options:
            self._extend(found, volume, end + int(options["extents"]) * found.extent)
        else:
            self._extend(found, volume, int(options["size"].removesuffix("s")) * 512)
        with volume.file.open("r+b") as file:
            for each in ranges:  # these extents keep their content
                with (self._folder / "extents" / each).open("rb") as old:
                    for offset in range(0, volume.size - end, found.extent):
                        os.pwrite(file.fileno(), os.pread(old.fileno(), 4, offset), end + offset)

    def _lvchange(self, options: dict[str, str], path: str) -> None:
        view, name, volume = self._volume(path)
        if options.get("activate") == "n":
            self._deactivate(view, name)
        elif "activate" in options and (not volume.is_skipped or "ignoreactivationskip" in options):
            self._activate(view, name)
        if "permission" in options:
            if not volume.is_writable:
                raise _Refused(f"Logical volume {path} is already read only.")
            volume.is_writable = False
        volume.tags -= {options.get("deltag")}
        volume.tags |= {options["addtag"]} if "addtag" in options else set()

    def _lvremove(self, options: dict[str, str], *paths: str) -> None:
        for path in paths:
            view, name, volume = self._volume(path)
            self._deactivate(view, name)
            del self._group(view).volumes[name]
            if (
                "issue_discards=0" not in options["config"]
            ):  # otherwise its extents are about to be used again
                volume.file.unlink()

    def _lvrename(self, options: dict[str, str], view: str, old: str, new: str) -> None:
        volumes = self._group(view).volumes
        if old not in volumes:
            raise _Refused(f'Existing logical volume "{old}" not found in volume group "{view}"')
        if new in volumes:
            raise _Refused(f'Logical Volume "{new}" already exists in volume group "{view}"')
        volumes[new] = volumes.pop(old)
        if self._is_active(view, new, old):
            (self._folder / view / old).rename(self._folder / view / new)

    def _dmsetup(self, command: Sequence[str], deadline_s: float) -> None:
        view, name = (part.replace("/", "-") for part in command[-1].replace("--", "/").split("-"))
        (self._folder / view / name).unlink()

    # Helpers

    def _group(self, view: str) -> _Group:
        name, _, node = view.partition(".")
        if node in self._off:
            raise _Refused("the power is off")
        own = self._groups.get(view) or self._groups.get(name)
        named = [*([own] if own else []), *(each for other, each in self._twins if other == view)]
        seen = [each for each in named if self._devices is None or each.disk in self._devices]
        if not seen:
            raise _Refused(f'Volume group "{view}" not found')
        if len(seen) > 1:
            raise _Refused(f"Multiple VGs found with the same name: skipping {view}")
        return seen[0]

    def _volume(self, path: str) -> tuple[str, str, _Volume]:
        view, _, name = path.partition("/")
        if (volume := self._group(view).volumes.get(name)) is None:
            raise _Refused(f'Failed to find logical volume "{path}"')
        return view, name, volume

    def _new_file(self) -> Path:
        file = self._folder / "extents" / str(next(self._numbers))
        file.touch()
        return file

    def _extend(self, found: _Group, volume: _Volume, size: int) -> None:
        """Enlarge a volume. Each new extent of a thick volume begins with old data."""
        size = -(-size // found.extent) * found.extent
        if not volume.pool and size - volume.size > found.free:
            raise _Refused("Volume group has insufficient free space")
        with volume.file.open("r+b") as file:
            file.truncate(size)
            for offset in () if volume.pool else range(volume.size, size, found.extent):
                os.pwrite(file.fileno(), b"old ", offset)
        volume.size = size

    def _is_active(self, view: str, name: str, device: str = "") -> bool:
        """A device of a volume that another node has removed does not count for a new one of its name."""
        path = self._folder / view / (device or name)
        return path.exists() and path.samefile(self._group(view).volumes[name].file)

    def _activate(self, view: str, name: str) -> None:
        (self._folder / view).mkdir(exist_ok=True)
        if not self._is_active(view, name):
            try:
                (self._folder / view / name).hardlink_to(self._group(view).volumes[name].file)
            except FileExistsError:
                raise _Refused("device-mapper: create ioctl failed: Device or resource busy") from None

    def _deactivate(self, view: str, name: str) -> None:
        device, deadline = self._folder / view / name, time.monotonic() + _IN_USE_S
        if self._is_active(view, name):
            while str(device) in self._open_devices():
                if time.monotonic() > deadline:
                    raise _Refused(f"Logical volume {view}/{name} in use.")
                time.sleep(0.02)
            device.unlink()

    def _row(self, view: str, name: str, opened: set[str]) -> dict[str, object]:
        volumes = self._group(view).volumes
        volume, is_active = volumes[name], self._is_active(view, name)
        is_thin = bool(volume.pool) or volume.is_pool
        members = [each for each in volumes.values() if each.pool == name] if volume.is_pool else [volume]
        percent = 100 * sum(each.file.stat().st_blocks * 512 for each in members) / volume.size
        attributes = (
            "t" if volume.is_pool else "V" if is_thin else "-",
            "wi-" if volume.is_writable else "ri-",
            "a" if is_active else "-",
            "o" if is_active and str(self._folder / view / name) in opened else "-",
            "tz-" if is_thin else "---",
            "k" if volume.is_skipped else "-",
        )
        return {
            "lv_name": name, "lv_attr": "".join(attributes), "lv_size": volume.size, "pool_lv": volume.pool,
            "data_percent": f"{percent:.2f}" if is_thin and is_active else "", "lv_time": 1000,
            "metadata_percent": "1.00" if volume.is_pool and is_active else "",
            "lv_tags": ",".join(sorted(volume.tags)), "lv_metadata_size": 64 * MIB if volume.is_pool else "",
        }  # fmt: skip

    def _open_devices(self) -> set[str]:
        """Returns the paths that this process and QEMU's programs have open."""
        return {path for pid in os.listdir("/proc") if pid.isdigit() for path in _open_files(pid)}  # noqa: PTH208


def _data_ranges(device: Path) -> list[tuple[int, int]]:
    ranges, end = [], 0
    with device.open("rb") as file, contextlib.suppress(OSError):  # no data follows
        while True:
            start = os.lseek(file.fileno(), end, os.SEEK_DATA)
            end = os.lseek(file.fileno(), start, os.SEEK_HOLE)
            ranges.append((start, end - start))
    return ranges


def _open_files(pid: str) -> Iterator[str]:
    with contextlib.suppress(OSError):
        if int(pid) == os.getpid() or "qemu" in os.readlink(f"/proc/{pid}/exe"):  # noqa: PTH115
            for descriptor in os.listdir(f"/proc/{pid}/fd"):  # noqa: PTH208
                with contextlib.suppress(OSError):
                    yield os.readlink(f"/proc/{pid}/fd/{descriptor}")  # noqa: PTH115


def _report(kind: str, rows: list[dict[str, str]]) -> str:
    return json.dumps({"report": [{kind: rows}]})
