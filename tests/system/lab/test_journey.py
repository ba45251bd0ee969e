"""Takes two servers and a QDevice through the tutorial and beyond, with VMs and a container.

The servers begin with the last release. Each step builds on the earlier ones.
"""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Callable
from dataclasses import replace

import lab_sync
import lab_tutorial
import pytest
from lab_cluster import Cluster, roots_of
from lab_containers import offered
from lab_firewall import DROP_EVERYTHING, page_answers, until_status
from upgrade_world import LAST_RELEASE, checkout, install, released_roots, running_version

import kvorum
from kvorum.devtools.lab import Lab, templates
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(1800)
PLAN = Plan(2, plain=1)
NODES = ("n1", "n2")
WAIT_S = 240
START_BESIDE_A_NEW_NAMESPACE = """
pct start 200 &
until grep -q 200/stage/rootfs /proc/self/mountinfo || ! kill -0 $!; do sleep .01; done
setsid --fork unshare --mount sleep 600 </dev/null >/dev/null 2>&1
wait $!
"""
"""A service with PrivateTmp gets such a copy of the mounts, if it starts at the same time."""


class Journey(Cluster):
    """VM 100 is the tutorial's, VM 101 has a synchronous job, and CT 200 keeps a note."""

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab)
        self.unread = lab_tutorial.chapters()

    def follow(self, *chapters: int) -> None:
        for chapter in chapters:
            for example in self.unread.pop(chapter):
                output = tuple(line.replace("1 of 1", "2 of 2") for line in example.output)  # with CT 200
                lab_tutorial.run(self.lab, replace(example, output=output))

    def write(self, node: str, text: str) -> None:
        """Leaves the container's note in the page cache."""
        self.run_ok(node, "pct", "exec", "200", "tee", "/note", input=text)

    def note(self, node: str, vmid: str = "200") -> str:
        self.wait(node, f"pct status {vmid} --node localhost && pct exec {vmid} true")
        return self.run_ok(node, "pct", "exec", vmid, "cat", "/note")

    def wait(self, node: str, script: str) -> None:
        self.until(node, f"{script} || ! sleep 1", WAIT_S)

    def wait_for_ha(self, node: str, *sids: str) -> None:
        for sid in sids:
            self.wait(node, f"ha-manager status | grep -q '{sid} ({node}, started)'")

    def replicate(self, node: str, target: str, *vmids: int) -> None:
        for vmid in vmids:
            self.wait(node, f"pvesr run {vmid}-0")
            self.wait(target, f"ha-manager outlook | grep -q '{vmid}.* on {target}'")

    def oldest_backup(self, vmid: str, storage: str = "local") -> str:
        listed = self.run_ok("n1", "pvesm", "list", storage, "--content", "backup", "--vmid", vmid)
        return min(re.findall(rf"{storage}:backup/\S+", listed))

    def resets(self) -> list[int]:
        return [machine["resets"] for machine in self.lab.status()["machines"]]


def run_a_container_and_back_it_up(site: Journey) -> None:
    site.wait("n1", "pvesm status")
    site.run_ok("n1", "mkdir", "-p", "/var/lib/vz/template/cache")
    site.run_ok("n1", "pct", "create", "200", offered(site, templates.busybox()), "--rootfs", "local:0.05")
    site.run_ok("n1", "bash", "-c", START_BESIDE_A_NEW_NAMESPACE)
    site.write("n1", "first")
    site.run_ok("n1", "vzdump", "200", "--storage", "local", "--compress", "zstd", "--protected", "1")


def upgrade_while_it_runs(site: Journey) -> None:
    status = "/nodes/n1/lxc/200/status/current"
    pid = site.get("n1", status)["pid"]
    for node in NODES:
        install(site, node, checkout())
        site.wait(node, "pvesm status")
        assert running_version(site, node) == kvorum.__version__
    assert site.get("n1", status)["pid"] == pid


def shut_it_down_without_losing_a_write(site: Journey) -> None:
    site.write("n1", "before the shutdown")
    site.run_ok("n1", "pct", "shutdown", "200")
    site.run_ok("n1", "bash", "-c", START_BESIDE_A_NEW_NAMESPACE)
    assert site.note("n1") == "before the shutdown"


def set_up_the_cluster(site: Journey) -> None:
    site.follow(2, 3, 4)


def use_the_modules_from_debian(site: Journey) -> None:
    assert site.get("n1", "/nodes/n2/journal")
    site.wait("n1", "pvesh get /nodes/n2/rrddata --timeframe hour --output-format json | grep -q memused")
    site.run_ok("n1", "/usr/lib/kvorum/bin/python", "-Ic", "import ldap.controls.libldap, ldap.extop")


