"""Tests the built package's contents, and its installation and removal in a Debian 13 chroot."""

from __future__ import annotations

import gzip
import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import builder_traces
import pytest

from kvorum.devtools.lab import kernel, plan
from kvorum.devtools.lab.rootfs import cached_root, dependencies, in_root

REPOSITORY = Path(__file__).parents[3]
pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="chroot needs root"),
    pytest.mark.timeout(600),
]


@pytest.fixture(scope="module")
def deb() -> Path:
    packages = sorted((REPOSITORY / "dist").glob("kvorum_*_amd64.deb"), key=lambda path: path.stat().st_mtime)
    assert packages, "no package in dist/: run `make deb`"
    return packages[-1]


@pytest.fixture(scope="module")
def content(deb: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    target = tmp_path_factory.mktemp("deb") / "content"
    subprocess.run(["dpkg-deb", "--raw-extract", deb, target], check=True)
    return target


@pytest.fixture(scope="module")
def uncompressed(content: Path) -> Path:
    """An uncompressed copy of the package.

    It saves time, because the tests install the package many times.
    """
    target = content.with_name("kvorum.deb")
    subprocess.run(["dpkg-deb", "--build", "-Znone", content, target], check=True, capture_output=True)
    return target


@pytest.fixture
def machine(lab_host: None, deb: Path, uncompressed: Path, tmp_path: Path) -> Iterator[Path]:
    """A throw-away Debian 13 with the package's dependencies, as an overlay on the cached root."""
    base = cached_root("node", [*plan.PACKAGES, *dependencies(deb)], offered=plan.OFFERED)
    root, written, work = (tmp_path / name for name in ("root", "written", "work"))
    for folder in (root, written, work):
        folder.mkdir()
    kernel.mount("overlay", root, "overlay", options=f"lowerdir={base},upperdir={written},workdir={work}")
    shutil.copyfile(uncompressed, root / "kvorum.deb")
    yield root
    kernel.unmount(root)
    for folder in (written, work):
        shutil.rmtree(folder)


def test_the_package_has_no_trace_of_the_build_machine(content: Path) -> None:
    traces = builder_traces.collect(REPOSITORY)
    pattern = re.compile(b"|".join(re.escape(text.encode()) for text in traces))
    files = [path for path in content.rglob("*") if path.is_file() and not path.is_symlink()]
    hits_by_path = {
        str(path.relative_to(content)): sorted({hit.decode() for hit in pattern.findall(path.read_bytes())})
        for path in files
    }
    assert {path: hits for path, hits in hits_by_path.items() if hits} == {}
    names = {path.name for path in files}
    assert not names & {"pip.conf", "direct_url.json", "ca-certificates.crt", "resolv.conf"}
    certificates = (str(path) for path in files if path.suffix in (".pem", ".crt"))
    of_libraries = re.compile(r"site-packages/(virt/firmware/certs/|certifi/cacert\.pem)")
    assert [path for path in certificates if not of_libraries.search(path)] == []


def test_the_package_has_the_page_and_the_completions(content: Path) -> None:
    page = next(content.glob("usr/lib/kvorum/lib/python3.*/site-packages/kvorum/server/page"))
    html = (page / "index.html").read_text()
    assert all((page / asset).is_file() for asset in re.findall(r'(?:src|href)="\./?([^"]+)"', html))
    assert "<script" in html
    assert all((page.parent / "manual" / name).is_file() for name in ("de/ha.html", "images/vms.png"))
    assert "alert: Kvorum" in (content / "usr/share/kvorum/prometheus-alerts.yml").read_text()
    assert (content / "usr/share/kvorum/before_move.py").read_text().startswith("#!/usr/bin/env python3")
    completions = content / "usr/share/bash-completion/completions"
    commands = {path.name for path in (content / "usr/sbin").iterdir()}
    assert commands - {path.name for path in completions.iterdir()} == {"pvereport", "pveversion"}
    for path in completions.iterdir():
        assert f" {path.name}" in path.read_text().splitlines()[-1]


def test_the_package_has_neither_the_lab_nor_the_simulator(content: Path) -> None:
    (code,) = content.glob("usr/lib/kvorum/lib/python3.*/site-packages/kvorum")
    assert (code / "server/serve.py").is_file() and not (code / "devtools").exists()


def test_debians_changelog_points_to_ours(content: Path) -> None:
    entry = gzip.decompress((content / "usr/share/doc/kvorum/changelog.gz").read_bytes()).decode()
    (named,) = re.findall(r"See /(\S+)\.", entry)
    assert (content / named).read_text().startswith("# Changelog")


def test_everything_bundled_has_its_licence_text(content: Path) -> None:
    notices = (content / "usr/share/doc/kvorum/copyright").read_text()
    pins = re.findall(r"(?m)^[\w.-]+==(\S+)", (REPOSITORY / "requirements.txt").read_text())
    assert pins and all(f" {version}\nLicence: " in notices for version in pins)
    page, *others = (content / path for path in re.findall(r"(?m)^Texts?: /(usr/lib/.*)", notices))
    assert len(others) >= len(pins) and all(path.is_file() for path in others)
    text = page.read_text()
    for name in json.loads((REPOSITORY / "ui/package.json").read_text())["dependencies"]:
        assert f"\n{name} " in text
    assert "Mozilla Public License Version 2.0" in text and "SIL OPEN FONT LICENSE" in text


def test_compiled_modules_are_only_in_the_virtual_environment(content: Path) -> None:
    venv = content / "usr/lib/kvorum"
    assert [path for path in content.rglob("__pycache__") if venv not in path.parents] == []
    assert list(venv.rglob("kvorum/core/__pycache__/paths.*.pyc"))


def test_install_remove_purge(machine: Path) -> None:
    sample = (machine / "etc/corosync/corosync.conf").read_text()
    in_root(machine, ["dpkg", "--install", "/kvorum.deb"], "install")
    assert (machine / "etc/pve").is_dir()
    code = (machine / "usr/lib/kvorum-code.env").read_text().strip().partition("=")[2]
    probe = "import kvorum, ldap, msgspec; print(kvorum.__file__, ldap.__file__, msgspec.__file__)"
    assert in_root(machine, [f"{code}/bin/python", "-Ic", probe], "import").count(f"{code}/") == 3
    assert "\n  serve " in in_root(machine, ["kvorum", "--help"], "help")
    assert (machine / "var/lib/pve-cluster").stat().st_mode & 0o777 == 0o700
    wants_dir = machine / "etc/systemd/system/multi-user.target.wants"
    units = {"pve-cluster.service", "pve-guests.service", "pvedaemon.service", "pveproxy.service"}
    assert units <= {path.name for path in wants_dir.iterdir()}
    socket_link = machine / "etc/systemd/system/sockets.target.wants/spiceproxy.socket"
    assert socket_link.is_symlink()
    drop_in = machine / "etc/systemd/system/corosync.service.d/kvorum.conf"
    assert "ConditionPathExists=/etc/corosync/authkey" in drop_in.read_text()
    assert not (machine / "etc/corosync/corosync.conf").exists()
    assert "@include common-auth" in (machine / "etc/pam.d/kvorum").read_text()
    apt = in_root(machine, ["apt-config", "dump", "Unattended-Upgrade::Package-Blacklist"], "read")
    assert {"corosync$", "corosync-qdevice$"} <= set(re.findall('"(.*)"', apt))
    assert "pve-container-" in (machine / "etc/needrestart/conf.d/kvorum.conf").read_text()
    sleep = in_root(machine, ["systemd-analyze", "cat-config", "systemd/sleep.conf"], "read")
    kinds = re.findall(r"(?m)^#(Allow\w+)=", sleep)  # systemd's own file lists all kinds of sleep
    assert kinds and {f"{kind}=no" for kind in kinds} <= set(sleep.splitlines())
    (machine / "var/lib/vz/disk.qcow2").write_text("a disk")
    (machine / "var/lib/pve-cluster/config.db").write_text("a database")

    in_root(machine, ["dpkg", "--remove", "kvorum"], "remove")
    assert not list(machine.glob("usr/lib/kvorum*"))
    assert (machine / "var/lib/pve-cluster/config.db").exists()

    output = in_root(machine, ["dpkg", "--purge", "kvorum"], "purge")
    assert not (machine / "var/lib/pve-cluster").exists()
    (copy,) = (machine / "var/backups").glob("kvorum-*.tar.gz")
    assert f"/var/backups/{copy.name}" in output and copy.stat().st_mode & 0o777 == 0o600
    listed = in_root(machine, ["tar", "-tf", f"/var/backups/{copy.name}"], "list")
    assert "pve-cluster/config.db" in listed.split()
    assert (machine / "var/lib/vz/disk.qcow2").exists()
    assert (machine / "etc/corosync/corosync.conf").read_text() == sample
    assert not drop_in.exists() and not socket_link.is_symlink()
    assert not (machine / "etc/pam.d/kvorum").exists()
    assert not list(machine.glob("etc/apt/apt.conf.d/*kvorum*"))


def test_every_command_has_a_man_page(content: Path) -> None:
    commands = {path.name for folder in ("sbin", "bin") for path in (content / "usr" / folder).iterdir()}
    assert {
        path.name.removesuffix(".1.gz") for path in (content / "usr/share/man/man1").iterdir()
    } == commands
