"""Sends real packets through the firewall's rules: ``python firewall_packets.py SCENARIO[:ARGUMENT...]...``.

The script runs as root, in network namespaces of its own. A failed check ends it with a traceback.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import itertools
import os
import random
import select
import socket
import struct
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from ipaddress import ip_address
from pathlib import Path

from kvorum.core import netlink
from kvorum.core.paths import Paths
from kvorum.network.firewall import connections, nft
from kvorum.network.firewall.chains import Card, Needs, card_chains, node_chains
from kvorum.network.firewall.kernel import Kernel
from kvorum.network.firewall.last_good import Chooser, Texts
from kvorum.network.firewall.model import ICMP, ICMPV6, TCP, UDP, Action, Direction
from kvorum.network.firewall.steps import Chain, Packet
from kvorum.network.firewall.values import network

IN, OUT = Direction.IN, Direction.OUT
NEW_NETWORK, NEW_MOUNTS = 0x4000_0000, 0x2_0000
LIBC = ctypes.CDLL(None, use_errno=True)
INSIDE = {4: ("192.0.2.1", "192.0.2.9", "192.0.2.200"), 6: ("2001:db8::1", "2001:db8::9", "2001:db8::2:0")}
OUTSIDE = {
    4: ("198.51.100.1", "198.51.100.7", "198.51.100.130", "203.0.113.5"),
    6: ("2001:db8:1::1", "2001:db8:1::7", "2001:db8:2::5"),
}
SPANS = {
    True: (
        "192.0.2.9", "192.0.2.0/25", "192.0.2.2-192.0.2.200", "2001:db8::/112", "2001:db8::9", "0.0.0.0/0",
    ),
    False: (
        "198.51.100.7", "198.51.100.0/24", "198.51.100.128/25", "198.51.100.2-203.0.113.5", "10.1.0.0/16",
        "10.3.0.1", "10.5.0.1", "10.7.0.1", "2001:db8:1::/48", "2001:db8:1::7", "::/0",
    ),
}  # fmt: skip
"""Addresses for rules: of the filtered side, and of the other."""
PORTS = (22, 53, 67, 68, 80, 443, 546, 547, 1000, 1001, 5405, 5900, 8006, 40000)
PORT_TEXTS = ("22", "53", "80,443", "1000:1001", "1:1000", "22,53,80,1001,8006,40000", "1001:65535")
OTHER_PROTOCOL = 253
NEEDS = Needs(
    peers=(network("198.51.100.1"), network("2001:db8:1::1")),
    networks=(network("198.51.100.128/25"),),
    servers=(network("203.0.113.5"),),
)
WORLD_MAC, MACS = "02:00:00:00:00:99", ("02:00:00:00:00:10", "02:00:00:00:00:11")


def run(script: str) -> str:
    return subprocess.run(["sh", "-ec", script], check=True, stdout=subprocess.PIPE, text=True).stdout


def new_namespace() -> int:
    """Moves this thread into a new network namespace, and returns its descriptor."""
    assert LIBC.unshare(NEW_NETWORK) == 0, os.strerror(ctypes.get_errno())
    run("ip link set lo up")
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def enter(namespace: int) -> str:
    assert LIBC.setns(namespace, NEW_NETWORK) == 0
    return f"/proc/{os.getpid()}/fd/{namespace}"


def until(condition: Callable[[], object], what: str, timeout_s: float = 60) -> None:
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, what
        time.sleep(0.01)


# Random rules


def random_rule(dice: random.Random, ifaces: tuple[str, ...], names: tuple[str, ...]) -> str:
    way, action = dice.choice(("IN", "OUT")), dice.choice(("ACCEPT", "ACCEPT", "DROP", "REJECT"))
    if dice.random() < 0.03:
        return f"{way} {action} -source +missing"
    macro = dice.choice(("DNS", "Web", "Ping", "SMB")) if dice.random() < 0.2 else ""
    words = ["|" * (dice.random() < 0.1) + way, f"{macro}({action})" if macro else action]
    for flag, is_inside in (("source", way == "OUT"), ("dest", way == "IN")):
        if (luck := dice.random()) < 0.25:
            words += [f"-{flag}", ",".join(dice.sample(SPANS[is_inside], dice.choice((1, 2, 6))))]
        elif luck < 0.45 and not is_inside:
            words += [f"-{flag}", dice.choice(names)]
    if not macro and (protocol := dice.choice(("tcp", "tcp", "udp", "udp", "icmp", "ipv6-icmp", "253", ""))):
        words += ["-p", protocol]
        for flag, chance in (("-dport", 0.8), ("-sport", 0.2)) if protocol in ("tcp", "udp") else ():
            words += [flag, dice.choice(PORT_TEXTS)] * (dice.random() < chance)
        words += ["-icmp-type", "echo-request"] * ("icmp" in protocol and dice.random() < 0.5)
    words += ["-i", dice.choice(ifaces)] if ifaces and dice.random() < 0.2 else []
    return " ".join(words + ["-log", "info"] * (dice.random() < 0.2))


def random_set(dice: random.Random, name: str, is_inside: bool = False) -> str:
    spans = dice.sample([span for span in SPANS[is_inside] if "-" not in span], dice.randint(0, 3))
    return f"[IPSET {name}]\n" + "".join(f"{'!' * (dice.random() < 0.3)}{span}\n" for span in spans)


def random_texts(dice: random.Random) -> Texts:
    def rules(ifaces: tuple[str, ...], names: tuple[str, ...], has_group: bool = True) -> str:
        lines = [random_rule(dice, ifaces, names) for _ in range(dice.randint(0, 10))]
        if has_group and dice.random() < 0.6:
            lines.insert(dice.randint(0, len(lines)), f"GROUP web{dice.choice(('', f' -i {ifaces[0]}'))}")
        return "".join(f"{line}\n" for line in lines)

    def options(*flags: str, policies: bool = True) -> str:
        values = {flag: dice.randint(0, 1) for flag in flags}
        values |= {f"policy_{way}": dice.choice(list(Action)) for way in (IN, OUT) if policies}
        return "[OPTIONS]\nenable: 1\n" + "".join(f"{key}: {value}\n" for key, value in values.items())

    def some_sets(*names: str, is_inside: bool = False) -> str:
        return "".join(random_set(dice, name, is_inside) for name in names if dice.random() < 0.4)

    shared, ifaces = ("office", "+friends"), ("eth0", "eth7")
    cluster = f"{options()}[ALIASES]\noffice 198.51.100.0/29\n{random_set(dice, 'friends')}"
    cluster += f"{some_sets('blacklist', 'management')}[group web]\n{rules((), shared, False)}"
    host = options("ndp", "tcpflags", "nosmurfs", "protection_synflood", policies=False)
    guest = options("dhcp", "ndp", "radv", "macfilter") + f"ipfilter: {int(dice.random() < 0.15)}\n"
    guest += f"log_level_in: info\nlog_level_out: info\n{random_set(dice, 'own')}"
    guest += some_sets("friends") + some_sets("ipfilter-net0", is_inside=True)
    return Texts(
        f"{cluster}[RULES]\n{rules(ifaces, shared)}",
        f"{host}[RULES]\n{rules(ifaces, shared)}",
        {100: f"{guest}[RULES]\n{rules(('net0', 'net1'), (*shared, '+own', '+dc/friends'))}"},
    )


def random_packets(dice: random.Random, way: Direction, count: int) -> list[Packet]:
    packets = set()
    for _ in range(count):
        version = dice.choice((4, 6))
        ends = [ip_address(dice.choice(side[version])) for side in (OUTSIDE, INSIDE)]
        icmp, types = (ICMP, (8, 8, 13)) if version == 4 else (ICMPV6, (128, 128, 134, 135))
        protocol = dice.choice((TCP, TCP, UDP, UDP, icmp, OTHER_PROTOCOL))
        ports = (dice.choice(PORTS), dice.choice(PORTS)) if protocol in (TCP, UDP) else (None, None)
        type = dice.choice(types) if protocol == icmp else None
        packets.add(Packet(version, protocol, *(ends if way is IN else ends[::-1]), *ports, type))
    return sorted(packets, key=repr)


# Packets


def checksum(data: bytes) -> bytes:
    total = sum(struct.unpack(f"!{(len(data) + 1) // 2}H", data + b"\0" * (len(data) % 2)))
    return struct.pack("!H", 0xFFFF - total % 0xFFFF if total % 0xFFFF else 0xFFFF)


def tag(number: int) -> bytes:
    return b"<<packet %06d>>" % number


def datagram(packet: Packet, number: int) -> bytes:
    """Returns an IP packet that ends with its ``tag``. A TCP packet has its number as sequence number too."""
    source, dest, protocol = packet.source.packed, packet.dest.packed, packet.protocol
    body, at = tag(number), None
    if protocol == TCP:
        fields = (packet.source_port, packet.dest_port, number << 8, 0, 5 << 4, 0x02, 1000, 0, 0)
        body, at = struct.pack("!HHIIBBHHH", *fields) + body, 16
    elif protocol == UDP:
        body, at = struct.pack("!HHHH", packet.source_port, packet.dest_port, 8 + len(body), 0) + body, 6
    elif protocol in (ICMP, ICMPV6):
        body, at = struct.pack("!BBHHH", packet.icmp_type, 0, 0, number & 0xFFFF, 0) + body, 2
    if at is not None:
        pseudo = b"" if protocol == ICMP else source + dest + struct.pack("!HH", protocol, len(body))
        body = body[:at] + checksum(pseudo + body) + body[at + 2 :]
    if packet.version == 6:
        return struct.pack("!IHBB", 6 << 28, len(body), protocol, 64) + source + dest + body
    head = struct.pack("!BBHHHBBH", 0x45, 0, 20 + len(body), 0, 0, 64, protocol, 0) + source + dest
    return head[:10] + checksum(head) + head[12:] + body


def frame(data: bytes, source: str, dest: str, vlans: tuple[int, ...] = (), type: int = 0) -> bytes:
    tags = b"".join(struct.pack("!HH", 0x8100, vlan) for vlan in vlans)
    type = type or (0x0800 if data[0] >> 4 == 4 else 0x86DD)
    return bytes.fromhex((dest + source).replace(":", "")) + tags + struct.pack("!H", type) + data


def roomy(link: socket.socket) -> socket.socket:
    link.setsockopt(socket.SOL_SOCKET, 33, 8 << 20)  # SO_RCVBUFFORCE
    link.setblocking(False)
    return link


def wire(name: str) -> socket.socket:
    link = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
    link.bind((name, 3))  # ETH_P_ALL
    return roomy(link)


def received(links: list[socket.socket]) -> list[bytes]:
    """A veth delivers while the sender's call lasts, or else in a kernel thread of the same processor."""
    found = []
    while ready := select.select(links, [], [], 0.02)[0]:
        for link in ready:
            with contextlib.suppress(OSError):
                found.append(link.recv(2000))
    return found


