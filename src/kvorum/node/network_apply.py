"""Applies a pending /etc/network/interfaces with ifreload(8), and rolls back if the node is cut off.

The old file is first backed up as /etc/network/interfaces.before. Removing this backup makes the change
final. If the change fails or is interrupted, the old file is restored and the change remains pending.

After a crash or a power failure, the restarted daemon tries the rollback once. This module does not use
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
POLL_INTERVAL_S = 1.0
CURRENT, PENDING = "network/interfaces", "network/interfaces.new"
BACKUP_FILE = "network/interfaces.before"
"""The backup of the old interfaces file. It is kept until the change is final or has been rolled back."""
IFRELOAD = "ifreload"
LOCKS = Path("/run/network")
"""The directory of ifupdown2's lock file.

The directory may be missing until networking.service has run.
"""
_ERROR = re.compile(r"error: (?P<name>[^\s:]+(?::\d+)?): ?(?P<reason>.*)")
LOCKED_TRIES = 60
_LOCKED_STATUS = 89
"""The exit status of ifupdown2 while another instance holds its lock."""

_log = logging.getLogger(__name__)


class NetworkChange:
    """Applies changes to this node's network, one at a time. ``probe`` checks which hosts answer."""

    def __init__(self, files: HostFiles, probe: Callable[[], Awaitable[Reachability]]) -> None:
        self._files = files
        self._probe = probe
        self._lock = asyncio.Lock()
        self._confirmed: asyncio.Event | None = None

    def record_confirmation(self) -> bool:
        """Confirm the current network change, because the client has reached this node.

        Returns whether a change was waiting for confirmation.
        """
        if self._confirmed is None:
            return False
        self._confirmed.set()
        return True

    async def apply(
        self, new_text: str | None, log: TaskLog, *, remote: bool, confirm_s: float = CONFIRM_S
    ) -> None:
        """Write ``new_text`` to /etc/network/interfaces and apply it. Roll back if the node is cut off.

        If ``new_text`` is ``None``, the current file is reloaded. ``remote`` means that the change was
        requested over the network. In that case, the client must confirm the change with another request (see
        ``record_confirmation``).

        If ifupdown2 is not installed, the file only takes effect at the next boot, and the task logs a
        warning. Raises ``KvorumError`` after a rollback.
        """
        if self._lock.locked():
            raise Conflict("another change of the network is being applied; wait until that task has ended")
        async with self._lock:
            command = _find_program(IFRELOAD)
            if command is None and _find_program("ifup") is None:
                raise KvorumError(
                    "neither ifupdown2 nor ifupdown is installed on this node, so another program "
                    "manages its network and ignores /etc/network/interfaces"
                )
            before = await self._probe()
            old = await asyncio.to_thread(self._files.read, CURRENT)
            await durable.in_thread(self._files.write, BACKUP_FILE, old)
            try:
                if new_text is not None:
                    await durable.in_thread(self._files.write, CURRENT, new_text)
                if command is None:
                    log.warn(
                        "ifupdown2 is not installed, so the changes take effect at the next boot of this node"
                    )
                else:
                    await _run(command, log, Interfaces.parse(old if new_text is None else new_text).names())
                    await self._wait_until_reachable(Trial(before, remote, confirm_s), log)
            except BaseException as error:
                failure = error if isinstance(error, KvorumError) else None
                await self._roll_back(old, command, log, failure)
                raise
            await durable.in_thread(self._commit, new_text)

    async def recover(self) -> None:
        """Restore and reload the old interfaces file, if the daemon was interrupted during a change."""
        async with self._lock:
            if not await asyncio.to_thread((self._files.etc / BACKUP_FILE).exists):
                await durable.in_thread(self._remove_pending_if_applied)
                return
            _log.warning("a change of /etc/%s was interrupted; restoring the old configuration", CURRENT)
            old = await asyncio.to_thread(self._files.read, BACKUP_FILE)
            await self._restore(old, _find_program(IFRELOAD), _DaemonLog())

    async def _wait_until_reachable(self, trial: Trial, log: TaskLog) -> None:
        """Wait until the node is known to be reachable. Raises ``KvorumError`` if that takes too long."""
        self._confirmed = confirmed = asyncio.Event()
        started_at, logged_reason = time.monotonic(), ""
        try:
            while trial.verdict is Verdict.WAIT:
                reachability = await self._probe()
                if confirmed.is_set():
                    trial = trial.record_confirmation()
                after_s = time.monotonic() - started_at
                trial = trial.observe(reachability, after_s)
                if trial.verdict is Verdict.WAIT:
                    log.progress(
                        min(after_s / trial.confirm_s, 1.0),
                        trial.reason or "checking whether the node stays reachable",
                    )
                    if trial.reason not in ("", logged_reason):
                        logged_reason = trial.reason
                        log.line(
                            f"{logged_reason}; the old configuration is restored after {trial.confirm_s:g} s"
                        )
                    await _pause(confirmed)
        finally:
            self._confirmed = None
        if trial.verdict is Verdict.ROLL_BACK:
            raise KvorumError(trial.reason)
        log.line(trial.reason)

    async def _roll_back(
        self, old: str, command: str | None, log: TaskLog, failure: KvorumError | None
    ) -> None:
        """Restore the old interfaces file, and log the reason.

        ``failure`` is the error that caused the rollback, or ``None`` if the change was interrupted. Raises
        ``KvorumError`` if ``failure`` is set, or if the old file can't be restored.
        """
        reason = "the change was interrupted" if failure is None else str(failure)
        log.line(f"{reason}; restoring the old configuration")
        try:
            await self._restore(old, command, log)
        except KvorumError as error:
            raise KvorumError(f"{reason}; {error}") from error
        if failure is not None:
            raise KvorumError(
                f"{reason}; the old configuration was restored, and the change is still pending"
            )

    async def _restore(self, old: str, command: str | None, log: TaskLog) -> None:
        """Restore the old interfaces file, load it, and remove the backup. Raises ``KvorumError``."""
        try:
            if await asyncio.to_thread(self._files.read, CURRENT) != old:
                await durable.in_thread(self._files.write, CURRENT, old)
        except KvorumError as error:
            raise KvorumError(
                f"the old file could not be restored: {error}; on the node, move /etc/{BACKUP_FILE} to "
                f"/etc/{CURRENT}, then run 'ifreload -a'"
            ) from error
        try:
            if command is not None:
                await _run(command, log, Interfaces.parse(old).names())
        except (KvorumError, OSError) as error:
            # An administrator must now repair the network by hand. If the backup stayed, a restarted daemon
            # would restore it and overwrite the repairs.
            await durable.in_thread(self._files.remove, BACKUP_FILE)
            raise KvorumError(
                f"the old file was restored, but could not be loaded: {error}; run 'ifreload -a' on the node"
            ) from error
        # Remove the backup last, so that a restarted daemon can repeat an interrupted restore.
        await durable.in_thread(self._files.remove, BACKUP_FILE)

    def _commit(self, new_text: str | None) -> None:
        """Make a network change final by removing the backup of the old interfaces file.

        If someone made further edits while the change was being applied, those edits remain pending.
        """
        self._files.remove(BACKUP_FILE)
        if new_text is not None:
            self._remove_pending_if_applied()

    def _remove_pending_if_applied(self) -> None:
        """Remove ``interfaces.new`` if it has the same content as ``interfaces``."""
        if self._files.read(PENDING) == self._files.read(CURRENT):
            self._files.remove(PENDING)


