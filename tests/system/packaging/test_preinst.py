"""Tests that the package refuses its installation while a node has less than the previous release."""

from __future__ import annotations

import contextlib
import os
import shutil
import sqlite3
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest

from kvorum import __version__
from kvorum.core.features import OLDEST_PEER, Advertised, render_version_file, version_file_path
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster
from kvorum.store.disk import database

PREINST = (Path(__file__).parents[3] / "packaging/debian/preinst").read_text()
PREVIOUS = f"{OLDEST_PEER}.0"
OLD = "0.0.9"
pytestmark = pytest.mark.skipif(not shutil.which("dpkg"), reason="needs dpkg")


@dataclass
class Host:
    """The node n1, whose /etc and /var are in a temporary folder."""

    root: Path
    is_mounted: bool

    @property
    def database(self) -> Path:
        return self.root / "var/lib/pve-cluster/config.db"

    def write(self, path: str, text: str) -> None:
        """Writes a file of the store: into /etc/pve if that is mounted, and else into the database."""
        database.load(self.database)
        if self.is_mounted:
            file = self.root / "etc/pve" / path
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
            (self.root / "etc/pve/.members").touch()
        else:
            with contextlib.closing(sqlite3.connect(self.database)) as connection, connection:
                connection.execute("INSERT INTO file VALUES (?, 1, 0, ?)", (path, text.encode()))

    def form(self, *versions: str) -> None:
        """Forms a cluster of n1, n2 and so on. A node with an empty version has recorded none."""
        first, *others = (
            ConfiguredNode(f"n{n}", n, 1, {0: f"192.0.2.{n}"}) for n in range(1, len(versions) + 1)
        )
        configuration = new_cluster("test", first)
        for other in others:
            configuration = configuration.with_node(other)
        self.write("corosync.conf", configuration.text)
        (self.root / "etc/corosync").mkdir(parents=True)
        (self.root / "etc/corosync/authkey").touch()
        for number, version in enumerate(versions, 1):
            if version:
                self.write(version_file_path(f"n{number}"), version_file(version))

    def refusal(self, *arguments: str, meanwhile: str = "") -> str:
        """Returns the script's message, or "" if dpkg may go on. ``meanwhile`` replaces each pause."""
        for name, body in (("hostname", "echo n1"), ("sleep", meanwhile)):
            (self.root / name).write_text(f"#!/bin/sh\n{body}\n")
            (self.root / name).chmod(0o755)
        script = PREINST.replace("/var/", f"{self.root}/var/").replace("/etc/", f"{self.root}/etc/")
        result = subprocess.run(
            ("sh", "-c", script, "preinst", *arguments),
            env={"PATH": f"{self.root}:{os.environ['PATH']}"},
            capture_output=True,
            text=True,
            check=False,
        )
        assert (result.returncode != 0) == bool(result.stderr), result
        return result.stderr


def version_file(version: str) -> str:
    return render_version_file(Advertised(version, ()))


@pytest.fixture(params=[True, False], ids=["mounted", "stopped"])
def host(tmp_path: Path, request: pytest.FixtureRequest) -> Host:
    return Host(tmp_path, request.param)


def test_the_script_and_the_daemons_agree_on_the_oldest_version() -> None:
    assert f"\nOLDEST_PEER={OLDEST_PEER}\n" in PREINST


@pytest.mark.parametrize("action", ["upgrade", "install"], ids=["installed", "removed"])
def test_a_single_node_needs_the_previous_release(host: Host, action: str) -> None:
    host.write("storage.cfg", "")
    message = host.refusal(action, OLD)
    assert f"This node has Kvorum {OLD}" in message and f"Install Kvorum {OLDEST_PEER} here" in message
    assert host.refusal(action, PREVIOUS) == ""


@pytest.mark.parametrize("action", ["upgrade", "install"], ids=["installed", "removed"])
@pytest.mark.parametrize(
    ("others", "named"),
    [
        ((OLD, OLD), f"n2 ({OLD}), n3 ({OLD})"),
        ((__version__, OLD), f"n3 ({OLD})"),
        (("", PREVIOUS), "n2 (unknown version)"),
    ],
)
def test_old_members_are_named_with_the_steps(
    host: Host, others: tuple[str, ...], named: str, action: str
) -> None:
    host.form(PREVIOUS, *others)
    message = host.refusal(action, PREVIOUS)
    assert f"Too old: {named}." in message
    assert f"Upgrade these nodes to {OLDEST_PEER}" in message and "pvecm delnode" in message
    assert ("may be outdated" in message) != host.is_mounted


@pytest.mark.parametrize(
    "versions", [(PREVIOUS,), (PREVIOUS,) * 3, (OLD, __version__, "0.100.0"), ("", f"{OLDEST_PEER}.1")]
)
def test_a_cluster_without_another_old_member_is_accepted(host: Host, versions: tuple[str, ...]) -> None:
    host.form(*versions)
    host.write(version_file_path("removed"), version_file(OLD))
    assert host.refusal("upgrade", PREVIOUS) == host.refusal("install", PREVIOUS) == ""


def test_a_member_that_has_just_joined_gets_time_to_report(tmp_path: Path) -> None:
    host = Host(tmp_path, is_mounted=True)
    host.form(PREVIOUS, "")
    host.write("nodes/n2/later", version_file(PREVIOUS))
    report = f"cd {tmp_path}/etc/pve/nodes/n2 && mv later version.json"
    assert host.refusal("upgrade", PREVIOUS, meanwhile=report) == ""


def test_this_release_can_always_be_installed_again(host: Host) -> None:
    host.form(__version__, "")
    host.database.write_text("damaged")
    assert host.refusal("upgrade", __version__) == host.refusal("install", __version__) == ""


def test_a_first_installation_is_accepted_beside_another_programs_cluster(tmp_path: Path) -> None:
    host = Host(tmp_path, is_mounted=False)
    assert host.refusal("install") == ""
    host.form("", "")
    host.database.write_text("another program's")
    assert host.refusal("install") == ""


@pytest.mark.parametrize("own", [OLD, PREVIOUS])
def test_a_store_that_was_put_back_after_a_purge_counts(tmp_path: Path, own: str) -> None:
    host = Host(tmp_path, is_mounted=False)
    host.form(own, PREVIOUS)
    assert bool(host.refusal("install")) == (own == OLD)


def test_a_member_whose_database_is_unreadable_must_start_its_store(tmp_path: Path) -> None:
    host = Host(tmp_path, is_mounted=False)
    host.form(PREVIOUS, PREVIOUS)
    host.database.write_text("damaged")
    assert "systemctl start pve-cluster" in host.refusal("upgrade", PREVIOUS)
    assert f"Install Kvorum {OLDEST_PEER} first" in host.refusal("install", PREVIOUS)
    (tmp_path / "etc/corosync/authkey").unlink()
    assert host.refusal("upgrade", PREVIOUS) == ""


def test_the_way_back_from_a_failed_upgrade_is_never_refused(host: Host) -> None:
    assert host.refusal("abort-upgrade", OLD) == ""
