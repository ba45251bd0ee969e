"""Decides when a lost node's guests may start on other nodes.

    judge.receive_beat(beat, clock())              # for each heartbeat, including this node's own
    judge.silent("n3", members, clock())           # if true, write a fencing record for n3
    judge.fenced("n3", version, members, clock())  # if true, start n3's guests on other nodes

A node may run HA guests only while it holds a lease. The lease is renewed whenever a majority of the nodes
confirms ("echoes") one of the node's heartbeats. Without a lease, the node is reset by its watchdog.

Fencing stops an unreachable node by letting its lease expire. The nodes that still have quorum are called
the *members*. They take these steps:

1. The HA manager writes a *fencing record* for the lost node into the store.
2. Each member sees the record and stops echoing new heartbeats of the lost node. The members are a majority,
   so the lost node can't renew its lease without them.
3. Each member reports how long ago it last echoed a new heartbeat of the lost node.
4. When all of these echoes are older than ``timing.fenced`` (12 seconds by default), the lease has expired
   and the watchdog has fired. The manager then moves the guests to other nodes. This is the *takeover*.

If the lost node comes back during the wait, the manager deletes the fencing record. The takeover is a
transaction that requires the record to be unchanged. So either the node keeps its guests or the takeover
succeeds, but never both.
"""

from __future__ import annotations

from collections.abc import Collection

from kvorum.ha.fencing.ballots import Ballots
from kvorum.ha.fencing.heartbeat import Beat, Incarnation, Report
from kvorum.ha.fencing.timing import Timing


class Judge:
    """Decides from the nodes' heartbeats whether a node is silent, has been fenced, or has rebooted."""

    def __init__(self, ballots: Ballots, timing: Timing) -> None:
        self._ballots, self._timing = ballots, timing
        self._latest: dict[str, tuple[float, Beat]] = {}

    def receive_beat(self, beat: Beat, now: float) -> None:
        """Store a heartbeat, unless a newer one from the same sender has already arrived."""
        latest = self._latest.get(beat.node)
        if latest is None or (beat.incarnation, beat.number) > (latest[1].incarnation, latest[1].number):
            self._latest[beat.node] = (now, beat)

    def incarnation(self, node: str) -> Incarnation | None:
        """Returns the newest known incarnation of ``node``, or ``None`` if none is known.

        An incarnation identifies one run of the node's HA daemon. This method looks at the node's latest
        heartbeat, and at the echoes with which other nodes confirm its heartbeats.
        """
        latest = self._latest.get(node)
        incarnations = [latest[1].incarnation] if latest else []
        incarnations += [beat.echoes[node][0] for _, beat in self._latest.values() if node in beat.echoes]
        return max(incarnations, default=None)

    def age(self, node: str, now: float) -> float:
        """Returns the seconds since any node last received a heartbeat from ``node``, or 0 if unknown."""
        ages = [
            beat.reports[node].silent_s + now - at
            for at, beat in self._latest.values()
            if node in beat.reports
        ]
        return min(ages, default=0.0)

    def restarted(self, node: str, record_version: int, members: Collection[str]) -> bool:
        """Returns whether ``node`` has rebooted since it last had a lease, and so runs no HA guest.

        A node may run HA guests only while it has a lease. It gets the lease when a majority confirms
        ("echoes") one of its heartbeats. Each echo includes the boot number of that heartbeat. Suppose that
        ``node`` now sends the boot number 8, while the latest echoes of a majority all say 7. Then no
        majority has echoed ``node`` since its reboot, so it can't have a lease.

        Another node counts towards this majority only if it meets both conditions:

        - It has seen version ``record_version`` of the fencing record, which tells it to stop echoing new
          heartbeats of ``node``.
        - It still remembers its last echo to ``node``. Otherwise, it may have sent an echo and forgotten it.
        """
        beats = [self._latest[member][1] for member in members if member in self._latest and member != node]
        echoing = {
            beat.node: beat.echoes[node][0].boot
            for beat in beats
            if node in beat.echoes and node in beat.reports and beat.reports[node].record == record_version
        }
        latest = self._latest.get(node)
        if latest is None or not self._ballots.majority(echoing):
            return False
        return latest[1].incarnation.boot > max(echoing.values())

    def silent(self, node: str, members: Collection[str], now: float) -> bool:
        """Returns whether ``node`` counts as lost. Call this only for a node outside the quorate partition.

        The nodes in ``members`` report on the heartbeats of ``node``. The reports must come from a majority.
        Each report must say one of two things about the last ``timing.silence`` seconds:

        - No heartbeat has arrived from ``node``.
        - Every heartbeat from ``node`` has said that its HA guests are stopped. Without quorum, the node
          can't start them again, so a takeover is safe.
        """
        reports = self._reports(node, members, now)
        has_majority = self._ballots.majority(reports, device=True)
        return has_majority and all(
            max(report.silent_s, report.idle) >= self._timing.silence for report in reports.values()
        )

    def fenced(
        self,
        node: str,
        record_version: int,
        members: Collection[str],
        now: float,
        *,
        vote_since: float | None = None,
        reset_s: float = 0.0,
    ) -> bool:
        """Returns whether the watchdog has certainly reset ``node``. For details, see ``seconds_left``."""
        remaining = self.seconds_left(
            node, record_version, members, now, vote_since=vote_since, reset_s=reset_s
        )
        return remaining is not None and remaining < 0

    def seconds_left(
        self,
        node: str,
        record_version: int,
        members: Collection[str],
        now: float,
        *,
        vote_since: float | None = None,
        reset_s: float = 0.0,
    ) -> float | None:
        """Returns the seconds until the watchdog has certainly reset the lost node.

        The countdown begins when a majority has seen version ``record_version`` of the fencing record. Until
        then, the lost node can still renew its lease, and the result is ``None``.

        ``vote_since`` is the time when this partition got the quorum device's vote. Without ``vote_since``,
        the device does not count towards the majority.

        ``reset_s`` is the longer reset time that the store has for the node's watchdog, or 0. The reports
        alone would not do, because a member forgets the announced times when its daemon restarts.
        """
        reports = [
            pair for pair in self._reports(node, members, now).items() if pair[1].record == record_version
        ]
        default_wait = self._timing.wait_for(reset_s)
        remaining = max((report.reset_in_s for _, report in reports), default=default_wait)
        if reset_s > self._timing.watchdog:
            remaining = max([remaining, *(default_wait - report.echo_age_s for _, report in reports)])
        confirmed = [member for member, _ in reports]
        if not self._ballots.majority(confirmed):
            if vote_since is None or not self._ballots.majority(confirmed, device=True):
                return None
            # Until vote_since, the lost node may have used the device's vote to renew its lease.
            remaining = max(remaining, vote_since + default_wait - now)
        return remaining

    def _reports(self, node: str, members: Collection[str], now: float) -> dict[str, Report]:
        """Returns what each member last reported about the heartbeats of ``node``.

        A report contains durations, such as how long ``node`` has been silent. They are corrected for the
        time that has passed since the report arrived.
        """
        reports = {}
        for member in members:
            latest = self._latest.get(member)
            report = latest[1].reports.get(node) if latest else None
            if latest is not None and report is not None:
                elapsed = now - latest[0]
                reports[member] = Report(
                    report.silent_s + elapsed,
                    report.echo_age_s + elapsed,
                    report.record,
                    report.idle,
                    report.reset_in_s - elapsed,
                )
        return reports
