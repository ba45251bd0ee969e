"""Writes the lines of a backup's log, in the vzdump format that monitoring programs parse."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass

from kvorum.api.declaration import TaskLog
from kvorum.api.tasks.log_file import one_line
from kvorum.backup.worker.jobs import Notice, Packed, Progress
from kvorum.core.task_lines import detail, prefixed

_GIB, _MIB = 1 << 30, 1 << 20
LOG_EVERY_S = 10.0


class InfoLog:
    """Wraps a task's log, and prefixes each line with a level such as ``INFO:``.

    ``lines`` collects the lines for the log file that is stored beside the guest's backup.
    """

    def __init__(self, log: TaskLog) -> None:
        self._log = log
        self.lines: list[str] = []

    def line(self, text: str) -> None:
        """Append a line of information."""
        self._append(prefixed("INFO: ", text))

    def error(self, text: str) -> None:
        """Append a line about a failure."""
        self._append(f"ERROR: {text}")

    def warn(self, text: str) -> None:
        """Append a line and count a warning."""
        self.lines.append(f"{_now()} WARN: {one_line(text)}")
        self._log.warn(text)

    def progress(self, fraction: float, text: str = "") -> None:
        """Report the progress from 0 to 1."""
        self._log.progress(fraction, text)

    def _append(self, text: str) -> None:
        self.lines.append(f"{_now()} {one_line(text)}")
        self._log.line(text)


def _now() -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S")


@dataclass(slots=True)
class ProgressLines:
    """Logs the progress of a guest's backup at intervals."""

    log: InfoLog
    on_copied: Callable[[float], None]
    """A function that gets the share of the guest's data that is copied."""
    clock: Callable[[], float] = time.monotonic
    _started_at: float = 0.0
    _logged_at: float = 0.0
    _logged_done_bytes: int = 0
    _logged_data_bytes: int = 0
    _step: str = ""
    _step_logged_at: float = 0.0

    def __post_init__(self) -> None:
        self._started_at = self._logged_at = self.clock()

    def on_report(self, progress: Progress | Notice) -> None:
        """Handle a message from the worker process that writes the backup.

        A ``Notice`` is logged at once. A ``Progress`` message updates the task's progress, and is logged at
        most every ``LOG_EVERY_S`` seconds. So does the repeated notice of a step.
        """
        if isinstance(progress, Notice):
            if progress.fraction is None:
                self.log.line(progress.text)
            else:
                self._on_step(progress.text, progress.fraction)
            return
        share = progress.done / (progress.total or 1)
        self.log.progress(share)
        self.on_copied(share)
        if self.clock() - self._logged_at >= LOG_EVERY_S:
            self._log_progress(progress)

    def end(self, packed: Packed) -> None:
        """Log the result of the backup."""
        self._log_progress(
            Progress(done=packed.total, total=packed.total, zero=packed.zero, reused=packed.reused)
        )
        if percent := round(100 * packed.zero / (packed.total or 1)):
            self.log.line(detail(f"backup is sparse: {size(packed.zero)} ({percent}%) total zero data"))
        if packed.reused:
            percent = 100 * packed.reused // packed.total
            self.log.line(detail(f"backup is incremental: {size(packed.reused)} ({percent}%) unchanged data"))
        seconds = max(1, round(self.clock() - self._started_at))
        rate = size(packed.total / seconds)
        self.log.line(detail(f"transferred {packed.total / _GIB:.2f} GiB in {seconds} seconds ({rate}/s)"))
        file = packed.file_bytes
        file_size = f"{file / _GIB:.2f}GB" if file >= _GIB else f"{file // _MIB}MB"
        self.log.line(detail(f"archive file size: {file_size}"))

    def _on_step(self, text: str, fraction: float) -> None:
        self.log.progress(fraction, text)
        is_new = text != self._step
        if is_new or self.clock() - self._step_logged_at >= LOG_EVERY_S:
            # Monitoring programs take a line that begins with a percentage for the progress of the copying.
            self.log.line(text if is_new else detail(f"{text}: {fraction:.0%}"))
            self._step, self._step_logged_at = text, self.clock()

    def _log_progress(self, progress: Progress) -> None:
        now, data = self.clock(), progress.done - progress.zero - progress.reused
        elapsed = max(now - self._logged_at, 0.001)
        read, written = (
            (progress.done - self._logged_done_bytes) / elapsed,
            max(0, data - self._logged_data_bytes) / elapsed,
        )
        percent = 100 * progress.done // (progress.total or 1) if progress.total else 100
        done, total_time = (
            f"{size(progress.done)} of {size(progress.total)}",
            duration(now - self._started_at),
        )
        rates = f"read: {size(read)}/s, write: {size(written)}/s"
        self.log.line(detail(f"{percent:3d}% ({done}) in {total_time}, {rates}"))
        self._logged_at, self._logged_done_bytes, self._logged_data_bytes = now, progress.done, data


def size(count: float) -> str:
    """Returns a number of bytes as text with a unit, such as ``13.4 GiB`` or ``512 B``."""
    for unit in ("B", "KiB", "MiB", "GiB"):
        if count < 1024:
            return f"{count:.0f} B" if unit == "B" else f"{count:.1f} {unit}"
        count /= 1024
    return f"{count:.1f} TiB"


def duration(seconds: float) -> str:
    """Returns a duration such as ``1m 12s``."""
    hours, rest = divmod(round(seconds), 3600)
    minutes, secs = divmod(rest, 60)
    parts = [f"{hours}h"] * bool(hours) + [f"{minutes}m"] * bool(hours or minutes) + [f"{secs}s"]
    return " ".join(parts)


def clock_time(seconds: float) -> str:
    """Returns a duration such as ``00:01:20``."""
    total = round(seconds)
    return f"{total // 3600:02d}:{total // 60 % 60:02d}:{total % 60:02d}"
