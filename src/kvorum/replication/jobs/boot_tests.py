"""Tests whether the replicas of guests can boot.

A test boots a temporary VM from the replica's newest restore point. This VM has no network. The tests run on
the replication job's target node, at the times given by the job's option ``boot-test``. A node runs one test
at a time, and only if it has enough free memory.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from pathlib import Path

import msgspec

from kvorum import notifications
from kvorum.api.declaration import TaskLog
from kvorum.api.tasks.schedule import next_run
from kvorum.backup.restore_test import boot
from kvorum.backup.restore_test.isolation import FIRST_ID, IDS, memory_shortage
from kvorum.core import durable, node_memory
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.intents import SUFFIX, Intent, read_all
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.core.recovery import DaemonLog
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.gate import Origin
from kvorum.guests.operations.destroy import Removal
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.replication.copies.clone import clone
from kvorum.replication.jobs import notice
from kvorum.replication.records.config import FILE, NO_BOOT_TEST, Job, jobs, jobs_to_here
from kvorum.replication.transfer.replicas import Replicas, ReplicationError
from kvorum.storage import Storages
from kvorum.store import Store

log = logging.getLogger(__name__)

KEY = "boot-tests"
"""The key under which each node publishes its boot test results in the store."""
TTL_S = 60.0


class Result(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a job's last boot test. Other Kvorum versions read it, so fields may only be added."""

    job: str
    since: float
    """The end of the last test, in Unix seconds. The next test is due at the first scheduled time after it.

    Before the first test, the field holds the time when this node first saw the job's ``boot-test`` schedule.
    """
    at: float = 0.0
    """When the last test ended, in Unix seconds; 0 if no test has run yet."""
    ok: bool = False
    text: str = ""
    """A text that says how the successful boot was detected, or why the test failed."""


def due(candidates: Iterable[Job], results: Mapping[str, Result], now: float) -> Job | None:
    """Returns the job whose test has been due for the longest time, or ``None`` if no test is due.

    Does no I/O.
    """
    due_jobs = []
    for job in candidates:
        if job.boot_test is None or job.disabled or job.removing or job.id not in results:
            continue
        due_at = next_run(job.boot_test, results[job.id].since)
        if due_at is not None and due_at <= now:
            due_jobs.append((due_at, job.id, job))
    return min(due_jobs)[2] if due_jobs else None


def read_results(store: Store) -> dict[str, Result]:
    """Returns the result of each job's last boot test, by job id.

    Each job's target node publishes the result in the store.
    """
    results: dict[str, Result] = {}
    for data in store.published(KEY).values():
        try:
            results |= {
                result.job: result for result in msgspec.json.decode(data, type=list[Result]) if result.at
            }
        except msgspec.MsgspecError:
            continue  # a later version may use another format
    return results


