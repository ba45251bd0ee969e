"""Tests how the firewall's files are read: their meaning, people's ways to write them, and their errors."""

from __future__ import annotations

import gc
import ipaddress
import random
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from kvorum.core import plain_text
from kvorum.network.firewall import values
from kvorum.network.firewall.macros import MACROS
from kvorum.network.firewall.model import (
    Action,
    AnyRule,
    BrokenRule,
    Direction,
    GroupRule,
    GuestFirewall,
    LocalNetwork,
    Name,
    RateLimit,
    Rule,
    Scope,
    Service,
)
from kvorum.network.firewall.parse import parse_cluster, parse_guest, parse_host
from kvorum.network.firewall.resolve import resolve_cluster, resolve_guest, resolve_host
from kvorum.network.firewall.values import network

CLUSTER = """\
[OPTIONS]
enable: 1
log_ratelimit: enable=1,rate=2/minute,burst=7

[ALIASES]
Office 192.0.2.0/24 # Zürich

[IPSET admins] # who may log in
dc/office
!192.0.2.128/25
192.0.2.200
2001:db8::/64

[group web]
IN ACCEPT -p tcp -dport 80,8000:8080,https

[RULES]
GROUP web -i vmbr0
IN SSH(ACCEPT) -source +dc/admins -log nolog
|OUT REJECT -dest 198.51.100.1-198.51.100.9 # disabled
"""


def guest(text: str, cluster: str = CLUSTER) -> GuestFirewall:
    return resolve_guest(parse_guest(text), resolve_cluster(parse_cluster(cluster)))


def rule(line: str) -> AnyRule:
    (only,) = guest(f"[RULES]\n{line}\n").rules
    return replace(only, text="")


def test_a_cluster_file_is_read_and_resolved() -> None:
    file = resolve_cluster(parse_cluster(CLUSTER))
    assert not file.problems
    assert file.options.enable and file.options.log_ratelimit == RateLimit(True, "2/minute", 7)
    assert [*map(str, file.ipsets["admins"].spans)] == ["192.0.2.0/25", "192.0.2.200", "2001:db8::/64"]
    (web,), (group, ssh, disabled) = file.groups["web"].rules, file.rules
    assert isinstance(web, Rule) and web.services == (Service(6, (), ((80, 80), (443, 443), (8000, 8080))),)
    assert group == GroupRule("web", "vmbr0", True, 18, "GROUP web -i vmbr0")
    assert isinstance(ssh, Rule) and ssh.source and ssh.source.ipset == Name("admins", Scope.CLUSTER)
    assert isinstance(disabled, Rule) and not disabled.enabled and disabled.dest
    assert [*map(str, disabled.dest.spans)] == ["198.51.100.1-198.51.100.9"]


@pytest.mark.parametrize(
    "data",
    [
        CLUSTER.replace("\n", "\r\n").encode("utf-8-sig"),
        CLUSTER.replace("\n", "\r").encode("cp1252"),
        CLUSTER.encode("utf-16"),
        CLUSTER.replace("\n", " \t\n  ").replace(": ", " = ").encode(),
        CLUSTER.rstrip().encode(),
    ],
)
def test_the_way_in_which_an_editor_saves_a_file_does_not_count(data: bytes) -> None:
    assert parse_cluster(plain_text.decode(data)) == parse_cluster(CLUSTER)


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("in  accept\t--proto=TCP --dport 80, 90-95", "IN ACCEPT -p 6 -dport 80,90:95"),
        ("IN ssh ( drop )\xa0-source OFFICE", "IN DROP -p tcp -dport 22 -source 192.0.2.77/24"),
        ("IN ACCEPT -p icmp -dport echo-request", "IN ACCEPT -p icmp -icmp-type 8"),
        ("IN DNS(ACCEPT) -p udp -sport 53", "IN ACCEPT -p udp -dport domain -sport 53"),
        ("| IN DROP#note", "|IN DROP"),
    ],
)
def test_a_rule_has_several_spellings(written: str, meant: str) -> None:
    assert isinstance(rule(meant), Rule) and rule(written) == rule(meant)


