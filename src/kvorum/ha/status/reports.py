"""Defines the reports that each HA daemon publishes about itself. The store keeps them in memory only.

    await store.publish(LRM, encode(LrmReport("active", Mode.ACTIVE, now)), TTL_S)
    for node, report in lrm_reports(store).items():
        ...

A daemon that has not reported for ``TTL_S`` seconds counts as stopped. Other versions of Kvorum read the
reports too, so fields may be added, but never changed or removed.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from dataclasses import replace

import msgspec

from kvorum.core import lenient
from kvorum.core.error_codes import Cause, ErrorCode
from kvorum.core.errors import Failure, KvorumError
from kvorum.guests.placement.model import NOTHING, Usage
from kvorum.ha.fencing.watchdogs import Driver
from kvorum.ha.manager.waits import Wait
from kvorum.ha.model import FailedDisk, Mode, Resource, Result
from kvorum.store import Store

ENABLE = "systemctl enable --now pve-ha-lrm pve-ha-crm"
"""The shell command that enables HA on a node."""
LRM, CRM = "ha-lrm", "ha-crm"
"""The keys under which the reports are published."""
LISTENING = "ha-lrm-socket"
"""The key under which an LRM publishes a new value when it has opened its socket."""
TTL_S = 30.0
MAX_WAITING = 50
"""The maximum number of entries in ``CrmReport.waiting``, which says what each HA resource is waiting for.

The store would refuse a large report. The CRM (cluster resource manager) that sent it would then look stopped
to the other nodes.
"""
MAX_FAILED, MAX_REASON = 20, 400


class Lost(msgspec.Struct, frozen=True):
    """What the CRM knows about a lost node. All times are Unix seconds."""

    last_heartbeat: int = msgspec.field(name="heard")
    """The last time that any node received a heartbeat from the lost node."""
    stopped_by: int | None = msgspec.field(default=None, name="certain")
    """The time by which the lost node's guests are certain to have stopped, or ``None`` if not known yet."""


class CrmReport(msgspec.Struct, frozen=True):
    """The report of a node's CRM (cluster resource manager).

    Only one CRM makes the HA decisions: the one on the node that ha/manager_status lists as ``master_node``.
    """

    timestamp: int
    """Unix seconds."""
    lost: Mapping[str, Lost] = {}
    """The nodes that are being fenced."""
    waiting: Mapping[str, Wait] = {}
    """What each waiting resource waits for, by resource id. Has at most ``MAX_WAITING`` entries.

    Empty unless this CRM is the one that makes the HA decisions.
    """


class WatchdogReport(msgspec.Struct, frozen=True):
    """A node's watchdog devices."""

    drivers: tuple[Driver, ...] = ()
    used: tuple[str, ...] = ()
    """The paths of the devices that the node has armed, or would arm."""
    problem: str = ""
    """Why the node can't arm a watchdog, and so can't run guests under HA (otherwise empty)."""


class Outage(msgspec.Struct, frozen=True):
    """A pause of a node's HA guests that has ended. The times are Unix seconds."""

    lost_at: int
    """When the node last had a majority before the pause."""
    ended_at: int
    resumed: tuple[str, ...] = ()
    """The resources that have kept their memory."""
    taken: tuple[str, ...] = ()
    """The resources that the node has killed, because another node has taken them over."""


class PauseReport(msgspec.Struct, frozen=True, omit_defaults=True):
    """What a node does when it loses its majority (see ``fencing.pause``)."""

    obstacle: str = ""
    """Why the node would be reset instead of pausing its HA guests, as a sentence; otherwise empty."""
    paused: tuple[str, ...] = ()
    """The resources that are paused now."""
    outage: Outage | None = None
    """The latest pause since the start of pve-ha-lrm."""


class LateReset(msgspec.Struct, frozen=True, omit_defaults=True):
    """Says that a node's watchdog resets it later than usual. The store keeps this record in a file."""

    reset_s: float = msgspec.field(name="reset")
    """The longest time from the last feeding to the reset, plus ``extension_s``, in seconds."""
    reason: str = ""
    """Why the reset is late, as sentences."""
    extension_s: float = msgspec.field(default=0.0, name="extension")
    """How much longer than usual the node's lease may last (see ``fencing.detour``)."""

    @property
    def watchdog_s(self) -> float:
        """The watchdog's share of ``reset_s``."""
        return self.reset_s - self.extension_s


class Waiver(msgspec.Struct, frozen=True):
    """Says that HA must not rely on a node's watchdog. The store keeps this record in a file."""

    since: float
    """Unix seconds."""
    leavers: tuple[str, ...] = ()
    """The nodes whose leaving was the cause. This may be the node itself."""


class FailedJob(msgspec.Struct, frozen=True, omit_defaults=True):
    """Says why an LRM could not start, stop or move a guest."""

    failure: str
    """A ``Failure``, or an unknown value from a later version of Kvorum."""
    reason: str
    cause: Cause | None = None
    """The error's code. Only the LRM's own node knows it."""
    damaged: bool = False
    """Whether a local disk is missing or damaged. Other nodes learn this from ``Result.DAMAGED``."""
    lacks_storage: bool = False
    """Whether a local storage does not work. Other nodes learn this from ``LrmReport.failed_disks``."""


