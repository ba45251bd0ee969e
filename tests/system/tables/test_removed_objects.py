"""Tests that a new object gets nothing of a removed one with the same name, for every kind of object."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from api_objects import KINDS, Client
from generators.declarations import all_methods
from three_nodes import ThreeNodes

import kvorum
from kvorum.api.access.files.names import AREAS
from kvorum.api.declaration import Identity
from kvorum.core.errors import Conflict
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.store import Edit
from kvorum.store.cluster_files import RemovedNode
from kvorum.store.file_checks import FileChecks

ANN = "ann@pve"
REMOVED = {
    "/vms/*": ("/nodes/n1/qemu/#/config", "/vms/#"),
    "/vms/* of a container": ("/nodes/n1/lxc/3#/config", "/vms/3#"),
    "/storage/*": ("/storage/dir#", "/storage/dir#"),
    "/mapping/*": ("/cluster/mapping/pci/m#", "/mapping/pci/m#"),
    "/mapping/*/*": ("/cluster/mapping/usb/m#", "/mapping/usb/m#"),
    "/mapping/dir/*": ("/cluster/mapping/dir/m#", "/mapping/dir/m#"),
    "/pool/*": ("/pools/p#", "/pool/p#"),
    "/access/groups/*": ("/access/groups/g#", "/access/groups/g#"),
    "/access/realm/*": ("/access/domains/ldap#", "/access/realm/ldap#"),
}
"""The ACL paths that go with their object. Each has the path of an example in ``KINDS``, and its ACL path."""
OTHER_PATHS = {
    "/nodes/*": "test_a_node_takes_the_permissions_on_itself_and_on_its_own_storages_along",
    **dict.fromkeys(("/sdn/zones/*", "/sdn/zones/*/*"), "go when the removal is applied: test_networks.py"),
    "/sdn/ipams/*": "there is only 'pve', which can't be removed",
    "/sdn/zones/localnetwork/*": "means that bridge on every node, so its permissions stay with a warning",
}
DELETIONS = {
    "have an ACL path in the tables above": """
        /nodes/{node}/(qemu|lxc)/{vmid} /storage/{storage} /cluster/mapping/dir/{id} /cluster/mapping/pci/{id}
        /cluster/mapping/usb/{id} /pools /pools/{poolid} /access/groups/{groupid} /access/domains/{realm}
        /cluster/config/nodes/{node} /nodes/{node}/network/{iface} /kvorum/move-in
        /cluster/sdn/(zones/{zone}|vnets/{vnet}) /kvorum/cluster/networks/{name}""",
    "are named in ACL entries, which go with them": """
        /access/users/{userid} /access/users/{userid}/token/{tokenid} /access/roles/{roleid}""",
    "can't be removed while another object names them": r"""
        /cluster/ha/groups/{group} /cluster/notifications/endpoints/\w+/{name}""",
    "can't be removed while a rule names them, or have no name": r"""
        .*/firewall/(aliases|ipset|groups|rules)/.* /kvorum/firewall/trial""",
    "have no ACL path, and take their secrets along": """
        /cluster/metrics/server/{id} /kvorum/cluster/ha/fence-devices/{device} /kvorum/cluster/tokens/{id}
        /cluster/acme/(account/{name}|plugins/{id})""",
    "have no rights of their own": r"""
        /access/tfa/.* /cluster/(backup|replication|jobs/realm-sync)/{id} /cluster/ha/(resources|rules)/.*
        /cluster/notifications/matchers/{name} /kvorum/cluster/(links/.*|qdevice|nodes/.*/page-certificate)
        /kvorum/cluster/update/package /kvorum/nodes/{node}/(update-package|file-restore/transfers/{id})
        /kvorum/copies/{vmid} /kvorum/nodes/{node}/(imports|root-mail|templates)
        /kvorum/cluster/notifications/heartbeat /kvorum/nodes/{node}/(qemu|lxc)/{vmid}/check
        /kvorum/nodes/{node}/(backup-copies(/task)?|backup-exports/{id}|vm-images/{image})
        /kvorum/nodes/{node}/(protect|backup-job)/task /kvorum/cluster/settings
        /nodes/{node}/(certificates/.*|disks/.*|network|tasks/{upid}|storage/{storage}/.*)
        /nodes/{node}/(qemu|lxc)/{vmid}/snapshot/{snapname}
        /kvorum/snapshot-jobs/{id} /kvorum/nodes/{node}/snapshot-jobs/{id}/snapshots /kvorum/cluster/openings
        /cluster/sdn/(lock|vnets/{vnet}/(ips|subnets/{subnet})) /kvorum/cluster/forwards/{port}""",
}
"""The patterns for the paths of all DELETE methods, by what becomes of their objects' names."""


def checked_paths(function: ast.AST) -> Iterator[str]:
    """Yields the texts that a call which checks a privilege gets as its path, with ``*`` for each name."""
    for call in ast.walk(function):
        if isinstance(call, ast.Call) and re.search(r"(allowed|require|Privilege)$", ast.unparse(call.func)):
            for text in (node for argument in call.args[:1] for node in ast.walk(argument)):
                if isinstance(text, ast.JoinedStr | ast.Constant):
                    yield re.sub(r"\{[^}]*\}", "*", ast.unparse(text).removeprefix("f")[1:-1])


