"""Decides from reachability checks whether to keep a new network configuration or roll it back. Pure.

The nodes that answered before the change must answer again. If the node had quorum or could reach a default
gateway, that must also be true again. If the change was requested over the network, another request must
arrive over the network. Peers that did not answer before the change are ignored.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, replace

CONFIRM_S = 60
"""The default time in seconds within which the node must be reachable again."""
SETTLE_S = 5.0
"""How long all checks must pass without interruption, in seconds. Applies only if other nodes answered.

Corosync detects a dead node after three seconds, so this is enough to notice a broken link.
"""


@dataclass(frozen=True, slots=True)
class Reachability:
    """What is reachable from this node at one moment."""

    nodes: frozenset[str] = frozenset()
    """The other nodes of the cluster that answer."""
    quorate: bool = False
    gateway: bool = False
    """Whether a default gateway answers."""


class Verdict(enum.Enum):
    """The decision about the new configuration."""

    WAIT = "wait"
    KEEP = "keep"
    BACK = "back"


@dataclass(frozen=True, slots=True)
class Trial:
    """The state of the reachability test that follows a change of the network configuration.

    ``look`` takes an observation and returns the next state of the test.
    """

    before: Reachability
    remote: bool
    """Whether the change was requested over the network."""
    confirm_s: float = CONFIRM_S
    heard: bool = False
    """Whether a request from the caller has arrived since the change was applied."""
    answered_since_s: float | None = None
    """The time since which all checks pass, in seconds after the change. ``None`` while a check fails."""
    verdict: Verdict = Verdict.WAIT
    why: str = ""
    """The reason for the verdict, or what the test is waiting for."""

    def hear(self) -> Trial:
        """Record that a request from the caller has arrived."""
        return replace(self, heard=True)

    def look(self, now: Reachability, after_s: float) -> Trial:
        """Evaluate an observation, ``after_s`` seconds after the configuration was applied."""
        lacking = self._lacking(now)
        since = None if lacking else after_s if self.answered_since_s is None else self.answered_since_s
        verdict, why = Verdict.WAIT, ", ".join(lacking)
        if since is not None and after_s - since >= (SETTLE_S if self.before.nodes else 0):
            verdict, why = Verdict.KEEP, self._proof()
        elif after_s >= self.confirm_s:
            why = why or "the connection was not stable"
            verdict, why = (
                Verdict.BACK,
                f"the node was not reachable again within {self.confirm_s:g} s: {why}",
            )
        return replace(self, answered_since_s=since, verdict=verdict, why=why)

    def _lacking(self, now: Reachability) -> list[str]:
        """Returns a phrase for each check that fails now, such as "no quorum"."""
        lacking = []
        if gone := sorted(self.before.nodes - now.nodes):
            lacking.append(f"no answer from {', '.join(gone)}")
        if self.before.quorate and not now.quorate:
            lacking.append("no quorum")
        if self.before.gateway and not now.gateway:
            lacking.append("no answer from the default gateway")
        if self.remote and not self.heard:
            lacking.append("no request from the client that made the change")
        return lacking

    def _proof(self) -> str:
        """Returns the log message that lists the evidence for the node being reachable."""
        proofs = []
        if self.before.nodes:
            proofs.append(f"{', '.join(sorted(self.before.nodes))} answer")
        if self.before.gateway:
            proofs.append("the default gateway answers")
        if self.remote:
            proofs.append("the client that made the change is connected")
        if not proofs:
            return "no other node, gateway or client can show whether this node is reachable"
        return f"the node is reachable: {', '.join(proofs)}"
