"""Decides when a check is tried, and when its failure is a problem. Does no I/O."""

from __future__ import annotations

from dataclasses import dataclass, replace

from kvorum.guests.model.status.checks import State

PASSING_EVERY_S = 120.0
FAILING_EVERY_S = 30.0
FIRST_EVERY_S = 2.0
FAILED_S = 180.0
"""How long a check must fail. The time of an operation on the guest does not count."""
BOOT_S = 600.0
"""The same for a check that has not passed since the guest's start."""
FREE_BOOTS = 4
"""So many boots in a row get that time anew. Further ones are a loop, in which the service never works."""


@dataclass(frozen=True, slots=True)
class Result:
    """The result of one try."""

    failure: str = ""
    """A clause that says why the check has failed. Anybody may see it, so it never quotes the guest."""
    output: str = ""
    """The end of a command's output, on one line. Only those who may run commands in the guest may see it."""
    is_silence: bool = False
    """Whether a VM's port has not answered at all, which may be the fault of the way to it."""


@dataclass(frozen=True, slots=True)
class Course:
    """The results of a check since the guest's start or arrival. Times are those of the monotonic clock."""

    began: float
    state: State = "starting"
    has_passed: bool = False
    failed_s: float = 0.0
    last_failure: float | None = None

    def after(self, result: Result, now: float, *, reaches: bool = True) -> Course:
        """Returns the course after a try. ``reaches`` says that this node is known to reach a VM's port."""
        if not result.failure:
            return Course(self.began, "passing", has_passed=True)
        failed_s = self.failed_s + (0.0 if self.last_failure is None else now - self.last_failure)
        state: State = "failing" if self.has_passed else "starting"
        if failed_s >= (FAILED_S if self.has_passed else BOOT_S):
            state = "unreachable" if result.is_silence and not reaches else "failed"
        return replace(self, state=state, failed_s=failed_s, last_failure=now)

    def during_operation(self) -> Course:
        """Returns the course while an operation works on the guest. A backup begins and ends no problem."""
        return self if self.state == "failed" else replace(self, state="idle", last_failure=None)

    def pause_s(self, now: float) -> float:
        """Returns the time until the next try. It is short after a start, for a failover's message."""
        if self.state in ("passing", "unreachable"):
            return PASSING_EVERY_S
        if self.has_passed:
            return FAILING_EVERY_S
        return min(FAILING_EVERY_S, max(FIRST_EVERY_S, (now - self.began) / 4))
