"""Sends real packets through the guests' networks: ``python vnet_packets.py SCENARIO[:ARGUMENT]...``.

The script runs as root. Each node, guest and neighbour is a network namespace, and the nodes get their
devices and rules from the product's own plan. A failed check ends the script with a traceback.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import itertools
import os
import re
import socket
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from ipaddress import IPv4Address, ip_address
from pathlib import Path

from kvorum.core.guest_errors import GuestError
from kvorum.core.own_interfaces import PASSING_LABEL
from kvorum.host_network import kernel
from kvorum.host_network.links import tap, vlan
from kvorum.host_network.links.nic import Nic
from kvorum.host_network.vnets import config, model, stored, values
from kvorum.host_network.vnets.forwards import Forward
from kvorum.host_network.vnets.ipam import Lease, Leases
from kvorum.network.firewall import connections, nft, vnets
from kvorum.network.firewall.chains import Card, Needs, card_chains, forward_chains
from kvorum.network.firewall.kernel import run_nft
from kvorum.network.firewall.last_good import Chooser, Texts
from kvorum.network.firewall.model import TCP, UDP, Action
from kvorum.network.firewall.plan import Compiler
from kvorum.network.firewall.steps import Packet, single
from kvorum.network.sdn import checks, host, plan
from kvorum.network.sdn.kernel import Kernel
from kvorum.network.sdn.links import occupied

NEW_NETWORK, NEW_MOUNTS = 0x4000_0000, 0x2_0000
LIBC = ctypes.CDLL(None, use_errno=True)
ROUTER, OUTSIDE, MOVING = "198.18.10.201", "198.18.20.1", "198.18.10.77"
MANUAL = Path("/opt/networks.md")
PASSES_S, BLOCKED_S = 20.0, 0.15
"""How long a packet may take if it should arrive, and how long one that should not is waited for."""


def run(script: str) -> str:
    return subprocess.run(["sh", "-ec", script], check=True, stdout=subprocess.PIPE, text=True).stdout


def own_mounts() -> None:
    """Lets this process mount each namespace's sysfs."""
    assert LIBC.unshare(NEW_MOUNTS) == 0
    run("mount --make-rprivate /")


class Machine:
    """A network namespace."""

    def __init__(self) -> None:
        assert LIBC.unshare(NEW_NETWORK) == 0, os.strerror(ctypes.get_errno())
        self._descriptor = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        self.path = f"/proc/{os.getpid()}/fd/{self._descriptor}"
        self.run("ip link set lo up; echo 0 >/proc/sys/net/ipv6/conf/default/accept_dad")

    def enter(self) -> None:
        assert LIBC.setns(self._descriptor, NEW_NETWORK) == 0

    @contextlib.contextmanager
    def with_sysfs(self) -> Iterator[None]:
        self.enter()
        assert LIBC.mount(b"sysfs", b"/sys", b"sysfs", 0, None) == 0
        try:
            yield
        finally:
            LIBC.umount2(b"/sys", 2)

    def run(self, script: str) -> str:
        self.enter()
        return run(script)

    def open(self, type: int = socket.SOCK_STREAM, family: int = socket.AF_INET) -> socket.socket:
        self.enter()
        made = socket.socket(family, type)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        made.settimeout(PASSES_S)
        return made

    def listen(
        self, port: int, type: int = socket.SOCK_STREAM, family: int = socket.AF_INET
    ) -> socket.socket:
        server = self.open(type, family)
        server.bind(("", port))
        if type == socket.SOCK_STREAM:
            server.listen()
        return server


def connected(
    client: Machine, address: str, port: int, server: socket.socket
) -> tuple[socket.socket, socket.socket]:
    (near := client.open()).connect((address, port))
    far = server.accept()[0]
    far.settimeout(PASSES_S)
    return near, far


def carries(sender: socket.socket, receiver: socket.socket) -> None:
    """Checks that packets of full size arrive."""
    sender.sendall(bytes(8000))
    left = 8000
    while left:
        left -= len(receiver.recv(left))


def seen_as(client: Machine, address: str, port: int, server: Machine, server_port: int = 0) -> str:
    """Checks that a connection works in both directions, and returns the client's address at the server."""
    with server.listen(server_port or port) as listener:
        near, far = connected(client, address, port, listener)
        with near, far:
            carries(near, far)
            carries(far, near)
            return far.getpeername()[0]


