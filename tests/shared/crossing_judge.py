"""Judges what happened in a crossing walk (``crossing_walk.py``). Does no I/O.

Each check returns or collects findings, which are sentences. No check depends on how fast the machine is.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from counting_guest import SLOTS, Report, Sighting
from crossing_plan import GUESTS, SYNCHRONOUS, Guest, label

ANYWHERE = "another node"
ROUNDING_S = 1.0
"""The API states times in whole seconds."""
_WITH_CHOICE = [guest.vmid for guest in GUESTS if len(guest.targets) > 1]


@dataclass
class _History:
    """What the judge knows about one guest."""

    first_seen: dict[int, Sighting] = field(default_factory=dict)
    """The first sighting of each QEMU."""
    successors: dict[int, Sighting] = field(default_factory=dict)
    """Maps a QEMU to the first sighting of a QEMU that ran later."""
    boots: list[int] = field(default_factory=list)
    acknowledged: list[tuple[int, float]] = field(default_factory=list)
    """Rising numbers, each with a time by which the guest had flushed it."""
    safe_until: float = math.inf
    """No write may be lost that was acknowledged before this time."""


class Judge:
    """Checks that no guest runs twice, and that a guest loses only writes that were said to be at risk."""

    def __init__(self) -> None:
        self.findings: list[str] = []
        self.latest: dict[int, Sighting] = {}
        self.may_get_errors: set[int] = set()
        """The containers on a full storage, where a VM is paused instead, and the guests on a dying disk."""
        self._histories: dict[int, _History] = {}
        self._mounts: dict[tuple[int, str], set[str]] = {}
        """For each mount of a shared volume, the other nodes that have had it since the last look."""

    def find(self, *findings: str) -> None:
        """Record findings. Each counts once."""
        self.findings += [finding for finding in dict.fromkeys(findings) if finding not in self.findings]

    def put_at_risk(self, vmid: int, since: float) -> None:
        """Allow the guest to lose the writes that were acknowledged after the time ``since``."""
        history = self._history(vmid)
        history.safe_until = min(history.safe_until, since)

    def end_risks(self) -> None:
        """Allow no more losses or errors."""
        self.may_get_errors.clear()
        for history in self._histories.values():
            history.safe_until = math.inf

    def see(self, sighting: Sighting) -> str:
        """Judge a sighting. Returns a sentence if it shows a new QEMU or a new boot."""
        vmid, report, history = sighting.vmid, sighting.report, self._history(sighting.vmid)
        news = "" if sighting.process in history.first_seen else f"{label(vmid)} runs on {sighting.node}"
        self._check_once(history, sighting)
        if sighting.process not in history.successors:
            self.latest[vmid] = sighting
        if report is None or report.boot in history.boots[:-1]:
            return news
        if report.boot not in history.boots:
            history.boots.append(report.boot)
            news = self._check_boot(history, sighting, report)
        if not history.acknowledged or report.flushed > history.acknowledged[-1][0]:
            history.acknowledged.append((report.flushed, sighting.answered))
        if report.damaged:
            self.find(f"{label(vmid)} found a wrong number in the slot for {report.damaged}: a write is lost")
        if report.errors and vmid not in self.may_get_errors:
            self.find(f"{label(vmid)} got an error from a disk")
        return news

    def see_mount(self, vmid: int, node: str, is_mounted: bool) -> None:
        """Judge a look at a shared volume. No node may have it mounted both before and after another one."""
        between = self._mounts.pop((vmid, node), set())
        if not is_mounted:
            return
        if between:
            self.find(f"the volume of {label(vmid)} is mounted on {' and '.join(sorted({node, *between}))}")
        for (owner, _), others in self._mounts.items():
            if owner == vmid:
                others.add(node)
        self._mounts[vmid, node] = set()

    def boots(self, vmid: int) -> int:
        """Returns how often the guest was seen to boot."""
        return len(self._history(vmid).boots)

    def flushed(self, vmid: int) -> int:
        """Returns the highest number that the guest is known to have on its disks."""
        acknowledged = self._history(vmid).acknowledged
        return acknowledged[-1][0] if acknowledged else 0

    def flushed_by(self, vmid: int, moment: float) -> int:
        """Returns the highest number that the guest had flushed at a time, and has not lost since."""
        return max((number for number, at in self._history(vmid).acknowledged if at < moment), default=0)

    def counts_on(self, vmid: int, since: float) -> str:
        """Returns the node on which a guest was last seen counting, or "" if that was before ``since``."""
        latest = self.latest.get(vmid)
        return latest.node if latest and latest.report and latest.asked >= since else ""

    def nodes_since(self, vmid: int, since: float) -> list[str]:
        """Returns the nodes on which a QEMU has begun to run the guest since a time, in order."""
        return [first.node for first in self._history(vmid).first_seen.values() if first.asked >= since]

    def _history(self, vmid: int) -> _History:
        return self._histories.setdefault(vmid, _History())

    def _check_once(self, history: _History, sighting: Sighting) -> None:
        """A guest runs twice if one QEMU runs it both before and after another QEMU."""
        successor = history.successors.get(sighting.process)
        if successor is not None and successor.answered < sighting.asked:
            nodes = " and ".join(sorted((sighting.node, successor.node)))
            self.find(f"{label(sighting.vmid)} runs twice: on {nodes}")
        history.first_seen.setdefault(sighting.process, sighting)
        for process, first in history.first_seen.items():
            if process != sighting.process and first.answered < sighting.asked:
                history.successors.setdefault(process, sighting)

    def _check_boot(self, history: _History, sighting: Sighting, report: Report) -> str:
        found, before = min(report.found), self.flushed(sighting.vmid)
        news = f"{label(sighting.vmid)} booted on {sighting.node} with {found}, after it had flushed {before}"
        if not is_one_instant(report.found):
            self.find(f"{news}; its disks are from different instants: {report.found}")
        lost_since = next((at for number, at in history.acknowledged if number > found), math.inf)
        if lost_since < history.safe_until == math.inf:
            self.find(f"{news}; no write was at risk")
        elif lost_since < history.safe_until:
            excess_s = history.safe_until - lost_since
            self.find(f"{news}; the loss reaches {excess_s:.1f} s further back than was stated")
        history.acknowledged = [(number, at) for number, at in history.acknowledged if number <= found]
        return news


def is_one_instant(highest: Sequence[int]) -> bool:
    """Returns whether the disks' highest numbers fit together. The guest writes to its first disk first."""
    return list(highest) == sorted(highest, reverse=True) and highest[0] - highest[-1] <= 1


