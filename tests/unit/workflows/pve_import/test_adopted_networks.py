"""Tests what a move makes of an old cluster's zones, vnets, subnets and addresses."""

from __future__ import annotations

import json
from collections.abc import Mapping

from memory_store import MemoryStore

from kvorum.api.access import read_users
from kvorum.host_network.vnets import config, stored
from kvorum.network.sdn import changes
from kvorum.network.sdn.host import Host
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.storage import StorageConfig
from kvorum.store import Edit, edit_files
from kvorum.workflows.pve_import import adoption
from kvorum.workflows.pve_import.archive import Archive

RANGE = "start-address=10.7.0.50,end-address=10.7.0.99"
ADDRESSES = {"10.7.0.1": {"gateway": 1}, "10.7.0.50": {"vmid": "100", "mac": "BC:24:11:00:00:01"}}
RUNNING = {
    "zones": {
        "nat": {"type": "simple", "dhcp": "dnsmasq", "nodes": {"pve2": 1, "pve1": 1}},
        "lan": {"type": "vlan", "bridge": "vmbr0"},
        "dc": {"type": "evpn", "controller": "c"},
    },
    "vnets": {"lab": {"type": "vnet", "zone": "nat"}, "office": {"type": "vnet", "zone": "lan", "tag": 20}},
    "subnets": {
        "nat-10.7.0.0-24": {"type": "subnet", "vnet": "lab", "gateway": "10.7.0.1", "dhcp-range": [RANGE]}
    },
}
OLD = {
    "sdn/zones.cfg": "simple: nat\n\tdhcp dnsmasq\n\tnodes pve1,pve2\n\nvlan: lan\n\tbridge vmbr0\n\n"
    "evpn: dc\n\tcontroller c\n",
    "sdn/vnets.cfg": "vnet: lab\n\tzone nat\n\nvnet: office\n\tzone lan\n\ttag 20\n",
    "sdn/subnets.cfg": f"subnet: nat-10.7.0.0-24\n\tvnet lab\n\tgateway 10.7.0.1\n\tdhcp-range {RANGE}\n",
    "sdn/.running-config": json.dumps({"version": 3} | {kind: {"ids": ids} for kind, ids in RUNNING.items()}),
    "priv/ipam.db": json.dumps({"zones": {"nat": {"subnets": {"10.7.0.0/24": {"ips": ADDRESSES}}}}}),
    "sdn/ipams.cfg": "pve: pve\n\nnetbox: box\n\ttoken secret\n",
    "sdn/.lock": "token",
    "user.cfg": "user:anna@pve:1:0::::::\nacl:1:/sdn/zones/nat/lab:anna@pve:PVESDNUser:\n",
    "nodes/pve1/qemu-server/100.conf": "net0: virtio=BC:24:11:00:00:01,bridge=lab\n",
}


async def move(store: MemoryStore, files: Mapping[str, str] = OLD, **hosts: Host) -> str:
    archive = Archive("pve1", 0, {path: text.encode() for path, text in files.items()}, {})

    def change(edit: Edit) -> str:
        done = adoption.start(edit, archive, "pve1", StorageConfig.parse(""), CLUSTER_FILES, hosts)
        return "\n".join(done.plan.render())

    return await edit_files(store, change, who="")


async def test_what_was_in_force_is_applied_with_its_addresses_and_rights() -> None:
    plan, edit = await move(store := MemoryStore()), Edit(store)
    vnets = stored.applied(store).vnets
    assert vnets["lab"].nodes == {store.node} and vnets["lab"].has_dhcp and vnets["office"].tag == 20
    assert changes.in_force(edit) == config.read(edit.text) and not edit.exists(changes.LOCK)
    assert [(each.vmid, str(each.address)) for each in stored.leases(store).all] == [(100, "10.7.0.50")]
    assert "/sdn/zones/nat/lab" in {grant.path for grant in read_users(store).grants}
    assert (
        "no EVPN" in plan
        and "no outside IPAM" in plan
        and "pending" not in plan
        and "other files" not in plan
    )
    assert "secret" in edit.text("priv/sdn/ipams.cfg") and not edit.exists("sdn/ipams.cfg")
    version = stored.applied(store).version
    await move(store)
    assert stored.applied(store).version == version


async def test_what_was_pending_stays_pending() -> None:
    plan = await move(
        store := MemoryStore(), OLD | {"sdn/vnets.cfg": OLD["sdn/vnets.cfg"].replace("20", "21")}
    )
    assert stored.applied(store).vnets["office"].tag == 20 and "were pending" in plan
    await move(store := MemoryStore(), OLD | {"sdn/.running-config": "[damaged"})
    assert not stored.applied(store).vnets and set(stored.named(store)) == {"lab", "office"}


async def test_a_vnet_that_a_node_cannot_take_waits_alone() -> None:
    plan = await move(store := MemoryStore(), n1=Host(has_dnsmasq=True))
    assert (
        list(stored.applied(store).vnets) == ["lab"]
        and "'office' stays pending: node n1 has no bridge" in plan
    )
    await move(store)
    assert list(stored.applied(store).vnets) == ["lab", "office"]


async def test_the_clusters_own_networks_stay_as_they_are() -> None:
    await (store := MemoryStore()).write("sdn/vnets.cfg", own := "vnet: lab\n\tzone own\n")
    plan = await move(store)
    assert Edit(store).text("sdn/vnets.cfg").startswith(own) and list(stored.applied(store).vnets) == [
        "office"
    ]
    assert "networks of the same names: lab" in plan and not stored.leases(store).all