def is_blocked(client: Machine, address: str, server: Machine, source: str = "") -> bool:
    """Returns whether a datagram is lost. One way is enough for harm."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with (
        server.listen(7000, socket.SOCK_DGRAM, family) as receiver,
        client.open(socket.SOCK_DGRAM, family) as sender,
    ):
        if source:
            sender.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
            sender.bind((source, 0))
        sender.sendto(b"x", socket.getaddrinfo(address, 7000)[0][4])
        return not arrives(receiver, BLOCKED_S)


def arrives(receiver: socket.socket, within_s: float = PASSES_S) -> bool:
    receiver.settimeout(within_s)
    with contextlib.suppress(TimeoutError):
        return bool(receiver.recv(2000))
    return False


def private(
    name: str, third: int, *vnet_options: str, nat: bool = True, mtu: int = 1400
) -> tuple[str, str, str]:
    """Returns the sections of a private network with 10.7.THIRD.0/24."""
    options = "".join(f"\t{each}\n" for each in vnet_options)
    return (
        f"vxlan: {name}\n\tkvorum-private 1\n\tmtu {mtu}\n",
        f"vnet: {name}\n\tzone {name}\n\ttag {third + 7}\n{options}",
        f"subnet: {name}-10.7.{third}.0-24\n\tvnet {name}\n\tgateway 10.7.{third}.1\n\tsnat {nat:d}\n",
    )


class Site:
    """Two nodes and their router on one switch. The nodes also share a second link with a neighbour."""

    def __init__(self, folder: Path, *, filters_bridges: bool = False, over_ipv6: bool = False) -> None:
        self.router, self.neighbour, self.nodes = Machine(), Machine(), {"n1": Machine(), "n2": Machine()}
        self.kernels = {name: Kernel(folder / name) for name in self.nodes}
        self.leases: list[Lease] = []
        self.forwards: list[Forward] = []
        self.taken: dict[str, tuple[str, ...]] = {}
        self.gateway, self.networks = "n1", model.Networks()
        self.tunnels = {n: f"2001:db8::{n[1]}" if over_ipv6 else f"198.18.10.{n[1]}" for n in self.nodes}
        for machine, own in ((self.router, ROUTER), (self.neighbour, "198.18.11.201")):
            machine.run(f"ip link add sw up type bridge; ip address add {own}/24 dev sw")
        self.router.run(f"ip address add {OUTSIDE}/32 dev lo")
        for name, node in self.nodes.items():
            for number, other in enumerate((self.router, self.neighbour)):
                node.run(f"ip link add eth{number} up type veth peer name {name} netns {other.path}")
                node.run(f"ip address add 198.18.1{number}.{name[1]}/24 dev eth{number}")
                other.run(f"ip link set {name} master sw up")
            node.run(f"ip route add default via {ROUTER}; ip address add 2001:db8::{name[1]}/64 dev eth0")
            node.run("echo 0 >/proc/sys/net/ipv4/ip_forward")
        self.filter_bridges(filters_bridges)

    def filter_bridges(self, is_on: bool) -> None:
        """Says whether bridged frames pass the nodes' IP rules. A kernel without br_netfilter can't do so."""
        for node in self.nodes.values():
            node.enter()
            for setting in Path("/proc/sys/net/bridge").glob("bridge-nf-call-ip*"):
                setting.write_text(f"{is_on:d}")

    def apply(self, *networks: tuple[str, str, str]) -> None:
        texts = {kind.file: "\n".join(each[n] for each in networks) for n, kind in enumerate(config.Kind)}
        self.networks = model.build(config.read(texts.__getitem__), 1)
        assert not self.networks.errors, self.networks.errors
        self.load()

    def load(self) -> None:
        reports = {
            name: stored.Report(
                1,
                (f"198.18.10.{name[1]}/24", f"198.18.11.{name[1]}/24"),
                ("198.18.10.0/24", "198.18.11.0/24"),
                end,
                taken=self.taken.get(name, ()),
            )
            for name, end in self.tunnels.items()
        }
        ends = {name: ip_address(end) for name, end in self.tunnels.items()}
        gateways = dict.fromkeys(self.networks.vnets, self.gateway)
        for name, node in sorted(self.nodes.items(), key=lambda each: each[0] == self.gateway):
            with node.with_sysfs():
                cluster = plan.Cluster(
                    name, reports, ends, stored.nodes(reports), gateways, (), occupied(kernel.read())
                )
                own = host.read(kernel.read(), self.tunnels[name])
                made = plan.make(self.networks, Leases(tuple(self.leases)), self.forwards, cluster, own)
                assert not (failures := self.kernels[name].load(made, kernel.read())), failures
                self.kernels[name].announce(made)

    def guest(self, node: str, vmid: int, bridge: str, address: str, **options: str) -> Machine:
        guest, name = Machine(), f"veth{vmid}i0"
        self.nodes[node].run(f"ip link add {name} type veth peer name eth0 netns {guest.path}")
        self.plug(node, vmid, bridge, **options)
        gateway = f"{address.rpartition('.')[0]}.1"
        mtu = min(self.networks.vnets[bridge].mtu or 1400, 1400) if bridge in self.networks.vnets else 1400
        guest.run(
            f"ip link set eth0 mtu {mtu} up; ip address add {address}/24 dev eth0; "
            f"ip route add default via {gateway}"
        )
        self.leases.append(Lease(bridge, f"{gateway[:-1]}0/24", IPv4Address(address), "any", vmid))
        return guest

    def plug(self, node: str, vmid: int, bridge: str, **options: str) -> None:
        with self.nodes[node].with_sysfs():
            tap.plug(
                f"veth{vmid}i0",
                "net0",
                vlan.cable("net0", Nic("", "", bridge, options), tap.read_bridge(bridge)),
            )


def isolation(folder: Path, bridges: str) -> None:
    site = Site(folder, filters_bridges=bridges == "filtered")
    site.apply(private("lab", 0), private("other", 1))
    (n1, n2), router = site.nodes.values(), site.router
    near, far = site.guest("n1", 100, "lab", "10.7.0.100"), site.guest("n2", 101, "lab", "10.7.0.101")
    stranger = site.guest("n1", 102, "other", "10.7.1.102")
    assert seen_as(near, "10.7.0.101", 80, far) == "10.7.0.100"
    assert seen_as(n1, "10.7.0.101", 80, far) == "10.7.0.1"
    assert not is_blocked(near, "ff02::1%eth0", far), "IPv6 works between the guests"
    for guest, node, own in ((near, n1, "10.7.0.100"), (far, n2, "10.7.0.101")):
        assert seen_as(guest, OUTSIDE, 80, router) == "198.18.10.1"
        closed = {
            "10.7.0.1": n1,
            "198.18.10.1": n1,
            "198.18.11.1": n1,
            "198.18.10.2": n2,
            "ff02::1%eth0": node,
        }
        closed |= {ROUTER: router, "198.18.11.201": site.neighbour, "10.7.1.102": stranger, "10.7.1.1": n1}
        assert [address for address, server in closed.items() if not is_blocked(guest, address, server)] == []
        assert is_blocked(guest, OUTSIDE, router, source="10.7.1.102"), (
            "a guest can't pass for another network's"
        )
        router.run("ip route replace 10.7.0.0/16 via 198.18.10.1")
        assert is_blocked(router, own, guest) and is_blocked(router, "10.7.0.1", n1)
    mac = n2.run("ip -o link show lab").split("link/ether ")[1][:17]
    far.run(f"ip neighbour replace 10.7.0.9 lladdr {mac} dev eth0; ip route add 198.18.10.2 via 10.7.0.9")
    assert is_blocked(far, "198.18.10.2", n2), "a node that is no gateway takes nothing either"
    router.run("ip route add 198.18.11.0/24 via 198.18.10.1")
    assert is_blocked(router, "198.18.11.201", site.neighbour), (
        "the node is no router between its own networks"
    )
    _only_peers_send_vxlan(site, near)
    _forged_openings_open_nothing(site, near, far)
    with n1.listen(51820, socket.SOCK_DGRAM) as own, router.listen(7000, socket.SOCK_DGRAM) as peer:
        with near.listen(51820, socket.SOCK_DGRAM) as rival:
            rival.sendto(b"x", (OUTSIDE, 7000))
            assert peer.recvfrom(9)[1][1] != 51820, "NAT leaves the node its servers' ports"
        peer.sendto(b"x", ("198.18.10.1", 51820))
        assert arrives(own)
    n1.run("nft flush table inet kvorum_sdn")
    site.load()
    assert is_blocked(near, "198.18.10.1", n1)

    with router.listen(81) as outside:
        upload = connected(near, OUTSIDE, 81, outside)
    carries(*upload)
    site.apply(
        private("lab", 0, "kvorum-allow 198.18.0.0/20,198.18.10.2,10.7.0.0/16", nat=False),
        private("other", 1),
    )
    upload[0].send(b"x")
    assert not arrives(upload[1], BLOCKED_S), "an open connection ends with its way out"
    assert seen_as(near, ROUTER, 80, router) == seen_as(near, "198.18.10.2", 80, n2) == "198.18.10.1"
    assert all(
        is_blocked(near, *each) for each in ((OUTSIDE, router), ("198.18.10.1", n1), ("10.7.1.102", stranger))
    )
    with stranger.listen(7000, socket.SOCK_DGRAM) as receiver:
        _tunnel(near, "198.18.10.2", 8, "10.7.1.255")
        assert not arrives(receiver, BLOCKED_S), "NAT makes no guest a peer"
    site.apply()  # as if the file were lost
    assert is_blocked(near, "198.18.10.1", n1) and is_blocked(near, OUTSIDE, router)
    site.apply(private("lab", 0))
    seen_as(near, "10.7.0.101", 80, far)
    for node in (n1, n2):
        node.run("for card in $(ip -o link | grep -o 'veth10.i0'); do ip link delete $card; done")
    site.apply()
    traces = (
        "nft list tables; ip -o link show group 27510; grep -l 1 /proc/sys/net/ipv4/conf/*/forwarding; true"
    )
    assert [node.run(f"set +e; {traces}") for node in (n1, n2)] == ["", ""]


def _forged_openings_open_nothing(site: Site, guest: Machine, neighbour: Machine) -> None:
    """A guest forges the first packet of a connection, so that its own packet looks like the answer."""
    site.forwards = [Forward("udp", 7001, 100, 7002)]
    site.load()
    n1 = site.nodes["n1"]
    for victim, server, first_hop in (
        ("198.18.10.1", n1, ("10.7.0.101", 7002)),
        ("10.7.0.1", n1, ("10.7.0.101", 7002)),
        (ROUTER, site.router, ("198.18.10.1", 7001)),
    ):
        with guest.open(socket.SOCK_DGRAM) as forger, server.listen(7000, socket.SOCK_DGRAM) as receiver:
            sender = guest if first_hop[1] == 7001 else neighbour
            with sender.listen(7002, socket.SOCK_DGRAM) as answering:
                forger.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
                forger.bind((victim, 7000))
                forger.sendto(b"x", first_hop)
                arrives(answering, BLOCKED_S)
                answering.sendto(b"x", (victim, 7000))
            assert not arrives(receiver, BLOCKED_S), victim
    site.forwards = []
    site.load()


def _tunnel(sender: Machine, node: str, vni: int, broadcast: str) -> None:
    """Sends a broadcast to port 7000 inside of a VXLAN."""
    addresses = socket.inet_aton(f"{broadcast[:-3]}9") + socket.inet_aton(broadcast)
    head = struct.pack("!BBHIBBH", 0x45, 0, 29, 0, 64, socket.IPPROTO_UDP, 0) + addresses
    total = sum(struct.unpack("!10H", head))
    head = head[:10] + struct.pack("!H", ~(total % 0xFFFF) & 0xFFFF) + head[12:]
    frame = b"\xff" * 6 + b"\x02\0\0\0\0\x09\x08\0" + head + struct.pack("!4H", 7000, 7000, 9, 0) + b"x"
    with sender.open(socket.SOCK_DGRAM) as link:
        link.sendto(struct.pack("!II", 0x08 << 24, vni << 8) + frame, (node, model.VXLAN_PORT))


def _only_peers_send_vxlan(site: Site, guest: Machine) -> None:
    with guest.listen(7000, socket.SOCK_DGRAM) as receiver:
        _tunnel(site.router, "198.18.10.1", 7, "10.7.0.255")
        assert not arrives(receiver, BLOCKED_S)
        _tunnel(site.nodes["n2"], "198.18.10.1", 7, "10.7.0.255")
        assert arrives(receiver)


def forwards(folder: Path, bridges: str) -> None:
    site = Site(folder, filters_bridges=bridges == "filtered")
    site.apply(private("lab", 0, f"kvorum-address {MOVING}"), private("shut", 1, nat=False))
    (n1, n2), router = site.nodes.values(), site.router
    near, far = site.guest("n1", 100, "lab", "10.7.0.100"), site.guest("n2", 101, "lab", "10.7.0.101")
    shut = site.guest("n2", 102, "shut", "10.7.1.102")
    shut.run("ip route delete default")
    site.forwards = [
        Forward("tcp", 8080, 101, 80),
        Forward("udp", 53, 101, 7000),
        Forward("tcp", 8082, 102, 80),
    ]
    site.load()
    assert seen_as(router, "198.18.10.1", 8080, far, 80) == seen_as(router, MOVING, 8080, far, 80) == ROUTER
    assert seen_as(router, "198.18.10.2", 8080, far, 80) == "198.18.10.2"
    assert seen_as(router, "198.18.10.2", 8082, shut, 80) == "10.7.1.1"
    for client, address in ((n1, "198.18.10.1"), (n2, "198.18.10.2"), (near, MOVING), (near, "198.18.10.2")):
        seen_as(client, address, 8080, far, 80)
    assert is_blocked(router, MOVING, n1), "the moving address is only for the forwards"
    assert seen_as(router, "198.18.10.2", 8080, n2) == ROUTER, "a node's program keeps its port"
    with n1.open(socket.SOCK_DGRAM) as names, near.open(socket.SOCK_DGRAM) as client:
        names.bind(("10.7.0.1", 53))
        client.sendto(b"x", ("10.7.0.1", 53))
        assert arrives(names), "a forward of port 53 leaves the guests their DNS"

    with router.open(socket.SOCK_DGRAM) as flow, contextlib.ExitStack() as stack:
        receivers = {
            vmid: stack.enter_context(g.listen(7000, socket.SOCK_DGRAM))
            for vmid, g in ((100, near), (101, far))
        }
        for gateway, vmid in (("n1", 101), ("n1", 100), ("n2", 100), ("n1", 101)):
            site.gateway, site.forwards[1] = gateway, Forward("udp", 53, vmid, 7000)
            site.load()
            for address in ("198.18.10.1", "198.18.10.2", MOVING):
                flow.sendto(b"x", (address, 53))
                assert arrives(receivers[vmid]), (
                    f"a steady flow to {address} follows to {vmid} through {gateway}"
                )
            assert seen_as(near, OUTSIDE, 80, router) == f"198.18.10.{gateway[1]}"
        for gateway in ("n2", "n1"):  # n2 has so far only bridged this flow
            with router.listen(7000, socket.SOCK_DGRAM) as outside:
                receivers[101].sendto(b"x", (OUTSIDE, 7000))
                outside.recv(9)
                site.gateway = gateway
                site.load()
                receivers[101].sendto(b"x", (OUTSIDE, 7000))
                assert outside.recvfrom(9)[1][0] == f"198.18.10.{gateway[1]}"
        del site.forwards[1]
        site.load()
        flow.sendto(b"x", (MOVING, 53))
        assert not arrives(receivers[101], BLOCKED_S)


def forward_rules(folder: Path, bridges: str) -> None:
    """A rule of the nodes' firewall acts alike on each path of a forward, and as its explanation says."""
    site = Site(folder, filters_bridges=bridges == "filtered")
    site.apply(private("lab", 0, f"kvorum-address {MOVING}"))
    router, guest = site.router, site.guest("n2", 101, "lab", "10.7.0.101")
    site.forwards = [Forward("tcp", 8080, 101, 80), Forward("udp", 8080, 101, 80)]
    site.load()
    known = vnets.Known(site.networks, Leases(tuple(site.leases)))
    nodes = tuple(single(ip_address(each)) for each in site.tunnels.values())
    needs = Needs(
        peers=nodes,
        tunnels=vnets.tunnels(site.networks, "n1", nodes),
        forwards=tuple(filter(None, map(known.forwarded, site.forwards))),
    )
    paths, source_ports = ("198.18.10.1", "198.18.10.2", MOVING), itertools.count(20000)

    def load(rules: str, gateways_own: str = "", unfiltered: str = "") -> dict:
        relays = () if unfiltered else nodes
        for name in ("n2", "n1"):
            own = "[OPTIONS]\nenable: 0\n" if name == unfiltered else gateways_own * (name == "n1")
            files = Chooser().choose(Texts(f"[OPTIONS]\nenable: 1\n{rules}\n", own), None, None)
            tables = Compiler().plan(files, replace(needs, relays=relays), []).tables()
            site.nodes[name].enter()
            run_nft("--file", "-", script="\n".join([*nft.removal(nft.NODE_TABLE), nft.script({}, tables)]))
        return forward_chains(files.cluster, files.host, needs)

    def check(client: str, address: str, protocol: int, passes: bool, rules: str) -> None:
        type = socket.SOCK_STREAM if protocol == TCP else socket.SOCK_DGRAM
        with guest.listen(80, type) as server, router.open(type) as sender:
            sender.bind((client, next(source_ports)))
            sender.settimeout(PASSES_S if passes else BLOCKED_S)
            has_passed = sender.connect_ex((address, 8080)) == 0
            if protocol == UDP:
                sender.send(b"x")
                has_passed = arrives(server, PASSES_S if passes else BLOCKED_S)
        assert has_passed == passes, f"{client} to {address}, protocol {protocol}, with {rules!r}"

    both, tcp, to_guest = (ROUTER, OUTSIDE), "-p tcp -dport 8080", "-dest 10.7.0.101 -p tcp -dport 80"
    for rules, protocol, admitted in (
        ("", TCP, both),
        ("[RULES]\nIN DROP -i eth0\nIN REJECT", TCP, both),
        ("[RULES]\nIN DROP -p tcp -dport 80\nFORWARD DROP -dest 198.18.0.0/16", TCP, both),
        (f"[RULES]\nIN DROP {tcp}", TCP, ()),
        (f"[RULES]\nIN DROP {tcp}", UDP, both),
        (f"[RULES]\nIN REJECT {tcp}", TCP, ()),
        ("[RULES]\nIN DROP -p udp -dport 1,3,5,7,9,8000:8100", UDP, ()),
        (f"[RULES]\nIN DROP -source {OUTSIDE}", TCP, (ROUTER,)),
        (f"[IPSET blacklist]\n{OUTSIDE}", TCP, (ROUTER,)),
        (f"[RULES]\nIN ACCEPT -source {OUTSIDE} {tcp}\nIN DROP {tcp}", TCP, (OUTSIDE,)),
        (f"[RULES]\nFORWARD DROP {tcp}", TCP, ()),
        (f"[RULES]\nIN ACCEPT {tcp}\nFORWARD DROP -p tcp -dport 80", TCP, ()),
        (f"[RULES]\nFORWARD DROP -source {OUTSIDE} -dest 10.7.0.101", UDP, (ROUTER,)),
        (f"policy_forward: DROP\n[RULES]\nFORWARD ACCEPT -source {OUTSIDE} {to_guest}", TCP, (OUTSIDE,)),
    ):
        chains = load(rules)
        for client, address in itertools.product(both, paths):
            check(client, address, protocol, client in admitted, rules)
            packet = Packet(4, protocol, ip_address(client), ip_address(address), 1, 8080, iface="eth0")
            actions = {chain.explain(packet).step.action for chain in chains.values()}
            assert (actions <= {Action.ACCEPT}) == (client in admitted), f"the explanation of {rules!r}"
    limit = f"[RULES]\nIN ACCEPT -source {OUTSIDE} {tcp}\nIN DROP {tcp}"
    for arguments in (("", limit), (limit, "", "n2")):  # a node without the rules is no way around them
        load(*arguments)
        for address in paths:
            check(ROUTER, address, TCP, False, str(arguments))