def is_reset(data: bytes, packet: Packet, number: int) -> bool:
    ports = struct.pack("!HHI", packet.dest_port, packet.source_port, 0)
    return ports + struct.pack("!I", (number << 8) + 1 + len(tag(number))) + b"\x50\x14" in data


NUMBERS = itertools.count(1)


def compare(
    chain: Chain,
    packets: list[Packet],
    send: Callable[[Packet, bytes], None],
    receivers: list[socket.socket],
    senders: list[socket.socket],
    counters: Callable[[], dict[str, tuple[int, int]]],
    tries_twice: bool = False,
) -> Counter[str]:
    """Checks that each packet meets the fate that ``explain`` names, by the rule that it names."""
    with netlink.connect(netlink.NETFILTER) as link:  # forget all connections
        list(netlink.ask(link, 1 << 8 | 2, netlink.netfilter_header()))
    received(receivers + senders)
    before, numbered = counters(), {next(NUMBERS): packet for packet in packets}
    for number, packet in numbered.items():
        send(packet, datagram(packet, number))
    arrived = b"".join(received(receivers))
    counted = Counter({word: count - before[word][0] for word, (count, _) in counters().items()})
    for number, packet in numbered.items():
        if tries_twice and packet.protocol == TCP and tag(number) not in arrived:
            send(packet, datagram(packet, number))
    answers, expected, reasons = b"".join(received(senders)), Counter[str](), Counter[str]()
    for number, packet in numbered.items():
        step = chain.explain(packet).step
        seen = Action.ACCEPT if tag(number) in arrived else Action.DROP
        if packet.protocol == TCP and seen is Action.DROP and is_reset(answers, packet, number):
            seen = Action.REJECT
        # The kernel limits the rate of the answers that are not TCP's.
        is_quiet = step.action is Action.REJECT and packet.protocol != TCP
        assert seen is (Action.DROP if is_quiet else step.action), (seen, packet, step)
        reasons[f"{step.origin.why} {step.action}"] += 1
        if step in chain.rules or (step in chain.guards and step.action is not Action.ACCEPT):
            expected[nft.origin_word(step.origin)] += 1
    assert +counted == expected, (+counted, expected)
    return reasons


