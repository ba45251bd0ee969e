"""Tests what lets an administrator work on any node: finding a guest, and the list of all guests."""

from __future__ import annotations

import pytest
from three_nodes import ThreeNodes, until

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.protection import guests
from kvorum.core.errors import KvorumError
from kvorum.guests.model.status import checks
from kvorum.guests.model.status.statistics import read_records
from kvorum.store import Rename

LOCATE = "/kvorum/cluster/locate"


async def test_a_guest_is_found_by_its_id_or_its_unique_name(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes

    async def locate(guest: str, on: str = "n1", user: str = "root@pam", **type: str) -> tuple[int, str]:
        found = await cluster.call("GET", LOCATE, {"guest": guest, **type}, on=on, user=user)
        return found["vmid"], found["node"]

    await cluster.call("POST", "/access/users", {"userid": "anna@pve"})
    await cluster.run("POST", "/nodes/n2/qemu", {"vmid": 100, "name": "db"})
    await cluster.store.write("nodes/n3/lxc/200.conf", b"hostname: web\n")
    assert await locate("db") == await locate("100") == (100, "n2")
    assert await locate("web", type="qemu") == (200, "n3")
    for action in ("push", "pull"):  # these stay on the caller's node
        with pytest.raises(KvorumError, match="CT 200 is on node 'n3'"):
            await cluster.call("POST", f"/kvorum/nodes/n1/lxc/200/{action}", {"file": "/a", "path": "/b"})
    assert await locate("999") == (999, "n1")
    assert await locate("100", user="anna@pve") == (100, "n1")
    with pytest.raises(KvorumError, match="no guest has the name 'db'"):
        await locate("db", user="anna@pve")

    await cluster.call("PUT", "/nodes/n2/qemu/100/config", {"name": "web"})
    with pytest.raises(
        KvorumError, match=r"^several guests have the name 'web' \(VM 100, CT 200\); give the id$"
    ):
        await locate("web")
    assert await locate("web", type="lxc") == (200, "n3")
    cluster.set_online("n3", False)
    assert await locate("200") == (200, "n1")


async def test_a_guest_that_still_runs_here_is_meant_before_its_successor(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100)
    await three_nodes.run("POST", "/nodes/n1/qemu/100/status/start")
    move = Rename("nodes/n1/qemu-server/100.conf", "nodes/n2/qemu-server/100.conf")
    await three_nodes.store.transact([move], who="root@pam")
    nodes = [(await three_nodes.call("GET", LOCATE, {"guest": "100"}, on=on))["node"] for on in ("n1", "n3")]
    assert nodes == ["n1", "n2"]


async def test_one_list_has_the_guests_of_all_nodes(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, publish = three_nodes, checks.publish
    monkeypatch.setattr(checks, "publish", lambda *_: None)  # or the nodes would take the states back
    await cluster.create(100, "n2", name="db")
    await cluster.run("POST", "/nodes/n2/qemu/100/status/start")
    await cluster.store.write("nodes/n3/lxc/200.conf", b"hostname: web\n")
    await until(
        lambda: any(each.status == "running" for each in read_records(cluster["n1"].store).get("n2", ()))
    )
    for node, vmid in (("n2", 100), ("n3", 200)):
        publish(cluster[node].store, {vmid: checks.Status(5432, "failed")})
    cluster.set_online("n3", False)
    lines = guests(await cluster.call("GET", "/kvorum/cluster/guests"), Presentation()).splitlines()
    assert [line.split() for line in lines] == [
        ["VMID", "Type", "Name", "Node", "Status", "Address", "Check", "Protection"],
        ["100", "VM", "db", "n2", "running", "-", "failed", "gap"],
        ["200", "CT", "web", "n3", "unknown", "-", "-", "broken"],
    ]
    await cluster.call("POST", "/access/users", {"userid": "anna@pve"})
    assert await cluster.call("GET", "/kvorum/cluster/guests", user="anna@pve") == []