def hairpin(folder: Path) -> None:
    """A forward's packet leaves by the bridge's port on which it came, with and without br_netfilter."""
    site = Site(folder)
    (n1, n2), router = site.nodes.values(), site.router
    n2.run(
        "ip link add vmbr0 up type bridge; ip address flush dev eth0; ip link set eth0 master vmbr0; "
        f"ip address add 198.18.10.2/24 dev vmbr0; ip route replace default via {ROUTER}"
    )
    site.apply(private("lab", 0, f"kvorum-address {MOVING}"))
    guests = [
        site.guest(node, 100 + n, "lab", f"10.7.0.{100 + n}") for n, node in enumerate(("n1", "n2", "n2"))
    ]
    site.forwards = [Forward(kind, 8000 + n, 100 + n, 80) for n in range(3) for kind in ("tcp", "udp")]
    site.load()
    for is_filtered in (True, False):  # the setting can change at any time
        site.filter_bridges(is_filtered)
        for client, (number, server) in itertools.product(guests, enumerate(guests)):
            for address in ("198.18.10.1", "198.18.10.2", MOVING):
                assert seen_as(client, address, 8000 + number, server, 80) == "10.7.0.1"
            _echoes(client, MOVING, 8000 + number, server, 80)
        assert seen_as(router, "198.18.10.2", 8001, guests[1], 80) == "198.18.10.2"
        assert seen_as(router, "198.18.10.1", 8001, guests[1], 80) == ROUTER
        assert is_blocked(guests[0], "198.18.10.1", n1)
    site.forwards = []
    site.load()
    assert "hairpin" not in n1.run("nft list tables")


