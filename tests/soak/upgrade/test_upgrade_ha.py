"""Tests a rolling upgrade from the previous release, with HA and replication on.

The nodes are upgraded in the order n3, n1, n2, and n3 goes back once. HA's manager is n1, so both versions
decide a failover. One guest travels between the versions. The others keep what the previous release has
stored: a pending failover, kept replicas, and a replica without a job.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Any

import pytest
from upgrade_guests import (
    AFTER_FAILOVER,
    FIRST,
    LAST_STATE,
    LOST,
    WAIT_S,
    assert_copy,
    assert_manager,
    assert_mark,
    copies,
    create,
    go_back,
    migrate,
    post,
    power_on,
    protect,
    replicate,
    run_steps,
    upgrade,
    wait_until_protected,
    write,
)
from upgrade_world import LAST_RELEASE, World, released_roots

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(2400)
TRAVELLER = 801
PENDING, FAILED = 811, 812
"""Both fail over from n2 to n1 under the previous release. ``PENDING`` is still switching at n1's upgrade.

It gets no new replica before the last upgrade, so the record of its failover stays until then.
"""
JOBLESS = 821
"""A guest on n1 whose replica on n2 has lost its job."""
PLAIN = 832
"""A q35 guest that the previous release has started."""
HAS_OLD_OPTION = "grep -q '^api-quirks: clients' /etc/pve/datacenter.cfg"
HOLD = "/usr/local/hold-the-switch"
"""It lies below /usr, because the sandbox of qemu-img shows nothing else."""
HELD_QEMU_IMG = f"""#!/bin/sh
case "$*" in snapshot*vm-{PENDING}-*) while [ -e {HOLD} ]; do sleep 0.2; done ;; esac
exec /usr/bin/qemu-img "$@"
"""


def failover_record(world: World, vmid: int) -> dict[str, Any]:
    """Returns a guest's latest failover."""
    record = json.loads(world.cluster.run_ok("n1", "cat", f"/etc/pve/copies/{vmid}"))
    return dict(record["failovers"][0])


def listed(world: World, vmid: int, kind: str) -> dict[str, Any]:
    """Returns a guest's only copy of this kind on n2."""
    rows = copies(world, vmid)
    found = [row for row in rows if (row["kind"], row["node"]) == (kind, "n2")]
    assert len(found) == 1, rows
    return found[0]


def move(world: World, source: str, target: str, mark: int) -> None:
    """Lets HA migrate the traveller to its replica, and replicates back."""
    write(world, source, TRAVELLER, mark)
    assert "only changes are sent" in migrate(world, source, target, TRAVELLER)
    wait_until_protected(world, target, TRAVELLER)
    assert_mark(world, target, TRAVELLER, mark)
    replicate(world, target, source, TRAVELLER)


def fail_over(world: World, lost: str, target: str, mark: int) -> None:
    """Cuts the power of the traveller's node, and replicates back to that node."""
    write(world, lost, TRAVELLER, mark)
    replicate(world, lost, target, TRAVELLER)
    write(world, lost, TRAVELLER, LOST)
    world.cluster.lab.cut(lost)
    wait_until_protected(world, target, TRAVELLER)
    assert_manager(world, "n1")
    assert_mark(world, target, TRAVELLER, mark)
    power_on(world, lost)
    replicate(world, target, lost, TRAVELLER)


def hardware(world: World, node: str, vmid: int) -> list[str]:
    """Returns the buses and devices of a running guest, with their addresses and ids."""
    path = f"/api2/json/nodes/{node}/qemu/{vmid}/monitor"
    _, tree = world.send(node, "POST", path, {"command": "info qtree"})
    lines = re.findall(r"(?m)^ *(?:bus: |dev: |(?:addr|unit|lun|serial|device_id) = ).*$", str(tree))
    assert any("virtio-net-pci" in line for line in lines), tree
    return lines


def use_the_previous_release(world: World) -> None:
    world.cluster.run_ok("n1", "pvesh", "set", "/cluster/options", "--api-quirks", "clients")
    devices = ("--machine", "q35", "--net0", "virtio", "--ide2", "none,media=cdrom", "--agent", "1")
    disks = ("--scsihw", "virtio-scsi-single", "--scsi1", "none,media=cdrom", "--sata0", "none,media=cdrom")
    world.cluster.create("n3", PLAIN, *devices, *disks, "--freeze", "1", "--start", "1")
    create(world, "n2", TRAVELLER, "n3")
    for vmid in (PENDING, FAILED):
        create(world, "n2", vmid, "n1")
    create(world, "n1", JOBLESS, "n2")
    world.cluster.run_ok("n1", "pvesr", "delete", f"{JOBLESS}-0", "--keep", "1")
    write(world, "n1", JOBLESS, LOST)
    protect(world, "n2", TRAVELLER, PENDING, FAILED)


def upgrade_the_first_node(world: World) -> None:
    upgrade(world, "n3")


