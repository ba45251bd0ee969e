"""Decides whether a node may sleep, whether it sleeps again, and when others wake it. Does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from kvorum.cluster.quorum.shape import Shape, holds_without
from kvorum.core.findings import Finding
from kvorum.store import Membership
from kvorum.store.absences import LATE_S, Absence, Kind, Way

TEST_S = 120
"""How long the test of the waking sleeps. No sleep is shorter, so that the node is off before its alarm."""
FALLBACK_S = 480
"""A test tries the other way of waking so much later. A server's firmware may take minutes to boot."""
EARLY_S = 120.0
"""A node that comes up earlier than this before its time was woken by a person or for a failure."""
NO_QUORUM_S = 60.0
"""How long a node lacks quorum for another reason than a lost node, before it wakes the sleepers."""


@dataclass(frozen=True, slots=True)
class Facts:
    """What decides whether a node may go off."""

    node: str
    voters: Shape
    """A node that is about to go off counts as missing."""
    running: str = ""
    """The guests that run on the node, as a text such as ``VM 100, 101``."""
    stopped: str = ""
    sync_jobs: Sequence[str] = ()
    """The synchronous jobs whose target is the node."""
    lost: Sequence[str] = ()
    has_ha: bool = False


def second_voter(facts: Facts) -> str:
    """Returns the other one of two nodes, if a second vote for it would let the node sleep. Otherwise ""."""
    voters = facts.voters
    others = [each for each in voters.nodes if each.name != facts.node and each.present]
    is_even_pair = [each.votes for each in voters.nodes] == [1, 1] and voters.device is None
    return others[0].name if is_even_pair and others else ""


def obstacles(facts: Facts) -> Iterator[Finding]:
    """Yields the reasons why a node must stay on."""
    node = facts.node

    def finding(code: str, message: str, **values: str) -> Finding:
        return Finding(code, message, values={"node": node, **values})

    if len(facts.voters.nodes) < 2:
        yield finding(
            "single-node", f"{node} is the only node, so it has no replicas or backups to take. Shut it down."
        )
        return
    if facts.running:
        message = f"{node} still runs {facts.running}. Move its guests to another node, or shut them down."
        yield finding("guests-run", message, guests=facts.running)
    if jobs := ", ".join(facts.sync_jobs):
        message = (
            f"{node} is the target of synchronous replication ({jobs}), which needs it on. First run: "
            f"pvesr update {facts.sync_jobs[0]} --mode async"
        )
        yield finding("sync-target", message, jobs=jobs)
    if lost := ", ".join(facts.lost):
        yield finding("nodes-lost", f"The cluster needs {node} while it lacks {lost}.", nodes=lost)
    elif other := second_voter(facts):
        message = (
            f"Without {node}, {other} has no quorum. Add '--second-vote 1' to give {other} a second vote."
        )
        yield finding("second-vote", message, other=other)
    elif not holds_without(facts.voters, node):
        message = f"Without {node}, the other nodes have no quorum. 'pvecm status' shows their votes."
        yield finding("no-quorum", message)


def notes(facts: Facts) -> Iterator[Finding]:
    """Yields what the administrator gives up while a node is off."""
    node, voters = facts.node, facts.voters
    rest = tuple(each._replace(present=each.present and each.name != node) for each in voters.nodes)
    without = voters._replace(nodes=rest)

    def finding(code: str, message: str, **values: str) -> Finding:
        return Finding(code, message, values={"node": node, **values})

    if len(rest) == 2:
        other = next(each.name for each in rest if each.name != node)
        message = (
            f"There is no automatic failover. If {other} fails, switch {node} on and rescue the guests "
            f"there. Their disks and settings are then as old as its last waking."
        )
        yield finding("no-failover", message, other=other)
    elif len(rest) > 2 and not all(holds_without(without, other) for other in without.present_nodes):
        message = f"If another node fails, the rest has no quorum until {node} has booted."
        if facts.has_ha:
            message += " Meanwhile, each node pauses its HA guests, or is reset if it can't."
        yield finding("resets" if facts.has_ha else "quorum-waits", message)
    if facts.has_ha and len(rest) > 2:
        message = f"HA uses a replica on {node} only if 'max_replica_age' is set, and allows its age."
        yield finding("replica-age", message)
    if facts.stopped:
        message = f"While {node} is off, {facts.stopped} can't be started or backed up."
        yield finding("guests-stay", message, guests=facts.stopped)


def sleeps_again(absence: Absence, woke_at: float, others_booted_at: Collection[float] = ()) -> bool:
    """Returns whether a node has come up by its schedule, for the cluster's work, or after a power cut.

    Otherwise a person has woken it. A node that is late has been reported as failed, so its owner is probably
    looking at it. A power cut shows in another node that has booted at about the same time.
    """
    is_on_time = (absence.tested_at or absence.until) - EARLY_S <= woke_at <= absence.until + LATE_S
    earliest = max(absence.since, woke_at - LATE_S)
    is_power_back = any(earliest < each < woke_at + LATE_S for each in others_booted_at)
    return absence.resumes and (is_on_time or is_power_back or woke_at <= absence.on_until)


def proved(absence: Absence, woke_at: float) -> dict[Way, bool]:
    """Returns what the end of a test's sleep says about the ways of waking."""
    way, due = absence.testing, absence.tested_at
    if way is None or not due - TEST_S / 2 <= woke_at <= absence.until + LATE_S:
        return {}  # a person has switched the node on
    if woke_at < absence.until or due == absence.until:
        return {way: True}
    return {each: each is not way for each in Way}


class Calls:
    """Decides which sleeping nodes one node sends the wake-on-LAN packet to."""

    def __init__(self) -> None:
        self._seen = set[str]()
        self._without_quorum_since: float | None = None
        self._due_since: dict[tuple[str, int], float] = {}

    def step(
        self, membership: Membership, absences: Mapping[str, Absence], now: float
    ) -> tuple[list[str], float | None]:
        """Returns the nodes to wake now, and the seconds until that may change without an event."""
        self._seen.update(membership.online)
        asleep = {
            node: each
            for node, each in absences.items()
            if each.kind is Kind.SLEEP and not each.back and not membership.is_online(node)
        }
        is_needed = self._needs_help(membership, absences, asleep, now)
        # This node may have been off at the sleeper's time, so the attempts count from its own first one.
        due = ((node, each.packet_at) for node, each in asleep.items() if each.packet_at <= now)
        self._due_since = {key: self._due_since.get(key, now) for key in due}
        called = [
            node
            for node, each in sorted(asleep.items())
            if is_needed
            or now < each.on_until
            or now - self._due_since.get((node, each.packet_at), -LATE_S) < LATE_S
        ]
        times = [float(each.packet_at) for each in asleep.values()]
        if asleep and self._without_quorum_since is not None:
            times.append(self._without_quorum_since + NO_QUORUM_S)
        return called, min((time - now for time in times if time > now), default=None)

    def _needs_help(
        self, membership: Membership, absences: Mapping[str, Absence], asleep: Collection[str], now: float
    ) -> bool:
        """A node that has just booted has no quorum, and has seen nobody. That is no failure."""
        gone = self._seen.intersection(membership.nodes).difference(membership.online, asleep)
        if membership.quorate:
            self._without_quorum_since = None
            return any(node not in absences or not absences[node].excuses(now) for node in gone)
        if self._without_quorum_since is None:
            self._without_quorum_since = now
        return bool(gone) or now - self._without_quorum_since >= NO_QUORUM_S