def quiet_pair(name: str, peer: str, mac: str = WORLD_MAC, master: str = "") -> None:
    """Creates a veth pair whose ends send nothing by themselves."""
    run(f"ip link add {name} type veth peer name {peer}")
    for each in (name, peer):
        run(f"ip link set {each} arp off multicast off addrgenmode none")
    run(f"ip link set {name} {f'master {master}' if master else f'address {mac}'} up; ip link set {peer} up")
    until(lambda: "state UP" in run(f"ip link show {name}"), name)


def rounds(seed: int, count: int, check: Callable[[random.Random, Texts], Counter[str]]) -> None:
    os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
    reasons = Counter[str]()
    for number in range(seed, seed + count):
        texts = random_texts(dice := random.Random(number))
        try:
            reasons += check(dice, texts)
        except BaseException:
            print(
                f"seed {number}", texts.cluster, texts.host, texts.guests[100], sep="\n---\n", file=sys.stderr
            )
            raise
    print(*sorted(reasons), sep="\n")


class Loading:
    """Loads each rule set as a change of the previous one, as the daemon does."""

    def __init__(self) -> None:
        self.kernel, self.tables = Kernel(Paths.under(Path(tempfile.mkdtemp(dir=FOLDER)))), None

    def load(self, tables: dict[str, nft.Table]) -> None:
        self.kernel.load(nft.script(self.tables, tables))
        self.tables = tables

    def load_cards(self, texts: Texts, cards: dict[str, Card]) -> dict[str, dict[Direction, Chain]]:
        files = Chooser().choose(texts, None, None)
        chains = {
            name: card_chains(files.cluster, files.host, files.guests[card.vmid], card)
            for name, card in cards.items()
        }
        limit = files.cluster.options.log_ratelimit
        parts = [nft.card_part(name, cards[name].vmid, each, limit) for name, each in chains.items()]
        self.load({nft.GUEST_TABLE: nft.guest_table(parts)})
        return chains


