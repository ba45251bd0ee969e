"""Decides from reachability checks whether to keep a new network configuration or roll it back. Does no I/O.

The new configuration is kept if this node regains what it had before the change: quorum, an answer from each
reachable node, and an answer from a default gateway. The same test checks the node after a rollback.

A remote client must also confirm its change by sending another request to this node.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, replace

CONFIRM_S = 60
"""By default, a network change is rolled back unless the node is reachable within this many seconds."""
SETTLE_S = 5.0
"""For how many seconds all reachability checks must pass before a new network configuration is kept.

Corosync detects a dead node after three seconds, so five are enough to notice a broken link. The wait applies
only if another node was reachable before the change.
"""


@dataclass(frozen=True, slots=True)
class Reachability:
    """What is reachable from this node at one moment."""

    nodes: frozenset[str] = frozenset()
    """The other nodes of the cluster that answer."""
    quorate: bool = False
    gateway: bool = False
    """Whether a default gateway answers a ping over IPv4."""
    gateway_arp: bool = False
    """Whether a default gateway answers an ARP request. Gateways that drop pings still do."""
    gateway6: bool = False
    """Whether a default gateway answers a ping over IPv6."""
    addresses: frozenset[str] = frozenset()
    """The node's own usable addresses. An IPv6 address counts as its network, because SLAAC may vary it."""


class Verdict(enum.Enum):
    """The decision about the new configuration."""

    WAIT = "wait"
    KEEP = "keep"
    ROLL_BACK = "roll back"


@dataclass(frozen=True, slots=True)
class Trial:
    """The state of the reachability test that follows a change of the network configuration.

    ``observe`` takes an observation and returns the next state of the test.
    """

    before: Reachability
    remote: bool
    """Whether the change was requested over the network."""
    confirm_s: float = CONFIRM_S
    exact: bool = False
    """Whether the node must also have all its addresses again, because the change should alter none."""
    confirmed: bool = False
    """Whether the client has reached this node again after the change."""
    passing_since_s: float | None = None
    """When the checks all began to pass, in seconds after the change. ``None`` while any check fails."""
    verdict: Verdict = Verdict.WAIT
    reason: str = ""
    """The reason for the verdict, or what the test is waiting for."""

    def record_confirmation(self) -> Trial:
        """Returns a copy which records that the client has reached this node after the network change."""
        return replace(self, confirmed=True)

    def observe(self, now: Reachability, after_s: float) -> Trial:
        """Returns the next state of the reachability test, given what is reachable ``now``.

        ``after_s`` is the number of seconds since the network configuration was applied.
        """
        failures = self._failed_checks(now)
        since = None if failures else after_s if self.passing_since_s is None else self.passing_since_s
        verdict, reason = Verdict.WAIT, ", ".join(failures)
        if since is not None and after_s - since >= (SETTLE_S if self.before.nodes else 0):
            verdict, reason = Verdict.KEEP, self._success_message()
        elif after_s >= self.confirm_s:
            reason = reason or "the connection was not stable"
            verdict, reason = (
                Verdict.ROLL_BACK,
                f"the node was not reachable again within {self.confirm_s:g} s: {reason}",
            )
        return replace(self, passing_since_s=since, verdict=verdict, reason=reason)

    def _failed_checks(self, now: Reachability) -> list[str]:
        """Returns a phrase for each check that fails now, such as "no quorum"."""
        failures = []
        if self.exact and (lost_addresses := sorted(self.before.addresses - now.addresses)):
            failures.append(f"the node lacks its address {', '.join(lost_addresses)}")
        if lost_nodes := sorted(self.before.nodes - now.nodes):
            failures.append(f"no answer from {', '.join(lost_nodes)}")
        if self.before.quorate and not now.quorate:
            failures.append("no quorum")
        if (self.before.gateway and not now.gateway) or (self.before.gateway_arp and not now.gateway_arp):
            failures.append("no answer from the default gateway")
        # A node with IPv4 may give up IPv6 on purpose.
        needs_ipv6 = self.exact or not (self.before.gateway or self.before.gateway_arp)
        if needs_ipv6 and self.before.gateway6 and not now.gateway6:
            failures.append("no answer from the default IPv6 gateway")
        if self.remote and not self.confirmed:
            failures.append("no request from the client that made the change")
        return failures

    def _success_message(self) -> str:
        """Returns a log message that says why the node counts as reachable."""
        proofs = []
        if self.before.nodes:
            proofs.append(f"{', '.join(sorted(self.before.nodes))} answer")
        if self.before.gateway or self.before.gateway_arp or self.before.gateway6:
            proofs.append("the default gateway answers")
        if self.remote:
            proofs.append("the client that made the change is connected")
        if not proofs:
            return "no other node, gateway or client can show whether this node is reachable"
        if self.exact and self.before.addresses:
            proofs.insert(0, "it has its addresses")
        return f"the node is reachable: {', '.join(proofs)}"
