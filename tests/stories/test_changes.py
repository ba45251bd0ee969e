"""Tests the list of who changed what."""

from __future__ import annotations

import pytest
from msgspec.structs import replace
from three_nodes import ThreeNodes

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.history import changes
from kvorum.core.errors import PermissionDenied
from kvorum.store import Delete, MakeDirectory, Rename, Revision

ANNA = "anna@pve"
CONTAINER = "nodes/n1/lxc/200.conf"


async def listed(cluster: ThreeNodes, user: str = "root@pam", on: str = "n1", **question: int) -> list[str]:
    """Returns the command's lines without their times."""
    rows = await cluster.call("GET", "/kvorum/cluster/changes", question, user=user, on=on)
    return [" ".join(line.split()[2:]) for line in changes(rows, Presentation()).splitlines()] if rows else []


async def admit_anna(cluster: ThreeNodes, vmid: int) -> None:
    await cluster.call("POST", "/access/users", {"userid": ANNA})
    await cluster.call("PUT", "/access/acl", {"path": f"/vms/{vmid}", "users": ANNA, "roles": "PVEVMAdmin"})


async def test_the_list_follows_a_guest_and_outlasts_its_node(three_nodes: ThreeNodes) -> None:
    cluster, vm = three_nodes, "/nodes/n1/qemu/100"
    await cluster.create(100, scsi0="shared:0.01,format=qcow2")
    await admit_anna(cluster, 100)
    await cluster.run("POST", f"{vm}/snapshot", {"snapname": "one"}, user=ANNA)
    await cluster.run("POST", f"{vm}/status/start")
    await cluster.call("PUT", f"{vm}/config", {"memory": 48, "onboot": 1}, user=ANNA)
    await cluster.run("POST", f"{vm}/status/stop")
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "shared"})
    await cluster.run("POST", f"{vm}/migrate", {"target": "n2"}, user=ANNA)
    await cluster.run("DELETE", "/nodes/n2/qemu/100/snapshot/one")
    await cluster["n1"].kill()
    assert await listed(cluster, ANNA, "n3") == [
        "root@pam 100 created",
        "anna@pve 100 + snapshot one",
        "anna@pve 100 memory 32 → 48; + onboot 1",
        "anna@pve 100 node n1 → n2",
        "root@pam 100 - snapshot one",
    ]
    assert await listed(cluster, on="n3", vmid=100, limit=1) == ["root@pam 100 - snapshot one"]


async def test_an_operation_with_several_writes_is_put_down_to_its_user(three_nodes: ThreeNodes) -> None:
    cluster, vm = three_nodes, "/nodes/n1/qemu/100"
    await cluster.create(100, scsi0="shared:0.01,format=qcow2")
    await admit_anna(cluster, 100)
    await cluster.run("POST", f"{vm}/snapshot", {"snapname": "one"})
    await cluster.call("PUT", f"{vm}/config", {"memory": 48})
    for _ in range(2):
        await cluster.run("POST", f"{vm}/snapshot/one/rollback", user=ANNA)
    await cluster.run("DELETE", f"{vm}/snapshot/one", user=ANNA)
    await cluster.run("POST", f"{vm}/template", user=ANNA)
    lines = (await listed(cluster, vmid=100))[3:]
    assert lines[:3] == [
        "anna@pve 100 + rollback one; memory 48 → 32",
        "anna@pve 100 + rollback one",
        "anna@pve 100 - snapshot one",
    ]
    assert {line.split()[0] for line in lines[3:]} == {ANNA}


