"""Runs the commands of docs/admin-recipes.md on two servers that are in no cluster.

The tests build on each other. The recipe for encrypted disks needs a kernel with dm-crypt, and is not run.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from typing import Any

import pytest
from lab_cluster import Cluster, address
from lab_containers import offered
from lab_http import session
from manual import ROOT, commands, missing_line

from kvorum.devtools.lab import Lab, templates
from kvorum.devtools.lab.plan import Plan

PAGE = ROOT / "docs/admin-recipes.md"
_MACHINES = {"n1": "n1", "far": "n2"}
_PREPARED = """
pvesm add btrfs fast --path /mnt/btrfs --content images,rootdir
pvesm add dir big --path /mnt/big --content images,rootdir
(head -c 512 /dev/zero; head -c 2096640 /dev/urandom) >/mnt/shared/disk.raw
qm create 100 --memory 64 --vga none --net0 virtio,bridge=vmbr0
qm set 100 --boot order=scsi0 --scsi0 fast:0,import-from=/mnt/shared/disk.raw,format=raw
pct create 200 "$0" --rootfs fast:0.05
qm start 100
pct start 200
pct exec 200 -- sh -c 'echo kept >/note'
"""
_ON_THE_LAB = {
    "/mnt/nas/": "/mnt/shared/",
    "qm shutdown": "qm stop",  # the VM has no system
    " big --delete": " big --format qcow2 --delete",
}


@pytest.fixture(scope="module")
def nodes(make_module_lab: Callable[[Plan], Lab]) -> Cluster:
    nodes = Cluster(make_module_lab(Plan(2)))
    nodes.run_ok("n1", "mkdir", "-p", "/var/lib/vz/template/cache")
    nodes.run_ok("n1", "sh", "-ec", _PREPARED, offered(nodes, templates.busybox()))
    return nodes


def follow(nodes: Cluster, heading: str) -> None:
    """Run the commands below a heading. ``BACKUP`` is the last volume that the command before has listed."""
    before, _, rest = PAGE.read_text().partition(f"\n## {heading}\n")
    first = before.count("\n")
    lines = range(first, first + rest.partition("\n## ")[0].count("\n") + 3)
    examples, output = [each for each in commands(PAGE) if each.node and each.line in lines], ""
    assert examples
    for example in examples:
        text = example.text.replace("BACKUP", _last_backup(output))
        for written, real in _ON_THE_LAB.items():
            text = text.replace(written, real)
        output = nodes.run_ok(_MACHINES[example.node], "sh", "-c", text, timeout_s=600)
        assert missing_line(example.output, output.splitlines()) == "", f"{example}\n{output}"


def _last_backup(listing: str) -> str:
    return "".join(re.findall(r"\w+:backup/\S+", listing)[-1:])


def has_the_data(nodes: Cluster, node: str, storage: str) -> bool:
    volume = re.findall(rf"scsi0: ({storage}:[^,]+)", nodes.run_ok(node, "qm", "config", "100"))[0]
    path = nodes.run_ok(node, "pvesm", "path", volume).strip()
    nodes.run_ok(node, "qemu-img", "compare", "--force-share", path, "/mnt/shared/disk.raw")
    return nodes.run_ok(node, "pct", "exec", "200", "--", "cat", "/note") == "kept\n"


def test_a_larger_disk(nodes: Cluster) -> None:
    follow(nodes, "A larger disk")
    assert has_the_data(nodes, "n1", "big") and "fast" not in nodes.run_ok("n1", "pvesm", "status")
    assert not nodes.run_ok("n1", "find", "/mnt/btrfs", "-name", "vm-*")


def test_a_guest_moves_to_another_cluster(nodes: Cluster) -> None:
    follow(nodes, "Move a guest to another cluster")
    nodes.run_ok("n1", "vzdump", "200", "--storage", "transfer", timeout_s=600)
    backup = _last_backup(nodes.run_ok("n2", "pvesm", "list", "transfer", "--vmid", "200"))
    nodes.run_ok("n2", "pct", "restore", "200", backup, "--storage", "local", "--start", "1", timeout_s=600)
    assert has_the_data(nodes, "n2", "local") and nodes.status("n2", 100) == "running"
    cards = {re.findall("net0: .*", nodes.run_ok(node, "qm", "config", "100"))[0] for node in ("n1", "n2")}
    assert len(cards) == 1
    for node in ("n1", "n2"):
        nodes.run_ok(node, "pvesm", "remove", "transfer")


@pytest.mark.parametrize(("type", "vmid", "program"), [("qemu", 100, "qm"), ("lxc", 200, "pct")])
async def test_a_colleague_runs_and_restores_but_changes_nothing(
    nodes: Cluster, type: str, vmid: int, program: str
) -> None:
    async def call(verb: str, path: str, **given: object) -> Any:
        """Returns the answer, or the HTTP status of a refusal. A task must succeed."""
        where: Any = {"params" if verb in ("GET", "DELETE") else "data": given}
        url = f"https://{address(nodes.lab, 'n1', 0)}:8006/api2/json{path}"
        async with client.request(verb, url, headers=login, **where) as answer:
            data = (await answer.json())["data"] if answer.ok else answer.status
        if str(data).startswith("UPID:"):
            while (task := await call("GET", f"/nodes/n1/tasks/{data}/status"))["status"] == "running":
                await asyncio.sleep(0.2)
            return task["exitstatus"].replace("WARNINGS", "OK").partition(":")[0]
        return data

    if "ben@pve" not in nodes.run_ok("n1", "pveum", "user", "list"):
        follow(nodes, "A colleague who runs and restores guests")
    nodes.run("n1", program, "stop", str(vmid))
    nodes.run_ok("n1", "sh", "-ec", f"vzdump {vmid} --storage local; {program} snapshot {vmid} before")
    guest, back = f"/nodes/n1/{type}/{vmid}", f"/kvorum/guests/{vmid}/go-back"
    login: dict[str, str] = {}
    async with session(nodes.lab) as client:
        ticket = await call("POST", "/access/ticket", username="ben@pve", password="correct-horse")
        login["Cookie"] = f"PVEAuthCookie={ticket['ticket']}"
        login["CSRFPreventionToken"] = ticket["CSRFPreventionToken"]
        snapshot, backup = (await call("GET", f"/kvorum/guests/{vmid}/timeline"))["entries"]
        for state in (snapshot["id"], backup["id"]):
            plan = await call("GET", back, state=state)
            assert await call("POST", back, state=state, digest=plan["digest"]) == "OK"
        for step in ("start", "stop"):
            assert await call("POST", f"{guest}/status/{step}") == "OK"
        assert await call("POST", "/nodes/n1/vzdump", vmid=vmid, storage="local") == "OK"
        assert await call("PUT", f"{guest}/config", memory=256) == 403
        assert await call("POST", "/nodes/n1/qemu", vmid=555) == 403
        volume = f"/nodes/n1/storage/local/content/{backup['places'][0]['volid'].replace('/', '%2F')}"
        for path in (guest, f"{guest}/snapshot/before", volume):
            assert await call("DELETE", path) == 403


def test_what_the_helper_scripts_ask_first(nodes: Cluster) -> None:
    follow(nodes, "The community's helper scripts")
