"""Tests the networks' API, and how addresses and gateways follow guests and nodes."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any

import pytest
from api_schema import answer_faults
from three_nodes import ThreeNodes, until

from kvorum.api.declaration import Identity
from kvorum.core.errors import Conflict, KvorumError, ParameterError, PermissionDenied
from kvorum.guests.model.addresses import leases_of
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.node_dns import name_servers, with_network_defaults
from kvorum.guests.model.registry import Registry
from kvorum.host_network.vnets import config, ipam, stored
from kvorum.network.sdn.leases import Follower
from kvorum.network.sdn.loader import NetworkLoader
from kvorum.network.sdn.problems import find
from kvorum.store import Edit

NETWORKS, FORWARDS, SDN = "/kvorum/cluster/networks", "/kvorum/cluster/forwards", "/cluster/sdn"
CARD, DISK = "virtio,bridge=lab", "shared:0.01,format=qcow2"
REACH = "/kvorum/cluster/guest-addresses"


async def network(cluster: ThreeNodes, name: str = "lab") -> Any:
    return next(row for row in await cluster.call("GET", NETWORKS) if row["name"] == name)


async def guests(cluster: ThreeNodes) -> dict[int, tuple[str, str]]:
    return {
        row["vmid"]: (row.get("address"), row.get("hostname")) for row in (await network(cluster))["guests"]
    }


def gateways(cluster: ThreeNodes) -> list[str]:
    return [node for node, report in stored.reports(cluster["n3"].store).items() if "lab" in report.serving]


async def problems(cluster: ThreeNodes) -> dict[str, str]:
    found = {}
    for node in cluster.nodes.values():
        own = await find(node.service(NetworkLoader), node.service(Follower), Registry(node.store))
        found |= {each.code: each.message for each in own}
    return found


async def test_a_guest_keeps_address_name_and_forward_and_a_clone_gets_its_own(
    three_nodes: ThreeNodes,
) -> None:
    cluster, vm = three_nodes, "/nodes/n2/qemu/100"
    await cluster.call("POST", NETWORKS, {"name": "lab"})
    await cluster.create(100, name="web", net0=CARD, scsi0=DISK, ipconfig0="ip=10.77.0.9/24,gw=10.77.0.1")
    await cluster.call("POST", FORWARDS, {"port": 8080, "vmid": 100, "to-port": 80})
    await cluster.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2"})
    await cluster.run("POST", "/nodes/n2/vzdump", {"vmid": 100, "storage": "shared"})
    (backup,) = await cluster.call("GET", "/nodes/n2/storage/shared/content", {"content": "backup"})
    await cluster.run("POST", "/nodes/n2/qemu", {"vmid": 100, "archive": backup["volid"], "force": 1})
    await cluster.run("POST", f"{vm}/clone", {"newid": 101, "name": "web", "full": 1})
    await cluster.run(
        "POST", "/nodes/n2/qemu", {"vmid": 102, "archive": backup["volid"], "storage": "shared", "unique": 0}
    )
    assert await guests(cluster) == {
        100: ("10.77.0.9", "web"),
        101: ("10.77.0.101", "web-101"),
        102: (None, None),
    }
    assert cluster.config(101).text("ipconfig0") == "ip=dhcp"
    with pytest.raises(KvorumError, match="net0: VM 100 has the MAC address"):
        await cluster.run("POST", "/nodes/n2/qemu/102/status/start")
    await until(lambda: cluster["n2"].service(Follower).refusals)
    assert "VM 102 can't start" in (await problems(cluster))["guest-network-unusable"]
    assert [row["address"] for row in await cluster.call("GET", FORWARDS)] == ["10.77.0.9"]
    (reach,) = await cluster.call("GET", REACH, {"vms": "100,999"})
    assert (reach["addresses"], [each["port"] for each in reach["forwards"]]) == (["10.77.0.9"], [8080])
    for path in (NETWORKS, FORWARDS):
        assert not list(answer_faults("GET", path, {"data": await cluster.call("GET", path)}))

    with pytest.raises(KvorumError, match="network 'lab' is in use by VM 100, 101 and 102"):
        await cluster.call("DELETE", f"{NETWORKS}/lab")
    for vmid in (100, 101, 102):
        await cluster.run("DELETE", f"/nodes/n2/qemu/{vmid}")
    assert not stored.leases(cluster.store).all and not await cluster.call("GET", FORWARDS)
    await cluster.call("DELETE", f"{NETWORKS}/lab")
    assert config.read(Edit(cluster.store).text) == config.NOTHING and not await problems(cluster)


async def test_twenty_guests_at_once_get_an_address_each_until_the_range_is_full(
    three_nodes: ThreeNodes,
) -> None:
    cluster = three_nodes
    await cluster.call("POST", NETWORKS, {"name": "lab", "range": "10.7.0.0/28"})
    creations = (cluster.create(vmid, f"n{vmid % 3 + 1}", net0=CARD) for vmid in range(100, 120))
    errors = [str(each) for each in await asyncio.gather(*creations, return_exceptions=True) if each]
    assert len(errors) == 7 and all("network 'lab' has no free address" in each for each in errors)
    assert (
        len({address for address, _ in (await guests(cluster)).values()}) == len(cluster.store.guests()) == 13
    )


async def test_a_public_range_gets_a_warning(three_nodes: ThreeNodes) -> None:
    for name, addresses, count in (("own", "10.7.0.0/24", 0), ("taken", "11.7.0.0/24", 1)):
        said: list[str] = []
        await three_nodes.answer(
            Identity("root@pam"), "POST", NETWORKS, {"name": name, "range": addresses}, warnings=said
        )
        assert sum("is a public range" in each for each in said) == count


async def test_a_card_that_is_written_by_hand_gets_an_address(three_nodes: ThreeNodes) -> None:
    cluster, path = three_nodes, "nodes/n2/lxc/200.conf"
    await cluster.store.write(
        path, "hostname: dns\nnet0: name=eth0,bridge=lab,hwaddr=BC:24:11:00:00:01,ip=dhcp\n"
    )
    await cluster.call("POST", NETWORKS, {"name": "lab"})
    await until(lambda: stored.leases(cluster.store).all)
    assert await guests(cluster) == {200: ("10.77.0.200", "dns")}
    await cluster.call("POST", f"{SDN}/vnets", {"vnet": "later", "zone": "lab", "tag": 9})
    await until(lambda: cluster["n2"].service(NetworkLoader).unusable())
    assert not await problems(cluster)
    await cluster.call("POST", FORWARDS, {"port": 53, "protocol": "udp", "vmid": 200})
    with pytest.raises(
        KvorumError, match="TCP port 53 does not exist; for the other one, add '--protocol udp'"
    ):
        await cluster.call("DELETE", f"{FORWARDS}/53")
    await cluster.store.write(path, "hostname: dns\n")
    await until(lambda: not stored.leases(cluster.store).all)
    assert "guest 200 has no address in a private network" in (await problems(cluster))["forward-unusable"]


async def test_the_usual_mistakes_in_networks_and_rules_have_codes(three_nodes: ThreeNodes) -> None:
    cluster, firewall = three_nodes, "/cluster/firewall"
    await cluster.call("POST", NETWORKS, {"name": "lab"})
    await cluster.create(100, net0=CARD)
    await cluster.call("POST", FORWARDS, {"port": 8080, "vmid": 100})
    rule = {"type": "in", "action": "ACCEPT"}
    for path, values, field, code in (
        (NETWORKS, {"name": "lab"}, "name", "name-taken"),
        (NETWORKS, {"name": "vmbr7"}, "name", "name-reserved"),
        (FORWARDS, {"port": 8080, "vmid": 100}, "port", "port-forwarded"),
        (FORWARDS, {"port": 8006, "vmid": 100}, "port", "port-of-nodes"),
        (f"{firewall}/rules", rule | {"source": "office"}, "source", "firewall-name-missing"),
        (f"{firewall}/rules", rule | {"dest": "+office"}, "dest", "firewall-name-missing"),
    ):
        with pytest.raises(ParameterError) as error:
            await cluster.call("POST", path, values)
        assert error.value.causes[field]["code"] == code
    await cluster.call("POST", f"{firewall}/groups", {"group": "web"})
    await cluster.call("POST", f"{firewall}/groups/web", rule)
    with pytest.raises(KvorumError) as refused:
        await cluster.call("DELETE", f"{firewall}/groups/web")
    assert refused.value.cause == {"code": "firewall-not-empty", "values": {"name": "web"}}


async def test_ranges_and_high_ports_are_forwarded(three_nodes: ThreeNodes) -> None:
    cluster, calls = three_nodes, {"port": "10000-10100", "protocol": "udp", "vmid": 100}
    said: list[str] = []
    await cluster.answer(Identity("root@pam"), "POST", NETWORKS, {"name": "lab", "mtu": 1230}, warnings=said)
    assert said == ["guests in 'lab' have no IPv6, because its MTU 1230 is below 1280"]
    await cluster.create(100, net0=CARD)
    assert (await cluster.call("POST", FORWARDS, calls))["last-port"] == 10100
    await cluster.call("POST", FORWARDS, {"port": 51413, "vmid": 100})
    for values, refusal in (
        ({"port": 10100}, "UDP ports 10000 to 10100 are forwarded to guest 100"),
        ({"port": "9-20", "to-port": 80}, "a range leads to the same ports"),
        ({"port": "20-9"}, "write the lower port first"),
        ({"port": "9,20"}, "is not a port"),
        ({"port": "5000-6000"}, "the nodes use UDP ports 5405 to 5414"),
    ):
        with pytest.raises(ParameterError) as error:
            await cluster.call("POST", FORWARDS, calls | values)
        assert refusal in str(error.value.errors)
    with pytest.raises(KvorumError, match="that has one of them: 10000-10100"):
        await cluster.call("DELETE", f"{FORWARDS}/10000", {"protocol": "udp"})
    await cluster.call("POST", FORWARDS, {"port": 10050, "vmid": 100})
    with pytest.raises(KvorumError, match="add '--protocol udp'"):  # and not: remove the one for TCP
        await cluster.call("DELETE", f"{FORWARDS}/10000-10100")
    await cluster.call("DELETE", f"{FORWARDS}/10000-10100", {"protocol": "udp"})
    await cluster.call("PUT", f"{NETWORKS}/lab", {"mtu": 1280})
    await cluster.call("POST", FORWARDS, {"port": 61000, "vmid": 100})


async def test_a_card_gets_the_address_gateway_and_name_server_of_its_network(
    three_nodes: ThreeNodes,
) -> None:
    cluster, store = three_nodes, three_nodes.store
    await store.write("sdn/zones.cfg", "simple: near\n\tdhcp dnsmasq\n")
    await store.write("sdn/vnets.cfg", "vnet: near\n\tzone near\n")
    subnet = "subnet: near-10.9.0.0-24\n\tvnet near\n\tgateway 10.9.0.1\n\tdhcp-dns-server 192.0.2.53\n"
    await store.write("sdn/subnets.cfg", subnet)
    await cluster.run("PUT", SDN)
    await cluster.call("POST", NETWORKS, {"name": "lab"})
    await cluster.call("POST", NETWORKS, {"name": "shut", "nat": 0})

    def container(*cards: str) -> Any:
        lines = (f"net{n}: name=eth{n},hwaddr=BC:24:11:00:00:0{n},bridge={c}\n" for n, c in enumerate(cards))
        return ContainerConfig.parse(200, "".join(lines))

    await store.write("nodes/n1/lxc/200.conf", container("lab").document.render())
    await until(lambda: stored.leases(store).all)
    for cards, inside in (
        (["lab"], [("dhcp", "")]),
        (["lab,ip=10.77.0.60/24"], [("10.77.0.60/24", "10.77.0.1")]),
        (["lab,ip=10.77.0.60/24,gw=10.77.0.2"], [("10.77.0.60/24", "10.77.0.2")]),
        (["lab,ip=manual", "vmbr0", "near"], [("manual", ""), ("", ""), ("", "")]),
        (["shut,ip=10.77.1.60/24"], [("10.77.1.60/24", "")]),
        (["lab", "vmbr0,ip=dhcp", "shut"], [("10.77.0.200/24", ""), ("dhcp", ""), ("dhcp", "")]),
        (["lab", "shut,ip=dhcp"], [("dhcp", ""), ("dhcp", "")]),  # the DHCP of 'shut' names no router
        (["lab,ip=10.77.0.60/24", "shut,ip=dhcp"], [("10.77.0.60/24", "10.77.0.1"), ("dhcp", "")]),
    ):
        config = with_network_defaults(store, container(*cards))
        assert [(each.ip, each.gw) for each in config.cards.values()] == inside
    for cards, server in (
        (["near"], "192.0.2.53"),
        (["shut", "lab"], "10.77.0.1"),
        (["shut", "vmbr0"], None),
    ):
        found = name_servers(store, container(*cards))
        assert (found and found.servers[0]) == server
    await cluster.create(100, net0=CARD, net1=CARD, ipconfig0="ip=10.77.0.9/24")
    shown = await cluster.call("GET", "/nodes/n1/qemu/100/cloudinit/dump", {"type": "network"})
    assert "10.77.0.1" in shown.partition("gateway:")[2].split()[0] and "eth1" not in shown
    assert cluster.config(100).text("ipconfig0") == "ip=10.77.0.9/24"

    def has_lease(network: str) -> bool:
        return any(vnet.name == network for _, vnet, _ in leases_of(store, Registry(store).config(200)))

    for port, (cards, is_warned) in enumerate(
        (
            (["lab", "vmbr0,ip=dhcp"], True),
            (["lab", "vmbr0,ip=192.0.2.7/24,gw=192.0.2.1"], True),
            (["lab", "vmbr0,ip=192.0.2.7/24"], False),
            (["lab", "shut,ip=dhcp"], False),
            (["shut", "vmbr0,ip=dhcp"], False),  # the guest sees the gateway as the client
        ),
        8080,
    ):
        said: list[str] = []
        await store.write("nodes/n1/lxc/200.conf", container(*cards).document.render())
        await until(partial(has_lease, cards[0]))
        forward = {"port": port, "vmid": 200, "network": cards[0]}
        await cluster.answer(Identity("root@pam"), "POST", FORWARDS, forward, warnings=said)
        assert any("its default route is on net1" in each for each in said) == is_warned, cards


async def test_an_address_stays_taken_while_a_guest_may_use_it(three_nodes: ThreeNodes) -> None:
    cluster, vm = three_nodes, "/nodes/n1/qemu/100"

    def addresses(vmid: int) -> set[str]:
        return {str(each.address) for each in stored.leases(cluster.store).by_guest.get(vmid, ())}

    await cluster.call("POST", NETWORKS, {"name": "lab"})
    await cluster.create(100, net0=CARD, ipconfig0="ip=10.77.0.9/24")
    await cluster.run("POST", f"{vm}/status/start")
    await cluster.call("PUT", f"{vm}/config", {"ipconfig0": "ip=10.77.0.10/24"})
    with pytest.raises(KvorumError, match=r"10\.77\.0\.9 belongs to VM 100"):
        await cluster.create(101, net0=CARD, ipconfig0="ip=10.77.0.9/24")
    await cluster.run("POST", f"{vm}/status/stop")
    await until(lambda: addresses(100) == {"10.77.0.10"})
    await cluster.store.write(ipam.FILE, "{}")  # an older version is restored
    await until(lambda: addresses(100) == {"10.77.0.10"})


async def test_a_rollback_into_a_full_network_ends_and_an_unplugged_card_is_no_problem(
    three_nodes: ThreeNodes,
) -> None:
    cluster, vm = three_nodes, "/nodes/n1/qemu/100"
    await cluster.call("POST", NETWORKS, {"name": "lab", "range": "10.7.0.0/29"})
    await cluster.create(100, net0=f"{CARD},link_down=1", scsi0=DISK)
    await cluster.run("POST", f"{vm}/snapshot", {"snapname": "inside"})
    await cluster.call("PUT", f"{vm}/config", {"delete": "net0"})
    for vmid in range(101, 106):
        await cluster.create(vmid, net0=CARD)
    await cluster.run("POST", f"{vm}/snapshot/inside/rollback")
    await cluster.run("POST", f"{vm}/status/start")
    assert not await problems(cluster)


async def test_a_network_stays_while_a_firewall_rule_names_it(three_nodes: ThreeNodes) -> None:
    await three_nodes.call("POST", NETWORKS, {"name": "lab"})
    rule = {"type": "in", "action": "DROP", "source": "+sdn/lab-all", "enable": 1}
    await three_nodes.call("POST", "/cluster/firewall/rules", rule)
    with pytest.raises(
        KvorumError, match=r"a firewall rule in /etc/pve/firewall/cluster\.fw names network 'lab'"
    ):
        await three_nodes.call("DELETE", f"{NETWORKS}/lab")


async def test_a_damaged_record_of_addresses_is_reported_and_never_overwritten(
    three_nodes: ThreeNodes,
) -> None:
    cluster = three_nodes
    await cluster.call("POST", NETWORKS, {"name": "lab"})
    await cluster.store.write(ipam.FILE, '{"zones":')
    with pytest.raises(KvorumError, match=r"pve-ipam-state\.json can't be read"):
        await cluster.create(100, net0=CARD)
    await cluster.create(101, net0="virtio,bridge=vmbr0")
    assert Edit(cluster.store).text(ipam.FILE) == '{"zones":' and "network-file-damaged" in await problems(
        cluster
    )


async def test_the_gateway_leaves_a_node_in_maintenance_and_a_dead_one(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0=DISK)
    await cluster.manage(100, "stopped")
    first = (await cluster.call("POST", NETWORKS, {"name": "lab"}))["gateway-node"]
    await cluster.call("POST", "/kvorum/cluster/ha/maintenance", {"node": first, "enable": 1})
    await until(lambda: gateways(cluster) not in ([], [first]) and len(gateways(cluster)) == 1)
    second = (await network(cluster))["gateway-node"]
    await cluster[second].kill()
    (third,) = {"n1", "n2", "n3"} - {first, second}
    await until(lambda: stored.gateways(cluster.store.read(stored.GATEWAYS))["lab"].node == third)


async def test_changes_wait_until_they_are_applied_and_can_be_discarded(three_nodes: ThreeNodes) -> None:
    cluster, call, subnets = three_nodes, three_nodes.call, f"{SDN}/vnets/web/subnets"
    token = {"lock-token": await call("POST", f"{SDN}/lock")}
    with pytest.raises(Conflict, match="another client has locked"):
        await call("POST", NETWORKS, {"name": "lab"})
    await call(
        "POST", f"{SDN}/zones", {"zone": "nat", "type": "simple", "dhcp": "dnsmasq", "mtu": 1400, **token}
    )
    await call("POST", f"{SDN}/vnets", {"vnet": "web", "zone": "nat", **token})
    ranges = ["start-address=10.7.0.50,end-address=10.7.0.99"]
    new = {"subnet": "10.7.0.0/24", "type": "subnet", "gateway": "10.7.0.1", "dhcp-range": ranges}
    await call("POST", subnets, new | token)
    await cluster.create(100, net0="virtio,bridge=web")
    with pytest.raises(KvorumError, match="network 'web' is not applied yet"):
        await cluster.run("POST", "/nodes/n1/qemu/100/status/start")
    assert await call("GET", "/nodes/n2/sdn/zones") == [{"zone": "nat", "status": "pending"}]
    await cluster.run("PUT", SDN, token)
    assert await call("GET", "/nodes/n2/sdn/zones/nat/content") == [{"vnet": "web", "status": "available"}]
    await cluster.run("POST", "/nodes/n1/qemu/100/status/start")
    assert [row["ip"] for row in await call("GET", f"{SDN}/ipams/pve/status")] == ["10.7.0.1", "10.7.0.50"]
    (row,) = await call("GET", subnets)
    assert (row["id"], row["cidr"], row["mask"], row["zone"]) == (
        "nat-10.7.0.0-24",
        "10.7.0.0/24",
        "24",
        "nat",
    )
    assert row["dhcp-range"] == [{"start-address": "10.7.0.50", "end-address": "10.7.0.99"}]

    before = config.read(Edit(cluster.store).text)
    await call("PUT", f"{SDN}/zones/nat", {"delete": "mtu", "nodes": "n2"})
    await call("POST", NETWORKS, {"name": "lab"})
    zone = await call("GET", f"{SDN}/zones/nat", {"pending": 1})
    assert (zone["state"], zone["mtu"], zone["pending"]) == (
        "changed",
        1400,
        {"mtu": "deleted", "nodes": "n2"},
    )
    with pytest.raises(KvorumError, match="'web' is in use on a node that would lose it by VM 100"):
        await cluster.run("PUT", SDN)
    await call("POST", f"{SDN}/rollback")
    await call("DELETE", f"{NETWORKS}/lab")
    assert config.read(Edit(cluster.store).text) == before


async def test_a_typing_error_is_not_applied_and_can_be_discarded(three_nodes: ThreeNodes) -> None:
    cluster, store = three_nodes, three_nodes.store
    await cluster.call("POST", NETWORKS, {"name": "lab"})
    for file, right, wrong, refusal in (
        (
            "zones",
            "kvorum-private",
            "kvorum-privat",
            "line 2: kvorum-privat: it is unknown and ignored; write 'kvorum-private'",
        ),
        ("subnets", "snat", "snta", "snta: it is unknown and ignored; write 'snat'"),
        ("vnets", "vnet: lab", "vnet lab", "vnets.cfg, line 1: "),
    ):
        before = Edit(store).text(path := f"sdn/{file}.cfg")
        await store.write(path, before.replace(right, wrong))
        with pytest.raises(KvorumError, match=refusal):
            await cluster.run("PUT", SDN)
        await cluster.call("POST", f"{SDN}/rollback")
        assert sorted(Edit(store).text(path).split()) == sorted(before.split())
    assert ((row := await network(cluster))["type"], row["nat"]) == ("private", True)
    with pytest.raises(ParameterError) as error:
        await cluster.call("POST", NETWORKS, {"name": "vmbr7"})
    assert "the nodes' own bridges" in error.value.errors["name"]


async def test_addresses_can_be_reserved_and_changed_but_never_given_twice(three_nodes: ThreeNodes) -> None:
    cluster, ips, mac = three_nodes, f"{SDN}/vnets/lab/ips", "BC:24:11:00:00:01"
    await cluster.call("POST", NETWORKS, {"name": "lab"})
    await cluster.call("POST", ips, {"zone": "lab", "ip": "10.77.0.9", "mac": mac})
    await cluster.call("POST", ips, {"zone": "lab", "ip": "10.77.0.101"})
    await cluster.create(100, net0=f"virtio={mac},bridge=lab")
    await cluster.create(101, net0=CARD)
    for verb, values, refusal in (
        ("POST", {"ip": "10.77.0.9"}, "belongs to VM 100"),
        ("POST", {"ip": "10.77.0.1"}, "not an address for a guest"),
        ("PUT", {"ip": "10.77.0.102", "mac": mac}, "belongs to VM 101"),
        ("DELETE", {"ip": "10.77.0.9"}, "belongs to VM 100"),
    ):
        with pytest.raises(KvorumError) as error:
            await cluster.call(verb, ips, {"zone": "lab", **values})
        assert refusal in f"{error.value} {getattr(error.value, 'errors', '')}"
    await cluster.call("DELETE", ips, {"zone": "lab", "ip": "10.77.0.101"})
    await cluster.call("PUT", ips, {"zone": "lab", "ip": "10.77.0.101", "mac": mac})
    assert [address for address, _ in (await guests(cluster)).values()] == ["10.77.0.101", "10.77.0.102"]


async def test_copied_files_wait_and_what_kvorum_lacks_stays_in_them(three_nodes: ThreeNodes) -> None:
    cluster, zones = three_nodes, "evpn: far\n\tcontroller c\n\tvrf-vxlan 9\n\nsimple: near\n"
    await cluster.store.write("sdn/zones.cfg", zones)
    await cluster.store.write("sdn/vnets.cfg", "vnet: aa\n\tzone far\n\ttag 7\n\nvnet: bb\n\tzone near\n")
    await cluster.store.write(
        config.RUNNING, '{"version":3,"vnets":{"ids":{"bb":{"type":"vnet","zone":"near"}}}}'
    )
    assert [row["state"] for row in await cluster.call("GET", NETWORKS)] == ["new", "new"]
    task = await cluster.run("PUT", SDN)
    assert task.log.count("WARN:") == 1 and "zone 'far' has no effect: Kvorum has no EVPN zones" in task.log
    assert Edit(cluster.store).text("sdn/zones.cfg") == zones
    for path, values, refusal in (
        ("zones", {"zone": "qq", "type": "qinq"}, "no QinQ zones"),
        ("zones", {"zone": "vx", "type": "vxlan", "fabric": "f"}, "no fabrics"),
        ("zones", {"zone": "ss", "type": "simple", "ipam": "netbox"}, "no outside IPAM"),
        ("vnets", {"vnet": "cc", "zone": "far", "tag": 8}, "no EVPN zones"),
        ("controllers", {}, "no EVPN"),
    ):
        with pytest.raises(KvorumError, match=refusal):
            await cluster.call("POST", f"{SDN}/{path}", values)


async def test_a_tenant_sees_and_uses_only_its_network_and_its_rights_go_with_that(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, ann = three_nodes, "ann@pve"
    for name in ("lab", "other"):
        await cluster.call("POST", NETWORKS, {"name": name})
    await cluster.create(100)
    await cluster.create(101, net0=CARD)
    await cluster.call("POST", FORWARDS, {"port": 8080, "vmid": 101})
    await cluster.call("POST", "/access/users", {"userid": ann})
    for path, role in (
        ("/vms/100", "PVEVMAdmin"),
        ("/sdn/zones/lab/lab", "PVESDNUser"),
        ("/sdn/zones/localnetwork", "PVESDNUser"),
    ):
        await cluster.call("PUT", "/access/acl", {"path": path, "users": ann, "roles": role})
    await cluster.call("PUT", "/nodes/n1/qemu/100/config", {"net0": CARD}, user=ann)
    (row,) = await cluster.call("GET", NETWORKS, user=ann)
    assert [guest["vmid"] for guest in row["guests"]] == [100] and not row["forwards"]

    async def agent(*_: object, **__: object) -> object:
        texts = ("127.0.0.1", "fe80::1%3", "2001:db8::7", "<b>", "192.0.2.7")
        return [{"name": "down"}, {"ip-addresses": [{"ip-address": each} for each in texts]}]

    monkeypatch.setattr("kvorum.guests.vm.machine.agent.AgentChannel.execute", agent)
    await cluster.call("PUT", "/nodes/n1/qemu/100/config", {"agent": 1})
    await cluster.run("POST", "/nodes/n1/qemu/100/status/start")
    (reach,) = await cluster.call("GET", REACH, {"vms": "100,101"}, user=ann, on="n2")
    assert reach["addresses"] == ["10.77.0.100", "192.0.2.7", "2001:db8::7"]
    await cluster.run("POST", "/nodes/n1/qemu/100/status/stop")
    offered = await cluster.call("GET", "/nodes/n1/network", {"type": "vnet"}, user=ann)
    assert [each["iface"] for each in offered] == ["lab"]
    for verb, path, values in (
        ("PUT", "/nodes/n1/qemu/100/config", {"net0": "virtio,bridge=other"}),
        ("POST", FORWARDS, {"port": 8081, "vmid": 100}),
        ("PUT", f"{NETWORKS}/lab", {"allow": "10.0.0.0/8"}),
        ("PUT", f"{SDN}/vnets/lab", {"kvorum-allow": "10.0.0.0/8"}),
        ("GET", f"{SDN}/vnets/other/subnets", {}),
    ):
        with pytest.raises(PermissionDenied):
            await cluster.call(verb, path, values, user=ann)
    for vmid in (100, 101):
        await cluster.run("DELETE", f"/nodes/n1/qemu/{vmid}")
    await cluster.call("DELETE", f"{NETWORKS}/lab")
    assert [row["path"] for row in await cluster.call("GET", "/access/acl")] == ["/sdn/zones/localnetwork"]
