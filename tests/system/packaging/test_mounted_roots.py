"""Tests the cache of root file systems with real mounts."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from kvorum.devtools.lab import rootfs


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount")
def test_the_removal_of_an_unfinished_root_spares_what_was_mounted_into_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host, program = tmp_path / "shm", tmp_path / "bin/mmdebstrap"
    for folder in (host, program.parent):
        folder.mkdir()
    (host / "file").touch()
    mount = f'case $a in */root) mkdir "$a" && mount --bind {host} "$a" && echo mounted;; esac'
    program.write_text(f"#!/bin/sh\nfor a; do {mount}; done\nexit 1\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
    with pytest.raises(rootfs.RootError, match="mounted"):
        rootfs.cached_root("any", ["bash"], cache=tmp_path / "cache")
    assert (host / "file").exists()
