"""Tests which step decides about a packet, and what the compiler makes of a change."""

from __future__ import annotations

import time
from contextlib import nullcontext
from dataclasses import replace
from ipaddress import ip_address, ip_interface

import pytest
from memory_store import MemoryStore
from msgspec import structs

from kvorum.core.errors import Conflict
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.vm_config import VmConfig
from kvorum.network.firewall import dhcp, needs, nft, packet_log
from kvorum.network.firewall.chains import Card, Needs, card_chains, node_chains
from kvorum.network.firewall.last_good import Chooser, Files, Texts
from kvorum.network.firewall.lockout import Judge
from kvorum.network.firewall.model import TCP, UDP, Direction, RateLimit
from kvorum.network.firewall.steps import Origin, Packet, Why
from kvorum.network.firewall.stored import CONSENT_FILE, GIVEN
from kvorum.network.firewall.values import network

IN, OUT = Direction.IN, Direction.OUT
ON = "[OPTIONS]\nenable: 1\n"
DROP_ALL = f"{ON}policy_out: DROP\n[IPSET blacklist]\n0.0.0.0/0\n[RULES]\nIN DROP\nOUT DROP\n"
NEEDS = Needs(
    peers=(network("192.0.2.2"),), networks=(network("192.0.2.0/24"),), servers=(network("198.51.100.5"),)
)
CARD = Card(100, "net0", "BC:24:11:00:00:01")


def files(cluster: str = ON, guest: str = ON, good: Texts | None = None) -> Files:
    return Chooser().choose(Texts(cluster, "", {100: guest}), good, None)


def packet(way: Direction, other: str, port: int, protocol: int = TCP) -> Packet:
    address = ip_address(other)
    return Packet(address.version, protocol, *((address, None) if way is IN else (None, address)), 999, port)


def at_node(cluster: str, way: Direction, *question: object, needs: Needs = NEEDS) -> str:
    chosen = files(cluster)
    step = node_chains(chosen.cluster, chosen.host, needs)[way].explain(packet(way, *question)).step
    return f"{step.action} {step.origin.why}"


def guest_chains(chosen: Files, card: Card = CARD):
    return card_chains(chosen.cluster, chosen.host, chosen.guests[100], card)


@pytest.mark.parametrize("way", [IN, OUT])
def test_the_cluster_passes_a_firewall_that_drops_everything(way: Direction) -> None:
    for port, protocol in ((5405, UDP), (5412, UDP), (5413, UDP), (5414, UDP), (8006, TCP), (45000, TCP)):
        assert at_node(DROP_ALL, way, "192.0.2.2", port, protocol) == "ACCEPT cluster"
    assert at_node(DROP_ALL, way, "192.0.2.3", 5405, UDP).startswith("DROP")
    assert at_node(DROP_ALL, OUT, "198.51.100.5", 2049) == "ACCEPT server"
    assert at_node(DROP_ALL, IN, "198.51.100.5", 22) == "DROP blacklist"


def test_a_join_token_and_a_challenge_open_only_their_port() -> None:
    opened = replace(NEEDS, is_joining=True, is_challenged=True)
    assert at_node(DROP_ALL, IN, "192.0.2.3", 8006, needs=opened) == "ACCEPT joining"
    assert at_node(DROP_ALL, IN, "203.0.113.3", 80, needs=opened) == "ACCEPT acme"
    for question in (("192.0.2.3", 22), ("203.0.113.3", 8006)):
        assert at_node(DROP_ALL, IN, *question, needs=opened) == "DROP blacklist"


def test_the_nodes_network_may_manage_unless_the_file_names_another() -> None:
    own = f"{ON}[ALIASES]\nlocal_network 192.0.2.64/26\n[IPSET management]\n2001:db8::/64\n"
    assert at_node(ON, IN, "192.0.2.3", 8006) == at_node(own, IN, "2001:db8::3", 22) == "ACCEPT management"
    assert at_node(ON, IN, "192.0.2.3", 25) == at_node(own, IN, "192.0.2.3", 8006) == "DROP policy"


def test_the_answer_names_the_rule_in_its_group_and_what_the_question_left_open() -> None:
    cluster = f"{ON}[group web]\n|IN DROP\nIN DROP -dest 192.0.2.9\nIN Web(ACCEPT) # all\n"
    chosen = files(cluster, f"{ON}[RULES]\nIN DROP -i net1\nGROUP web\n")
    answer = guest_chains(chosen)[IN].explain(packet(IN, "203.0.113.3", 443))
    assert answer.step.origin == Origin(Why.RULE, "guest", 1, "web", 2, "IN Web(ACCEPT)")
    assert answer.depends_on == {"dest"}
    assert nft.read_origin(nft.origin_word(answer.step.origin)) == structs.replace(
        answer.step.origin, text=""
    )