def _echoes(client: Machine, address: str, port: int, server: Machine, server_port: int = 0) -> None:
    """Checks that a datagram arrives, and that its answer comes from the address to which it went."""
    with server.listen(server_port or port, socket.SOCK_DGRAM) as far, client.open(socket.SOCK_DGRAM) as near:
        near.connect((address, port))
        near.send(b"x")
        far.sendto(*far.recvfrom(9))
        assert arrives(near)


def fitting(folder: Path) -> None:
    """Ranges and high ports are forwarded into a network whose link has the MTU 1280."""
    site = Site(folder, filters_bridges=True)
    (n1, n2), router = site.nodes.values(), site.router
    for name, node in site.nodes.items():
        node.run("ip link set eth0 mtu 1280")
        router.run(f"ip link set {name} mtu 1280")
    site.apply(private("lab", 0, mtu=1230))
    near, far = site.guest("n1", 100, "lab", "10.7.0.100"), site.guest("n2", 101, "lab", "10.7.0.101")
    site.forwards = [Forward("tcp", 51413, 101, 51413)]
    site.forwards += [Forward(kind, 10000, 101, 10000, count=10001) for kind in ("tcp", "udp")]
    site.load()
    assert seen_as(near, "10.7.0.101", 80, far) == "10.7.0.100"
    assert seen_as(far, OUTSIDE, 80, router) == "198.18.10.1"
    for client, address in itertools.product((router, far), ("198.18.10.1", "198.18.10.2")):
        for port in (10000, 10255, 10256, 20000):
            seen_as(client, address, port, far)
            _echoes(client, address, port, far)
        seen_as(client, address, 51413, far)
    assert seen_as(router, "198.18.10.1", 20001, n1) == ROUTER
    site.taken["n1"] = ("tcp-10001",)
    site.load()
    assert seen_as(n1, "198.18.10.1", 10001, n1) == "198.18.10.1", "a node's program keeps its one port"
    with n1.listen(10001), router.open() as client:
        assert client.connect_ex(("198.18.10.2", 10001)) == errno.ECONNREFUSED, "nobody passes that port on"
    seen_as(router, "198.18.10.2", 10002, far)
    with router.open(socket.SOCK_DGRAM) as flow:
        for vmid, guest in ((101, far), (100, near)):
            site.forwards[2] = replace(site.forwards[2], vmid=vmid)
            site.load()
            with guest.listen(15000, socket.SOCK_DGRAM) as receiver:
                flow.sendto(b"x", ("198.18.10.1", 15000))
                assert arrives(receiver), "a steady flow follows its range"
    for node in (n1, n2):
        node.run("ip link set eth0 mtu 1500")
    for mtu in (1280, 1400):
        site.apply(private("lab", 0, mtu=mtu))
        off = [
            n.run("cd /proc/sys/net/ipv6/conf; cat lab/disable_ipv6 vxlan_lab/disable_ipv6") for n in (n1, n2)
        ]
        assert off == ["1\n1\n"] * 2, "a larger MTU gives no node an IPv6 address among the guests"