def judge_backup(name: str, rings: Sequence[Sequence[int]], at_least: int) -> list[str]:
    """Judges the disks of a restored backup. The guest had flushed ``at_least`` before the backup began."""
    highest = [max(ring) for ring in rings]
    findings = []
    for disk, (ring, last) in enumerate(zip(rings, highest, strict=True)):
        numbers = range(max(1, last - SLOTS + 1), last + 1)
        if missing := [number for number in numbers if ring[number % SLOTS] != number]:
            findings.append(f"disk {disk} of {name} lacks the numbers {missing}")
    if not is_one_instant(highest):
        findings.append(f"the disks of {name} are from different instants: {highest}")
    if min(highest) < at_least:
        findings.append(f"{name} ends with {min(highest)}, but the guest had flushed {at_least}")
    return findings


@dataclass(frozen=True, slots=True)
class Promise:
    """What the outlook has said about a fault."""

    starts: Mapping[int, str] = field(default_factory=dict)
    """Maps each guest that goes to another node to that node, or to ``ANYWHERE``."""
    stays: Collection[int] = ()
    """The guests that wait for their node."""
    undisturbed: Collection[int] = ()
    """The guests that the fault does not concern."""
    resets: Collection[str] = ()
    """The other nodes that their watchdogs reset."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """What happened while a fault lasted."""

    starts: Mapping[int, str] = field(default_factory=dict)
    """Maps each guest that went to another node to the first such node."""
    booted: Collection[int] = ()
    resets: Collection[str] = ()


def promise_of_crash(
    outlook: Mapping[str, Any], moving: Collection[int], changing: Collection[int]
) -> Promise:
    """Returns what a node's outlook promises for a power cut or a partition.

    The outlook describes the present, so it can't bind HA where something changes before the fault. The
    guests in ``moving`` may move, which also changes the nodes' load. The guests in ``changing`` may get a
    better replica, or their first usable one, and then load another node, even while they are stopped.
    """
    fates = {fate["vmid"]: fate for fate in outlook["guests"] if fate["vmid"] not in moving}
    is_exact = not moving and not any(
        fate["vmid"] in changing
        and (fate["vmid"] in (*_WITH_CHOICE, SYNCHRONOUS.vmid) or fate.get("cause") == "replica")
        for fate in (*fates.values(), *outlook["stopped"])
    )
    starts = {
        vmid: fate["target"] if is_exact else ANYWHERE for vmid, fate in fates.items() if "target" in fate
    }
    stays = [
        vmid
        for vmid, fate in fates.items()
        if vmid not in starts and (vmid not in changing or fate["cause"] in ("unmanaged", "quorum"))
    ]
    stays += [fate["vmid"] for fate in outlook["stopped"] if fate["vmid"] not in moving]
    return Promise(starts, stays, resets=[reset["node"] for reset in outlook["resets"]])


def promise_of_shutdown(outlook: Mapping[str, Any], kind: str, moving: Collection[int]) -> Promise:
    """Returns what a node's outlook promises for a ``reboot`` or a ``poweroff``. Neither may reset a node."""
    course = outlook["reboot" if kind == "reboot" else "shutdown"]
    starts, stays = {}, [fate["vmid"] for fate in outlook["stopped"] if fate["vmid"] not in moving]
    for fate in (fate for fate in outlook["guests"] if fate["vmid"] not in moving):
        if course == "wait" or fate.get("cause") == "unmanaged":
            stays.append(fate["vmid"])
        elif course == "move" and "immovable" in fate:
            stays += [fate["vmid"]] * (kind == "reboot")
        elif course == "recover" and (kind == "reboot" or "neglect" in fate.get("replica", {})):
            continue  # the node may be back first, or the guest may get no last run
        elif "target" in fate:
            starts[fate["vmid"]] = ANYWHERE  # the last runs decide
    return Promise(starts, stays)


