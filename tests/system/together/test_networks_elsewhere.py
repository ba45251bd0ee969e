"""Tests that the firewall and a move from Proxmox VE know the guests' networks, through the API."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial

import pytest
from msgspec import structs
from old_server import make_tree, run_script
from three_nodes import ThreeNodes, until

from kvorum.api.declaration import Context, Identity
from kvorum.cli import firewall as command
from kvorum.cli.failures import CommandFailure
from kvorum.core.errors import ParameterError
from kvorum.host_network.vnets import stored
from kvorum.network.firewall.isolated import Isolation
from kvorum.network.firewall.loader import Loader
from kvorum.network.firewall.methods import in_force
from kvorum.network.firewall.openings import keep_forwards_open
from kvorum.store import Edit, edit_files

NETWORKS, FIREWALL = "/kvorum/cluster/networks", "/nodes/n1/qemu/100/firewall"
RULE = {"type": "in", "action": "ACCEPT", "enable": 1}
ADDRESSES = {f"n{number}": f"192.0.2.{number}" for number in (1, 2, 3)}


def with_addresses(read: Callable[[Context], Isolation], ctx: Context) -> Isolation:
    """Returns the state of the networks as if the nodes had addresses."""
    state = read(ctx)
    reports = {
        node: structs.replace(report, addresses=(f"{ADDRESSES[node]}/24",))
        for node, report in state.reports.items()
    }
    return replace(state, reports=reports, nodes=stored.nodes(reports, []))


async def test_the_command_follows_a_packet_through_private_networks(
    three_nodes: ThreeNodes, monkeypatch
) -> None:
    cluster, loop = three_nodes, asyncio.get_running_loop()
    monkeypatch.setattr(command, "local_node", lambda: "n1")
    monkeypatch.setattr(
        command, "_call", lambda *call: asyncio.run_coroutine_threadsafe(cluster.call(*call), loop).result()
    )
    for name in ("lab", "other"):
        await cluster.call("POST", NETWORKS, {"name": name})
    for vmid, bridge in ((100, "lab"), (101, "lab"), (102, "other"), (103, "vmbr0")):
        await cluster.create(vmid, net0=f"virtio,bridge={bridge}")
    await cluster.call("POST", "/kvorum/cluster/forwards", {"port": 8080, "vmid": 100, "to-port": 80})

    async def action(sender: str, to: str, dport: str = "22", **more: str) -> str:
        text = await asyncio.to_thread(command.simulate, to, dport=dport, **{"from": sender}, **more)
        return text.rpartition("ACTION: ")[2]

    assert await action("vm100", "vm101") == await action("outside", "vm100", "80") == "ACCEPT"
    assert await action("vm100", "outside", dest="203.0.113.9") == "ACCEPT"
    for sender, to in (("vm100", "vm102"), ("vm100", "host"), ("outside", "vm100"), ("vm103", "vm100")):
        assert await action(sender, to) == "DROP"
    is_gateway = "lab" in stored.reports(cluster["n1"].store)["n1"].serving
    assert await action("host", "vm100") == ("ACCEPT" if is_gateway else "DROP")
    with pytest.raises(CommandFailure, match="give the address of vm103"):
        await action("vm100", "vm103")

    for rule in (
        {"type": "in", "action": "DROP", "proto": "tcp", "dport": "8081"},
        {"type": "in", "action": "DROP", "source": "203.0.113.67"},
        {"type": "forward", "action": "DROP", "source": "203.0.113.66"},
    ):
        await cluster.call("POST", "/cluster/firewall/rules", {**rule, "enable": 1})
    await cluster.call("PUT", "/cluster/firewall/options", {"enable": 1})
    for node in cluster.nodes:  # the gateway and the nodes that pass the port on
        monkeypatch.setattr(command, "local_node", lambda node=node: node)
        text = await asyncio.to_thread(command.simulate, dport="8080", source="203.0.113.9")
        assert "forwarded to guest 100 at 10.77.0.100:80" in text and text.endswith("ACTION: ACCEPT")
        assert "IN of vm100" in text
        assert await action("outside", "host", "8081", source="203.0.113.9") == "DROP"
        assert await action("outside", "host", "8080", source="203.0.113.66") == "DROP"
        assert await action("outside", "host", "8080", source="203.0.113.67") == "DROP"
    monkeypatch.setattr(in_force, "_isolation", partial(with_addresses, in_force._isolation))
    for dest in ADDRESSES.values():  # also the other nodes' addresses have the forward
        assert await action("vm100", "host", "8080", dest=dest) == "ACCEPT"
        assert await action("outside", "host", "8080", source="203.0.113.9", dest=dest) == "ACCEPT"
        assert await action("outside", "host", "8080", source="203.0.113.66", dest=dest) == "DROP"
        assert await action("outside", "host", "8081", source="203.0.113.9", dest=dest) == "DROP"
    await cluster.call("PUT", "/nodes/n1/qemu/100/config", {"net0": "virtio,bridge=lab,firewall=1"})
    await cluster.call("PUT", f"{FIREWALL}/options", {"enable": 1})
    assert await action("outside", "host", "8080", source="203.0.113.9") == "DROP"


async def test_each_change_and_the_list_name_the_rule_that_blocks_a_forward(three_nodes: ThreeNodes) -> None:
    cluster, call, forwards = three_nodes, three_nodes.call, "/kvorum/cluster/forwards"
    await call("POST", NETWORKS, {"name": "lab"})
    await cluster.create(100, net0="virtio,bridge=lab")
    await call("PUT", "/cluster/firewall/options", {"enable": 1})

    async def warned(verb: str, path: str, **values: object) -> list[str]:
        said: list[str] = []
        await cluster.answer(Identity("root@pam"), verb, path, values, warnings=said)
        return [each.cause["values"]["reason"] for each in said]

    async def listed() -> list[str]:
        return [
            row["blocked-cause"]["values"]["why"] for row in await call("GET", forwards) if "blocked" in row
        ]

    rules, drop = "/cluster/firewall/rules", {"type": "in", "action": "DROP", "enable": 1}
    assert await warned("POST", forwards, port=8080, vmid=100) == []
    assert (
        await warned("POST", rules, **drop) == await warned("POST", rules, **drop, source="203.0.113.6") == []
    )
    assert await warned("POST", rules, **drop, proto="tcp", dport="8080,9005") == ["rule 0 of the cluster"]
    preview = await call("GET", "/kvorum/cluster/forward-preview", {"port": "9000-9010", "vmid": 100})
    assert "TCP ports 9000 to 9010 by rule 0 of the cluster" in preview["warnings"][0]
    assert await warned("POST", forwards, port="9000-9010", vmid=100) == ["rule 0 of the cluster"]
    assert await listed() == ["cluster-rule"] * 2
    assert await warned("POST", rules, **drop | {"action": "ACCEPT"}, source="192.0.2.0/24") == []
    assert await listed() == [], "some clients pass"
    own = await warned("POST", "/nodes/n2/firewall/rules", **drop, proto="tcp", dport="8080")
    assert own == ["rule 0 of node n2"]
    assert await warned("PUT", f"{FIREWALL}/options", enable=1) == ["the policy of guest 100"]
    assert await listed() == ["host-rule", "guest-policy"]


async def test_rules_name_the_networks_sets_that_their_author_may_see(three_nodes: ThreeNodes) -> None:
    cluster, call = three_nodes, three_nodes.call
    await call("POST", NETWORKS, {"name": "lab"})
    await cluster.create(100, net0="virtio,bridge=lab")
    await call("POST", "/access/users", {"userid": "anna@pve"})
    await call("PUT", "/access/acl", {"path": "/vms/100", "users": "anna@pve", "roles": "PVEVMAdmin"})
    refs = await call("GET", f"{FIREWALL}/refs", user="anna@pve")
    assert [row["ref"] for row in refs] == ["+sdn/guest-ipam-100"]
    for name in ("lab-all", "none-all"):
        with pytest.raises(ParameterError, match=f"there is no IP set 'sdn/{name}'"):
            await call("POST", f"{FIREWALL}/rules", {**RULE, "source": f"+sdn/{name}"}, user="anna@pve")
    await call("POST", f"{FIREWALL}/rules", {**RULE, "source": "+sdn/lab-all"})
    await call("PUT", f"{FIREWALL}/rules/0", {"comment": "hers to change"}, user="anna@pve")

    await call("POST", "/cluster/firewall/rules", {**RULE, "source": "+sdn/guest-ipam-101"})
    await call("PUT", "/cluster/firewall/options", {"enable": 1})
    loader = cluster["n2"].service(Loader)
    await until(lambda: loader.files)
    await cluster.create(101, net0="virtio,bridge=lab")
    await until(lambda: [*map(str, loader.files.cluster.rules[0].source.spans)] == ["10.77.0.101"])


async def test_a_move_applies_a_simple_zone(three_nodes: ThreeNodes) -> None:
    files = {
        "sdn/zones.cfg": "simple: nat\n\tnodes pve1\n",
        "sdn/vnets.cfg": "vnet: lab\n\tzone nat\n",
        "sdn/.running-config": '{"version":1,"zones":{"ids":{"nat":{"type":"simple","nodes":{"pve1":1}}}},'
        '"vnets":{"ids":{"lab":{"type":"vnet","zone":"nat"}}}}',
        "nodes/pve1/qemu-server/100.conf": "net0: virtio=BC:24:11:00:00:01,bridge=lab\n",
    }
    archive, _ = run_script(make_tree(three_nodes.root / "old", files))
    await three_nodes.run("POST", "/kvorum/move-in", {"archive": str(archive), "yes": 1})
    (row,) = await three_nodes.call("GET", NETWORKS)
    assert (row["name"], row["nodes"], row.get("state"), row["guests"][0]["vmid"]) == (
        "lab",
        ["n1"],
        None,
        100,
    )


async def test_a_removed_forward_takes_the_rule_that_kept_it_open(three_nodes: ThreeNodes) -> None:
    nodes, rules = three_nodes, "[RULES]\nIN DROP -p tcp -dport 8080\n"
    await nodes.call("POST", "/kvorum/cluster/networks", {"name": "lab"})
    await nodes.create(100, net0="virtio,bridge=lab")
    await nodes.call("POST", "/kvorum/cluster/forwards", {"port": 8080, "vmid": 100})
    await nodes.store.write("firewall/cluster.fw", rules)
    await edit_files(nodes.store, keep_forwards_open, who="root@pam")
    assert "IN ACCEPT" in Edit(nodes.store).text("firewall/cluster.fw")
    await nodes.call("DELETE", "/kvorum/cluster/forwards/8080")
    assert Edit(nodes.store).text("firewall/cluster.fw") == rules
