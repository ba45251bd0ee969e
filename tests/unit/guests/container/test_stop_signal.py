"""Asks the real kernel which processes would get their stop signal."""

from __future__ import annotations

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from kvorum.guests.container.lxc import stop_signal
from kvorum.guests.model.container_config import ContainerConfig

BLOCK = "signal.pthread_sigmask(signal.SIG_BLOCK, [15])"
READ = "sys.stdin.read()"


@pytest.mark.parametrize(
    ("setup", "rest", "is_deaf"),
    [
        ("pass", READ, True),
        ("signal.signal(15, signal.SIG_IGN)", READ, True),
        ("signal.signal(14, print); signal.signal(16, print)", READ, True),
        ("signal.signal(15, print)", READ, False),
        (BLOCK, READ, False),
        (BLOCK, "signal.sigtimedwait([15], 600)", False),  # as tini does
    ],
)
def test_only_a_process_that_cannot_get_the_signal_is_deaf(setup: str, rest: str, is_deaf: bool) -> None:
    command = [sys.executable, "-Suc", f"import signal, sys; {setup}; print(); {rest}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            process.stdout.readline()
            while ") S " not in Path(f"/proc/{process.pid}/stat").read_text():
                assert process.poll() is None
            assert stop_signal.is_deaf(process.pid, signal.SIGTERM) == is_deaf
            assert not stop_signal.is_deaf(process.pid, signal.SIGKILL)
        finally:
            process.kill()
    assert not stop_signal.is_deaf(process.pid, signal.SIGTERM), "it has ended"


@pytest.mark.parametrize(
    ("line", "number"),
    [
        ("", 15),
        ("lxc.signal.halt: SIGQUIT", 3),
        ("lxc.signal.halt: 2", 2),
        ("lxc.signal.halt: SIGRTMIN+3", 37),
        ("lxc.signal.halt: SIGRTMAX-3", 61),
        ("lxc.signal.halt: SIGNOTHING", None),
        ("lxc.include: /etc/own.conf", None),
    ],
)
def test_the_signal_follows_the_raw_line(line: str, number: int | None) -> None:
    assert stop_signal.number_of(ContainerConfig.parse(200, f"entrypoint: /app\n{line}\n")) == number
