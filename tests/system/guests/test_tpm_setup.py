"""Tests that a new TPM gets certificates if swtpm's tools are installed, and also works without them."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from kvorum.guests.vm.machine import tpm_setup


@pytest.mark.skipif(not shutil.which(tpm_setup.PROGRAM), reason="no swtpm-tools here")
async def test_the_state_of_a_new_tpm_is_written_into_its_volume(tmp_path: Path) -> None:
    for name in ("one", "two"):
        state = tmp_path / f"{name}.raw"
        state.write_bytes(bytes(4 << 20))
        assert await tpm_setup.endorse(state, tmp_path / "authority") == ""
        assert any(state.read_bytes()) and state.stat().st_size == 4 << 20
    assert "BEGIN CERTIFICATE" in (tmp_path / "authority/issuercert.pem").read_text()


async def test_without_the_tools_a_message_names_the_package(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    assert "install Debian's package swtpm-tools" in await tpm_setup.endorse(tmp_path / "x", tmp_path)


async def test_the_tools_error_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in (tpm_setup.PROGRAM, tpm_setup.SIGNER):
        (tmp_path / name).write_text("#!/bin/sh\necho first\necho 'no entropy'\nexit 1\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    state = tmp_path / "state"
    state.write_bytes(bytes(4096))
    assert (await tpm_setup.endorse(state, tmp_path / "a")).endswith("swtpm_setup: no entropy")
    assert not any(state.read_bytes())
