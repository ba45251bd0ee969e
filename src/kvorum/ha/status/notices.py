"""Sends notifications about fenced nodes, recovered guests, and guests in HA's ``error`` state."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from functools import partial

from kvorum.core.memo import Memo
from kvorum.guests.model.status import checks
from kvorum.guests.model.status.labels import configured_labels
from kvorum.ha.fencing.departure import shutdown_record_path
from kvorum.ha.manager.status_file import FILE, parse_status
from kvorum.ha.model import MOVING, ManagerStatus, NodeState, State, Status, label_of, vmid_of
from kvorum.notifications import Event, outages
from kvorum.notifications.conditions import Conditions
from kvorum.replication.records import failover
from kvorum.store import File, Store, absences

FLAP_S = 10.0
"""How long the message about a fencing waits for its effect. A node that returns first has lost nothing."""
GATHER_S = 60.0
"""How long the message about a node's guests waits for the next of them to start, or to fail."""
ANSWER_S = 120.0
"""How long that message waits for the check of a guest that runs."""
BLIND_S = 120.0
"""After a longer pause between two looks, another node has been the one that reports."""
_COMING = frozenset({State.STARTED, State.REQUEST_START, State.REQUEST_START_BALANCE, *MOVING})
"""The states of a guest that runs, or is about to."""


def register(conditions: Conditions, store: Store) -> None:
    """Register the conditions ``fencing``, ``ha-recovered`` and ``ha-error``."""
    parsed, recoveries, errors = Memo(_parse), _Recoveries(store), _Errors(store)
    fencings = _Fencings(store)

    async def fenced(reported: Collection[str], now: float) -> Collection[str]:
        if (status := parsed.of(store.read(FILE))) is None:
            return reported
        # A new master can end the fencing before this node has looked, or begin it a second time.
        earlier = {
            *reported,
            *(each.recovered_from for each in status.resources.values() if each.state in _COMING),
        }
        return fencings.look(status, reported, now) | (earlier & outages.absent(store))

    def planned(node: str) -> str:
        is_planned = store.read(shutdown_record_path(node)) is not None or node in absences.planned(store)
        return node if is_planned else ""

    async def recovered(reported: Collection[str], now: float) -> Collection[str]:
        status = parsed.of(store.read(FILE))
        return reported if status is None else recoveries.look(status, set(reported), now)

    async def failed(reported: Collection[str], now: float) -> Collection[str]:
        if (status := parsed.of(store.read(FILE))) is None:
            return reported
        return errors.look(status, reported, now)

    add = partial(conditions.add, on=[store.on_files(FILE)])
    add(
        "fencing",
        fenced,
        _fencing_event,
        node_of=lambda node: node,
        follows=planned,
        every_s=FLAP_S,
        while_=lambda: fencings.waiting,
    )
    add(
        "ha-recovered",
        recovered,
        recoveries.event,
        lambda key: key.partition(" ")[0],
        on=[store.on_files(FILE), store.on_published(checks.KEY)],
        while_=lambda: store.read(FILE),
        gathers=recoveries.is_gathering,
    )
    add("ha-error", failed, errors.event, errors.node_of, while_=lambda: errors.waiting)


class _Fencings:
    """Tells a node that is lost from one whose link flaps."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.waiting: dict[str, float] = {}
        """When this node first saw each fencing that is not reported yet."""

    def look(self, record: ManagerStatus, reported: Collection[str], now: float) -> set[str]:
        """Returns the nodes whose fencing has had an effect, or has lasted."""
        statuses = record.resources.values()
        fencing = {node for node, state in record.nodes.items() if state == NodeState.FENCE}
        # After a longer wait, another node has been the one that reports.
        recent = {node: time for node, time in self.waiting.items() if abs(now - time) < 3 * FLAP_S}
        since = dict.fromkeys(fencing, now) | recent
        lost = {*reported, *(node for node in fencing if abs(now - since[node]) >= FLAP_S)} & fencing
        lost |= {each.node for each in statuses if each.state is State.RECOVERY} & since.keys()
        lost |= {each.recovered_from for each in statuses} & since.keys()
        lost |= (since.keys() - fencing) & outages.absent(self._store)  # the fencing is complete
        self.waiting = {node: since[node] for node in fencing - lost}
        return lost


class _Errors:
    """Gathers the guests that HA has given up on, so that a failed rescue of many guests is one message."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._failed: dict[str, Status] = {}
        self.waiting: dict[str, float] = {}
        """When this node first saw each error that is not reported yet."""

    def look(self, record: ManagerStatus, reported: Collection[str], now: float) -> set[str]:
        """Returns the resources that count as reported from now on."""
        statuses = record.resources
        self._failed = failed = {sid: each for sid, each in statuses.items() if each.state is State.ERROR}
        self.waiting = {sid: self.waiting.get(sid, now) for sid in failed if sid not in reported}
        delayed = {
            each.recovered_from for each in statuses.values() if each.state in _COMING and not each.running
        }
        delayed &= {
            failed[sid].recovered_from for sid, time in self.waiting.items() if abs(now - time) < GATHER_S
        }
        return failed.keys() - {sid for sid in self.waiting if failed[sid].recovered_from in delayed - {""}}

    def node_of(self, sid: str) -> str:
        """Returns the node of a resource from the last look."""
        return self._failed[sid].node

    def event(self, sids: Sequence[str]) -> Event:
        """Returns the event for the new errors on one node."""
        node = self.node_of(sids[0])
        guests = [
            {
                "guest": named(self._store, node, sid),
                "node": node,
                "source": self._failed[sid].recovered_from,
                "reason": self._failed[sid].error.rstrip("."),
            }
            for sid in sids
        ]
        data = {
            "vmid": ", ".join(str(vmid_of(sid)) for sid in sids),
            "guest": ", ".join(map(label_of, sids)),
            "node": node,
            "start": all(self._failed[sid].could_not_start for sid in sids),
            "guests": guests,
        }
        return Event("ha-error", "error", {"hostname": node}, data)


