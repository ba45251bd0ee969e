"""Tests that the server says what a removal or a move would break."""

from __future__ import annotations

import contextlib
from typing import Any

import pytest
from three_nodes import ThreeNodes

from kvorum.api.declaration import Identity
from kvorum.core.dependents import SubjectType
from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.core.ids import VolumeId
from kvorum.node import edited_files
from kvorum.storage import Storages
from kvorum.store.file_checks import FileChecks

ANN, DISK, ISO = "ann@pve", "local:0.01,format=qcow2", "local:iso/a.iso"
VM = "/nodes/n1/qemu/100"


async def said(nodes: ThreeNodes, type: str, id: object, user: str = "root@pam", **more: object) -> Any:
    rows = await nodes.call("GET", "/kvorum/dependents", {"type": type, "id": id, **more}, user=user)
    return {row["code"]: [*row["names"], *([row["more"]] if row["more"] else [])] for row in rows}


async def guest(nodes: ThreeNodes, vmid: int, text: str, node: str = "n1") -> None:
    await nodes.store.write(f"nodes/{node}/qemu-server/{vmid}.conf", text)


async def grant(nodes: ThreeNodes, path: str, role: str) -> None:
    await nodes.call("PUT", "/access/acl", {"path": path, "users": ANN, "roles": role})


async def add_iso(nodes: ThreeNodes) -> None:
    file = nodes["n1"].service(Storages).of(volume := VolumeId.parse(ISO)).path(volume)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(bytes(4096))


async def test_an_iso_names_the_guests_of_its_own_node_before_and_after(three_nodes: ThreeNodes) -> None:
    nodes, cd = three_nodes, f"ide2: {ISO},media=cdrom\n"
    await add_iso(nodes)
    await guest(nodes, 100, cd)
    await guest(nodes, 101, f"memory: 32\n\n[old]\n{cd}")
    await guest(nodes, 102, cd, "n2")
    await guest(nodes, 103, f"#{ISO}\nmemory: 32\n")
    expected = {"cannot-start": ["VM 100 (ide2)"], "snapshot-breaks": ["VM 101 (old)"]}
    assert await said(nodes, "volume", ISO, node="n1") == expected
    assert await said(nodes, "volume", ISO, node="n2") == {"cannot-start": ["VM 102 (ide2)"]}
    task = await nodes.run("DELETE", f"/nodes/n1/storage/local/content/{ISO}")
    assert f"WARN: volume '{ISO}': These guests can't start without it: VM 100 (ide2)." in task.log


async def test_a_storage_names_its_jobs_and_only_what_the_caller_may_see(three_nodes: ThreeNodes) -> None:
    nodes, warnings = three_nodes, list[str]()
    jobs = "vzdump: a\n\tall 1\n\tstorage local\n\toffsite-storage shared\n\n"
    jobs += "vzdump: b\n\tall 1\n\tstorage shared\n"
    await nodes.store.write("jobs.cfg", jobs)
    await guest(nodes, 100, "scsi0: shared:100/vm-100-disk-0.raw\n")
    await guest(nodes, 101, "scsi0: shared:101/vm-101-disk-0.raw\nunused0: shared:101/vm-101-disk-1.raw\n")
    await nodes.call("POST", "/access/users", {"userid": ANN})
    with pytest.raises(PermissionDenied):
        await said(nodes, "storage", "shared", ANN)
    await grant(nodes, "/storage", "PVEDatastoreAdmin")
    await grant(nodes, "/vms/100", "PVEAuditor")
    assert await said(nodes, "storage", "shared", ANN) == {
        "cannot-start": ["VM 100 (scsi0)", 1],
        "loses-unused-disk": [1],
        "job-fails": [1],
        "job-loses-place": [1],
    }
    await nodes.answer(Identity("root@pam"), "DELETE", "/storage/shared", {}, warnings=warnings)
    assert [text.rpartition(": ")[2] for text in warnings if "jobs" in text] == ["b.", "a."]
    problems = await edited_files.find_problems(nodes["n1"].service(FileChecks))
    assert {each.values["job"] for each in problems if each.code == "job-lacks-storage"} == {"a", "b"}


async def test_only_those_who_manage_an_object_may_ask_about_it(three_nodes: ThreeNodes) -> None:
    await three_nodes.call("POST", "/access/users", {"userid": ANN})
    await grant(three_nodes, "/", "PVEAuditor")
    for type in SubjectType:
        with pytest.raises(PermissionDenied):
            await said(three_nodes, type.value, "100", ANN, storage="local")
        with contextlib.suppress(KvorumError):  # a wrong id is an ordinary error, and no crash
            await said(three_nodes, type.value, "no such/thing", storage="local")