def broken_promises(promise: Promise, outcome: Outcome) -> list[str]:
    """Returns the differences between the outlook and what happened."""
    findings = []
    for vmid, node in promise.starts.items():
        if vmid not in outcome.starts:
            findings.append(f"the outlook said that {label(vmid)} starts on {node}, but it stayed off")
        elif node not in (ANYWHERE, outcome.starts[vmid]):
            findings.append(
                f"the outlook said that {label(vmid)} starts on {node}, not {outcome.starts[vmid]}"
            )
    findings += [
        f"the outlook said that {label(vmid)} waits for its node, but it started on {outcome.starts[vmid]}"
        for vmid in promise.stays
        if vmid in outcome.starts
    ]
    findings += [
        f"{label(vmid)} was restarted, although the fault did not concern it"
        for vmid in promise.undisturbed
        if vmid in outcome.booted
    ]
    if sorted(promise.resets) != sorted(outcome.resets):
        findings.append(
            f"the outlook named the resets {sorted(promise.resets)}, not {sorted(outcome.resets)}"
        )
    return findings


def lost_copies(
    guest: Guest,
    before: Sequence[Mapping[str, Any]],
    after: Sequence[Mapping[str, Any]],
    *,
    released: Collection[str] = (),
    hosts: Collection[str] = (),
    in_disks: Collection[int] = (),
) -> list[str]:
    """Judges two lists of a guest's copies.

    ``released`` has the jobs that the walk has deleted, and the copies that it has started the guest from.
    ``hosts`` has the nodes that the guest has been on, where a job's replica may have become the primary.
    ``in_disks`` has the times of the restore points in the guest's own disks. Their job counts them too.
    """
    findings = []
    for row in before:
        node = row["node"]
        if row["copy"] in released or any((e["node"], e["copy"]) == (node, row["copy"]) for e in after):
            continue
        if row.get("remark") in ("spare", "in-sync"):  # the primary has all its writes
            continue
        # A job that is created again continues its replica, and a failed node's restore points join it.
        joins = row["origin"] == "failover" and row["kind"] == "restore-point"
        if joins or row["origin"] in ("job", "former-job"):
            origins = {"job", "former-job"} if row["origin"] == "job" else {"job"}
            later = [
                e for e in after if e["node"] == node and e["origin"] in origins and e["time"] >= row["time"]
            ]
            is_extra = "kept until the next run" in row.get("note", "") or row.get("remark") == "ahead"
            kept_for = 1 if is_extra else guest.points
            is_used = row["origin"] == "job" and (row["job"] in released or node in hosts)
            newer = sum(e["job"] == row["job"] for e in later)
            newer += sum(at > row["time"] for at in in_disks) if newer else 0
            if is_used or newer >= kept_for:
                continue
        findings.append(f"{label(guest.vmid)} has lost the {row['kind']} {row['copy']} on {node}, unasked")
    return findings


def renamed_disks(vmid: int, before: Mapping[str, str], after: Mapping[str, str]) -> list[str]:
    """Judges a guest's volumes by disk key. The extension may change, since a raw disk's replica is qcow2.

    A disk that has been moved to another storage may return to the storage of its replica.
    """
    return [
        f"{key} of {label(vmid)} was '{volume}', and is now '{after.get(key, '')}'"
        for key, volume in before.items()
        if volume.rsplit(".", 1)[0] != after.get(key, "").rsplit(".", 1)[0]
        and not (volume.startswith("local:") and after.get(key, "").startswith("thin:"))
        and not (volume.startswith("thin:") and after.get(key, "").startswith("local:"))
    ]
