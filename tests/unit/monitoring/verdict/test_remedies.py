"""Tests that each gap of a verdict has a command, and that the command exists."""

from __future__ import annotations

import json
import re
from importlib import resources

import pytest

from kvorum.monitoring.verdict.codes import Code, Level
from kvorum.monitoring.verdict.remedies import remedies
from kvorum.monitoring.verdict.wording import brief, paragraph

GAPS = [code for code in Code if code.declared.level is Level.GAP or "is a gap" in code.declared.meaning]
BESIDE = Code.BACKUP_BESIDE_DISK
COMMANDS = json.loads(resources.files("kvorum.cli").joinpath("commands.json").read_text())["commands"]


@pytest.mark.parametrize("type", ["qemu", "lxc"])
@pytest.mark.parametrize("code", GAPS)
def test_each_gap_has_a_command(code: Code, type: str) -> None:
    finding = {"code": code.value, "level": "gap", "job": "night", "names": ["mp0 (/data)", "mp1 (/srv)"]}
    row = {"vmid": 100, "type": type, "backup": [], "replica": [], "ha": [], code.declared.part: [finding]}
    found = remedies([row | {"excluded": {"mp0": "local:100/a.raw,mp=/data,backup=0"}}])
    commands = [command for text in found for command in re.findall("'(.*?)'", text)]
    assert commands
    for command in commands:
        assert command.startswith("pvesh ") or any(f"{command} ".startswith(f"{name} ") for name in COMMANDS)


def guest(type: str = "qemu", **parts: object) -> dict[str, object]:
    row = {"vmid": 100, "name": "", "node": "n1", "type": type, "level": "gap"}
    return row | {"backup": [], "replica": [], "ha": []} | parts


def gap(code: Code, **values: object) -> dict[str, object]:
    return {"code": code.value, "level": "gap", **values}


@pytest.mark.parametrize(("type", "key"), [("qemu", "scsi1"), ("lxc", "mp0")])
def test_a_disks_second_command_does_not_undo_the_first(type: str, key: str) -> None:
    row = guest(
        type,
        backup=[gap(Code.BACKUP_LEAVES_OUT, names=[key])],
        replica=[gap(Code.REPLICA_LEAVES_OUT, names=[key])],
        excluded={key: "local:100/a.raw,backup=0,replicate=0"},
    )
    first, second = remedies([row])
    assert "a.raw,replicate=0,backup=1'" in first and "a.raw,backup=1,replicate=1'" in second
    assert ("pct reboot 100" in second) == (type == "lxc")


def test_backups_beside_the_disks_get_a_command_for_their_job() -> None:
    def beside(job: str, **parts: object) -> dict[str, object]:
        return guest(
            backup=[{"code": "backup-ok", "level": "fine", "node": "n1"}, gap(BESIDE, job=job)], **parts
        )

    in_cluster = {"replica": [{"code": "replica-none", "level": "note"}]}
    assert remedies([beside("a", **in_cluster), beside("b", **in_cluster)]) == [
        f"'pvesh set /cluster/backup/{job} --second-node auto'" for job in "ab"
    ]
    assert remedies([beside("a")]) == ["'pvesh set /cluster/backup/a --second-storage STORAGE'"]
    assert remedies([guest(backup=[gap(BESIDE)])]) == ["'pvecm protect 100'"]


def test_a_pipe_gets_the_commands_too() -> None:
    row = guest(backup=[gap(Code.BACKUP_PENDING, job="night")])
    assert all("Run 'pvecm backup-job run night'." in text for text in (brief([row]), paragraph(row)))


def test_guests_with_the_same_gap_get_each_of_their_jobs_once() -> None:
    rows = [guest(backup=[gap(Code.BACKUP_PENDING, job=job)]) for job in "aab"]
    assert remedies(rows) == ["'pvecm backup-job run a'", "'pvecm backup-job run b'"]
