"""Keeps an intent log: each operation writes a small record file before changing anything.

After a crash or a power cut, the restarted daemon finds the records, and finishes or undoes the operations.
Typical use, with ``Recovery`` for interrupted operations::

    copies = IntentLog(paths.state / "copies", Copy)  # Copy is a msgspec.Struct
    finisher = copies.finisher("copies", remove_copy, lambda copy: Pending(f"{copy.volume} is incomplete"))

    with copies.operation() as intent:
        await durable.in_thread(intent.write, Copy(volume=name))
        await make_volume(name)
        await durable.in_thread(intent.remove)  # the volume is complete

If the ``with`` block ends early, the record stays on disk, and ``Recovery`` passes it to ``remove_copy``.
Recovery can be interrupted too, so ``remove_copy`` must be idempotent.

Change a record's type only by adding fields with defaults, so that old records stay readable.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import secrets
import threading
from collections.abc import Awaitable, Callable, Container, Iterable, Iterator
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.recovery import Finisher, Pending, Urgency

log = logging.getLogger(__name__)
type Finish[T] = Callable[[T], Awaitable[None]]
ReportError = Callable[[str], None]
SUFFIX = ".json"
_converting = threading.Lock()
"""msgspec 0.22 crashes the process if two threads use a type for the first time at once."""


class Unreadable(KvorumError):
    """An operation's record can't be read. The file is kept, because an administrator has to check it."""


class Intent[T]:
    """The record of one operation, in a file of its own. All methods block on disk I/O."""

    def __init__(self, path: Path, record_type: type[T]) -> None:
        self.path = path
        self.record: T | None = None
        """The record last passed to ``write``, even if it is not on disk yet. ``None`` after ``remove``."""
        self._record_type = record_type

    def read(self) -> T | None:
        """Returns the record, or ``None`` if there is none. Raises ``Unreadable``."""
        try:
            # json accepts lone surrogates, which stand for invalid UTF-8 bytes; msgspec.json does not.
            fields = json.loads(self.path.read_bytes())
            with _converting:
                return msgspec.convert(fields, self._record_type, str_keys=True)
        except FileNotFoundError:
            return None
        except (OSError, ValueError) as error:
            raise Unreadable(f"can't read '{self.path}': {error}; check the file, then remove it") from None

    def write(self, record: T) -> None:
        """Write or replace the record, and sync it to disk. Raises ``OSError``."""
        before, self.record = self.record, record
        try:
            durable.write(self.path, json.dumps(msgspec.to_builtins(record, str_keys=True)).encode())
        except OSError:
            self.record = before
            raise

    def remove(self) -> None:
        """Remove the record, because the operation is complete or undone. Raises ``OSError``."""
        durable.remove(self.path)
        self.record = None


def read_all[T](
    directory: Path, record_type: type[T], skip: Container[Path] = (), prefix: str = ""
) -> list[tuple[Intent[T], T | str]]:
    """Read a directory's record files whose names begin with ``prefix``, except those in ``skip``. Blocks.

    Returns a pair for each file: an ``Intent`` that represents the file, and the record that the file
    contains. If a file is unreadable, the pair has an error message instead of the record.
    """
    records: list[tuple[Intent[T], T | str]] = []
    for path in sorted(directory.glob(f"{prefix}*{SUFFIX}")):
        if path in skip:
            continue
        intent = Intent(path, record_type)
        try:
            record = intent.read()
        except Unreadable as error:
            records.append((intent, str(error)))
        else:
            if record is not None:
                records.append((intent, record))
    return records


class IntentLog[T]:
    """Tracks operations of one kind, so that they can be completed or undone after an interruption.

    Each operation writes a record file in ``directory``. Only one daemon may use the directory: a second
    daemon would delete records that are still being written.
    """

    def __init__(self, directory: Path, record_type: type[T]) -> None:
        self.directory = directory
        self.needs_recovery = asyncio.Event()
        """Set while there are unfinished operations that ``finish`` has to try again."""
        self._record_type = record_type
        self._under_way: dict[Path, Intent[T]] = {}
        self._finish_lock = asyncio.Lock()
        self._reported: set[Path] = set()
        # Half-written records are safe to delete: an operation begins only after its record is complete.
        for temp_file in directory.glob(f"*{durable.TEMP_SUFFIX}"):
            temp_file.unlink(missing_ok=True)

    def begin(self, name: str = "") -> Intent[T]:
        """Register an operation as running, until ``end`` is called.

        Returns an ``Intent``, with which the operation can write its record file. ``name`` is that file's
        name, without the suffix. By default, the name is random.
        """
        intent = Intent(self.directory / f"{name or secrets.token_hex(8)}{SUFFIX}", self._record_type)
        self._under_way[intent.path] = intent
        return intent

    def end(self, intent: Intent[T]) -> None:
        """Mark an operation as no longer running.

        If the operation has written a record file and has not removed it, call this method only from the
        event loop's thread.
        """
        self._under_way.pop(intent.path, None)
        if intent.record is not None:
            self.needs_recovery.set()  # not thread-safe

    @contextlib.contextmanager
    def operation(self, name: str = "") -> Iterator[Intent[T]]:
        """A context manager that calls ``begin`` on entry and ``end`` on exit, and yields the intent."""
        intent = self.begin(name)
        try:
            yield intent
        finally:
            self.end(intent)

    @property
    def in_progress(self) -> list[T]:
        """Returns the records of the operations that this daemon is running."""
        intents = list(self._under_way.values())  # a copy, because other threads may begin operations
        return [intent.record for intent in intents if intent.record is not None]

    def unfinished(self) -> list[tuple[Intent[T], T | str]]:
        """Returns the operations that are no longer running, but have left a record file behind.

        The result has the same form as that of ``read_all``. Blocks on the disk.
        """
        return read_all(self.directory, self._record_type, self._under_way)

    async def pending(self, describe: Callable[[T], Iterable[Pending]]) -> list[Pending]:
        """Describe the unfinished operations for ``Finisher.pending``, including the unreadable ones."""
        pending: list[Pending] = []
        for _, record in await asyncio.to_thread(self.unfinished):
            pending += [Pending(record, automatic=False)] if isinstance(record, str) else describe(record)
        return pending

    def finisher(
        self,
        kind: str,
        finish: Finish[T],
        describe: Callable[[T], Pending],
        urgency: Urgency = Urgency.BACKGROUND,
    ) -> Finisher:
        """Returns a finisher that passes the record of each unfinished operation to ``finish``."""
        return Finisher(
            kind,
            lambda task_log: self.finish(finish, task_log.warn if task_log is not None else None),
            lambda: self.pending(lambda record: [describe(record)]),
            self.needs_recovery,
            urgency,
        )

    async def finish(self, finish: Finish[T], report_error: ReportError | None = None) -> None:
        """Call ``finish_one`` for each unfinished operation.

        ``report_error`` receives the error messages. Without it, only the first error of each operation is
        logged.
        """
        async with self._finish_lock:
            for intent, record in await asyncio.to_thread(self.unfinished):
                if isinstance(record, str):
                    self._report_error(intent, record, report_error)
                else:
                    await self.finish_one(intent, record, finish, report_error)

    async def finish_one(
        self, intent: Intent[T], record: T, finish: Finish[T], report_error: ReportError | None = None
    ) -> None:
        """Complete or undo one operation: pass its record to the callback ``finish``, then remove the record.

        If the callback raises ``KvorumError``, ``OSError`` or ``ValueError``, the error is reported and the
        record is kept for a retry. You may also call this method for an operation that is still registered as
        running.
        """
        try:
            await finish(record)
            await durable.in_thread(intent.remove)
        except (KvorumError, OSError, ValueError) as error:
            hint = f"the node tries again every minute (recorded in '{intent.path}')"
            self._report_error(intent, f"{str(error) or 'it takes too long'}; {hint}", report_error)
            self.needs_recovery.set()
        else:
            self._reported.discard(intent.path)

    def _report_error(self, intent: Intent[T], reason: str, report_error: ReportError | None) -> None:
        if report_error is not None:
            report_error(reason)
        elif intent.path not in self._reported:
            log.error("%s", reason)
        self._reported.add(intent.path)
