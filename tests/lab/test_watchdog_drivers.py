"""Tests on real drivers that a node is reset within the time that HA counts.

The machine's clock counts instructions (``-icount``), so the host's load doesn't change the measured times.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

import pytest
from lab_cluster import roots_of

from kvorum.lab.plan import Plan
from kvorum.lab.vm import PYTHON, Vm
from kvorum.lab.vm_image import build

pytestmark = [
    pytest.mark.timeout(1200),
    pytest.mark.skipif(
        "KVORUM_SOAK" not in os.environ, reason="each case boots a machine: with KVORUM_SOAK=1"
    ),
]
OPTIONS = ("-icount", "shift=1", "-global", "ICH9-LPC.noreboot=off", "-device", "i6300esb")
FEEDER = """
import os, socket, sys, time
from pathlib import Path
from types import SimpleNamespace
from kvorum.ha.daemons.guard import Guard
from kvorum.ha.daemons.measurements import Measurements
from kvorum.ha.daemons.watchdog_devices import Devices
from kvorum.ha.timing import Timing
from kvorum.systemd.descriptors import DescriptorStore

holder = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)  # its unread messages hold the devices open
holder.bind("/tmp/notify")
store = DescriptorStore("/tmp/notify" if sys.argv[1] == "held" else "", {})
devices = Devices("", Measurements(Path("/tmp")), 5)
guard = Guard(devices, store, Timing(), Path("/tmp"), time.monotonic, resuming=False)
guard.disk = SimpleNamespace(problem="", start_if_due=lambda: None)
counted = guard.reset_s
guard.protect(SimpleNamespace(holds=lambda now: True, watchdog=counted), needed=True, stored_s=counted)
fed_at = time.monotonic()
print(guard.report(), flush=True)
while guard.armed or time.monotonic() - fed_at < 60:
    elapsed = time.monotonic() - fed_at
    print(f"alive {elapsed:.1f} of {counted:g};", flush=True)
    if elapsed > 4:
        guard.leave_armed()  # closes the devices, as the end of the process would
    time.sleep(0.1)
"""
CASES = [
    ("softdog", "held", 5),
    ("softdog", "closed", 10),
    ("i6300esb", "held", 5),
    ("lpc_ich iTCO_wdt", "held", 10),
    ("lpc_ich iTCO_wdt softdog", "held", 5),
]


def measure(machine: Vm, console: Path, modules: str, holding: str) -> tuple[float, float]:
    """Returns the seconds from the last feeding to the reset, and the seconds that HA counts."""
    machine.run("modprobe", "-a", *modules.split())
    machine.run("tee", "/tmp/feeder.py", input=FEEDER)
    machine.shell(f"(sleep 1; {PYTHON} /tmp/feeder.py {holding}) >/dev/console 2>&1 &")
    machine.wait_for_shutdown(600)
    alive, counted = re.findall(r"alive ([\d.]+) of (\d+);", console.read_text(errors="replace"))[-1]
    return float(alive), float(counted)


@pytest.mark.parametrize(("modules", "holding", "expected"), CASES)
def test_the_reset_comes_within_the_counted_time_although_the_feeder_ends_just_before(
    lab_host: None, tmp_path: Path, modules: str, holding: str, expected: int
) -> None:
    with Vm(build(roots_of(Plan(1))["node"], full=True), tmp_path, options=OPTIONS) as machine:
        alive, counted = measure(machine, tmp_path / "console", modules, holding)
    assert counted == expected
    assert counted - 2 < alive < counted + 0.5
