"""Saves a running guest's memory to a volume and loads it again, using QEMU's migration to a file.

The guest runs until the migration reaches the state ``pre-switchover``. Then the guest is paused, so that its
memory and its disks are saved at the same instant.

The migration capability ``mapped-ram`` gives each page a fixed offset in the file. So saving a page again
takes no extra space. Empty pages take no space at all. See docs/devel/migration/mapped-ram in QEMU 9.0 or
later.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from kvorum.api.declaration import TaskLog
from kvorum.core.guest_errors import GuestError, QmpLate
from kvorum.core.plain_text import mib
from kvorum.core.task_lines import detail
from kvorum.guests.qemu.qmp import Monitor

TICK_S = 1.0
STALL_S = 60.0
FINISH_DEADLINE_S = 60.0
CANCEL_DEADLINE_S = 20.0
LOAD_BASE_S = 120.0
LOAD_MIB_S = 10.0
"""The slowest accepted rate for loading saved memory.

The deadline for loading is ``LOAD_BASE_S`` plus the time that the guest's memory takes at this rate.
"""
MAX_PASSES = 8
"""How many passes over the memory QEMU may make while the guest runs.

A guest that needs more passes changes its memory faster than QEMU can save it. Such a guest is paused, so
that saving can finish.
"""
_FULL_RATE = 1 << 40
_ENDED = frozenset({"completed", "failed", "cancelled"})
_CAPABILITIES_TO_SAVE = {
    "events": True, "pause-before-switchover": True, "mapped-ram": True, "multifd": False,
    "auto-converge": False,
}  # fmt: skip
_CAPABILITIES_TO_RESET = frozenset({"pause-before-switchover", "mapped-ram"})
"""The migration capabilities to switch off after saving or loading. Live migration expects them to be off."""


class MemorySaver:
    """Saves one guest's memory to a file."""

    def __init__(self, monitor: Monitor, log: TaskLog) -> None:
        self._monitor = monitor
        self._log = log

    async def save_until_paused(self, path: Path) -> None:
        """Save memory while the guest runs. Returns once the guest is paused, before the last pages are sent.

        Raises ``GuestError`` if QEMU makes no progress for 60 seconds, or if it fails, for example because
        the storage is full.
        """
        monitor = self._monitor
        # Clear the TLS credentials first. An earlier migration may have left them set, and QEMU refuses to
        # combine TLS with mapped-ram.
        await monitor.execute(
            "migrate-set-parameters", {"tls-creds": "", "max-bandwidth": _FULL_RATE, "downtime-limit": 300}
        )
        await _set_capabilities(monitor, _CAPABILITIES_TO_SAVE)
        async with monitor.listen("MIGRATION") as events:
            await monitor.execute("migrate", {"uri": f"file:{path}"})
            written, written_at, paused = 0, time.monotonic(), False
            while True:
                try:
                    event = await events.next(TICK_S)
                except TimeoutError:
                    answer = await monitor.execute("query-migrate")
                    written_now = self._report_progress(answer)
                    if written_now != written:
                        written, written_at = written_now, time.monotonic()
                    elif time.monotonic() - written_at > STALL_S:
                        raise GuestError(
                            f"the memory could not be saved: no data has reached '{path}' for {STALL_S:g} s"
                        ) from None
                    if not paused and _passes(answer) > MAX_PASSES:
                        self._log.line(
                            "the VM changes its memory faster than the storage can save it; the VM is paused "
                            "until its memory is saved"
                        )
                        await monitor.execute("stop")
                        paused = True
                    continue
                status = str(event.data["status"])
                if status == "pre-switchover":
                    return
                if status in _ENDED:
                    raise GuestError(await _failure_message(monitor, "the memory could not be saved", status))

    async def finish(self) -> None:
        """Save the last pages, while the guest is paused. Raises ``GuestError``."""
        async with self._monitor.listen("MIGRATION") as events:
            await self._monitor.execute("migrate-continue", {"state": "pre-switchover"})
            end = await events.until(lambda e: e.data["status"] in _ENDED, FINISH_DEADLINE_S)
        if end.data["status"] != "completed":
            raise GuestError(
                await _failure_message(
                    self._monitor, "the memory could not be saved", str(end.data["status"])
                )
            )
        self._log.progress(1.0)

    def _report_progress(self, answer: dict[str, Any]) -> int:
        """Report the progress. Returns how many bytes have been written."""
        ram = answer.get("ram") or {}
        total, remaining, written = (int(ram.get(key, 0)) for key in ("total", "remaining", "transferred"))
        if total:
            self._log.line(
                detail(f"saving memory: {mib(written)} written, {mib(remaining)} of {mib(total)} to go")
            )
            self._log.progress(1 - remaining / total)
        return written


async def cancel_and_reset(monitor: Monitor) -> None:
    """Cancel the saving of memory if it is still under way, and reset QEMU's migration capabilities."""
    async with monitor.listen("MIGRATION") as events:
        status = (await monitor.execute("query-migrate")).get("status", "none")
        if status not in _ENDED and status != "none":
            await monitor.execute("migrate_cancel")
            with contextlib.suppress(QmpLate):
                await events.until(lambda e: e.data["status"] in _ENDED, CANCEL_DEADLINE_S)
    capabilities = await monitor.execute("query-migrate-capabilities")
    enabled = [
        entry["capability"]
        for entry in capabilities
        if entry["state"] and entry["capability"] in _CAPABILITIES_TO_RESET
    ]
    if enabled:
        await _set_capabilities(monitor, dict.fromkeys(enabled, False))


async def load(monitor: Monitor, path: Path, memory_mib: int, log_line: Callable[[str], None]) -> None:
    """Load saved memory into a QEMU that was started with ``-incoming defer``. The guest stays paused.

    Raises ``GuestError`` if QEMU fails or misses the deadline, which grows with the size of the memory.
    """
    log_line("loading memory")
    await _set_capabilities(monitor, {"events": True, "mapped-ram": True})
    deadline_s = LOAD_BASE_S + memory_mib / LOAD_MIB_S
    async with monitor.listen("MIGRATION") as events:
        await monitor.execute(
            "migrate-incoming", {"uri": f"file:{path}", "exit-on-error": False}, deadline_s=deadline_s
        )
        try:
            end = await events.until(lambda e: e.data["status"] in _ENDED, deadline_s)
        except QmpLate:
            raise GuestError(
                f"the memory could not be loaded within {deadline_s:g} s from '{path}'"
            ) from None
    if end.data["status"] != "completed":
        raise GuestError(
            await _failure_message(monitor, "the memory could not be loaded", str(end.data["status"]))
        )
    await cancel_and_reset(monitor)


async def _set_capabilities(monitor: Monitor, capabilities: dict[str, bool]) -> None:
    states = [{"capability": name, "state": state} for name, state in capabilities.items()]
    await monitor.execute("migrate-set-capabilities", {"capabilities": states})


async def _failure_message(monitor: Monitor, summary: str, status: str) -> str:
    answer = await asyncio.shield(monitor.execute("query-migrate"))
    return f"{summary}: QEMU says: {answer.get('error-desc', status)}"


def _passes(answer: dict[str, Any]) -> int:
    return int((answer.get("ram") or {}).get("dirty-sync-count", 0))
