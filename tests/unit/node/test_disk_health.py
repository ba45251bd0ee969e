"""Tests the health of disks, on what smartctl 7.4 printed for QEMU's disks. The faults are edited in."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import pytest
from driven_clock import elapse

from kvorum.core.errors import ParameterError
from kvorum.node.disks import health, inventory, smart, zpool
from kvorum.node.disks.health import Health
from kvorum.node.disks.tools import Hangs, Missing, Tools

DISK = {"devpath": "/dev/sda", "serial": "S1", "model": "Example"}


def captured(kind: str) -> Any:
    return json.loads(Path(__file__).with_name("smartctl_of_qemu.json").read_text())[kind]


class Smartctl(Tools):
    answer: Any = None

    async def run(self, *command: str, **options: Any) -> str:
        assert "standby" in command
        if isinstance(self.answer, Exception):
            raise self.answer
        return json.dumps(self.answer)


async def codes(folder: Path, answer: Any) -> list[str]:
    tools = Smartctl()
    tools.answer = answer
    return [problem.code for problem in await Health(tools, folder / "sectors").disk_problems("n1")]


@pytest.fixture(autouse=True)
def one_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(inventory, "disks", lambda: [DISK])


@pytest.mark.parametrize(
    ("kind", "health"), [("ata", "PASSED"), ("nvme", "PASSED"), ("scsi", "UNKNOWN"), ("virtio", "UNKNOWN")]
)
async def test_a_sound_disk_has_no_problem(tmp_path: Path, kind: str, health: str) -> None:
    assert smart.parse(json.dumps(captured(kind))).health == health
    assert await codes(tmp_path, captured(kind)) == []


@pytest.mark.parametrize(("key", "code"), [("critical_warning", "damaged"), ("percentage_used", "worn")])
async def test_an_nvme_disk_warns(tmp_path: Path, key: str, code: str) -> None:
    answer = captured("nvme")
    answer["nvme_smart_health_information_log"][key] = 95
    assert await codes(tmp_path, answer) == [f"disk-{code}"]


async def test_reallocated_sectors_count_once_they_grow_also_across_restarts(tmp_path: Path) -> None:
    answer = captured("ata")
    (row,) = [row for row in answer["ata_smart_attributes"]["table"] if row["id"] == 5]
    for count, expected in (("8", []), ("8", []), ("9", ["disk-damaged"]), ("9", ["disk-damaged"])):
        row["raw"]["string"] = count
        assert await codes(tmp_path, answer) == expected


async def test_a_failed_disk_a_silent_disk_and_a_missing_smartctl_are_reported(tmp_path: Path) -> None:
    assert await codes(tmp_path, captured("ata") | {"smart_status": {"passed": False}}) == ["disk-failing"]
    assert await codes(tmp_path, Hangs("hangs")) == ["disk-silent"]
    assert await codes(tmp_path, Missing("missing")) == ["disk-health-unknown"]


@pytest.mark.parametrize(
    ("message", "is_asleep"),
    [
        ("Device is in STANDBY mode, exit(2)", True),
        ("Device is in STANDBY (OS) mode, exit(2)", True),
        ("Device is in STANDBY BY TIMER mode, exit(2)", True),
        ("Device is in SLEEP mode, exit(2)", False),
        ("Read Device Identity failed: Input/output error", False),
        ("Smartctl open device: /dev/sda failed: No such device", False),
    ],
)
async def test_only_a_sleeping_disk_keeps_its_last_report(
    tmp_path: Path, message: str, is_asleep: bool
) -> None:
    tools, mute = Smartctl(), {"smartctl": {"messages": [{"string": message}], "exit_status": 2}}
    watcher = Health(tools, tmp_path / "sectors")

    async def after(answer: Any) -> tuple[str, list[str]]:
        tools.answer = answer
        await elapse(health.SMART_EVERY_S)
        problems = await watcher.disk_problems("n1")
        return (await watcher.read(DISK, wake=False)).health, [problem.code for problem in problems]

    assert await after(mute) == ("UNKNOWN", [])  # it may have no SMART at all
    assert await after(captured("ata")) == ("PASSED", [])
    for _ in range(2):
        assert await after(mute) == (("PASSED", []) if is_asleep else ("UNKNOWN", ["disk-silent"]))
    assert await after(captured("ata")) == ("PASSED", [])


async def test_a_program_that_hangs_is_given_up() -> None:
    with pytest.raises(Hangs):
        await Tools().run(sys.executable, "-c", "import signal; signal.pause()", deadline_s=0.1)


def test_draid_gets_its_groups_and_enough_disks() -> None:
    assert zpool.layout("draid", "abc") == ["draid", "a", "b", "c"]
    assert zpool.layout("draid2", "abcdef", "spares=1,data=3")[0] == "draid2:3d:1s"
    for level, config in (
        ("draid2", "data=4,spares=1"),
        ("draid", "data=0,spares=0"),
        ("raidz", "data=2,spares=0"),
    ):
        with pytest.raises(ParameterError):
            zpool.layout(level, "abcdef", config)


def test_raid10_pairs_its_disks() -> None:
    assert zpool.layout("raid10", "abcd") == ["mirror", "a", "b", "mirror", "c", "d"]
    with pytest.raises(ParameterError):
        zpool.layout("raid10", "abcde")
