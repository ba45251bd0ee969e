"""Starts and shuts down guests together with their host (``pve-guests.service``).

The boot task waits for quorum and then starts the guests. Without quorum, the node can't know which guests it
owns. While the task runs, a marker file exists in /run. The marker tells a restarted pvedaemon to start the
remaining guests. A reboot removes the marker.

The shutdown task cancels any running boot task and then shuts down the guests. It changes no configuration,
and needs no quorum.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from pathlib import Path

from kvorum.api.declaration import TaskLog, Work
from kvorum.api.tasks import TaskRunner
from kvorum.core import clock
from kvorum.core.errors import DeadlineExceeded, KvorumError, NoQuorum
from kvorum.core.reconciler import until
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.node_options import node_option
from kvorum.guests.lifecycle.ordered import shut_down_in_order, start_in_order, starts_at_boot
from kvorum.guests.lifecycle.start_order import LONGEST_DELAY_S
from kvorum.guests.model.gate import Operation, Origin, Participant
from kvorum.store import Membership, Store, restore_marker

log = logging.getLogger(__name__)

QUORUM_DEADLINE_S = 3600.0
"""How long a booting node waits for quorum in order to start its guests.

An hour is normally enough, because a cluster regains quorum within minutes after a power failure. If the node
gives up, an administrator has to start the guests.
"""
DELAY = "startall-onboot-delay"
"""The option in nodes/N/config that delays the start of guests at boot, in seconds."""
USER = "root@pam"
LOOK_S = 20.0
"""How long a booting node with a majority of its own looks for the other nodes, before it starts guests."""


def may_miss_a_rescue(membership: Membership, node: str) -> bool:
    """Returns whether a node has a majority by itself, and has not compared its store with another node's."""
    own = sum(member.votes for member in membership.members if member.name == node)
    has_majority = 2 * own > sum(member.votes for member in membership.members)
    has_met = len(membership.online) > 1 and membership.settled
    return len(membership.members) > 1 and has_majority and not has_met


class FirstContact(Participant):
    """Delays the boot's and HA's starts while the node looks for the others. A user's start does not wait.

    The other nodes may have rescued this node's guests (``pvecm adopt``). It learns that only when it meets
    them, and with a majority of its own, its store is writable before Corosync has found anybody.
    """

    def __init__(self, store: Store, marker: Path) -> None:
        """``marker`` is a file in /run that says that the look has ended."""
        self._store, self._marker = store, marker
        self._ends_at: float | None = None

    async def wait(self, log: TaskLog) -> None:
        """Wait until another node has answered, or until the look has ended."""
        store = self._store
        if self._marker.exists():
            return
        if may_miss_a_rescue(store.membership, store.node):
            self._ends_at = self._ends_at or clock.now() + LOOK_S
            log.line(f"looking for the other nodes for up to {LOOK_S:g} s; they may have newer settings")
            with contextlib.suppress(TimeoutError):
                await until(
                    lambda: not may_miss_a_rescue(store.membership, store.node),
                    on=[store.watch_membership],
                    within_s=max(0.0, self._ends_at - clock.now()),
                )
        with contextlib.suppress(OSError):  # without the file, a restarted daemon only looks again
            self._marker.touch()

    async def before_start(self, operation: Operation, log: TaskLog) -> None:
        if operation.origin is Origin.HA:
            await self.wait(log)


class BootConditions(list[Callable[[int], bool]]):
    """The features' conditions for a guest with ``onboot``. Each returns false to keep the guest off."""

    def allow(self, vmid: int) -> bool:
        """Returns whether the guest may start with this boot."""
        return all(condition(vmid) for condition in self)