def rented(folder: Path) -> None:
    """Between public addresses, a network needs the manual's WireGuard link. ``MANUAL`` has that page."""
    site, public = Site(folder), {"n1": "192.88.99.1", "n2": "192.88.99.2"}  # retired by RFC 7526
    for name, node in site.nodes.items():
        node.run(f"ip address add {public[name]}/24 dev eth0")
    site.router.run("ip address add 192.88.99.201/24 dev sw")
    site.tunnels = public
    zone, *rest = private("lab", 0)
    site.apply((zone, *rest))
    assert "lab" in site.nodes["n1"].run("ip link") and "lab" not in site.nodes["n2"].run("ip link")
    assert not any(node.run("ip link show type vxlan") for node in site.nodes.values())

    blocks = dict(re.findall(r"```(sh|ini)\n(.*?)```", MANUAL.read_text(), re.DOTALL))
    homes = {name: folder / f"wireguard-{name}" for name in site.nodes}
    keys = {
        name: run(f"mkdir {home}\n" + blocks["sh"].replace("/etc/wireguard", str(home))).strip()
        for name, home in homes.items()
    }
    for name, other in (("n1", "n2"), ("n2", "n1")):
        text = blocks["ini"].replace("0.1/24", f"0.{name[1]}/24").replace("0.2/32", f"0.{other[1]}/32")
        text = text.replace("PUBLIC-KEY-OF-N2", keys[other]).replace("PUBLIC-ADDRESS-OF-N2", public[other])
        (homes[name] / "wg0.conf").write_text(text.replace("/etc/wireguard", str(homes[name])))
        site.nodes[name].run(f"wg-quick up {homes[name]}/wg0.conf >&2")  # as its unit does
    (peers,) = re.findall(r"--peers (\S+)", MANUAL.read_text())
    with site.nodes["n1"].with_sysfs():
        mtu = checks.fitting_mtu([host.read(kernel.read(), public["n1"])], values.peers(peers))
    site.apply((private("lab", 0, mtu=mtu)[0] + f"\tpeers {peers}\n", *rest))
    one, two = site.guest("n1", 100, "lab", "10.7.0.100"), site.guest("n2", 101, "lab", "10.7.0.101")
    with site.nodes["n1"].open(socket.SOCK_RAW, socket.AF_PACKET) as wire:
        wire.bind(("eth0", 3))  # ETH_P_ALL
        assert seen_as(two, "10.7.0.100", 80, one) == "10.7.0.101"
        wire.setblocking(False)
        frames = []
        with contextlib.suppress(BlockingIOError):
            while True:
                frames.append(wire.recv(2000))
    assert sum(map(len, frames)) > 16000 and not any(bytes(100) in each for each in frames), "encrypted"
    assert seen_as(two, OUTSIDE, 80, site.router) == "198.18.10.1"

    site.nodes["n1"].run("for each in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$each; done")
    site.router.run(f"ip address add 10.99.0.2/32 dev sw; ip route add {public['n1']} dev sw src 10.99.0.2")
    with one.listen(7000, socket.SOCK_DGRAM) as receiver:
        _tunnel(site.router, public["n1"], 7, "10.7.0.255")
        assert not arrives(receiver, BLOCKED_S), "a peer's address counts only on the encrypted link"
        _tunnel(site.nodes["n2"], "10.99.0.1", 7, "10.7.0.255")
        assert arrives(receiver)