async def test_a_right_on_one_storage_tells_nothing_about_another(three_nodes: ThreeNodes) -> None:
    await three_nodes.call("POST", "/access/users", {"userid": ANN})
    await grant(three_nodes, "/storage/shared", "PVEDatastoreUser")
    assert await said(three_nodes, "volume", "iso/a.iso", ANN, storage="shared") == {}
    with pytest.raises(PermissionDenied):
        await said(three_nodes, "volume", "shared", ANN, storage="local")


async def test_a_guest_names_all_that_goes_with_it_and_its_jobs_name_it(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0=DISK)
    await guest(nodes, 101, "memory: 32\n")
    await nodes.run("POST", f"{VM}/snapshot", {"snapname": "first"})
    await nodes.replicate(100, "n2")
    await nodes.manage(100, "stopped")
    rule = {"rule": "home", "type": "node-affinity", "resources": "vm:100", "nodes": "n1"}
    await nodes.call("POST", "/cluster/ha/rules", rule)
    await nodes.call("POST", "/access/users", {"userid": ANN})
    await grant(nodes, "/vms/100", "PVEVMUser")
    await nodes.call("POST", "/pools", {"poolid": "web"})
    await nodes.call("PUT", "/pools", {"poolid": "web", "vms": "100"})
    await nodes.store.write("sdn/forwards.cfg", "forward: tcp-8080\n\tguest 100\n\tto-port 80\n")
    jobs = "vzdump: own\n\tvmid 100\n\nvzdump: both\n\tvmid 100,101\n\nsnapshot: auto\n\tpool web\n"
    await nodes.store.write("jobs.cfg", jobs)
    assert await said(nodes, "guest", 100, purge=1) == {
        "snapshot-goes": ["first"],
        "leaves-job": ["both"],
        "job-goes": ["own"],
        "replication-goes": ["100-0 (n2)"],
        "leaves-ha": ["VM 100"],
        "leaves-rule": ["home"],
        "forward-goes": ["TCP 8080"],
        "permission-goes": ["ann@pve (PVEVMUser, /vms/100)"],
        "leaves-pool": ["web"],
    }
    assert (await said(nodes, "guest", 100))["job-keeps-guest"] == ["own", "both"]
    assert await said(nodes, "backup-job", "own") == {}
    assert await said(nodes, "backup-job", "both") == {"no-backups": ["VM 101"]}
    assert await said(nodes, "snapshot-job", "auto") == {"no-scheduled-snapshots": ["VM 100"]}
    assert await said(nodes, "pool", "web") == {"job-fails": ["auto"]}
    assert await said(nodes, "replication-job", "100-0") == {"ha-stays-off": ["VM 100"]}
    assert await said(nodes, "ha-resource", "vm:100") == {"leaves-rule": ["home"]}
    assert await said(nodes, "node", "n2") == {"replication-goes": ["100-0 (n2)"]}
    assert await said(nodes, "disk", "100/scsi0", storage="local") == {}
    assert await said(nodes, "disk", "100/scsi0", storage="shared") == {"snapshot-stays": ["first"]}
    assert await said(nodes, "disk", "100/scsi0", storage="shared", format="raw") == {
        "no-snapshots": ["VM 100"],
        "job-skips-guest": ["auto"],
        "snapshot-stays": ["first"],
    }


async def test_a_move_to_a_local_storage_ends_the_failover(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0="shared:0.01,format=qcow2")
    await three_nodes.manage(100)
    assert await said(three_nodes, "disk", "100/scsi0", storage="local") == {"ha-stays-off": ["VM 100"]}


async def test_a_user_a_group_and_a_bridge_name_their_dependents(three_nodes: ThreeNodes) -> None:
    nodes, mail = three_nodes, "/cluster/notifications/endpoints/sendmail"
    await nodes.call("POST", "/access/groups", {"groupid": "team"})
    await nodes.call("POST", "/access/users", {"userid": ANN, "groups": "team"})
    await nodes.call("POST", f"/access/users/{ANN}/token/ci")
    await nodes.call("PUT", "/access/acl", {"path": "/vms", "groups": "team", "roles": "PVEAuditor"})
    await nodes.call("POST", mail, {"name": "both", "mailto-user": [ANN, "root@pam"]})
    await nodes.call("POST", mail, {"name": "alone", "mailto-user": [ANN]})
    expected = {"no-recipient": ["alone"], "token-goes": [f"{ANN}!ci"], "leaves-target": ["both"]}
    assert await said(nodes, "user", ANN) == expected
    expected = {"member-loses-rights": [ANN], "permission-goes": ["@team (PVEAuditor, /vms)"]}
    assert await said(nodes, "group", "team") == expected
    for vmid, node in ((100, "n1"), (101, "n2")):
        await guest(nodes, vmid, "net0: virtio=02:00:00:00:00:01,bridge=lan\n", node)
    assert await said(nodes, "bridge", "lan", node="n2") == {"cannot-start": ["VM 101"]}
    assert await said(nodes, "network", "lan") == {"uses-network": ["VM 100", "VM 101"]}