def test_every_acl_path_with_a_name_has_a_rule() -> None:
    texts = (file.read_text() for file in Path(kvorum.__file__).parent.rglob("*.py"))
    trees = (ast.parse(text) for text in texts if re.search(r"(allowed|require|Privilege)\(", text))
    paths = {path for tree in trees for path in checked_paths(tree) if path.startswith("/") and "*" in path}
    ruled = {*REMOVED, *OTHER_PATHS}
    assert {"/vms/*", "/mapping/*/*"} <= paths <= ruled
    assert {path.split("/")[1] for path in ruled} == set(AREAS)


def test_every_method_that_deletes_has_a_rule() -> None:
    patterns = " ".join(DELETIONS.values()).split()
    paths = [method.path for method in all_methods() if method.verb == "DELETE"]
    assert [path for path in paths if not any(re.fullmatch(each, path) for each in patterns)] == []


async def warnings_of(
    cluster: ThreeNodes, verb: str, path: str, user: str = "root@pam", /, **values: object
) -> str:
    warnings: list[str] = []
    await cluster.answer(Identity(user), verb, path, values, warnings=warnings)
    return "\n".join(warnings)


async def grant(cluster: ThreeNodes, *paths: str, role: str = "PVEAdmin") -> None:
    for path in paths:
        await cluster.call("PUT", "/access/acl", {"path": path, "users": ANN, "roles": role})


async def granted(cluster: ThreeNodes) -> set[str]:
    return {row["path"] for row in await cluster.call("GET", "/access/acl")}


async def test_permissions_go_with_their_object_in_one_transaction(three_nodes: ThreeNodes) -> None:
    cluster, client = three_nodes, Client(three_nodes, 100)
    await cluster.call("POST", "/access/users", {"userid": ANN})
    for example, template in REMOVED.values():
        kind, path = next(kind for kind in KINDS if kind.path == example), client.filled(template)
        await grant(cluster, path, f"{path}/below", f"{path}0")  # in advance
        await client.create(kind)
        assert path in await granted(cluster)
        await client.delete(kind)
        assert await granted(cluster) & {path, f"{path}/below", f"{path}0"} == {f"{path}0"}, example
        if path.startswith(("/storage", "/mapping", "/access/realm")):
            names = ("storage.cfg", "domains.cfg", *(f"mapping/{n}.cfg" for n in ("pci", "usb", "directory")))
            versions = [file.version for file in map(cluster.store.read, names) if file is not None]
            assert (users := cluster.store.read("user.cfg")) and users.version == max(versions)


async def test_a_vm_never_gets_a_new_mapping_in_the_place_of_a_removed_one_unasked(
    three_nodes: ThreeNodes,
) -> None:
    cluster = three_nodes
    await cluster.call("POST", "/access/users", {"userid": ANN})
    for vmid, kind, entry, lines in (
        (100, "dir", "path=/srv/a", "virtiofs0: share"),
        (101, "pci", "path=0000:01:00,id=10de:2786", "\n[PENDING]\nhostpci0: mapping=share"),
        (102, "usb", "id=1050:0407", "usb0: mapping=share"),
    ):
        path, new = f"/cluster/mapping/{kind}", {"id": "share", "map": [f"node=n2,{entry}"]}
        await cluster.store.write(config := f"nodes/n2/qemu-server/{vmid}.conf", f"memory: 32\n{lines}\n")
        await grant(cluster, f"/mapping/{kind}/share")
        first = await warnings_of(cluster, "POST", path, **new)
        assert f"is named by VM {vmid};" in first and "ann@pve has PVEAdmin" in first
        removal = await warnings_of(cluster, "DELETE", f"{path}/share")
        assert (
            f"can't start without it: VM {vmid}." in removal
            and "were removed: ann@pve has PVEAdmin" in removal
        )
        with pytest.raises(Conflict, match=f"is still named by VM {vmid};"):
            await cluster.call("POST", path, new)
        if kind == "usb":
            await cluster.store.write(config, "memory: 32\n#share\n")
        assert ("is named by" in await warnings_of(cluster, "POST", path, **new, force=kind != "usb")) == (
            kind != "usb"
        )
    assert cluster.store.read("mapping/removed") is None


