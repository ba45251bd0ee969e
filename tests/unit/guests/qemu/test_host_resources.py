"""Tests the requests to systemd for a guest's resources on an installed node."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, cast

import pytest
from dbus_fast import Message

from kvorum.core.systemd import Systemd
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu import host_resources as launchers
from kvorum.guests.qemu.host_resources import PlainHostResources, SystemHostResources
from kvorum.guests.qemu.runtime import LONGEST_OUTPUT_BYTES, RunFiles


class Recorded(Systemd):
    """Records the D-Bus calls instead of sending them, after checking their format."""

    def __init__(self) -> None:
        super().__init__()
        self.sent: list[tuple[str, list[Any]]] = []

    async def reset_failed(self, unit: str) -> None:
        return

    async def _call_manager(self, member: str, signature: str = "", body: Sequence[object] = ()) -> list[Any]:
        message = Message(
            destination="org.freedesktop.systemd1", path="/org/freedesktop/systemd1",
            interface="org.freedesktop.systemd1.Manager", member=member, signature=signature, body=list(body),
        )  # fmt: skip
        message._marshall(False)
        self.sent.append((member, list(body)))
        return []

    async def _run_job(
        self, unit: str, member: str, signature: str, body: Sequence[object], timeout: float
    ) -> None:
        await self._call_manager(member, signature, body)


def properties(values: object) -> Mapping[str, object]:
    return {key: variant.value for key, variant in cast("list[tuple[str, Any]]", values)}


async def test_qemu_and_swtpm_go_into_one_scope_with_the_guests_limits() -> None:
    systemd = Recorded()
    resources = SystemHostResources(systemd)
    await resources.move_to_scope(VmConfig.parse(100, "name: web\ncpulimit: 1.5\ncpuunits: 20000\n"), [7, 8])
    (member, body) = systemd.sent.pop()
    assert (member, body[0]) == ("StartTransientUnit", "100.scope")
    scope = properties(body[2])
    assert (scope["PIDs"], scope["Slice"], scope["Description"]) == ([7, 8], "qemu.slice", "VM 100 (web)")
    assert (scope["CPUQuotaPerSecUSec"], scope["CPUWeight"]) == (1_500_000, 10_000)


async def test_a_guest_without_limits_has_a_scope_that_ends_after_the_hosts_guests_went_down() -> None:
    systemd = Recorded()
    await SystemHostResources(systemd).move_to_scope(VmConfig.parse(100, "name: web\n"), [7])
    scope = properties(systemd.sent[0][1][2])
    assert scope.keys() == {"PIDs", "Description", "Slice", "CollectMode", "Before"}
    assert scope["Before"] == ["pve-guests.service"]


async def test_a_backup_gets_less_processor_time_than_a_guest() -> None:
    systemd = Recorded()
    await SystemHostResources(systemd).lower_priority(7, "backup")
    (member, body) = systemd.sent.pop()
    assert (member, body[0]) == ("StartTransientUnit", "kvorum-backup-7.scope")
    scope = properties(body[2])
    assert (scope["PIDs"], scope["Slice"], scope["CPUWeight"]) == ([7], "qemu.slice", 10)


async def test_limits_are_changed_and_removed_while_the_guest_runs() -> None:
    systemd = Recorded()
    resources = SystemHostResources(systemd)
    await resources.limit(VmConfig.parse(100, "cpulimit: 0.5\n"))
    await resources.limit(VmConfig.parse(100, ""))
    changed = [(body[0], body[1], properties(body[2])) for _, body in systemd.sent]
    assert changed == [
        ("100.scope", True, {"CPUQuotaPerSecUSec": 500_000, "CPUWeight": 100}),
        ("100.scope", True, {"CPUQuotaPerSecUSec": 2**64 - 1, "CPUWeight": 100}),
    ]


def test_a_limit_that_the_hosts_cgroups_do_not_support_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "cgroup.controllers").write_text("memory pids\n")
    controllers = launchers._controllers(tmp_path)
    assert controllers == {"memory", "pids"}
    monkeypatch.setattr(launchers, "_controllers", lambda: controllers)
    system, limited = SystemHostResources(Recorded()), VmConfig.parse(100, "cpulimit: 1\ncpuunits: 5\n")
    assert system.unenforced_limits_warning(limited) == (
        "cpulimit and cpuunits can't be enforced: the host's control groups have no 'cpu' controller"
    )
    assert system.unenforced_limits_warning(VmConfig.parse(100, "cores: 1\n")) == ""
    assert (
        PlainHostResources().unenforced_limits_warning(limited)
        == "cpulimit and cpuunits need a node with systemd"
    )
    monkeypatch.setattr(launchers, "_controllers", lambda: controllers | {"cpu"})
    assert system.unenforced_limits_warning(limited) == ""


def test_version_1_cgroups_are_detected_by_their_folders(tmp_path: Path) -> None:
    (tmp_path / "cpu").mkdir()
    assert launchers._controllers(tmp_path) == {"cpu"}
    assert launchers._controllers(tmp_path / "nowhere") == frozenset()


def test_excessive_qemu_output_is_truncated_while_it_is_written(tmp_path: Path) -> None:
    files = RunFiles(tmp_path)
    log = files.path(100, "log")
    with log.open("ab") as output:
        for number in range(3):
            output.write(b"x" * (LONGEST_OUTPUT_BYTES + 4096) + b"\nlast words %d\n" % number)
            output.flush()
            files.shorten_output()
            assert log.stat().st_size < 8192
            assert log.read_text().endswith(f"last words {number}\n")
        output.write(b"more\n")
    assert log.read_text().endswith("last words 2\nmore\n")
    RunFiles(tmp_path / "missing").shorten_output()


def test_a_running_qemu_is_found_by_its_own_id_however_large(monkeypatch: pytest.MonkeyPatch) -> None:
    pids = {100: 7, 100 + launchers.UID_COUNT: 8, 999_999_999: 9, 101: 10}
    groups = {pid: f"0::/qemu.slice/{vmid}.scope\n" for vmid, pid in pids.items()}
    groups[10] = "0::/system.slice/pvedaemon.service\n"
    uids = {pid: launchers.guest_uid(vmid) for vmid, pid in pids.items()}
    monkeypatch.setattr(launchers, "find_by_uid_range", lambda *_: uids)
    monkeypatch.setattr(launchers, "control_groups", groups.get)
    assert SystemHostResources(Recorded()).qemu_pids() == pids
