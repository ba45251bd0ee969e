"""Tests how pve-ha-lrm chooses, arms and feeds watchdogs, on a model of the kernel's watchdog core.

``tests/soak/hardware/test_watchdog.py`` and ``test_watchdog_drivers.py`` test the same on real drivers.
"""

from __future__ import annotations

import array
import asyncio
import errno
import os
import struct
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from kvorum.core.errors import KvorumError
from kvorum.core.systemd.descriptors import DescriptorStore
from kvorum.ha.daemons import (
    early_feeding,
    measurements,
    module_options,
    run_state,
    watchdog,
    watchdog_devices,
)
from kvorum.ha.daemons.early_feeding import EarlyFeeding
from kvorum.ha.daemons.guard import Guard
from kvorum.ha.daemons.measurements import Measurements
from kvorum.ha.daemons.watchdog_devices import Devices
from kvorum.ha.fencing.timing import Timing
from kvorum.ha.fencing.watchdogs import SOFTDOG

Patch = pytest.MonkeyPatch


@dataclass
class Chip:
    """A watchdog driver. ``copies`` counts the descriptors of its one open file."""

    identity: str
    minimum: int = 1
    expiries: int = 1
    options: int = watchdog.MAGIC_CLOSE
    nowayout: bool = False
    timeout: int = 60
    fed_at: float | None = None
    copies: int = 0
    may_release: bool = False
    fails: bool = False


def softdog(**more: Any) -> Chip:
    return Chip(SOFTDOG, **more)


def itco(**more: Any) -> Chip:
    return Chip("iTCO_wdt", minimum=3, expiries=2, **more)


