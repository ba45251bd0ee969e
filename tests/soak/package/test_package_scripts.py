"""Tests the package's build, and the rarer paths of its maintainer scripts."""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from system.lab.test_package import REPOSITORY, content, deb, machine, uncompressed  # noqa: F401

from kvorum.devtools.lab.rootfs import in_root

# ruff: noqa: F811

pytestmark = [
    pytest.mark.skipif(os.geteuid() != 0, reason="chroot needs root"),
    pytest.mark.timeout(600),
]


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


def test_only_the_first_installation_stops_lxcs_own_bridge(machine: Path, systemd_calls: Path) -> None:
    for is_first in (True, False):
        systemd_calls.write_text("")
        in_root(machine, ["dpkg", "--install", "/kvorum.deb"], "install")
        assert ("stop lxc-net.service" in systemd_calls.read_text()) == is_first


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
    in_root(machine, ["/var/lib/dpkg/info/kvorum.postinst", "configure", "0.6.0"], "upgrade")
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


@pytest.mark.skipif(not shutil.which("lintian"), reason="no lintian here")
def test_lintian_reports_no_errors_or_warnings(deb: Path) -> None:
    result = subprocess.run(["lintian", "--fail-on", "error,warning", deb], capture_output=True, text=True)
    assert result.returncode == 0, result.stdout