def zones(folder: Path) -> None:
    site = Site(folder, over_ipv6=True)
    simple = "simple: nat\n\tmtu 1400\n", *(each.replace("\ttag 9\n", "") for each in private("nat", 2)[1:])
    plain = (
        "vxlan: vx\n\tpeers 198.18.11.1,198.18.11.2\n\tvxlan-port 4790\n",
        "vnet: vx\n\tzone vx\n\ttag 5\n",
    )
    subnet = "subnet: vx-10.7.3.0-24\n\tvnet vx\n\tgateway 10.7.3.1\n"
    site.apply(private("lab", 0), simple, (*plain, subnet))
    for name in site.nodes:
        own = site.guest(name, 110 + int(name[1]), "nat", "10.7.2.9")
        assert seen_as(own, OUTSIDE, 80, site.router) == f"198.18.10.{name[1]}"
    first, second = site.guest("n1", 100, "lab", "10.7.0.100"), site.guest("n2", 101, "lab", "10.7.0.101")
    seen_as(first, "10.7.0.101", 80, second)
    router = site.guest("n2", 120, "vx", "10.7.3.2")
    router.run("ip address add 10.7.3.1/24 dev eth0")
    one, two = site.guest("n1", 121, "vx", "10.7.3.21"), site.guest("n1", 122, "vx", "10.7.3.22")
    seen_as(one, "10.7.3.1", 80, router)
    seen_as(one, "10.7.3.22", 80, two)
    site.apply(private("lab", 0), simple, (plain[0], f"{plain[1]}\tisolate-ports 1\n", subnet))
    three = site.guest("n1", 123, "vx", "10.7.3.23")
    assert is_blocked(one, "10.7.3.22", two) and is_blocked(three, "10.7.3.22", two)
    seen_as(three, "10.7.3.1", 80, router)
    with contextlib.suppress(GuestError):
        site.plug("n1", 123, "vx", tag="5")
        raise AssertionError("a vnet without VLANs has taken a tag")