class Machine(DescriptorStore):
    """A kernel with watchdogs, and a systemd that holds their files open."""

    def __init__(self, root: Path) -> None:
        self.root, self.now, self.chips, self.stored = root, 100.0, list[Chip](), dict[str, int]()
        self.sysrq = root / "sysrq"
        super().__init__("unused", self.stored)

    def add(self, *chips: Chip) -> None:
        self.chips += chips
        self._show()

    def start(self, *, configured: str = "", held: bool = True, resuming: bool = False) -> Guard:
        """Start pve-ha-lrm."""
        for descriptor in self.stored.values():
            self.chips[descriptor].copies += 1
        devices = Devices(configured, Measurements(self.root), 5)
        store = self if held else DescriptorStore("", {})
        guard = Guard(devices, store, Timing(), self.root, lambda: self.now, resuming=resuming)
        guard.disk = Mock(problem="")
        return guard

    def kill(self, guard: Guard) -> None:
        for device in guard.armed.values():
            self.close(device.descriptor)

    def lease(self, watchdog_s: float = 5.0) -> Any:
        until = self.now + 5
        return SimpleNamespace(until=until, watchdog=watchdog_s, holds=lambda now: now < until)

    @property
    def reset_at(self) -> float | None:
        armed = [chip.fed_at + chip.timeout * chip.expiries for chip in self.chips if chip.fed_at is not None]
        return min(armed, default=None)

    def keep(self, name: str, descriptor: int) -> None:
        self.stored[name] = descriptor
        self.chips[descriptor].copies += 1

    def forget(self, name: str) -> None:
        if name in self.stored:
            self.close(self.stored.pop(name))

    def open(self, path: str, flags: int) -> int:
        number = int(path[-1])
        if number >= len(self.chips):
            raise OSError(errno.ENOENT, "No such file or directory")
        chip = self.chips[number]
        if chip.copies:
            raise OSError(errno.EBUSY, "Device or resource busy")
        chip.copies = 1
        self._set(chip, self.now if chip.fed_at is None else chip.fed_at)
        return number

    def write(self, descriptor: int, data: bytes) -> None:
        chip = self.chips[descriptor]
        if chip.fails:
            raise OSError(errno.EIO, "Input/output error")
        chip.may_release = data == b"V"
        self._ping(chip)

    def close(self, descriptor: int) -> None:
        chip = self.chips[descriptor]
        chip.copies -= 1
        needs_magic = chip.options & watchdog.MAGIC_CLOSE or chip.identity == "IPMI"
        if not chip.copies and not chip.nowayout and (chip.may_release or not needs_magic):
            self._set(chip, None)
        elif not chip.copies:
            self._ping(chip)

    def ioctl(self, descriptor: int, request: int, argument: array.array[int] | bytearray) -> None:
        chip, number = self.chips[descriptor], request & 0xFF
        if isinstance(argument, bytearray):
            argument[:] = struct.pack("II32s", chip.options, 0, chip.identity.encode())
        elif number == 7:
            argument[0] = chip.timeout
        elif number == 6 and argument[0] < chip.minimum:
            raise OSError(errno.EINVAL, "Invalid argument")
        elif number == 6:
            chip.timeout = argument[0]
            self._ping(chip)
        else:
            self._set(chip, None if argument[0] == 1 else chip.fed_at or self.now)

    def _ping(self, chip: Chip) -> None:
        self._set(chip, None if chip.fed_at is None else self.now)

    def _set(self, chip: Chip, fed_at: float | None) -> None:
        chip.fed_at = fed_at
        self._show()

    def _show(self) -> None:
        for number, chip in enumerate(self.chips):
            folder = self.root / f"class/watchdog/watchdog{number}"
            folder.mkdir(parents=True, exist_ok=True)
            state = "inactive" if chip.fed_at is None else "active"
            values = (chip.identity, state, chip.timeout, int(chip.nowayout))
            for name, value in zip(("identity", "state", "timeout", "nowayout"), values, strict=True):
                (folder / name).write_text(f"{value}\n")


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: Patch) -> Machine:
    machine = Machine(tmp_path)
    calls = SimpleNamespace(
        open=machine.open, write=machine.write, close=machine.close, O_WRONLY=0, O_CLOEXEC=0,
        fstat=lambda descriptor: tmp_path.stat(),
    )  # fmt: skip
    monkeypatch.setattr(watchdog, "os", calls)
    monkeypatch.setattr(watchdog, "fcntl", machine)
    monkeypatch.setattr(watchdog, "is_socket", lambda path: False)
    monkeypatch.setattr(watchdog, "SYSRQ", machine.sysrq)
    monkeypatch.setattr(watchdog_devices, "SYS", tmp_path)
    monkeypatch.setattr(watchdog_devices, "DEV", tmp_path)
    monkeypatch.setattr(module_options, "ROOT", tmp_path)
    monkeypatch.setattr(os, "sync", lambda: None)
    return machine


def test_softdog_beside_an_intel_watchdog_keeps_the_usual_wait(machine: Machine) -> None:
    machine.add(itco(), softdog())
    guard = machine.start()
    assert (guard.reset_s, guard.late_reason, machine.reset_at) == (5, "", None)
    guard.protect(machine.lease(), needed=True, stored_s=0)
    assert [chip.fed_at for chip in machine.chips] == [100, 100]
    assert machine.reset_at == 105
    guard.release()
    assert (machine.reset_at, machine.stored) == (None, {})


@pytest.mark.parametrize(
    ("chip", "held", "reset_s"),
    [
        (itco(), True, 10),
        (Chip("something new"), True, 10),
        (Chip("wdat_wdt", minimum=30), True, 60),
        (Chip("IPMI", options=0), True, 10),
        (softdog(), False, 10),
        (itco(), False, 20),
    ],
)
def test_a_slow_watchdog_is_armed_only_with_a_lease_and_a_record_for_its_time(
    machine: Machine, chip: Chip, held: bool, reset_s: int
) -> None:
    machine.add(chip)
    guard = machine.start(held=held)
    assert guard.reset_s == reset_s
    assert f"{chip.identity} can take {reset_s} s" in guard.late_reason
    guard.protect(machine.lease(), needed=True, stored_s=reset_s)
    guard.protect(machine.lease(reset_s), needed=True, stored_s=0)
    assert machine.reset_at is None
    guard.protect(machine.lease(reset_s), needed=True, stored_s=reset_s)
    assert guard.armed


