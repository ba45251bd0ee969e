"""Boots, changes and ends one container whose volumes are mounted."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass

from kvorum.core import clock, durable, programs
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.reconciler import Reconciler, running
from kvorum.core.recovery import Log
from kvorum.core.resolver import Resolver
from kvorum.core.small_files import text_in
from kvorum.core.waiting import until_first
from kvorum.guests.container import console_log, inside
from kvorum.guests.container.inside import standard
from kvorum.guests.container.lxc import cards, compiler, groups, host, limits, staging, stop_signal
from kvorum.guests.container.lxc import log as lxc_log
from kvorum.guests.container.lxc.files import Files
from kvorum.guests.container.lxc.unit import Unit, run
from kvorum.guests.container.lxc.usage import Meter
from kvorum.guests.container.volumes import ContainerVolumes, Mounted
from kvorum.guests.model.container_config import ROOT, ContainerConfig
from kvorum.guests.model.running import LogLine, Running
from kvorum.guests.model.status.crashes import Crash
from kvorum.guests.qemu.process import Process
from kvorum.host_network.links import veth
from kvorum.host_network.links.filter import CardFilter

log = logging.getLogger(__name__)

KILL_S = 5.0
"""How long killed processes get to end before their volumes are cut off, and then twice that again."""
REPEAT_SHUTDOWN_S = 2.0
"""An init system that is only just starting misses the signal to shut down, so it is sent again."""
DEAF_S = 10.0
"""How long an application that can't get its stop signal may take to set a handler. Then it is killed."""
_LISTENS_POLL_S = 0.5
_REBOOTING, _REMOUNTING = "rebooting", "remounting"


@dataclass(frozen=True, slots=True)
class LineLog:
    """Gives ``inside`` the log that it expects."""

    line: LogLine

    def warn(self, text: str) -> None:
        self.line(f"WARN: {text}")

    def progress(self, fraction: float, text: str = "") -> None:
        return