# Scenarios


def random_node(seed: str, count: str) -> None:
    quiet_pair("eth0", "world", MACS[0])
    for address in (*INSIDE[4], *INSIDE[6]):
        run(f"ip address add {address} dev eth0 {'nodad' * (':' in address)}")
    run("ip route add default dev eth0; ip -6 route add default dev eth0")
    families, loading, world = {4: socket.AF_INET, 6: socket.AF_INET6}, Loading(), wire("world")
    raw = {version: socket.socket(family, socket.SOCK_RAW, 255) for version, family in families.items()}
    protocols = itertools.product(families.values(), (TCP, UDP, ICMP, ICMPV6, OTHER_PROTOCOL))
    own = [roomy(socket.socket(family, socket.SOCK_RAW, protocol)) for family, protocol in protocols]

    def send_in(packet: Packet, data: bytes) -> None:
        world.send(frame(data, WORLD_MAC, MACS[0]))

    def send_out(packet: Packet, data: bytes) -> None:
        with contextlib.suppress(PermissionError):
            raw[packet.version].sendto(data, (str(packet.dest), 0))

    def check(dice: random.Random, texts: Texts) -> Counter[str]:
        files = Chooser().choose(texts, None, None)
        chains = node_chains(files.cluster, files.host, replace(NEEDS, is_joining=dice.random() < 0.5))
        loading.load({nft.NODE_TABLE: nft.node_table(chains, files.cluster.options.log_ratelimit)})
        reasons = Counter[str]()
        for way, send, receivers, senders in ((IN, send_in, own, [world]), (OUT, send_out, [world], own)):
            packets = [replace(packet, iface="eth0") for packet in random_packets(dice, way, 80)]
            name = nft.chain_name("", way)
            counters = lambda name=name: loading.kernel.counters(nft.NODE_TABLE, name)  # noqa: E731
            reasons += compare(chains[way], packets, send, receivers, senders, counters)
        return reasons

    rounds(int(seed), int(count), check)


def bridge_with_cards() -> tuple[socket.socket, list[socket.socket]]:
    run("ip link add vmbr0 type bridge mcast_snooping 0; ip link set vmbr0 arp off addrgenmode none up")
    for name, peer in (("uplink", "world"), ("tap100i0", "card0"), ("tap100i1", "card1")):
        quiet_pair(name, peer, master="vmbr0")
    return wire("world"), [wire("card0"), wire("card1")]


