"""Tests the built package's contents, and its installation and removal in a Debian 13 chroot."""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import builder_traces
import pytest
from depth import soak_only

from kvorum.lab import kernel, plan
from kvorum.lab.rootfs import cached_root, dependencies, in_root

REPOSITORY = Path(__file__).parents[2]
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


@soak_only("builds the package twice")
def test_two_builds_are_equal(tmp_path: Path) -> None:
    """Build the package twice and compare the results.

    The builds skip xz, which is deterministic anyway and takes longer than all other steps.
    """
    build = (
        "import sys; from pathlib import Path; sys.path.insert(0, 'packaging'); "
        "import os, build_deb; os.umask(int(sys.argv[2], 8)); build_deb.build(Path(sys.argv[1]), ['-Znone'])"
    )
    # Fix the timestamp. Otherwise a commit during the test could give the builds different ones.
    epoch = {"SOURCE_DATE_EPOCH": "1700000000"}
    builds = [
        subprocess.Popen(
            [sys.executable, "-c", build, tmp_path / name, mask], cwd=REPOSITORY, env=os.environ | epoch
        )
        for name, mask in (("one", "022"), ("two", "077"))
    ]
    assert [one.wait() for one in builds] == [0, 0]
    one, two = (next((tmp_path / name).iterdir()).read_bytes() for name in ("one", "two"))
    assert hashlib.sha256(one).hexdigest() == hashlib.sha256(two).hexdigest()


def test_compiled_modules_are_only_in_the_virtual_environment(content: Path) -> None:
    venv = content / "usr/lib/kvorum"
    assert [path for path in content.rglob("__pycache__") if venv not in path.parents] == []
    assert list(venv.rglob("kvorum/core/__pycache__/paths.*.pyc"))


def test_install_remove_purge(machine: Path) -> None:
    sample = (machine / "etc/corosync/corosync.conf").read_text()
    in_root(machine, ["dpkg", "--install", "/kvorum.deb"], "install")
    assert (machine / "etc/pve").is_dir()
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
    (machine / "var/lib/vz/disk.qcow2").write_text("a disk")
    (machine / "var/lib/pve-cluster/config.db").write_text("a database")

    in_root(machine, ["dpkg", "--remove", "kvorum"], "remove")
    assert not (machine / "usr/lib/kvorum").exists()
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


def test_apt_never_removes_what_a_bridge_needs(machine: Path) -> None:
    def removable() -> str:
        return in_root(machine, ["apt-get", "--simulate", "autoremove"], "autoremove")

    in_root(machine, ["apt-mark", "auto", "bridge-utils"], "mark")
    assert "Remv bridge-utils" in removable()
    (machine / "etc/network/interfaces.d").mkdir(parents=True, exist_ok=True)
    (machine / "etc/network/interfaces.d/bridge").write_text("iface vmbr0 inet dhcp\n\tbridge-ports eno1\n")
    in_root(machine, ["dpkg", "--install", "/kvorum.deb"], "install")
    for action in ("--remove", "--purge"):
        in_root(machine, ["dpkg", action, "kvorum"], "remove")
        assert "bridge-utils" not in removable()


def test_an_admins_corosync_configuration_is_left_alone_and_reported(machine: Path) -> None:
    own = machine / "etc/corosync/corosync.conf"
    own.write_text("totem { version: 2 }\n")
    output = in_root(machine, ["dpkg", "--install", "/kvorum.deb"], "install")
    assert "/etc/corosync/corosync.conf is not Debian's default" in output
    assert own.read_text() == "totem { version: 2 }\n"
    assert not (machine / "etc/systemd/system/corosync.service.d/kvorum.conf").exists()


SERVICES = ["pve-cluster.service", "pvedaemon.service", "pveproxy.service", "spiceproxy.socket"]


@pytest.fixture
def systemd_calls(machine: Path) -> Path:
    """Make the machine look as if systemd were running, and replace systemd's commands with stubs.

    Returns the file in which the stubs log the calls from the package's scripts.
    """
    (machine / "run/systemd/system").mkdir(parents=True)
    for name in ("deb-systemd-invoke", "systemctl", "systemd-tmpfiles"):
        program = machine / "usr/bin" / name
        program.unlink()
        program.write_text(f'#!/bin/sh\necho "{name} $*" >> /asked\n')
        program.chmod(0o755)
    (machine / "dev/fuse").unlink(missing_ok=True)
    return machine / "asked"


