import json
import stat
from dataclasses import replace
from pathlib import Path

import pytest

from kvorum.api.access import audit as module
from kvorum.api.access.audit import AuditLog
from kvorum.api.declaration import NOBODY, Identity

JOE = Identity("joe@pve", token="ci", address="192.0.2.7")


def note(log: AuditLog, **parameters: str) -> None:
    log.note(JOE, "POST", "/nodes/n1/qemu", parameters, 200, "UPID:n1:0:0:0:qmcreate:100:joe@pve!ci:")


def test_a_line_has_user_address_action_and_task(tmp_path: Path) -> None:
    log = AuditLog(tmp_path / "log" / "audit.log", lambda: 1_800_000_000.25)
    note(log, vmid="100", cipassword="hunter2", name="x" * 1000)
    (line,) = (tmp_path / "log" / "audit.log").read_text().splitlines()
    entry = json.loads(line)
    assert entry == {
        "time": "2027-01-15T08:00:00.250Z",
        "user": "joe@pve!ci",
        "address": "192.0.2.7",
        "method": "POST",
        "path": "/nodes/n1/qemu",
        "parameters": {"vmid": "100", "cipassword": None, "name": "x" * 256},
        "status": 200,
        "task": "UPID:n1:0:0:0:qmcreate:100:joe@pve!ci:",
    }
    assert stat.S_IMODE((tmp_path / "log" / "audit.log").stat().st_mode) & 0o007 == 0


def test_a_line_end_in_a_value_makes_no_second_line(tmp_path: Path) -> None:
    log = AuditLog(tmp_path / "audit.log")
    note(log, vmid='100\n{"user": "root@pam"}', **{"odd\nname": "x"})
    assert len((tmp_path / "audit.log").read_text().splitlines()) == 1


def test_it_is_moved_away_when_large_and_a_bounded_number_is_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "ROTATE_AT_BYTES", 1000)
    log = AuditLog(tmp_path / "audit.log")
    for number in range(50):
        note(log, vmid=str(100 + number))
    names = sorted(path.name for path in tmp_path.iterdir())
    assert set(names) - {"audit.log"} == {f"audit.log.{n}" for n in range(1, module.ROTATED_FILES + 1)}
    assert "149" in "".join((tmp_path / n).read_text() for n in ("audit.log.1", *names[:1]))


def test_an_unwritable_file_is_reported_and_blocks_nothing(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "elsewhere").write_text("")
    (tmp_path / "audit.log").symlink_to(tmp_path / "elsewhere")
    note(AuditLog(tmp_path / "audit.log"), vmid="100")
    assert "to the audit log" in caplog.text
    assert (tmp_path / "elsewhere").read_text() == "", "a link that somebody put there is not followed"


class Now:
    now = 1_800_000_000.0

    def __call__(self) -> float:
        return self.now


def test_strangers_can_not_push_the_log_out(tmp_path: Path) -> None:
    clock = Now()
    log = AuditLog(tmp_path / "audit.log", clock)

    def fail(address: str, status: int = 401) -> None:
        log.note(
            replace(NOBODY, address=address), "POST", "/access/ticket", {"username": "a@pve"}, status, "no"
        )

    def entries() -> list[dict[str, object]]:
        return [json.loads(line) for line in (tmp_path / "audit.log").read_text().splitlines()]

    for number in range(500):
        fail("192.0.2.1")
        fail(f"2001:db8::{number:x}")
    assert [entry["address"] for entry in entries()] == ["192.0.2.1", "2001:db8::0"]
    fail("192.0.2.1", 200)
    assert entries()[-1]["status"] == 200, "a successful login is always logged"
    clock.now += module.ANONYMOUS_LOG_INTERVAL_S
    fail("192.0.2.1")
    assert entries()[-1]["more"] == 499
    before = len(entries())
    for number in range(3 * module.MAX_ANONYMOUS_NETWORKS):
        fail(f"198.51.{number >> 8}.{number & 255}")
    assert len(entries()) <= before + module.MAX_ANONYMOUS_NETWORKS + 1


def test_a_line_has_a_bounded_length(tmp_path: Path) -> None:
    log = AuditLog(tmp_path / "audit.log")
    note(log, **{f"name{number}" if number else "name": "x" * 1000 for number in range(200)})
    note(log, **dict.fromkeys(sorted(module.LOGGED_PARAMETERS), "\0" * 1000))
    for line in (tmp_path / "audit.log").read_text().splitlines():
        assert len(line) < module.MAX_LINE_BYTES
        assert len(json.loads(line)["parameters"]) <= module.MAX_PARAMETERS
