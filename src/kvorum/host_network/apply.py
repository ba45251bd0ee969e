"""Applies a new /etc/network/interfaces, and rolls back if the node is cut off.

The old file is first backed up as /etc/network/interfaces.before. Removing this backup makes the change
final. If the change fails or is interrupted, the old file is restored and loaded, and the node checks its
connections again. A bridge of another manager (``managers``) goes the same way, with a record of its new
files in place of the backup.

After a crash or a power failure, the restarted daemon tries the rollback only once. A retry would
overwrite an administrator's manual repairs.
"""

from __future__ import annotations

import asyncio
import json
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from pydantic import TypeAdapter

from kvorum.api.declaration import TaskLog
from kvorum.core import durable
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.host_files import HostFiles
from kvorum.core.reconciler import until
from kvorum.core.recovery import DaemonLog, Finisher, Pending
from kvorum.host_network import steps as network_steps
from kvorum.host_network import taps as network_taps
from kvorum.host_network.host import NetworkHost
from kvorum.host_network.managers import ManagedBridge
from kvorum.host_network.rollback import CONFIRM_S, Reachability, Trial, Verdict
from kvorum.host_network.sources import with_sourced
from kvorum.host_network.steps import Ip, Running
from kvorum.host_network.tools import lacks

POLL_INTERVAL_S = 1.0
RESTORED_S = 60.0
"""For how many seconds a rollback waits for the node's connections to return."""
CURRENT, PENDING = "network/interfaces", "network/interfaces.new"
BACKUP_FILE = "network/interfaces.before"
"""The backup of the old interfaces file. It is kept until the change is final or has been rolled back."""
BRIDGE_RECORD = "network/kvorum-bridge.json"
"""Holds a ``ManagedBridge`` for as long."""

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class _Before:
    """The network before a change, which a rollback must bring back."""

    running: Running
    reachability: Reachability