def started_units(systemd_calls: Path) -> list[str]:
    """Returns the units started since the last call, in order."""
    lines = [line.split() for line in systemd_calls.read_text().splitlines()]
    systemd_calls.write_text("")
    return [words[2] for words in lines if words[:2] == ["deb-systemd-invoke", "start"]]


def test_the_first_installation_prints_the_pages_address(machine: Path, systemd_calls: Path) -> None:
    (machine / "dev/fuse").touch()
    hostname = machine / "usr/bin/hostname"
    hostname.unlink()
    hostname.write_text('#!/bin/sh\n[ "$1" = -I ] && echo "192.0.2.1 2001:db8::1 10.0.0.1 " || echo srv1\n')
    hostname.chmod(0o755)
    output = in_root(machine, ["dpkg", "--install", "/kvorum.deb"], "install")
    assert "open https://192.0.2.1:8006 or https://[2001:db8::1]:8006 or https://srv1:8006 and log" in output
    assert started_units(systemd_calls) == ["pve-firewall.service", *SERVICES, "pve-guests.service"]
    again = in_root(machine, ["dpkg", "--install", "/kvorum.deb"], "upgrade")
    assert "log in as root" not in again
    for printed in (output, again):  # no daemon runs here, and the installation succeeds all the same
        assert "the check did not finish; run 'pvenode problems' later" in printed


def test_without_fuse_nothing_is_started_and_one_sentence_says_why(
    machine: Path, systemd_calls: Path
) -> None:
    output = in_root(machine, ["dpkg", "--install", "/kvorum.deb"], "install")
    assert "nothing is started: /etc/pve needs /dev/fuse" in output
    assert started_units(systemd_calls) == []
    for unit in SERVICES[:3]:
        text = (machine / "usr/lib/systemd/system" / unit).read_text()
        assert "ConditionPathExists=/dev/fuse" in text


def test_an_aborted_removal_starts_the_daemons_again(machine: Path, systemd_calls: Path) -> None:
    (machine / "dev/fuse").touch()
    in_root(machine, ["dpkg", "--install", "/kvorum.deb"], "install")
    started_units(systemd_calls)
    for action in ("abort-remove", "abort-deconfigure", "abort-upgrade"):
        in_root(machine, ["/var/lib/dpkg/info/kvorum.postinst", action, "in-favour", "x", "1"], "abort")
        assert started_units(systemd_calls) == SERVICES, action


def test_an_upgrade_replaces_the_ha_manager_before_pvedaemon_announces_new_features(
    machine: Path, systemd_calls: Path
) -> None:
    in_root(machine, ["dpkg", "--install", "/kvorum.deb"], "install")
    (machine / "dev/fuse").touch()
    in_root(machine, ["/var/lib/dpkg/info/kvorum.postinst", "configure", "0.2.0"], "upgrade")
    lines = [line.split() for line in systemd_calls.read_text().splitlines()]
    restarted = [words[2].removesuffix(".service") for words in lines if words[1].endswith("restart")]
    assert restarted == ["pve-cluster", "pve-ha-crm", "pvedaemon", "pveproxy", "spiceproxy", "pve-ha-lrm"]


def test_purge_warns_if_the_server_still_votes_in_a_cluster(machine: Path) -> None:
    in_root(machine, ["dpkg", "--install", "/kvorum.deb"], "install")
    nodes = "".join(f"  node {{\n    nodeid: {number}\n  }}\n" for number in (1, 2))
    (machine / "etc/corosync/corosync.conf").write_text(
        f"totem {{\n  cluster_name: home\n}}\nnodelist {{\n{nodes}}}\n"
    )
    (machine / "etc/corosync/authkey").write_bytes(bytes(256))
    output = in_root(machine, ["dpkg", "--purge", "kvorum"], "purge")
    assert re.search(r"still votes in the cluster 'home'.*\n.*pvecm delnode", output)
    assert (machine / "etc/corosync/authkey").exists()


def test_every_command_has_a_man_page(content: Path) -> None:
    commands = {path.name for folder in ("sbin", "bin") for path in (content / "usr" / folder).iterdir()}
    assert {
        path.name.removesuffix(".1.gz") for path in (content / "usr/share/man/man1").iterdir()
    } == commands


@pytest.mark.skipif(not shutil.which("lintian"), reason="no lintian here")
def test_lintian_reports_no_errors_or_warnings(deb: Path) -> None:
    result = subprocess.run(["lintian", "--fail-on", "error,warning", deb], capture_output=True, text=True)
    assert result.returncode == 0, result.stdout