@dataclass(slots=True)
class _Recovery:
    """A guest that HA has taken from ``source``, and that is not reported yet."""

    sid: str
    source: str
    node: str = ""
    lost_s: int | None = None
    """``None`` if the guest has kept its disks."""
    runs_since: float | None = None


class _Recoveries:
    """Follows each recovered guest until it runs. A key is the failed node and the resource: ``n2 vm:100``.

    HA's records forget a recovery when the failed node is back, which may be before the guest runs.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self._awaited: dict[str, _Recovery] = {}
        self._last_look = 0.0

    def is_gathering(self) -> bool:
        """Returns whether this node knows of a recovery that is not reported yet."""
        return bool(self._awaited)

    def look(self, record: ManagerStatus, reported: set[str], now: float) -> set[str]:
        """Returns the keys that count as reported from now on."""
        statuses = record.resources
        sources = [(status.recovered_from, sid) for sid, status in statuses.items() if status.recovered_from]
        # After the failure of a disk, the node is there all the time.
        damaged = {each.vmid: each.source for each in failover.completed(self._store) if each.damaged}
        sources += [(damaged[vmid_of(sid)], sid) for sid in statuses if vmid_of(sid) in damaged]
        recorded = {f"{source} {sid}": _Recovery(sid, source) for source, sid in sources}
        remembered = self._awaited if abs(now - self._last_look) <= BLIND_S else {}
        self._last_look, self._awaited = now, {}
        for key, each in (recorded | remembered).items():
            if key not in reported and (status := statuses.get(each.sid)) and status.state in _COMING:
                self._update(each, status, now)
                self._awaited[key] = each
        since = {key: each.runs_since for key, each in self._awaited.items() if each.runs_since is not None}
        delayed = {each.source for key, each in self._awaited.items() if key not in since}
        delayed &= {self._awaited[key].source for key, time in since.items() if abs(now - time) < GATHER_S}
        delayed |= {
            self._awaited[key].source
            for key, time in since.items()
            if abs(now - time) < ANSWER_S
            and (check := self._check(self._awaited[key]))
            and not check.answered
        }
        due = {key for key in since if self._awaited[key].source not in delayed}
        return due | (reported & recorded.keys())

    def event(self, keys: Sequence[str]) -> Event:
        """Returns the event for the new keys of one failed node."""
        recoveries = sorted((self._awaited.pop(key) for key in keys), key=lambda each: vmid_of(each.sid))
        source, guests = recoveries[0].source, [self._row(each) for each in recoveries]
        data = {"failed-node": source, "count": len(guests), "guests": guests}
        return Event("ha-recovered", "warning", {"hostname": source}, data)

    def _update(self, recovery: _Recovery, status: Status, now: float) -> None:
        recovery.node = status.node
        if not status.running:
            recovery.runs_since = None
        elif recovery.runs_since is None:
            recovery.runs_since = now
        record = failover.read(self._store, vmid_of(recovery.sid))
        if record is not None and (record.source, record.target) == (recovery.source, status.node):
            recovery.lost_s = record.lost_whole_s
        elif status.node == recovery.source and not status.running:  # the failover was undone
            recovery.lost_s = None

    def _check(self, recovery: _Recovery) -> checks.Status | None:
        return checks.read(self._store, recovery.node, vmid_of(recovery.sid))

    def _row(self, recovery: _Recovery) -> dict[str, object]:
        check = self._check(recovery)
        return {
            "vmid": vmid_of(recovery.sid),
            "guest": named(self._store, recovery.node, recovery.sid),
            "node": recovery.node,
            "from-replica": recovery.lost_s is not None,
            "lost": recovery.lost_s or 0,
            "checked": check is not None,
            "answered": check.answered if check else 0,
        }


def _fencing_event(nodes: Sequence[str]) -> Event:
    names = ", ".join(nodes)
    return Event("fencing", "error", {"hostname": nodes[0]}, {"node": names, "failed-node": names})


def named(store: Store, node: str, sid: str) -> str:
    """Returns a guest's label with its name, such as ``VM 100 (web)``."""
    name, _ = configured_labels(store, node, vmid_of(sid))
    return f"{label_of(sid)} ({name})" if name else label_of(sid)


def _parse(file: File | None) -> ManagerStatus | None:
    """Returns the manager's record, or ``None`` if it is invalid."""
    try:
        return parse_status(file.text if file is not None else "")
    except ValueError:
        return None
