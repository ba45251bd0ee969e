"""Carries out one step of a plan on this node, for the user who has started "Protect".

A step calls the API method that the user would call. So that method checks the user's rights and the
request, and the audit log records the change.
"""

from __future__ import annotations

from collections.abc import Mapping
from urllib.parse import quote

import msgspec

from kvorum.api.declaration import Caller, Context, Router, TaskLog, Work
from kvorum.api.tasks import TaskRunner, scheduler
from kvorum.api.tasks.remote import REPORT_S
from kvorum.backup.jobs import backup_jobs, coverage
from kvorum.backup.restore_test.isolation import next_backup
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import Reconciler, running
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.registry import owners
from kvorum.ha.model import sid_in
from kvorum.ha.settings.changes import read_file
from kvorum.ha.settings.config import RESOURCES
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.transfer.source import Sender
from kvorum.storage import Storages
from kvorum.workflows.protect.model import Step


class Taken(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a step. Nodes exchange it, so fields may only be added."""

    upid: str = ""
    """The task that the step has started, if it copies disks."""
    warnings: list[str] = []


class Steps:
    """Takes steps on this node."""

    def __init__(self, router: Router, caller: Caller) -> None:
        self._router, self._caller = router, caller

    async def take(self, ctx: Context, vmid: int, step: Step) -> Taken:
        """Take a step, or start its task. Raises ``KvorumError``, also if the caller lacks a right."""
        manager, node = ctx.service(GuestManager), ctx.store.node
        if step.kind not in ("enable-ha", "keep", "add-storage", "schedule"):
            manager.registry.file(vmid)  # the error says where the guest has gone
        match step.kind:
            case "add-job" | "enable-job":
                return await self._set_up_job(ctx, step)
            case "restart":
                return await self.call(ctx, "POST", f"/nodes/{node}/lxc/{vmid}/status/reboot", {})
            case "replicate":
                return _replicate(ctx, vmid, step.job or "")
            case "eject":
                return await self.call(ctx, "PUT", f"/nodes/{node}/qemu/{vmid}/config", step.settings)
            case "onboot":
                return await self._set_onboot(ctx, vmid)
            case "enable-ha":
                return await self.call(ctx, "POST", f"/kvorum/nodes/{node}/ha/enable", {})
            case "manage":
                return await self._manage(ctx, vmid)
            case "keep":
                return await self._keep(ctx, vmid, step)
            case "add-storage":
                return await self.call(ctx, "POST", "/storage", dict(step.settings))
            case "schedule":
                return await self._schedule(ctx, vmid, step)
            case "back-up":
                return await self._back_up(ctx, vmid, step)
            case "test":
                return await self._test(ctx, vmid, step.settings["storage"])

    async def _set_up_job(self, ctx: Context, step: Step) -> Taken:
        if step.kind == "enable-job":
            return await self.call(ctx, "PUT", f"/cluster/replication/{step.job}", {"disable": 0})
        return await self.call(ctx, "POST", "/cluster/replication", {**step.settings, "id": step.job})

    async def _set_onboot(self, ctx: Context, vmid: int) -> Taken:
        config = ctx.service(GuestManager).registry.config(vmid)
        if "onboot" in config.settings:  # the user has chosen since the plan was made
            return Taken()
        path = f"/nodes/{ctx.store.node}/{config.type.api}/{vmid}/config"
        return await self.call(ctx, "PUT", path, {"onboot": 1})

    async def _back_up(self, ctx: Context, vmid: int, step: Step) -> Taken:
        """The backup belongs to the guest's job, whose retention would otherwise never remove it."""
        request: dict[str, object] = {**step.settings, "vmid": vmid}
        guests, users = owners(ctx.store.guests()), ctx.store.read("user.cfg")
        # A job that names the storage comes before one that leaves it to the node's defaults.
        jobs = sorted(backup_jobs(ctx.store).values(), key=lambda job: "storage" not in job.options)
        for job in jobs if ctx.allowed("/", "Sys.Modify") else ():
            is_covered = vmid in coverage.covered([job], guests, users.text if users else "")
            place = job.options.get("storage") or job.options.get("dumpdir")
            if is_covered and place in (None, step.settings["storage"]):
                request.setdefault("job-id", job.id)
        return await self.call(ctx, "POST", f"/nodes/{ctx.store.node}/vzdump", request)

    async def _test(self, ctx: Context, vmid: int, storage: str) -> Taken:
        volumes = await ctx.service(Storages).content(storage, vmid, ("backup",))
        if (backup := next_backup(volumes, [vmid])) is None:
            raise KvorumError(f"storage '{storage}' no longer has it")
        path = f"/kvorum/nodes/{ctx.store.node}/restore-test"
        return await self.call(ctx, "POST", path, {"volume": backup.volid})

    async def _manage(self, ctx: Context, vmid: int) -> Taken:
        # Not the plan's state: HA would stop a guest that somebody has started since.
        state = "stopped" if ctx.service(GuestManager).running(vmid) is None else "started"
        sid, path = sid_in(ctx.store.guests(), vmid), "/cluster/ha/resources"
        if any(section.id == str(vmid) for section in read_file(ctx.store, RESOURCES).file.sections):
            return await self.call(ctx, "PUT", f"{path}/{sid}", {"state": state})
        return await self.call(ctx, "POST", path, {"sid": sid, "state": state})

    async def _keep(self, ctx: Context, vmid: int, step: Step) -> Taken:
        storage = step.volumes[0].partition(":")[0]
        for backup in await ctx.service(Storages).content(storage, vmid, ("backup",)):
            if backup.volid in step.volumes and not backup.protected:
                path = f"/nodes/{ctx.store.node}/storage/{storage}/content/{quote(backup.volid, safe='')}"
                await self.call(ctx, "PUT", path, {"protected": 1})
        return Taken()

    async def _schedule(self, ctx: Context, vmid: int, step: Step) -> Taken:
        job, file = backup_jobs(ctx.store).get(step.job or ""), ctx.store.read(scheduler.FILE)
        if job is None or file is None or "vmid" not in job.options:
            request = {**step.settings, "vmid": vmid, "second-copy": 0}  # the plan has chosen the places
            return await self.call(ctx, "POST", "/cluster/backup", request)
        change = {"vmid": f"{job.options['vmid']},{vmid}", "digest": file.digest}
        return await self.call(ctx, "PUT", f"/cluster/backup/{quote(job.id, safe='')}", change)

    async def call(self, ctx: Context, verb: str, path: str, parameters: Mapping[str, object]) -> Taken:
        """Call an API method on this node with the rights of the caller in ``ctx``."""
        match, pairs = (
            self._router.match(verb, path),
            [(key, str(value)) for key, value in parameters.items()],
        )
        await match.load()
        self._caller.authorise(match, ctx.identity, pairs)
        result, warnings = await self._caller.answer(match, ctx.identity, pairs)
        said = result.get("warnings", ()) if isinstance(result, dict) else ()  # as HA's answer has them
        upid = result if isinstance(result, str) and result.startswith("UPID:") else ""
        return Taken(upid=upid, warnings=[str(text) for text in (*said, *warnings)])


def _replicate(ctx: Context, vmid: int, job: str) -> Taken:
    """Start a task that runs a job, and ends when the cluster knows the restore point."""
    ctx.require(f"/vms/{vmid}", "VM.Replicate")
    runner, sender = ctx.service(Runner), ctx.service(Sender)

    async def run(log: TaskLog) -> None:
        highest = 0  # the job may need a second, short run

        async def show() -> None:
            nonlocal highest
            highest = max(highest, sender.progress[job].percent)
            log.progress(highest / 100)

        async with running(Reconciler(f"progress of {job}", show, every_s=REPORT_S / 2)):
            await runner.run(job, log.line, announced=True)

    return Taken(upid=ctx.service(TaskRunner).start(Work("replicate", job, run), ctx.identity.name))
