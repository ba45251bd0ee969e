"""Tests backups by restoring each as a temporary VM. A node runs only one test at a time."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path

from kvorum.api.declaration import Context, TaskLog
from kvorum.backup.errors import BackupError, DamagedSource
from kvorum.backup.restore.restore import Prepared, Restores
from kvorum.backup.restore_test import boot, containers
from kvorum.backup.restore_test.isolation import FIRST_ID, IDS, isolated, memory_shortage
from kvorum.backup.worker.jobs import Archive
from kvorum.core import node_memory, task_lines
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.checks import trial
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import checks
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.gate import Origin
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.container.creation import Creation, Plan
from kvorum.guests.operations.destroy import Removal
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.storage import Storages, Volume, backup_news, prune
from kvorum.storage.kinds.restic.repository import Snapshot

_NAME = "restore-test"


class RestoreTests:
    """The restore tests of this node."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        restores: Restores,
        removal: Removal,
        directory: Path,
        free_memory: Callable[[], int] = node_memory.available,
    ) -> None:
        self._manager = manager
        self._store = manager.store
        self._storages = storages
        self._restores = restores
        self._free_memory = free_memory
        self._lock = asyncio.Lock()
        self._vms = boot.TestVms(manager, removal, directory, Origin.BACKUP)
        self.finisher = self._vms.finisher

    async def prepare(self, archive: Archive, storage: str = "") -> Prepared:
        """Read a backup, and choose storages for its disks. Raises ``KvorumError``. Changes nothing."""
        vmid = FIRST_ID + secrets.randbelow(IDS)
        archive = archive.for_check() if isinstance(archive, Snapshot) else archive
        prepared = await self._restores.prepare(
            RestoreOptions(vmid, str(archive), storage, unique=False), archive
        )
        return replace(prepared, plan=isolated(prepared.plan, f"{_NAME}-{vmid}"))

    async def run(
        self, prepared: Prepared, volume: VolumeId, *, rate_kib_s: int = 0, who: str, log: TaskLog
    ) -> None:
        """Test a backup, and save the result on the backup's storage.

        Raises ``KvorumError`` if the test fails.
        """
        config = VmConfig.parse(prepared.options.vmid, "").edit(prepared.plan.settings)

        async def restore() -> None:
            await self._restores.restore(
                prepared, origin=Origin.BACKUP, rate_kib_s=rate_kib_s, who=who, log=log
            )

        await self._test(config, restore, volume, log)

    async def prepare_container(self, ctx: Context, volume: str, storage: str = "") -> Plan:
        """Like ``prepare``, for a container's backup. Checks that the caller may read the backup."""
        vmid = FIRST_ID + secrets.randbelow(IDS)
        return await containers.planned(ctx, RestoreOptions(vmid, volume, storage), f"{_NAME}-{vmid}")

    async def run_container(self, creation: Creation, plan: Plan, volume: VolumeId, log: TaskLog) -> None:
        """Like ``run``, for a container's backup."""

        async def restore() -> None:
            await (await creation.work(plan)).run(log)

        await self._test(plan.config, restore, volume, log)

    async def _test(
        self, config: GuestConfig, restore: Callable[[], Awaitable[None]], volume: VolumeId, log: TaskLog
    ) -> None:
        if self._lock.locked():
            log.line("another restore test is running on this node; waiting until it has ended")
        async with self._lock:
            self._check_memory(config)
            failed, damaged = False, None
            try:
                text = await self._boot(config, restore, volume, log)
            except (BackupError, GuestError) as error:
                failed, text = True, str(error)
                damaged = error.piece if isinstance(error, DamagedSource) else None
            try:
                await self._save_result(volume, text, failed=failed, damaged=damaged)
            except KvorumError as error:
                log.warn(f"can't save the result: {error}")
        if failed:
            raise BackupError(f"restore test of '{volume}' failed: {text}")
        log.line(task_lines.result(f"restore test passed: {text}"))

    async def _save_result(self, volume: VolumeId, text: str, *, failed: bool, damaged: str | None) -> None:
        result = await self._storages.volumes.save_verification(volume, text, failed=failed, damaged=damaged)
        if damaged is None:  # damage concerns only this copy
            config = self._storages.config()
            news = backup_news.News(test=backup_news.taken_over(result))
            await backup_news.tell(self._store, config.entries, config.get(volume.storage), str(volume), news)

    def _check_memory(self, config: GuestConfig) -> None:
        if reason := memory_shortage(config, self._free_memory()):
            raise BackupError(f"not enough resources for a restore test: {reason}")

    async def _boot(
        self, config: GuestConfig, restore: Callable[[], Awaitable[None]], volume: VolumeId, log: TaskLog
    ) -> str:
        """Restore, boot, check and remove the test VM. Returns a message that says what the test has seen."""

        async def create() -> None:
            try:
                await restore()
            except GuestError as error:
                # The node or the target disk has failed. A fault in the backup raises ``BackupError``.
                raise KvorumError(
                    f"can't create the test {config.type.noun}, so the backup was not tested: {error}"
                ) from error

        async def judge(booted: str) -> str:
            return await trial.judge(self._manager, config.vmid, await self._checked(volume), booted)

        return await self._vms.boot(config.vmid, config.name, create, log, judge)

    async def _checked(self, volume: VolumeId) -> Volume | None:
        """Returns a backup's entry if the guest with its id has a check. Raises ``StorageError``."""
        parsed = prune.parse_backup_name(str(volume))
        if parsed is None or checks.read(self._store, parsed[1]) is None:
            return None
        backups = await self._storages.content(volume.storage, parsed[1], ("backup",))
        return next((backup for backup in backups if backup.volid == str(volume)), None)
