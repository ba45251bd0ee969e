"""Tests the rules of a node's sleep, and its alarms on a made-up sysfs. No real clock or card is touched."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import ip_interface
from pathlib import Path

import pytest
from msgspec import structs

from kvorum.cluster.quorum import Device, Shape, Voter
from kvorum.core.errors import KvorumError
from kvorum.host_network import kernel
from kvorum.host_network.kernel import Address, Link
from kvorum.node import node_config
from kvorum.node.sleep import alarms, rules
from kvorum.node.sleep.alarms import Alarms, Armed
from kvorum.node.sleep.rules import Calls, Facts
from kvorum.store import Member, Membership
from kvorum.store.absences import LATE_S, Absence, Kind, Way

DUE = 100_000
ASLEEP = Absence(kind=Kind.SLEEP, since=0, until=DUE, resumes=True)
MAC = "02:00:5e:00:53:01"
LINKS = [
    Link(1, "eno1", master=3, mac=MAC),
    Link(2, "eno2", mac="02:00:5e:00:53:02"),
    Link(3, "bond0", "bond", mac=MAC),
    Link(4, "bond0.7", "vlan", parent=3, master=5, mac=MAC),
    Link(5, "vmbr0", "bridge", mac=MAC, addresses=(Address(ip_interface("192.0.2.2/24")),)),
    Link(6, "tap100i0", "tun", master=5, mac="02:00:5e:00:53:09"),
]


def facts(*votes: int, device: bool = False) -> Facts:
    voters = tuple(Voter(f"n{number}", each, True) for number, each in enumerate(votes, 1))
    return Facts("n2", Shape(voters, Device(1, True) if device else None))


@pytest.mark.parametrize(
    ("given", "obstacles", "notes"),
    [
        (facts(2, 1), [], ["no-failover"]),
        (facts(1, 1), ["second-vote"], ["no-failover"]),
        (facts(1, 2), ["no-quorum"], ["no-failover"]),
        (facts(1, 1, device=True), [], ["no-failover"]),
        (facts(1, 1, 1), [], ["quorum-waits"]),
        (replace(facts(1, 1, 1), has_ha=True), [], ["resets", "replica-age"]),
        (facts(1, 1, 1, 1, 1), [], []),
        (replace(facts(2, 1), running="VM 100", sync_jobs=["101-0"]), ["guests-run", "sync-target"], None),
        (replace(facts(1, 1, 1, 1, 1), lost=["n5"], stopped="VM 100"), ["nodes-lost"], ["guests-stay"]),
        (facts(1), ["single-node"], []),
    ],
)
def test_the_plan_names_obstacles_and_losses(given, obstacles, notes):
    assert [each.code for each in rules.obstacles(given)] == obstacles
    assert notes is None or [each.code for each in rules.notes(given)] == notes


def test_only_a_node_that_wakes_at_its_time_or_for_the_cluster_sleeps_again():
    offsets = (-3600, -60, 300, LATE_S + 1)
    assert [rules.sleeps_again(ASLEEP, DUE + each) for each in offsets] == [False, True, True, False]
    assert rules.sleeps_again(structs.replace(ASLEEP, on_until=DUE - 3000), DUE - 3600)
    assert not rules.sleeps_again(structs.replace(ASLEEP, resumes=False), DUE)


@pytest.mark.parametrize(
    ("schedule", "advice"),
    [("3", "'3:00'"), ("sun 22", "'22:00'"), ("03:00,15:00", "03,15:00"), ("*/90", "90")],
)
def test_a_schedule_that_seems_to_say_something_else_is_refused(schedule, advice):
    (problem,) = node_config.problems(f"wake-schedule: {schedule}\n")
    assert advice in problem.cause


@pytest.mark.parametrize("schedule", ["03:00", "03,15:00", "*:3", "sun", "*-*-1", "mon..fri 0/6:00,30"])
def test_other_schedules_are_accepted(schedule):
    assert [*node_config.problems(f"wake-schedule: {schedule}\n")] == []


def members(*online: str, quorate: bool = True) -> Membership:
    nodes = (Member(f"n{id}", id, "", f"n{id}" in online) for id in range(1, 6))
    return Membership("home", tuple(nodes), quorate, 1)


def test_the_packet_goes_out_for_ten_minutes_from_the_time_or_from_the_senders_boot():
    others, asleep, calls = members("n1", "n2", "n3", "n4"), {"n5": ASLEEP}, Calls()
    assert calls.step(others, asleep, DUE - 50) == ([], 50)
    assert [calls.step(others, asleep, DUE + each)[0] for each in (0, LATE_S - 1, LATE_S)] == [
        ["n5"],
        ["n5"],
        [],
    ]
    assert Calls().step(others, asleep, DUE + 7200)[0] == ["n5"]
    assert Calls().step(others, {"n5": Absence(kind=Kind.OFF, since=0)}, DUE) == ([], None)


def test_a_failure_wakes_the_sleeper_at_once_but_a_boot_or_a_harmless_reboot_does_not():
    asleep, calls = {"n5": ASLEEP}, Calls()
    assert calls.step(members("n1", quorate=False), asleep, 1000) == ([], rules.NO_QUORUM_S)
    assert calls.step(members("n1", "n2", "n3", "n4"), asleep, 1010)[0] == []
    reboot = {**asleep, "n4": Absence(kind=Kind.REBOOT, since=1020, until=1020)}
    assert calls.step(members("n1", "n2", "n3"), reboot, 1020)[0] == []
    assert calls.step(members("n1", "n2", "n3", quorate=False), reboot, 1021)[0] == ["n5"]
    assert calls.step(members("n1", "n2", "n3"), asleep, 1030)[0] == ["n5"]
    alone = Calls()
    alone.step(members("n1", quorate=False), asleep, 1000)
    assert alone.step(members("n1", quorate=False), asleep, 1000 + rules.NO_QUORUM_S)[0] == ["n5"]


@pytest.fixture
def alarm(tmp_path: Path) -> Path:
    (path := tmp_path / "sys/class/rtc/rtc0/wakealarm").parent.mkdir(parents=True)
    path.write_text("")
    return path


@pytest.fixture(autouse=True)
def set_cards(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The cards whose wake-on-LAN was switched on. Only eno1 supports it."""
    cards: list[str] = []

    def ethtool(card: str, command: int, options: int) -> tuple[int, int]:
        if card != "eno1":
            raise OSError("not supported")
        cards.extend([card] if options else [])
        return 0x2F, 0

    monkeypatch.setattr(kernel, "read", lambda: LINKS)
    monkeypatch.setattr(alarms, "_ethtool", ethtool)
    return cards


