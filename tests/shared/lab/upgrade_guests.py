"""Steps for the tests that upgrade a cluster with HA and replication.

The guests are paused. A *mark* is one byte value with which the test fills a range of each disk through QEMU.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

from lab_cluster import NODES, form
from lab_power import DAEMONS, resets
from lab_replication import sent_mib
from lab_volumes import path_of
from upgrade_world import LAST_RELEASE, World, checkout, install, logged_in, released, running_version

from kvorum.devtools.lab import Lab

FIRST, LAST_STATE, AFTER_FAILOVER, LOST = 1, 3, 4, 255
"""Marks. ``LAST_STATE`` and ``LOST`` are never replicated."""
WAIT_S = 180.0


# Guests and their marks


def create(world: World, node: str, vmid: int, *targets: str, raw: bool = True) -> None:
    """Starts a guest with 4 MiB of data on each disk. Its jobs run only on request."""
    cluster, formats = world.cluster, ("qcow2", "raw") if raw else ("qcow2",)
    drives = [word for n, each in enumerate(formats) for word in (f"--scsi{n}", f"local:0.01,format={each}")]
    cluster.create(node, vmid, "--freeze", "1", "--startup", "down=1", "--start", "1", *drives)
    write(world, node, vmid, 7, "1M 4M")
    write(world, node, vmid, FIRST)
    for number, target in enumerate(targets):
        job = {"id": f"{vmid}-{number}", "type": "local", "target": target}
        post(world, node, "/cluster/replication", **job, schedule="2099-1-1", points="3")
        cluster.run_ok(node, "pvesr", "run", job["id"])


def post(world: World, node: str, path: str, **fields: str) -> None:
    status, data = world.send(node, "POST", f"/api2/json{path}", fields)
    assert status == 200, (path, status, data)


def config(world: World, node: str, vmid: int) -> dict[str, Any]:
    settings = world.get(node, f"/nodes/{node}/qemu/{vmid}/config")
    assert isinstance(settings, dict)
    return settings


def volumes(world: World, node: str, vmid: int) -> dict[str, str]:
    settings = config(world, node, vmid)
    return {key: settings[key].split(",")[0] for key in ("scsi0", "scsi1") if key in settings}


def write(world: World, node: str, vmid: int, byte: int, where: str = "64k 64k") -> None:
    for key in volumes(world, node, vmid):
        for command in (f"write -P {byte} {where}", "flush"):
            post(world, node, f"/nodes/{node}/qemu/{vmid}/monitor", command=f'qemu-io -d {key} "{command}"')


def assert_mark(world: World, node: str, vmid: int, mark: int) -> None:
    """Compares all bytes that the test has written to a guest's disks, and the gaps between them."""
    for volume in volumes(world, node, vmid).values():
        reads = ("read -P 0 0 64k", f"read -P {mark} 64k 64k", "read -P 0 128k 896k", "read -P 7 1M 4M")
        options = ("-r", "-U", "-f", volume.rpartition(".")[2], *(f"-c{read}" for read in reads))
        output = world.cluster.run_ok(node, "qemu-io", *options, path_of(volume))
        assert "failed" not in output, (volume, output)


def processes(world: World) -> dict[str, str]:
    """Returns the process ids of each node's guests."""
    script = "grep -s . /run/qemu-server/*.pid; true"
    return {node: world.cluster.run_ok(node, "sh", "-c", script) for node in NODES}


# Replication and HA


def replicate(world: World, source: str, target: str, vmid: int) -> None:
    """Runs a guest's job to ``target``, which must not copy a whole disk."""
    rows = world.get(source, "/cluster/replication")
    assert isinstance(rows, list)
    (job,) = (row["id"] for row in rows if row["id"].startswith(f"{vmid}-") and row["target"] == target)
    log = world.cluster.run_ok(source, "pvesr", "run", job)
    assert "sending" in log and "(whole)" not in log and sent_mib(log) < 1, log


