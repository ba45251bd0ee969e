"""Tests the update of the whole cluster on real nodes, with apt, dpkg, systemd, Corosync and HA.

The guests count and flush all the time (``counting_guest.py``). A guest that was ever off has a new boot
number, and a guest that has lost a write finds a damaged slot within one round of its ring.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from counting_guest import SLOTS, Report, dump_command, parse_dump, write_image
from dummy_packages import Package, Repository, source_line
from lab_cluster import SHARED, Cluster
from lab_power import DAEMONS, resets
from lab_tools.quorum_device import add_quorum_device
from upgrade_world import checkout

from kvorum import __version__
from kvorum.devtools.lab import Lab, LabError
from kvorum.devtools.lab.demo import SHARED_MOUNT, DemoCluster
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(2400)
NEWER = f"{__version__}.1"
NEEDS_REBOOT = "touch /run/reboot-required"
WAIT_S = 1200.0
_FAILS_UNTIL_MENDED = f"""
test -e {SHARED_MOUNT}/mended
while test -e {SHARED_MOUNT}/hold-$(uname -n); do sleep 0.5; done
{NEEDS_REBOOT}
"""
_POWER_OFF_INSTEAD = """
mkdir -p /run/systemd/system/systemd-reboot.service.d && cd /run/systemd/system/systemd-reboot.service.d
printf '[Unit]\\nSuccessAction=poweroff-force\\n' > off.conf && systemctl daemon-reload
"""


@dataclass
class Site:
    """A cluster with HA and a repository, whose nodes have version 1 of the package ``tool``."""

    cluster: Cluster
    nodes: tuple[str, ...]
    repository: Repository
    homes: dict[int, str] = field(default_factory=dict)
    boots: dict[int, int] = field(default_factory=dict)

    @classmethod
    def on(cls, lab: Lab) -> Site:
        stage, cluster = DemoCluster(lab), Cluster(lab)
        stage.form_cluster()
        stage.add_shared_storage()
        if "p1" in lab.states():
            add_quorum_device(lab, stage.nodes)
        write_image(lab.places.shared / "counting.raw", 1)
        tool = f"{SHARED_MOUNT}/{Package('tool', '1').build(lab.places.shared).name}"
        for node in stage.nodes:
            source = source_line(f"{SHARED_MOUNT}/repository")
            cluster.run_ok(node, "tee", "/etc/apt/sources.list.d/test.list", input=source)
            cluster.run_ok(node, "dpkg", "--install", tool)
            cluster.run_ok(node, "systemctl", "enable", "-q", "--now", *DAEMONS)
        return cls(cluster, tuple(stage.nodes), Repository(lab.places.shared / "repository"))

    def add_guest(self, vmid: int, node: str, *more: str, replica: str = "", ha: bool = False) -> None:
        """Starts a counting guest. Its disk is local if it has a ``replica``, and otherwise shared."""
        cluster, storage = self.cluster, "local" if replica else SHARED
        disk = f"{storage}:0,import-from={SHARED_MOUNT}/counting.raw,format=qcow2,cache=writethrough"
        settings = ("--memory", "32", "--scsihw", "virtio-scsi-pci", "--scsi0", disk, "--boot", "order=scsi0")
        cluster.create(node, vmid, *settings, "--start", "1", *more)
        if replica:
            cluster.run_ok(node, "pvesr", "create-local-job", f"{vmid}-0", replica, "--schedule", "*/1")
            cluster.until(node, f"pvesr run {vmid}-0", 120)
        if ha:
            cluster.until(node, f"ha-manager add {vmid}", 120)  # refused until the replica is announced
            cluster.until(node, f"ha-manager status | grep -q 'vm:{vmid} ({node}, started)'", 120)
        self.homes[vmid], self.boots[vmid] = node, self.report(vmid).boot

    def on_any_node(self, *argv: str) -> str:
        """Returns a command's output from the first node on which it succeeds."""
        deadline = time.monotonic() + 120
        while True:
            for node in self.nodes:
                with suppress(LabError):
                    return self.cluster.run_ok(node, *argv, timeout_s=30)
            assert time.monotonic() < deadline, f"no node runs {argv}"
            time.sleep(1)

    def node_of(self, vmid: int) -> str:
        return self.on_any_node("sh", "-c", f"ls /etc/pve/nodes/*/qemu-server/{vmid}.conf").split("/")[4]

    def report(self, vmid: int) -> Report:
        node = self.node_of(vmid)
        argv = ("pvesh", "create", f"/nodes/{node}/qemu/{vmid}/monitor", "--output-format", "json")
        while not (
            report := parse_dump(json.loads(self.cluster.run_ok(node, *argv, "--command", dump_command(1))))
        ):
            time.sleep(0.5)  # the guest boots
        return report

    def until(self, condition: Callable[[dict[str, Any]], object]) -> dict[str, Any]:
        """Returns the update's record once it meets the condition, or once the update no longer runs."""
        deadline = time.monotonic() + WAIT_S
        while True:
            record: dict[str, Any] = json.loads(self.on_any_node("cat", "/etc/pve/cluster-update.json"))
            if condition(record) or record["state"] != "running":
                return record
            assert time.monotonic() < deadline, record
            time.sleep(1)  # the node that is asked may reboot, so nothing can wait there

    def ended(self, state: str) -> str:
        """Waits until the update has the state, and returns its last sentence."""
        record = self.until(lambda record: False)
        log = [f"{line['time'] - record['started']:4} s {line['text']}" for line in record["log"]]
        print(*log, sep="\n", flush=True)
        assert record["state"] == state, log
        return str(record["message"])

    def node_boots(self) -> list[int]:
        """Returns how often each node has booted."""
        argv, deadline = ("journalctl", "--list-boots", "--output=json"), time.monotonic() + WAIT_S
        while "booting" in self.cluster.lab.states().values():  # a node works before its boot has ended
            assert time.monotonic() < deadline, self.cluster.lab.states()
            time.sleep(1)
        return [len(json.loads(self.cluster.run_ok(node, *argv))) for node in self.nodes]

    def assert_guests_count(self, *, at_home: bool) -> None:
        """Checks that no guest was off. ``at_home`` also waits until each has checked all its slots."""
        first = {vmid: self.report(vmid).flushed for vmid in self.boots}
        for vmid, boot in self.boots.items():
            while (report := self.report(vmid)).flushed <= first[vmid] + SLOTS * at_home:
                assert (report.boot, report.damaged, report.errors) == (boot, 0, 0), vmid
                time.sleep(5 if at_home else 0.5)
            assert (report.boot, report.damaged, report.errors) == (boot, 0, 0), vmid
        assert not at_home or {vmid: self.node_of(vmid) for vmid in self.homes} == self.homes
        assert resets(self.cluster) == 0