@pytest.mark.parametrize(
    ("rest", "cause"),
    [
        ("-sorce 192.0.2.1", "'-sorce' is not one of"),
        ("192.0.2.1", "'192.0.2.1' is not one of"),
        ("-source", "has no value"),
        ("-source -p tcp", "has no value"),
        ("-source 192.0.2.1 -source 192.0.2.2", "twice"),
        ("-source 192.0.2.256", "not an IP address"),
        ("-source 192.0.2.1,", "not an IP address"),
        ("-source 192.0.2.9-192.0.2.1", "not a range"),
        ("-source nobody", "no alias 'nobody'"),
        ("-source guest/office", "no alias 'guest/office'"),
        ("-source +nobody", "no IP set 'nobody'"),
        ("-source +net/vnet0-all", "unknown scope"),
        ("-source +sdn/vnet0-all", "no IP set"),
        ("-source office -dest 2001:db8::1", "mixes IPv4 and IPv6"),
        ("-dport 22", "needs a protocol"),
        ("-p tcp -dport 65536", "not a port"),
        ("-p tcp -dport ٢٢", "not a port"),
        ("-p 47 -dport 22", "has no ports"),
        ("-p tcp -icmp-type 8", "needs the protocol icmp"),
        ("-i eth0", "not a guest's network card"),
        ('-i net0"', "not a guest's network card"),
    ],
)
def test_a_rule_with_an_error_accepts_nothing_and_still_blocks(rest: str, cause: str) -> None:
    file = guest(f"[RULES]\nIN ACCEPT {rest}\nOUT DROP {rest}\n|IN DROP {rest}\n")
    assert [(r.blocks, r.direction, r.enabled) for r in file.rules if isinstance(r, BrokenRule)] == [
        (False, Direction.IN, True), (True, Direction.OUT, True), (True, Direction.IN, False),
    ]  # fmt: skip
    assert [(each.line, each.fatal, cause in each.cause) for each in file.problems] == [
        (2, True, True), (3, True, True),
    ]  # fmt: skip


@pytest.mark.parametrize("line", ["INN DROP", "IN DORP", "GROUP nobody", "RULES]", "IN SHH(DROP)"])
def test_a_line_of_unknown_meaning_blocks(line: str) -> None:
    broken = rule(line)
    assert isinstance(broken, BrokenRule) and broken.blocks


@pytest.mark.parametrize("header", ["[RULE]", "[RULES", "", "[OPTIONS]", "[group web]", "[IPSET ab]"])
def test_rules_below_a_wrong_header_block_but_do_not_accept(header: str) -> None:
    file = guest(f"{header}\nOUT DROP -p tcp\nIN ACCEPT\n")
    assert [each.blocks for each in file.rules if isinstance(each, BrokenRule)] == [True, False]


@pytest.mark.parametrize(("member", "usable"), [("192.0.2.x", "ACCEPT"), ("!nobody", "DROP")])
def test_a_set_with_an_error_serves_only_the_rules_that_it_makes_stricter(member: str, usable: str) -> None:
    file = guest(f"[IPSET ab]\n10.0.0.0/8\n{member}\n[RULES]\nIN ACCEPT -source +ab\nIN DROP -source +ab\n")
    assert [each.action for each in file.rules if isinstance(each, Rule)] == [usable]


def test_a_guests_name_hides_the_clusters_except_in_groups() -> None:
    file = guest("[ALIASES]\noffice 10.0.0.1\n[RULES]\nIN DROP -source office -dest dc/office\n")
    (only,) = file.rules
    assert isinstance(only, Rule) and only.source and only.dest
    assert (only.source.spans, only.dest.spans) == ((network("10.0.0.1"),), (network("192.0.2.0/24"),))


def test_the_local_network_needs_no_definition() -> None:
    cluster = resolve_cluster(parse_cluster(""), LocalNetwork((network("10.1.0.0/16"),)))
    (only,) = resolve_host(parse_host("[RULES]\nIN ACCEPT -source local_network\n"), cluster).rules
    assert isinstance(only, Rule) and only.source and only.source.spans == (network("10.1.0.0/16"),)