async def _pause(confirmed: asyncio.Event) -> None:
    """Wait ``POLL_INTERVAL_S`` seconds between two checks of whether this node is still reachable.

    ``confirmed`` is set when an API client confirms a network change. If that happens during the wait, the
    wait ends early.
    """
    if confirmed.is_set():
        await asyncio.sleep(POLL_INTERVAL_S)
        return
    try:
        async with asyncio.timeout(POLL_INTERVAL_S):
            await confirmed.wait()
    except TimeoutError:
        return


def _find_program(command: str) -> str | None:
    return shutil.which(command, path="/usr/sbin:/sbin:/usr/bin:/bin")


async def _run(command: str, log: TaskLog, names: Collection[str] = ()) -> None:
    """Run ifreload to apply the interfaces file. Waits up to about a minute if ifupdown2 is busy.

    Raises ``KvorumError`` on a timeout, or if ifreload can't set up one of the interfaces in ``names``.
    """
    await asyncio.to_thread(_create_lock_dir)
    for _ in range(LOCKED_TRIES):
        status, lines = await _run_once(command, log)
        if status != _LOCKED_STATUS:
            break
        await asyncio.sleep(POLL_INTERVAL_S)
    if status == 0:
        return
    if status == _LOCKED_STATUS:
        raise KvorumError("another run of ifupdown2 has not ended; check it on the node, then try again")
    for line in lines:
        if (match := _ERROR.match(line)) and match["name"] in names:
            raise KvorumError(f"ifreload could not set up '{match['name']}': {match['reason']}")
    # ifreload can fail even though all interfaces are fine. For example, it fails on Debian 13 because
    # /etc/iproute2/rt_tables.d is missing.
    log.warn(f"ifreload ended with status {status}, but reported no error for a configured interface")


def _create_lock_dir() -> None:
    """Create ifupdown2's lock directory. Without it, ifreload wrongly reports another running instance."""
    with contextlib.suppress(OSError):
        LOCKS.mkdir(exist_ok=True)


async def _run_once(command: str, log: TaskLog) -> tuple[int | None, list[str]]:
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
    """A ``TaskLog`` that writes to the daemon's log, because ``recover`` runs outside any task."""

    def line(self, text: str) -> None:
        _log.info("ifreload: %s", text)

    def warn(self, text: str) -> None:
        _log.warning("ifreload: %s", text)

    def progress(self, fraction: float, text: str = "") -> None:
        return
