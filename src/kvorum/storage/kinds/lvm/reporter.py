"""Asks LVM for a volume group's state. Readers that ask at the same time share one command."""

from __future__ import annotations

import threading
import time
from concurrent.futures import Future

from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.lvm import commands, report
from kvorum.storage.kinds.lvm.report import Report

RECENT_S = 15.0


class NoGroup(StorageError):
    """This node does not see the volume group."""


class Reporter:
    """Reports on one group. Any thread may use it."""

    def __init__(self, group: str) -> None:
        self._group = group
        self._lock = threading.Lock()
        self._next: Future[Report] | None = None
        self._has_thread = False
        self._last: tuple[float, Report] | None = None

    def ask(self) -> Future[Report]:
        """Returns a report that begins after this call. A group that hangs costs one thread."""
        with self._lock:
            if self._next is None:
                self._next = Future()
                self._next.set_running_or_notify_cancel()  # no reader can cancel it for the others
            if not self._has_thread:
                threading.Thread(target=self._serve, name=f"report {self._group}", daemon=True).start()
                self._has_thread = True
            return self._next

    def recent(self) -> Report | None:
        """Returns the last report, unless it has failed or is old. No decision about data may rest on it."""
        last = self._last
        return last[1] if last is not None and time.monotonic() - last[0] < RECENT_S else None

    def fetch(self) -> Report:
        """Returns a report of the caller's own. This call blocks.

        It runs one command. An empty group needs a second, because LVM prints one row for each volume.
        """
        command = ("vgs", *commands.REPORT, self._group, "--options", report.GROUP_FIELDS)
        try:
            output = commands.run([*command, "--options", f"+{report.FIELDS}"])
            found = report.parse(output if report.rows(output, "vg") else commands.run(command))
        except StorageError as error:
            self._last = None
            if not isinstance(error, commands.LvmError) or "not found" not in str(error):
                raise
            raise NoGroup(
                f"there is no volume group '{self._group}' on this node; check its disks, or create it"
            ) from None
        self._last = time.monotonic(), found
        return found

    def _serve(self) -> None:
        while True:
            with self._lock:
                future, self._next = self._next, None
                if future is None:
                    self._has_thread = False
                    return
            try:
                future.set_result(self.fetch())
            except Exception as error:
                future.set_exception(error)
