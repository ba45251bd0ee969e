"""Tests how the setup installs packages, with a private apt and a stand-in for systemd."""

from __future__ import annotations

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from kvorum.core.errors import KvorumError
from kvorum.core.recovery import DaemonLog
from kvorum.node.disks.tools import DiskError, Tools
from kvorum.node.setup.packages import CONTRIB, ZFS_OPTIONS, Packages
from kvorum.node.setup.survey import has_zfs
from kvorum.node.updates.apt import Apt

SOURCES = """deb [signed-by=/usr/share/keyrings/debian.gpg] http://mirror.invalid/debian/ trixie main
deb http://mirror.invalid/debian trixie-updates main contrib
deb-src http://mirror.invalid/debian trixie main
deb http://vendor.invalid/debian trixie main
"""


class DebianApt(Apt):
    async def ask(self, argv, proxy=""):
        return (
            "http://mirror.invalid/debian/ trixie\nhttp://mirror.invalid/debian/ trixie-updates\n"
            "mirror+file:/etc/apt/mirrors/debian.list/ trixie\n"
        )


class Recorded(Tools):
    """Runs nothing. With ``error``, an installation fails with that output."""

    def __init__(self, output: Path, error: str) -> None:
        self.commands: list[str] = []
        self.output, self.error = output, error

    async def run(self, *command: str, **options: object) -> str:
        self.commands.append(" ".join(command))
        if self.error and "install" in command:
            self.output.write_text(self.error)
            raise DiskError("systemd-run failed")
        return ""


def packages(root: Path, error: str = "") -> Packages:
    (root / "etc/apt").mkdir(parents=True)
    (root / "etc/apt/sources.list").write_text(SOURCES)
    (root / "apt.conf").touch()
    return Packages(DebianApt(root), Recorded(root / "apt.log", error), root / "apt.log")


async def test_zfs_gets_contrib_only_where_debian_lacks_it(tmp_path: Path) -> None:
    host = packages(tmp_path)
    await host.install("zfspool", "http://anna:secret@proxy.invalid", DaemonLog())
    assert (tmp_path / CONTRIB).read_text() == (
        "Types: deb\nURIs: http://mirror.invalid/debian\nSuites: trixie\nComponents: contrib\n"
        "Signed-By: /usr/share/keyrings/debian.gpg\n"
    )
    *_, update, install = host.tools.commands
    assert update.endswith(" update") and install.endswith("-amd64 zfs-dkms zfsutils-linux zfs-zed")
    assert "secret" not in install and not list(tmp_path.glob("*.env"))


async def test_without_internet_the_sources_stay_as_they_were(tmp_path: Path) -> None:
    host = packages(tmp_path, "E: Failed to fetch http://mirror.invalid/zfs.deb\nE: Unable to fetch some\n")
    with pytest.raises(KvorumError, match=r"not installed \(Failed to fetch .*zfs.deb\); check the server's"):
        await host.install("zfspool", "", DaemonLog())
    assert not (tmp_path / CONTRIB).exists()


@pytest.mark.parametrize("flavour", ["amd64", "cloud-amd64", "rt-amd64"])
async def test_zfs_gets_the_headers_of_later_kernels_too(tmp_path: Path, monkeypatch, flavour: str) -> None:
    monkeypatch.setattr(os, "uname", lambda: SimpleNamespace(release=f"6.12.38+deb13-{flavour}"))
    host = packages(tmp_path)
    await host.install("zfspool", "", DaemonLog())
    assert f" linux-headers-6.12.38+deb13-{flavour} linux-headers-{flavour} " in host.tools.commands[-1]


async def test_the_list_of_mirrors_of_debians_images_gets_contrib(tmp_path: Path) -> None:
    host, uri = packages(tmp_path), "mirror+file:///etc/apt/mirrors/debian.list"
    (tmp_path / "etc/apt/sources.list").write_text(f"deb {uri} trixie main\n")
    await host.install("zfspool", "", DaemonLog())
    assert f"URIs: {uri}\nSuites: trixie\nComponents: contrib\n" in (tmp_path / CONTRIB).read_text()


@pytest.mark.parametrize(("working", "expected"), [("zpool", True), ("modinfo", True), ("", False)])
async def test_zfs_without_its_module_still_has_to_be_installed(working: str, expected: bool) -> None:
    async def run(*command: str) -> str:
        if command[0] != working:
            raise DiskError("failed")
        return ""

    assert await has_zfs(SimpleNamespace(run=run)) == expected


@pytest.mark.parametrize(
    ("gib", "present", "options", "limit_mib"),
    [
        (10, "0", "# options zfs zfs_arc_max=1", 1024),
        (256, "0", "", 16384),
        (1500, "0", "", 51200),
        (10, "0", "options zfs zfs_arc_max=0", 0),
        (10, "99", "", 0),
    ],
)
async def test_the_cache_of_zfs_gets_a_limit_unless_it_has_one(tmp_path, gib, present, options, limit_mib):
    parameter = "sys/module/zfs/parameters/zfs_arc_max"
    files = {
        "proc/meminfo": f"MemTotal: {gib << 20} kB",
        parameter: present,
        "etc/modprobe.d/a.conf": options,
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(f"{text}\n")
    await packages(tmp_path).load_zfs(DaemonLog())
    assert int((tmp_path / parameter).read_text()) == (limit_mib << 20 or int(present))
    written = [file.read_text() for file in tmp_path.glob(ZFS_OPTIONS)]
    assert written == [f"options zfs zfs_arc_max={limit_mib << 20}\n"] * bool(limit_mib)
