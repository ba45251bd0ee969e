"""Tests on real drivers that a node is reset within the time that HA counts.

The machine's clock counts instructions (``-icount``), so the host's load doesn't change the measured times.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from lab_cluster import roots_of
from lab_tools.vm import PYTHON, Vm, image_of

from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(1200)
OPTIONS = (
    *("-icount", "shift=1", "-global", "ICH9-LPC.noreboot=off", "-device", "i6300esb"),
    *("-device", "ipmi-bmc-sim,id=bmc", "-device", "isa-ipmi-kcs,bmc=bmc"),
)
GUARD = """
import os, socket, sys, time
from pathlib import Path
from types import SimpleNamespace
from kvorum.ha.daemons.guard import Guard
from kvorum.ha.daemons.measurements import Measurements
from kvorum.ha.daemons.watchdog_devices import Devices
from kvorum.ha.fencing.timing import Timing
from kvorum.core.systemd.descriptors import DescriptorStore

def start(store):
    devices = Devices("", Measurements(Path("/tmp")), 5)
    guard = Guard(devices, store, Timing(), Path("/tmp"), time.monotonic, resuming=False)
    guard.disk = SimpleNamespace(problem="", start_if_due=lambda: None, pause=lambda: None)
    return guard

def feed(guard):
    lease = SimpleNamespace(holds=lambda now: True, watchdog=guard.reset_s)
    guard.protect(lease, needed=True, stored_s=guard.reset_s)
"""
FEEDER = """
holder = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)  # its unread messages hold the devices open
holder.bind("/tmp/notify")
guard = start(DescriptorStore("" if sys.argv[1] == "closed" else "/tmp/notify", {}))
counted = guard.reset_s
feed(guard)
fed_at = time.monotonic()
print(guard.report(), flush=True)
while guard.armed or time.monotonic() - fed_at < 60:
    elapsed = time.monotonic() - fed_at
    print(f"alive {elapsed:.1f} of {counted:g};", flush=True)
    if elapsed > 2 and sys.argv[1] == "disk hangs":
        guard.disk.problem = "The disk hangs."
        feed(guard)
    if elapsed > 4:
        guard.leave_armed()  # closes the devices, as the end of the process would
    time.sleep(0.1)
"""
SERVICE = """
from kvorum.core.systemd import notify

guard, fed = start(DescriptorStore.of_service()), Path("/tmp/fed")
notify("READY=1")
if not guard.armed:  # the first run
    feed(guard)
    os.kill(os.getpid(), 9)
if not fed.exists():  # the second run
    feed(guard)
    guard.release()
    time.sleep(12)  # a watchdog that is still armed would fire now
    guard.survey()
    feed(guard)
    print("armed again:", *(driver.identity for driver in guard.armed), flush=True)
    Path("/tmp/new").write_text(f"{time.monotonic()} {guard.reset_s}")
    os.rename("/tmp/new", fed)
time.sleep(600)
"""
OBSERVER = """
import subprocess

while not Path("/tmp/fed").exists():
    time.sleep(0.1)
fed_at, counted = map(float, Path("/tmp/fed").read_text().split())
command = None
while (elapsed := time.monotonic() - fed_at) < 60:
    print(f"alive {elapsed:.1f} of {counted:g};", flush=True)
    if elapsed > 2 and command is None:
        command = subprocess.Popen(["sh", "-c", sys.argv[1] + " && echo the daemon has ended"])
    time.sleep(0.1)
"""
SYSTEMD = f"""
export XDG_RUNTIME_DIR=/run/user/0
units=$XDG_RUNTIME_DIR/systemd/user
mkdir -p /run/systemd/system $units/pve-ha-lrm.service.d
mount -t cgroup2 cgroup /sys/fs/cgroup
cd /usr/lib/systemd/system
cp pve-ha-lrm.service pve-ha-lrm-pre.target $units
printf '[Service]\\nStandardOutput=file:/dev/console\\nExecStart=\\nExecStart={PYTHON} /tmp/service.py\\n' \\
    >$units/pve-ha-lrm.service.d/test.conf