@pytest.mark.parametrize("held", [True, False])
@pytest.mark.parametrize("chips", [[softdog], [itco], [itco, softdog]])
def test_kills_just_before_the_reset_never_delay_it_beyond_the_counted_time(
    machine: Machine, chips: list[Any], held: bool
) -> None:
    machine.add(*(make() for make in chips))
    guard = machine.start(held=held)
    counted, lease = guard.reset_s, machine.lease(guard.reset_s)
    machine.now = fed_at = lease.until - 0.01
    guard.protect(lease, needed=True, stored_s=counted)
    for _ in range(3):
        assert machine.reset_at is not None
        machine.now = machine.reset_at - 0.01
        machine.kill(guard)
        guard = machine.start(held=held, resuming=True)
        guard.protect(lease, needed=True, stored_s=counted)
        guard.shorten(lease)
    assert machine.reset_at is not None and machine.reset_at <= fed_at + counted


@pytest.mark.parametrize("held", [True, False])
def test_a_restarted_daemon_feeds_and_disarms_what_the_last_one_armed(machine: Machine, held: bool) -> None:
    machine.add(itco(), softdog())
    guard = machine.start(held=held)
    for _ in range(2):
        machine.now += 1
        guard.protect(machine.lease(10), needed=True, stored_s=10)
        assert [chip.fed_at for chip in machine.chips] == [machine.now] * 2
        machine.kill(guard)
        guard = machine.start(held=held, resuming=True)
    guard.release()
    assert machine.reset_at is None


def test_an_inherited_watchdog_that_was_being_disarmed_is_armed_again(machine: Machine) -> None:
    machine.add(softdog())
    guard = machine.start()
    guard.protect(machine.lease(), needed=True, stored_s=0)
    next(iter(guard.armed.values())).close()  # and the process ends before it tells systemd
    machine.start(resuming=True).protect(machine.lease(), needed=True, stored_s=0)
    assert machine.reset_at == 105


def test_short_times_are_ruled_out_before_an_intel_node_needs_its_watchdog(machine: Machine) -> None:
    machine.add(itco())
    assert machine.start().slow_reason == "Its watchdog only resets it after 6 s. Short times need 2 s."


@pytest.mark.parametrize("armed_first", [True, False])
def test_softdog_gives_an_intel_node_short_times(machine: Machine, armed_first: bool) -> None:
    machine.add(itco(), softdog())
    guard = machine.start()
    guard.protect(machine.lease(5 if armed_first else 2), needed=True, stored_s=0)
    guard.shorten(machine.lease())
    assert (guard.slow_reason, guard.reset_s, [chip.timeout for chip in machine.chips]) == ("", 2, [3, 2])


@pytest.mark.parametrize(
    ("chip", "reason"),
    [
        (itco(nowayout=True), "(iTCO_wdt) can't be disarmed (nowayout)"),
        (softdog(nowayout=True), "can't be disarmed (nowayout)"),
        (Chip("iamt_wdt", minimum=120, options=watchdog.ALARM_ONLY), "(iamt_wdt) only raises an alarm"),
        (Chip("plain", options=0), "would stop if pve-ha-lrm were killed"),
        (itco(copies=1, fed_at=99.0), "RuntimeWatchdogSec"),
    ],
)
def test_an_unusable_watchdog_is_named_and_left_alone(machine: Machine, chip: Chip, reason: str) -> None:
    machine.add(chip)
    before, guard = chip.fed_at, machine.start()
    guard.protect(machine.lease(), needed=True, stored_s=0)
    assert reason in guard.report().problem
    machine.add(Chip("i6300ESB timer"))
    guard.protect(machine.lease(), needed=True, stored_s=0)
    assert (guard.report().problem, guard.report().used) == ("", (str(machine.root / "watchdog1"),))
    assert chip.fed_at == before