def keep_the_hardware_on_both_versions(world: World) -> None:
    cluster, before = world.cluster, hardware(world, "n3", PLAIN)
    for source, target in (("n3", "n2"), ("n2", "n3")):
        cluster.run_ok(source, "qm", "migrate", str(PLAIN), target, "--online", "1")
        assert hardware(world, target, PLAIN) == before
    cluster.run_ok("n3", "qm", "stop", str(PLAIN))
    cluster.run_ok("n3", "qm", "start", str(PLAIN))
    assert hardware(world, "n3", PLAIN) == before
    cluster.remove(PLAIN)


def take_the_first_node_back_once(world: World) -> None:
    move(world, "n2", "n3", 20)
    for change, mark in ((go_back, 21), (upgrade, 22)):
        change(world, "n3", TRAVELLER)
        write(world, "n3", TRAVELLER, mark)
        replicate(world, "n3", "n2", TRAVELLER)
    move(world, "n3", "n2", 23)


def fail_over_from_an_old_node(world: World) -> None:
    cluster = world.cluster
    cluster.run_ok("n2", "pvesr", "disable", f"{PENDING}-0")
    for vmid in (PENDING, FAILED):
        write(world, "n2", vmid, LAST_STATE)
    # The switch runs qemu-img only to roll back what an interrupted run has left in the replica.
    leftover = f"ls /var/lib/vz/images/{PENDING}/*.qcow2 | xargs -n1 qemu-io -c 'write -P {LOST} 64k 64k'"
    cluster.run_ok("n1", "sh", "-c", leftover)
    script = f"cat >/usr/local/bin/qemu-img && chmod +x /usr/local/bin/qemu-img && touch {HOLD}"
    cluster.run_ok("n1", "sh", "-c", script, input=HELD_QEMU_IMG)
    fail_over(world, "n2", "n3", 10)
    wait_until_protected(world, "n1", FAILED)
    cluster.until("n1", "pgrep -f '/usr/local/bin/qemu-im[g] snapshot'")


def upgrade_the_manager_during_a_failover(world: World) -> None:
    assert not failover_record(world, PENDING)["settled"]
    upgrade(world, "n1")
    assert not failover_record(world, PENDING)["settled"]
    world.cluster.run_ok("n1", "rm", HOLD)
    wait_until_protected(world, "n1", PENDING, FAILED)
    for vmid in (PENDING, FAILED):
        assert_mark(world, "n1", vmid, FIRST)
    replicate(world, "n1", "n2", FAILED)
    world.cluster.until("n1", f"grep -qv failovers /etc/pve/copies/{FAILED}", WAIT_S)


def migrate_in_both_directions(world: World) -> None:
    move(world, "n3", "n2", 11)
    move(world, "n2", "n3", 12)


def fail_over_to_an_old_node(world: World) -> None:
    fail_over(world, "n3", "n2", 14)


def upgrade_the_last_node(world: World) -> None:
    cluster = world.cluster
    cluster.run_ok("n2", "sh", "-c", HAS_OLD_OPTION)  # the last old node still needs it
    upgrade(world, "n2", TRAVELLER)
    cluster.until("n2", f"! {HAS_OLD_OPTION}", WAIT_S)
    for vmid, primary in ((TRAVELLER, "n2"), (PENDING, "n1"), (FAILED, "n1")):
        assert json.loads(cluster.run_ok("n1", "cat", f"/etc/pve/copies/{vmid}"))["primary"] == primary


def find_every_copy_and_send_only_changes(world: World) -> None:
    cluster = world.cluster
    assert_copy(world, JOBLESS, listed(world, JOBLESS, "replica"), FIRST)
    post(
        world, "n1", "/cluster/replication", id=f"{JOBLESS}-0", type="local", target="n2", schedule="2099-1-1"
    )
    cluster.run_ok("n1", "pvesr", "enable", f"{PENDING}-0")
    for vmid in (PENDING, FAILED, JOBLESS):
        write(world, "n1", vmid, AFTER_FAILOVER)
        replicate(world, "n1", "n2", vmid)
        assert_copy(world, vmid, listed(world, vmid, "replica"), AFTER_FAILOVER)
    for vmid in (PENDING, FAILED):
        assert_copy(world, vmid, listed(world, vmid, "last-state"), LAST_STATE)
    replicate(world, "n2", "n3", TRAVELLER)


STEPS = (
    use_the_previous_release,
    upgrade_the_first_node,
    keep_the_hardware_on_both_versions,
    take_the_first_node_back_once,
    fail_over_from_an_old_node,
    upgrade_the_manager_during_a_failover,
    migrate_in_both_directions,
    fail_over_to_an_old_node,
    upgrade_the_last_node,
    find_every_copy_and_send_only_changes,
)


def test_ha_and_replication_work_before_during_and_after_the_upgrade(make_lab: Callable[..., Lab]) -> None:
    run_steps(make_lab(Plan(3), roots=released_roots(LAST_RELEASE)), STEPS)