def test_a_broken_file_keeps_its_last_good_rules_and_never_opens_anything() -> None:
    def action(chosen: Files, port: int) -> str:
        return guest_chains(chosen)[IN].explain(packet(IN, "203.0.113.3", port)).step.action

    good, broken = f"{ON}[RULES]\nIN SSH(ACCEPT)\n", f"{ON}[RULES]\nIN DROP -source +typo\nIN ACCEPT\n"
    kept = files(guest=broken, good=files(guest=good).good)
    kept = files(guest=broken, good=kept.good)
    assert (action(kept, 22), action(kept, 23), kept.outdated) == ("ACCEPT", "DROP", ("firewall/100.fw",))
    for earlier in (None, files(guest="[OPTIONS]\nenable: 0\n").good):
        assert action(files(guest=broken, good=earlier), 22) == "DROP"


@pytest.mark.parametrize("line", ["enable: 0", "# enable: 1", "enable: of"])
def test_a_broken_file_is_only_switched_off_by_a_readable_line(line: str) -> None:
    broken = f"[OPTIONS]\n{line}\n[RULES]\nIN DORP\n"
    chosen = Chooser().choose(Texts(broken, broken, {100: broken}), Texts(ON, ON, {100: ON}), None)
    for file in (chosen.cluster, chosen.host, chosen.guests[100]):
        assert file.options.enable == (line != "enable: 0")


def test_an_unreadable_exclusion_widens_neither_management_nor_an_ip_filter() -> None:
    members = "198.51.100.0/24\n!198.51.100.7x\n"
    assert at_node(f"{ON}[IPSET management]\n{members}", IN, "198.51.100.7", 22) == "DROP policy"
    assert at_node(f"{ON}[IPSET management]\n{members}", IN, "192.0.2.3", 22) == "ACCEPT management"
    chain = guest_chains(files(guest=f"{ON}[IPSET ipfilter-net0]\n{members}"))[OUT]
    assert chain.explain(Packet(4, TCP, ip_address("198.51.100.7"))).step.origin.why is Why.IP_FILTER


@pytest.mark.parametrize("line", ["FORWRD DROP -source 203.0.113.3", "GROUP missing"])
def test_a_broken_rule_without_a_direction_also_stops_routed_packets(line: str) -> None:
    assert at_node(f"{ON}[RULES]\n{line}\n", Direction.FORWARD, "203.0.113.3", 22) == "DROP broken-rule"


@pytest.mark.parametrize(("caller", "cuts"), [("2001:db8::7", True), ("192.0.2.7", False)])
def test_a_caller_by_ipv6_is_locked_out_without_neighbour_discovery(caller: str, cuts: bool) -> None:
    before = {CONSENT_FILE: GIVEN, "firewall/cluster.fw": f"{ON}[IPSET management]\n{caller}\n"}
    after = {**before, "nodes/n1/host.fw": "[OPTIONS]\nndp: 0\n"}
    judge = Judge("n1", packet(IN, caller, 8006), needs.Surroundings(NEEDS, None, ()), None)
    with pytest.raises(Conflict, match="could no longer reach") if cuts else nullcontext():
        judge.check(lambda path: before.get(path, ""), lambda path: after.get(path, ""))


def test_a_guest_rejects_only_frames_that_are_addressed_to_it() -> None:
    """Whatever it remembers is refused for the whole bridge, and a bridge floods others' frames to it."""
    chains = guest_chains(files(guest=f"{ON}policy_in: REJECT\n"))
    table = nft.guest_table([nft.card_part("tap100i0", 100, chains, RateLimit())])
    remembering = [rule for rules in table.chains.values() for rule in rules if "refuse-later" in rule]
    assert remembering == ["ether daddr bc:24:11:00:00:01 goto refuse-later"]


@pytest.mark.parametrize(
    ("storage", "port", "passes"),
    [
        ("nfs: a\n\tserver 192.0.2.1\n\texport /x\n", 2049, True),
        ("nfs: a\n\tserver 192.0.2.9\n\texport /x\n", 2049, False),
        ("rbd: a\n\tmonhost 192.0.2.2\n", 6800, True),
        ("rbd: a\n\tmonhost 192.0.2.2\n", 2049, False),
    ],
)
async def test_the_other_nodes_reach_a_storage_that_this_node_serves(
    storage: str, port: int, passes: bool, tmp_path, monkeypatch
) -> None:
    host = needs.Host((ip_interface("192.0.2.1/24"),), (), "", (), (32768, 60999))
    monkeypatch.setattr(needs.Host, "read", lambda folder: host)
    await (store := MemoryStore()).write("storage.cfg", storage)
    found = replace((await needs.Surveyor(store, tmp_path).survey({})).needs, peers=NEEDS.peers)
    assert (at_node(DROP_ALL, IN, "192.0.2.2", port, needs=found) == "ACCEPT server") == passes
    assert at_node(DROP_ALL, IN, "192.0.2.3", port, needs=found) == "DROP blacklist"


