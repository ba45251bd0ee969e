"""Decides when a lost node's guests may start on other nodes.

    judge.hear(beat, clock())                       # for each heartbeat, also this node's own
    judge.silent("n3", members, clock())            # then write a fencing record
    judge.fenced("n3", version, members, clock())   # then take its guests over

A takeover is safe because any two majorities share a node. The lost node can renew its lease only if a
majority echoes its heartbeats. The members, who also form a majority, report how long ago they last echoed a
new heartbeat of the lost node. Every renewal would need one of these members, but none of them echoes a new
heartbeat while the fencing record exists. So ``timing.fenced`` seconds after the most recent echo, the lease
has ended and the watchdog has fired.

The transaction of the takeover expects the version of the fencing record. If the lost node is heard again,
the record is deleted, and only one of the two transactions succeeds.
"""

from __future__ import annotations

from collections.abc import Collection

from kvorum.ha.ballots import Ballots
from kvorum.ha.heartbeat import Beat, Incarnation, Report
from kvorum.ha.timing import Timing


class Judge:
    """Decides from the members' heartbeats whether a node is silent, fenced or restarted."""

    def __init__(self, ballots: Ballots, timing: Timing) -> None:
        self._ballots, self._timing = ballots, timing
        self._latest: dict[str, tuple[float, Beat]] = {}

    def hear(self, beat: Beat, now: float) -> None:
        """Store a heartbeat, unless a newer one from the same sender has already arrived."""
        known = self._latest.get(beat.node)
        if known is None or (beat.life, beat.number) > (known[1].life, known[1].number):
            self._latest[beat.node] = (now, beat)

    def life(self, node: str) -> Incarnation | None:
        """Returns the newest incarnation of ``node`` that any node has heard."""
        known = self._latest.get(node)
        lives = [known[1].life] if known else []
        lives += [beat.echoes[node][0] for _, beat in self._latest.values() if node in beat.echoes]
        return max(lives, default=None)

    def age(self, node: str, now: float) -> float:
        """Returns how many seconds ago any node last heard ``node``, as far as is known."""
        ages = [
            beat.reports[node].heard + now - at for at, beat in self._latest.values() if node in beat.reports
        ]
        return min(ages, default=0.0)

    def restarted(self, node: str, record: int, members: Collection[str]) -> bool:
        """Returns whether the node has restarted since it last had a lease.

        A lease needs the echoes of a majority, and any two majorities share a node. So if the node's current
        boot number is higher than every boot number that a majority of members echoes, the node has had no
        lease since it booted.

        Only members that obey the fencing record with the version ``record`` count, because they echo no
        newer heartbeats. A member that has no echo for the node does not count, because it may have forgotten
        an earlier echo.
        """
        beats = [self._latest[member][1] for member in members if member in self._latest and member != node]
        echoing = {
            beat.node: beat.echoes[node][0].boot
            for beat in beats
            if node in beat.echoes and node in beat.reports and beat.reports[node].record == record
        }
        heard = self._latest.get(node)
        if heard is None or not self._ballots.majority(echoing):
            return False
        return heard[1].life.boot > max(echoing.values())

    def silent(self, node: str, members: Collection[str], now: float) -> bool:
        """Returns whether ``node`` counts as lost, according to the reports of a majority.

        For ``timing.silence`` seconds, each reporting member must have received either no heartbeat from the
        node, or only heartbeats saying that it runs no resource. The second case is enough because a node
        that is not a member can't start resources, so those assigned to it can move to other nodes.
        """
        reports = self._reports(node, members, now)
        enough = self._ballots.majority(reports, device=True)
        return enough and all(
            max(report.heard, report.idle) >= self._timing.silence for report in reports.values()
        )

    def fenced(
        self, node: str, record: int, members: Collection[str], now: float, *, vote_since: float | None = None
    ) -> bool:
        """Returns whether the node's lease has ended and its watchdog has fired (``seconds_left``)."""
        left = self.seconds_left(node, record, members, now, vote_since=vote_since)
        return left is not None and left < 0

    def seconds_left(
        self, node: str, record: int, members: Collection[str], now: float, *, vote_since: float | None = None
    ) -> float | None:
        """Returns the seconds until the node's lease has ended and its watchdog has fired.

        Returns ``None`` if too few members report on the node. ``record`` is the version of the node's
        fencing record. ``vote_since`` is the time since which no node outside ``members`` can rely on the
        quorum device's vote.
        """
        reports = [each for each in self._reports(node, members, now).items() if each[1].record == record]
        usual = self._timing.fenced
        left = max((_left(report, usual) for _, report in reports), default=usual)
        confirmed = [member for member, _ in reports]
        if not self._ballots.majority(confirmed):
            if vote_since is None or not self._ballots.majority(confirmed, device=True):
                return None
            left = max(left, vote_since + usual - now)  # the node may have relied on the vote until then
        return left

    def _reports(self, node: str, members: Collection[str], now: float) -> dict[str, Report]:
        """Map each member to its latest report about ``node``, with the times adjusted to ``now``."""
        found = {}
        for member in members:
            known = self._latest.get(member)
            report = known[1].reports.get(node) if known else None
            if known is not None and report is not None:
                passed = now - known[0]
                found[member] = Report(
                    report.heard + passed,
                    report.confirmed + passed,
                    report.record,
                    report.idle,
                    None if report.certain is None else report.certain - passed,
                )
        return found


def _left(report: Report, usual: float) -> float:
    """Returns the seconds until the lost node is certain to be reset, according to one member's report."""
    return usual - report.confirmed if report.certain is None else report.certain
