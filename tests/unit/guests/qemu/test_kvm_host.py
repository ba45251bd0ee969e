"""Tests the checks of the host's processor, KVM module and /dev/kvm, on a host that is made of files."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvorum.devtools.lab import kvm
from kvorum.guests.qemu import kvm_host


class Host:
    """A host with an AMD processor and no KVM module. Its modprobe and udevadm are shell scripts."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.root, self.device = root, root / "kvm"
        for name, file in (("DEVICE", "kvm"), ("_CPUINFO", "cpuinfo"), ("_MODULES", "."), ("_UDEV", "udev")):
            monkeypatch.setattr(kvm_host, name, root / file)
        monkeypatch.setenv("PATH", f"{root}:/usr/bin:/bin")
        self.set_flags("fpu svm")
        self.set_program("modprobe", "")
        self.set_program("udevadm", "")

    def set_flags(self, flags: str) -> None:
        (self.root / "cpuinfo").write_text(f"processor\t: 0\nflags\t\t: {flags}\nvmx flags\t: ept\n")

    def set_program(self, name: str, script: str) -> None:
        (self.root / name).write_text(f'#!/bin/sh\ncd {self.root}\necho {name} "$@" >> calls\n{script}\n')
        (self.root / name).chmod(0o755)

    def calls(self) -> list[str]:
        return (self.root / "calls").read_text().splitlines() if (self.root / "calls").exists() else []


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    return Host(tmp_path, monkeypatch)


async def obstacle_text() -> str:
    obstacle = await kvm_host.prepare()
    return str(obstacle) if obstacle else ""


@pytest.mark.parametrize(
    ("flags", "remedy"), [("fpu svm_lock", "firmware"), ("fpu hypervisor", "nested virtualization")]
)
async def test_a_device_without_the_processors_virtualization_is_not_used(
    host: Host, flags: str, remedy: str
) -> None:
    host.set_flags(flags)
    host.device.touch()
    assert remedy in await obstacle_text()
    assert not kvm.runs_guests() and host.calls() == []


async def test_the_module_kvm_pvm_is_not_used_on_any_processor(host: Host) -> None:
    assert kvm.runs_guests()
    (host.root / "kvm_pvm").mkdir()
    assert "'modprobe -r kvm_pvm', then 'modprobe kvm_amd'" in await obstacle_text()
    assert not kvm.runs_guests()


@pytest.mark.parametrize(("flag", "module"), [("svm", "kvm_amd"), ("vmx", "kvm_intel")])
async def test_the_module_is_loaded_if_udev_is_late(host: Host, flag: str, module: str) -> None:
    host.set_flags(flag)
    host.set_program("modprobe", "touch kvm; chmod 666 kvm")
    assert [await obstacle_text(), await obstacle_text()] == ["", ""]
    assert host.calls() == [f"modprobe --use-blacklist {module}"]


@pytest.mark.parametrize(
    ("script", "text"),
    [
        ("", "kvm_amd is not loaded; run 'modprobe kvm_amd'"),
        ("echo Operation not supported >&2; exit 1", "can't be loaded (Operation not supported)"),
        ("mkdir kvm_amd; touch kvm_amd/initstate", "let the host pass the device"),
    ],
)
async def test_a_missing_device_is_explained(host: Host, script: str, text: str) -> None:
    host.set_program("modprobe", script)
    assert text in await obstacle_text()
