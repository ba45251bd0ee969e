"""Tests that a node's outage is told once, and that it hides no other fault."""

from __future__ import annotations

import datetime
import math
import sys
from collections.abc import Collection
from unittest.mock import AsyncMock, Mock

import pytest
from problem_world import Cluster, rows, with_guests
from unit.monitoring.problems.test_problem_causes import entry, failed, groups

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.problems import listing
from kvorum.core.problems import Object, Severity
from kvorum.monitoring.alerts import cluster_state, service
from kvorum.monitoring.problems import returns
from kvorum.notifications import Event, outages, wording
from kvorum.notifications.conditions import FILE, Conditions
from kvorum.notifications.configuration import Configuration
from kvorum.notifications.matching import targets_of
from kvorum.notifications.model import Notification

GUEST = Object.guest(100)
UNPROTECTED = entry("ha-unprotected", GUEST, vmid=100, cause="replica")
PROGRESS = entry("replica-catching-up", GUEST, Severity.NOTICE, awaits="n3")


@pytest.fixture
async def cluster() -> Cluster:
    store = await with_guests()
    await store.write("replication.cfg", "local: 100-0\n\ttarget n3\n")
    return store


async def test_an_outage_lasts_until_the_node_has_had_time_to_start(cluster: Cluster) -> None:
    seen = outages.Outages()
    cluster.lose("n2", "n3", reason="no quorum")
    assert seen.step(cluster.membership, 0) == {}, "this node is the one that is away"
    cluster.lose("n3")
    assert seen.step(cluster.membership, 0) == {"n3": math.inf}
    cluster.lose()
    assert seen.step(cluster.membership, 900) == {"n3": outages.STARTUP_S}
    assert seen.step(cluster.membership, 900 + outages.STARTUP_S) == {}


async def test_a_return_is_one_notice_until_it_stalls_and_hides_no_other_fault(cluster: Cluster) -> None:
    await cluster.write("ha/resources.cfg", "vm: 100\n")
    for key in ("ha-crm", "ha-lrm"):
        cluster.put(key, "n1", b"{}")
    cluster.put(outages.KEY, "n1", b"n3")
    cluster.reports("n1", UNPROTECTED, entry("ha-no-majority", Object.cluster()), failed(200, "n3"))
    cluster.reports("n3", entry("disk-failing", Object.node("n3")))
    assert sorted(await groups(cluster)) == [
        ["(ha-no-majority)", "(ha-off)", "(ha-unprotected 100)", "node-returning n3"],
        ["disk-failing n3"],
        ["ha-off"],  # of n2
        ["replication-failed 200"],
    ]
    cluster.put(outages.KEY, "n1", b"")
    assert [len(group) for group in await groups(cluster)] == [1] * 5


async def test_a_long_copy_excuses_only_its_own_guest(cluster: Cluster) -> None:
    cluster.reports("n1", UNPROTECTED, PROGRESS, entry("ha-no-majority", Object.cluster()))
    assert await groups(cluster) == [
        ["ha-no-majority"],
        ["(ha-unprotected 100)", "node-returning n3", "(replica-catching-up 100)"],
    ]