async def test_secrets_other_guests_and_an_ids_former_guest_stay_hidden(three_nodes: ThreeNodes) -> None:
    cluster, store = three_nodes, three_nodes.store
    for text in ("hostname: old\n", "hostname: former\n"):
        await store.write(CONTAINER, text, who="bob")
    await store.transact([Delete(CONTAINER)], who="bob")
    for path in ("nodes/n1/lxc/201.conf", CONTAINER):
        for word in ("one", "two"):
            text = (
                f"#\x1b[2J{len(word) * word[0]}\nenv: KEY={word}\nentrypoint: run {word}\ncipasword: {word}\n"
            )
            await store.write(path, text, who="bob")
    await store.write("firewall/200.fw", "[OPTIONS]\nenable: 1\n[RULES]\nIN ACCEPT -p tcp\n", who="bob")
    await store.write("datacenter.cfg", "http_proxy: http://me:secret@proxy\n", who="bob")
    await cluster.call("PUT", "/storage/local", {"content": "images"})
    await admit_anna(cluster, 200)
    own = [
        "bob 200 created",
        "bob 200 description [2Jooo → [2Jttt; entrypoint run ********** → run **********; "
        "env KEY=********** → KEY=**********",
        "bob 200 + firewall [OPTIONS] enable 1; + firewall [RULES] IN ACCEPT -p tcp",
    ]
    assert await listed(cluster, ANNA) == own
    with pytest.raises(PermissionDenied):
        await listed(cluster, ANNA, vmid=201)
    former = ["bob 200 created", "bob 200 hostname old → former", "bob 200 destroyed"]
    assert await listed(cluster, vmid=200) == former + own
    options, storage = await listed(cluster, limit=2)
    assert options == "bob datacenter.cfg + http_proxy http://proxy"
    assert storage.startswith("root@pam storage.cfg dir local: content ") and storage.endswith("→ images")


async def test_other_nodes_tell_what_a_node_has_missed(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, store = three_nodes, three_nodes.store
    for memory, who in ((512, "root@pam"), (256, "bob"), (128, ANNA)):
        await store.write(CONTAINER, f"memory: {memory}\n", who=who)
    last, skipped, first = await store.revisions([CONTAINER])
    fetched = replace(last, before=skipped.before, who="fetched from n2", node="")

    async def revisions(patterns: object, below: int = 0) -> tuple[Revision, ...]:
        return () if below else (fetched, first)

    monkeypatch.setattr(cluster["n1"].store, "revisions", revisions)
    assert (await listed(cluster))[-2:] == ["bob 200 memory 512 → 256", "anna@pve 200 memory 256 → 128"]
    for node in ("n2", "n3"):
        cluster.set_online(node, False)
    assert (await listed(cluster))[-1] == "(while this node was away) 200 memory 512 → 128"


async def test_a_move_whose_other_half_is_pruned_is_no_destruction(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    store, moved = three_nodes.store, "nodes/n2/lxc/200.conf"
    await store.write(CONTAINER, "memory: 512\n")
    await store.transact([MakeDirectory("nodes/n2/lxc"), Rename(CONTAINER, moved)])
    await store.write(moved, "memory: 256\n", who="bob")
    whole = store.revisions

    async def revisions(patterns: list[str], below: int = 0) -> tuple[Revision, ...]:
        return tuple(each for each in await whole(patterns, below) if each.path != moved or each.before)

    monkeypatch.setattr(store, "revisions", revisions)
    assert await listed(three_nodes, vmid=200) == ["bob 200 memory 512 → 256"]


async def test_a_former_guests_rules_stay_hidden_when_its_configuration_is_pruned(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, whole = three_nodes, three_nodes.store.revisions
    await cluster.create(100)
    await cluster.store.write("firewall/100.fw", "[RULES]\nIN ACCEPT -source 192.0.2.7\n")
    await cluster.run("DELETE", cluster.vm(100))
    await cluster.create(100)
    await admit_anna(cluster, 100)

    async def revisions(patterns: list[str], below: int = 0) -> tuple[Revision, ...]:
        return await whole([each for each in patterns if not each.endswith(".conf")], below)

    monkeypatch.setattr(cluster.store, "revisions", revisions)
    assert await listed(cluster, ANNA) == []
