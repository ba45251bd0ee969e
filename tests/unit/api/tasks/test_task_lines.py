"""Tests the marks that tell a terminal what to show of a task's log."""

from __future__ import annotations

import io
from pathlib import Path

import msgspec
import pytest

from kvorum.api.tasks.log_file import MAX_MARKS, TaskLogFile
from kvorum.cli.screen import BriefScreen
from kvorum.core.task_lines import Mark, detail, mark_of, result
from kvorum.node.updates.files import Says
from kvorum.node.updates.installer import _shown


@pytest.mark.parametrize(
    ("line", "role"),
    [
        ("Unpacking libgpg-error0:amd64 (1.51-4) ...", "output"),
        ("dpkg: warning: unable to delete old directory", "step"),
        ("E: Unable to fetch some archives", "step"),
        (Says.DOWNLOAD, "step"),
    ],
)
def test_an_update_shows_its_own_steps_and_the_complaints_of_apt(line: str, role: str) -> None:
    assert mark_of(_shown(line.encode())).role == role


def test_a_log_keeps_its_newest_marks_without_control_characters(tmp_path: Path) -> None:
    with TaskLogFile(tmp_path / "log", lambda *_: None) as log:
        for number in range(MAX_MARKS):
            log.line(detail(str(number)))
        log.line(result("last", shown="a\x1b[2J"))
    assert len(log.marks) == MAX_MARKS and "0" not in log.marks
    assert log.marks["last"] == Mark("result", "a\\x1b[2J")


def test_marked_lines_that_the_disk_refuses_can_be_sent(tmp_path: Path) -> None:
    with TaskLogFile(tmp_path, lambda *_: None) as log:
        log.line(detail("one"))
        log.end(result("TASK OK", shown="VM 100 is stopped"))
        assert msgspec.json.encode(log.unsaved) == b'["one","TASK OK"]'


@pytest.mark.parametrize(("steps", "last"), [(1, "copied"), (20, "done, with 1 warning")])
def test_the_result_counts_a_warning_that_has_left_the_screen(steps: int, last: str) -> None:
    screen = BriefScreen(stream := io.StringIO(), "done")
    screen.line("WARN: a disk is left out", "step", "")
    for _ in range(steps):
        screen.line("copying", "step", "")
        screen.line("copied", "result", "")
    screen.end("WARNINGS: 1")
    assert stream.getvalue().splitlines()[-1] == last and stream.getvalue().count("copied") == steps
