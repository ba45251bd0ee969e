"""Tests that the builds of VM images don't disturb each other."""

from __future__ import annotations

import fcntl
from pathlib import Path

import pytest
from lab_tools import vm, vm_image


def test_the_shared_apt_is_locked_before_its_sources_are_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def lock_as_another_build(directory: Path, components: str) -> None:
        with (directory / "lock").open("w") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        pytest.fail("another build could use this apt at the same time")

    monkeypatch.setenv("KVORUM_LAB_CACHE", str(tmp_path))
    monkeypatch.setattr(vm_image, "Apt", lock_as_another_build)
    with pytest.raises(BlockingIOError):
        vm.image_of(tmp_path / "root")