printf '[Unit]\\n%s\\n[Service]\\nExecStart=sleep 600\\n' "$(grep ^Wants=pve-ha pve-cluster.service)" \\
    >$units/pve-cluster.service
/usr/lib/systemd/systemd --user </dev/null >/dev/console 2>&1 &
until systemctl --user start --no-block pve-ha-lrm; do sleep 1; done
"""
"""Runs the package's unit of pve-ha-lrm with another program, under a user's instance of systemd."""
INTEL, BMC = "lpc_ich iTCO_wdt", "ipmi_si ipmi_watchdog"
CASES = [
    ("softdog", "held", 5),
    ("softdog", "closed", 10),
    ("i6300esb", "held", 5),
    (INTEL, "held", 10),
    (f"{INTEL} softdog", "held", 5),
]


@pytest.fixture
def machine(lab_host: None, tmp_path: Path) -> Iterator[Vm]:
    with Vm(image_of(roots_of(Plan(1))["node"], full=True), tmp_path, options=OPTIONS, boot_s=600) as machine:
        yield machine


def measure(machine: Vm, folder: Path, script: str, argument: str) -> tuple[float, float]:
    """Returns the seconds from the last feeding to the reset, and the seconds that HA counts."""
    machine.run("tee", "/tmp/script.py", input=GUARD + script)
    machine.shell(f"(sleep 1; {PYTHON} /tmp/script.py '{argument}') >/dev/console 2>&1 &")
    machine.wait_for_shutdown(600)
    alive, counted = re.findall(r"alive ([\d.]+) of (\d+);", console(folder))[-1]
    return float(alive), float(counted)


def console(folder: Path) -> str:
    return (folder / "console").read_text(errors="replace")


@pytest.mark.parametrize(("modules", "holding", "expected"), CASES)
def test_the_reset_comes_within_the_counted_time_although_the_feeder_ends_just_before(
    machine: Vm, tmp_path: Path, modules: str, holding: str, expected: int
) -> None:
    machine.run("modprobe", "-a", *modules.split())
    alive, counted = measure(machine, tmp_path, FEEDER, holding)
    assert counted == expected
    assert counted - 2 < alive < counted + 0.5


def test_the_watchdog_of_a_bmc_is_used(machine: Vm, tmp_path: Path) -> None:
    machine.run("modprobe", "-a", *BMC.split())
    alive, counted = measure(machine, tmp_path, FEEDER, "held")
    assert 4 < alive < counted == 10


def test_a_softdog_that_never_resets_is_not_counted(machine: Vm, tmp_path: Path) -> None:
    machine.shell("mkdir -p /etc/modprobe.d; echo options softdog soft_noboot=1 >/etc/modprobe.d/test.conf")
    machine.run("modprobe", "-a", *INTEL.split(), "softdog")
    alive, counted = measure(machine, tmp_path, FEEDER, "held")
    assert 8 < alive < counted == 10


def test_the_guard_resets_an_intel_node_at_once_although_sysrq_is_off(machine: Vm, tmp_path: Path) -> None:
    machine.shell(f"modprobe -a {INTEL}; echo 0 >/proc/sys/kernel/sysrq")
    alive, _ = measure(machine, tmp_path, FEEDER, "disk hangs")
    assert 1 < alive < 3


@pytest.mark.parametrize("end", ["kill --kill-whom=main --signal=KILL", "stop"])
def test_systemd_holds_the_watchdogs_beyond_the_daemons_end(machine: Vm, tmp_path: Path, end: str) -> None:
    machine.run("modprobe", "-a", *INTEL.split())
    machine.run("tee", "/tmp/service.py", input=GUARD + SERVICE)
    machine.shell(SYSTEMD, timeout_s=600)
    command = f"XDG_RUNTIME_DIR=/run/user/0 systemctl --user {end} pve-ha-lrm"
    alive, counted = measure(machine, tmp_path, OBSERVER, command)
    assert "armed again: Software Watchdog iTCO_wdt" in console(tmp_path)
    assert "the daemon has ended" in console(tmp_path)
    assert counted == 5
    assert 4 < alive < 5.5
