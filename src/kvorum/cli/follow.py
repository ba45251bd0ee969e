"""Follows a task in the foreground: prints its log, and returns its result as the exit status.

The task runs in the daemon, so it continues if the terminal is closed. The first Ctrl-C asks the daemon to
stop the task. A second Ctrl-C ends the command and leaves the task running.

The daemon normally streams the log lines and the progress. No stream is available while the daemon restarts,
or if the task's node runs an older version. In those cases, the log is polled.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Protocol, TextIO

from kvorum.cli.client import Client, quote
from kvorum.cli.failures import CallRefused, CommandFailure, DaemonSilent
from kvorum.cli.stream import NoStream, task_events
from kvorum.core.ids import Upid

FIRST_PAUSE_S = 0.02
LONGEST_PAUSE_S = 0.5
DAEMON_RESTART_S = 30.0
"""The command waits this many seconds for an unreachable daemon.

The daemon restarts when Kvorum is upgraded, and when the node joins a cluster.
"""
LINES_PER_CALL = 500

OK, FAILED, INTERRUPTED = 0, 255, 130


class Bar(Protocol):
    """The interface of a progress bar."""

    def update(self, fraction: float, text: str) -> None:
        """Show the progress from 0 to 1."""
        ...


class _NoBar:
    def update(self, fraction: float, text: str) -> None:
        pass


def follow(
    client: Client,
    upid: str,
    *,
    quiet: bool = False,
    log_stream: TextIO | None = None,
    sleep: Callable[[float], None] = time.sleep,
) -> int:
    """Print a task's log until the task ends, and return the exit status.

    The exit status is 0 for success (even with warnings) and 255 for failure. Ctrl-C asks the task to stop. A
    second Ctrl-C ends the wait, with exit status 130.

    ``quiet`` hides the log, except for its error lines, which go to stderr. Raises ``DaemonSilent`` if the
    daemon is unreachable for longer than ``DAEMON_RESTART_S``.
    """
    follower = _TaskFollower(client, upid, sleep, log_stream or sys.stdout)
    with _bar() as bar:
        try:
            return _exit_status(follower.run(bar, quiet))
        except KeyboardInterrupt:
            print("asking the task to stop (press Ctrl-C again to leave it running)", file=sys.stderr)
        try:
            follower.stop()
            return _exit_status(follower.run(bar, quiet))
        except KeyboardInterrupt:
            print(f"the task keeps running: {upid}", file=sys.stderr)
            return INTERRUPTED


def _exit_status(status: str) -> int:
    """Returns the exit status for the status of a task."""
    if status == "OK":
        return OK
    print(status, file=sys.stderr)
    return OK if status.startswith("WARNINGS:") else FAILED


class _TaskFollower:
    """Follows one task, and remembers how many of its log lines were printed."""

    def __init__(self, client: Client, upid: str, sleep: Callable[[float], None], log_stream: TextIO) -> None:
        try:
            node = Upid.parse(upid).node
        except ValueError:
            raise CommandFailure(f"the daemon answered '{upid}', which is not a task id") from None
        self._client = client
        self._upid = upid
        self._path = f"/nodes/{quote(node)}/tasks/{quote(upid)}"
        self._sleep = sleep
        self._log_stream = log_stream
        self._printed = 0
        self._can_stream = True

    def stop(self) -> None:
        """Ask the daemon to stop the task."""
        self._client.call("DELETE", self._path)

    def run(self, bar: Bar, quiet: bool) -> str:
        """Print the task's log until the task has ended, and return the task's status."""
        pause_s = FIRST_PAUSE_S
        while True:
            if (final_status := self._listen(bar, quiet)) is not None:
                return final_status
            status = self._get_with_retry(self._path + "/status")
            assert isinstance(status, dict)
            has_new_lines = self._print_new_lines(quiet)
            if status.get("status") == "stopped":
                return str(status.get("exitstatus", "unexpected status"))
            if isinstance(fraction := status.get("progress"), int | float):
                bar.update(float(fraction), str(status.get("doing", "")))
            pause_s = FIRST_PAUSE_S if has_new_lines else min(pause_s * 1.5, LONGEST_PAUSE_S)
            self._sleep(pause_s)

    def _listen(self, bar: Bar, quiet: bool) -> str | None:
        """Print the task's event stream. Returns the final status, or ``None`` if the caller must poll."""
        if not self._can_stream:
            return None
        try:
            for name, data in task_events(self._client.path, self._upid, self._printed):
                match name:
                    case "log":
                        self._print_line(data, quiet)
                    case "progress" if isinstance(fraction := data.get("progress"), int | float):
                        bar.update(float(fraction), str(data.get("doing", "")))
                    case "end":
                        return str(data.get("exitstatus", "unexpected status"))
        except NoStream as error:
            self._can_stream = not error.permanent
        return None

    def _print_line(self, row: dict[str, object], quiet: bool) -> None:
        """Print one line of the task's log, unless it has already been printed."""
        number, text = int(str(row.get("n", 0))), str(row.get("t", ""))
        if number <= self._printed:
            return
        self._printed = number
        if quiet and text.startswith("ERROR:"):
            print(text, file=sys.stderr, flush=True)
        elif not quiet and not text.startswith(("TASK OK", "TASK ERROR:", "TASK WARNINGS:")):
            print(text, file=self._log_stream, flush=True)

    def _print_new_lines(self, quiet: bool) -> bool:
        """Print the task's new log lines. Returns whether there were any."""
        before = self._printed
        while True:
            rows = self._get_with_retry(
                self._path + "/log", {"start": str(self._printed), "limit": str(LINES_PER_CALL)}
            )
            lines = [row for row in rows if isinstance(row, dict)] if isinstance(rows, list) else []
            for row in lines:
                self._print_line(row, quiet)
            if len(lines) < LINES_PER_CALL:
                return self._printed > before

    def _get_with_retry(self, path: str, parameters: dict[str, str] | None = None) -> object:
        """Send a GET request, and retry while the daemon is unreachable, as it is during a restart.

        After ``DAEMON_RESTART_S`` seconds of waiting, the last error is raised.
        """
        waited_s = 0.0
        while True:
            try:
                return self._client.call("GET", path, parameters)
            except DaemonSilent:
                if waited_s >= DAEMON_RESTART_S:
                    raise
            except CallRefused as refusal:
                if refusal.code not in (595, 596) or waited_s >= DAEMON_RESTART_S:
                    raise
            self._sleep(LONGEST_PAUSE_S)
            waited_s += LONGEST_PAUSE_S


@contextmanager
def _bar() -> Iterator[Bar]:
    """Yields a progress bar, or a dummy if the output is not a terminal.

    The library ``rich`` is not imported until the task first reports progress.
    """
    if not (sys.stdout.isatty() and sys.stderr.isatty()):
        yield _NoBar()
        return
    bar = _TerminalBar()
    try:
        yield bar
    finally:
        bar.close()


class _TerminalBar:
    """A progress bar on stdout, which the library ``rich`` draws below the task's log lines."""

    def __init__(self) -> None:
        self._close: Callable[[], None] = lambda: None
        self._update: Callable[[float, str], None] | None = None

    def update(self, fraction: float, text: str) -> None:
        if self._update is None:
            self._open()
        assert self._update is not None
        self._update(min(max(fraction, 0.0), 1.0), text)

    def close(self) -> None:
        self._close()

    def _open(self) -> None:
        from rich.console import Console
        from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn

        progress = Progress(
            TextColumn("{task.description}"),
            BarColumn(),
            TaskProgressColumn(),
            console=Console(),
            transient=True,
        )
        task = progress.add_task("", total=1.0)
        progress.start()
        self._close = progress.stop
        self._update = lambda fraction, text: progress.update(task, completed=fraction, description=text)
