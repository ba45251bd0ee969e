"""Sends one notification for the whole cluster after HA has paused guests, and has resumed them.

Each node reports its own latest pause. The nodes return at different times, so the message waits for all of
them, or until the late ones have lost their guests. The pauses of a flapping link are added up.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence

from kvorum.core.reconciler import TICK_S
from kvorum.guests.model.registry import owners
from kvorum.ha.fencing.pause import GRACE_S
from kvorum.ha.manager.status_file import FILE as MANAGER_STATUS
from kvorum.ha.model import vmid_of
from kvorum.ha.status.notices import named
from kvorum.ha.status.reports import LRM, Outage, lrm_reports
from kvorum.notifications import Event, outages
from kvorum.notifications.conditions import Conditions
from kvorum.notifications.selftest_ids import is_selftest
from kvorum.store import Store, absences

EVENT = "ha-outage"
CALM_S = TICK_S
"""For so long, all nodes must have been back without a pause. A report follows its node with a delay."""
GATHER_S = GRACE_S + 30.0
"""How long the message waits for a node that is still missing or paused."""
MAX_LINES = 50


def register(conditions: Conditions, store: Store) -> None:
    """Register the condition ``ha-outage``."""
    ended = _EndedPauses(store)

    def tells() -> bool | None:
        if recently_paused(store):
            return True
        return None if store.read(MANAGER_STATUS) is not None else False

    conditions.add(
        EVENT, ended.find, ended.event, on=[store.on_published(LRM)], every_s=TICK_S, while_=ended.is_waiting
    )
    conditions.add_outage_report(tells)


def recently_paused(store: Store) -> str:
    """Returns a node that has paused guests, or whose pause has ended within ``STARTUP_S``; otherwise ""."""
    for node, report in sorted(lrm_reports(store).items()):
        outage = report.pause.outage if report.pause is not None else None
        if report.paused or (outage is not None and abs(time.time() - outage.ended_at) < outages.STARTUP_S):
            return node
    return ""


class _EndedPauses:
    """Gathers the pauses of one outage. A key is the node and the outage's beginning: ``n2 1700000000``."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._new: dict[str, Outage] = {}
        self._since: float | None = None
        """When this node first saw one of ``_new``."""
        self._calm_since: float | None = None

    def is_waiting(self) -> bool:
        """Returns whether a pause has ended, and is not reported yet."""
        return self._since is not None

    async def find(self, reported: Collection[str], now: float) -> set[str]:
        """Returns the keys that count as reported from now on."""
        reports = lrm_reports(self._store)
        latest = {
            f"{node} {outage.lost_at}": outage
            for node, report in reports.items()
            if report.pause is not None and (outage := report.pause.outage) is not None
        }
        # Another node may have been the one that reports in between.
        untold = {key: outage for key, outage in self._new.items() if not _is_covered(key, reported)}
        self._new = untold | {key: outage for key, outage in latest.items() if key not in reported}
        is_calm = not (self._missing() or any(report.paused for report in reports.values()))
        if not self._is_due(now, is_calm=is_calm):
            return set(reported)
        # A node's report vanishes while the node is away. So only its next pause replaces its key.
        others = set(self._store.membership.nodes) - set(map(_node_of, self._new))
        return {key for key in reported if _node_of(key) in others} | self._new.keys()

    def _is_due(self, now: float, *, is_calm: bool) -> bool:
        if not self._new:
            self._since = self._calm_since = None
            return False
        self._since = _earliest(self._since, now)
        self._calm_since = _earliest(self._calm_since, now) if is_calm else None
        return now - self._since >= GATHER_S or now - _earliest(self._calm_since, now) >= CALM_S

    def _missing(self) -> list[str]:
        return sorted(outages.absent(self._store) - absences.planned(self._store).keys())

    def event(self, keys: Sequence[str]) -> Event | None:
        """Returns the event for the new keys, or ``None`` if HA has taken all paused guests over.

        The notifications ``fencing``, ``ha-recovered`` and ``node-back`` have told that already.
        """
        ended, self._since, self._calm_since = [self._new[key] for key in keys], None, None
        taken = {sid for outage in ended for sid in outage.taken}
        resumed, moved = (
            self._rows({sid for outage in ended for sid in outage.resumed} - taken),
            self._rows(taken),
        )
        if not resumed:
            return None
        # The nodes' clocks may differ, so each length comes from one node.
        by_node: dict[str, list[Outage]] = {}
        for key in (key for key in keys if self._new[key].resumed):
            by_node.setdefault(_node_of(key), []).append(self._new[key])
        longest = max(by_node.values(), key=_seconds)
        data = {
            "time": min(each.lost_at for each in longest),
            "seconds": _seconds(longest),
            "pauses": len(longest),
            "count": len(resumed),
            "resumed": resumed[:MAX_LINES],
            "left-out": len(resumed[MAX_LINES:]),
            "moved": moved,
            "missing": ", ".join(self._missing()),
        }
        return Event(EVENT, "warning", {}, data, ends="error")

    def _rows(self, sids: Collection[str]) -> list[dict[str, object]]:
        nodes = owners(self._store.guests())
        return [
            {"vmid": vmid_of(sid), "guest": named(self._store, node, sid), "node": node}
            for sid in sorted(sids, key=vmid_of)
            if (node := nodes.get(vmid_of(sid))) and not is_selftest(self._store, sid)
        ]


def _node_of(key: str) -> str:
    return key.partition(" ")[0]


def _is_covered(key: str, reported: Collection[str]) -> bool:
    """Returns whether this pause or a later one of its node is reported. The times have ten digits."""
    return any(_node_of(each) == _node_of(key) and each >= key for each in reported)


def _seconds(pauses: Sequence[Outage]) -> int:
    return sum(max(0, each.ended_at - each.lost_at) for each in pauses)


def _earliest(since: float | None, now: float) -> float:
    """Returns when a wait has begun, also if the clock has been set back since."""
    return now if since is None else min(since, now)