def test_the_largest_burst_of_the_log_fits_into_the_kernel() -> None:
    chains = guest_chains(files(guest=f"{ON}log_level_in: info\n"))
    part = nft.card_part("tap100i0", 100, chains, RateLimit(True, "1/day", 10**6))
    (rule,) = (rule.split() for rule in part.chains["tap100i0-IN"] if rule.startswith("limit"))
    assert int(rule[rule.index("burst") + 1]) * 86400 * 10**9 < 2**64


def test_a_change_touches_only_the_chains_and_sets_that_differ() -> None:
    def tables(friends: str, rule: str) -> dict[str, nft.Table]:
        cluster = f"{ON}[IPSET friends]\n{friends}\n"
        parts = [
            nft.card_part(port, 100, guest_chains(files(cluster, f"{ON}[RULES]\n{text}\n")), RateLimit())
            for port, text in (("tap100i0", "IN ACCEPT -source +friends"), ("tap100i1", rule))
        ]
        return {nft.GUEST_TABLE: nft.guest_table(parts)}

    old = tables("192.0.2.1", "IN SSH(ACCEPT)")
    assert nft.script(old, tables("192.0.2.1", 'IN SSH(ACCEPT) # "; flush ruleset')) == ""
    assert [
        line.split()[:2] for line in nft.script(old, tables("192.0.2.2", "IN SSH(ACCEPT)")).splitlines()
    ] == [
        ["flush", "set"],
        ["add", "set"],
        ["flush", "set"],
    ]
    changed = nft.script(old, tables("192.0.2.1", "IN DNS(ACCEPT)"))
    assert {line.split()[4] for line in changed.splitlines()} == {"tap100i1-IN"}


def test_a_large_blacklist_is_written_once_for_all_cards() -> None:
    members = "".join(f"10.0.{n // 100}.{n % 100 * 2}\n" for n in range(1000))
    chosen = files(f"{ON}[IPSET blacklist]\n{members}")
    parts = [nft.card_part(f"tap100i{n}", 100, guest_chains(chosen), RateLimit()) for n in range(3)]
    assert len({id(spans) for part in parts for _, spans in part.sets.values()}) == 1
    assert nft.script(None, {nft.GUEST_TABLE: nft.guest_table(parts)}).count("10.0.9.198") == 1


def test_the_files_name_the_servers_that_a_node_must_reach() -> None:
    storages = (
        "nfs: a\n\tserver nas.example\n\texport /x\n\n"
        "iscsi: b\n\tportal [2001:db8::5]:3261\n\ttarget iqn.x\n\n"
        "rbd: c\n\tmonhost 192.0.2.20:3300 2001:db8::20\n\nrestic: d\n\trepository sftp:me@box.example:/r\n\n"
        "restic: e\n\trepository s3:https://s3.example:9000/bucket\n"
    )
    fence = "device: bmc\n\tnode n2\n\tagent fence_ipmilan\n\toptions ip=192.0.2.77\n"
    corosync = (
        "totem {\nversion: 2\ninterface {\nlinknumber: 1\nmcastport: 6000\n}\n}\nnodelist {\n"
        "node {\nname: n1\nnodeid: 1\nring0_addr: 192.0.2.1\n}\n"
        "node {\nname: n2\nnodeid: 2\nring0_addr: 192.0.2.2\nring1_addr: n2.example\n}\n}\n"
        "quorum {\ndevice {\nmodel: net\nnet {\nhost: 192.0.2.50\n}\n}\n}\n"
    )
    realms = (
        "ldap: work\n\tserver1 ldap.example\n\tserver2 2001:db8::30\n\n"
        "openid: sso\n\tissuer-url https://id.example:8443/realms/x\n"
    )
    found = needs.named("n1", [corosync, "broken {"], storages, fence, realms)
    assert (found.own, found.peers, found.udp_ports) == (["192.0.2.1"], {"192.0.2.2", "n2.example"}, {6000})
    assert found.servers == {
        *("nas.example", "2001:db8::5", "192.0.2.20", "2001:db8::20", "box.example", "s3.example"),
        *("192.0.2.77", "192.0.2.50", "ldap.example", "2001:db8::30", "id.example"),
    }
    assert [service.dest_ports[0][0] for service in found.services] == [3260, 3300, 9000]


