"""Reports cluster-wide conditions, such as a lost node. Only one node sends each notification.

A condition is registered with a name and two functions:

    conditions.add("backup-overdue", find_affected, make_event)

``find_affected`` returns the currently affected objects, such as the ids of VMs.
``make_event`` builds one event from the objects that have not been reported yet.

No object is reported twice, even if another node takes over the checks. A file in the store lists the
reported objects, and only the node that adds an object to this file reports the object. An object is removed
from the file when the condition no longer applies to it.

A node's failure is told once. The first condition in ``_LOSSES`` that reports the node also adds it to
``NODE_BACK``. That condition is the reverse of the others: it reports an object when the object is removed.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

import msgspec

from kvorum.core.reconciler import TICK_S, Reconciler, Source
from kvorum.notifications.model import Event
from kvorum.notifications.selftest_ids import is_selftest
from kvorum.store import Expect, Membership, Store, Write

log = logging.getLogger(__name__)

FILE = "notification-state.json"
INTERVAL_S = 3 * TICK_S
NODE_BACK = "node-back"
_LOSSES = ("fencing", "node-lost")

Reported = Mapping[str, tuple[str, ...]]
"""Maps the name of each condition to the objects that have already been reported for it."""
FindAffected = Callable[[Collection[str], float], Awaitable[Collection[str]]]
"""A function that returns the objects currently affected by a condition.

Its arguments are the objects that were already reported, and the time in Unix seconds.
"""
MakeEvent = Callable[[Sequence[str]], Event | None]


@dataclass(frozen=True, slots=True)
class _Condition:
    find_affected: FindAffected
    make_event: MakeEvent
    node_of: Callable[[str], str]
    follows: Callable[[str], str]


class Conditions:
    """Checks the registered conditions, but only on the online node with the lowest id."""

    def __init__(
        self,
        store: Store,
        notify: Callable[[Event], Awaitable[None]],
        clock: Callable[[], float] = time.time,
    ) -> None:
        """Start with no conditions. ``notify`` is called with each event to report."""
        self._store = store
        self._notify = notify
        self._clock = clock
        self._conditions: dict[str, _Condition] = {}
        self._unstarted: asyncio.Queue[Reconciler] = asyncio.Queue()
        self._file_lock = asyncio.Lock()
        self._outage_reports: list[Callable[[], bool | None]] = []

    def add(
        self,
        name: str,
        find_affected: FindAffected,
        make_event: MakeEvent,
        node_of: Callable[[str], str] = lambda key: "",
        *,
        follows: Callable[[str], str] = lambda key: "",
        on: Iterable[Source] = (),
        every_s: float | None = INTERVAL_S,
        while_: Callable[[], object] = lambda: True,
        gathers: Callable[[], object] = lambda: False,
    ) -> None:
        """Register a condition, such as "a storage is nearly full". The options are those of ``Reconciler``.

        ``find_affected`` finds the affected objects (here, the storages), and ``make_event`` builds an event
        from them. ``node_of`` returns the node that an object belongs to. There is a separate event for each
        node, so that a matcher can choose by ``hostname``. ``follows`` returns an object's ``Event.follows``.
        An object that outlasts that outage is reported again, as news of its own.

        ``gathers`` returns whether this node holds news that no other node could find any more. The node then
        goes on checking, even if one with a lower id has returned.
        """
        store = self._store

        def checks() -> object:
            return is_reporter(store.membership, store.node) or (store.membership.quorate and gathers())

        async def step() -> None:
            if checks():
                await self.check(name)

        def repeats() -> object:
            return checks() and while_()

        self._conditions[name] = _Condition(find_affected, make_event, node_of, follows)
        on = [*on, store.watch_membership]
        self._unstarted.put_nowait(
            Reconciler(f"condition {name}", step, on=on, every_s=every_s, while_=repeats)
        )

    def add_outage_report(self, tells: Callable[[], bool | None]) -> None:
        """Register a feature that sends its own notification after a loss of quorum.

        ``tells`` returns whether it reports the latest loss, or ``None`` if that depends on a late node.
        """
        self._outage_reports.append(tells)

    def tells_outage(self) -> bool | None:
        """Returns whether a feature reports the latest loss of quorum. See ``add_outage_report``."""
        answers = {tells() for tells in self._outage_reports}
        return True if True in answers else None if None in answers else False

    def reported(self, name: str) -> tuple[str, ...]:
        """Returns the objects that a condition has reported."""
        file = self._store.read(FILE)
        return _read(file.data).get(name, ()) if file is not None else ()

    async def run(self) -> None:
        """Check the conditions until cancelled, also those that are added later."""
        async with asyncio.TaskGroup() as group:
            while reconciler := await self._unstarted.get():
                group.create_task(reconciler.run(), name=reconciler.name)

    async def check(self, name: str) -> None:
        """Check a condition, and report the affected objects that have not been reported yet.

        Raises ``KvorumError`` without quorum.
        """
        async with self._file_lock:
            await self._check(name)

    async def _check(self, name: str) -> None:
        condition = self._conditions[name]
        file = self._store.read(FILE)
        reported = _read(file.data if file is not None else b"{}")
        before = reported.get(name, ())
        found = await condition.find_affected(before, self._clock())
        affected = tuple(sorted(key for key in found if not is_selftest(self._store, key)))
        changed, news = _step(reported, name, affected, condition.follows)
        if changed == reported:
            return
        write = Write(FILE, msgspec.json.encode(changed))
        await self._store.transact([write], [Expect.as_read(FILE, file)], who="root@pam")
        groups: dict[tuple[str, str], list[str]] = {}
        for key, follows in news.items():
            groups.setdefault((condition.node_of(key), follows), []).append(key)
        events = [(condition.make_event(keys), follows) for (_, follows), keys in groups.items()]
        for event, follows in events:
            if event is not None:
                await self._notify(replace(event, follows=follows))


def _step(
    reported: Reported, name: str, affected: tuple[str, ...], follows: Callable[[str], str]
) -> tuple[Reported, dict[str, str]]:
    """Returns the file's next content, and the objects to report, each with its ``Event.follows``."""
    before, changed = set(reported.get(name, ())), {**reported, name: affected}
    if name == NODE_BACK:
        news = dict.fromkeys(sorted(before.difference(affected)), "")
    elif name in _LOSSES:
        lost = reported.get(NODE_BACK, ())
        news = {node: follows(node) for node in affected if node not in before}
        changed[NODE_BACK] = tuple(sorted({*lost, *(node for node in news if not news[node])}))
    else:
        told = before.difference(reported.get(f"{name} follows", ()))
        untold = {key: follows(key) for key in affected if key not in told}
        news = {key: node for key, node in untold.items() if key not in before or not node}
        changed[f"{name} follows"] = tuple(key for key, node in untold.items() if node)
    return {key: value for key, value in changed.items() if value}, news


def is_reporter(membership: Membership, node: str) -> bool:
    """Returns whether ``node`` is the one that checks and reports the conditions.

    This is the online node with the lowest id. Without quorum, no node checks them.
    """
    return membership.quorate and is_lowest(membership, node)


def _read(data: bytes) -> Reported:
    try:
        return msgspec.json.decode(data, type=dict[str, tuple[str, ...]])
    except msgspec.MsgspecError:
        log.warning("can't read '%s', so it is created again", FILE)
        return {}


def is_lowest(membership: Membership, node: str) -> bool:
    """Returns whether a node has the lowest id of all online nodes."""
    online = [member for member in membership.members if member.online]
    return not online or min(online, key=lambda member: member.nodeid).name == node
