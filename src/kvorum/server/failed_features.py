"""Keeps pvedaemon running when one of its features can't start, and keeps the guests safe meanwhile."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Collection, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import replace
from typing import NoReturn

from kvorum.api.declaration import TaskLog
from kvorum.api.wiring import Base, Part
from kvorum.core.errors import KvorumError
from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.guests.model.gate import Kind, Operation, Origin, Participant, Participants, Turn
from kvorum.storage.claims import Claimant, Claimants, Holder

log = logging.getLogger(__name__)

_REMEDY = "run 'systemctl restart pvedaemon'"

FEATURE_FAILED = ProblemType(
    "feature-failed",
    Severity.ERROR,
    values="node feature",
    message="The feature '{feature}' could not start on node {node}, so it does no work there.",
    remedy="Look for the cause with 'journalctl -u pvedaemon' on {node}, then run 'systemctl restart "
    "pvedaemon'.",
    page_remedy="Look for the cause in the node's journal, then restart its service pvedaemon.",
    view=View(node="journal"),
    traits=Trait.HINDERS_FAILOVER,
    manual="troubleshooting.md",
    note="If the feature guards guests, as replication and the firewall do, they can only be stopped.",
)


@contextmanager
def feature(base: Base, name: str, *, guards_guests: bool = False) -> Iterator[None]:
    """Surrounds a feature's set-up. If that or its background work can't start, the node gets a problem.

    A feature ``guards_guests`` if guests could lose data or run unfiltered without its say. If it can't
    start, guests can only be stopped, and no disk can be removed.
    """
    known = len(base.background)
    try:
        yield
    except Exception as error:
        del base.background[known:]  # this work may need what the set-up has not created
        _note_failure(base, name, error, guards_guests)
    else:
        added = base.background[known:]
        base.background[known:] = [
            replace(each, part=_tolerated(base, each.name, each.part, guards_guests)) for each in added
        ]


@asynccontextmanager
async def _tolerated(base: Base, name: str, part: Part, guards_guests: bool) -> AsyncIterator[None]:
    async with AsyncExitStack() as stack:
        try:
            await stack.enter_async_context(part)
        except Exception as error:
            _note_failure(base, name, error, guards_guests)
        yield


def _note_failure(base: Base, name: str, error: Exception, guards_guests: bool) -> None:
    log.error("the feature '%s' could not start", name, exc_info=error)

    async def find() -> list[Problem]:
        return [FEATURE_FAILED.at(Object.node(base.store.node), node=base.store.node, feature=name)]

    base.checks.add(f"start-{name.replace(' ', '-')}", find)
    if guards_guests:
        refusal = _Refusal(name, base.store.node)
        base.get(Participants).add(Turn.NODE, refusal)
        base.get(Claimants).add(Holder.CONFIGURATION, refusal)


class _Refusal(Participant, Claimant):
    """Stands in for a missing feature, and refuses whatever that feature might have refused."""

    label = "failed-feature"

    def __init__(self, name: str, node: str) -> None:
        self._reason = f"the feature '{name}' could not start on node '{node}', and guests need it; {_REMEDY}"

    def check(self, operation: Operation) -> None:
        # HA takes a refusal of ``check`` as final, and would try no other node. So its start fails later.
        if (operation.kind, operation.origin) != (Kind.START, Origin.HA):
            self._admit_only_stops(operation)

    async def before_start(self, operation: Operation, log: TaskLog) -> None:
        self._admit_only_stops(operation)

    async def prepare(self, operation: Operation) -> None:
        self._admit_only_stops(operation)

    def _admit_only_stops(self, operation: Operation) -> None:
        if operation.kind not in (Kind.STOP, Kind.SHUTDOWN):
            raise KvorumError(self._reason)

    def check_arrival(self, vmid: int) -> None:
        raise KvorumError(self._reason)

    async def claims(self, hints: Collection[str]) -> NoReturn:
        raise KvorumError(self._reason)
