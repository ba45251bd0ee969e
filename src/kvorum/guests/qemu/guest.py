"""Defines ``RunningGuest``, which holds a guest's QEMU process and its QMP connection.

The module ``starter`` creates the instances. A guest counts as running as long as its process exists, even if
QEMU does not answer (see ``RunningGuest.responsive``).
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Callable, Mapping
from typing import Any

import msgspec

from kvorum.core.findings import Finding
from kvorum.core.guest_errors import GuestError, QmpLost
from kvorum.core.waiting import until_first
from kvorum.guests.model.config import Disk, Nic
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu import block_nodes, dirty_bitmaps, io_errors
from kvorum.guests.qemu.disk_host import Command
from kvorum.guests.qemu.heartbeat import run_heartbeat
from kvorum.guests.qemu.memory_statistics import MemoryStatistics
from kvorum.guests.qemu.process import Process
from kvorum.guests.qemu.qmp import DEADLINE_S, Monitor
from kvorum.guests.qemu.runtime import RunRecord
from kvorum.guests.qemu.sync_nodes import Part, failed_replica
from kvorum.guests.qemu.throttle import limits
from kvorum.storage.blocks.block_set import BlockSet

log = logging.getLogger(__name__)

QUIT_DEADLINE_S = 3.0
KILL_DEADLINE_S = 10.0
BITMAPS_DEADLINE_S = 3.0
_STATUS_EVENTS = {
    "STOP": "paused",
    "RESUME": "running",
    "SUSPEND": "suspended",
    "GUEST_PANICKED": "guest-panicked",
}


class RunningGuest:
    """The running QEMU of one guest.

    ``status`` is QEMU's run state, such as ``running``, ``paused``, ``io-error`` or ``inmigrate``. QEMU's
    events keep it up to date.
    """

    lack_of_room = ""
    """QEMU itself pauses a VM whose write finds no space. See ``io_error``."""

    def __init__(
        self,
        config: VmConfig,
        record: RunRecord,
        process: Process,
        monitor: Monitor,
        tpm: Process | None = None,
        address: str = "",
    ) -> None:
        self.vmid = record.vmid
        self.config = config
        self.record = record
        self.process = process
        self.monitor = monitor
        self.tpm = tpm
        """The guest's swtpm, which ends together with QEMU."""
        self.status = "prelaunch"
        self._status_events = 0
        """How many events have set ``status``. An event can overtake QEMU's answer to an earlier command."""
        self.on_change: Callable[[], None] = lambda: None
        self.why_frozen: Callable[[], str] = lambda: ""
        """Returns the guest's ``Gate.pause_of``."""
        self.resets = 0
        """How often this daemon has seen the guest reboot."""
        self.end_reason = ""
        """Why the guest was stopped or has shut itself down. Stays empty if QEMU crashes."""
        self.io_error: io_errors.IoError | None = None
        """The error that has paused the guest."""
        self.passed_error: io_errors.IoError | None = None
        """The latest error of a storage that QEMU has passed on to the guest."""
        self._bad_children: set[str] = set()
        """The children of quorums that have failed a request since the guest was last resumed."""
        self.replica_session = ""
        """The session of the guest's synchronous replica, from the join until the release."""
        self.waits_for_replica = False
        """Whether a write to the guest's synchronous replica has failed. Only the release may then resume."""
        self.rewiring = asyncio.Lock()
        """Held by whoever changes the block graph beside another operation, as a point in time does."""
        self.has_shut_down = asyncio.Event()
        """Set when the guest has switched itself off. After ``keep_bitmaps``, QEMU waits for ``stop``."""
        self._keeps_bitmaps = False
        self._last_bitmaps: Mapping[str, BlockSet] = {}
        self._has_run = True
        """Whether the guest may have written since ``stop`` has paused it."""
        self._stopping = asyncio.Lock()
        self.balloon_mib = 0
        """The size that this daemon last asked the guest to have; 0 if it has not asked."""
        self.lacks: dict[str, Finding] = {}
        """Why the guest runs without a USB device, by the setting's key."""
        self.memory = MemoryStatistics()
        self.responsive = asyncio.Event()
        """An event that is set while QEMU answers. While it is clear, ``status`` may be out of date."""
        self._tasks = {asyncio.create_task(run_heartbeat(self, address), name=f"heartbeat {self.vmid}")}
        if not monitor.closed.is_set():
            self.responsive.set()
            self._begin_following()

    def _begin_following(self) -> None:
        self._tasks.add(asyncio.create_task(self._follow(), name=f"guest {self.vmid}"))

    async def switch_monitor(self, monitor: Monitor) -> None:
        """Switch to a new QMP connection, replacing a lost or missing one. Raises like ``refresh``."""
        self.monitor = monitor
        self._begin_following()
        await self.refresh()
        log.warning("VM %d: QEMU (pid %d) answers again: %s", self.vmid, self.process.pid, self.status)

    async def wait_until_responsive(self) -> bool:
        """Wait until QEMU answers. Returns false if the process ends first."""
        await until_first(*(asyncio.create_task(e.wait()) for e in (self.responsive, self.process.ended)))
        return self.responsive.is_set()

    def mark_unresponsive(self) -> None:
        """Record that QEMU has not answered for too long."""
        if self.responsive.is_set():
            self.responsive.clear()
            self.on_change()
            log.warning("%s", self.unresponsive_message)

    @property
    def unresponsive_message(self) -> str:
        """The error message to show while QEMU does not answer. It advises ``qm stop``, except in a pause."""
        pid, vmid = self.process.pid, self.vmid
        if pause := self.why_frozen():
            return f"VM {vmid} is {pause}"
        return f"VM {vmid}: QEMU (pid {pid}) is running but does not answer; run 'qm stop {vmid}' to stop it"

    @property
    def hang(self) -> str:
        """``unresponsive_message`` while QEMU does not answer, else ""."""
        return "" if self.responsive.is_set() else self.unresponsive_message

    @property
    def io_error_message(self) -> str:
        """Says which I/O error has paused the guest, and what to do. It is empty for any other guest."""
        if (error := self.io_error) is None:
            return ""
        if self.waits_for_replica:
            return io_errors.WAITS_FOR_REPLICA
        return f"{error.reason}; {error.remedy(self.vmid)}"

    @property
    def is_incoming(self) -> bool:
        """Whether QEMU waits for an incoming migration."""
        return self.record.incoming

    @property
    def version(self) -> str:
        """See ``DiskHost``, also for the next seven members."""
        return self.record.version

    @property
    def keeps_server(self) -> bool:
        """A synchronous replica needs the NBD server."""
        return self.record.synchronous

    @property
    def drives(self) -> dict[str, str]:
        """The volume of each drive."""
        return {key: disk.file for key, disk in self.config.disks.items()}

    async def used_nodes(self) -> list[str]:
        """Returns the block nodes that the guest's devices use."""
        devices = await self.monitor.execute("query-block")
        return [str(device.get("inserted", {}).get("node-name", "")) for device in devices]

    def using(self, key: str, node: str) -> Command:
        """Returns the command that gives a disk's device another block node."""
        return "qom-set", block_nodes.set_drive_arguments(key, node)

    async def root_node(self, key: str) -> str:
        """Returns a disk's block node, after removing its switch."""
        return await block_nodes.uncovered(self.monitor, key)

    async def keep_bitmaps(self) -> None:
        """Let QEMU outlive its guest."""
        if not self._has_run:
            raise QmpLost(f"VM {self.vmid}: QEMU is ending")
        await self.monitor.execute("set-action", {"shutdown": "pause"})
        self._keeps_bitmaps = True

    @property
    def last_bitmaps(self) -> Mapping[str, BlockSet]:
        """After QEMU's end: its ``PERIOD`` bitmaps, if they are whole, and if each write has succeeded."""
        has_failed = self.io_error_message or self.passed_error or self.waits_for_replica
        return {} if self._has_run or has_failed else self._last_bitmaps

    async def _read_last_bitmaps(self) -> None:
        async with self._stopping:
            if self._has_run:
                self._has_run, self._last_bitmaps = False, {}
                await self.monitor.execute("stop")
                self._last_bitmaps = await dirty_bitmaps.read_periods(self.monitor)

    def lack_warning(self, key: str) -> str:
        """Returns the line for a task's log about a device in ``lacks``."""
        return f"WARN: {key}: {self.lacks[key].message}; VM {self.vmid} gets the device when it appears"

    async def refresh(self, deadline_s: float = DEADLINE_S) -> str:
        """Ask QEMU for the status. Raises like ``Monitor.execute``."""
        seen = None
        while seen != self._status_events:
            seen = self._status_events
            status = (await self.monitor.execute("query-status", deadline_s=deadline_s))["status"]
        if status != self.status:
            self.status = status
            self.on_change()
        if self.status == "shutdown":
            self.has_shut_down.set()
        if self.status == "io-error" and self.io_error is None:
            devices, is_local = await self.monitor.execute("query-block"), not self.record.synchronous
            found = io_errors.from_status(self.config, devices, time.time(), is_local=is_local)
            nodes = {} if is_local else await block_nodes.query_nodes(self.monitor)
            if self.io_error is None and seen == self._status_events:
                # Without the event, either side of a quorum may have failed. Leaving sync finds out which.
                self.waits_for_replica |= Part.QUORUM + found.key in nodes
                self._record_io_error(found)
        return self.status

    async def resume(self) -> None:
        """Resume the guest. Raises ``GuestError`` while it waits for its synchronous replica."""
        if self.waits_for_replica:
            raise GuestError(f"VM {self.vmid} can't be resumed: {io_errors.WAITS_FOR_REPLICA}")
        seen = self._status_events
        await self.monitor.execute("cont")
        if seen == self._status_events:
            self.status = "running"

    async def pause(self) -> None:
        """Pause the guest. Its memory is kept."""
        await self.monitor.execute("stop")
        self.status = "paused"

    async def set_balloon(self, mib: int, deadline_s: float = DEADLINE_S) -> None:
        """Ask the guest to use this much memory. Only a guest with a balloon driver follows."""
        await self.monitor.execute("balloon", {"value": mib << 20}, deadline_s=deadline_s)
        self.balloon_mib = mib

    async def usable_mib(self, deadline_s: float = DEADLINE_S) -> int:
        """Returns the guest's memory without its balloon. Raises ``QmpRefused`` if it has no balloon."""
        return int((await self.monitor.execute("query-balloon", deadline_s=deadline_s))["actual"]) >> 20

    async def set_cable(self, key: str, nic: Nic) -> None:
        """Connect or disconnect a network card's virtual cable, according to its option ``link_down``."""
        await self.monitor.execute("set_link", {"name": key, "up": not nic.link_down})

    async def limit(self, key: str, disk: Disk) -> None:
        """Set a disk's I/O limits, or remove them."""
        # For a virtio disk, the block back end is a child of the device.
        device = f"/machine/peripheral/{key}/virtio-backend" if key.startswith("virtio") else key
        await self.monitor.execute("block_set_io_throttle", {"id": device, **limits(disk)})

    async def stop(self, reason: str, deadline_s: float = 10.0) -> None:
        """End QEMU with ``quit``, then SIGTERM, then SIGKILL, as needed. Each step has a deadline.

        Raises ``GuestError`` if even SIGKILL does not end it.
        """
        self.end_reason = self.end_reason or reason
        is_orderly = not (self.hang or self.io_error or self.passed_error)
        if (self._keeps_bitmaps or self.has_shut_down.is_set()) and is_orderly:
            reading = asyncio.create_task(self._read_last_bitmaps(), name=f"bitmaps {self.vmid}")
            reading.add_done_callback(lambda task: task.cancelled() or task.exception())  # as after a crash
            self._tasks.add(reading)
            await asyncio.wait([reading], timeout=BITMAPS_DEADLINE_S)
        try:
            await self.monitor.execute("quit", deadline_s=QUIT_DEADLINE_S)
        except QmpLost:
            pass  # QEMU is ending
        except GuestError as error:
            log.warning("%s; killing QEMU", error)
            deadline_s = 0.0
        if not await self.process.wait(deadline_s) and not await self.process.kill(KILL_DEADLINE_S):
            pid = self.process.pid
            raise GuestError(
                f"VM {self.vmid}: QEMU (pid {pid}) did not end after SIGKILL: "
                f"{self.process.why_still_alive()}"
            )

    async def detach(self) -> None:
        """Close the connection. QEMU and its guest continue to run."""
        tasks = self._tasks
        while tasks:
            for task in tasks:
                task.cancel()
            # A library may swallow a cancellation, so the loop cancels the remaining tasks again.
            _, tasks = await asyncio.wait(tasks, timeout=0.1)
        await self.monitor.close()
        for process in (self.process, self.tpm):
            if process is not None:
                process.detach()

    async def end_helpers(self) -> None:
        """Wait up to 3 s for the guest's swtpm to exit, and kill it if it doesn't. Call after QEMU's exit."""
        if self.tpm is not None and not await self.tpm.wait(3.0):
            await self.tpm.kill()

    async def _follow(self) -> None:
        names = ("SHUTDOWN", "RESET", "BLOCK_IO_ERROR", "QUORUM_REPORT_BAD", *_STATUS_EVENTS)
        async with self.monitor.listen(*names) as events:
            with contextlib.suppress(QmpLost):
                while event := await events.next():
                    self.on_change()
                    self._has_run |= event.name == "RESUME"
                    self._status_events += event.name in _STATUS_EVENTS
                    match event.name:
                        case "SHUTDOWN":
                            self.end_reason = self.end_reason or str(event.data.get("reason", "shutdown"))
                            if event.data.get("guest") or event.data.get("reason") == "host-qmp-system-reset":
                                self.has_shut_down.set()
                        case "RESET":
                            self.resets += 1
                        case "QUORUM_REPORT_BAD":
                            self._note_bad_child(event.data)
                        case "BLOCK_IO_ERROR":
                            self._note_io_error(event.data)
                        case "STOP" if self.io_error is not None:
                            self.status = "io-error"
                        case status:
                            self.status, self.io_error = _STATUS_EVENTS[status], None
                            self._bad_children.clear()

    def _note_bad_child(self, data: Mapping[str, Any]) -> None:
        self.waits_for_replica |= bool(failed_replica(data, self.replica_session))
        self._bad_children.add(node := str(data.get("node-name", "")))
        if node.startswith(Part.LEG) and self.io_error is not None:  # QEMU delays a repeated report
            self.io_error = msgspec.structs.replace(self.io_error, blames_storage=True)

    def _note_io_error(self, data: Mapping[str, Any]) -> None:
        """A quorum reports its failed child first. If the action is "stop", a STOP event follows."""
        has_quorum = self.replica_session or self._bad_children
        is_local = not has_quorum or any(node.startswith(Part.LEG) for node in self._bad_children)
        error = io_errors.from_event(self.config, data, time.time(), is_local=is_local)
        if data["action"] == "stop":
            if self.io_error is None or self.status != "io-error":
                self._record_io_error(error)
        elif error.blames_storage and not error.is_full:
            self.passed_error = error

    def _record_io_error(self, error: io_errors.IoError) -> None:
        is_known, self.io_error = self.io_error is not None, error
        if is_known:
            return
        self.on_change()
        level = logging.INFO if self.waits_for_replica else logging.ERROR
        log.log(level, "VM %d is paused: %s", self.vmid, self.io_error_message)