def labels(folder: Path) -> None:
    """The node has a filter that passes only labelled connections, as ufw with kvorum-iptables does."""
    site = Site(folder)
    simple = [
        (f"simple: {name}\n", f"vnet: {name}\n\tzone {name}\n", private(name, third, nat=not third)[2])
        for third, name in enumerate(("nat", "routed"))
    ]
    site.apply(*simple)
    hidden, routed = site.guest("n1", 100, "nat", "10.7.0.9"), site.guest("n1", 101, "routed", "10.7.1.9")
    site.router.run("ip route add 10.7.0.0/16 via 198.18.10.1")
    site.nodes["n1"].enter()
    forward = (
        f"chain forward {{ type filter hook forward priority 0; ct label {PASSING_LABEL} accept; drop; }}"
    )
    by_hand = "chain by-hand { type nat hook prerouting priority -100; tcp dport 81 dnat to 10.7.0.9:80; }"
    run_nft("--file", "-", script=f"table ip other {{\n{forward}\n{by_hand}\n}}\n")
    seen_as(hidden, OUTSIDE, 80, site.router)
    seen_as(routed, "10.7.0.9", 80, hidden)
    seen_as(site.router, "10.7.1.9", 80, routed)
    seen_as(site.router, "198.18.10.1", 81, hidden, 80)
    assert is_blocked(site.router, "10.7.0.9", hidden)


