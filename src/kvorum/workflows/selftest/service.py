"""Sets up the self-test."""

from __future__ import annotations

from kvorum.api.declaration import ROOT, Authority, Context, Identity
from kvorum.api.wiring import Base
from kvorum.workflows.selftest.agent import Agent
from kvorum.workflows.selftest.sweeper import Sweeper


def set_up(base: Base) -> None:
    """Create this node's agent, and remove what an interrupted test has left."""
    ctx = Context(base.store, base.services, Identity(ROOT), base.get(Authority))
    agent = base.add(Agent, Agent(ctx, base.paths))
    base.run("self-test", base.add(Sweeper, Sweeper(ctx, agent)).running())