def migrate(world: World, source: str, target: str, vmid: int) -> str:
    """Migrates a guest, and returns the log once its jobs have followed it."""
    options = ("--online", "1", "--with-local-disks", "1")
    log = world.cluster.run_ok(source, "qm", "migrate", str(vmid), target, *options)
    world.cluster.until(
        target, f"grep -A2 '^local: {vmid}-' /etc/pve/replication.cfg | grep -q 'target {source}'"
    )
    return log


def copies(world: World, vmid: int) -> list[dict[str, Any]]:
    output = world.cluster.run_ok("n1", "pvesr", "copies", str(vmid), "--output-format", "json")
    rows: list[dict[str, Any]] = json.loads(output)
    return rows


def assert_copy(world: World, vmid: int, row: dict[str, Any], mark: int) -> None:
    """Clones a copy that ``copies`` has listed, compares the clone's bytes, and destroys the clone."""
    node, clone = row["node"], vmid + 100
    world.cluster.run_ok(node, "pvesr", "clone-copy", str(vmid), row["copy"], str(clone), "--node", node)
    assert volumes(world, node, clone).keys() == {"scsi0", "scsi1"}
    assert_mark(world, node, clone, mark)
    world.cluster.run_ok(node, "qm", "destroy", str(clone))


def wait_for_state(world: World, node: str, vmid: int, state: str) -> None:
    """Waits until ``ha-manager status`` on ``node`` shows a state such as ``n2, started``."""
    world.cluster.until(node, f"ha-manager status | grep -q 'vm:{vmid} ({state}'", WAIT_S)


def wait_until_protected(world: World, node: str, *vmids: int) -> None:
    for vmid in vmids:
        world.cluster.until(node, f"test -e /run/qemu-server/{vmid}.pid", WAIT_S)
    for vmid in vmids:
        wait_for_state(world, node, vmid, f"{node}, started)")
    world.cluster.until(node, f"ha-manager status | grep -q 'lrm {node} (active, watchdog active'", WAIT_S)


def protect(world: World, node: str, *vmids: int) -> None:
    for vmid in vmids:
        world.cluster.until(node, f"ha-manager add {vmid}")  # refused until the replica is announced
    wait_until_protected(world, node, *vmids)


def assert_manager(world: World, node: str) -> None:
    assert f"master {node} (" in world.cluster.run_ok(node, "ha-manager", "status")


def power_on(world: World, node: str) -> None:
    world.cluster.lab.power(node)
    world.cluster.settled(timeout_s=WAIT_S)
    world.cluster.until_gone(node, "/etc/pve/ha/fence/*", timeout_s=WAIT_S)


def upgrade(world: World, node: str, *vmids: int) -> None:
    """Upgrades a node, and waits until HA protects ``vmids`` there. No guest of any node may restart."""
    _install(world, node, checkout(), vmids)


def go_back(world: World, node: str, *vmids: int) -> None:
    """Like ``upgrade``, but returns the node to the last release."""
    _install(world, node, released(LAST_RELEASE), vmids, "--allow-downgrades")


def _install(world: World, node: str, package: Path, vmids: Sequence[int], *options: str) -> None:
    before = processes(world)
    install(world.cluster, node, package, *options)
    world.cluster.settled(timeout_s=WAIT_S)
    assert running_version(world.cluster, node) == package.name.split("_")[1]
    if vmids:
        wait_until_protected(world, node, *vmids)
    assert processes(world) == before


def run_steps(lab: Lab, steps: Iterable[Callable[[World], None]]) -> None:
    """Forms a cluster with HA's daemons, and runs the steps. No watchdog may reset a node."""
    world = logged_in(form(lab))
    for node in NODES:
        world.cluster.run_ok(node, "systemctl", "enable", "-q", "--now", *DAEMONS)
    for step in steps:
        start = time.monotonic()
        step(world)
        print(f"{step.__name__.replace('_', ' ')}: {time.monotonic() - start:.0f} s", flush=True)
        assert resets(world.cluster) == 0
