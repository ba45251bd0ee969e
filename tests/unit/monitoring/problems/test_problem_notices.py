"""Tests which entries of the list of problems are reported by a notification, and how often."""

from __future__ import annotations

from collections.abc import Sequence

from kvorum.core.problems import Object, Problem, Severity
from kvorum.monitoring.problems import acknowledgements
from kvorum.monitoring.problems.causes import Surroundings, by_cause
from kvorum.monitoring.problems.cluster import Entry
from kvorum.monitoring.problems.notices import FORGET_S, OWN_TYPE, NewProblems
from kvorum.notifications import wording
from kvorum.notifications.model import Notification


def entry(code: str, node: str = "n1", severity: Severity = Severity.WARNING, **values: str | int) -> Entry:
    object = Object.guest(int(values["vmid"])) if "vmid" in values else Object.node(node)
    return Entry(
        Problem(code, severity, object, f"{code} on {node}.", "Mend it.", {"node": node, **values}), (node,)
    )


class Cluster:
    """Looks at a list every 30 s, as ``Conditions`` does."""

    def __init__(self) -> None:
        self.new, self.now = NewProblems(), 1_773_435_604.0
        self.reported: set[str] = set()
        self.known: dict[str, acknowledgements.Acknowledgement] = {}
        self.around = Surroundings()

    def shows(self, *entries: Entry, seconds: float = 90) -> Sequence[Notification]:
        events = []
        for _ in range(int(seconds // 30)):
            self.now += 30
            keys = self.new.step(by_cause(entries, self.around), self.known, self.reported, self.now)
            added, self.reported = sorted(keys - self.reported), keys
            for cause in dict.fromkeys(key.split()[0] for key in added):
                events.append(self.new.event([key for key in added if key.startswith(cause)], {"100": "web"}))
        return [wording.notification(event, 0, lambda name: None, {})[0] for event in events]


def test_a_sleepers_lasting_problem_is_not_reported_again_at_each_waking() -> None:
    cluster, own = Cluster(), entry("no-bridge", "n2")
    assert len(cluster.shows(own)) == 1
    assert cluster.shows(entry("node-away", "n2"), seconds=2 * FORGET_S) == []
    assert cluster.shows(own) == []


def test_a_cause_is_reported_once_for_all_its_nodes() -> None:
    cluster, entries = Cluster(), [entry("no-bridge", node) for node in ("n1", "n2", "n3")]
    assert cluster.shows(entries[0], seconds=60) == []
    [sent] = cluster.shows(*entries[:2])
    assert (sent.title, sent.severity) == ("no-bridge on n1. (and 1 more)", "warning")
    assert "no-bridge on n2." in sent.message and sent.message.count("Mend it.") == 1
    assert cluster.shows(*entries, seconds=2 * FORGET_S) == []


def test_a_short_entry_is_not_reported_and_a_flapping_one_once() -> None:
    cluster, down = Cluster(), entry("link-down")
    assert [*cluster.shows(down, seconds=60), *cluster.shows(), *cluster.shows(down, seconds=60)] == []
    sent = [each for _ in range(9) for each in (*cluster.shows(down), *cluster.shows(seconds=1800))]
    assert [each.fields for each in sent] == [{"type": "problem", "hostname": "n1"}]
    cluster.shows(seconds=FORGET_S)
    assert cluster.reported == set() and len(cluster.shows(down)) == 1


def test_another_daemon_does_not_repeat_it_even_if_its_list_is_empty_at_first() -> None:
    cluster, down = Cluster(), entry("link-down")
    assert len(cluster.shows(down)) == 1
    cluster.new = NewProblems()
    assert [*cluster.shows(), *cluster.shows(down)] == []
    cluster.now += 2 * FORGET_S  # another node has done the checks meanwhile
    assert [*cluster.shows(), *cluster.shows(down)] == []


def test_new_numbers_and_reasons_are_no_news_but_a_graver_severity_or_another_guest_is() -> None:
    cluster = Cluster()
    assert len(cluster.shows(entry("file-system-filling", percent=91, reason="a"))) == 1
    assert cluster.shows(entry("file-system-filling", percent=95, reason="b")) == []
    assert len(cluster.shows(entry("file-system-filling", severity=Severity.ERROR))) == 1
    assert cluster.shows(entry("file-system-filling", severity=Severity.NOTICE)) == []
    guests = [entry("guest-cannot-start", vmid=vmid) for vmid in (100, 101)]
    assert "web" in cluster.shows(guests[0])[0].message
    assert len(cluster.shows(*guests)) == 1
    assert len(cluster.shows(entry("disk-failing", disk="sda"), entry("disk-failing", disk="sdb"))) == 2


def test_an_acknowledged_cause_is_silent_until_it_gets_worse() -> None:
    cluster, first = Cluster(), entry("no-bridge")
    [cause] = by_cause([first], cluster.around)
    cluster.known = {cause.id: acknowledgements.acknowledged(cause, "root@pam", 0)}
    assert cluster.shows(first, seconds=600) == []
    assert len(cluster.shows(first, entry("no-bridge", "n2"))) == 1


def test_what_another_type_reports_and_what_follows_from_it_is_left_out() -> None:
    cluster = Cluster()
    cluster.around = Surroundings(absent={"n2"})
    assert cluster.shows(*(entry(code, "n2") for code in OWN_TYPE), entry("ha-no-majority")) == []
    assert set(OWN_TYPE.values()) <= wording.BUILT_IN.keys()