class LrmReport(msgspec.Struct, frozen=True):
    """The report of a node's LRM."""

    state: str
    """``active`` if the node holds a lease and runs resources, otherwise ``idle``."""
    mode: Mode
    timestamp: int
    """Unix seconds."""
    results: Mapping[str, Result] = {}
    """The result of each order, by its ``uid``."""
    capacity: Usage = NOTHING
    """The node's processors and memory."""
    unmanaged_usage: Usage = msgspec.field(default=NOTHING, name="others")
    """The configured CPUs and memory of the running guests that HA does not manage."""
    slow_reason: str = msgspec.field(default="", name="slow")
    """Why the node can't use the short timeouts of ``timing=fast``, as a sentence (otherwise empty)."""
    watchdog: WatchdogReport = WatchdogReport()
    failed: Mapping[str, FailedJob] = {}
    """The resources whose latest job on this node has failed (see ``truncate_failed``)."""
    queued: tuple[str, ...] = ()
    """The first ``MAX_WAITING`` resources that wait on this node for their turn to start."""
    failed_disks: Mapping[str, FailedDisk] = {}
    """The resources whose local disk has failed (see ``truncate_disks``)."""
    behind: Mapping[str, str] = {}
    """The resource whose start or delay each of ``queued`` waits for, if there is one."""
    pause: PauseReport | None = None
    """``None`` if the node's version of Kvorum can't pause."""

    @property
    def pause_obstacle(self) -> str:
        """Why the node would be reset instead of pausing its HA guests, as a sentence; otherwise empty."""
        return "Its version of Kvorum can't pause guests." if self.pause is None else self.pause.obstacle

    @property
    def paused(self) -> tuple[str, ...]:
        """The resources that the node has paused now."""
        return () if self.pause is None else self.pause.paused

    @property
    def is_armed(self) -> bool:
        """Whether the watchdog protects the node's resources. A paused node is ``idle``, but armed."""
        return self.state == "active" or bool(self.paused)


def truncate_waiting(waiting: Mapping[str, Wait]) -> Mapping[str, Wait]:
    """Returns the first ``MAX_WAITING`` waiting resources. A CRM's report has no room for more."""
    return dict(itertools.islice(waiting.items(), MAX_WAITING))


def truncate_failed(failed: Mapping[str, FailedJob]) -> dict[str, FailedJob]:
    """Returns the last ``MAX_FAILED`` failures, with short reasons. An LRM's report has no room for more."""
    latest = list(failed.items())[-MAX_FAILED:]
    return {sid: FailedJob(job.failure, _shortened(job.reason)) for sid, job in latest}


def truncate_disks(disks: Mapping[str, FailedDisk]) -> dict[str, FailedDisk]:
    """Returns all failed disks, but only ``MAX_FAILED`` of their reasons."""
    return {
        sid: replace(disk, reason=_shortened(disk.reason) if number < MAX_FAILED else "")
        for number, (sid, disk) in enumerate(disks.items())
    }


def failed_disks(store: Store) -> dict[tuple[str, str], FailedDisk]:
    """Returns the failed disks that the LRMs report, by node and resource id."""
    by_node = lrm_reports(store).items()
    return {(node, sid): disk for node, report in by_node for sid, disk in report.failed_disks.items()}


def _shortened(reason: str) -> str:
    """Returns a reason without its middle if it is too long. Its end says what to do."""
    half = MAX_REASON // 2
    return reason if len(reason) <= MAX_REASON else f"{reason[: half - 1]}…{reason[-half:]}"


def with_useful_retries(resource: Resource, failed: FailedJob | None) -> Resource:
    """Returns the resource with the failure of its latest job.

    If that job can't succeed on any node, the resource has no restarts and no relocations.
    """
    if failed is None:
        return resource
    if failed.failure != Failure.NEVER:
        return replace(resource, error=failed.reason)
    return replace(resource, max_restart=0, max_relocate=0, error=failed.reason, is_hopeless=True)


def encode(report: CrmReport | LrmReport) -> bytes:
    """Returns a report in the form in which it is published."""
    return msgspec.json.encode(report)


def crm_reports(store: Store) -> dict[str, CrmReport]:
    """Returns the reports of all running CRMs, by node."""
    return lenient.by_node(store.published(CRM), lenient.from_json, CrmReport)


def lrm_reports(store: Store) -> dict[str, LrmReport]:
    """Returns the reports of all running LRMs, by node."""
    return lenient.by_node(store.published(LRM), lenient.from_json, LrmReport)


def daemons_run(store: Store) -> bool:
    """Returns whether any HA daemon runs in the cluster. Without one, HA does nothing."""
    return bool(store.published(CRM) or store.published(LRM))


def require_daemons(store: Store) -> None:
    """Raise ``KvorumError`` if no HA daemon is running to carry out an administrator's order."""
    if not daemons_run(store):
        raise KvorumError(
            "No HA daemon runs in the cluster, so no node would follow the order. "
            f"Run on every node: {ENABLE}"
        ).because(ErrorCode.HA_OFF)