def random_guest(seed: str, count: str) -> None:
    (world, links), loading = bridge_with_cards(), Loading()
    static = (network(INSIDE[4][0]), network(INSIDE[6][0]))
    cards = {f"tap100i{n}": Card(100, f"net{n}", MACS[n], static) for n in (0, 1)}
    # Without these entries the bridge floods, and the other card's rules would answer too.
    for port, mac in (("uplink", WORLD_MAC), *zip(cards, MACS, strict=True)):
        run(f"bridge fdb add {mac} dev {port} master static")

    def check(dice: random.Random, texts: Texts) -> Counter[str]:
        number, vlans = dice.choice((0, 0, 1)), dice.choice(((), (), (20,)))
        port, link = f"tap100i{number}", links[number]
        chains, reasons = loading.load_cards(texts, cards)[port], Counter[str]()
        # An unchanged chain may have rejected the same packet in the last round, and would not count it.
        run(f"nft 'flush set {nft.GUEST_TABLE} refused4; flush set {nft.GUEST_TABLE} refused6'")

        def send_in(packet: Packet, data: bytes) -> None:
            world.send(frame(data, WORLD_MAC, MACS[number], vlans))

        def send_out(packet: Packet, data: bytes) -> None:
            link.send(frame(data, packet.mac or MACS[number], WORLD_MAC, vlans))

        for way, send, receiver, sender in ((IN, send_in, link, world), (OUT, send_out, world, link)):
            packets = [
                replace(packet, mac="02:00:00:00:00:66") if way is OUT and dice.random() < 0.1 else packet
                for packet in random_packets(dice, way, 80)
            ]
            name = nft.chain_name(port, way)
            counters = lambda name=name: loading.kernel.counters(nft.GUEST_TABLE, name)  # noqa: E731
            reasons += compare(chains[way], packets, send, [receiver], [sender], counters, way is IN)
        return reasons

    rounds(int(seed), int(count), check)


def frames() -> None:
    """What is no plain IP packet: ARP, the announcement after a migration, and a second VLAN tag."""
    world, (card, _) = bridge_with_cards()
    text = "[OPTIONS]\nenable: 1\npolicy_in: ACCEPT\n[IPSET ipfilter-net0]\n192.0.2.1\n"
    Loading().load_cards(Texts(guests={100: text}), {"tap100i0": Card(100, "net0", MACS[0])})

    def passes(data: bytes, type: int, source: str = MACS[0], vlans: tuple[int, ...] = ()) -> bool:
        card.send(frame(data + tag(number := next(NUMBERS)), source, "ff:" * 5 + "ff", vlans, type))
        return tag(number) in b"".join(received([world]))

    def arp(mac: str, address: str) -> bytes:
        sender = bytes.fromhex(mac.replace(":", "")) + ip_address(address).packed
        return struct.pack("!HHBBH", 1, 0x0800, 6, 4, 1) + sender + bytes(6) + ip_address("192.0.2.9").packed

    assert passes(arp(MACS[0], "192.0.2.1"), 0x0806) and passes(arp(MACS[0], "0.0.0.0"), 0x0806)
    assert passes(arp(MACS[0], "192.0.2.1"), 0x0806, vlans=(20,))
    assert not passes(arp(MACS[0], "192.0.2.2"), 0x0806)
    assert not passes(arp(MACS[0], "192.0.2.2"), 0x0806, vlans=(20,))
    assert not passes(arp(MACS[1], "192.0.2.1"), 0x0806)
    assert not passes(arp(MACS[0], "192.0.2.1"), 0x0806, source=MACS[1])
    assert passes(arp(MACS[0], "0.0.0.0"), 0x8035)
    foreign = datagram(Packet(4, UDP, ip_address("192.0.2.2"), ip_address("192.0.2.9"), 1, 1), 0)
    assert not passes(foreign, 0x0800, vlans=(0, 0))


def rejections() -> None:
    """A remembered REJECT holds neither for another guest with the same address, nor for new rules."""
    from kvorum.network.firewall.plan import Part, Plan
    from kvorum.network.firewall.tables import Tables

    (world, links), loading = bridge_with_cards(), Loading()
    cards = {f"tap100i{n}": Card(100 + n, "net0", MACS[n]) for n in (0, 1)}
    rejects, accepts = (f"[OPTIONS]\nenable: 1\npolicy_in: {word}\n" for word in ("REJECT", "ACCEPT"))

    def arrives(card: int) -> bool:
        packet = Packet(4, TCP, ip_address(OUTSIDE[4][0]), ip_address(INSIDE[4][0]), 1000, 22)
        world.send(frame(datagram(packet, number := next(NUMBERS)), WORLD_MAC, MACS[card]))
        return tag(number) in b"".join(received([links[card]]))

    loading.load_cards(Texts(guests={100: rejects, 101: accepts}), cards)
    assert not arrives(0) and arrives(1)
    loading.load_cards(Texts(guests={100: accepts, 101: accepts}), cards)
    assert arrives(0)

    # The kernel refuses one guest's rules. That guest is blocked until its card goes.
    files = Chooser().choose(Texts(guests={100: accepts, 101: accepts}), None, None)
    parts = {}
    for name, card in cards.items():
        chains = card_chains(files.cluster, files.host, files.guests[card.vmid], card)
        parts[name] = Part(card, nft.card_part(name, card.vmid, chains, files.cluster.options.log_ratelimit))
    parts["tap100i0"].table.chains["tap100i0-IN"] += ("jump missing",)
    (tables := Tables(loading.kernel)).load(Plan(cards=parts))
    assert [*tables.refused] == [100] and not arrives(0) and arrives(1)
    tables.load(Plan(cards={"tap100i1": parts["tap100i1"]}))
    assert arrives(0) and "tap100i0" not in run("nft list ruleset")