async def test_a_terminal_shows_causes_and_a_pipe_entries(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    closed = entry("migration-ports-closed", Object.node("n3"), node="n3")
    cluster.reports("n1", UNPROTECTED, failed(100, "n3"), closed)
    cluster.lose("n3")
    assert listing(await rows(cluster), Presentation()).endswith("\n2 errors, 1 warning.\n")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    text = listing(await rows(cluster), Presentation())
    assert "Guests without a fresh replica: 100." in text and text.endswith("\n1 error.\n")


@pytest.mark.parametrize(
    ("rule", "gets_it"),
    [
        ("mode all", False),
        ("match-severity warning,error", False),
        ("match-field exact:type=vzdump\n\tinvert-match 1", False),
        ("match-field exact:type=replication,fencing,node-lost", True),
        ("match-field regex:type=^repl", True),
        ("match-field exact:hostname=n1", True),
        ("match-calendar 0:00-8:00", True),
    ],
)
def test_a_consequence_reaches_who_names_its_type_or_misses_its_cause(rule: str, gets_it: bool) -> None:
    config = Configuration.parse(f"matcher: default-matcher\n\ttarget mail-to-root\n\t{rule}\n")
    note = Notification("", "", "error", 0, {"type": "replication", "hostname": "n1"})
    assert bool(targets_of(config, note, datetime.datetime(2026, 1, 1), "n3")) == gets_it


class Reporter:
    """Has one condition that always finds n3."""

    def __init__(self, store: Cluster, name: str, follows: str = "") -> None:
        self.name, self.follows, self.now, self.events = name, follows, 0.0, list[Event]()
        self.conditions = Conditions(store, self.notify, lambda: self.now)
        self.conditions.add(name, self.find, lambda _: Event(name, "error"), follows=lambda _: self.follows)
        returns.register(self.conditions, store)

    async def find(self, reported: Collection[str], now: float) -> list[str]:
        return ["n3"]

    async def notify(self, event: Event) -> None:
        self.events.append(event)

    async def news(self) -> list[str]:
        self.events.clear()
        for name in (self.name, "node-back") * 3:
            self.now += returns.CALM_S
            await self.conditions.check(name)
        news = (event for event in self.events if not event.follows)
        return [wording.notification(event, 0, lambda name: None, {})[0].title for event in news]


@pytest.mark.parametrize("is_mended", [True, False])
async def test_the_all_clear_waits_for_the_replicas_and_is_true(cluster: Cluster, is_mended: bool) -> None:
    reporter = Reporter(cluster, "node-lost")
    cluster.lose("n3")
    assert len(await reporter.news()) == 1
    cluster.lose()
    cluster.reports("n1", PROGRESS)
    assert await reporter.news() == []
    cluster.reports("n1", *[failed(100, "n3")] * (not is_mended))
    end = "and the guests are protected again" if is_mended else "but problems remain"
    assert await reporter.news() == [f"Node 'n3' is back, {end}"]
    body = wording.notification(reporter.events[0], 0, lambda name: None, {})[0].message
    assert body.startswith("The failure is over." if is_mended else "It fails on 100.")


async def test_a_planned_reboot_has_neither_an_alarm_nor_an_all_clear(cluster: Cluster) -> None:
    assert await Reporter(cluster, "fencing", follows="n3").news() == []


async def test_a_consequence_that_outlasts_its_outage_is_news(cluster: Cluster) -> None:
    reporter = Reporter(cluster, "replica-not-in-sync", follows="n3")
    assert await reporter.news() == [] and len(reporter.events) == 1
    reporter.follows = ""
    assert len(await reporter.news()) == 1


@pytest.mark.parametrize(
    ("code", "severity"),
    [
        ("storage-unavailable", Severity.ERROR),
        ("check-hangs", Severity.WARNING),
        ("fence-agent-missing", Severity.WARNING),
    ],
)
async def test_a_fault_or_a_doubt_rules_out_protected_again(
    cluster: Cluster, code: str, severity: Severity
) -> None:
    cluster.reports("n3", entry(code, Object.node("n3"), severity))
    assert (await Reporter(cluster, "node-lost").news())[-1] == "Node 'n3' is back, but problems remain"


async def test_the_all_clear_waits_for_another_node_that_catches_up(cluster: Cluster) -> None:
    cluster.reports("n1", entry("replica-catching-up", GUEST, Severity.NOTICE, awaits="n2"))
    assert len(await Reporter(cluster, "node-lost").news()) == 1


async def test_a_second_loss_is_news_although_the_first_had_no_all_clear(cluster: Cluster) -> None:
    reporter = Reporter(cluster, "problem")
    service._register(reporter.conditions, cluster, Mock(check=lambda *_: {"n3"}))
    await cluster.write(FILE, '{"node-back": ["n3"]}')
    await reporter.conditions.check("node-lost")
    assert [event.follows for event in reporter.events] == [""]


async def test_a_node_that_keeps_failing_is_a_problem_and_excuses_nothing(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    step, now = outages.publisher(cluster).step, 0.0
    monkeypatch.setattr(outages, "clock", Mock(now=lambda: now))
    monkeypatch.setattr(cluster, "keep_published", lambda key, value: cluster.put(key, "n1", value or b""))
    cluster.reports("n1", UNPROTECTED)
    for offline in [["n3"], []] * 9:
        now += 100
        cluster.lose(*offline)
        await step()
    assert sorted(await groups(cluster)) == [["ha-unprotected 100"], ["node-unstable n3"]]
    now += outages.STARTUP_S
    assert await step() is None and await groups(cluster) == [["ha-unprotected 100"]]


@pytest.mark.parametrize(("after_s", "types"), [(0, ["quorum-lost", "quorum-back"]), (math.inf, [])])
async def test_a_reported_loss_of_quorum_has_one_all_clear(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, after_s: float, types: list[str]
) -> None:
    monkeypatch.setattr(cluster_state, "LOST_AFTER_S", after_s)
    reporter = Reporter(cluster, "problem")
    notifier = Mock(notify=reporter.notify)
    look = service._members(cluster, cluster_state.LostNodes(), notifier, Mock(), lambda: False).step
    for reason in ("no quorum", "no quorum", "", ""):
        cluster.lose("n3", reason=reason)
        await look()
    assert [event.type for event in reporter.events] == types
    for event in reporter.events[1:]:
        assert "Still not answering: n3" in wording.notification(event, 0, lambda name: None, {})[0].message


@pytest.mark.parametrize(
    ("answer", "types"), [(True, ["quorum-lost"]), (None, ["quorum-lost", "quorum-back"])]
)
async def test_the_all_clear_waits_for_a_late_node_whose_message_would_replace_it(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, answer: bool | None, types: list[str]
) -> None:
    monkeypatch.setattr(cluster_state, "LOST_AFTER_S", 0)
    monkeypatch.setattr(service, "clock", Mock(now=Mock(return_value=0.0)))
    reporter, deliveries, tells = Reporter(cluster, "problem"), AsyncMock(), Mock(return_value=None)
    notifier = Mock(notify=reporter.notify)
    look = service._members(cluster, cluster_state.LostNodes(), notifier, deliveries, tells).step
    for reason in ("no quorum", "", ""):
        cluster.lose("n3", reason=reason)
        await look()
    assert [event.type for event in reporter.events] == ["quorum-lost"]
    tells.return_value, service.clock.now.return_value = answer, service.LATE_NODE_S
    assert await look() is None and await look() is None
    assert [event.type for event in reporter.events] == types
    assert deliveries.withdraw.await_count == bool(answer)


def test_a_node_is_not_lost_for_the_time_in_which_the_cluster_had_no_quorum(cluster: Cluster) -> None:
    lost = cluster_state.LostNodes()
    cluster.lose("n3")
    assert not lost.check(cluster.membership, (), 0.0)
    cluster.lose("n2", "n3", reason="no quorum")
    lost.forget_online(cluster.membership)
    cluster.lose("n3")
    assert not lost.check(cluster.membership, (), 2 * cluster_state.LOST_AFTER_S)
