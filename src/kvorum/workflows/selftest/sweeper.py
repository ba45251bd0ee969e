"""Removes what a self-test has made on this node, however that self-test has ended.

A VM may still move while the nodes clean up. So a node is done only when no node has one of the VMs or their
replication jobs. It searches only the storages that had nothing with these ids before the self-test.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Mapping
from urllib.parse import quote

from msgspec.structs import replace

from kvorum.api.declaration import ROOT, Context
from kvorum.api.tasks import TaskRunner
from kvorum.backup.jobs import overdue
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import Reconciler, running
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import Registry
from kvorum.ha.settings.changes import read_file
from kvorum.ha.settings.config import RESOURCES, RULES
from kvorum.notifications.selftest_ids import FOLDER
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.records import config as jobs
from kvorum.storage import Storages
from kvorum.store import Edit, edit_files
from kvorum.workflows.protect.steps import Steps
from kvorum.workflows.selftest import runs
from kvorum.workflows.selftest import storages as chosen
from kvorum.workflows.selftest.agent import Agent

TASK_S = 120.0


class Sweeper:
    """Follows the records of self-tests. ``ctx`` has root's rights."""

    def __init__(self, ctx: Context, agent: Agent) -> None:
        self._ctx, self._store, self._agent = ctx, ctx.store, agent
        self._tasks, self._registry = ctx.service(TaskRunner), Registry(ctx.store)
        self._own: set[range] = set()
        on = [ctx.store.on_files(f"{FOLDER}/", "nodes/", jobs.FILE), ctx.store.watch_membership]
        self._reconciler = Reconciler("clean-up of the self-test", self._step, on=on, retry_s=60.0)

    def running(self) -> contextlib.AbstractAsyncContextManager[None]:
        """Clean up while the context is open."""
        return running(self._reconciler)

    @contextlib.asynccontextmanager
    async def sparing(self, vmids: range) -> AsyncIterator[None]:
        """A self-test of this daemon counts as running only while this context is open."""
        self._own.add(vmids)
        try:
            yield
        finally:
            self._own.remove(vmids)
            self._reconciler.wake()

    async def _step(self) -> None:
        store, errors = self._store, list[KvorumError]()
        for vmids, run in runs.read_all(store).items() if store.membership.quorate else ():
            has_task = vmids in self._own if run.node == store.node else store.membership.is_online(run.node)
            try:
                if run.has_ended:
                    await self._finish(vmids, run)
                elif not has_task:
                    await runs.change(store, vmids, lambda run: replace(run, has_ended=True))
            except KvorumError as error:
                errors.append(error)
        if errors:
            raise errors[0]

    async def _finish(self, vmids: range, run: runs.Run) -> None:
        store = self._store
        if store.node in run.nodes:
            await self._agent.release(vmids)
            for vmid in filter(self._is_test_vm, vmids):
                if self._registry.exists(vmid):
                    await self._destroy(vmid)
            await self._end_tasks(vmids)
            gone = [vmid for vmid in vmids if self._registry.owner(vmid) is None]
            if any(map(self._is_test_vm, vmids)) or any(jobs.jobs_of(store, vmid) for vmid in gone):
                return
            await self._remove_data(gone, run)
            await self._agent.remove_logs(gone)
            await edit_files(store, _drop_empty_files, who=ROOT)
        await runs.change(store, vmids, lambda run: run.without(store.node))

    def _is_test_vm(self, vmid: int) -> bool:
        file = self._registry.find_file(vmid)
        return file is not None and parse_config(vmid, file.text, file.path).name == runs.VM_NAME

    async def _end_tasks(self, vmids: range) -> None:
        ids = {str(v) for v in vmids if self._is_test_vm(v) or self._registry.owner(v) is None}
        for upid in (record.upid for record in self._tasks.running()):
            if upid.id.partition("-")[0] in ids:
                await self._tasks.stop(str(upid), "the end of the self-test")

    async def _destroy(self, vmid: int) -> None:
        vm, rule = f"/nodes/{self._store.node}/qemu/{vmid}", runs.rule_of(vmid)
        if any(section.id == str(vmid) for section in read_file(self._store, RESOURCES).file.sections):
            await self._call("DELETE", f"/cluster/ha/resources/vm:{vmid}", {})
        elif any(section.id == rule for section in read_file(self._store, RULES).file.sections):
            await self._call("DELETE", f"/cluster/ha/rules/{rule}", {})  # otherwise it goes with the resource
        await self._end_tasks(range(vmid, vmid + 1))
        if self._ctx.service(GuestManager).running(vmid) is not None:
            await self._call("POST", f"{vm}/status/stop", {"skiplock": 1})
        if self._registry.exists(vmid):
            await self._call("DELETE", vm, {"skiplock": 1, "purge": 1})

    async def _remove_data(self, vmids: list[int], run: runs.Run) -> None:
        node, storages = self._store.node, self._ctx.service(Storages)
        searched = {name for each in run.storages if each.node == node for name in each.names}
        for storage in sorted(searched.intersection(chosen.used(storages, node))):
            disks = await storages.content(storage, None, ("images",))
            for vmid in {disk.vmid for disk in disks if disk.vmid and disk.vmid in vmids}:
                for copy in (await self._ctx.service(Inventory).holding(vmid)).copies:
                    which = {"copy": copy.id, "node": node, "force": 1}
                    await self._call("DELETE", f"/kvorum/copies/{vmid}", which)
            for volume in await storages.content(storage):
                if volume.vmid in vmids:
                    path = f"/nodes/{node}/storage/{storage}/content/{quote(volume.volid, safe='')}"
                    await self._call("DELETE", path, {})

    async def _call(self, verb: str, path: str, parameters: Mapping[str, object]) -> None:
        taken = await self._ctx.service(Steps).call(self._ctx, verb, path, parameters)
        if taken.upid and not (record := await self._tasks.wait(taken.upid, TASK_S)).succeeded:
            raise KvorumError(record.status)


def _drop_empty_files(edit: Edit) -> None:
    """Even an empty replication.cfg counts as a use of replication, whose checks then run at each tick."""
    for path in (jobs.FILE, overdue.FILE):
        if edit.text(path).strip() in ("", "{}"):
            edit.delete(path)
