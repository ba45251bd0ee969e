"""Tests that the backup process has a lower priority than guests."""

from __future__ import annotations

import os
import subprocess
import sys

import psutil
import pytest

from kvorum.backup.worker import priority

_WORKER = """
import contextlib, os, psutil, sys, threading
from pathlib import Path
from kvorum.backup.worker.priority import yield_to_guests

def tell():
    print(os.nice(0), *map(int, psutil.Process().ionice()))
    for path in ("/proc/self/autogroup", "/proc/thread-self/sched"):
        print(Path(path).read_text() if Path(path).exists() else "")

with contextlib.suppress(OSError):  # Linux then refuses an ordinary user's next change for a while
    Path("/proc/self/autogroup").write_text("0")
yield_to_guests(int(sys.argv[1]))
threading.Thread(target=tell).start()
"""


def worker_priority(ionice: int) -> str:
    """Returns the priority that a worker's thread reports."""
    command = [sys.executable, "-c", _WORKER, str(ionice)]
    return subprocess.run(
        command, stdout=subprocess.PIPE, check=True, start_new_session=True, text=True
    ).stdout


@pytest.mark.parametrize(
    ("ionice", "expected"), [(7, (psutil.IOPRIO_CLASS_BE, 7)), (8, (psutil.IOPRIO_CLASS_IDLE, 0))]
)
def test_guests_have_priority_for_disks_and_processors(ionice: int, expected: tuple[int, int]) -> None:
    nice = min(os.nice(0) + priority.NICE, 19)
    answer = worker_priority(ionice)
    assert answer.splitlines()[0].split() == [str(int(value)) for value in (nice, *expected)]
    if "autogroup" in answer:  # the kernel shares the processors among sessions
        assert f" nice {priority.NICE}\n" in answer
