"""Tests reading the available updates from apt's output."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path

import pytest

from kvorum.node import updates

SIMULATED = """NOTE: This is only a simulation!
Inst libssl3 [3.5.1-1] (3.5.1-1+deb13u1 Debian-Security:13/stable-security [amd64])
Inst new-package (1.0 Debian:13.2/stable [all])
Inst base-files [13.8] (13.8+deb13u2 Debian:13.2/stable [amd64]) []
Conf libssl3 (3.5.1-1+deb13u1 Debian-Security:13/stable-security [amd64])
"""
APT_SHOW = """Package: libssl3
Version: 3.5.1-1+deb13u1
Priority: important
Section: libs
Description-en: Secure Sockets Layer toolkit
 This package is part of OpenSSL.
 .

Package: base-files
Section: admin
"""


async def test_each_installed_package_with_a_newer_version_is_a_row(monkeypatch: pytest.MonkeyPatch) -> None:
    async def run(argv: Sequence[str]) -> str:
        if argv[0] == "apt-get":
            return SIMULATED
        assert argv[2:] == ["libssl3=3.5.1-1+deb13u1", "base-files=13.8+deb13u2"]
        return APT_SHOW

    monkeypatch.setattr(updates, "_run", run)
    base, ssl = await updates.updates()
    assert (base["Package"], base["Title"], base["OldVersion"]) == ("base-files", "base-files", "13.8")
    assert ssl == {
        "Package": "libssl3", "Title": "Secure Sockets Layer toolkit", "Section": "libs",
        "Description": "This package is part of OpenSSL.\n.", "Origin": "Debian-Security", "Arch": "amd64",
        "OldVersion": "3.5.1-1", "Version": "3.5.1-1+deb13u1", "Priority": "important",
    }  # fmt: skip


async def test_apt_is_asked_again_only_when_its_files_have_changed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    commands: list[str] = []

    async def run(argv: Sequence[str]) -> str:
        commands.append(argv[0])
        return SIMULATED if argv[0] == "apt-get" else APT_SHOW

    monkeypatch.setattr(updates, "_run", run)
    lists, status = tmp_path / "lists", tmp_path / "status"
    lists.mkdir()
    available = updates.Updates((lists, status, tmp_path / "never"))
    answers = await asyncio.gather(*(available.rows() for _ in range(5)))
    assert len(answers[0]) == 2 and all(answer == answers[0] for answer in answers)
    assert commands == ["apt-get", "apt-cache"]
    for change in (
        lambda: (lists / "Packages").write_text("x"),
        lambda: status.write_text("installed"),
        (lists / "Packages").unlink,
    ):
        commands.clear()
        change()
        await available.rows()
        await available.rows()
        assert commands == ["apt-get", "apt-cache"]
