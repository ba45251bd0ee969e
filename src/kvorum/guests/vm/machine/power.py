"""Shuts down a guest through its guest agent or by pressing the ACPI power button."""

from __future__ import annotations

import asyncio
import logging

from kvorum.core.guest_errors import GuestError, QmpError
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.machine.agent import AgentChannel

log = logging.getLogger(__name__)

AGENT_SHARE = 0.5
"""The fraction of the shutdown timeout that the guest agent gets before the power button is pressed."""

PRESS_AGAIN_S = 5.0
"""The pause between two presses of the power button.

QEMU drops a press until the guest's system has enabled the button, so a guest that still boots needs another
one. The pause is long, because illumos takes two quick presses as a cancellation.
"""

END_S = 1.0
"""How long QEMU's process may take to exit after it has closed its connections."""


async def switch_off(guest: RunningGuest, agent: AgentChannel | None, timeout_s: float) -> bool:
    """Ask a guest to shut down, and wait for QEMU to exit. Returns whether QEMU exited in time.

    Asks the guest agent first. Then presses the power button if the agent refuses or does not answer, or if
    the guest continues to run. Both methods are tried because some guests react to only one of them.
    """
    loop = asyncio.get_running_loop()
    deadline, agent_deadline = loop.time() + timeout_s, loop.time() + timeout_s * AGENT_SHARE
    if agent is not None:
        try:
            await agent.execute_without_reply("guest-shutdown", deadline_s=agent_deadline - loop.time())
            if await guest.process.wait(max(END_S, agent_deadline - loop.time())):
                return True
            reason = "the guest is still running after its agent was asked to shut it down"
        except GuestError as error:
            reason = str(error)
        log.info("VM %d: %s; pressing the power button", guest.vmid, reason)
    while True:
        try:
            await guest.monitor.execute("system_powerdown")
        except QmpError as error:  # QEMU may be exiting; if it isn't, the wait below times out
            log.info("VM %d: %s", guest.vmid, error)
        left_s = max(0.0, deadline - loop.time())
        if left_s <= PRESS_AGAIN_S:
            return await guest.process.wait(left_s)
        if await guest.process.wait(PRESS_AGAIN_S):
            return True
