"""Applies a pending /etc/network/interfaces with ifreload(8), and rolls back if the node is cut off.

The old file is saved beside the new one before anything is changed. Removing this copy makes the new
configuration final. Any interruption before that (a failure, a stopped task, the end of the daemon, a power
failure) restores the old file, and the change remains pending.

After a crash, the daemon restores the old file once, when it starts again. This module does not use
``core.recovery``, which would retry every minute and overwrite an administrator's manual repairs.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re
import shutil
import time
from collections.abc import Awaitable, Callable, Collection
from pathlib import Path

from kvorum.core import durable
from kvorum.core.errors import Conflict, KvorumError
from kvorum.interface import TaskLog
from kvorum.node.host_files import HostFiles
from kvorum.node.interfaces import Interfaces
from kvorum.node.network_rollback import CONFIRM_S, Reachability, Trial, Verdict

DEADLINE_S = 120.0
LOOK_EACH_S = 1.0
CURRENT, PENDING = "network/interfaces", "network/interfaces.new"
BEFORE = "network/interfaces.before"
"""The backup of the old file. It exists until the node has proved reachable with the new one."""
IFRELOAD = "ifreload"
LOCKS = Path("/run/network")
"""The folder of ifupdown2's lock. networking.service creates it, but may not have run yet."""
_ERROR = re.compile(r"error: (?P<name>[^\s:]+(?::\d+)?): ?(?P<why>.*)")
LOCKED_TRIES = 60
_LOCKED = 89
"""The exit status of ifupdown2 while another instance holds its lock."""

_log = logging.getLogger(__name__)


class NetworkChange:
    """Applies changes to this node's network, one at a time. ``look`` probes which machines are reachable."""

    def __init__(self, files: HostFiles, look: Callable[[], Awaitable[Reachability]]) -> None:
        self._files = files
        self._look = look
        self._busy = asyncio.Lock()
        self._heard: asyncio.Event | None = None

    def hear(self) -> bool:
        """Record that a request arrived over the network. Returns whether a change was waiting for one."""
        if self._heard is None:
            return False
        self._heard.set()
        return True

    async def apply(
        self, wanted: str | None, log: TaskLog, *, remote: bool, confirm_s: float = CONFIRM_S
    ) -> None:
        """Write ``wanted`` to /etc/network/interfaces and apply it. Roll back if the node is cut off.

        ``remote`` means that the call came over the network, so another request must arrive over the network
        to confirm the change (see ``hear``). If ``wanted`` is ``None``, the current file is reloaded. Without
        ifupdown2, the file takes effect at the next boot, and the task gets a warning. After a rollback, this
        raises ``KvorumError``.
        """
        if self._busy.locked():
            raise Conflict("another change of the network is being applied; wait until that task has ended")
        async with self._busy:
            command = _find(IFRELOAD)
            if command is None and _find("ifup") is None:
                raise KvorumError(
                    "neither ifupdown2 nor ifupdown is installed on this node, so another program "
                    "manages its network and ignores /etc/network/interfaces"
                )
            before = await self._look()
            old = await asyncio.to_thread(self._files.read, CURRENT)
            await durable.in_thread(self._files.write, BEFORE, old)
            try:
                if wanted is not None:
                    await durable.in_thread(self._files.write, CURRENT, wanted)
                if command is None:
                    log.warn(
                        "ifupdown2 is not installed, so the changes take effect at the next boot of this node"
                    )
                else:
                    await _run(command, log, Interfaces.parse(old if wanted is None else wanted).names())
                    await self._watch(Trial(before, remote, confirm_s), log)
            except BaseException as error:
                failure = error if isinstance(error, KvorumError) else None
                await self._take_back(old, command, log, failure)
                raise
            await durable.in_thread(self._keep, wanted)

    async def recover(self) -> None:
        """Restore the old file after the daemon was interrupted during a change, and reload it."""
        async with self._busy:
            if not await asyncio.to_thread((self._files.etc / BEFORE).exists):
                await durable.in_thread(self._forget_applied)
                return
            _log.warning("/etc/%s: applying it was interrupted; restoring the old configuration", CURRENT)
            old = await asyncio.to_thread(self._files.read, BEFORE)
            await self._put_back(old, _find(IFRELOAD), _DaemonLog())

    async def _watch(self, trial: Trial, log: TaskLog) -> None:
        """Wait until the node is known to be reachable. Raises ``KvorumError`` if that takes too long."""
        self._heard = heard = asyncio.Event()
        begun, told = time.monotonic(), ""
        try:
            while trial.verdict is Verdict.WAIT:
                reachability = await self._look()
                if heard.is_set():
                    trial = trial.hear()
                after_s = time.monotonic() - begun
                trial = trial.look(reachability, after_s)
                if trial.verdict is Verdict.WAIT:
                    log.progress(
                        min(after_s / trial.confirm_s, 1.0),
                        trial.why or "checking whether the node stays reachable",
                    )
                    if trial.why not in ("", told):
                        told = trial.why
                        log.line(f"{told}; the old configuration is restored after {trial.confirm_s:g} s")
                    await _pause(heard)
        finally:
            self._heard = None
        if trial.verdict is Verdict.BACK:
            raise KvorumError(trial.why)
        log.line(trial.why)

    async def _take_back(
        self, old: str, command: str | None, log: TaskLog, failure: KvorumError | None
    ) -> None:
        """Restore the old file, and log the reason.

        Raises ``KvorumError`` if ``failure`` is given or the restore fails. ``failure`` is ``None`` if the
        change was interrupted.
        """
        why = "the change was interrupted" if failure is None else str(failure)
        log.line(f"{why}; restoring the old configuration")
        try:
            await self._put_back(old, command, log)
        except KvorumError as error:
            raise KvorumError(
                f"{why}. The old file was restored, but could not be loaded: {error}; run 'ifreload -a' "
                "on the node"
            ) from error
        if failure is not None:
            raise KvorumError(f"{why}; the old configuration was restored, and the change is still pending")

    async def _put_back(self, old: str, command: str | None, log: TaskLog) -> None:
        """Restore the old file.

        The backup is removed last, so that the daemon can repeat an interrupted restore at its next start.
        """
        await durable.in_thread(self._files.write, CURRENT, old)
        if command is not None:
            await _run(command, log)
        await durable.in_thread(self._files.remove, BEFORE)

    def _keep(self, wanted: str | None) -> None:
        """Make the new file final by removing the backup. Edits made during the change remain pending."""
        self._files.remove(BEFORE)
        if wanted is not None:
            self._forget_applied()

    def _forget_applied(self) -> None:
        """Remove the pending file if it is equal to the current one."""
        if self._files.read(PENDING) == self._files.read(CURRENT):
            self._files.remove(PENDING)