def newer_kvorum(folder: Path) -> Path:
    """Returns the checkout's package with a higher version."""
    tree, package = folder / "tree", folder / f"kvorum_{NEWER}_amd64.deb"
    subprocess.run(["dpkg-deb", "--raw-extract", checkout(), tree], check=True)
    (source,) = tree.glob("usr/lib/kvorum/lib/*/site-packages/kvorum/__init__.py")
    source.write_text(source.read_text().replace(__version__, NEWER))
    for compiled in source.parent.glob("__pycache__/__init__.*"):
        compiled.unlink()
    control = tree / "DEBIAN/control"
    control.write_text(re.sub(r"(?m)^Version: .*", f"Version: {NEWER}", control.read_text()))
    subprocess.run(["dpkg-deb", "-Znone", "--build", tree, package], check=True, stdout=subprocess.DEVNULL)
    return package


def install_a_newer_kvorum_and_reboot_every_node(site: Site, folder: Path) -> None:
    cluster = site.cluster
    site.repository.publish(newer_kvorum(folder), Package("tool", "2", postinst=NEEDS_REBOOT))
    with cluster.following("n1", "pvecm", "upgrade", "start", "--yes") as command:
        command.until("Migrating VM")
        for node in site.nodes:
            cluster.run_ok(node, "systemctl", "kill", "--kill-whom=main", "--signal=KILL", "pvedaemon")
        command.until("Installing the updates of n1")
        # The command follows the update while its own package is replaced, until its node reboots.
        command.end()
        assert "Traceback" not in command.text
        print(command.text, flush=True)
    assert "3. n1: 2 updates" in command.text and "902 moves to n2 by HA" in command.text
    assert site.ended("done") == "The update has ended on n2, n3, n1."
    assert site.node_boots() == [2, 2, 2]
    for node in site.nodes:
        assert NEWER.encode().hex() in cluster.run_ok(
            node, "pvesh", "get", "/version", "--output-format", "json"
        )
    site.assert_guests_count(at_home=True)
    assert cluster.status("n2", 905) == "stopped", "a guest with onboot that was off stays off"
    assert "nothing to update" in cluster.run_ok("n2", "pvecm", "upgrade", "start", "--yes")


def stop_at_a_package_that_fails(site: Site) -> None:
    cluster = site.cluster
    site.repository.publish(Package("tool", "3", postinst=_FAILS_UNTIL_MENDED))
    output = cluster.fails("n1", "pvecm", "upgrade", "start", "--yes", "--timeout", "90", timeout_s=WAIT_S)
    sentence = site.ended("stopped")
    assert sentence.startswith("n2 could not install its updates: ") and "tool" in sentence
    assert sentence in output and site.node_boots() == [2, 2, 2]
    assert sentence in " ".join(cluster.run("n3", "pvenode", "problems").stdout.split())
    site.assert_guests_count(at_home=False)