async def test_a_storage_leaves_its_pools_and_its_vms_are_named(three_nodes: ThreeNodes) -> None:
    cluster, new = three_nodes, {"storage": "drip", "type": "dir", "path": str(three_nodes.root / "drip")}
    await cluster.call("POST", "/access/users", {"userid": ANN})
    await cluster.call("POST", "/storage", new)
    await cluster.call("POST", "/pools", {"poolid": "ann"})
    await cluster.call("PUT", "/pools", {"poolid": "ann", "storage": "drip,local"})
    await cluster.store.write("nodes/n2/qemu-server/100.conf", "scsi0: drip:100/vm-100-disk-0.raw\n")
    await cluster.store.write(
        "nodes/n2/qemu-server/101.conf", "#drip:a\nide2: nodrip:iso/a.iso,media=cdrom\n"
    )
    await grant(cluster, "/storage", role="PVEDatastoreAdmin")
    removal = await warnings_of(cluster, "DELETE", "/storage/drip", ANN)
    assert "were removed; ask an administrator" in removal and "without it: 1 that you may not see" in removal
    assert "pool:ann:::local:" in Edit(cluster.store).text("user.cfg")
    assert "is named by VM 100;" in await warnings_of(cluster, "POST", "/storage", **new)


async def test_a_node_takes_the_permissions_on_itself_and_on_its_own_storages_along(
    three_nodes: ThreeNodes,
) -> None:
    store, edit = three_nodes.store, Edit(three_nodes.store)
    await store.write(
        "storage.cfg", "dir: own\n\tpath /a\n\tnodes n3\n\ndir: both\n\tpath /b\n\tnodes n2,n3\n"
    )
    paths = ("/nodes/n3", "/storage/own", "/storage/both")
    await store.write("user.cfg", "".join(f"acl:1:{path}:root@pam:PVEAdmin:\n" for path in paths))
    CLUSTER_FILES.remove_node(RemovedNode("n3", (), True, edit))
    assert edit.text("user.cfg") == "acl:1:/storage/both:root@pam:PVEAdmin:\n"


async def test_what_names_a_user_a_token_a_group_or_a_role_goes_with_it(three_nodes: ThreeNodes) -> None:
    cluster, target = three_nodes, "/cluster/notifications/endpoints/sendmail"
    by_hand = "acl:1:/vms:ann@pve,ann@pve!ci,@team:PVEAuditor:\nacl:1:/:root@pam:Own:\n"
    await cluster.store.write("user.cfg", by_hand)
    await cluster.store.write("priv/shadow.cfg", "ann:$5$old$password:\n")
    for path, values in (
        ("/access/users", {"userid": ANN}),
        (f"/access/users/{ANN}/token/ci", {}),
        ("/access/groups", {"groupid": "team"}),
        ("/access/roles", {"roleid": "Own"}),
    ):
        assert "user.cfg already has permissions with" in await warnings_of(cluster, "POST", path, **values)
    assert "ann" not in Edit(cluster.store).text("priv/shadow.cfg")
    await cluster.call("POST", target, {"name": "both", "mailto-user": [ANN, "root@pam"]})
    await cluster.call("POST", target, {"name": "alone", "mailto-user": [ANN]})
    for path in (f"users/{ANN}/token/ci", f"users/{ANN}", "groups/team", "roles/Own"):
        await cluster.call("DELETE", f"/access/{path}")
    assert await granted(cluster) == set() and ANN not in Edit(cluster.store).text("notifications.cfg")
    assert (await cluster.call("GET", f"{target}/both"))["mailto-user"] == ["root@pam"]


async def test_the_users_of_a_removed_realm_are_disabled(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    realm = {"realm": "corp", "type": "ldap", "server1": "127.0.0.1", "base_dn": "dc=a", "user_attr": "uid"}
    await cluster.call("POST", "/access/domains", realm)
    await cluster.call("POST", "/access/users", {"userid": "bob@corp"})
    await cluster.call("POST", "/access/groups", {"groupid": "admins-corp"})
    assert "were disabled: bob@corp" in await warnings_of(cluster, "DELETE", "/access/domains/corp")
    assert "bob@corp and group admins-corp" in await warnings_of(cluster, "POST", "/access/domains", **realm)
    assert not (await cluster.call("GET", "/access/users/bob@corp"))["enable"]


async def test_the_permissions_on_a_bridge_stay_with_a_warning(three_nodes: ThreeNodes) -> None:
    cluster, path = three_nodes, "/sdn/zones/localnetwork/vmbr9/20"
    await cluster.call("POST", "/access/users", {"userid": ANN})
    await grant(cluster, path)
    assert path in await warnings_of(cluster, "POST", "/nodes/n1/network", iface="vmbr9", type="bridge")
    assert path in await warnings_of(cluster, "DELETE", "/nodes/n1/network/vmbr9")


async def test_permissions_that_have_outlasted_their_objects_are_problems(three_nodes: ThreeNodes) -> None:
    left = [
        "/storage/a",
        "/mapping/dir/a",
        "/mapping/pci/a",
        "/mapping/usb/a",
        "/access/groups/a",
        "/access/realm/a",
    ]
    fine = ["/storage/local", "/access/realm/pve", "/vms/999", "/pool/future", "/mapping/notifications"]
    await three_nodes.store.write("user.cfg", "".join(f"acl:1:{p}:root@pam:PVEAdmin:\n" for p in left + fine))
    problems = three_nodes["n1"].service(FileChecks).problems("user.cfg")
    assert [problem.entry for problem in problems] == [f"acl:{path}" for path in left]
