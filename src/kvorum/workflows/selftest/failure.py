"""Judges what was seen of a node's failure. Does no I/O.

All times are on the watching node's clock, except those of an outage's notes.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from kvorum.workflows.selftest import guest
from kvorum.workflows.selftest.report import Place, Row
from kvorum.workflows.selftest.steps import Course, OutageNotes, Pulse

CUT_S = 2.0
"""A node that wrote to its disk this long after its last answer has lost its network, and not its power."""


@dataclass
class Sightings:
    """The signs of life of the failing node."""

    last: Pulse
    heard_at: float
    offset: float = float("inf")
    """What converts the node's clock to ours. An answer's delay makes it too large, never too small."""
    flushed: dict[int, int] = field(default_factory=dict)
    """The last number that each VM is known to have flushed."""
    back: Pulse | None = None
    """The first answer after the node's next boot."""

    def note(self, pulse: Pulse, now: float) -> None:
        """Take an answer into account."""
        if pulse.boot != self.last.boot:
            self.back = pulse
            return
        self.last, self.heard_at, self.offset = pulse, now, min(self.offset, now - pulse.clock)
        self.flushed |= pulse.counts

    @property
    def ran_until(self) -> float:
        """The node's last sign of life. Its disk may know a later one than the network."""
        return max(self.last.clock, self.back.flushed_at if self.back else 0.0) + self.offset

    @property
    def was_cut(self) -> bool:
        """Whether the node ended when it fell silent."""
        return self.ran_until - self.heard_at < CUT_S


def fencing(
    place: Place, seen: Sightings, frozen_at: float | None, taken_at: float | None, watchdog: str
) -> Row:
    """Returns whether the node had ended before HA gave away its first VM. Silence alone proves nothing."""
    if taken_at is None:
        if seen.back and frozen_at is not None:
            return place.row("only-reset", seconds=seen.ran_until - frozen_at, watchdog=watchdog)
        return place.row("no-takeover")
    if (margin := taken_at - seen.ran_until) <= 0:
        return place.row("late", margin=-margin, watchdog=watchdog)
    if seen.back is None:
        return place.row("not-back")
    if frozen_at is None:
        return place.row("was-off", margin=margin)
    return place.row("reset", seconds=seen.ran_until - frozen_at, margin=margin, watchdog=watchdog)


def with_fence_device(row: Row) -> list[Row]:
    """Returns the rows for a node that a fence device may have switched off before its watchdog fired."""
    if row.code not in ("reset", "only-reset"):
        return [row]
    place = Place(row.check, row.node)
    margins = [place.row("was-off", margin=row.values["margin"])] if row.code == "reset" else []
    return [*margins, place.row("fence-device")]


def _paused_at(course: Course, notes: OutageNotes) -> float | None:
    """Returns since when a VM was paused without a break until the outage's end."""
    is_broken = any(at is not None and at < notes.ends for at in (course.thawed_at, course.ended_at))
    return course.paused_at if not is_broken and (course.paused_at or notes.ends) < notes.ends else None


def pause(place: Place, notes: OutageNotes, vmid: int, *, counts_on: bool, waited_s: int) -> Row:
    """Returns the row of a VM that has stayed. ``counts_on`` says that it writes again, with its memory."""
    course = notes.courses[vmid]
    if course.ended_at is not None:
        return place.row("restarted")
    if (paused_at := _paused_at(course, notes)) is None:
        return place.row("not-paused")
    if course.thawed_at is None or not counts_on:
        return place.row("not-resumed", seconds=waited_s)
    return place.row("went-on", seconds=paused_at - notes.began, after=course.thawed_at - notes.ends)


def takeover(place: Place, notes: OutageNotes, vmid: int, taken_at: float, waited_s: int) -> Row:
    """Returns whether a VM was paused before HA gave it away. ``taken_at`` is by the clock of the notes."""
    course = notes.courses[vmid]
    if (paused_at := _paused_at(course, notes)) is None or taken_at <= paused_at:
        return place.row("late-pause")
    if course.ended_at is None:
        return place.row("not-ended", seconds=waited_s)
    return place.row("was-paused", margin=taken_at - paused_at)


def failover(place: Place, node: str, seconds: float, flushed: int, count: guest.Count) -> Row:
    """Returns the row of a VM that runs again on ``node``."""
    lost = guest.lost(flushed, count.found)
    return place.row(
        "failover-lost" if lost else "failed-over", node, seconds=seconds, lost=lost, count=flushed
    )


def flushes(place: Place, seen: Sightings, flushed: int, lost: int) -> Row:
    """Returns the row of a disk. It passes only after a power cut, since a reset leaves its cache intact."""
    if lost > 0:
        return place.row("lost", lost=lost, count=flushed)
    if not flushed:
        return place.row("skipped")
    return place.row("kept", count=flushed) if seen.was_cut else place.row("no-cut")