def stop_at_a_node_that_stays_off(site: Site) -> None:
    cluster = site.cluster
    (cluster.lab.places.shared / "mended").touch()
    cluster.run_ok("n2", "sh", "-c", _POWER_OFF_INSTEAD)
    cluster.fails("n3", "pvecm", "upgrade", "continue", timeout_s=WAIT_S)
    assert site.ended("stopped").startswith(
        "After 90 s, n2 is not back from its reboot; look at its console, and continue the update."
    )
    assert cluster.lab.states() == {"n1": "running", "n2": "off", "n3": "running"}
    site.assert_guests_count(at_home=False)


def continue_pause_and_cancel(site: Site) -> None:
    cluster = site.cluster
    cluster.lab.power("n2")
    cluster.settled(timeout_s=180)
    hold = cluster.lab.places.shared / "hold-n3"
    hold.touch()
    cluster.run_ok("n1", "pvecm", "upgrade", "continue", "--detach")
    site.until(
        lambda record: record["turns"][1]["phase"] == "install" and (record["order"] or {}).get("upid")
    )
    cluster.run_ok("n2", "pvecm", "upgrade", "pause")
    hold.unlink()
    cluster.until("n2", "grep -q '\"order\":null' /etc/pve/cluster-update.json", 180)
    assert "n2: done" in cluster.run_ok("n3", "pvecm", "upgrade", "status")
    left = cluster.run_ok("n2", "pvecm", "upgrade", "cancel")
    print(left, flush=True)
    assert "n3 has its updates, but was not rebooted." in left and "n3 stays in maintenance" in left
    assert f"VM 903 stays on {site.node_of(903)}; it came from n3." in left and "Not updated: n1." in left
    assert site.node_boots() == [2, 3, 2]
    site.assert_guests_count(at_home=False)


def test_three_nodes_are_updated_while_their_guests_count(
    make_lab: Callable[[Plan], Lab], tmp_path: Path
) -> None:
    site = Site.on(make_lab(Plan(3)))
    site.add_guest(901, "n2", ha=True)
    site.add_guest(902, "n1", replica="n2", ha=True)
    site.add_guest(903, "n3", "--onboot", "1")
    site.add_guest(904, "n2", replica="n3")
    site.cluster.create("n2", 905, "--onboot", "1")
    install_a_newer_kvorum_and_reboot_every_node(site, tmp_path)
    stop_at_a_package_that_fails(site)
    stop_at_a_node_that_stays_off(site)
    continue_pause_and_cancel(site)


def test_two_nodes_with_a_qdevice_are_updated_from_a_package_file(
    make_lab: Callable[[Plan], Lab], tmp_path: Path
) -> None:
    site = Site.on(make_lab(Plan(2, plain=1)))
    cluster = site.cluster
    site.add_guest(901, "n1", replica="n2", ha=True)
    site.add_guest(902, "n2", replica="n1")
    cluster.run_ok("n2", "truncate", "--size=1M", "/var/lib/vz/template/iso/disc.iso")
    site.add_guest(903, "n2", "--ide2", "local:iso/disc.iso,media=cdrom")
    site.add_guest(904, "n2", ha=True)
    rule = ("rules", "add", "node-affinity", "stay", "--resources", "vm:904", "--nodes", "n2", "--strict")
    cluster.run_ok("n2", "ha-manager", *rule)
    site.repository.publish(Package("tool", "2", postinst=NEEDS_REBOOT))
    package = newer_kvorum(tmp_path)
    shutil.copy(package, cluster.lab.root_of("n1") / "root")
    cluster.run_ok("n1", "pvecm", "upgrade", "package", f"/root/{package.name}", timeout_s=WAIT_S)

    refusal = cluster.fails("n1", "pvecm", "upgrade", "start", "--yes")
    print(refusal, flush=True)
    assert "VM 903 can't leave n2" in refusal and "VM 904 can't leave n2" in refusal
    cluster.run_ok("n1", "pvecm", "upgrade", "start", "--yes", "--immovable", "shutdown", "--detach")
    assert site.ended("done") == "The update has ended on n2, n1."
    assert site.node_boots() == [2, 2]
    for node in site.nodes:
        assert cluster.run_ok(node, "dpkg-query", "--show", "kvorum").split() == ["kvorum", NEWER]
        assert not cluster.run_ok(node, "ls", "/var/lib/kvorum/updates/package")
    for vmid in (903, 904):
        report = site.report(vmid)
        assert report.boot != site.boots[vmid] and report.found[0] > 0, "it was off, and counts on"
        site.boots[vmid] = report.boot
    site.assert_guests_count(at_home=True)
