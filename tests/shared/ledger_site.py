"""Makes the cluster in one process the site of the ledger's walk (``ledger_walk.py``).

It adds time that passes, wrong clocks, rescues, restic and damaged files. All that is simulated in this
process; nothing sets the machine's clock.
"""

from __future__ import annotations

import asyncio
import copy
import json
import logging
import os
import re
import shutil
import subprocess
import time
import zlib
from collections.abc import Sequence
from pathlib import Path

import backed_up_guests
import msgspec
import pytest
import restic_repository
from crossing_one_process import OneProcess
from driven_clock import settle
from ledger_retention import Moment
from msgspec.structs import replace
from three_nodes import ThreeNodes

from kvorum.backup.errors import BackupError
from kvorum.backup.restore_test import boot
from kvorum.cluster.borrowed_votes import BorrowedVotes
from kvorum.core import clock
from kvorum.core.ids import VolumeId
from kvorum.core.sandbox import Sandbox
from kvorum.guests.model.registry import owners
from kvorum.replication.records.config import jobs
from kvorum.replication.records.freshness_reader import ERRORS_KEY
from kvorum.storage import Storages
from kvorum.storage.images import qemu_img
from kvorum.store import Change, edit_files, rescue_marker, set_aside
from kvorum.store.tree import Tree

RESTIC = backed_up_guests.STORAGE
HOUR_S = 3600


class Clocks:
    """The true time, and the time that the nodes' clocks show.

    A walk begins on a Monday morning, and no step is near the end of an hour. So a seed repeats which states
    share an hour or a day.
    """

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self._real, self._patch = time.time, patch
        week_s, monday_s = 7 * 24 * HOUR_S, 4 * 24 * HOUR_S
        self._passed_s = (monday_s + 8 * HOUR_S - self._real()) % week_s
        self.error_s = 0
        patch.setattr(time, "time", lambda: self.now().shown)
        self.set_zone(0)

    def now(self) -> Moment:
        """Returns the present."""
        true = self._real() + self._passed_s
        return Moment(true, true + self.error_s, self._zone_s)

    def set_zone(self, hours: int) -> None:
        """Put the nodes so many hours ahead of UTC."""
        self._zone_s = hours * HOUR_S
        self._patch.setattr(_Zone(), "name", f"WALK{-hours:+d}")

    def tick(self) -> None:
        """Go to another second, because the names of states have no finer time."""
        left_s = -self.now().true % HOUR_S
        self._passed_s += left_s + 1 if left_s < HOUR_S / 4 else 1

    async def elapse(self, seconds: float) -> None:
        """Let time pass at once, between some minutes in which the daemons notice what is new or due."""
        for step_s in (30, 30, seconds, 30, 30, 60):
            self._passed_s += step_s
            clock.current().advance(step_s)
            await settle()
            await asyncio.sleep(0.05)


class _Zone:
    """Its attribute is the process's time zone. So undoing a patch of it also tells the C library."""

    @property
    def name(self) -> str:
        return os.environ.get("TZ", "")

    @name.setter
    def name(self, value: str) -> None:
        os.environ["TZ"] = value
        if not value:
            del os.environ["TZ"]
        time.tzset()


