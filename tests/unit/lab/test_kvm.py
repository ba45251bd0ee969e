"""Tests that the lab reuses a node's KVM probe until the host reboots."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvorum.guests.qemu import accelerator
from kvorum.lab import kvm


@pytest.fixture(autouse=True)
def lab_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("KVORUM_LAB_CACHE", str(tmp_path / "cache"))
    return tmp_path / "cache"


async def node(root: Path, answer: accelerator.Accelerator, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Returns the root of a node whose daemon has stored this probe result."""

    async def probe(binary: str) -> accelerator.Accelerator:
        return answer

    monkeypatch.setattr(accelerator, "probe", probe)
    await accelerator.find("sh", root / "run/kvorum/accelerator.json")
    return root


HANGS = accelerator.Accelerator("tcg", "KVM could not start a guest in 64-bit mode within 3 s")


def test_machines_get_the_kvm_device_until_a_probe_has_run(lab_dir: Path, tmp_path: Path) -> None:
    assert kvm.runs_guests()
    kvm.cache_result(tmp_path)
    assert kvm.runs_guests() and not lab_dir.exists()


async def test_a_nodes_probe_result_holds_until_the_host_reboots(
    lab_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kvm.cache_result(await node(tmp_path / "n1", HANGS, monkeypatch))
    assert not kvm.runs_guests()
    monkeypatch.setattr(kvm, "current_boot_id", lambda: "another boot")
    assert kvm.runs_guests()
    kvm.cache_result(tmp_path / "n1")
    assert not kvm.runs_guests()
    assert [path.name for path in lab_dir.iterdir()] == ["accelerator.json"], "no temporary file remains"


async def test_where_kvm_runs_guests_machines_keep_the_device(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kvm.cache_result(await node(tmp_path / "n1", accelerator.Accelerator("kvm"), monkeypatch))
    assert kvm.runs_guests()


def test_an_answer_that_can_not_be_read_is_none(lab_dir: Path) -> None:
    lab_dir.mkdir()
    (lab_dir / "accelerator.json").write_text("{")
    assert kvm.runs_guests()
