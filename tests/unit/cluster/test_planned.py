"""Tests that planned changes of nodes look planned, and that faults beside them don't."""

from __future__ import annotations

import time

import pytest
from problem_world import ANNA, Cluster, rows, with_guests

from kvorum.cluster import planned
from kvorum.cluster.qdevice import vote
from kvorum.cluster.quorum import Device, Shape
from kvorum.core.problems import Object, Problem, Severity
from kvorum.notifications import outages
from kvorum.store import absences, edit_files
from kvorum.store.absences import Absence, Kind
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

DEVICE = "quorum {\n  device {\n    model: net\n    votes: 1\n    net {\n      host: 192.0.2.9\n    }\n  }\n"
NO_QUORUM = "no quorum: 1 of 2 votes are here (n1), 2 are needed"


async def configure(store: Cluster, *, device: bool) -> None:
    first, *others = (
        ConfiguredNode(name, id, 1, {0: f"192.0.2.{id}"}) for id, name in enumerate(store.all, 1)
    )
    configuration = new_cluster("lab", first)
    for other in others:
        configuration = configuration.with_node(other)
    text = configuration.text
    await store.write("corosync.conf", text.replace("quorum {\n", DEVICE) if device else text)


async def leave(store: Cluster, node: str, kind: Kind, seconds_ago: float = 0) -> None:
    since = int(time.time() - seconds_ago)
    absence = Absence(kind=kind, since=since, until=0 if kind is Kind.OFF else since)
    await edit_files(store, lambda edit: absences.write(edit, node, absence), who="root@pam")


def state(store: Cluster, node: str, reporting: str = "n1 n2 n3") -> str:
    return planned.node_states(store, set(reporting.split()), set())[node]


async def urgent(store: Cluster) -> set[str]:
    return {row["code"] for row in await rows(store) if row["severity"] != "notice"}


async def test_a_join_is_planned_until_the_node_has_its_certificate() -> None:
    store = Cluster(2)
    store.put(planned.JOINING_KEY, "n1", b"n2")
    store.lose("n2", reason=NO_QUORUM)
    assert (state(store, "n2"), planned.awaited(store), await urgent(store)) == ("joining", ["n2"], set())
    store.lose()
    await store.write("nodes/n2/pve-ssl.pem", "x")
    assert (state(store, "n2", "n1"), state(store, "n2")) == ("returning", "online")
    store.lose("n2", reason=NO_QUORUM)
    assert (state(store, "n2"), await urgent(store)) == ("offline", {"read-only", "node-offline"})


async def test_a_join_that_never_ends_becomes_a_failure() -> None:
    store = Cluster(2)
    store.lose("n2", reason=NO_QUORUM)  # the announcement has expired
    assert (state(store, "n2"), planned.awaited(store)) == ("offline", [])


@pytest.mark.parametrize(
    ("kind", "seconds_ago", "word", "codes"),
    [
        (Kind.REBOOT, 0, "rebooting", set()),
        (Kind.REBOOT, absences.LATE_S + 5, "offline", {"read-only", "node-offline"}),
        (Kind.OFF, 0, "off", {"read-only"}),
        (Kind.SLEEP, 0, "asleep", {"read-only"}),
    ],
)
async def test_only_a_timely_reboot_excuses_a_lack_of_quorum(
    kind: Kind, seconds_ago: float, word: str, codes: set[str]
) -> None:
    store = Cluster(2)
    await leave(store, "n2", kind, seconds_ago)
    store.lose("n2", reason=NO_QUORUM)
    assert (state(store, "n2"), await urgent(store)) == (word, codes)


@pytest.mark.parametrize("fault", ["another node", "the QDevice", "the disk"])
async def test_a_fault_during_a_reboot_shows_at_once(fault: str) -> None:
    store = Cluster(3 if fault == "another node" else 2)
    await configure(store, device=fault == "the QDevice")
    await leave(store, "n2", Kind.REBOOT)
    store.put(vote.KEY, "n1", b"0")
    store.lose("n2", "n3", reason="can't write the journal" if fault == "the disk" else NO_QUORUM)
    assert planned.awaited(store) == [] and "read-only" in await urgent(store)


async def test_a_guests_user_sees_a_planned_absence_as_a_notice_and_a_failure_as_an_error() -> None:
    store = await with_guests()

    async def severities() -> list[str]:
        return [row["severity"] for row in await rows(store, ANNA) if row["code"] == "guest-unreachable"]

    store.lose("n3")
    assert await severities() == ["error"]
    await leave(store, "n3", Kind.OFF)
    assert await severities() == ["notice"]


@pytest.mark.parametrize(
    ("device", "lacking", "is_folded"), [(True, "n2", True), (True, "n1", False), (False, "", False)]
)
async def test_a_return_explains_a_lack_of_majority_only_if_it_will_end_it(
    device: bool, lacking: str, is_folded: bool
) -> None:
    store = Cluster(2)
    await configure(store, device=device)
    store.put(outages.KEY, "n1", b"n2")
    store.put(vote.KEY, lacking, b"0")
    store.reports(
        "n1", Problem("ha-no-majority", Severity.WARNING, Object.cluster(), "x", "y", {"node": "n1"})
    )
    (row,) = [row for row in await rows(store) if row["code"] == "ha-no-majority"]
    assert bool(row.get("consequence")) == is_folded


async def test_only_a_lasting_gap_in_the_qdevices_vote_is_published(monkeypatch: pytest.MonkeyPatch) -> None:
    store = Cluster(2)
    await configure(store, device=True)
    watch, values = vote.VoteWatch(store), []
    monkeypatch.setattr(store, "keep_published", lambda key, value, ttl=0: values.append(value))
    for now, is_present in ((0, True), (1, False), (2, True), (3, False), (4, False), (5, False), (6, True)):

        async def shape(store: object, is_present: bool = is_present) -> tuple[Shape, bool]:
            return Shape((), Device(1, is_present)), True

        monkeypatch.setattr(vote, "present_shape", shape)
        monkeypatch.setattr(vote.clock, "now", lambda now=now: now)
        await watch.look()
    await configure(store, device=False)
    assert await watch.look() is None
    assert values == [b"1", b"1", b"0", b"1", None]
