"""Reads the limit on the age of a replica that HA may start, and warns if no schedule can meet it."""

from __future__ import annotations

import contextlib
import functools
import math
import time

from kvorum.api.tasks.schedule import next_run
from kvorum.core import property_string
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.errors import KvorumError
from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.guests.model.registry import owners
from kvorum.ha.model import Request, Resource, label_of, vmid_of
from kvorum.ha.settings import config
from kvorum.ha.settings.changes import read_file
from kvorum.replication.records.age_limit import span
from kvorum.replication.records.config import jobs
from kvorum.store import Store
from kvorum.store.options import cluster_option

KEY = "max_replica_age"
"""The option's name, in ha/resources.cfg and inside the option ``ha`` of datacenter.cfg."""
_HOUR_S, _DAY_S = 3600, 86400
_RUNS_COMPARED = 100

HA_REPLICA_AGE = ProblemType(
    "ha-replica-age",
    Severity.WARNING,
    values="vmid",
    message="{guest} is replicated too seldom for HA's limit on the age of its replica.",
    remedy="{advice}",
    page_message="{guest} is replicated too rarely for HA's limit on the age of its replica.",
    page_remedy="Shorten the job's schedule, or raise the limit.",
    button="ha",
    view=View(guest="replication", datacenter="replication"),
    traits=Trait.HINDERS_FAILOVER,
    manual="ha.md",
)


def cluster_limit(store: Store) -> int | None:
    """Returns the cluster's default limit in seconds, or ``None`` if there is none.

    An invalid value counts as 0, so that a typing error can't lose data.
    """
    with contextlib.suppress(ValueError, KvorumError):
        if (text := property_string.parse(cluster_option(store, "ha"), "").get(KEY)) is not None:
            return int(text) if text.isascii() and text.isdigit() else 0
    return None


def schedule_warning(store: Store, resource: Resource) -> str:
    """Returns a warning if each of the guest's jobs pauses for as long as its limit; or else "".

    The limit 0 asks for no schedule: it allows only a replica that has everything.
    """
    vmid, own = vmid_of(resource.sid), resource.max_replica_age
    if not (limit := cluster_limit(store) if own is None else own):
        return ""
    enabled = [job for job in jobs(store).values() if job.vmid == vmid and not (job.disabled or job.removing)]
    today = int(time.time()) // _DAY_S * _DAY_S
    pauses = [(longest_pause_s(job.event, today), job.id) for job in enabled if job.event]
    if not pauses or min(pauses)[0] < limit:
        return ""
    pause, job = min(pauses)
    runs = "has no further runs" if math.isinf(pause) else f"pauses for up to {span(pause)}"
    return (
        f"HA starts {resource.sid} only from a replica that is at most {span(limit)} behind, but job {job} "
        f"{runs}. Shorten its schedule, or raise {KEY}."
    )


async def find_problems(store: Store) -> list[Problem]:
    """Returns a problem for each guest of this node whose replication schedule can't meet its limit."""
    owner_of, problems = owners(store.guests()), []
    for sid, resource in config.resources(read_file(store, config.RESOURCES)).entries.items():
        is_protected_here = resource.request is Request.STARTED and owner_of.get(vmid_of(sid)) == store.node
        if is_protected_here and (warning := schedule_warning(store, resource)):
            vmid = vmid_of(sid)
            guest = Object.guest(vmid)
            problems.append(HA_REPLICA_AGE.at(guest, vmid=vmid, guest=label_of(sid), advice=warning))
    return problems


@functools.lru_cache(maxsize=64)
def longest_pause_s(event: CalendarEvent, start: int) -> float:
    """Returns the longest time between two runs of a schedule, or infinity if its runs end.

    A schedule may have a run every second. So this compares only the first runs after ``start``, and then
    each full hour of a week with the run after it.
    """
    longest, at = 0.0, float(start)
    for _ in range(_RUNS_COMPARED):
        if (following := next_run(event, at)) is None:
            return math.inf
        longest, at = max(longest, following - at), following
    for hour in range(start, start + 7 * _DAY_S, _HOUR_S):
        longest = max(longest, (next_run(event, hour) or math.inf) - hour)
    return longest
