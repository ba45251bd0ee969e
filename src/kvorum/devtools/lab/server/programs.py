"""Runs programs in a test server through QEMU's guest agent, which needs no network."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import Sequence
from pathlib import Path
from subprocess import CompletedProcess
from typing import Any

from kvorum.guests.vm.machine.agent import AgentChannel

_ANSWER_S = 600.0
"""How long the agent may take for one answer. A server stands still while it waits for a busier one."""
_ENVIRONMENT = ("PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", "HOME=/root", "LC_ALL=C.UTF-8")
_POLL_S = (0.1, 1.0)
"""The first and the longest pause between two questions whether a program has ended."""


class Programs:
    """The programs of one server. The methods raise ``GuestError`` if the server goes down."""

    def __init__(self, agent: Path) -> None:
        self._agent = AgentChannel(agent, sync_s=_ANSWER_S)

    async def run(self, argv: Sequence[str], input: str = "") -> CompletedProcess[str]:
        """Run a program as root, and wait until it has ended and closed its output."""
        program = {
            "path": "/usr/bin/env",  # which reports a missing program as a shell does
            "arg": list(argv),
            "env": list(_ENVIRONMENT),
            "capture-output": True,
        }
        if input:
            program["input-data"] = base64.b64encode(input.encode()).decode()
        started: Any = await self._agent.execute("guest-exec", program, deadline_s=_ANSWER_S)
        pause_s, longest_s = _POLL_S
        while True:
            await asyncio.sleep(pause_s)  # the agent has no event for the end of a program
            status: Any = await self._agent.execute("guest-exec-status", started, deadline_s=_ANSWER_S)
            if status["exited"]:
                code = status.get("exitcode", -status.get("signal", 0))
                out, err = (base64.b64decode(status.get(key, "")) for key in ("out-data", "err-data"))
                return CompletedProcess(
                    argv, code, out.decode(errors="replace"), err.decode(errors="replace")
                )
            pause_s = min(pause_s * 1.5, longest_s)
