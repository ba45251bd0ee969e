"""Restores containers from a backup that lies on another node."""

from __future__ import annotations

import pytest
from plain_containers import cluster, create, needs_mounts, plain_runner, root_of  # noqa: F401
from stories.test_restore_elsewhere import backed_up, exports
from three_nodes import ThreeNodes

from kvorum.core.errors import ParameterError

# ruff: noqa: F811


@needs_mounts
async def test_a_container_is_restored_on_another_node(cluster: ThreeNodes) -> None:
    await create(cluster, node="n3", hostname="dns")
    backup = {"ostemplate": await backed_up(cluster, 200, "zstd"), "archive-node": "n3", "restore": 1}
    await cluster.run("POST", "/nodes/n3/lxc/200/migrate", {"target": "n1"})
    await cluster.run("POST", "/nodes/n1/lxc", {**backup, "vmid": 200, "force": 1, "start": 1})
    assert (root_of(cluster, "n1") / "etc/first").read_text() == "1"
    assert (await cluster.call("GET", "/nodes/n1/lxc/200/config"))["hostname"] == "dns"
    assert not exports(cluster)
    with pytest.raises(ParameterError):
        await cluster.call(
            "POST", "/nodes/n2/qemu", {"vmid": 201, "archive": backup["ostemplate"], "archive-node": "n3"}
        )


@needs_mounts
async def test_a_containers_restore_makes_no_twin(cluster: ThreeNodes) -> None:
    await create(cluster, node="n3", net0="name=eth0,bridge=vmbr0,ip=192.0.2.5/24,gw=192.0.2.1", onboot=1)
    backup = {"ostemplate": await backed_up(cluster, 200, "0"), "restore": 1}
    await cluster.run("POST", "/nodes/n3/lxc", {**backup, "vmid": 201})
    original, copy = [await cluster.call("GET", f"/nodes/n3/lxc/{vmid}/config") for vmid in (200, 201)]
    assert "onboot" not in copy and "ip=dhcp" in copy["net0"]
    shared = {*original["net0"].split(",")} & {*copy["net0"].split(",")}
    assert shared == {"name=eth0", "bridge=vmbr0", "type=veth"}


@needs_mounts
async def test_a_containers_clone_and_restore_lack_the_registered_tags(cluster: ThreeNodes) -> None:
    await create(cluster, node="n3", tags="prod")
    backup = {"ostemplate": await backed_up(cluster, 200, "0"), "restore": 1}
    await cluster.call("PUT", "/cluster/options", {"registered-tags": "prod"})
    await cluster.call("POST", "/access/users", {"userid": "anna@pve"})
    for path, role in (("/vms", "PVEVMAdmin"), ("/storage", "PVEDatastoreUser")):
        await cluster.call("PUT", "/access/acl", {"path": path, "users": "anna@pve", "roles": role})
    await cluster.run("POST", "/nodes/n3/lxc", {**backup, "vmid": 201}, user="anna@pve")
    await cluster.run("POST", "/nodes/n3/lxc/200/clone", {"newid": 202}, user="anna@pve")
    for vmid in (201, 202):
        assert "tags" not in await cluster.call("GET", f"/nodes/n3/lxc/{vmid}/config")