def migration() -> None:
    """A guest moves to another node and back. Its connections stay open, and its other ports closed."""
    text = "[OPTIONS]\nenable: 1\npolicy_in: REJECT\npolicy_out: REJECT\n[RULES]\n"
    texts = Texts(guests={100: f"{text}IN ACCEPT -p tcp -dport 22\nOUT ACCEPT -p tcp -dport 443\n"})
    world, first, second, guest = (new_namespace() for _ in range(4))
    paths = {namespace: enter(namespace) for namespace in (world, first, second, guest)}
    for namespace in (world, first, second):
        enter(namespace)
        run("ip link add br0 up type bridge")
    for number, node in enumerate((first, second)):
        enter(node)
        Loading().load_cards(texts, {"tap100i0": Card(100, "net0", MACS[0])})
        run(f"ip link add uplink up master br0 type veth peer name port{number} netns {paths[world]}")
        enter(world)
        run(f"ip link set port{number} master br0 up")
    run("ip address add 192.0.2.9/24 dev br0; ip address add 2001:db8::9/64 dev br0 nodad")
    listeners = {443: socket.create_server(("", 443), family=socket.AF_INET6, dualstack_ipv6=True)}
    enter(guest)
    run(f"ip link add eth0 address {MACS[0]} up type veth peer name tap100i0 netns {paths[first]}")
    run("ip address add 192.0.2.1/24 dev eth0; ip address add 2001:db8::1/64 dev eth0 nodad")
    Path("/proc/sys/net/ipv4/conf/eth0/arp_notify").write_text("1")
    Path("/proc/sys/net/ipv6/conf/eth0/keep_addr_on_down").write_text("1")
    for port in (22, 23):
        listeners[port] = socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True)
    enter(first)
    run("ip link set tap100i0 master br0 up")

    def connect(sender: int, address: str, port: int) -> tuple[socket.socket, socket.socket]:
        enter(sender)
        client, server = socket.create_connection((address, port), 60), listeners[port].accept()[0]
        server.settimeout(60)
        return client, server

    def check() -> None:
        for client, server in pairs:  # the server first: its data can't open the connection anew
            for sender, receiver in ((server, client), (client, server)):
                for _ in range(10):
                    sender.sendall(bytes(30_000))
                    assert len(receiver.makefile("rb").read(30_000)) == 30_000
        for closed in ((world, "192.0.2.1", 23), (guest, "192.0.2.9", 444), (guest, "2001:db8::9", 444)):
            with contextlib.suppress(ConnectionRefusedError):
                raise AssertionError(connect(*closed))

    ends = ((world, "192.0.2.1", 22), (guest, "192.0.2.9", 443), (guest, "2001:db8::9", 443))
    pairs = [connect(*end) for end in ends]
    check()
    for source, target in ((first, second), (second, first)):
        enter(source)
        found, is_complete = connections.of_guest(100)
        assert is_complete and len(found) == 3 and connections.of_guest(101) == ([], True), found
        run(f"ip link set tap100i0 netns {paths[target]}")
        enter(target)
        run("ip link set tap100i0 master br0 up")
        enter(world)
        run(f"bridge fdb replace {MACS[0]} dev port{int(target == second)} master dynamic")
        client, server = pairs[1]
        server.setsockopt(TCP, socket.TCP_NODELAY, 1)
        for _ in range(3):  # these arrive before the copy, and must not be rejected
            server.send(b"x")
        assert not select.select([client], [], [], 0.3)[0] or target == first
        enter(target)
        assert connections.insert(found) == 3
        assert client.makefile("rb").read(3) == b"xxx"
        check()


