"""Tests that each form of earlier state that the previous release stores outlasts an upgrade and a downgrade.

A busy guest with an iothread and a replica runs throughout.
"""

import json
import time

import pytest
from typical_guest import DUMP, Layout, parse_dump
from upgrade_guests import (
    FIRST,
    WAIT_S,
    assert_mark,
    copies,
    create,
    go_back,
    migrate,
    post,
    replicate,
    run_steps,
    upgrade,
    write,
)
from upgrade_world import LAST_RELEASE, released_roots

from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(3600)
ROLLED_BACK, MIGRATED, RECOVERED, BUSY, CLONE = 801, 802, 803, 805, 900
SECOND, UNREPLICATED = 2, 3


def monitor(world, command):
    return str(world.send("n1", "POST", f"/api2/json/nodes/n1/qemu/{BUSY}/monitor", {"command": command})[1])


def assert_busy(world):
    seen, deadline = set(), time.monotonic() + WAIT_S
    while len(seen) < 3:
        assert time.monotonic() < deadline, "the guest hangs"
        if report := parse_dump(monitor(world, DUMP)):
            assert not (report.damaged or report.errors), report
            seen.add(report.done)
        time.sleep(0.3)


def add_job(world, vmid):
    post(world, "n1", "/cluster/replication", id=f"{vmid}-0", type="local", target="n2", schedule="2099-1-1")
    world.cluster.run_ok("n1", "pvesr", "run", f"{vmid}-0")


def test_every_earlier_state_stays_usable(make_lab):
    marks = {}

    def with_two_points(world, vmid):
        create(world, "n1", vmid, "n2", raw=False)
        world.cluster.run_ok("n1", "pvesr", "update", f"{vmid}-0", "--points", "12")
        first = copies(world, vmid)[0]
        write(world, "n1", vmid, SECOND)
        replicate(world, "n1", "n2", vmid)
        write(world, "n1", vmid, UNREPLICATED)
        return first["copy"]

    def make_each_form(world):
        run = world.cluster.run_ok
        marks[ROLLED_BACK, (first := with_two_points(world, ROLLED_BACK))] = FIRST
        run("n1", "qm", "stop", str(ROLLED_BACK))
        run("n1", "pvesr", "rollback", f"{ROLLED_BACK}-0", first)
        (undo,) = (row["copy"] for row in copies(world, ROLLED_BACK) if row.get("remark") == "undo")
        marks[ROLLED_BACK, undo] = UNREPLICATED
        marks[MIGRATED, with_two_points(world, MIGRATED)] = FIRST
        migrate(world, "n1", "n2", MIGRATED)
        marks[RECOVERED, (first := with_two_points(world, RECOVERED))] = FIRST
        run("n1", "qm", "stop", str(RECOVERED))
        run("n2", "pvesr", "recover", str(RECOVERED), first)
        run("n2", "pvesr", "run", f"{RECOVERED}-0")
        rows = copies(world, RECOVERED)
        marks[RECOVERED, next(row["copy"] for row in rows if row["kind"] == "last-state")] = UNREPLICATED

    def start_the_busy_guest(world):
        Layout(size=1 << 30).write_image(world.cluster.lab.places.shared / "typical.raw")
        disk = "local:0,import-from=/mnt/shared/typical.raw,format=qcow2,iothread=1,discard=on"
        hardware = ("--scsihw", "virtio-scsi-single", "--scsi0", disk, "--boot", "order=scsi0")
        world.cluster.create(
            "n1", BUSY, *hardware, "--agent", "1,freeze-fs-on-backup=0", "--freeze", "1", "--start", "1"
        )
        add_job(world, BUSY)
        world.cluster.run_ok("n1", "qm", "resume", str(BUSY))
        assert_busy(world)

    def clone_each_state(world):
        for (vmid, id), mark in marks.items():
            world.cluster.run_ok("n1", "qm", "timeline", str(vmid), "--clone", id, "--newid", str(CLONE))
            node = json.loads(world.cluster.run_ok("n1", "cat", "/etc/pve/.vmlist"))["ids"][str(CLONE)][
                "node"
            ]
            assert_mark(world, node, CLONE, mark)
            world.cluster.run_ok(node, "qm", "destroy", str(CLONE))
        assert any(row.get("remark") == "undo" for row in copies(world, ROLLED_BACK))

    def upgrade_two_nodes_and_take_one_back(world):
        for node in ("n1", "n2"):
            upgrade(world, node)
        world.cluster.run_ok("n1", "pvesr", "run", f"{BUSY}-0")
        assert_busy(world)
        replicate(world, "n1", "n2", ROLLED_BACK)
        before = copies(world, ROLLED_BACK)
        go_back(world, "n2")
        assert copies(world, ROLLED_BACK) == before
        assert "(whole)" not in world.cluster.run_ok("n1", "pvesr", "run", f"{BUSY}-0")

    def upgrade_all_nodes(world):
        before = copies(world, BUSY)
        for node in ("n2", "n3"):
            upgrade(world, node)
        assert copies(world, BUSY) == before
        assert "WARN" not in world.cluster.run_ok("n1", "pvesr", "verify", f"{BUSY}-0")
        assert_busy(world)

    steps = (
        make_each_form, start_the_busy_guest, upgrade_two_nodes_and_take_one_back, clone_each_state,
        upgrade_all_nodes, clone_each_state,
    )  # fmt: skip
    run_steps(make_lab(Plan(3), roots=released_roots(LAST_RELEASE)), steps)
