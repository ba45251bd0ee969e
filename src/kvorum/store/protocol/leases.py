"""Leases: exclusive rights that expire unless their owner renews them. They are kept in memory only.

Invariant: no two owners hold the same name at once, as long as the clocks of the nodes run equally fast to
within ``MARGIN_SECONDS``.

- The owner holds the lease only once every member of a writable view has confirmed the claim. But the owner
  measures the lease's duration from the moment at which it sent the claim.
- Another node that wants the lease waits for the whole duration plus a margin, measured from the last renewal
  that it received. A renewal is received later than it is sent, so this wait outlasts the lease.
- If two claims compete, the group's total order decides. Each claim names the grant that it replaces, and
  only the first claim that names a given grant succeeds.

A new view adopts the leader's leases, since all members of the newest view have received every grant made in
it. If no member remembers the leases (all restarted, or an administrator adopted a history), nothing is
granted until the longest possible forgotten lease has expired. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from kvorum.store.names import LEASE_SECONDS_MAX
from kvorum.store.protocol.messages import Hold, Lease

MARGIN_SECONDS = 1.0
"""The extra time that a node waits before it takes over an expired lease, in seconds. It covers clock drift,
and the fact that ``Clock`` events come only twice a second."""
SECONDS_MAX = LEASE_SECONDS_MAX
LEASES_MAX = 1024
"""The maximum number of leases. An expired lease is kept until a new grant replaces it."""


@dataclass(frozen=True, slots=True)
class Refusal:
    """The refusal of a claim. ``text`` is the message for the user."""

    text: str


class Leases:
    """The leases that this replica knows. Times are those of ``Clock`` events."""

    def __init__(self, seconds_max: float = SECONDS_MAX) -> None:
        """``seconds_max`` is the longest duration that any owner may ask for."""
        self._seconds_max = seconds_max
        self.count = 0
        """The number of the last grant."""
        self._now = 0.0
        self._leases: dict[str, Lease] = {}
        self._heard: dict[str, float] = {}
        """The time at which this replica received each lease's last grant or renewal."""
        self._remembers_from = seconds_max + MARGIN_SECONDS
        """The time by which all leases that no member remembers, such as those from before a restart, have
        expired."""

    @property
    def leases(self) -> tuple[Lease, ...]:
        """All leases, including expired ones that no new grant has replaced."""
        return tuple(self._leases.values())

    def clock(self, now: float) -> None:
        """Set the current time. The first call starts the wait for leases from before the restart."""
        if not self._now:
            self._remembers_from += now
        self._now = now

    def follows(self, name: str, owner: str) -> int | Refusal:
        """Checks whether ``owner`` may claim the lease ``name`` now, and returns a ``Refusal`` if not.

        Otherwise returns the number of the lease's last grant, which the claim must name, or 0 if there is
        none.
        """
        held = self._leases.get(name)
        if held is not None and held.owner == owner:
            return held.number
        if left := self.forgotten_for:
            return Refusal(
                f"'{name}' is not available for another {left:.0f} s, because its last holder is unknown"
            )
        if held is None:
            if len(self._leases) >= LEASES_MAX:
                return Refusal(
                    f"there are already {LEASES_MAX} leases, which is the limit; '{name}' can't be added"
                )
            return 0
        left = self._heard[name] + held.seconds + MARGIN_SECONDS - self._now
        if left > 0:
            return Refusal(f"'{name}' is held by {held.owner} for another {left:.0f} s, unless it is renewed")
        return held.number

    def take(self, hold: Hold) -> bool:
        """Apply a claim in the group's total order; returns whether it succeeded.

        A claim for 0 seconds releases the lease.
        """
        held = self._leases.get(hold.name)
        if hold.follows != (held.number if held else 0):
            return False
        self.count += 1
        if hold.seconds > 0:
            # A renewal never shortens the lease: its owner may miss the confirmation and rely on the previous
            # duration.
            before = held.seconds if held is not None and held.owner == hold.owner else 0.0
            seconds = max(before, hold.seconds)
            self._leases[hold.name] = Lease(hold.name, hold.owner, seconds, self.count)
            self._heard[hold.name] = self._now
        else:
            self._leases.pop(hold.name, None)
            self._heard.pop(hold.name, None)
        return True

    @property
    def forgotten_for(self) -> float:
        """The seconds until every lease that no member remembers must have expired."""
        return max(0.0, self._remembers_from - self._now)

    def adopt(self, leases: Iterable[Lease], count: int, forgotten_for: float) -> None:
        """Replace the leases by those of the leader."""
        self._leases = {lease.name: lease for lease in leases}
        self._heard = dict.fromkeys(self._leases, self._now)
        self.count = count
        self._remembers_from = self._now + forgotten_for

    def forget(self) -> None:
        """Grant no new leases until all leases that no member remembers must have expired."""
        self._remembers_from = self._now + self._seconds_max + MARGIN_SECONDS