def unanswered() -> None:
    """A packet that was tracked before a guest's rules dropped it is no open connection on the next node."""
    rules = f"ct mark set {nft.connection_mark(100)}; ct state established accept; drop;"
    table = f"table inet t {{ chain c {{ type filter hook input priority 0; {rules} }}; }}"

    def arrives() -> bool:
        with socket.socket(type=socket.SOCK_DGRAM) as link:
            link.bind(("127.0.0.1", 53))
            with socket.socket(type=socket.SOCK_DGRAM) as sender:
                sender.bind(("127.0.0.1", 1000))
                sender.sendto(b"x", link.getsockname())
            return bool(received([link]))

    run(f"nft '{table}'")
    assert not arrives()
    found, _ = connections.of_guest(100)
    new_namespace()
    run(f"nft '{table}'")
    assert connections.insert(found) == 1 and not arrives()


async def daemon() -> None:
    """The loader with a real kernel: cards, the log, a removed table, a stop and a boot."""
    from unittest.mock import AsyncMock

    from memory_store import MemoryStore

    from kvorum.core.guest_errors import GuestError
    from kvorum.guests.container.lxc import cards
    from kvorum.guests.model.container_config import Card as ContainerCard
    from kvorum.network.firewall import loader as loader_module
    from kvorum.network.firewall import packet_log, stored
    from kvorum.network.firewall.loader import Loader, State

    async def soon(condition: Callable[[], object], what: str) -> None:
        await asyncio.to_thread(until, condition, what)

    loader_module.LOOK_S = 3600  # only events may mend the tables
    assert LIBC.unshare(NEW_MOUNTS) == 0, os.strerror(ctypes.get_errno())
    run("mount --make-rprivate /; mount -t sysfs sysfs /sys")  # which then shows this namespace's bridge
    quiet_pair("eth0", "world", MACS[0])
    run("ip address add 192.0.2.1/24 dev eth0; ip route add default dev eth0")
    run("ip link add vmbr0 up type bridge")
    run("nft add table inet foreign")
    store, paths = MemoryStore(), Paths.under(Path(FOLDER))
    kernel, world = Kernel(paths), wire("world")
    loader = Loader(store, paths, kernel, AsyncMock(), list, lambda: None)
    card = ContainerCard.parse(f"name=eth0,bridge=vmbr0,hwaddr={MACS[1]},firewall=1")
    async with loader.running():
        await store.write("firewall/100.fw", "[OPTIONS]\nenable: 1\n")
        await store.write("nodes/n1/host.fw", "[OPTIONS]\nlog_level_in: info\n")
        await store.write("firewall/cluster.fw", "[OPTIONS]\nenable: 1\npolicy_forward: DROP\n")
        await store.write(stored.CONSENT_FILE, stored.GIVEN)
        await soon(lambda: loader.state is State.RUNNING, "the rules are loaded")
        data = datagram(Packet(4, TCP, ip_address("203.0.113.5"), ip_address("192.0.2.1"), 1000, 22), 0)
        await soon(lambda: world.send(frame(data, WORLD_MAC, MACS[0])) and loader.packets.lines(0), "the log")
        entry = packet_log.read_line(loader.packets.lines(0)[0])
        assert "policy DROP: SRC=203.0.113.5 DST=192.0.2.1 PROTO=TCP SPT=1000 DPT=22" in entry.line, entry
        assert abs(entry.time - time.time()) < 100
        try:
            await cards.create(loader, 100, "net0", card, print)
            assert "veth100i0" in run(f"nft list chain {nft.GUEST_TABLE} to-guests")
            print("filtered")
        except GuestError as error:
            assert "veth100i0" not in run("ip link") and loader.state is State.RUNNING
            print(error)
        assert (await loader.counters(None))["host-IN"]["policy"][0] > 0, "a new card keeps other counters"
        tables = run("nft list tables")
        run("nft flush ruleset; nft add table inet foreign")
        await soon(lambda: sorted(run("nft list tables")) == sorted(tables), "removed tables come back")
        kernel.stop()
        await soon(lambda: loader.state is State.STOPPED, "the stop is seen")
        await loader.sync(anew=True)
        assert run("nft list tables") == "table inet foreign\n"
        kernel.start()
        await soon(lambda: sorted(run("nft list tables")) == sorted(tables), "the start is seen")
    run(f"nft delete table {nft.NODE_TABLE}")
    kernel.start(is_unit=True)
    assert "host-IN" in run(f"nft list table {nft.NODE_TABLE}"), "a boot loads the node's rules"
    await store.write("firewall/cluster.fw", "[OPTIONS]\nenable: 0\n")
    async with Loader(store, paths, kernel, AsyncMock(), list, lambda: None).running():
        await soon(lambda: run("nft list tables") == "table inet foreign\n", "only the own tables go")
        await soon(lambda: not list((paths.state / "firewall").iterdir()), "nothing stays for the boot")