class NetworkChange:
    """Applies changes to this node's network, one at a time. ``probe`` checks which hosts answer.

    ``attempt_file`` tells a restarted daemon about an unfinished change. It belongs in /run, because a boot
    sets up the network anew.
    """

    def __init__(
        self,
        files: HostFiles,
        host: NetworkHost,
        probe: Callable[[], Awaitable[Reachability]],
        attempt_file: Path,
    ) -> None:
        self._files = files
        self._host = host
        self._probe = probe
        self._attempt_file = attempt_file
        self._lock = asyncio.Lock()
        self._confirmed: asyncio.Event | None = None
        self._has_recovered = False
        self.finisher = Finisher(
            "network configuration", self._recover_once, self._pending, asyncio.Event(), needs_quorum=False
        )

    def record_confirmation(self) -> bool:
        """Confirm the current network change, because the client has reached this node.

        Returns whether a change was waiting for confirmation.
        """
        if self._confirmed is None:
            return False
        self._confirmed.set()
        return True

    def is_busy(self) -> bool:
        """Returns whether a change is being applied or rolled back."""
        return self._lock.locked()

    def refuse_if_busy(self) -> None:
        """Raise ``Conflict`` while a change is being applied or rolled back."""
        if self.is_busy():
            raise Conflict("another change of the network is being applied; wait until that task has ended")

    async def check(self, text: str) -> None:
        """Raise ``KvorumError`` if the installed programs can't bring up a file, or it would harm a guest."""
        tools = await asyncio.to_thread(self._host.tools)
        if not tools.program:
            raise KvorumError(
                "neither ifupdown2 nor ifupdown is installed on this node, so another program "
                "manages its network and ignores /etc/network/interfaces"
            )
        file = await asyncio.to_thread(with_sourced, self._files, text)
        for lack in lacks(file, tools):
            raise KvorumError(lack.sentence(tools))
        network_taps.check(file, await self._host.running())

    async def apply(
        self,
        new_text: str | None,
        log: TaskLog,
        *,
        remote: bool,
        confirm_s: float = CONFIRM_S,
        same_addresses: bool = False,
    ) -> None:
        """Write ``new_text`` to /etc/network/interfaces and apply it. Roll back if the node is cut off.

        If ``new_text`` is ``None``, the current file is reloaded. ``remote`` means that the client must
        confirm the change with another request (see ``record_confirmation``). With ``same_addresses``, the
        change is also rolled back if the node loses one of its addresses.

        Raises ``KvorumError`` if the change is refused or was rolled back.
        """
        self.refuse_if_busy()
        async with self._lock:
            old = await asyncio.to_thread(self._files.read, CURRENT)
            new = old if new_text is None else new_text
            await self.check(new)
            before = _Before(await self._host.running(), await self._probe())
            await durable.in_thread(self._save_attempt, new, before)
            await durable.in_thread(self._files.write, BACKUP_FILE, old)
            loaded = old
            try:
                if new_text is not None:
                    await durable.in_thread(self._files.write, CURRENT, new_text)
                loaded = new
                await self._load(old, new, before.running, log)
                trial = Trial(before.reachability, remote, confirm_s, exact=same_addresses)
                await self._wait_until_reachable(trial, log, "the old configuration is restored after")
            except BaseException as error:
                failure = error if isinstance(error, KvorumError) else None
                await self._roll_back(partial(self._restore, loaded, old, before, log), log, failure)
                raise
            await durable.in_thread(self._commit, new_text)

    async def add_bridge(self, new: ManagedBridge, log: TaskLog, confirm_s: float) -> None:
        """Let another manager create a bridge. Raises ``KvorumError`` if it is refused or was rolled back."""
        self.refuse_if_busy()
        async with self._lock:
            for name in new.files:
                if await asyncio.to_thread((self._files.etc / name).exists):
                    raise Conflict(f"/etc/{name} is left from an earlier bridge; remove it first")
            before, record = await self._probe(), TypeAdapter(ManagedBridge).dump_json(new).decode()
            try:
                await durable.in_thread(self._files.write, BRIDGE_RECORD, record, 0o600)
                for name, text in new.files.items():
                    # networkd does not run as root, and the others want files that only root can read.
                    mode = 0o644 if name.startswith("systemd/") else 0o600
                    await durable.in_thread(self._files.write, name, text, mode)
                for argv in new.load:
                    await self._host.call(argv)
                await self._wait_for_port(new, confirm_s)
                trial = Trial(before, remote=False, confirm_s=confirm_s, exact=True)
                await self._wait_until_reachable(trial, log, "the old configuration is restored after")
            except BaseException as error:
                failure = error if isinstance(error, KvorumError) else None
                await self._roll_back(partial(self._remove_bridge, new, before, log), log, failure)
                raise
            await durable.in_thread(self._files.remove, BRIDGE_RECORD)

    async def _wait_for_port(self, new: ManagedBridge, limit_s: float) -> None:
        """The managers work in the background, and until they begin, the old network passes every check."""

        async def is_port() -> bool:
            return (await self._host.running()).master(new.card) == new.bridge

        try:
            await until(is_port, every_s=POLL_INTERVAL_S, within_s=limit_s)
        except TimeoutError:
            raise KvorumError(f"{new.card} was no port of {new.bridge} after {limit_s:g} s") from None

    async def _remove_bridge(self, new: ManagedBridge, before: Reachability | None, log: TaskLog) -> None:
        """Like ``_restore``, for a bridge of another manager."""
        for name in reversed(new.files):
            await durable.in_thread(self._files.remove, name)
        await self._host.run([Ip(("link", "delete", "dev", new.bridge))], log)
        for argv in new.undo:
            try:
                await self._host.call(argv)
            except KvorumError as error:  # the next command may still bring the card back
                log.warn(str(error))
        await durable.in_thread(self._files.remove, BRIDGE_RECORD)
        if before is not None:
            await self._check_restored(before, log)

    async def _recover_once(self, task_log: object) -> None:
        """A second attempt could overwrite a repair that an administrator has made by hand."""
        if not self._has_recovered:
            self._has_recovered = True
            try:
                await self.recover()
            except KvorumError as error:
                _log.error("network configuration: %s", error)

    async def _pending(self) -> list[Pending]:
        if not await asyncio.to_thread((self._files.etc / BACKUP_FILE).exists) or self.is_busy():
            return []
        remedy = f"move /etc/{BACKUP_FILE} to /etc/{CURRENT}, then reboot"
        return [Pending(f"a change of the network was not completed; {remedy}", automatic=False)]

    async def recover(self) -> None:
        """Restore and load the old interfaces file, if the daemon was interrupted during a change."""
        async with self._lock:
            if record := await asyncio.to_thread(self._files.read, BRIDGE_RECORD):
                _log.warning("the creation of a bridge was interrupted; restoring the old configuration")
                try:
                    new = TypeAdapter(ManagedBridge).validate_json(record)
                except ValueError:
                    raise KvorumError(
                        f"/etc/{BRIDGE_RECORD} is damaged; check the network, then remove that file"
                    ) from None
                await self._remove_bridge(new, None, DaemonLog())
            if not await asyncio.to_thread((self._files.etc / BACKUP_FILE).exists):
                await durable.in_thread(self._remove_pending_if_applied)
                return
            _log.warning("a change of /etc/%s was interrupted; restoring the old configuration", CURRENT)
            old = await asyncio.to_thread(self._files.read, BACKUP_FILE)
            loaded, before = await asyncio.to_thread(self._read_attempt)
            await self._restore(loaded, old, before, DaemonLog())

    async def _load(self, old: str, new: str, before: Running, log: TaskLog, *, back: bool = False) -> None:
        """Take the running network from the file ``old`` to ``new``, which must be the current file."""
        old_file = await asyncio.to_thread(with_sourced, self._files, old)
        new_file = await asyncio.to_thread(with_sourced, self._files, new)
        tools, now = await asyncio.to_thread(self._host.tools), await self._host.running()
        steps = network_steps.plan(old_file, new_file, tools, now, before)
        try:
            await self._host.run(steps, log, keep_going=back)
        except KvorumError:
            if back:  # nothing follows a rollback that has failed
                await self._reconnect_guests((now, before), new_file.names(), log)
            raise
        await self._reconnect_guests((now, before), new_file.names(), log)

    async def _reconnect_guests(
        self, history: tuple[Running, ...], configured: tuple[str, ...], log: TaskLog
    ) -> None:
        steps, cut_off = network_taps.reconnect(history, await self._host.running(), configured)
        if steps:
            await self._host.run(steps, log, keep_going=True)
        for tap, bridge in cut_off.items():
            log.warn(f"the guest of {tap} has lost its bridge '{bridge}'; give the guest another bridge")

    async def _wait_until_reachable(self, trial: Trial, log: TaskLog, outlook: str) -> None:
        """Wait until the node is known to be reachable. Raises ``KvorumError`` if that takes too long.

        ``outlook`` is the phrase that precedes the time limit in the log.
        """
        self._confirmed = confirmed = asyncio.Event()
        started_at, logged_reason = time.monotonic(), ""

        async def confirmation() -> AsyncIterator[bool]:
            yield await confirmed.wait()

        async def is_decided() -> bool:
            nonlocal trial, logged_reason
            reachability = await self._probe()
            if confirmed.is_set():
                trial = trial.record_confirmation()
            after_s = time.monotonic() - started_at
            trial = trial.observe(reachability, after_s)
            if trial.verdict is not Verdict.WAIT:
                return True
            reason = trial.reason or "checking whether the node stays reachable"
            log.progress(min(after_s / trial.confirm_s, 1.0), reason)
            if trial.reason not in ("", logged_reason):
                logged_reason = trial.reason
                log.line(f"{logged_reason}; {outlook} {trial.confirm_s:g} s")
            return False

        try:
            if trial.verdict is Verdict.WAIT:
                await until(is_decided, on=[confirmation], every_s=POLL_INTERVAL_S)
        finally:
            self._confirmed = None
        if trial.verdict is Verdict.ROLL_BACK:
            raise KvorumError(trial.reason)
        log.line(trial.reason)

    async def _roll_back(
        self, restore: Callable[[], Awaitable[None]], log: TaskLog, failure: KvorumError | None
    ) -> None:
        """Restore the old configuration, and log the reason.

        ``failure`` is the error that caused the rollback, or ``None`` if the change was interrupted. Raises
        ``KvorumError`` if ``failure`` is set, or if the rollback fails.
        """
        reason = "the change was interrupted" if failure is None else str(failure)
        log.line(f"{reason}; restoring the old configuration")
        # A request to stop the task must not leave the network half restored.
        restoring = asyncio.ensure_future(restore())
        try:
            await asyncio.shield(restoring)
        except asyncio.CancelledError:
            await restoring
            raise
        except KvorumError as error:
            raise KvorumError(f"{reason}; {error}") from error
        if failure is not None:
            is_pending = await asyncio.to_thread(self._files.read, PENDING)
            suffix = ", and the change is still pending" if is_pending else ""
            raise KvorumError(f"{reason}; the old configuration was restored{suffix}")

    async def _restore(self, loaded: str, old: str, before: _Before | None, log: TaskLog) -> None:
        """Restore and load the old interfaces file, and check the connections. Raises ``KvorumError``.

        ``loaded`` is the file that the network was last set up from, wholly or in part. ``before`` is
        ``None`` after a boot, and the connections are then not checked.
        """
        try:
            if await asyncio.to_thread(self._files.read, CURRENT) != old:
                await durable.in_thread(self._files.write, CURRENT, old)
        except KvorumError as error:
            raise KvorumError(
                f"the old file could not be restored: {error}; on the node, move /etc/{BACKUP_FILE} to "
                f"/etc/{CURRENT}, then reboot"
            ) from error
        try:
            await self._load(loaded, old, before.running if before else Running(), log, back=True)
        except KvorumError as error:
            # An administrator must now repair the network by hand. If the backup stayed, a restarted daemon
            # would restore it and overwrite the repairs.
            await durable.in_thread(self._files.remove, BACKUP_FILE)
            raise KvorumError(
                f"the old file was restored, but could not be loaded: {error}; check the network on the "
                "node's console, or reboot the node"
            ) from error
        # Remove the backup only now, so that a restarted daemon can repeat an interrupted restore.
        await durable.in_thread(self._files.remove, BACKUP_FILE)
        if before is not None:
            await self._check_restored(before.reachability, log)

    async def _check_restored(self, before: Reachability, log: TaskLog) -> None:
        try:
            trial = Trial(before, remote=False, confirm_s=RESTORED_S, exact=True)
            await self._wait_until_reachable(trial, log, "waiting for up to")
        except KvorumError as error:
            raise KvorumError(
                f"the old file was restored and loaded, but {error}; check the network on the node's "
                "console, or reboot the node"
            ) from error

    def _save_attempt(self, text: str, before: _Before) -> None:
        state = TypeAdapter(_Before).dump_python(before, mode="json")
        try:
            durable.write(self._attempt_file, json.dumps({"text": text, "before": state}).encode())
        except OSError as error:
            raise KvorumError(f"can't write {self._attempt_file}: {error.strerror}") from error

    def _read_attempt(self) -> tuple[str, _Before | None]:
        """Returns the file that the network was last set up from, and the state before that if known."""
        try:
            attempt = json.loads(self._attempt_file.read_bytes())
            return attempt["text"], TypeAdapter(_Before).validate_python(attempt["before"])
        except (OSError, ValueError):
            return self._files.read(CURRENT), None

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
