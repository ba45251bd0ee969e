"""Sends a notification for each new cause in the list of problems, once for the whole cluster.

``Conditions`` keeps the keys of the reported entries in the store. An entry is reported when it has lasted
for ``SETTLE_S``, and is new again only after it has been gone for ``FORGET_S``. So an entry that flaps is
reported once, and one that a restart causes for a moment is not reported.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from kvorum.core.problems import ObjectType, Problem, Severity
from kvorum.guests.model.status.statistics import read_records
from kvorum.monitoring.problems import report, returns
from kvorum.monitoring.problems.acknowledgements import Acknowledgements
from kvorum.monitoring.problems.causes import AWAY, Cause, cause_id
from kvorum.monitoring.problems.cluster import Entry
from kvorum.monitoring.problems.findings import all_causes
from kvorum.notifications import Event
from kvorum.notifications.conditions import Conditions
from kvorum.store import Store

EVENT = "problem"
SETTLE_S, FORGET_S = 60.0, 3600.0
BLIND_S = 120.0
"""After a longer pause between two looks, the node can't say for how long an entry has been there or gone."""
MAX_LINES = 20
OWN_TYPE: Mapping[str, str] = {
    "backup-failed": "vzdump",
    "backup-overdue": "backup-overdue",
    "cluster-update-stopped": "cluster-update",
    "corosync-unreachable": "node-lost",
    "guest-crashed": "guest-crashed",
    "ha-error": "ha-error",
    "ha-paused": "ha-outage",
    "node-offline": "node-lost",
    "node-returning": "node-back",
    "read-only": "quorum-lost",
    "replica-not-in-sync": "replica-not-in-sync",
    "replica-outdated": "replica-outdated",
    "replication-failed": "replication",
    "storage-full": "storage-full",
}
"""The codes that another type of notification reports, each with that type."""
_UNTOLD = frozenset({*OWN_TYPE, AWAY, "ha-disarmed", "settings-key-unsaved", "notification-target-missing"})
"""An administrator who has disarmed HA, or has added a job, needs no message about that."""
_DETAILS = ("reason", "cause", "signs")
"""The values that may change while a failure lasts, such as its error message."""


class Key(NamedTuple):
    """What is reported once. Further nodes add nothing new to a cause, but further guests do."""

    cause: str
    severity: str
    vmid: str

    @classmethod
    def of(cls, problem: Problem) -> Key:
        """Returns an entry's key."""
        values = {name: value for name, value in problem.values.items() if name not in _DETAILS}
        vmid = problem.object.id if problem.object.type is ObjectType.GUEST else ""
        return cls(cause_id(replace(problem, values=values)), problem.severity.value, vmid)

    def __str__(self) -> str:
        return " ".join(self)

    def is_among(self, reported: Collection[str]) -> bool:
        """Returns whether the entry was reported with its severity, or with a graver one."""
        severities = [each.value for each in Severity]
        graver = severities[: severities.index(self.severity) + 1]
        return any(str(self._replace(severity=each)) in reported for each in graver)


def is_news(problem: Problem, reported: Collection[str]) -> bool:
    """Returns whether an entry would be sent as a notification, unless somebody has acknowledged it."""
    return problem.code not in _UNTOLD and not Key.of(problem).is_among(reported)


class NewProblems:
    """Decides which entries are reported. Does no I/O."""

    def __init__(self) -> None:
        self._since: dict[Key, float] = {}
        self._last_seen: dict[str, float] = {}
        self._nodes: dict[str, set[str]] = {}
        """The nodes on which each reported entry has last shown."""
        self._last_look = 0.0
        self._new: dict[str, list[Entry]] = {}

    def step(
        self, causes: Iterable[Cause], known: Acknowledgements, reported: Collection[str], now: float
    ) -> set[str]:
        """Returns the keys that count as reported from now on. The new ones need an ``event``."""
        if not 0 <= now - self._last_look <= BLIND_S:
            self._since, self._last_seen = {}, {}
        self._last_look, reported = now, set(reported)
        present: set[Key] = set()
        waiting: dict[Key, list[Entry]] = {}
        causes = list(causes)
        unseen = self._on_sleepers(causes, reported)
        for cause in causes:
            present.update(Key.of(each.problem) for each in (*cause.entries, *cause.consequences))
            if cause.id in known and known[cause.id].covers(cause):
                continue
            for entry in cause.entries:
                if is_news(entry.problem, reported):
                    waiting.setdefault(Key.of(entry.problem), []).append(entry)
        self._since = {key: self._since.get(key, now) for key in waiting}
        settled = {key.cause for key, since in self._since.items() if now - since >= SETTLE_S}
        self._new = {str(key): entries for key, entries in waiting.items() if key.cause in settled}
        seen = {str(key._replace(severity=each.value)) for key in present for each in Severity} | unseen
        self._last_seen = {key: now if key in seen else self._last_seen.get(key, now) for key in reported}
        return {key for key, time in self._last_seen.items() if now - time < FORGET_S} | self._new.keys()

    def _on_sleepers(self, causes: Sequence[Cause], reported: Collection[str]) -> set[str]:
        """Returns the keys whose nodes are off as planned. Otherwise each waking would report them anew."""
        shown: dict[str, set[str]] = {}
        for entry in (each for cause in causes for each in cause.entries):
            shown.setdefault(str(Key.of(entry.problem)), set()).update(entry.nodes)
        self._nodes = {key: nodes for key, nodes in self._nodes.items() if key in reported} | shown
        away = {cause.id.partition(":")[2] for cause in causes if cause.id.startswith(f"{AWAY}:")}
        return {key for key, nodes in self._nodes.items() if nodes and nodes <= away}

    def event(self, keys: Sequence[str], names: Mapping[str, str]) -> Event:
        """Returns the event for the new keys of one cause. ``names`` has the guests' names by their ids."""
        entries = sorted(
            (each for key in keys for each in self._new[key]), key=lambda e: report.urgency(e[0])
        )
        first, nodes = entries[0].problem, sorted({node for entry in entries for node in entry.nodes})
        rows = [
            {
                "message": problem.message,
                "remedy": problem.remedy,
                "nodes": ", ".join(where),
                "name": names.get(problem.object.id, "") if problem.object.type is ObjectType.GUEST else "",
            }
            for problem, where in entries[:MAX_LINES]
        ]
        data = {
            "code": first.code,
            "message": first.message,
            "remedy": first.remedy,
            "entries": rows,
            "others": len(entries) - 1,
            "left-out": len(entries) - len(rows),
        }
        return Event(EVENT, first.severity.value, {"hostname": nodes[0]} if len(nodes) == 1 else {}, data)


def register(conditions: Conditions, store: Store) -> None:
    """Send the notifications of the types ``problem`` and ``node-back``."""
    returns.register(conditions, store)
    new = NewProblems()

    async def find(reported: Collection[str], now: float) -> Collection[str]:
        return new.step(*all_causes(store), reported, now)

    def event(keys: Sequence[str]) -> Event:
        guests = (guest for records in read_records(store).values() for guest in records)
        return new.event(keys, {str(guest.vmid): guest.name for guest in guests})

    conditions.add(EVENT, find, event, node_of=lambda key: key.partition(" ")[0])  # one event for each cause
