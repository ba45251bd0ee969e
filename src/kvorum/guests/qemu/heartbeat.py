"""Checks regularly whether a guest's QEMU answers, and reconnects after a lost connection.

    guest.responsive.is_set()       false: QEMU runs, but does not answer
    await guest.responsive.wait()   wait until it answers

Only one query is pending at a time, and it has no deadline. When a hung QEMU recovers, it answers the
pending query, so the daemon notices the recovery at once.

The query fetches the guest's memory figures when they are due. So these cost no command of their own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from kvorum.core.guest_errors import QmpError, QmpLate
from kvorum.core.reconciler import Reconciler, running
from kvorum.guests.qemu.qmp import DEADLINE_S, Monitor

if TYPE_CHECKING:
    from kvorum.guests.qemu.guest import RunningGuest

ASK_EVERY_S = 15.0
UNRESPONSIVE_AFTER_S = 10.0
"""How long QEMU may take to answer before it counts as unresponsive.

Even a healthy QEMU can be blocked for some seconds by a snapshot.
"""
RECONNECT_DELAY_S = 5.0
"""How long to wait before reconnecting after the QMP connection is lost.

QEMU closes its sockets before it exits, so a lost connection may just mean that QEMU is about to exit.
"""
NO_DEADLINE_S = 1e8


class NoMonitor(Monitor):
    """A stand-in for the connection to a QEMU that does not answer. Every command fails at once."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self.closed.set()

    async def execute(
        self, command: str, arguments: Mapping[str, object] | None = None, *, deadline_s: float = DEADLINE_S,
        oob: bool = False,
    ) -> Any:  # fmt: skip
        """Always raises ``QmpLate``, because QEMU does not answer."""
        raise QmpLate(f"{self.name}: QEMU does not answer, so '{command}' can't be run")

    async def send_fd(self, descriptor: int, command: str, arguments: Mapping[str, object]) -> Any:
        """Always raises ``QmpLate``, because QEMU does not answer."""
        return await self.execute(command)

    async def close(self) -> None:
        """Does nothing, because no connection is open."""


async def run_heartbeat(guest: RunningGuest, address: str) -> None:
    """Keep ``guest.responsive`` up to date until the process ends. ``address`` is the QMP socket's path."""

    async def ask() -> float | None:
        if guest.process.ended.is_set():
            return None
        timer = asyncio.get_running_loop().call_later(UNRESPONSIVE_AFTER_S, guest.mark_unresponsive)
        try:
            if guest.monitor.closed.is_set():
                await guest.switch_monitor(await Monitor.connect(f"VM {guest.vmid}", address, NO_DEADLINE_S))
            if not await guest.memory.read_if_due(guest.monitor, NO_DEADLINE_S):
                await guest.monitor.execute("query-status", deadline_s=NO_DEADLINE_S)
        except QmpError:
            if not await guest.process.wait(RECONNECT_DELAY_S):
                guest.mark_unresponsive()
            return 0.0
        finally:
            timer.cancel()
        if guest.hang:
            guest.responsive.set()
            guest.on_change()
        return None

    async with running(Reconciler(f"heartbeat of VM {guest.vmid}", ask, every_s=ASK_EVERY_S)):
        await guest.process.ended.wait()