@pytest.mark.parametrize(
    ("file", "text", "option"),
    [
        ("etc/modprobe.d/a.conf", "options softdog soft_margin=9 soft_noboot=1\n", "soft_noboot=1"),
        ("run/modprobe.d/a.conf", "options\tsoftdog \\\n soft-noboot=0x1\n", "soft_noboot=0x1"),
        ("usr/lib/modprobe.d/a.conf", "options softdog soft_reboot_cmd=warm", "soft_reboot_cmd=warm"),
        ("proc/cmdline", "quiet softdog.soft_noboot=1 ro\n", "soft_noboot=1"),
        ("etc/modprobe.d/a.conf", "options softdog soft_noboot=0 soft_panic=1\n", ""),
        ("etc/modprobe.d/a.conf", "# options softdog soft_noboot=1\noptions other soft_noboot=1\n", ""),
        ("etc/modprobe.d/a.conf.old", "options softdog soft_noboot=1\n", ""),
    ],
)
def test_a_softdog_that_is_told_not_to_reset_at_once_does_not_shorten_the_wait(
    machine: Machine, file: str, text: str, option: str
) -> None:
    (machine.root / file).parent.mkdir(parents=True)
    (machine.root / file).write_text(text)
    machine.add(itco(), softdog())
    guard = machine.start()
    assert guard.reset_s == (10 if option else 5)
    assert option in guard.report().drivers[1].obstacle


@pytest.mark.parametrize(("action", "usable"), [("reset", True), ("power_cycle", True), ("none", False)])
def test_a_bmc_must_be_told_to_stop_the_node(machine: Machine, action: str, usable: bool) -> None:
    (folder := machine.root / "module/ipmi_watchdog/parameters").mkdir(parents=True)
    (folder / "action").write_text(f"{action}\n")
    machine.add(Chip("IPMI", options=0))
    assert bool(machine.start().report().used) == usable


@pytest.mark.parametrize(
    ("name", "used"), [("watchdog", [2, 0]), ("link", [2, 1]), ("watchdog2", [2]), ("watchdog7", [2])]
)
def test_softdog_is_armed_beside_the_configured_device(machine: Machine, name: str, used: list[int]) -> None:
    machine.add(itco(), Chip("i6300ESB timer"), softdog())
    (machine.root / "link").symlink_to("watchdog1")
    guard = machine.start(configured=str(machine.root / name))
    assert [int(path[-1]) for path in guard.report().used] == used


@pytest.mark.parametrize("cause", ["disk", "overdue"])
def test_a_reset_does_not_depend_on_the_driver(machine: Machine, cause: str) -> None:
    machine.add(itco())
    guard, lease = machine.start(), machine.lease(10)
    guard.protect(lease, needed=True, stored_s=10)
    if cause == "disk":
        guard.disk = Mock(problem="The disk hangs.")
    else:
        machine.now = lease.until + 9.9
        guard.protect(lease, needed=True, stored_s=10)
        assert not guard.is_resetting
        machine.now += 1
    guard.protect(lease, needed=True, stored_s=10)
    assert machine.sysrq.read_text() == "b"


def test_a_lease_that_ends_during_a_feeding_resets_the_node(machine: Machine, monkeypatch: Patch) -> None:
    machine.add(softdog())
    guard, lease = machine.start(), machine.lease()
    guard.protect(lease, needed=True, stored_s=0)
    assert not guard.is_resetting
    (device,) = guard.armed.values()
    monkeypatch.setattr(device, "feed", lambda: setattr(machine, "now", lease.until))
    guard.protect(lease, needed=True, stored_s=0)
    assert machine.sysrq.read_text() == "b"


def test_a_watchdog_that_can_not_be_fed_stays_armed_and_is_opened_again(machine: Machine) -> None:
    machine.add(chip := softdog())
    guard = machine.start()
    guard.protect(machine.lease(), needed=True, stored_s=0)
    chip.fails = True
    guard.protect(machine.lease(), needed=True, stored_s=0)
    assert (guard.armed, machine.reset_at) == ({}, 105)
    chip.fails, machine.now = False, 101
    guard.protect(machine.lease(), needed=True, stored_s=0)
    assert machine.reset_at == 106


