"""Puts a running guest's disks in sync with a replica, watches the replica, and releases the guest from it.

A join first puts the quorums into use, so that each new write reaches both sides. A backup job above each
quorum then copies the blocks that the replica lacks. That job orders its copies with the guest's writes.

All state is in QEMU's block graph. So a restarted daemon can read it, and ``release`` works after any step.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from typing import Any

import msgspec

from kvorum.core import clock, durable
from kvorum.core.background import cancelled_on_exit
from kvorum.core.guest_errors import GuestError, QmpLate, QmpLost, QmpRefused
from kvorum.core.reconciler import Reconciler, until
from kvorum.core.waiting import until_done, until_first
from kvorum.guests.qemu import block_nodes, nbd_server, secret
from kvorum.guests.qemu import sync_nodes as nodes
from kvorum.guests.qemu.dirty_bitmaps import adding, merging, size_of
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.inquiry import ask
from kvorum.guests.qemu.sync_nodes import Endpoint, Part
from kvorum.guests.qemu.yank import YANK_DEADLINE_S, yank_connections
from kvorum.guests.vm.machine.starter import QemuStarter
from kvorum.guests.vm.synchronous.probe import Probe

PROBE_EVERY_S = 1.0
SILENCE_S = 5.0
"""How long the replica may leave a probe unanswered."""
ORDERLY_S = 2.0
"""How long an orderly release waits for the writes that are on their way to the replica."""
CHANGE_S = 60.0
"""The deadline for a command that waits for the guest's requests and flushes its disks."""
MIN_QEMU = 10
"""QEMU 7.2 has all the commands, but crashes in a join."""
_YANK_EVERY_S = 0.1
_TICK_S = 1.0
_EXIT_S = 0.5
_COPY_WORKERS = 4
"""The guest's writes and the probe share the target's disk with the copy job, which would have 64 workers."""
_COMMANDS = frozenset(
    {"blockdev-backup", "blockdev-reopen", "blockdev-set-active", "x-blockdev-change", "yank"}
)
_MIGRATION_ENDS = ("none", "completed", "failed", "cancelled")
_SWITCHING_OVER = ("finish-migrate", "postmigrate")
"""QEMU's states from the pause of a migration on, in which it gives up its disks."""

Progress = Callable[[int, int], None]
"""Gets the bytes that a join has copied, and the bytes that it must copy in all."""


class ReplicaFailed(GuestError):
    """The replica has failed during a join."""


class Phase(Enum):
    """What QEMU's block graph does with the guest's writes."""

    ALONE = auto()
    UNFINISHED = auto()
    """A join or a release is half done. Only ``release`` may follow."""
    JOINED = auto()
    """Each write waits for the replica, which has all earlier writes. The replica may have failed since."""


@dataclass(frozen=True, slots=True)
class State:
    """The state of a guest's block graph."""

    phase: Phase
    session: str = ""
    disks: tuple[str, ...] = ()


async def node_obstacle(binary: str) -> str:
    """Returns why this QEMU can't keep a replica in sync, or "". Raises ``StartFailed``."""
    children = [nodes.vote(key, 0) for key in ("a", "b")]
    trial = {**nodes.quorum("", "trial"), "children": children}
    answers = await ask(binary, {"query-commands": {}, "blockdev-add": trial})
    lacking = _lacking(answers.version, answers.results.get("query-commands", ()))
    if lacking or "blockdev-add" in answers.results:
        return lacking
    return f"QEMU {answers.version} lacks the block driver 'quorum' or 'blkdebug'"


def _lacking(version: str, commands: Iterable[Mapping[str, Any]]) -> str:
    if (major := version.partition(".")[0]).isdecimal() and int(major) < MIN_QEMU:
        return f"QEMU {version} is too old; synchronous replication needs QEMU {MIN_QEMU}"
    missing = sorted(_COMMANDS - {command["name"] for command in commands})
    return f"QEMU {version} lacks the command '{missing[0]}'" if missing else ""