def vlans(folder: Path) -> None:
    """n1's bridge is VLAN aware, and n2's is not."""
    site = Site(folder)
    for name, node in site.nodes.items():
        node.run(
            f"ip link add vmbr0 up type bridge vlan_filtering {name == 'n1':d}; ip link set eth1 master vmbr0"
        )
    site.nodes["n1"].run("bridge vlan add dev eth1 vid 2-4094")
    site.neighbour.run(
        "ip link add link sw name sw.20 up type vlan id 20; ip address add 10.7.20.1/24 dev sw.20"
    )
    trunk = "vxlan: vx\n", "vnet: trunk\n\tzone vx\n\ttag 5\n\tvlanaware 1\n", ""
    site.apply(("vlan: lan\n\tbridge vmbr0\n", "vnet: office\n\tzone lan\n\ttag 20\n", ""), trunk)
    guests = [site.guest(name, 100 + n, "office", f"10.7.20.{100 + n}") for n, name in enumerate(site.nodes)]
    flaps = "grep . /sys/class/net/*/carrier_changes /sys/class/net/*/ifindex"
    with site.nodes["n1"].with_sysfs():
        before = run(f"{flaps} | grep veth0")
    site.load()
    with site.nodes["n1"].with_sysfs():
        assert run(f"{flaps} | grep veth0") == before, "what is right stays untouched"
    for guest in guests:
        seen_as(guest, "10.7.20.1", 80, site.neighbour)
    seen_as(guests[0], "10.7.20.101", 80, guests[1])
    site.apply(("vlan: lan\n\tbridge vmbr0\n", "vnet: office\n\tzone lan\n\ttag 21\n", ""), trunk)
    assert all(is_blocked(guest, "10.7.20.1", site.neighbour) for guest in guests)
    seen_as(guests[0], "10.7.20.101", 80, guests[1])
    first = site.guest("n1", 110, "trunk", "10.7.5.10", tag="30")
    seen_as(first, "10.7.5.11", 80, site.guest("n2", 111, "trunk", "10.7.5.11", tag="30"))
    assert is_blocked(first, "10.7.5.12", site.guest("n2", 112, "trunk", "10.7.5.12", tag="31"))


def filtered(folder: Path) -> None:
    """A guest with a firewall keeps its connections through NAT when it changes its node."""
    site = Site(folder)
    site.apply(private("lab", 0))
    guest, node = site.guest("n1", 100, "lab", "10.7.0.100"), "n1"
    site.forwards = [Forward("tcp", 8080, 100, 80), Forward("udp", 7000, 100, 7000)]
    site.load()
    rules = (
        "[OPTIONS]\nenable: 1\nmacfilter: 0\n[RULES]\nIN ACCEPT -p tcp -dport 80\nOUT DROP -p tcp -sport 80\n"
    )
    files = Chooser().choose(Texts("[OPTIONS]\nenable: 1\n", "", {100: rules}), None, None)
    chains = card_chains(files.cluster, files.host, files.guests[100], Card(100, "net0", ""))
    table = nft.guest_table([nft.card_part("veth100i0", 100, chains, files.cluster.options.log_ratelimit)])
    for machine in site.nodes.values():
        machine.enter()
        run_nft("--file", "-", script=nft.script(None, {nft.GUEST_TABLE: table}))
    assert is_blocked(site.router, "198.18.10.1", guest)
    others = [site.guest(name, 101 + n, "lab", f"10.7.0.{101 + n}") for n, name in enumerate(("n2", "n1"))]
    own, site.leases[0] = site.leases[0], replace(site.leases[2], vmid=100)
    _forged_openings_open_nothing(site, others[1], others[0])
    site.leases[0], site.forwards = own, [Forward("tcp", 8080, 100, 80)]
    site.load()
    for is_filtered in (True, False):
        site.filter_bridges(is_filtered)
        for client in (guest, *others):
            seen_as(client, "198.18.10.1", 8080, guest, 80)
    for target in ("n2", "n1", "n2"):
        with site.router.listen(80) as outside, guest.listen(80) as inside:
            download = connected(guest, OUTSIDE, 80, outside)[::-1]
            visit = connected(site.router, "198.18.10.1", 8080, inside)[::-1]
        for pair in (download, visit):
            carries(*pair)
        site.nodes[node].enter()
        found = connections.of_guest(100)[0]
        site.nodes[node].run(f"ip link set veth100i0 netns {site.nodes[target].path}")
        site.plug(node := target, 100, "lab")
        connections.insert(found)
        with guest.open(socket.SOCK_DGRAM) as announcement:
            announcement.sendto(b"x", ("10.7.0.9", 9))
        for pair in (download, visit):  # the side that no rule lets in speaks first
            carries(*pair)


if __name__ == "__main__":
    own_mounts()
    for word in sys.argv[1:]:
        with tempfile.TemporaryDirectory() as scratch:
            globals()[word.partition(":")[0]](Path(scratch), *word.split(":")[1:])
