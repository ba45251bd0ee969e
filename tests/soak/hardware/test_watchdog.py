"""Tests when the kernel's watchdog (softdog) resets a node.

It must do so only if the process that feeds it dies, hangs or asks for a reset.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from lab_tools.vm import Vm

pytestmark = pytest.mark.timeout(600)
OPEN = """
import os, signal, sys, time
from pathlib import Path
from kvorum.ha.daemons.watchdog import open_watchdog
watchdog = open_watchdog("/dev/watchdog")
watchdog.set_timeout(int(sys.argv[1]))
"""


@pytest.fixture
def machine(real_kernel: Vm) -> Vm:
    real_kernel.run("modprobe", "softdog")
    return real_kernel


def test_a_watchdog_that_is_fed_and_closed_resets_nothing(machine: Vm) -> None:
    output = machine.python(
        OPEN
        + """
state = Path("/sys/class/watchdog/watchdog0/state")
print(watchdog.identity, watchdog.timeout, state.read_text().strip(), sep=", ")
end = time.monotonic() + 1.3 * watchdog.timeout
while time.monotonic() < end:
    watchdog.feed()
    time.sleep(0.2)
watchdog.close()
print(state.read_text().strip())
""",
        "10",
    )
    assert output.splitlines() == ["Software Watchdog, 10, active", "inactive"]


def test_a_machine_whose_agent_is_silent_for_a_while_does_not_count_as_reset(machine: Vm) -> None:
    pause = "sleep 1; kill -STOP $PPID; sleep 5; kill -CONT $PPID; echo alive"
    assert machine.shell(pause) == "alive\n"


@pytest.mark.parametrize(
    ("seconds", "end"),
    [
        pytest.param(3, "os.kill(os.getpid(), signal.SIGKILL)", id="killed"),
        pytest.param(3, "os.kill(os.getpid(), signal.SIGSTOP)", id="hanging"),
        pytest.param(3600, "watchdog.reset(); signal.pause()", id="told to"),
    ],
)
def test_the_machine_is_reset_when_its_feeder_dies_hangs_or_asks(machine: Vm, seconds: int, end: str) -> None:
    machine.run("tee", "/tmp/feeder.py", input=OPEN + end)
    machine.shell(f"/usr/lib/kvorum/bin/python /tmp/feeder.py {seconds} >/dev/null 2>&1 &")
    assert machine.wait_for_shutdown(120) == "guest-reset"
