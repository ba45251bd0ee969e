"""Tracks leases, which are exclusive rights that expire unless their owner renews them.

Leases are kept in memory only. This module does no I/O.

Invariant: a lease never has two owners at once. This assumes that the nodes' clocks drift apart by less than
``MARGIN_SECONDS`` during a lease.

A node asks for a lease by sending a claim to all members of the view. A view is a numbered set of nodes that
are connected to each other. Three rules protect the invariant:

- A node owns the lease only after every member has confirmed the claim. The store must also be writable.
- The lease always expires first for its owner. The owner counts the duration from the moment when it sent the
  claim or renewal. Every other node counts from the moment when it received that message, and adds a margin.
- If two claims compete, only the first succeeds. All members receive the claims in the same order. A
  successful claim is a *grant*, and gets a number. Each claim must name the lease's current grant number, or
  0 if there is none.

When a new view begins, all members copy the leases from one member, the leader. The leader took part in
the most recent earlier view, and so knows that view's leases.

In two cases the leader may not know all leases: it has restarted, or an administrator has run
``pvecm adopt``. No lease is then granted or renewed until the longest possible lease has expired.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from kvorum.store.names import LEASE_SECONDS_MAX
from kvorum.store.protocol.messages import Hold, Lease

MARGIN_SECONDS = 1.0
"""The extra seconds that a node waits before it takes over an expired lease.

The margin is needed because the nodes' clocks drift apart, and because ``Leases`` may learn the current time
only twice a second.
"""
SECONDS_MAX = LEASE_SECONDS_MAX
LEASES_MAX = 1024
"""The maximum number of leases. Expired leases count too, because expiry does not delete a lease."""


@dataclass(frozen=True, slots=True)
class Refusal:
    """The refusal of a claim. ``text`` is the message for the user."""

    text: str


class Leases:
    """The leases that this node knows. The method ``clock`` supplies the time, from a monotonic clock."""

    def __init__(self, seconds_max: float = SECONDS_MAX) -> None:
        """Start without leases. ``seconds_max`` is the longest duration that an owner may ask for."""
        self._seconds_max = seconds_max
        self.count = 0
        """How often a lease was granted, renewed or released. Each grant takes its number from this count."""
        self._now = 0.0
        self._leases: dict[str, Lease] = {}
        self._renewed_at: dict[str, float] = {}
        """Maps each lease's name to the time when this node last saw the lease granted or renewed."""
        self._paused_until = seconds_max + MARGIN_SECONDS
        """The time until which no leases are granted.

        A restart makes this node forget all leases, so it must wait until they have expired. The methods
        ``pause_grants`` and ``replace_all`` also set this time.
        """

    @property
    def leases(self) -> tuple[Lease, ...]:
        """All leases, including expired ones that no new grant has replaced."""
        return tuple(self._leases.values())

    def clock(self, now: float) -> None:
        """Set the current time.

        When the daemon starts, leases from its previous run may still be valid. The first call therefore
        starts a pause in which no leases are granted.
        """
        if not self._now:
            self._paused_until += now
        self._now = now

    def grant_to_replace(self, name: str, owner: str, *, releasing: bool = False) -> int | Refusal:
        """Returns the number that ``owner`` must send along to claim the lease ``name``.

        Each grant of a lease has a number, and a claim must say which grant it replaces. So the result is the
        number of the lease's last grant, or 0 if the lease has no owner. If ``owner`` may not claim the lease
        now, the result is a ``Refusal``.

        Pass ``releasing=True`` if the claim releases the lease. An owner may release its lease even while
        granting is paused.
        """
        lease = self._leases.get(name)
        if lease is not None and lease.owner == owner and (releasing or not self.pause_seconds):
            return lease.number
        if remaining := self.pause_seconds:
            return Refusal(
                f"'{name}' is not available for another {remaining:.0f} s, because its last holder is unknown"
            )
        if lease is None:
            if len(self._leases) >= LEASES_MAX:
                return Refusal(
                    f"there are already {LEASES_MAX} leases, which is the limit; '{name}' can't be added"
                )
            return 0
        remaining = self._renewed_at[name] + lease.seconds + MARGIN_SECONDS - self._now
        if remaining > 0:
            return Refusal(
                f"'{name}' is held by {lease.owner} for another {remaining:.0f} s, unless it is renewed"
            )
        return lease.number

    def take(self, hold: Hold) -> bool:
        """Apply a received claim for a lease, and return whether the claim succeeded.

        The claim fails if another claim for the same lease came first. A claim for 0 seconds releases the
        lease.
        """
        lease = self._leases.get(hold.name)
        if hold.replaces != (lease.number if lease else 0):
            return False
        self.count += 1
        if hold.seconds > 0:
            # A renewal never shortens the lease. The owner may miss the confirmation of the renewal, and
            # would then still rely on the previous duration.
            before = lease.seconds if lease is not None and lease.owner == hold.owner else 0.0
            seconds = max(before, hold.seconds)
            self._leases[hold.name] = Lease(hold.name, hold.owner, seconds, self.count)
            self._renewed_at[hold.name] = self._now
        else:
            self._leases.pop(hold.name, None)
            self._renewed_at.pop(hold.name, None)
        return True

    @property
    def pause_seconds(self) -> float:
        """The seconds until leases are granted again (see ``pause_grants``), or 0 if there is no pause."""
        return max(0.0, self._paused_until - self._now)

    def replace_all(self, leases: Iterable[Lease], count: int, pause_seconds: float) -> None:
        """Replace this node's leases with ``leases``. Each lease counts as renewed just now.

        The arguments come from the leader, the node whose state all members copy after a membership change.
        Successful claims for leases are numbered, and ``count`` is the latest number. ``pause_seconds`` is
        the time until leases may be granted again (see ``pause_grants``).
        """
        self._leases = {lease.name: lease for lease in leases}
        self._renewed_at = dict.fromkeys(self._leases, self._now)
        self.count = count
        self._paused_until = self._now + pause_seconds

    def pause_grants(self) -> None:
        """Stop granting and renewing leases until the longest possible lease has expired.

        This is needed after ``pvecm adopt`` has declared some nodes lost. The lost nodes may have granted
        leases that this node does not know of. Even a known lease may have a new owner, so renewals are
        unsafe too.
        """
        self._paused_until = self._now + self._seconds_max + MARGIN_SECONDS