class HostGuests:
    """Starts and shuts down this node's guests together with their host."""

    def __init__(
        self,
        manager: GuestManager,
        tasks: TaskRunner,
        marker: Path,
        settle: Callable[[], Awaitable[None]],
        around_shutdown: Callable[[TaskLog], contextlib.AbstractAsyncContextManager[None]],
        may_start: Callable[[int], bool],
        first_contact: FirstContact,
    ) -> None:
        """``around_shutdown`` surrounds the guests' shutdown, for example with a last replication run.

        ``may_start`` returns false for a guest that stays off after this boot, although it has ``onboot``.
        """
        self._may_start = may_start
        self._first_contact = first_contact
        self._around_shutdown = around_shutdown
        self._manager = manager
        self._tasks = tasks
        self._marker = marker
        self.settle = settle
        """A callback that finishes or undoes the operations interrupted by a power failure.

        It runs before the guests are started, because a guest with a leftover lock can't start.
        """
        self._start_upid = ""
        """The UPID of the task that starts the guests, while it runs."""
        self._daemon_exiting = False
        self.was_asked = False
        """Whether this daemon was asked to start the guests."""
        self.has_stopped = False
        """Whether the latest request was to shut the guests down."""

    @property
    def is_starting(self) -> bool:
        """Whether the task that starts the guests is running."""
        return bool(self._start_upid)

    def resume(self) -> None:
        """Continue to start the ``onboot`` guests if an earlier daemon did not finish starting them."""
        if self._marker.exists():
            log.info("continuing to start the guests that start at boot")
            self.start_onboot_guests()

    def mark_exiting(self) -> None:
        """Record that the daemon is exiting, so that an unfinished boot task keeps the marker file.

        The marker tells the next daemon to start the remaining guests.
        """
        self._daemon_exiting = True

    def start_onboot_guests(self) -> str:
        """Launch the task that starts all ``onboot`` guests, unless it already runs. Returns its UPID."""
        self.was_asked, self.has_stopped = True, False
        if not self._start_upid:
            self._marker.parent.mkdir(parents=True, exist_ok=True)
            self._marker.touch()
            self._start_upid = self._tasks.start(Work("startall", "", self._start), USER)
        return self._start_upid

    def shutdown_work(self) -> Work:
        """Returns the task that shuts down all guests."""
        return Work("stopall", "", self._stop)

    async def _start(self, task_log: TaskLog) -> None:
        try:
            await self._wait_for_quorum(task_log)
            await self._first_contact.wait(task_log)
            await self._wait_for_quorum(task_log)  # a node that has heard of a rescue waits for the rescuer
            await self.settle()
            if restore_marker.is_paused(self._manager.store):
                task_log.line(f"no guest starts at boot {restore_marker.UNTIL}")
                return
            await self._wait_for_delay(task_log)
            # Only now is it known which guests are ours. Some may have been moved while this node was off.
            registry = self._manager.registry
            vmids = [vmid for vmid in registry.vmids() if starts_at_boot(self._manager, vmid)]
            if off := [vmid for vmid in vmids if not self._may_start(vmid)]:
                task_log.line(
                    f"these guests were not running here before the reboot: {', '.join(map(str, off))}"
                )
                vmids = [vmid for vmid in vmids if vmid not in off]
            if by_ha := await self._manager.gate.started_by_others(vmids):
                task_log.line(f"HA starts these guests: {', '.join(map(str, sorted(by_ha)))}")
                vmids = [vmid for vmid in vmids if vmid not in by_ha]
            elif not vmids:
                task_log.line("no guest on this node starts at boot")
            await start_in_order(self._manager, vmids, Origin.HOST, USER, task_log)
        finally:
            self._start_upid = ""
            if not self._daemon_exiting:
                self._marker.unlink(missing_ok=True)

    async def _wait_for_delay(self, task_log: TaskLog) -> None:
        """Sleep for the node's ``startall-onboot-delay``, if one is set."""
        text = node_option(self._manager.store, DELAY) or "0"
        if not text.isdecimal() or int(text) > LONGEST_DELAY_S:
            task_log.warn(f"{DELAY} '{text}' is ignored; set it to 0 to {LONGEST_DELAY_S} seconds")
        elif seconds := int(text):
            task_log.line(f"waiting {seconds} seconds ({DELAY})")
            await clock.sleep(seconds)
            await self._wait_for_quorum(task_log)  # quorum may have been lost during the sleep

    async def _wait_for_quorum(self, task_log: TaskLog) -> None:
        membership = self._manager.store.membership
        if membership.quorate:
            return
        task_log.line(f"waiting up to {QUORUM_DEADLINE_S / 60:g} minutes for quorum; {membership.reason}")
        store, node = self._manager.store, self._manager.store.node
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(QUORUM_DEADLINE_S):
                await until(lambda: store.membership.quorate, on=[store.watch_membership])
            task_log.line("the cluster has quorum")
            return
        raise NoQuorum(
            f"no quorum within {QUORUM_DEADLINE_S / 60:g} minutes, so the guests that start at boot were "
            f"not started; when the cluster has quorum, run: pvesh create /nodes/{node}/startall"
        )

    async def _stop(self, task_log: TaskLog) -> None:
        self.has_stopped = True
        if self._start_upid:
            task_log.line("the start of guests at boot is cancelled")
            with contextlib.suppress(KvorumError, DeadlineExceeded):
                await self._tasks.stop(self._start_upid, USER)
        self._marker.unlink(missing_ok=True)
        async with self._around_shutdown(task_log):
            vmids = [guest.vmid for guest in self._manager.all_running() if not guest.is_incoming]
            await shut_down_in_order(self._manager, vmids, Origin.HOST, USER, task_log)
