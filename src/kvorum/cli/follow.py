"""Follows a task in the foreground: prints its log, and returns its result as the exit status.

The task runs in the daemon, so it continues if the terminal is closed. The first Ctrl-C asks the daemon to
stop the task. A second Ctrl-C ends the command and leaves the task running.

The daemon normally streams the log lines and the progress. No stream is available while the daemon restarts.
The log is then polled.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from contextlib import closing
from typing import TextIO

from kvorum.cli.client import Client, quote
from kvorum.cli.failures import CallRefused, CommandFailure, DaemonSilent
from kvorum.cli.screen import BriefScreen, Screen, has_succeeded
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


def follow(
    client: Client,
    upid: str,
    *,
    quiet: bool = False,
    verbose: bool = False,
    done: str = "done",
    log_stream: TextIO | None = None,
    sleep: Callable[[float], None] = time.sleep,
    on_interrupt: Callable[[], None] = lambda: None,
) -> int:
    """Print a task's log until the task ends, and return the exit status.

    The exit status is 0 for success (even with warnings) and 255 for failure. Ctrl-C asks the task to stop. A
    second Ctrl-C ends the wait, with exit status 130.

    A terminal gets only the steps and the result, unless ``verbose``. ``done`` stands for a missing result.
    ``quiet`` hides the log, except for its error lines, which go to stderr. Raises ``DaemonSilent`` if the
    daemon is unreachable for longer than ``DAEMON_RESTART_S``.
    """
    stream = log_stream or sys.stdout
    is_brief = stream.isatty() and not (quiet or verbose)
    screen = BriefScreen(stream, done) if is_brief else Screen(stream, quiet=quiet)
    follower = _TaskFollower(client, upid, sleep, screen)
    with closing(screen):
        try:
            status = follower.run()
        except KeyboardInterrupt:
            on_interrupt()
            try:
                screen.stopping()
                follower.stop()
                status = follower.run()
            except KeyboardInterrupt:
                screen.leaving(upid)
                return INTERRUPTED
        screen.end(status)
    return OK if has_succeeded(status) else FAILED


class _TaskFollower:
    """Follows one task, and remembers how many of its log lines were printed."""

    def __init__(self, client: Client, upid: str, sleep: Callable[[float], None], screen: Screen) -> None:
        try:
            node = Upid.parse(upid).node
        except ValueError:
            raise CommandFailure(f"the daemon answered '{upid}', which is not a task id") from None
        self._client = client
        self._upid = upid
        self._path = f"/nodes/{quote(node)}/tasks/{quote(upid)}"
        self._sleep = sleep
        self._screen = screen
        self._printed = 0
        self._can_stream = True

    def stop(self) -> None:
        """Ask the daemon to stop the task."""
        self._client.call("DELETE", self._path)

    def run(self) -> str:
        """Print the task's log until the task has ended, and return the task's status."""
        pause_s = FIRST_PAUSE_S
        while True:
            if (final_status := self._listen()) is not None:
                return final_status
            status = self._get_with_retry(self._path + "/status")
            assert isinstance(status, dict)
            # The daemon is back, and only its stream has the lines' marks.
            if isinstance(self._screen, BriefScreen) and (final_status := self._listen()) is not None:
                return final_status
            has_new_lines = self._print_new_lines()
            if status.get("status") == "stopped":
                return str(status.get("exitstatus", "unexpected status"))
            if isinstance(fraction := status.get("progress"), int | float):
                self._screen.progress(float(fraction), str(status.get("doing", "")))
            pause_s = FIRST_PAUSE_S if has_new_lines else min(pause_s * 1.5, LONGEST_PAUSE_S)
            self._sleep(pause_s)

    def _listen(self) -> str | None:
        """Print the task's event stream. Returns the final status, or ``None`` if the caller must poll."""
        if not self._can_stream:
            return None
        try:
            for name, data in task_events(self._client.path, self._upid, self._printed):
                match name:
                    case "log":
                        self._print_line(data)
                    case "progress" if isinstance(fraction := data.get("progress"), int | float):
                        self._screen.progress(float(fraction), str(data.get("doing", "")))
                    case "end":
                        return str(data.get("exitstatus", "unexpected status"))
        except NoStream as error:
            self._can_stream = not error.permanent
        return None

    def _print_line(self, row: dict[str, object]) -> None:
        """Print one line of the task's log, unless it has already been printed."""
        number, text = int(str(row.get("n", 0))), str(row.get("t", ""))
        if number <= self._printed:
            return
        self._printed = number
        self._screen.line(text, str(row.get("role", "step")), str(row.get("shown", "")))

    def _print_new_lines(self) -> bool:
        """Print the task's new log lines. Returns whether there were any."""
        before = self._printed
        while True:
            rows = self._get_with_retry(
                self._path + "/log", {"start": str(self._printed), "limit": str(LINES_PER_CALL)}
            )
            lines = [row for row in rows if isinstance(row, dict)] if isinstance(rows, list) else []
            for row in lines:
                self._print_line(row)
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
