"""Reports that an update has stopped or ended, in the list of problems and by notification."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from kvorum.core.problems import Object, Problem, Severity
from kvorum.notifications import Event
from kvorum.notifications.conditions import Conditions
from kvorum.rolling import stored
from kvorum.rolling.record import FILE, Record, State, Unreadable
from kvorum.store import Store

EVENT = "cluster-update"


async def find_problems(store: Store) -> list[Problem]:
    """Returns an entry for an update that waits for the administrator."""
    try:
        record = stored.read(store)
    except Unreadable:
        message = f"The record of the cluster's update, /etc/pve/{FILE}, is damaged or from a later version."
        remedy = "Use a node with the newest version of Kvorum, or remove the file."
        return [Problem("cluster-update-unreadable", Severity.WARNING, Object.cluster(), message, remedy)]
    remedy = "Run 'pvecm upgrade continue' or 'pvecm upgrade cancel'."
    if record is not None and record.state is State.STOPPED:
        message, values = f"The cluster's update has stopped. {record.message}", {"reason": record.message}
        return [Problem("cluster-update-stopped", Severity.ERROR, Object.cluster(), message, remedy, values)]
    if record is not None and record.state is State.PAUSED:
        message = "The cluster's update is paused."
        return [Problem("cluster-update-paused", Severity.NOTICE, Object.cluster(), message, remedy)]
    return []


def keys(record: Record) -> list[str]:
    """Returns a text for each notification. The ends of earlier updates stay, since a look may come late."""
    found = [
        f"{end.started} 0 {'warning' if end.has_remarks else 'info'} {end.message}" for end in record.endings
    ]
    if record.state is State.STOPPED:
        found.append(f"{record.started} {record.stops} error {record.message}")
    return found


def event(new: Sequence[str]) -> Event:
    """Returns the notification for one of the ``keys``."""
    _, _, severity, message = new[0].split(" ", 3)
    data = {"stopped": severity == "error", "message": message}
    if severity == "error":
        return Event(EVENT, "error", {}, data)
    return Event(EVENT, "warning" if severity == "warning" else "info", {}, data)


def register(conditions: Conditions, store: Store) -> None:
    """Send a notification for each stop of an update, and one for its end."""

    async def find(reported: Collection[str], now: float) -> Collection[str]:
        record = stored.read_usable(store)
        return keys(record) if record is not None else ()

    # Each key gets its own notification.
    conditions.add(EVENT, find, event, node_of=lambda key: key, on=[store.on_files(FILE)], every_s=None)