async def defaults() -> None:
    """A guest's switch suffices, and an upgrade cuts nothing off until its openings are closed."""
    from unittest.mock import AsyncMock

    from memory_store import MemoryStore

    from kvorum.guests.model.vm_config import VmConfig
    from kvorum.monitoring.problems import openings
    from kvorum.network.firewall import stored
    from kvorum.network.firewall.loader import Loader
    from kvorum.network.firewall.plan import ports_of
    from kvorum.store import Edit, edit_files
    from kvorum.workflows.upgrade.service import Upgrade

    (world, cards), on = bridge_with_cards(), "[OPTIONS]\nenable: 1\n"
    quiet_pair("eth0", "provider", MACS[0])
    run("ip address add 192.88.99.1/24 dev eth0; ip route add default dev eth0")  # retired by RFC 7526
    provider, node = wire("provider"), roomy(socket.socket(socket.AF_INET, socket.SOCK_RAW, TCP))

    def passes(sender: socket.socket, receiver: socket.socket, mac: str, packet: Packet) -> bool:
        sender.send(frame(datagram(packet, number := next(NUMBERS)), WORLD_MAC, mac))
        return tag(number) in b"".join(received([receiver]))

    def open_cards(protocol: int = TCP, source_port: int = 0, port: int = 22) -> list[int]:
        ends = ip_address("203.0.113.5"), ip_address("192.0.2.1")
        packet = Packet(4, protocol, *ends, source_port or 1024 + next(NUMBERS), port)
        return [n for n in (0, 1) if passes(world, cards[n], MACS[n], packet)]

    def admits_neighbour() -> bool:
        ends = ip_address("192.88.99.66"), ip_address("192.88.99.1")
        return passes(provider, node, MACS[0], Packet(4, TCP, *ends, 1024 + next(NUMBERS), 22))

    async def running(store: MemoryStore, *options: str) -> Loader:
        text = "".join(f"net{n}: virtio={MACS[n]},bridge=vmbr0{options[n]}\n" for n in (0, 1))
        await store.write("nodes/n1/qemu-server/100.conf", text)
        paths = Paths.under(Path(tempfile.mkdtemp(dir=FOLDER)))
        loader = Loader(store, paths, Kernel(paths), AsyncMock(), list, lambda: None)
        for port in ports_of(VmConfig.parse(100, text)):
            await loader.admit(port)
        return loader

    loader = await running(store := MemoryStore(), "", ",firewall=0")
    assert open_cards() == [0, 1]
    await store.write("firewall/100.fw", on)
    await loader.sync()
    assert open_cards() == [1] and open_cards(UDP, 67, 68) == [0, 1] and admits_neighbour()
    await store.write("firewall/cluster.fw", on)
    await loader.sync()
    assert open_cards() == [1] and admits_neighbour(), "only the nodes' rules await their confirmation"
    await store.write(stored.CONSENT_FILE, stored.GIVEN)
    await loader.sync()
    assert open_cards() == [1] and not admits_neighbour()
    await store.write("firewall/cluster.fw", "[OPTIONS]\nenable: 0\n")
    await loader.sync()
    assert open_cards() == [0, 1] and admits_neighbour()

    loader = await running(store := MemoryStore(), ",firewall=1", "")
    old = {"firewall/100.fw": on, "firewall/cluster.fw": on, stored.CONSENT_FILE: stored.GIVEN}
    for path, text in old.items():
        await store.write(path, text)
    await Upgrade(store, Path(FOLDER)).migrate_store()
    await loader.sync()
    assert open_cards() == [1] and admits_neighbour()
    ids = openings.listed(Edit(store))
    assert len(ids) == 2, ids
    for id in ids:
        await edit_files(store, lambda edit, id=id: openings.close(edit, id), who="root@pam")
    await loader.sync()
    assert open_cards() == [] and not admits_neighbour()


if __name__ == "__main__":
    for scenario, *arguments in (word.split(":") for word in sys.argv[1:]):
        new_namespace()
        with tempfile.TemporaryDirectory() as FOLDER:
            if coroutine := globals()[scenario](*arguments):
                asyncio.run(coroutine)
