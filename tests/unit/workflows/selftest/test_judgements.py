"""Tests how the self-test judges what it has seen, and what its report shows."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
import vnet_samples
from memory_store import MemoryStore

from kvorum.backup.restore_test.isolation import FIRST_ID, IDS
from kvorum.cli.failures import CommandFailure
from kvorum.cli.selftest_question import confirmation
from kvorum.core import programs
from kvorum.core.errors import KvorumError
from kvorum.core.own_interfaces import VNET_GROUP
from kvorum.host_network.host import Iptables
from kvorum.host_network.kernel import Link
from kvorum.workflows.selftest import failure, guest, network, obstacles, report, task, wire
from kvorum.workflows.selftest.agent import Agent
from kvorum.workflows.selftest.report import Place
from kvorum.workflows.selftest.steps import Bridge, Probe, Pulse

CONNECTED, LOOSE = Bridge("02:00:00:00:00:01", True, True), Bridge("", False, False)
PLACE = Place("fencing", "c")


def ring(last: int) -> list[int]:
    return [max(range(slot, last + 1, guest.SLOTS), default=0) for slot in range(guest.SLOTS)]


def test_missing_and_damaged_writes_count_as_lost() -> None:
    assert [guest.lost(700, ring(last)) for last in (701, 700, 690, 0)] == [0, 0, 10, 700]
    assert guest.lost(9, [*ring(9)[:4], 0, 0xFFFFFFFF, *ring(9)[6:]]) == 2


def findings(drops: Callable[[Probe], object], *bridges: Bridge) -> set[tuple[str, str, str]]:
    nodes = {
        name: network.Node({0: f"{name}0", 1: f"{name}1"}, [], {"vmbr0": bridge})
        for name, bridge in zip("abc", bridges or [CONNECTED] * 3, strict=False)
    }
    outcomes = {probe: network.Outcome(not drops(probe), 1500) for probe in network.plan(nodes)}
    return {
        (row.check, row.node, row.code) for row in network.judge(nodes, outcomes) if row.result != "passed"
    }


def test_each_fault_of_the_network_is_named_once() -> None:
    assert findings(lambda p: False) == set()
    assert findings(lambda p: p.address == "c1") == {("ports", "c", "closed")}
    assert findings(lambda p: p.address == "c1" and p.is_full) == {("packets", "c", "small-mtu")}
    assert findings(lambda p: (p.kind, p.receiver) == ("frame", "b")) == {("bridge", "b", "unreached")}
    assert findings(lambda p: False, CONNECTED, CONNECTED, LOOSE) == {("bridge", "c", "unconnected")}


async def test_a_bridge_fails_if_iptables_drops_its_packets(monkeypatch: pytest.MonkeyPatch) -> None:
    tables = [Iptables(4, "-P FORWARD DROP\n-A FORWARD -i vmbr1 -j ACCEPT", True)]
    host = Mock(dropping_rules=AsyncMock(return_value=tables))
    links = [Link(1 + number, f"vmbr{number}", "bridge") for number in (0, 1)]
    monkeypatch.setattr("kvorum.host_network.kernel.read", lambda: links)
    monkeypatch.setattr(wire, "bridges", lambda links: {"vmbr0": CONNECTED, "vmbr1": CONNECTED})
    blocked, allowed = (
        await Agent(Mock(service=lambda kind: host, store=MemoryStore()), Mock())._bridges()
    ).values()
    assert findings(lambda p: False, blocked, allowed) == {("bridge", "a", "blocked")}
    assert ("bridge", "a", "blocked") in findings(lambda p: False, blocked)
    assert report.CODES["blocked"][0] == "failed"


def test_a_network_that_proves_nothing_neither_passes_nor_fails() -> None:
    trunk = msgspec.structs.replace(CONNECTED, vlan_aware=True)
    for code, bridges in {"alone": [CONNECTED], "internal": [LOOSE] * 2, "only-tagged": [trunk] * 2}.items():
        assert {found for _, _, found in findings(lambda p: p.kind == "frame", *bridges)} == {code}
        assert report.CODES[code][0] == "not-tested"


def test_a_vnet_names_its_closed_port_its_vlan_and_its_mtu() -> None:
    vxlan, vlan = (Bridge(CONNECTED.mac, True, True, zone_type=t, udp_port=4789) for t in ("vxlan", "vlan"))
    for bridge, drops, code in (
        (vxlan, lambda p: (p.kind, p.receiver) == ("frame", "b"), "tunnel-closed"),
        (vlan, lambda p: (p.kind, p.receiver) == ("frame", "b"), "vlan-closed"),
        (vxlan, lambda p: (p.kind, p.receiver, p.is_full) == ("frame", "b", True), "network-mtu"),
    ):
        assert findings(drops, bridge, bridge) == {("bridge", "b", code)}
    missing = Bridge("", False, False, zone_type="vxlan")
    assert findings(lambda p: False, vxlan, vxlan, missing) == {("bridge", "c", "network-down")}
    alone = Bridge(CONNECTED.mac, False, False, zone_type="vxlan")
    assert {code for _, _, code in findings(lambda p: False, alone)} == {"alone"}


def test_only_vnets_that_span_nodes_are_probed() -> None:
    text = "vnet: lab\n\tzone lab\n\ttag 7\n\nvnet: vmbr9\n\tzone nat\n\nvnet: vnet0\n\tzone lan\n\ttag 8\n"
    own = partial(Link, group=VNET_GROUP, carrier=True)
    links = [own(1, "lab", "bridge"), own(2, "vxlan_lab", master=1), own(3, "vmbr9", "bridge")]
    links += [own(4, "vnet0", "bridge"), own(5, "veth0p77", master=4)]
    found = wire.bridges(links) | wire.vnets(links, vnet_samples.networks(vnets=text), "n1")
    assert {name: (each.zone_type, each.has_signal) for name, each in found.items()} == {
        "lab": ("vxlan", True),
        "vnet0": ("vlan", True),
    }


def test_guests_ports_and_dockers_bridge_do_not_count() -> None:
    links = [Link(1, "vmbr0", "bridge"), Link(2, "tap100i0", master=1)]
    links += [Link(3, "docker0", "bridge"), Link(4, "veth3fa2", master=3)]
    assert wire.bridges(links) == {"vmbr0": LOOSE}


def sightings(answered: float, wrote: float | None) -> failure.Sightings:
    """The node's clock is 1000 s ahead. ``wrote`` is None if the node never returns."""
    seen = failure.Sightings(Pulse("old", 1000, 1, 1000, {}, []), 0)
    seen.note(seen.last, 0)
    seen.note(Pulse("old", 1000 + answered, 9, 0, {}, []), answered + 0.5)
    if wrote is not None:
        seen.note(Pulse("new", 3, 9, 1000 + wrote, {}, []), 99)
    return seen


