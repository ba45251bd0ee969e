"""A guest on an in-process node, with disks and a backup storage."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from guests_world import Lines, Node, World
from images_world import image_io
from typical_hardware import CONTROLLER, disk_options

from kvorum.backup.options import BackupOptions
from kvorum.backup.restore.restore import Restores
from kvorum.backup.vzdump.defaults import BUILT_IN
from kvorum.backup.vzdump.guest import GuestBackups
from kvorum.backup.vzdump.hold import Holds
from kvorum.backup.vzdump.job import BackupJob, BackupJobs
from kvorum.backup.vzdump.notice import Result
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.restoring import RestoreOptions

MIB = 1 << 20


class News:
    """Records the reports of finished backups and jobs."""

    def __init__(self) -> None:
        self.good: list[int] = []
        self.failed: list[int] = []
        self.jobs: list[tuple[list[Result], str]] = []

    async def record_success(
        self, vmid: int, began: float, options: object, disks: object, order: int
    ) -> None:
        self.good.append(vmid)

    async def record_failure(self, failures: dict[int, object], job: str = "") -> None:
        self.failed += failures

    def overtaken(self):
        return set

    def has_failed(self, vmid: int, job: str) -> bool:
        return vmid in self.failed

    async def notify_ended(
        self, recipients: object, results: list[Result], command: str, reason: str, scope: object
    ) -> None:
        self.jobs.append((results, reason))


class Saved:
    """VM 100 with two disks to back up, one excluded disk, and a backup storage."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.node: Node = world.nodes["n1"]
        self.log = Lines()
        self.dump = world.root / "shared/dump"
        node = self.node
        self.holds = node.services.get(Holds)
        self.news = News()
        backups = node.services.get(GuestBackups)
        self.jobs = BackupJobs(node.manager, backups, self.news, node.paths.state / "runs")  # type: ignore[arg-type]

    async def setup(self) -> None:
        text = (self.world.shared.read("storage.cfg") or pytest.fail("gone")).text
        await self.world.shared.write(
            "storage.cfg", text.replace("shared\n\tcontent images", "shared\n\tcontent backup")
        )
        storage = self.node.storages.get("local")
        lines = ["#the web\n", "memory: 32\n", "name: web01\n", "serial0: socket\n", "vga: none\n"]
        lines.append(f"scsihw: {CONTROLLER}\n")
        typical = disk_options(self.node.manager.starter.facts)
        for number, (key, format) in enumerate((("scsi0", "qcow2"), ("scsi1", "raw"), ("scsi2", "raw"))):
            volume = await storage.allocate(100, 8 * MIB, format)
            image_io(storage.path(volume), format, f"write -P {number + 1} 1M 4M")
            option = ",backup=0" if key == "scsi2" else ""
            lines.append(f"{key}: {volume},{typical},size=8M{option}\n")
        await self.world.shared.write("nodes/n1/qemu-server/100.conf", "".join(lines))

    async def back_up(self, *vmids: int, **options: Any) -> None:
        merged = {**BUILT_IN, "storage": "shared", "compress": "zstd", **options}
        job = BackupJob(vmids or (100,), BackupOptions.of(merged, 2), "--storage shared --compress zstd")
        await self.jobs.run(job, self.log, "root@pam")

    @property
    def backups(self) -> list[Path]:
        return sorted(self.dump.glob("*.vma*"))

    async def restored(self, archive: Path) -> VmConfig:
        """Restores a backup as VM 101 and returns its configuration."""
        restores = self.node.services.get(Restores)
        prepared = await restores.prepare(RestoreOptions(101, ""), str(archive))
        await restores.restore(prepared, who="root@pam", log=self.log)
        return self.node.manager.registry.config(101)

    def read(self, config: VmConfig, key: str, pattern: int, at: str = "1M 4M") -> None:
        volume = config.disks[key].volume
        assert volume is not None
        storage = self.node.storages.of(volume)
        image_io(storage.path(volume), storage.format(volume), f"read -P {pattern} {at}")

    def assert_free(self) -> None:
        """Assert that the backup has left no lock, no partial archive and no state file."""
        assert self.node.manager.registry.lock(100) == ""
        assert not list(self.dump.glob("*.part")) and not list((self.node.paths.state / "backups").glob("*"))
