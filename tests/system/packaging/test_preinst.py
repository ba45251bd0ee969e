"""Tests that the package refuses its installation while HA is armed beside a node that is too old."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import pytest

from kvorum.core.features import OLDEST_PEER, Advertised, render_version_file, version_file_path
from kvorum.corosync import ConfiguredNode
from kvorum.corosync.configuration import new_cluster
from kvorum.ha.manager import status_file
from kvorum.ha.model import Disarm, ManagerStatus
from kvorum.ha.settings.changes import COMMANDS
from kvorum.ha.settings.config import RESOURCES

PREINST = (Path(__file__).parents[3] / "packaging/debian/preinst").read_text()
pytestmark = pytest.mark.skipif(not shutil.which("dpkg"), reason="needs dpkg")


def status(disarm: Disarm | None) -> str:
    return status_file.render_status(ManagerStatus({}, {}, frozenset(), disarm), "n1", 1)


ARMED = {RESOURCES: "vm: 100\n\tstate started\n", status_file.FILE: status(None)}
DISARMED = ARMED | {status_file.FILE: status(Disarm(freeze=True, complete=True))}


@dataclass
class Host:
    """The node n1, whose /etc is a temporary folder."""

    root: Path

    def write(self, files: Mapping[str, str]) -> None:
        """Write files, by their paths below /etc/pve."""
        for path, text in files.items():
            (self.root / "pve" / path).parent.mkdir(parents=True, exist_ok=True)
            (self.root / "pve" / path).write_text(text)

    def form(self, *versions: str) -> None:
        """Form a cluster of n1, n2 and so on. A node with an empty version has recorded none."""
        first, *others = (
            ConfiguredNode(f"n{n}", n, 1, {0: f"192.0.2.{n}"}) for n in range(1, len(versions) + 1)
        )
        configuration = new_cluster("test", first)
        for other in others:
            configuration = configuration.with_node(other)
        self.write({"corosync.conf": configuration.text})
        for number, version in enumerate(versions, 1):
            if version:
                self.write({version_file_path(f"n{number}"): render_version_file(Advertised(version, ()))})

    def refusal(self, installed: str = "0.2.0", *, lrm_is_enabled: bool = True) -> str:
        """Runs the script for an upgrade. Returns its message, or "" if the upgrade may go on."""
        for name, body in (("hostname", "echo n1"), ("systemctl", str(lrm_is_enabled).lower())):
            (self.root / name).write_text(f"#!/bin/sh\n{body}\n")
            (self.root / name).chmod(0o755)
        result = subprocess.run(
            ("sh", "-c", PREINST.replace("/etc/", f"{self.root}/"), "preinst", "upgrade", installed),
            env={"PATH": f"{self.root}:{os.environ['PATH']}"}, capture_output=True, text=True, check=False,
        )  # fmt: skip
        assert (result.returncode != 0) == bool(result.stderr), result
        return result.stderr


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


def test_the_script_and_the_daemons_agree_on_the_oldest_version() -> None:
    assert f"\nOLDEST_PEER={OLDEST_PEER}\n" in PREINST


@pytest.mark.parametrize(
    ("versions", "named"),
    [
        (("0.2.0", "0.2.0", "0.2.0"), "n2 (0.2.0), n3 (0.2.0)"),
        (("0.5.0", "0.6.0", "0.4.0"), "n3 (0.4.0)"),
        (("0.5.0", "0.1.0", ""), "n2 (0.1.0), n3 (unknown version)"),
    ],
)
def test_armed_ha_beside_old_nodes_is_refused(host: Host, versions: tuple[str, ...], named: str) -> None:
    host.form(*versions)
    host.write(ARMED)
    message = host.refusal(versions[0])
    assert f"Too old: {named}." in message and "'ha-manager crm-command disarm-ha freeze'" in message


@pytest.mark.parametrize("versions", [("0.2.0",), ("0.5.0",) * 3, ("0.2.0", "0.5.0", "0.10.0")])
def test_armed_ha_without_an_old_neighbour_is_accepted(host: Host, versions: tuple[str, ...]) -> None:
    host.form(*versions)
    host.write(ARMED | {version_file_path("removed"): render_version_file(Advertised("0.1.0"))})
    assert host.refusal(versions[0]) == ""


@pytest.mark.parametrize(
    ("files", "is_refused"),
    [
        pytest.param({}, False, id="no HA"),
        pytest.param(ARMED | {RESOURCES: "# vm: 100\n"}, False, id="no resource"),
        pytest.param({RESOURCES: ARMED[RESOURCES]}, False, id="no manager has ever run"),
        pytest.param(DISARMED, False, id="disarmed"),
        pytest.param(DISARMED | {COMMANDS: "arm-ha\n"}, True, id="about to be armed"),
        pytest.param(ARMED | {status_file.FILE: status(Disarm(freeze=True))}, True, id="still disarming"),
    ],
)
def test_only_armed_ha_is_refused(host: Host, files: dict[str, str], is_refused: bool) -> None:
    host.form("0.2.0", "0.2.0")
    host.write(files)
    assert bool(host.refusal()) == is_refused


def test_a_node_without_a_cluster_is_accepted(host: Host) -> None:
    assert host.refusal("") == host.refusal("0.2.0") == ""
    host.write(ARMED | {".members": "{}"})
    assert host.refusal() == ""


def test_an_old_ha_node_must_start_its_store_first(host: Host) -> None:
    (host.root / "corosync").mkdir()
    (host.root / "corosync/authkey").touch()
    assert "systemctl start pve-cluster" in host.refusal("0.2.0")
    assert host.refusal("0.2.0", lrm_is_enabled=False) == host.refusal("0.5.0") == ""