@pytest.mark.parametrize(
    ("answered", "wrote", "code", "margin"),
    [(4, 5, "reset", "7.0"), (4, 15, "late", "3.0"), (14, None, "late", "2.0"), (4, None, "not-back", None)],
)
def test_the_margin_counts_from_the_last_sign_of_life_on_the_network_or_the_disk(
    answered: float, wrote: float | None, code: str, margin: str | None
) -> None:
    row = failure.fencing(PLACE, sightings(answered, wrote), 0.0, 12.0, "softdog")
    assert (row.code, row.values.get("margin")) == (code, margin)


def test_a_node_that_is_back_before_the_takeover_has_no_margin() -> None:
    row = failure.fencing(PLACE, sightings(4, 5), 0.0, None, "softdog")
    assert (row.result, row.values["seconds"]) == ("not-tested", "5.0")


def test_the_watchdog_gets_no_credit_beside_a_fence_device() -> None:
    def codes(wrote: float, taken_at: float | None) -> list[str]:
        row = failure.fencing(PLACE, sightings(4, wrote), 0.0, taken_at, "softdog")
        return [each.code for each in failure.with_fence_device(row)]

    assert codes(5, 12.0) == ["was-off", "fence-device"] and report.CODES["fence-device"][0] == "not-tested"
    assert (codes(5, None), codes(15, 12.0)) == (["fence-device"], ["late"])


def test_a_pulled_network_cable_does_not_pass_as_a_power_cut() -> None:
    assert [failure.flushes(PLACE, sightings(4, wrote), 9, 0).code for wrote in (4, 8)] == ["kept", "no-cut"]


def test_the_anonymous_report_has_no_name_and_no_error_message() -> None:
    values = {"error": "secret at 192.0.2.1", "storage": "secret-nas", "later": "secret", "lost": 3}
    places = [Place("bridge", "secret1", "secretbr"), Place("run", "secret2", "secret-nas")]
    rows = [place.row(code, "secret2", **values) for place in places for code in report.CODES]
    public = report.anonymous(report.Report("0.7.0", 0, 1, rows, {"secret-nas": "nfs"}, "secret1"))
    assert b"secret" not in msgspec.json.encode(public)
    assert re.search(r"run +node2 +nfs1 +FAILED +lost 3 of", report.table(public))


def test_the_page_has_a_german_sentence_for_each_code() -> None:
    source = (Path(__file__).parents[4] / "ui/src/i18n/selftest.ts").read_text().partition("DE_DETAILS")[2]
    german = dict(re.findall(r'^  "?([\w-]+)"?:\s+"(.*)",$', source, re.MULTILINE))
    german["no-kvm"] += "{error}"  # that reason is English, so the sentence points to the problem instead
    for code, (_, text) in report.CODES.items():
        assert {*re.findall(r"{\w+}", german[code])} == {*re.findall(r"{\w+}", text)}


def test_used_ids_are_never_chosen() -> None:
    used = set(range(FIRST_ID + 5, FIRST_ID + IDS))
    assert task.free_ids(used, 4) == range(FIRST_ID, FIRST_ID + 4)
    with pytest.raises(KvorumError, match="6 consecutive"):
        task.free_ids(used, 6)


async def test_ceph_is_asked_about_the_nodes_own_daemons(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run(command: list[str], deadline_s: float) -> programs.Result:
        return programs.Result(int("osd" in command))

    monkeypatch.setattr(programs, "run", run)
    (tmp_path / "mon/ceph-a").mkdir(parents=True)
    assert await obstacles.ceph_needs(tmp_path) == ""
    for folder in ("osd/ceph-1", "fsid/osd.2"):
        (tmp_path / folder).mkdir(parents=True)
    assert "ceph osd ok-to-stop 1 2" in await obstacles.ceph_needs(tmp_path)


def test_only_the_nodes_name_confirms() -> None:
    client = Mock(call=Mock(return_value={"obstacles": [], "text": ""}))
    assert confirmation(client, {"drill": "n3"}, lambda _: "n3") == {"confirm": "n3"}
    with pytest.raises(CommandFailure, match="not confirmed"):
        confirmation(client, {"pull-plug": "n3"}, lambda _: "yes")
