"""Decides how long the lab waits for a booting machine, and says why a boot has failed. Does no I/O.

A boot takes seconds on an idle host, and minutes on a busy one. So the lab waits for as long as the machine
prints something or uses the processor. A machine that only waits uses almost no processor time.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from kvorum.devtools.lab import plan

QUIET_S = 60.0
"""How long a machine may show no progress."""
WORK_S = 2.0
"""The processor time that counts as progress. A waiting node's daemons use 0.6 s within ``QUIET_S``."""
_COLOURS = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|\x1b\].*?(?:\x1b\\|\x07)")


@dataclass(frozen=True, slots=True)
class Sample:
    """A booting machine at one moment."""

    seconds: float
    """The time since the boot began."""
    processor_s: float
    console_bytes: int


def latest_progress(before: Sample, now: Sample) -> Sample:
    """Returns ``now`` if the machine has made progress since ``before``, and otherwise ``before``."""
    has_worked = now.processor_s - before.processor_s >= WORK_S
    return now if has_worked or now.console_bytes != before.console_bytes else before


def reason_to_give_up(progress: Sample, now: Sample) -> str:
    """Returns why the lab waits no longer, or ""."""
    if now.seconds - progress.seconds >= QUIET_S:
        return f"it made no progress for {QUIET_S:g} s"
    if now.seconds >= plan.BOOT_LIMIT_S:
        return f"it was still busy after {plan.BOOT_LIMIT_S:g} s"
    return ""


def failure(machine: str, reason: str, jobs: str, console: str) -> str:
    """Returns the sentence about a failed boot. ``jobs`` is the output of ``systemctl list-jobs``."""
    rows = (line.split() for line in jobs.splitlines())
    if units := [row[1] for row in rows if row[2:4] == ["start", "running"]]:
        return f"{machine} did not boot: {reason}, while it was starting {', '.join(units)}."
    lines = [line.strip() for line in _COLOURS.sub("", console).splitlines() if line.strip()]
    output = f"its last output was: {lines[-1]}" if lines else "it printed nothing."
    return f"{machine} did not boot: {reason}, and {output}"