@pytest.mark.parametrize(("seconds", "counted"), [(4.0, 10), (10.4, 10), (15.0, 17)])
def test_a_measurement_can_only_lengthen_the_counted_time(
    machine: Machine, seconds: float, counted: int
) -> None:
    machine.add(itco())
    (machine.root / measurements.FILE).write_text(f'{{"iTCO_wdt": {{"timeout": 5, "seconds": {seconds}}}}}')
    assert machine.start().reset_s == counted


async def test_a_watchdog_that_fails_its_test_is_not_used(machine: Machine, monkeypatch: Patch) -> None:
    monkeypatch.setattr(measurements, "PATIENCE", 0.01)
    machine.add(itco())
    with pytest.raises(KvorumError, match="has not reset this node"):
        await Measurements(machine.root).measure("watchdog0", 5, lambda: None)
    assert machine.reset_at is None
    assert "did not reset the node" in machine.start().report().problem


@pytest.mark.parametrize("end", [KvorumError("a guest has started"), asyncio.CancelledError()])
async def test_an_interrupted_test_disarms_the_watchdog_and_leaves_no_result(
    machine: Machine, end: BaseException
) -> None:
    machine.add(itco())
    with pytest.raises(type(end)):
        await Measurements(machine.root).measure("watchdog0", 5, Mock(side_effect=[None, None, end]))
    assert (machine.reset_at, Measurements(machine.root).read()) == (None, {})


def crash(
    machine: Machine, clock: Callable[[], float] | None = None, *, is_paused: bool = False
) -> EarlyFeeding:
    """Kills a daemon whose lease ends at 105 s, and returns the early feeding of its next run."""
    machine.add(softdog(), itco())
    guard = machine.start()
    guard.protect(machine.lease(), needed=True, stored_s=0)
    run_state.save_run(machine.root, run_state.Run(1, 1, machine.lease().until, True, 5.0))
    machine.kill(guard)
    return EarlyFeeding(machine.stored, machine.root, lambda: is_paused, clock or (lambda: machine.now))


@pytest.mark.parametrize(
    ("now", "fed_at"), [(101, 101), (104.5, 104.5), (104.9, 100), (105, 100), (200, 100)]
)
def test_a_restarted_daemon_feeds_early_only_within_its_saved_lease(
    machine: Machine, now: float, fed_at: float
) -> None:
    feeding = crash(machine)
    machine.now = now
    feeding.start()
    feeding.stop()
    assert [chip.fed_at for chip in machine.chips] == [fed_at, fed_at]
    assert not machine.sysrq.exists() and len(machine.start().armed) == 2


def test_early_feeding_goes_on_until_the_saved_lease_ends(machine: Machine, monkeypatch: Patch) -> None:
    def clock() -> float:
        machine.now += 0.25
        return machine.now

    monkeypatch.setattr(early_feeding, "INTERVAL_S", 0.001)
    feeding = crash(machine, clock)
    machine.now += 0.25
    feeding.start()
    feeding._thread.join()
    assert machine.reset_at == 104.5 + 5 and not machine.sysrq.exists()


def test_a_pause_during_an_early_feeding_resets_the_node(machine: Machine) -> None:
    assert not crash(machine, iter([104.0, 105.0]).__next__).feed()
    assert machine.sysrq.read_bytes() == b"b"


def test_a_restarted_daemon_feeds_early_without_a_lease_while_the_guests_are_paused(machine: Machine) -> None:
    feeding = crash(machine, is_paused=True)
    machine.now = 104.9
    assert feeding.feed()
    machine.now = 108
    assert feeding.feed() and machine.reset_at == 113 and not machine.sysrq.exists()


def test_nothing_is_fed_early_without_a_saved_lease(machine: Machine) -> None:
    crash(machine)
    (machine.root / run_state.RUN).unlink()
    machine.now += 1
    assert not EarlyFeeding(machine.stored, machine.root, lambda: False, lambda: machine.now).feed()
    assert machine.reset_at == 105