def test_the_clock_and_the_card_below_the_clusters_address_are_armed(tmp_path, alarm, set_cards):
    host = Alarms(tmp_path, installed=True)
    assert host.arm(3600, "192.0.2.2", "") == Armed(True, f"{MAC},broadcast-address=192.0.2.255")
    assert alarm.read_text() == "+3600\n" and set_cards == ["eno1"]
    host.clear_clock()
    assert alarm.read_text() == "0\n"
    alarm.unlink()
    assert host.arm(3600, "192.0.2.77", "02:00:5E:00:53:02") == Armed(False, "") and not alarm.exists()


def test_a_clock_that_cannot_ring_for_the_real_sleep_does_not_pass_the_test(tmp_path, alarm, monkeypatch):
    write = Path.write_text

    def within_a_day(path: Path, text: str) -> int:
        if int(text) >= 86400:
            raise OSError(22, "Invalid argument")
        return write(path, text)

    monkeypatch.setattr(Path, "write_text", within_a_day)
    host = Alarms(tmp_path, installed=True)
    assert host.arm(120, "", "", 80_000).has_clock and alarm.read_text() == "+120\n"
    assert not host.arm(120, "", "", 6 * 86400).has_clock and alarm.read_text() == "0\n"


def test_a_card_wakes_for_the_magic_packet_only(tmp_path, monkeypatch):
    """Corosync keeps sending to a node that is off, so a card that wakes for unicast would wake at once."""
    modes = [0x22]
    monkeypatch.setattr(alarms, "_ethtool", lambda card, command, new: modes.append(new) or (0x2F, modes[0]))
    assert Alarms(tmp_path, installed=True).arm_cards("192.0.2.2", "") and modes[-1] == 0x20


def test_the_stored_address_is_that_of_a_card_with_a_cable(tmp_path, monkeypatch):
    monkeypatch.setattr(kernel, "read", lambda: [replace(each, master=3) for each in LINKS[:2]] + LINKS[2:])
    monkeypatch.setattr(alarms, "_ethtool", lambda *_: (0x20, 0x20))
    for card, carrier in (("eno1", "0"), ("eno2", "1")):
        (folder := tmp_path / "sys/class/net" / card).mkdir(parents=True)
        (folder / "carrier").write_text(f"{carrier}\n")
    assert Alarms(tmp_path, installed=True).arm(60, "192.0.2.2", "").wakeonlan.startswith(LINKS[1].mac)


def test_neither_a_container_nor_a_daemon_that_is_not_installed_touches_the_hardware(
    tmp_path, alarm, set_cards
):
    with pytest.raises(KvorumError, match="only an installed node"):
        Alarms(tmp_path, installed=False).arm(60, "192.0.2.2", "")
    Alarms(tmp_path, installed=False).clear_clock()
    Alarms(tmp_path, installed=False).arm_cards("192.0.2.2", "")
    (tmp_path / "run/systemd").mkdir(parents=True)
    (tmp_path / "run/systemd/container").write_text("systemd-nspawn\n")
    assert Alarms(tmp_path, installed=True).arm(60, "192.0.2.2", "") == Armed(False, "")
    Alarms(tmp_path, installed=True).clear_clock()
    assert alarm.read_text() == "" and set_cards == []


def test_a_node_that_boots_with_another_one_has_had_a_power_cut():
    woke_at = DUE - 3000
    asleep = structs.replace(ASLEEP, since=woke_at - 2000)
    booted = {"together": woke_at - 30, "long ago": woke_at - 1000, "after its repair": woke_at + 1000}
    assert [rules.sleeps_again(asleep, woke_at, [each]) for each in booted.values()] == [True, False, False]
    assert not rules.sleeps_again(structs.replace(asleep, since=woke_at - 10), woke_at, [woke_at - 30])


def test_a_waking_proves_the_way_whose_time_it_has():
    sleep = structs.replace(ASLEEP, testing=Way.CLOCK, tested_at=DUE - rules.FALLBACK_S)
    assert sleep.packet_at == DUE and structs.replace(sleep, testing=Way.PACKET).packet_at == sleep.tested_at
    assert rules.proved(sleep, sleep.tested_at + 90) == {Way.CLOCK: True}
    assert rules.proved(sleep, DUE + 90) == {Way.CLOCK: False, Way.PACKET: True}
    assert rules.proved(sleep, sleep.tested_at - 100) == rules.proved(sleep, DUE + 3600) == {}
    assert rules.proved(structs.replace(sleep, tested_at=DUE), DUE + 90) == {Way.CLOCK: True}
    assert rules.proved(ASLEEP, DUE) == {}