def test_a_logged_packet_becomes_a_line_and_any_bytes_are_harmless(tmp_path, monkeypatch) -> None:
    header = bytes(6) + b"\x00\x40" + ip_address("2001:db8::1").packed + ip_address("2001:db8::2").packed
    data = header + bytes([UDP, 0]) + bytes(6) + b"\x03\xe8\x00\x35"
    logged = {10: b"100 6 tap100i0-IN DROP rule:guest:3\0", 1: b"\x86\xdd\0\0"}
    lines = [
        packet_log.line_of({**logged, 9: data[:end]}, time.localtime(1e9)) for end in range(len(data) + 1)
    ]
    entry = packet_log.read_line(lines[-1])
    assert (entry.time, entry.action, entry.origin.pos) == (10**9, "DROP", 3)
    assert "SRC=2001:db8::1 DST=2001:db8::2 PROTO=UDP SPT=1000 DPT=53" in entry.line
    assert packet_log.read_line(lines[-1][:-20]) is None

    monkeypatch.setattr(packet_log, "MAX_BYTES", 1000)
    log = packet_log.PacketLog(tmp_path / "log")
    for line in lines:
        log.append([line])
    assert 5 < len(kept := log.lines(100)) < 30 and kept == lines[-len(kept) :] and log.lines(10) == []


@pytest.mark.parametrize("line", ["IN ACEPT -p tcp -dport 9001", "GROUP missing", "ACCEPT", "GROUP bad"])
def test_a_broken_rule_leaves_the_management_access_and_opens_nothing(line: str) -> None:
    cluster = f"{ON}[group bad]\nIN DORP\n[RULES]\n{line}\nIN DROP -source 192.0.2.7\n"
    for port in (22, 3128, 5900, 5999, 8006):
        assert at_node(cluster, IN, "192.0.2.3", port) == "ACCEPT management"
        assert at_node(cluster, IN, "192.0.2.7", port) == "DROP rule"
    for question in (
        ("203.0.113.3", 22), ("2001:db8::3", 22), ("192.0.2.3", 22, UDP),
        *(("192.0.2.3", port) for port in (0, 21, 23, 5899, 6000, 8007, 65535)),
    ):  # fmt: skip
        assert at_node(f"{cluster}IN ACCEPT\n", IN, *question) == "DROP broken-rule"


@pytest.mark.parametrize("length", [1, 2, 4, 5, 30])
def test_lists_do_not_multiply_and_cards_share_their_sets(length: int) -> None:
    def listed(form: str) -> str:
        return ",".join(form.format(2 * n) for n in range(length))

    lists = [f"-source {listed('10.0.0.{}')}", f"-dest {listed('10.1.0.{}')}"]
    lists += [f"-sport {listed('1{}')}", f"-dport {listed('2{}')}"]
    for count in range(1, 5):
        chains = guest_chains(
            files(guest=f"{ON}[RULES]\nIN DROP -p tcp -log info {' '.join(lists[-count:])}")
        )
        table = nft.guest_table([nft.card_part(f"tap100i{n}", 100, chains, RateLimit()) for n in range(3)])
        assert sum("rule:guest:0" in rule for rule in table.chains["tap100i0-IN"]) <= (8 if count == 1 else 2)
        assert sum(name.startswith("set") for name in table.sets) <= count


@pytest.mark.parametrize(
    ("addresses", "rest", "is_blocked"),
    [
        ("ip=dhcp", "", True),
        ("ip6=dhcp", "[RULES]\nIN DHCPfwd(ACCEPT)", True),
        ("ip=dhcp", "policy_in: ACCEPT\npolicy_out: DROP", True),
        ("ip=dhcp", "policy_in: ACCEPT\nipfilter: 1", True),
        ("ip=dhcp", "dhcp: 1", False),
        ("ip=dhcp", "enable: 0", False),
        ("ip=dhcp,ip6=dhcp", "policy_in: ACCEPT", False),
        ("ip=dhcp", "[RULES]\nIN DHCPfwd(ACCEPT) -source 192.0.2.1", False),
        ("ip=192.0.2.9/24,ip6=auto", "", False),
    ],
)
def test_rules_that_stop_a_cards_dhcp_are_found(addresses: str, rest: str, is_blocked: bool) -> None:
    chosen = files(guest=ON + "dhcp: 0\n" * ("dhcp:" not in rest) + rest)
    for config in (
        ContainerConfig.parse(
            100, f"net0: name=eth0,firewall=1,{addresses}\nnet1: name=eth1,ip=dhcp,firewall=0\n"
        ),
        VmConfig.parse(100, f"ipconfig0: {addresses}\nnet0: virtio,firewall=1\nnet1: virtio,firewall=1\n"),
    ):
        assert [*dhcp.blocked_cards(chosen.cluster, chosen.guests[100], config)] == ["net0"] * is_blocked