class RunningContainer(Running):
    """A container from its launch to its release. A reboot from inside does not end it."""

    is_incoming = False
    hang = ""

    def __init__(
        self,
        config: ContainerConfig,
        files: Files,
        unit: Unit,
        volumes: ContainerVolumes,
        mounted: Mapping[str, Mounted],
        taken_processors: Callable[[], Iterable[int]],
        check_own: Callable[[], Awaitable[None]],
        card_filter: CardFilter,
        name_servers: Callable[[ContainerConfig], Resolver | None],
        with_defaults: Callable[[ContainerConfig], ContainerConfig],
    ) -> None:
        """``taken_processors`` returns the processors of all running containers, including this one.

        ``check_own`` raises ``KvorumError`` unless this node may mount the container's volumes anew.
        ``with_defaults`` adds to the cards what their networks give them.
        """
        self._check_own, self._with_defaults = check_own, with_defaults
        self._card_filter, self._name_servers = card_filter, name_servers
        self._config = config
        self._files = files
        self._unit = unit
        self._volumes = volumes
        self._mounted = mounted
        self._taken_processors = taken_processors
        self._monitor: Process | None = None
        self._is_paused = False
        self._waits = False
        """Whether the processes are frozen because of ``lack_of_room``, and not by a user."""
        self.lack_of_room = ""
        self._is_shutting_down = False
        self._needs_remount = False
        self._installs = False
        self._early_crash: Crash | None = None
        """How an application has failed before its start was over."""
        self._loss = ""
        """Why writes were lost in a restart into which a shutdown fell."""
        self._has_booted = asyncio.Event()
        """Set when the first boot is over, also if it has failed."""
        self._is_stopped = asyncio.Event()
        self._has_ended = asyncio.Event()
        self._changing = asyncio.Lock()
        self.on_change = lambda: None
        self.end_reason = ""
        self.pid = 0
        """The pid of the first process on the node; 0 while there is none."""
        self.running_since = time.time()
        self.processors: tuple[int, ...] = ()
        self.meter = Meter(
            unit.payload.path,
            lambda: [veth.host_end(self.vmid, key) for key in self._config.settings if key.startswith("net")],
            lambda: volumes.usage(self.vmid, ROOT),
        )

    @property
    def vmid(self) -> int:
        return self._config.vmid

    @property
    def config(self) -> ContainerConfig:
        return self._config

    @property
    def status(self) -> str:
        return "paused" if self._is_paused or self._waits else "running" if self.pid else "prelaunch"

    @property
    def lxc_log(self) -> str:
        """LXC's log of the current boot."""
        return text_in(self._files.log)

    def attach(self) -> None:
        """Take over from an earlier daemon. ``until_ended`` deals with a container that has ended since."""
        files = self._files
        if (pid := text_in(files.init_pid).strip()).isdecimal():
            self._monitor = self._unit.monitor()
            self.pid = int(pid) if self._monitor else 0
            self.running_since = files.init_pid.stat().st_mtime
            self.processors = limits.parse_processors(
                text_in(self._unit.payload.path / limits.FILES["cores"])
            )
            is_frozen = text_in(self._unit.payload.path / "cgroup.freeze").strip() == "1"
            self._waits = is_frozen and files.waits.exists()
            self._is_paused = is_frozen and not self._waits
        elif pid in (_REBOOTING, _REMOUNTING):
            self._needs_remount = pid == _REMOUNTING
            files.reboot.touch()
        else:
            self.end_reason = "its start was interrupted"
        self._has_booted.set()

    # Starting

    async def boot(self, log_line: LogLine) -> None:
        """Start the first process. After ``KvorumError`` or a cancellation, the container ends."""
        try:
            await self._boot(log_line)
        except BaseException:
            self.end_reason, text = "start failed", self.lxc_log
            is_program_s_end = lxc_log.has_started(text) and lxc_log.exit_status(text) is not None
            if is_program_s_end and not self._config.boots_a_system:
                self._early_crash = self._crash()
            raise
        finally:
            self._has_booted.set()

    async def _boot(self, log_line: LogLine) -> None:
        async def prepare(pid: int) -> None:
            if user:
                await asyncio.to_thread(groups.give_console, config, user, pid)
            if waits:
                await cards.Cards(self._unit, files, config, pid, self._card_filter).lease_all(log_line)

        async with self._changing:
            config, files, node = self._with_defaults(self._config), self._files, host.read_node()
            self.processors = ()
            self.processors = limits.choose_processors(
                config.cpus, node, self._taken_processors(), host.read_seats()
            )
            devices = staging.device_numbers(config)
            compiled = compiler.compile_config(config, node, files, self.processors, devices)
            for warning in compiled.warnings:
                log_line(f"WARN: {warning}")
            await asyncio.to_thread(host.reserve_ids, config.id_map)
            await self._set_up_inside(config, log_line)
            for key, card in config.cards.items():
                await cards.create(self._card_filter, self.vmid, key, card, log_line)
            files.write(files.config, compiled.config)
            files.write(files.seccomp, compiled.seccomp)
            files.write(files.hook, compiled.hook)
            if files.console_log:
                files.console_log.parent.mkdir(0o700, exist_ok=True)
                console_log.mark_start(files.console_log)
            # An application may look up a name at once. An init system waits for its network by itself.
            waits = not config.boots_a_system and any(map(cards.needs_lease, config.cards.values()))
            async with staging.staged(files.stage, config, self._mounted) as notes:
                for note in notes:
                    log_line(note)
                user = groups.user_of(config)
                if user and (
                    obstacle := await asyncio.to_thread(groups.obstacle, config, files.stage / ROOT)
                ):
                    log_line(f"WARN: the program does not get the groups of lxc.init.groups: {obstacle}")
                    user = None
                wrapper = user.command if user else ()
                pid = await self._unit.start(config, prepare if waits or user else None, wrapper)
            self._monitor = self._unit.monitor()
            self.pid, self.running_since = pid, time.time()
            self.on_change()
            for key, card in config.cards.items() if pid and not waits else ():
                await self.cards.lease(key, card)
            files.write(files.init_pid, f"{pid}\n")

    async def _set_up_inside(self, config: ContainerConfig, log_line: LogLine) -> None:
        if ROOT in self._mounted:  # a root that is a folder of the node is the administrator's
            tree, has_apparmor = inside.tree_of(config, self._mounted), host.read_node().has_apparmor
            log, dns = LineLog(log_line), self._name_servers(config)
            self._installs = await inside.set_up(tree, config, log, has_apparmor=has_apparmor, dns=dns)

    async def until_installed(self, task: Log) -> None:
        """Wait while a first boot installs the standard packages, so that a script's apt finds no lock.

        The container decides how long that takes. So the caller holds no lock, and starts no other guest.
        """
        if not (self._installs and self.pid and self._config.boots_a_system):
            return
        task.line(f"waiting while {self._config.label} installs its standard packages")
        attach = ("lxc-attach", "--name", str(self.vmid), "--clear-env", "--", "/bin/sh", "-c")
        try:
            status = (await programs.run([*attach, standard.WAITING], 2 * standard.WAIT_S)).status
        except (KvorumError, OSError):
            status = None
        if status != 0:
            task.warn(standard.warning(self.vmid, status))

    # Running

    @property
    def cards(self) -> cards.Cards:
        """The network cards. Raises ``GuestError`` while the container has no processes."""
        if not self.pid:
            raise GuestError(f"{self._config.label} is starting or ending just now; try again")
        return cards.Cards(self._unit, self._files, self._config, self.pid, self._card_filter)

    async def change(self, key: str, value: str | None, log_line: LogLine) -> bool:
        """Apply one normalized setting; ``None`` deletes it. Returns false if it needs the next start.

        Raises ``KvorumError`` if the kernel refuses. The old setting then still holds.
        """
        async with self._changing:
            old = self._config
            new = old.edit({}, frozenset({key})) if value is None else old.edit({key: value})
            if not self.pid:
                return False
            if key in limits.FILES:
                await self._limit(new, key, log_line)
            elif key in old.cards or key in new.cards:
                before, after = (self._with_defaults(each).cards.get(key) for each in (old, new))
                if not await self.cards.change(key, before, after, log_line):
                    return False
            elif key != "cmode":
                return False
            self._config = new
            self._files.write(self._files.settings, new.document.render())
            if key.startswith("net"):  # so that the container's own programs don't bring the old address back
                try:
                    await self._set_up_inside(self._with_defaults(new), log_line)
                except KvorumError as error:
                    log_line(f"WARN: {key}: the files inside get the change at the next boot: {error}")
            return True

    async def _limit(self, config: ContainerConfig, key: str, log_line: LogLine) -> None:
        node, processors = host.read_node(), self.processors
        if warning := limits.unenforced_warning(config, node, [key]):
            log_line(f"WARN: {warning}")
        if key == "cpuunits":
            await self._unit.set_weight(config.cpu_weight)
        elif key in node.enforces:
            if key == "cores":
                taken = list(self._taken_processors())
                for own in processors:
                    taken.remove(own)
                processors = limits.choose_processors(config.cpus, node, taken, host.read_seats())
            # The kernel refuses to empty the list of a group that has processes.
            value = limits.values(config, processors or node.processors)[key]
            await self._unit.set_limit(limits.FILES[key], value)
            self.processors = processors

    async def pause(self) -> None:
        if not await self._freeze(True):
            await self._freeze(False)
            raise GuestError(f"{self._config.label} can't be paused, because a process waits for a storage")

    async def resume(self) -> None:
        """Let a paused container continue."""
        if was_paused := self._is_paused:
            await self._freeze(False)
        self.follow_storage()
        if self._waits and not was_paused:
            raise GuestError(f"{self._config.label} is paused: {self.trouble}")

    @property
    def trouble(self) -> str:
        """Says why the container waits, and what to do; or is empty."""
        return self.lack_of_room and f"{self.lack_of_room}; free some space on its storage, and it goes on"

    def follow_storage(self) -> None:
        """Pause the container while one of its writes waits for space, and let it go on afterwards.

        Otherwise its programs would pile up data in the node's memory, which a stop would lose.
        """
        attachment = self._volumes.in_use(self.vmid) if self.pid else None
        entry, before = attachment and attachment.waiting, (self.lack_of_room, self._waits)
        self.lack_of_room = entry.lack_of_room if entry else ""
        waits = bool(entry) and not self._is_paused
        if waits != self._waits:
            with contextlib.suppress(OSError, GuestError):  # it is ending
                if waits:
                    self._files.write(self._files.waits, "")
                (self._unit.payload.path / "cgroup.freeze").write_text(str(int(waits)))
                self._note_waiting(waits)
                log.warning("%s %s", self._config.label, f"is paused: {self.trouble}" if waits else "goes on")
        if (self.lack_of_room, self._waits) != before:
            self.on_change()

    def _note_waiting(self, waits: bool) -> None:
        self._waits = waits
        if not waits:
            self._files.waits.unlink(missing_ok=True)

    async def _freeze(self, frozen: bool) -> bool:
        try:
            self._is_paused = frozen
            self._note_waiting(False)
            return await asyncio.to_thread(self._unit.payload.set_frozen, frozen)
        except OSError:
            self._is_paused = False
            raise GuestError(f"{self._config.label} is starting or ending just now; try again") from None

    # Ending

    async def shut_down(self, timeout_s: float) -> bool:
        """Send the first process its signal to shut down. Returns whether the container has ended in time.

        An application that can't get that signal is killed, and its volumes are written out as usual.
        """
        kill_at = clock.now() + min(DEAF_S, timeout_s / 2)

        async def ask() -> float | None:
            self.follow_storage()
            if self.lack_of_room:  # its end would give up the writes that wait
                return _LISTENS_POLL_S
            with contextlib.suppress(KvorumError):  # it has just ended, or is rebooting
                await self.resume()
                if self._is_deaf():
                    if clock.now() < kill_at:
                        return _LISTENS_POLL_S
                    log.info("%s: killed, because it has no handler for its stop signal", self._config.label)
                    await self._unit.kill(KILL_S)
                    return None
                await run("lxc-stop", "--name", str(self.vmid), "--nowait", "--nokill")
            # An application may take a second signal as "end at once".
            return REPEAT_SHUTDOWN_S if self._config.boots_a_system else None

        self._is_shutting_down = True
        waiting = asyncio.create_task(self._has_ended.wait())
        try:
            async with running(Reconciler(f"shutdown of {self._config.label}", ask)):
                await until_first(waiting, timeout_s=timeout_s)
        finally:
            self._is_shutting_down = False
        return self._has_ended.is_set()

    def _is_deaf(self) -> bool:
        if not self.pid or self._config.boots_a_system:
            return False
        number = stop_signal.number_of(self._config)
        return number is not None and stop_signal.is_deaf(self.pid, number)

    async def stop(self, reason: str) -> None:
        self.end_reason = reason
        self._volumes.give_up_waiting(self.vmid)
        await self._kill()
        self._is_stopped.set()

    async def _kill(self) -> None:
        if await self._unit.kill(KILL_S):
            return
        await self._volumes.cut(self.vmid)
        if not await self._unit.kill(2 * KILL_S):
            raise GuestError(
                f"{self._config.label} is killed, but a process still waits in the kernel; it ends when the "
                "storage or the file server behind its mounts answers again"
            )

    async def until_ended(self, report: LogLine) -> Crash | None:
        """Wait for the end, and return the crash if it was one. ``report`` gets forced restarts."""
        supervising = asyncio.create_task(self._supervise(report), name=f"supervise {self.vmid}")
        done = await until_first(supervising, asyncio.create_task(self._is_stopped.wait()))
        self.pid = 0
        self._has_ended.set()
        return self._early_crash or (supervising.result() if supervising in done else None)

    def _crash(self) -> Crash | None:
        if not (how := lxc_log.crash(text := self.lxc_log)):
            return None
        return Crash.of(f"{self._config.label} has crashed: {how}", lxc_log.exit_status(text))

    async def _supervise(self, report: LogLine) -> Crash | None:
        await self._has_booted.wait()
        label, files = self._config.label, self._files
        while not self.end_reason:
            loss = await self._until_off_or_lost()
            if self.end_reason or self._is_shutting_down:
                break
            if not loss and not files.reboot.exists():
                return self._crash()
            if loss:
                report(f"{loss}; the container restarts as after a power cut, and may lack its last writes")
                self._needs_remount = True
            try:
                await self._reboot()
            except (KvorumError, OSError) as error:
                message = f"{label} is off, because its reboot failed: {error}"
                return None if self.end_reason else Crash(message, "reboot-failed")
        return None

    async def _until_off_or_lost(self) -> str:
        if self._monitor is None:
            return ""
        lost = asyncio.create_task(self._volumes.until_lost(self.vmid))
        done = await until_first(lost, asyncio.create_task(self._monitor.ended.wait()))
        return lost.result() if lost in done else ""

    async def _reboot(self) -> None:
        """Boot again with the same settings. As for a VM, that needs no quorum, unless volumes were lost."""

        def log_line(text: str) -> None:
            log.info("%s: reboot: %s", self._config.label, text)

        files = self._files
        files.write(files.init_pid, _REMOUNTING if self._needs_remount else _REBOOTING)
        await self._kill()
        await self._end_processes()
        files.reboot.unlink(missing_ok=True)
        if self._needs_remount:
            self._loss = await self._volumes.release(self.vmid, force=True)
            await self._check_own()  # the volumes' locks are gone, so another node may have taken them
            self._mounted = await self._volumes.attach(self._config, log_line)
            self._volumes.wait_when_full(self.vmid)
            self._needs_remount = False
        await self._boot(log_line)
        if not self._is_shutting_down:
            self._loss = ""  # the cluster log has it

    async def _end_processes(self) -> None:
        self.pid, self._is_paused, self.lack_of_room = 0, False, ""
        self._note_waiting(False)
        self.on_change()
        await self._unit.kill(KILL_S)
        await self._unit.remove()
        await self.detach()

    async def release(self) -> str:
        """Remove all that the container had on this node. See ``Runner.release``. Never raises."""
        await self._end_processes()
        for step in (veth.remove(self.vmid), durable.in_thread(staging.clear, self._files.stage)):
            try:
                await step
            except KvorumError as error:
                log.error("%s: %s", self._config.label, error)
        loss = await self._volumes.release(self.vmid, force=bool(self.end_reason))
        await durable.in_thread(self._files.remove)
        return loss or self._loss

    async def detach(self) -> None:
        if self._monitor is not None:
            self._monitor.detach()
            self._monitor = None
