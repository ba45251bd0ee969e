"""Reports that an update has stopped or ended, in the list of problems and by notification."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.notifications import Event
from kvorum.notifications.conditions import Conditions
from kvorum.store import Store
from kvorum.workflows.rolling_update import stored
from kvorum.workflows.rolling_update.record import FILE, Record, State, Unreadable

EVENT = "cluster-update"

CLUSTER_UPDATE_UNREADABLE = ProblemType(
    "cluster-update-unreadable",
    Severity.WARNING,
    message="The record of the cluster's update, /etc/pve/{file}, is damaged or from a later version.",
    remedy="Use a node with the newest version of Kvorum, or remove the file.",
    view=View(datacenter="updates"),
    manual="updates.md",
)
CLUSTER_UPDATE_STOPPED = ProblemType(
    "cluster-update-stopped",
    Severity.ERROR,
    values="reason",
    message="The cluster's update has stopped. {reason}",
    remedy="Run 'pvecm upgrade continue' or 'pvecm upgrade cancel'.",
    page_remedy="Mend the cause. Then resume the update, or abort it.",
    view=View(datacenter="updates"),
    manual="updates.md",
)
CLUSTER_UPDATE_PAUSED = ProblemType(
    "cluster-update-paused",
    Severity.NOTICE,
    message="The cluster's update is paused.",
    remedy="Run 'pvecm upgrade continue' or 'pvecm upgrade cancel'.",
    page_remedy="Resume the update, or abort it.",
    view=View(datacenter="updates"),
    traits=Trait.UNSETTLED,
    manual="updates.md",
)


async def find_problems(store: Store) -> list[Problem]:
    """Returns an entry for an update that waits for the administrator."""
    try:
        record = stored.read(store)
    except Unreadable:
        return [CLUSTER_UPDATE_UNREADABLE.at(Object.cluster(), file=FILE)]
    if record is not None and record.state is State.STOPPED:
        return [CLUSTER_UPDATE_STOPPED.at(Object.cluster(), reason=record.message)]
    if record is not None and record.state is State.PAUSED:
        return [CLUSTER_UPDATE_PAUSED.at(Object.cluster())]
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
