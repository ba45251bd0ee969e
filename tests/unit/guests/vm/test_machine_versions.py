"""Tests which version of its machine type a guest gets."""

from __future__ import annotations

from dataclasses import replace

import pytest
from command_lines import FACTS

from kvorum.core.guest_errors import GuestConfigError
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.machine.commandline import machine_type, machine_warning
from kvorum.guests.vm.machine.machine_versions import common_types, pin

QEMU = replace(FACTS, machine_types=frozenset(FACTS.machines.values()) | {"pc-q35-7.2"})
TYPES = ["pc-q35-10.0", "pc-i440fx-10.0", "pc-q35-9.2"]


@pytest.mark.parametrize(
    ("text", "type", "command"),
    [
        ("q35", "pc-q35-10.0", ""),
        ("pc-q35-7.2+pve1", "pc-q35-7.2", ""),
        ("pc-q35-10.0+pve1", "pc-q35-10.0", ""),
        ("pc-q35-10.1,viommu=intel", "pc-q35-10.0", "pc-q35-10.0,viommu=intel"),
        ("pc-i440fx-11.0+pve0", "pc-i440fx-10.0", "pc-i440fx-10.0"),
    ],
)
def test_only_a_newer_version_is_replaced_with_a_warning(text: str, type: str, command: str) -> None:
    config = VmConfig.parse(100, f"machine: {text}\n")
    assert machine_type(config, QEMU) == type
    assert machine_warning(config, QEMU).partition("qm set 100 --machine ")[2].rstrip("'") == command


def test_a_dropped_version_is_refused_and_memory_needs_exactly_its_own() -> None:
    config = VmConfig.parse(100, "machine: pc-q35-2.4,viommu=intel\n")
    with pytest.raises(GuestConfigError, match=r"run 'qm set 100 --machine pc-q35-10\.0,viommu=intel'"):
        machine_type(config, QEMU)
    assert machine_type(config, QEMU, "pc-q35-7.2") == "pc-q35-7.2"
    with pytest.raises(GuestConfigError, match=r"memory comes from the machine type 'pc-q35-10\.1'"):
        machine_type(config, QEMU, "pc-q35-10.1")


@pytest.mark.parametrize(
    ("others", "version"),
    [
        ([], "10.2"),
        (["pc-i440fx-11.0"], "10.2"),
        (["pc-i440fx-11.0", "pc-i440fx-9.2"], "9.2"),
        ([""], "10.0"),
    ],
)
def test_the_oldest_qemu_of_the_cluster_limits_the_version(others: list[str], version: str) -> None:
    own = ["microvm", "pc-q35-9.2", "pc-q35-10.2", "pc-q35-10.0"]
    assert common_types(own, others)[0] == f"pc-q35-{version}"


@pytest.mark.parametrize(
    ("before", "changes", "machine"),
    [
        ("", {"ostype": "win11"}, "pc-i440fx-10.0"),
        ("", {"ostype": "wxp", "machine": "q35,viommu=intel"}, "pc-q35-10.0,viommu=intel"),
        ("", {"ostype": "win11", "machine": "pc-q35-9.2"}, None),
        ("", {"ostype": "l26", "machine": "q35"}, None),
        ("machine: q35", {"ostype": "win10"}, "pc-q35-10.0"),
        ("ostype: win10\nmachine: q35", {"ostype": "win10", "machine": "q35", "memory": "64"}, None),
        ("ostype: win10\nmachine: pc-q35-7.2", {"machine": "q35"}, "pc-q35-7.2"),
        ("ostype: win10\nmachine: pc-q35-7.2", {"ostype": "win11"}, None),
        ("ostype: win10\nmachine: pc-q35-7.2", {"machine": ""}, "pc-i440fx-10.0"),
        ("ostype: win10", {"ostype": ""}, None),
    ],
)
def test_windows_gets_a_version_and_keeps_it(
    before: str, changes: dict[str, str], machine: str | None
) -> None:
    delete = [key for key, value in changes.items() if not value]
    changes = {key: value for key, value in changes.items() if value}
    assert pin(VmConfig.parse(100, before), changes, delete, TYPES).get("machine") == machine