class LedgerSite(OneProcess):
    """A site whose guests have their disks mostly on ``storage``. It has the further storage ``second``."""

    poll_s = 0.1

    def __init__(self, cluster: ThreeNodes, log: Sequence[logging.LogRecord], storage: str = "local") -> None:
        super().__init__(cluster, {}, log)
        self.cluster = cluster
        self.disk_storages = {"local": storage, "shared": "shared"}
        self.has_qcow2 = storage == "local"
        self.clocks = Clocks(cluster.patch)
        self.boots = True
        """Whether the guest of a restore test boots. These guests have no system that could."""
        self._has_restic = False
        self._settings: dict[str, Tree] = {}
        """What /etc/pve had when each node that is off was cut."""
        self._outranked: set[str] = set()
        """The nodes that have missed a rescue."""
        # Only the walk starts replication runs, so that a seed repeats its steps.
        cluster.patch.setattr("kvorum.replication.jobs.following.QUIET_S", 10**9)
        cluster.patch.setattr(boot, "wait_for_boot", self._boot)
        cluster.patch.setattr(BorrowedVotes, "begin", self._borrow_votes)
        _save_processes(cluster.patch)

    async def add_storages(self) -> None:
        """Add ``second``, and let all storages hold containers."""
        store = self.cluster.store
        file = store.read("storage.cfg")
        assert file is not None
        text = f"{file.text}\ndir: second\n\tpath {self.cluster.root}/NODE/state/second\n\tcontent images\n"
        await store.write("storage.cfg", text.replace("content images", "content rootdir,images"))

    async def until_ended(self, upid: str) -> None:
        """No fault interrupts a task, so the walk can wait for its end instead of asking again and again."""
        await self.cluster.wait(upid)

    def removals(self) -> list[str]:
        """Returns the deleted replication jobs whose replicas are about to be removed."""
        store, up = self.cluster.store, self.up()
        published = store.published(ERRORS_KEY).values()
        failed = {id for data in published for id in msgspec.msgpack.decode(zlib.decompress(data))}
        absent = {vmid for vmid, node in owners(store.guests()).items() if node not in up}
        removed = (job for job in jobs(store).values() if job.removing and job.target in up)
        return [job.id for job in removed if job.id not in failed and job.vmid not in absent]

    async def copy_of_snapshot(self, node: str, volume: str, snapshot: str) -> Path:
        """Returns a raw file with one snapshot of a volume. The next call overwrites it."""
        volumes, file = self.cluster[node].service(Storages).volumes, self.shared / "snapshot.raw"
        async with volumes.reading(VolumeId.parse(volume), "the walk", snapshot) as source:
            inner = ["-l", f"snapshot.name={source.snapshot}"] if source.snapshot else []
            command = ["qemu-img", "convert", "-U", "-f", source.format, *inner, source.path, file]
            await asyncio.to_thread(subprocess.run, command, check=True)
        return file

    async def _boot(self, *_: object) -> str:
        if not self.boots:
            raise BackupError("the walk's guest does not boot")
        return "the walk's guest boots"

    # Rescues

    async def cut(self, machine: str) -> None:
        self._settings[machine] = copy.deepcopy(self.cluster.store._tree)
        await super().cut(machine)

    async def boot_alone(self, node: str) -> None:
        """Switch a node on while all others are off. It has the settings of the time when it was cut."""
        assert not self.up()
        self.cluster.store._tree = self._settings[node]
        self._outranked = {*self.nodes} - {node}
        await self.cluster[node].boot()

    async def _borrow_votes(self, *_: object) -> None:
        store = self.cluster.store
        store.set_membership(replace(store.membership, quorate=True, settled=True))

    async def recover(self) -> None:
        """A node that has missed a rescue first sets its own settings aside, as its store would."""
        store = self.cluster.store
        for node in sorted({*self.nodes} - {*self.up()}):
            if node in self._outranked:
                own = self._settings[node].files_by_path
                paths = sorted({*own, *store._tree.files_by_path})
                name = set_aside.folder_name(time.time(), store.version)
                folder = self.cluster[node].paths.database.with_name(name)
                folder.parent.mkdir(parents=True, exist_ok=True)
                changes = [Change(store.version, path, store.read(path)) for path in paths]
                set_aside.save(folder, changes, [own.get(path) for path in paths])
            await self.cluster[node].boot()
        if self._outranked:  # these nodes lack the background work of the package ``cluster``
            await edit_files(store, rescue_marker.forget_returned, who="root@pam")
        self._outranked = set()

    # Backups

    async def add_restic(self) -> bool:
        """Give each node a repository, unless it has one. Returns whether that is possible."""
        if not self._has_restic and not restic_repository.needs_restic.args[0] and "n1" in self.up():
            await backed_up_guests.add_repositories(self.cluster)
            self._has_restic = True
        return self._has_restic

    def small_files(self, node: str, volume: str) -> list[Path]:
        """Returns the files that describe a backup, but don't have its data. The first was written first."""
        storage, _, name = volume.partition(":backup/")
        if storage != RESTIC:
            folder = (self.shared if storage == "shared" else self.local(node)) / "dump"
            beside = sorted(folder.glob(f"{name.partition('.')[0]}.*"))
            return [each for each in beside if each.name != name and each.stat().st_size]
        folder = backed_up_guests.repository(self.cluster, node)
        command = ["restic", "--repo", str(folder), "--no-cache", "--no-lock", "snapshots", "--json"]
        environment = {**os.environ, "RESTIC_PASSWORD": restic_repository.PASSWORD}
        rows = json.loads(subprocess.run(command, env=environment, capture_output=True, check=True).stdout)
        tags = {row["id"]: " ".join(row["tags"]) for row in rows}
        keys = re.findall(r"kvorum-data=(\S+)", " ".join(text for text in tags.values() if name in text))
        records = [id for id, text in tags.items() if "kvorum-record" in text and keys[0] in text]
        return sorted((folder / "snapshots" / id for id in records), key=lambda each: each.stat().st_mtime_ns)

    async def forget_caches(self, node: str) -> None:
        """Make a node read its backups' files again, as a replacement server would."""
        shutil.rmtree(self.cluster[node].paths.state / "restic/cache", ignore_errors=True)
        await self.cluster[node].restart_daemon()


def _save_processes(patch: pytest.MonkeyPatch) -> None:
    """Run QEMU's tools without their sandbox, and inspect an unchanged file only once."""
    run, answers = qemu_img.run, dict[tuple[object, ...], bytes]()

    async def run_once(arguments: Sequence[str], timeout: float, box: Sandbox | None = None) -> bytes:
        if arguments[0] != "info" or not (path := Path(arguments[-1])).is_file():
            return await run(arguments, timeout, box)
        file = path.stat()
        if (key := (*arguments, file.st_ino, file.st_ctime_ns, file.st_size)) not in answers:
            answers[key] = await run(arguments, timeout, box)
        return answers[key]

    patch.setattr(qemu_img, "run", run_once)
    patch.setattr(Sandbox, "command", lambda self, arguments: list(arguments))
