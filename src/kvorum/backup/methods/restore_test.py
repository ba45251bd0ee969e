"""Starts restore tests, either on request through the API or after a backup job."""

from __future__ import annotations

import math
import time
from collections.abc import Collection
from dataclasses import replace

from pydantic import Field

from kvorum.api.declaration import (
    Command,
    Context,
    Identity,
    LoggedIn,
    NodeName,
    Parameters,
    StorageName,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.api.tasks import TaskRunner
from kvorum.backup.restore.requests import find_archive
from kvorum.backup.restore_test.boot import LEAST_READ_BYTES
from kvorum.backup.restore_test.isolation import next_backup
from kvorum.backup.restore_test.runner import RestoreTests
from kvorum.backup.vzdump.guest import GuestBackups
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.task_lines import step
from kvorum.guests.container.inside.backups import is_tar
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind
from kvorum.guests.operations.container.creation import Creation
from kvorum.guests.operations.rate import rate_kib_s
from kvorum.guests.operations.rights import Request, check_rights
from kvorum.storage import Storages
from kvorum.storage.prune import is_of_container, parse_backup_name


class RestoreTestParameters(Parameters):
    node: NodeName = Field(description="The node that runs the test VM.")
    volume: str = Field(description="The volume ID of the backup to test, such as nas:backup/FILE.")
    storage: StorageName | None = Field(
        None, description="The storage for the test VM's disks. Default: each disk's original storage."
    )


@method("POST", "/kvorum/nodes/{node}/restore-test", permission=LoggedIn(), where=Where.NODE,
        protected=True, task=True, commands=(Command("pvesm test-backup", "volume"),))  # fmt: skip
async def restore_test(ctx: Context, p: RestoreTestParameters) -> Work:
    """Test a backup by restoring it to a temporary guest. The guest boots without a network."""
    if p.volume.startswith("/"):
        raise ParameterError({"volume": f"'{p.volume}' is a path; write STORAGE:backup/FILE"})
    if is_of_container(p.volume) or is_tar(p.volume):
        return await _test_container(ctx, p)
    archive = await find_archive(ctx, p.volume)
    volume, tests = VolumeId.parse(p.volume), ctx.service(RestoreTests)
    prepared = await tests.prepare(archive, p.storage or "")
    parsed = parse_backup_name(str(volume))
    vmid = parsed[1] if parsed is not None else prepared.options.vmid
    registry = ctx.service(GuestManager).registry
    config = registry.config(vmid) if registry.exists(vmid) else None  # the test may use that VM's snippets
    request = Request(
        Kind.RESTORE, vmid, config, inherited=prepared.plan.settings, storages=prepared.storages, is_test=True
    )
    check_rights(ctx, request)
    rate = rate_kib_s(ctx, "restore", None, prepared.storages)

    async def run(task_log: TaskLog) -> None:
        await tests.run(prepared, volume, rate_kib_s=rate, who=ctx.identity.name, log=task_log)

    return Work("restoretest", str(vmid), run)


async def _test_container(ctx: Context, p: RestoreTestParameters) -> Work:
    tests = ctx.service(RestoreTests)
    plan = await tests.prepare_container(ctx, p.volume, p.storage or "")
    parsed = parse_backup_name(p.volume)
    vmid = parsed[1] if parsed is not None else plan.config.vmid
    storages = {mount.volume.storage for mount in plan.config.mounts.values() if mount.volume is not None}
    request = Request(
        Kind.RESTORE, vmid, inherited=plan.config.settings, storages=storages, is_test=True,
        type=GuestType.CONTAINER,
    )  # fmt: skip
    check_rights(ctx, request)
    creation = Creation(replace(ctx, identity=Identity("root@pam")))  # nobody has rights on a temporary id

    async def run(task_log: TaskLog) -> None:
        await tests.run_container(creation, plan, VolumeId.parse(p.volume), task_log)

    return Work("restoretest", str(vmid), run)


async def _has_system(ctx: Context, vmid: int) -> bool:
    """Returns false for empty disks, whose failed boot would say nothing about the backup."""
    try:
        return await ctx.service(GuestBackups).data_bytes(vmid) >= LEAST_READ_BYTES
    except KvorumError:  # the guest has left
        return False


async def start_next_test(
    ctx: Context, storage: str, vmids: Collection[int], days: int | None, log: TaskLog
) -> None:
    """Start a restore test for the guest in ``vmids`` that was tested least recently.

    The test uses that guest's newest backup on ``storage``. If the test can't start, the backup's ``log``
    gets a warning. ``days`` is the option ``restore-test-days``.
    """
    try:
        volumes = await ctx.service(Storages).content(storage, None, ("backup",))
        since = time.time() - days * 86400 if days else math.inf
        if days:
            vmids = [vmid for vmid in vmids if await _has_system(ctx, vmid)]
        if (backup := next_backup(volumes, vmids, since, time.time())) is not None:
            work = await restore_test(
                ctx, RestoreTestParameters(node=ctx.store.node, volume=backup.volid, storage=None)
            )
            upid = ctx.service(TaskRunner).start(work, ctx.identity.name)
            log.line(
                step(
                    f"INFO: the restore test of '{backup.volid}' runs as the task {upid}",
                    shown="the restore test runs in the background; 'pvecm protection' shows its result",
                )
            )
    except KvorumError as error:
        log.warn(f"can't test any backup on storage '{storage}': {error}")