class BootTests:
    """Runs the boot tests of the replicas on this node."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        unfinished: Unfinished,
        replicas: Replicas,
        folder: Path,
        notify: Callable[[notifications.Event], Awaitable[None]],
        free_memory: Callable[[], int] = node_memory.available,
    ) -> None:
        """``notify`` reports a failed boot test. It is not called if the previous test failed too."""
        self._notify = notify
        self._manager, self._storages, self._unfinished = manager, storages, unfinished
        self._replicas = replicas
        self._folder = folder / "results"
        self._vms = boot.TestVms(
            manager, Removal(manager, storages, unfinished), folder / "vms", Origin.REPLICATION
        )
        self.finisher = self._vms.finisher
        self._free_memory = free_memory
        self._test_lock = asyncio.Lock()
        self._current_test: asyncio.Task[None] | None = None
        """The scheduled test in progress."""
        store = manager.store
        self.reconciler = Reconciler(
            "boot tests of replicas", self._poll, on=[store.on_files(FILE), store.watch_membership],
            every_s=TICK_S, while_=lambda: any(job.boot_test for job in jobs_to_here(store)),
        )  # fmt: skip

    async def close(self) -> None:
        """Cancel the scheduled test in progress."""
        if self._current_test is not None:
            self._current_test.cancel()
            await asyncio.gather(self._current_test, return_exceptions=True)

    async def _poll(self) -> None:
        store, now = self._manager.store, time.time()
        if not store.membership.quorate:
            return
        local_jobs = jobs_to_here(store)
        results = await asyncio.to_thread(self._read)
        for job in local_jobs:
            if job.boot_test is not None and job.id not in results:
                await durable.in_thread(self._write, Result(job=job.id, since=now))
        if results:
            current = [result for id, result in results.items() if id in {job.id for job in local_jobs}]
            store.keep_published(KEY, msgspec.json.encode(current), TTL_S)
        if self._current_test is not None and not self._current_test.done():
            return
        while (due_job := due(local_jobs, results, now)) is not None:
            if await self._can_test(due_job.id):
                self._current_test = asyncio.create_task(
                    self._test_quietly(due_job.id), name=f"boot test {due_job.id}"
                )
                return
            local_jobs.remove(due_job)  # a test that can't run now must not hold up the other jobs' tests

    async def _can_test(self, job: str) -> bool:
        try:
            return not await self.memory_error(job)
        except KvorumError as error:
            log.warning("boot test of a replica: %s", error)
            return False

    async def _test_quietly(self, job: str) -> None:
        try:
            await self.test(job, DaemonLog())
        except KvorumError as error:
            log.info("replication job %s: %s", job, error)

    async def memory_error(self, job: str) -> str:
        """Returns an error message if the node lacks the free memory for a test, or else an empty string.

        Raises ``KvorumError`` if the job has no restore point, or is a container's.
        """
        replica, point = await asyncio.to_thread(self._replicas.point, job, "")
        config = parse_config(replica.vmid, point.config)
        if config.type is GuestType.CONTAINER:
            raise ReplicationError(NO_BOOT_TEST)
        return memory_shortage(config, self._free_memory())

    async def test(self, job: str, task_log: TaskLog) -> Result:
        """Test the newest restore point of a job, and store the result.

        Raises ``KvorumError`` if there is no restore point or not enough free memory.
        """
        async with self._test_lock:
            if reason := await self.memory_error(job):
                raise ReplicationError(f"not enough resources for a boot test: {reason}")
            try:
                ok, text = True, await self._boot(job, task_log)
            except KvorumError as error:
                ok, text = False, str(error)
            now = time.time()
            result = Result(job=job, since=now, at=now, ok=ok, text=text)
            previous = (await asyncio.to_thread(self._read)).get(job)
            await durable.in_thread(self._write, result)
        self.reconciler.wake()
        (task_log.line if ok else task_log.warn)(f"replication job {job}: {text}")
        if not ok and (previous is None or previous.ok or not previous.at):
            await self._notify_failure(job, text)
        return result

    async def _notify_failure(self, id: str, text: str) -> None:
        store = self._manager.store
        if (job := jobs(store).get(id)) is not None:
            await self._notify(notice.boot_failed(job, store.node, text))

    async def _boot(self, job: str, task_log: TaskLog) -> str:
        """Boot a test VM, and return a text that says how the boot was detected. Always removes the VM."""
        vmid = FIRST_ID + secrets.randbelow(IDS)
        name = f"replica-test-{vmid}"

        async def create() -> None:
            await clone(
                self._manager, self._storages, self._unfinished, self._replicas, job, "", vmid,
                name=name, origin=Origin.REPLICATION, who="root@pam", log=task_log,
            )  # fmt: skip

        return await self._vms.boot(vmid, name, create, task_log)

    def _read(self) -> dict[str, Result]:
        return {
            result.job: result for _, result in read_all(self._folder, Result) if isinstance(result, Result)
        }

    def _write(self, result: Result) -> None:
        Intent(self._folder / f"{result.job}{SUFFIX}", Result).write(result)