async def _pause(heard: asyncio.Event) -> None:
    """Wait until the next check, or until the caller's first request arrives."""
    if heard.is_set():
        await asyncio.sleep(LOOK_EACH_S)
        return
    try:
        async with asyncio.timeout(LOOK_EACH_S):
            await heard.wait()
    except TimeoutError:
        return


def _find(command: str) -> str | None:
    return shutil.which(command, path="/usr/sbin:/sbin:/usr/bin:/bin")


async def _run(command: str, log: TaskLog, names: Collection[str] = ()) -> None:
    """Make ifupdown2 apply the file. If another instance is running, as at boot, wait for it.

    Raises ``KvorumError`` if one of ``names`` could not be set up. The exit status alone is not enough:
    ifupdown2 also reports failure for unrelated problems, even if all interfaces are fine (Debian 13 has no
    /etc/iproute2/rt_tables.d). Such a failure is only logged as a warning.
    """
    await asyncio.to_thread(_make_room_for_lock)
    for _ in range(LOCKED_TRIES):
        status, lines = await _once(command, log)
        if status != _LOCKED:
            break
        await asyncio.sleep(LOOK_EACH_S)
    if status == 0:
        return
    if status == _LOCKED:
        raise KvorumError("another run of ifupdown2 has not ended; check it on the node, then try again")
    for line in lines:
        if (match := _ERROR.match(line)) and match["name"] in names:
            raise KvorumError(f"ifreload could not set up '{match['name']}': {match['why']}")
    log.warn(f"ifreload ended with status {status}, but reported no interface")


def _make_room_for_lock() -> None:
    """Create ifupdown2's lock directory. Without it, ifreload wrongly reports another running instance."""
    with contextlib.suppress(OSError):
        LOCKS.mkdir(exist_ok=True)


async def _once(command: str, log: TaskLog) -> tuple[int | None, list[str]]:
    process = await asyncio.create_subprocess_exec(
        command,
        "-a",
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        async with asyncio.timeout(DEADLINE_S):
            output, _ = await process.communicate()
    except TimeoutError:
        raise KvorumError(f"ifreload did not end within {DEADLINE_S:g} s") from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    lines = output.decode(errors="replace").splitlines()
    for line in lines:
        log.line(line)
    return process.returncode, lines


class _DaemonLog:
    """A task log for the recovery after a restart, when no task exists. It writes to the daemon's log."""

    def line(self, text: str) -> None:
        _log.info("ifreload: %s", text)

    def warn(self, text: str) -> None:
        _log.warning("ifreload: %s", text)

    def progress(self, fraction: float, text: str = "") -> None:
        return