class Graph:
    """The block graph of one running guest. An instance has no state of its own.

    All methods raise ``QmpError`` if QEMU has ended or does not answer.
    """

    def __init__(self, guest: RunningGuest, starter: QemuStarter) -> None:
        self._guest = guest
        self._starter = starter
        self._keys_folder = starter.files.path(guest.vmid, "sync-tls")

    async def obstacle(self, keys: Collection[str]) -> str:
        """Returns why these disks can't join and what to do about it, or ""."""
        guest = self._guest
        if lacking := _lacking(guest.record.version, await self._execute("query-commands")):
            return lacking
        for key in keys:
            disk, path = guest.config.disks.get(key), f"/machine/peripheral/{key}"
            if await self._execute("qom-get", {"path": path, "property": "werror"}) == "stop":
                continue
            if disk is not None and (chosen := disk.options.get("werror", "stop")) != "stop":
                return f"{key} has the option werror={chosen}; remove it, and restart the VM"
            return (
                "the VM was started before its replication became synchronous; migrate it, or run "
                f"'qm reboot {guest.vmid}'"
            )
        return ""

    async def state(self) -> State:
        """Read the state from QEMU. This works while writes hang, unless a command waits for them."""
        present = await self._nodes()
        keys = _keys(present, Part.LINK)
        if not any(name.startswith((*Part, nodes.JOINED, nodes.MUST_RESUME)) for name in present):
            return State(Phase.ALONE)
        session = nodes.session_in(present[Part.LINK + keys[0]]["file"]) if keys else ""
        return State(Phase.JOINED if nodes.JOINED in present else Phase.UNFINISHED, session, tuple(keys))

    # Joining

    async def join(
        self, endpoint: Endpoint, bitmap: str, progress: Progress = lambda done, total: None
    ) -> None:
        """Put the disks ``endpoint.disks`` in sync, without a pause.

        The replica may differ from a disk only within the dirty bitmap ``bitmap``, which goes on recording.
        Without a bitmap, both must be equal.
        When this returns, the replica has made all earlier writes durable.

        The guest must be alone, and no point in time may be open. After an error or a cancellation, the guest
        is released. Raises ``ReplicaFailed`` or another ``GuestError``.
        """
        guest, keys = self._guest, endpoint.disks
        if obstacle := await self.obstacle(keys):
            raise GuestError(obstacle)
        if (await self.state()).phase is not Phase.ALONE:
            raise GuestError(f"VM {guest.vmid} is still connected to a replica")
        if await guest.refresh() == "io-error":
            raise GuestError(f"VM {guest.vmid} is paused: {guest.io_error_message}")
        try:
            disks = await self._build(endpoint)
            await self._put_into_use(endpoint.session, disks)
            copying = asyncio.create_task(self._copy(disks, bitmap, progress))
            watching = asyncio.create_task(self._watch(endpoint.session, keys))
            if watching in await until_first(copying, watching):
                with contextlib.suppress(asyncio.CancelledError, GuestError):
                    copying.result()
                raise ReplicaFailed(watching.result())
            copying.result()
        except BaseException:
            await until_done(asyncio.create_task(self.release()))
            raise

    async def _build(self, endpoint: Endpoint) -> dict[str, str]:
        """Add all nodes, but leave the quorums out of use. Returns each disk's block node."""
        disks = await self._connect(endpoint)
        present = await self._nodes()
        for key, disk in disks.items():
            await self._execute("blockdev-add", nodes.seed(endpoint, key, size_of(present[disk])))
        # A quorum refuses a child to which the device still writes.
        await self._reopen(nodes.raw(Part.LEG + key, Part.STUB + key) for key in disks)
        for key in disks:
            await self._execute("blockdev-add", nodes.quorum(endpoint.session, key))
        return disks

    async def _put_into_use(self, session: str, disks: Mapping[str, str]) -> None:
        """Send the guest's writes through the quorums, and export the links.

        An export keeps its link in one thread. So it comes last, when the link has its disk's thread.
        """
        legs = [nodes.raw(Part.LEG + key, disk) for key, disk in disks.items()]
        switches = [block_nodes.switch(disk, Part.QUORUM + key) for key, disk in disks.items()]
        self._guest.replica_session = session
        await self._reopen([*legs, *switches])
        async with self._yanking(SILENCE_S):  # QEMU waits for the guest's writes, and no probe runs yet
            await self._export_links(disks)

    async def _connect(self, endpoint: Endpoint) -> dict[str, str]:
        """Add the switches and the children of the quorums. Returns each disk's block node."""
        guest, starter = self._guest, self._starter
        async with guest.rewiring:
            disks = await block_nodes.add_switches(guest.monitor, endpoint.disks)
        if not guest.record.synchronous:
            starter.update_record(guest, msgspec.structs.replace(guest.record, synchronous=True))
        if endpoint.key:
            folder = self._keys_folder
            await durable.in_thread(secret.write, folder, starter.resources, guest.vmid, endpoint.key)
            await secret.add(guest.monitor, folder, "client", nodes.TLS_OBJECT)
        present = await self._nodes()
        for key, disk in disks.items():
            for node in nodes.additions(endpoint, key, disk, size_of(present[disk])):
                await self._execute("blockdev-add", node)
        return disks

    async def _export_links(self, keys: Iterable[str], *, only_if_joined: bool = False) -> None:
        """Let the probes reach the connections, unless they can."""
        exported = {each["id"] for each in await self._execute("query-block-exports")}
        if not (links := sorted({Part.LINK + key for key in keys} - exported)):
            return
        await nbd_server.ensure(self._guest, self._starter.files)
        async with self._guest.rewiring:
            if only_if_joined and nodes.JOINED not in await self._nodes():
                return  # a release has begun, which can't delete an exported link
            for link in links:
                await self._execute("block-export-add", nbd_server.export(link, link, link))

    async def join_before_arrival(self, endpoint: Endpoint) -> None:
        """Put the quorums into a QEMU that waits for a migrating guest. Raises ``GuestError``.

        Nothing is copied. When the guest arrives, the disks on both nodes must be equal.
        """
        if obstacle := await self.obstacle(endpoint.disks):
            raise GuestError(obstacle)
        disks = await self._connect(endpoint)
        for key in disks:
            await self._execute("blockdev-add", nodes.quorum(endpoint.session, key))
        await self._reopen(block_nodes.switch(disk, Part.QUORUM + key) for key, disk in disks.items())
        await self._execute("blockdev-add", nodes.null(nodes.JOINED))

    async def set_active(self, active: bool) -> None:
        """Have QEMU take its disks after a migration, or give up the rest of them.

        A migration does that too, but QEMU 10.0 overlooks some of the nodes that no device uses.
        """
        for name, node in (await self._nodes()).items():
            if node["active"] != active and name.startswith(("drive-", "sync-") if active else "drive-"):
                await self._execute("blockdev-set-active", {"node-name": name, "active": active})

    async def _copy(self, disks: Mapping[str, str], bitmap: str, progress: Progress) -> None:
        """Copy the blocks that the replica lacks."""
        for key, disk in disks.items():
            await self._execute("transaction", {"actions": _copy_actions(key, disk, bitmap)})
        for job in await self._concluded_jobs(progress):
            if "error" in job:
                key = job["id"].removeprefix(Part.SEED)
                raise ReplicaFailed(f"{key} could not be copied: {job['error']}")
        for key in disks:
            await self._execute("job-dismiss", {"id": Part.SEED + key})
            await self._execute("blockdev-del", {"node-name": Part.SEED + key})
            bitmap_copy = {"node": Part.QUORUM + key, "name": nodes.BITMAP}
            await self._execute("block-dirty-bitmap-remove", bitmap_copy)
        await self._execute("blockdev-add", nodes.null(nodes.JOINED))

    async def _jobs(self) -> list[Mapping[str, Any]]:
        return [job for job in await self._execute("query-jobs") if job["id"].startswith(Part.SEED)]

    async def _concluded_jobs(self, progress: Progress = lambda done, total: None) -> list[Mapping[str, Any]]:
        """Wait until all copy jobs have ended, and return them."""
        async with self._guest.monitor.listen("JOB_STATUS_CHANGE") as events:
            while True:
                jobs = await self._jobs()
                progress(*(sum(job[name] for job in jobs) for name in ("current-progress", "total-progress")))
                if all(job["status"] == "concluded" for job in jobs):
                    return jobs
                with contextlib.suppress(QmpLate):
                    await events.until(lambda event: event.data["status"] == "concluded", _TICK_S)

    # In sync

    async def watch(self) -> str:
        """Wait until the replica of a joined guest fails, and return a clause that says how.

        The guest's writes then hang, or QEMU has paused the guest. An error of a local disk does not count.
        Raises ``QmpLost`` when QEMU ends.
        """
        if (state := await self.state()).phase is Phase.JOINED:
            # QEMU's only server may have been busy with the guest's migration.
            await self._export_links(state.disks, only_if_joined=True)
        return await self._watch(state.session, state.disks)

    async def _watch(self, session: str, keys: Collection[str]) -> str:
        self._guest.replica_session = session
        tasks = [asyncio.create_task(each) for each in (self._report(keys), *map(self._probe, keys))]
        done = await until_first(*tasks)
        results = await asyncio.gather(*(task for task in tasks if task in done), return_exceptions=True)
        if isinstance(results[0], BaseException):
            raise results[0]
        return results[0]

    async def _report(self, keys: Collection[str]) -> str:
        """Wait until QEMU reports a failed write to the replica."""
        guest, has_local_error = self._guest, False
        async with guest.monitor.listen("QUORUM_REPORT_BAD", "BLOCK_IO_ERROR") as events:
            # Only an event names the side. A full replica looks like a full disk in QEMU's status.
            if guest.waits_for_replica or await self._has_failed_request(keys):
                guest.waits_for_replica = True
                return "a write has failed, probably on the replica"
            while True:
                event = await events.next()
                data = event.data
                if key := nodes.failed_replica(data, guest.replica_session):
                    return f"a write to the replica of {key} has failed: {data.get('error', 'I/O error')}"
                if event.name == "QUORUM_REPORT_BAD":
                    has_local_error |= data["node-name"].startswith(Part.LEG)
                elif data["operation"] == "write" and not has_local_error and await self._jobs():
                    return f"a block could not be copied to the replica: {data['reason']}"

    async def _has_failed_request(self, keys: Collection[str]) -> bool:
        if await self._guest.refresh(CHANGE_S) != "io-error":  # a device keeps its status after a resume
            return False
        if (error := self._guest.io_error) is not None and error.blames_storage:
            return False
        devices = await self._execute("query-block")
        failed = [device["qdev"].split("/") for device in devices if device.get("io-status", "ok") != "ok"]
        return any(key in path for key in keys for path in failed)

    async def _probe(self, key: str) -> str:
        """Wait until the connection of one disk fails or hangs."""
        connect = partial(nbd_server.connect, self._guest, self._starter.files, Part.LINK + key)
        with contextlib.closing(Probe(connect)) as probe:
            was_inactive = False

            async def failure() -> str:
                nonlocal was_inactive
                checking = asyncio.create_task(probe.check())
                async with cancelled_on_exit(checking):
                    while not (await asyncio.wait({checking}, timeout=SILENCE_S))[0]:
                        if await self._is_awake() and not checking.done():
                            return f"the replica of {key} has not answered for {SILENCE_S:g} s"
                    try:
                        checking.result()
                        was_inactive = False
                    except OSError as error:
                        if isinstance(error, ConnectionError) and await self._guest.process.wait(_EXIT_S):
                            raise QmpLost(f"VM {self._guest.vmid}: QEMU has ended") from error
                        # An aborted migration may have taken the disks back since the request.
                        if await self._guest.refresh(CHANGE_S) not in _SWITCHING_OVER:
                            if was_inactive or not isinstance(error, PermissionError):
                                return f"the connection to the replica of {key} has failed: {error.strerror}"
                            was_inactive = True
                return ""

            return await until(failure, every_s=PROBE_EVERY_S)

    async def _is_awake(self) -> bool:
        """Returns whether QEMU's process runs. If it is frozen, the replica is not to blame."""
        asked_at = time.monotonic()
        with contextlib.suppress(QmpLate):
            await self._guest.monitor.execute("query-yank", oob=True, deadline_s=YANK_DEADLINE_S)
        return time.monotonic() - asked_at < PROBE_EVERY_S

    # Leaving

    async def yank(self) -> None:
        """End the connections, so that hanging writes fail and QEMU pauses the guest. This is always safe.

        It works while QEMU's main loop hangs. QEMU may connect again for a later request. Raises nothing.
        """
        await yank_connections(self._guest.monitor, prefixes=(Part.LINK, nodes.SEED_LINK))

    async def release(self, *, orderly: bool = False) -> None:
        """Let the guest write without its replica. Nothing may say any more that the replica is in sync.

        This works in every phase, and can be repeated after an error. It resumes a guest that an I/O error
        has paused, and QEMU repeats the failed writes. Pass ``orderly`` if the replica is believed to work,
        which spares the guest a short pause.
        """
        guest = self._guest
        async with self._yanking(ORDERLY_S if orderly else 0.0):
            async with guest.rewiring:
                present = await self._nodes()
                if _keys(present, Part.QUORUM):
                    await self._end_migration()
                if nodes.JOINED in present:
                    await self._execute("blockdev-del", {"node-name": nodes.JOINED})
                await self._cancel_jobs()
                try:
                    if keys := _keys(present, Part.QUORUM):
                        await self._bypass(keys)
                finally:  # a bypass needs only the local disks, so after a failure the guest waits for them
                    guest.replica_session, guest.waits_for_replica = "", False
                must_resume = nodes.MUST_RESUME in await self._nodes()
                if must_resume or (keys and await guest.refresh() == "io-error"):
                    await guest.resume()
            await self._delete_nodes()
        await secret.forget(guest.monitor, nodes.TLS_OBJECT)
        secret.remove(self._keys_folder)

    @contextlib.asynccontextmanager
    async def _yanking(self, after_s: float) -> AsyncIterator[None]:
        """Keep the connections closed. QEMU reconnects, and its next request could hang again."""

        async def repeat() -> None:
            await clock.sleep(after_s)
            await Reconciler(f"release of VM {self._guest.vmid}", self.yank, every_s=_YANK_EVERY_S).run()

        async with cancelled_on_exit(asyncio.create_task(repeat())):
            yield

    async def _end_migration(self) -> None:
        """Cancel a migration that relies on the replica, and take the disks back from it."""
        async with self._guest.monitor.listen("MIGRATION") as events:
            while (await self._execute("query-migrate")).get("status", "failed") not in _MIGRATION_ENDS:
                await self._execute("migrate_cancel")
                with contextlib.suppress(TimeoutError):
                    await events.next(_TICK_S)
        await self.set_active(True)

    async def _cancel_jobs(self) -> None:
        if not (jobs := await self._jobs()):
            return
        for job in jobs:
            with contextlib.suppress(QmpRefused):  # the job has ended
                await self._execute("job-cancel", {"id": job["id"]})
        for job in await self._concluded_jobs():
            await self._execute("job-dismiss", {"id": job["id"]})

    async def _bypass(self, keys: Collection[str]) -> None:
        """Point the switches of all disks at the disks, at one instant."""
        present = await self._nodes()
        disks = {key: disk for key in keys if (disk := block_nodes.below_switch(present, key))}
        options = [nodes.raw(Part.LEG + key, Part.STUB + key) for key in disks]
        options += [block_nodes.switch(disk, disk) for disk in disks.values()]
        with contextlib.suppress(QmpRefused):
            await self._reopen(options)
            return
        # A reopen flushes first, which fails while a quorum lacks its second vote.
        if await self._guest.refresh() == "running":
            if nodes.MUST_RESUME not in present:
                await self._execute("blockdev-add", nodes.null(nodes.MUST_RESUME))
            await self._execute("stop")
        for key, disk in disks.items():
            if Part.VOTE + key not in present:
                await self._execute("blockdev-add", nodes.vote(key, size_of(present[disk])))
            with contextlib.suppress(QmpRefused):  # an earlier attempt has added the vote
                change = {"parent": Part.QUORUM + key, "node": Part.VOTE + key}
                await self._execute("x-blockdev-change", change)
        await self._reopen(options)

    async def _delete_nodes(self) -> None:
        present = await self._nodes()
        await nbd_server.end_exports(self._guest.monitor, [Part.LINK + k for k in _keys(present, Part.LINK)])
        for prefix in (nodes.MUST_RESUME, *Part):
            for name in present:
                if name.startswith(prefix):
                    await self._execute("blockdev-del", {"node-name": name})

    async def _reopen(self, options: Iterable[nodes.Node]) -> None:
        await self._execute("blockdev-reopen", {"options": list(options)})

    async def _nodes(self) -> Mapping[str, Mapping[str, Any]]:
        return await block_nodes.query_nodes(self._guest.monitor)

    async def _execute(self, command: str, arguments: Mapping[str, object] | None = None) -> Any:
        return await self._guest.monitor.execute(command, arguments, deadline_s=CHANGE_S)


def _keys(names: Iterable[str], part: Part) -> list[str]:
    return sorted(name.removeprefix(part) for name in names if name.startswith(part))


def _copy_actions(key: str, disk: str, bitmap: str) -> list[dict[str, object]]:
    """Returns the transaction that starts the copy of the blocks in a disk's dirty bitmap."""
    quorum = Part.QUORUM + key
    merge = [merging(quorum, nodes.BITMAP, {disk: bitmap})] if bitmap else []
    job = {
        "job-id": Part.SEED + key, "device": quorum, "target": Part.SEED + key, "auto-dismiss": False,
        "sync": "bitmap", "bitmap": nodes.BITMAP, "bitmap-mode": "never",
        "x-perf": {"max-workers": _COPY_WORKERS},
    }  # fmt: skip
    return [
        adding(quorum, nodes.BITMAP),
        *merge,
        {"type": "blockdev-backup", "data": job},
    ]