def find_no_trace_of_unused_features(site: Journey) -> None:
    traces = "nft list tables | grep kvorum; pgrep -f 'kvorum-dn[s]/'; ls /var/lib/kvorum/firewall; true"
    assert [site.run_ok(node, "sh", "-c", traces) for node in ("n1", "n2")] == ["", ""]


def launch_a_vm_and_protect_both_guests(site: Journey) -> None:
    lab_tutorial.offer_the_labs_guest_as_debian(site)
    site.follow(5)
    site.run_ok("n1", "pvecm", "protect", "200")
    site.follow(6)
    site.wait_for_ha("n1", "vm:100", "ct:200")


def let_the_firewall_drop_everything(site: Journey) -> None:
    assert page_answers(site, "n2")
    site.run_ok("n1", "mkdir", "-p", "/etc/pve/firewall")
    site.run_ok("n1", "tee", "/etc/pve/firewall/cluster.fw", input=DROP_EVERYTHING)
    site.run_ok("n1", "pvesh", "set", "/cluster/firewall/options", "--enable", "1")
    for node in NODES:
        until_status(site, node, "enabled/running")
        assert not page_answers(site, node)


def migrate(site: Journey) -> None:
    site.follow(7)
    site.write("n1", "before the migration")
    site.run_ok("n1", "pct", "migrate", "200", "n2", "--restart", "1")
    site.wait_for_ha("n2", "vm:100", "ct:200")
    assert site.note("n2") == "before the migration"


def pull_the_plug(site: Journey) -> None:
    site.write("n2", "before the power cut")
    site.replicate("n2", "n1", 200)
    site.lab.cut("n2")
    site.follow(8)
    assert site.note("n1") == "before the power cut"
    site.wait("n1", "qm guest cmd 100 ping")


def plug_it_in_again(site: Journey) -> None:
    site.lab.power("n2")
    site.settled(NODES, WAIT_S)
    site.replicate("n1", "n2", 100, 200)
    site.follow(9)
    assert site.owner(100) == ["n1"] and site.status("n1", 100) == "running"
    assert "before a failover" in site.run_ok("n1", "pvesr", "copies", "100")
    assert not page_answers(site, "n2")
    assert site.resets() == [0, 0, 0]


def cut_off_a_node_with_a_synchronous_vm(site: Journey) -> None:
    """The witness fails if a flushed write is lost, or if the VM writes on both nodes."""

    async def watch() -> None:
        async with (pair := lab_sync.Pair(site, 101)).started():
            await pair.run("n1", "ha-manager", "add", "vm:101")
            await asyncio.to_thread(site.wait_for_ha, "n1", "vm:101")
            await pair.in_sync("n1")
            await asyncio.to_thread(site.lab.partition, "n1|n2,p1")
            await pair.witness.sees_writes("n2")
            await asyncio.to_thread(site.lab.heal)
            await pair.power("n1")
            await pair.in_sync("n2")
            assert len(pair.witness.boots) == 2

    site.create("n1", 101, *lab_sync.settings(site.lab))
    asyncio.run(watch())
    site.wait_for_ha("n2", "vm:100", "ct:200")
    site.until_gone("n1", "/run/kvorum/ha-paused/*", "/etc/pve/nodes/n1/ha-taken/*", timeout_s=WAIT_S)
    assert site.resets() == [0, 0, 0]
    site.run_ok("n2", "qm", "stop", "101")


def restore_the_first_backups(site: Journey) -> None:
    site.run_ok("n1", "pct", "restore", "201", site.oldest_backup("200"), "--start", "1")
    assert site.note("n1", "201") == "first"
    archive = site.oldest_backup("100", "local-restic")
    site.run_ok("n2", "qmrestore", archive, "102", "--archive-node", "n1", "--unique", "1")
    site.run_ok("n2", "qm", "start", "102")
    site.wait("n2", "qm guest cmd 102 ping")


STEPS = (
    run_a_container_and_back_it_up,
    upgrade_while_it_runs,
    shut_it_down_without_losing_a_write,
    set_up_the_cluster,
    launch_a_vm_and_protect_both_guests,
    find_no_trace_of_unused_features,
    let_the_firewall_drop_everything,
    migrate,
    use_the_modules_from_debian,
    pull_the_plug,
    plug_it_in_again,
    cut_off_a_node_with_a_synchronous_vm,
    restore_the_first_backups,
)


def test_two_servers_keep_their_guests_through_the_tutorial_and_beyond(make_lab: Callable[..., Lab]) -> None:
    roots = roots_of(PLAN) | released_roots(LAST_RELEASE)
    site = Journey(make_lab(PLAN, roots=roots))
    for step in STEPS:
        start = time.monotonic()
        step(site)
        print(f"{step.__name__.replace('_', ' ')}: {time.monotonic() - start:.0f} s", flush=True)
    assert list(site.unread) == [10]  # libguestfs is slow without KVM, so only test_tutorial.py runs it
