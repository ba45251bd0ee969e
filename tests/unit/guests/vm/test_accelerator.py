"""Tests the tiny guest that probes whether an accelerator works."""

from __future__ import annotations

import asyncio
import json
import os
import struct
from pathlib import Path

import pytest
from skips import needs_qemu

from kvorum.core.findings import Finding
from kvorum.guests.model.processor import Processor
from kvorum.guests.qemu import kvm_host
from kvorum.guests.vm.machine import accelerator
from kvorum.guests.vm.machine.accelerator import Accelerator, KvmTest

QEMU = "qemu-system-x86_64"


@needs_qemu
async def test_the_guest_reaches_64_bit_mode_under_tcg() -> None:
    assert await accelerator.probe(QEMU, "tcg", 20) == Accelerator("tcg", "")


@needs_qemu
async def test_an_accelerator_whose_guest_hangs_is_unusable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(accelerator, "firmware", lambda: b"\xf4" * 0xFFF0 + b"\xeb\xfe" + b"\xf4" * 14)
    result = await accelerator.probe(QEMU, "tcg", 0.5)
    assert "could not start a guest in 64-bit mode" in result.reason


def test_loading_a_segment_needs_no_write_to_the_firmware() -> None:
    image = accelerator.firmware()
    limit, base = struct.unpack_from("<HI", image, 0x60)
    table = image[base - 0xF0000 :][: limit + 1]
    assert [access & 1 for access in table[13::8]] == [1, 1, 1], "the accessed bit of each descriptor"


KVM = Accelerator("kvm", processor=Processor(frozenset({"avx2"}), 39))
HANGS = Accelerator("tcg", "hangs", "look")


class Host:
    """A host whose checks and test guest give prepared results."""

    def __init__(self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.obstacle: Finding | None = None
        self.result = KVM
        self.deadlines: list[float] = []
        self.cache = tmp_path / "run" / "a.json"
        monkeypatch.setattr(accelerator, "probe", self._probe)
        monkeypatch.setattr(accelerator, "_with_processor", self._with_processor)
        monkeypatch.setattr(kvm_host, "prepare", self._prepare)

    async def _with_processor(self, binary: str) -> Accelerator:
        return KVM

    async def _prepare(self, *, load_module: bool) -> Finding | None:
        return self.obstacle

    async def _probe(self, binary: str, name: str, deadline_s: float) -> Accelerator:
        self.deadlines.append(deadline_s)
        return self.result

    def daemon(self) -> KvmTest:
        return KvmTest("qemu", self.cache)


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    return Host(tmp_path, monkeypatch)


async def test_a_success_holds_until_the_host_reboots(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    assert [await host.daemon().find() for _ in range(2)] == [KVM, KVM]
    assert len(host.deadlines) == 1
    monkeypatch.setattr(accelerator, "_boot_and_binary", lambda binary: ("another boot", ""))
    await host.daemon().find()
    assert len(host.deadlines) == 2
    monkeypatch.setattr(kvm_host, "device_identity", lambda: "the module was loaded again")
    await host.daemon().find()
    assert len(host.deadlines) == 3


async def test_a_failure_is_never_remembered_and_its_repetition_is_short(host: Host) -> None:
    daemon, host.result = host.daemon(), HANGS
    assert await daemon.find() == HANGS
    host.result = KVM
    assert await daemon.find() == KVM
    assert host.deadlines == [accelerator.DEADLINE_S, accelerator.REPEAT_DEADLINE_S]


async def test_a_failure_that_an_older_version_cached_is_ignored(host: Host) -> None:
    boot, binary = accelerator._boot_and_binary("qemu")
    host.cache.parent.mkdir()
    result = {"name": "tcg", "reason": "KVM could not start a guest in 64-bit mode within 3 s"}
    host.cache.write_text(json.dumps({"boot": boot, "binary": binary, "result": result}))
    assert await host.daemon().find() == KVM


async def test_an_obstacle_counts_only_while_it_lasts_and_starts_no_test_guest(host: Host) -> None:
    daemon, missing = host.daemon(), Finding("", "no module", "load it")
    host.obstacle = missing
    assert (await daemon.find(), host.deadlines) == (Accelerator("tcg", "no module", "load it"), [])
    host.obstacle = None
    assert await daemon.find() == KVM
    host.obstacle = missing
    assert (await daemon.find()).name == "tcg", "a cached success does not outlast the module"


async def test_guests_that_start_together_share_one_failing_test(host: Host) -> None:
    daemon, host.result = host.daemon(), HANGS
    assert await asyncio.gather(*(daemon.find() for _ in range(20))) == [HANGS] * 20
    assert len(host.deadlines) == 1


@pytest.mark.parametrize(
    ("emulated", "expected"),
    [('echo > "$0.turn"; exec sleep 60', "kvm"), ("exit 85", "tcg")],
    ids=["the node is busy", "KVM hangs"],
)
async def test_a_late_guest_counts_against_kvm_only_if_emulation_is_faster(
    tmp_path: Path, emulated: str, expected: str
) -> None:
    qemu = tmp_path / "qemu"
    os.mkfifo(tmp_path / "qemu.turn")
    qemu.write_text(f'#!/bin/sh\ncase "$4" in kvm) read _ < "$0.turn"; exit 85;; *) {emulated};; esac\n')
    qemu.chmod(0o755)
    assert (await accelerator.probe(str(qemu), "kvm", 0.01)).name == expected