@pytest.mark.parametrize(
    "text", ["enable: 1", "[OPTIONS]\nenabled: 1", "[OPTIONS]\nenable: sure", "[X]\nenable=1"]
)
def test_a_mistyped_switch_leaves_no_guest_unprotected(text: str) -> None:
    file = parse_guest(text)
    assert file.options.enable and file.problems


def test_an_unreadable_option_has_its_strictest_value() -> None:
    file = parse_guest(
        "[OPTIONS]\npolicy_out: DORP\nmacfilter: o\ndhcp: l\nlog_level_in: loud\ncolour: red\n"
    )
    assert (file.options.policy_out, file.options.macfilter, file.options.dhcp) == (Action.DROP, True, False)
    assert [each.fatal for each in file.problems] == [True, True, True, False, False]


def test_an_option_without_effect_says_so() -> None:
    (problem,) = parse_cluster("[OPTIONS]\nebtables: 0\n").problems
    assert "has no effect" in problem.cause and not problem.fatal


def test_every_macro_can_be_used() -> None:
    assert len(MACROS) == 86
    for macro in MACROS.values():
        built = rule(f"IN {macro.name}(ACCEPT)")
        assert isinstance(built, Rule) and built.services


def test_the_smallest_member_around_an_address_decides() -> None:
    chance = random.Random(1)
    for _ in range(50):
        members = [
            (
                ipaddress.ip_network((chance.randrange(64), chance.randrange(26, 33)), False),
                chance.random() < 0.4,
            )
            for _ in range(8)
        ]
        lines = "\n".join(f"{'!' * nomatch}{net}" for net, nomatch in members)
        spans = guest(f"[IPSET ab]\n{lines}", "").ipsets["ab"].spans
        for address in map(ipaddress.ip_address, range(66)):
            around = [(net.num_addresses, not nomatch) for net, nomatch in members if address in net]
            assert any(address in span for span in spans) == min(around, default=(0, False))[1], lines


def test_no_damage_to_a_file_raises() -> None:
    chance = random.Random(2)
    for _ in range(300):
        data = bytearray(CLUSTER.encode())
        for _ in range(6):
            data[chance.randrange(len(data))] = chance.choice(b"\0\xff\n\r #[]|!+,:-/()=%9")
        text = plain_text.decode(bytes(data))
        for problem in (*resolve_cluster(parse_cluster(text)).problems, *guest(text, text).problems):
            assert problem.cause.isprintable(), text


@pytest.mark.parametrize(
    "address", ["0.0.0.0", "10.200.249.255", "1.2.3.256", "1.2.3.04", "1.2.3", "0x1.2.3.4"]
)
def test_an_address_is_read_as_the_standard_library_reads_it(address: str) -> None:
    for text in (address + end for end in ("", "/", "/0", "/08", "/9", "/31", "/32", "/33", "/255.0.0.0")):
        try:
            expected = ipaddress.ip_network(text, strict=False)
        except ValueError:
            with pytest.raises(ValueError, match="not an IP address"):
                network(text)
        else:
            assert network(text).ends == (expected[0], expected[-1])


def test_a_blocklist_is_parsed_once_and_gives_the_collector_no_work(monkeypatch) -> None:
    members = "".join(f"10.7.{n % 100}.{n // 100 * 2}\n" for n in range(5000))
    blocklist, tracked = f"[IPSET bad]\n{members}wrong!\n", len(gc.get_objects())
    spans = resolve_cluster(parse_cluster(blocklist)).ipsets["bad"].spans
    assert len(gc.get_objects()) - tracked < 2500 and len(spans) == 5000 and list(spans) == sorted(spans)
    monkeypatch.setattr(values, "network", read := Mock(wraps=network))
    changed = resolve_cluster(parse_cluster(f"[IPSET good]\n192.0.2.1\n{blocklist}"))
    assert changed.ipsets["bad"].spans is spans and read.call_count == 1
    assert [problem.line for problem in changed.problems] == [5004]
