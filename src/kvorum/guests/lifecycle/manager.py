"""Manages the guests of this node: starts, stops and watches them, and publishes their status.

Each type of guest has a ``Runner``, which does the steps that differ. Every operation on a guest passes the
manager's ``gate``. To let HA take an operation over, submit it through the module ``power`` instead.

Guests continue to run if pvedaemon dies. The manager can show and stop a running guest even if its
configuration is missing or the guest does not answer.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from functools import partial
from typing import Any, cast

import msgspec

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import DeadlineExceeded, Failure, KvorumError
from kvorum.core.guest_errors import GuestError, WritesLost
from kvorum.core.guest_types import GuestType
from kvorum.guests.lifecycle import hooks
from kvorum.guests.lifecycle.hooks import Phase
from kvorum.guests.lifecycle.publisher import Publisher
from kvorum.guests.lifecycle.stale_locks import StaleLocks
from kvorum.guests.lifecycle.stray_qemus import StrayQemus
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.gate import Gate, Kind, Operation, Origin, Participant
from kvorum.guests.model.registry import SUSPENDED, Registry, wrong_type
from kvorum.guests.model.running import LogLine, Runner, Running
from kvorum.guests.model.status.crashes import Crash, Crashes
from kvorum.guests.model.status.records import Records
from kvorum.guests.model.status.statistics import GuestRecord
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.machine.agent import AgentChannel
from kvorum.guests.vm.machine.commandline import AGENT
from kvorum.guests.vm.machine.starter import QemuStarter
from kvorum.store import Store
from kvorum.store.cluster_files import ClusterFiles

log = logging.getLogger(__name__)

SHUTDOWN_TIMEOUT_S = 60.0
TRIM_S = 600.0


class GuestManager:
    """The guests of this node. Call ``attach`` before using a new manager."""

    def __init__(
        self,
        store: Store,
        starter: QemuStarter,
        files: ClusterFiles,
        crashes: Crashes,
        *,
        report_crash: LogLine,
        participants: Callable[[], Sequence[Participant]],
        runners: Callable[[], Mapping[GuestType, Runner[Any, Any]]],
    ) -> None:
        """Create a manager that knows no running guest yet.

        - ``report_crash`` gets a message when a guest crashes or runs without a configuration.
        - ``participants`` returns the features that have a say in operations on guests.
        - ``runners`` returns the runner of each type that this node can run.
        """
        self.store = store
        self.starter = starter
        self.storages = starter.storages
        self.cluster_files = files
        self.crashes = crashes
        self.registry = Registry(store)
        self._running: dict[int, Running] = {}
        self._watchers: dict[int, asyncio.Task[WritesLost | None]] = {}
        self.gate = Gate(self.registry, participants)
        self.stuck: set[int] = set()
        """The killed guests whose remains wait for a failed local disk. Other nodes may start them."""
        self._records = Records(
            self.registry,
            self._running,
            crashes,
            self.runner,
            self._is_migrating_away,
            self.stuck,
            self.gate.pause_of,
        )
        self._strays = StrayQemus(store)
        self.stale_locks = StaleLocks(self.registry, starter, self._running.__contains__)
        self._agents: dict[int, AgentChannel] = {}
        self.publisher = Publisher(store, self._records, self._running, report_crash, self._tidy)
        self._runners = runners
        self._report_crash = report_crash

    # Queries

    def runner(self, type: GuestType) -> Runner[Any, Any]:
        """Returns the runner of a type of guest. Raises ``GuestError`` if this node has none."""
        if (runner := self._runners().get(type)) is None:
            raise GuestError(f"node '{self.store.node}' can't run this type of guest ({type.api})")
        return runner

    def running(self, vmid: int) -> Running | None:
        """Returns a guest that runs on this node, or ``None``. One that is migrating here counts too."""
        return self._running.get(vmid)

    def all_running(self, type: GuestType | None = None) -> list[Running]:
        """Returns the guests that run on this node or are migrating here, perhaps only those of one type."""
        return [guest for guest in self._running.values() if type in (None, guest.config.type)]

    def require_running(self, vmid: int) -> Running:
        """Returns a running guest. Raises ``GuestError`` if it is not running."""
        guest = self._running.get(vmid)
        if guest is None or guest.is_incoming:
            error = GuestError(f"{self.label(vmid)} not running")
            raise error.because(ErrorCode.GUEST_NOT_RUNNING, vmid=vmid)
        return guest

    def type_of(self, vmid: int) -> GuestType:
        """Like ``Registry.type_of``, but also knows a guest that runs without its configuration."""
        guest = self._running.get(vmid)
        return self.registry.type_of(vmid) if guest is None else guest.config.type

    def label(self, vmid: int) -> str:
        """Returns a guest's name in messages, such as ``VM 100``."""
        return self.type_of(vmid).label(vmid)

    def record(self, vmid: int) -> GuestRecord:
        """Returns a guest's status record. Raises ``GuestError`` if this node has no such guest."""
        return self._records.of(vmid)

    def records(self) -> list[GuestRecord]:
        """Returns the records of this node's guests, sorted by id."""
        return self._records.all()

    def rows(self, type: GuestType) -> list[tuple[int, bytes]]:
        """Returns the id and the API's row, as JSON, of each guest of a type."""
        return self._records.rows(type)

    def check_known(self, vmid: int, expected: GuestType = GuestType.VM) -> None:
        """Raise ``GuestError`` if the guest neither has its configuration on this node, nor runs here."""
        if vmid not in self._running:
            self.registry.file(vmid, expected)

    def check_off(self, vmid: int) -> None:
        """Raise ``GuestError`` if the guest runs on this node."""
        if (running := self._running.get(vmid)) is not None:
            detail = f": {running.hang}" if running.hang else ""
            raise (
                GuestError(f"{self.label(vmid)} already running{detail}")
                .meaning(Failure.TRY_AGAIN)
                .because(ErrorCode.GUEST_ALREADY_RUNNING, vmid=vmid)
            )

    async def check_not_elsewhere(self, vmid: int) -> None:
        """Raise ``GuestError`` if the guest runs on another node."""
        await self._strays.check_none(vmid)

    def check_unused(self, vmid: int) -> None:
        """Raise ``GuestError`` if any node runs a guest with this id."""
        if vmid in self._running:
            raise GuestError(self._records.of(vmid).problem or f"{self.label(vmid)} is running on this node")
        if refusal := self._strays.refusal(vmid):
            raise GuestError(refusal)

    # Operations

    async def start(
        self,
        vmid: int,
        *,
        origin: Origin = Origin.USER,
        skiplock: bool = False,
        paused: bool = False,
        log_line: LogLine = lambda text: None,
    ) -> None:
        """Start a guest. Raises ``GuestError`` if it is already running or can't be started.

        With ``paused``, a VM executes no instruction until ``resume`` is called.
        """
        async with self.gate.hold(operation := Operation(Kind.START, vmid, origin, skiplock=skiplock)):
            self.check_off(vmid)
            await self.stale_locks.pass_if_fenced(vmid, log_line)
            config = self.registry.config(vmid)
            runner = self.runner(config.type)
            # A container's mounts write to its volumes, and a hibernated VM runs as soon as it is loaded.
            if writes_at_once := config.type is not GuestType.VM or config.lock == SUSPENDED:
                await self.gate.before_boot(operation)
            if await runner.wake(config, log_line):
                return
            config = await runner.prepare(config, log_line)
            await hooks.run(self.storages, config, Phase.PRE_START, log_line)
            guest = await runner.launch(config, log_line)
            self.adopt(guest)
            try:
                if not writes_at_once:
                    await self.gate.before_boot(operation)
                await self._check_still_here(vmid)
                await runner.boot(guest, paused, log_line)
            except KvorumError:
                await self.end(vmid, "start failed")
                raise
            await hooks.run_or_warn(self.storages, guest.config, Phase.POST_START, log_line)

    async def break_disk_locks(self, vmid: int, log_line: LogLine) -> None:
        """Pass a dead node's locks on a stopped guest's disks, as an administrator has confirmed."""
        async with self.gate.hold(Operation(Kind.BREAK_DISK_LOCKS, vmid, Origin.USER)):
            self.check_off(vmid)
            await self.stale_locks.pass_confirmed(vmid, log_line)

    async def _check_still_here(self, vmid: int) -> None:
        """Raise ``KvorumError`` unless this node still has quorum and still has the guest's configuration."""
        await self.store.transact((), who="root@pam")  # waits until all earlier changes are visible
        if not self.registry.exists(vmid):
            raise GuestError(
                f"{self.label(vmid)}: its configuration was moved or removed while it was being started"
            )

    async def stop(
        self, vmid: int, *, origin: Origin = Origin.USER, skiplock: bool = False,
        without_quorum: bool = False, log_line: LogLine = lambda text: None,
    ) -> WritesLost | None:  # fmt: skip
        """Switch the guest off at once, if it is running. Lost writes are returned, since a stop risks them.

        ``without_quorum`` skips the check for quorum. It also ignores the guest's lock, because nobody can
        remove a lock without quorum. Raises ``GuestError`` if the guest runs on another node.
        """
        operation = Operation(Kind.STOP, vmid, origin, skiplock=skiplock, without_quorum=without_quorum)
        # A container's reader holds the mutex while the file systems are written out. On a dead storage,
        # only the container's end frees that reader.
        hold = self.gate.hold if self.type_of(vmid) is GuestType.VM else self.gate.hold_or_pass_reader
        async with hold(operation):
            if guest := self._running.get(vmid):
                watcher = self._watchers.get(vmid)
                await hooks.run_or_warn(self.storages, guest.config, Phase.PRE_STOP, log_line)
                await guest.stop("stopped by request")
                return await _cleaned_up(watcher)
            if refusal := self._strays.refusal(vmid):
                raise GuestError(refusal)
        return None

    async def shutdown(self, operation: Operation, log_line: LogLine = lambda text: None) -> None:
        """Ask the guest to shut down, and wait until it is off. ``operation`` is a shutdown or a reboot.

        If the guest is still running after the timeout, the result depends on ``operation.force``. If it is
        set, this method stops the guest. Otherwise, the method raises ``GuestError``. After ``WritesLost``,
        the guest is off.
        """
        async with self.gate.hold(operation):
            await self.shut_down_held(operation, log_line)

    async def shut_down_held(self, operation: Operation, log_line: LogLine) -> None:
        """Like ``shutdown``, as a step of an operation that holds the guest (``Gate.hold``)."""
        vmid, force = operation.vmid, operation.force
        guest, watcher = self.require_running(vmid), self._watchers.get(vmid)
        timeout_s = SHUTDOWN_TIMEOUT_S if operation.timeout is None else operation.timeout
        await hooks.run_or_warn(self.storages, guest.config, Phase.PRE_STOP, log_line)
        type = guest.config.type
        if guest.hang:
            if not force:
                raise DeadlineExceeded(guest.hang)
            log_line(f"{type.label(vmid)} does not answer; killing it")
            timeout_s, is_off = 0.0, False
        else:
            is_off = await self.runner(type).shut_down(guest, timeout_s)
        if not is_off:
            if guest.lack_of_room and (operation.keeps_writes or not force):
                raise GuestError(
                    f"{type.label(vmid)} can't shut down, because it has {guest.lack_of_room}; free some "
                    "space on its storage"
                )
            if not force:
                raise GuestError(
                    f"{type.label(vmid)} quit/powerdown failed - got timeout after {timeout_s:g} s; run "
                    f"'{type.command} stop {vmid}' to stop the {type.noun} at once"
                ).because(ErrorCode.SHUTDOWN_TIMED_OUT, vmid=vmid, seconds=f"{timeout_s:g}")
            await guest.stop("stopped by request")
        if loss := await _cleaned_up(watcher):
            raise loss

    async def suspend(self, vmid: int, *, origin: Origin = Origin.USER, skiplock: bool = False) -> None:
        """Pause the guest and keep its memory. Does nothing if it is paused."""
        async with self.gate.hold(Operation(Kind.SUSPEND, vmid, origin, skiplock=skiplock)):
            await self.require_running(vmid).pause()
            self.notify_change()

    async def resume(self, vmid: int, *, origin: Origin = Origin.USER, skiplock: bool = False) -> None:
        """Resume a paused guest. Does nothing if it is running."""
        async with self.gate.hold(Operation(Kind.RESUME, vmid, origin, skiplock=skiplock)):
            guest = self.require_running(vmid)
            await self.runner(guest.config.type).resume(guest)
            self.notify_change()

    async def attach(self) -> None:
        """Adopt the guests that an earlier daemon has left running."""
        await self.crashes.load()
        for guests in await asyncio.gather(*(runner.attach() for runner in self._runners().values())):
            for guest in guests:
                self.adopt(guest)

    def adopt(self, guest: Running) -> None:
        """Register a running guest with the manager, and watch for its end."""
        assert guest.vmid not in self._running, f"guest {guest.vmid} adopted twice"
        self._running[guest.vmid] = guest
        guest.on_change = self.publisher.guest_events.notify
        if (vm := self.vm(guest.vmid)) is not None:
            vm.why_frozen = partial(self.gate.pause_of, guest.vmid)
        self.stuck.discard(guest.vmid)
        self.crashes.end(guest.vmid)
        self._watchers[guest.vmid] = asyncio.create_task(self._watch(guest), name=f"watch {guest.vmid}")
        self.notify_change()

    async def detach(self) -> None:
        """Disconnect from all guests. They continue to run."""
        for task in self._watchers.values():
            task.cancel()
        await asyncio.gather(*self._watchers.values(), return_exceptions=True)
        for guest in self._running.values():
            await guest.detach()
        self.starter.volumes.forget_all()
        self._running.clear()
        self._watchers.clear()
        await self.crashes.save()

    def _tidy(self) -> None:
        self.starter.files.shorten_output()
        for guest in (guests := self.all_qemus()):
            guest.memory.share_with(len(guests))
        self.crashes.prune(time.time())

    def _is_migrating_away(self, vmid: int) -> bool:
        """Returns whether a guest is migrating to another node. If so, its QEMU here will end soon."""
        operation = self.gate.busy(vmid)
        return operation is not None and operation.kind in (Kind.MIGRATE, Kind.DEPART)

    async def end(self, vmid: int, reason: str) -> None:
        """Switch a guest off at once, if it is running. The caller must hold the guest (``Gate.hold``)."""
        if guest := self._running.get(vmid):
            await guest.stop(reason)
            await _cleaned_up(self._watchers.get(vmid))

    def notify_change(self) -> None:
        """Publish the guests' status records right away, because a guest's state has changed."""
        self.publisher.changes.notify()

    def changes(self) -> AsyncIterator[None]:
        """Yields at once, and whenever a guest here has started, ended, paused, resumed or had a hotplug."""
        return self.publisher.changes.watch()

    def mark_crashed(self, config: GuestConfig, crash: Crash) -> None:
        """Log a crash. A guest whose configuration is on this node also counts as crashed."""
        log.error("%s", crash.message)
        self._report_crash(crash.message)
        guest = self._running.get(config.vmid)
        if not (guest is not None and guest.is_incoming) and self.registry.exists(config.vmid):
            self.crashes.add(config, crash, time.time())

    async def _watch(self, guest: Running) -> WritesLost | None:
        """Wait until a guest ends, and clean up. A crash and lost writes go to the cluster's log."""
        runner = self.runner(guest.config.type)
        crash = await runner.until_ended(guest)
        if crash and not self.gate.pause_of(guest.vmid):  # a frozen guest can only have been killed
            self.mark_crashed(guest.config, crash)
        reason = await runner.release(guest)
        if loss := WritesLost(guest.config.label, reason) if reason else None:
            self._report_crash(str(loss))
        if self._running.get(guest.vmid) is guest:
            del self._running[guest.vmid]
            self._agents.pop(guest.vmid, None)
        await guest.detach()
        self.notify_change()
        if not guest.is_incoming and self.registry.owner(guest.vmid) == self.store.node:
            await hooks.run_or_warn(self.storages, guest.config, Phase.POST_STOP, lambda text: None)
        if self._watchers.get(guest.vmid) is asyncio.current_task():
            del self._watchers[guest.vmid]  # last, because ``end`` finds this task by the entry
        return loss

    # VMs

    def qemu(self, vmid: int) -> RunningGuest | None:
        """Like ``running``, for a VM. Raises ``GuestError`` for a running container."""
        guest = self._running.get(vmid)
        if guest is not None and guest.config.type is not GuestType.VM:
            raise wrong_type(vmid, guest.config.type)
        return cast("RunningGuest | None", guest)

    def vm(self, vmid: int) -> RunningGuest | None:
        """Like ``qemu``, but returns ``None`` for a container."""
        guest = self._running.get(vmid)
        return self.qemu(vmid) if guest is not None and guest.config.type is GuestType.VM else None

    def running_here(self) -> frozenset[int]:
        """Returns the ids of the running guests that are neither migrating to this node nor stuck."""
        return frozenset(guest.vmid for guest in self.all_running() if not guest.is_incoming) - self.stuck

    def all_qemus(self) -> list[RunningGuest]:
        """Like ``all_running``, for the VMs."""
        return cast("list[RunningGuest]", self.all_running(GuestType.VM))

    def require_qemu(self, vmid: int) -> RunningGuest:
        """Like ``require_running``, for a VM. Raises ``GuestError`` for a container too."""
        self.require_running(vmid)
        return cast("RunningGuest", self.qemu(vmid))

    def require_unfrozen_qemu(self, vmid: int) -> RunningGuest:
        """Like ``require_qemu``, for a user's request that is no operation of the gate."""
        self.gate.check_not_paused(vmid)
        return self.require_qemu(vmid)

    def agent(self, vmid: int) -> AgentChannel:
        """Returns a guest's agent channel. Raises ``GuestError`` if the guest is off or has no agent."""
        guest = self.require_qemu(vmid)
        if not guest.config.agent.enabled:
            raise GuestError(
                f"No QEMU guest agent configured; run 'qm set {vmid} --agent 1', then stop and start VM "
                f"{vmid}"
            ).because(ErrorCode.AGENT_NOT_CONFIGURED, vmid=vmid)
        return self._agents.setdefault(vmid, AgentChannel(self.starter.files.path(vmid, AGENT)))

    @contextlib.asynccontextmanager
    async def passing_trims(self, vmid: int, origin: Origin) -> AsyncIterator[None]:
        """Keep a guest out of sync during the block, because QEMU drops all trims in sync.

        Does nothing for a guest without a synchronous replica. Raises ``KvorumError``.
        """
        with contextlib.ExitStack() as stack:
            if self.require_qemu(vmid).record.synchronous:
                await self.agent(vmid).execute("guest-ping")  # without an agent, the guest stays in sync
                async with self.gate.hold(operation := Operation(Kind.TRIM, vmid, origin)):
                    stack.enter_context(self.gate.job(operation))
            yield

    async def trim(self, vmid: int, log_line: LogLine) -> None:
        """Trim the guest's file systems if ``fstrim_cloned_disks`` is set. Call this after copying its disks.

        If trimming fails, the copy is still valid. So this method logs the error and returns normally.
        """
        guest = self.qemu(vmid)
        if guest is None or not guest.config.agent.trims:
            return
        try:
            await self.agent(vmid).execute("guest-fstrim", deadline_s=TRIM_S)
            log_line(f"VM {vmid}: trimmed the guest's file systems")
        except GuestError as error:
            log_line(f"VM {vmid}: the guest's file systems could not be trimmed: {error}")

    async def reset(self, vmid: int, *, skiplock: bool = False) -> None:
        """Reset the guest, as if its reset button had been pressed."""
        async with self.gate.hold(Operation(Kind.RESET, vmid, Origin.USER, skiplock=skiplock)):
            guest = self.require_qemu(vmid)
            self.starter.update_record(guest, msgspec.structs.replace(guest.record, prelaunch_allowed=True))
            await guest.monitor.execute("system_reset")


async def _cleaned_up(watcher: asyncio.Task[WritesLost | None] | None) -> WritesLost | None:
    """Wait until a guest's watcher has cleaned up after it, and return the watcher's result."""
    async with asyncio.timeout(10.0 + hooks.DEADLINE_S):
        return None if watcher is None else await asyncio.shield(watcher)
