"""Tests the tiny guest that probes whether an accelerator works."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from kvorum.guests.qemu import accelerator
from kvorum.guests.qemu.accelerator import Accelerator

QEMU = "qemu-system-x86_64"
needs_qemu = pytest.mark.skipif(not shutil.which(QEMU), reason="no qemu-system-x86_64 here")


@needs_qemu
async def test_the_guest_reaches_64_bit_mode_under_tcg() -> None:
    assert await accelerator.probe(QEMU, "tcg", 20) == Accelerator("tcg", "")


@needs_qemu
async def test_an_accelerator_whose_guest_hangs_is_unusable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accelerator, "firmware", lambda: b"\xf4" * 0xFFF0 + b"\xeb\xfe" + b"\xf4" * 14)
    result = await accelerator.probe(QEMU, "tcg", 0.5)
    assert "could not start a guest in 64-bit mode" in result.reason


async def test_the_probe_runs_once_per_boot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    probes = []

    async def probe(binary: str) -> Accelerator:
        probes.append(binary)
        return Accelerator("kvm")

    monkeypatch.setattr(accelerator, "probe", probe)
    for _ in range(2):
        assert await accelerator.find("qemu", tmp_path / "run" / "a.json") == Accelerator("kvm")
    monkeypatch.setattr(accelerator, "_boot_and_binary", lambda binary: ("another boot", ""))
    await accelerator.find("qemu", tmp_path / "run" / "a.json")
    assert len(probes) == 2


@pytest.mark.skipif(os.getuid() != 0, reason="needs root, to become somebody else")
def test_a_folder_that_may_not_be_searched_does_not_stop_the_search(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    closed = tmp_path / "closed"
    closed.mkdir(mode=0o700)
    monkeypatch.setenv("PATH", f"{closed}:/usr/bin:/bin")
    child = os.fork()
    if child == 0:
        try:
            os.setgroups([])
            os.setuid(65534)
            _, binary = accelerator._boot_and_binary("sh")
            os._exit(0 if binary.startswith(("/usr/bin/sh:", "/bin/sh:")) else 1)
        finally:
            os._exit(2)
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0


@pytest.mark.parametrize(
    ("emulated", "expected"),
    [('echo > "$0.turn"; exec sleep 60', "kvm"), ("exit 85", "tcg")],
    ids=["the node is busy", "KVM hangs"],
)
async def test_a_late_guest_counts_against_kvm_only_if_emulation_is_faster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, emulated: str, expected: str
) -> None:
    qemu = tmp_path / "qemu"
    os.mkfifo(tmp_path / "qemu.turn")
    qemu.write_text(f'#!/bin/sh\ncase "$4" in kvm) read _ < "$0.turn"; exit 85;; *) {emulated};; esac\n')
    qemu.chmod(0o755)
    monkeypatch.setattr(os, "access", lambda path, mode: True)
    assert (await accelerator.probe(str(qemu), "kvm", 0.01)).name == expected
