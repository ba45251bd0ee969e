"""Keeps the cluster's lasting history of lost nodes and failovers, also where HA is off.

The cluster log can't do this job: a node keeps only its last 50 entries there, and they vanish with the node.
So the history is a file in the store, with one JSON object on each line, oldest first.

Every node that sees a loss tries to record it. ``with_entries`` keeps only the first report.
"""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Collection, Iterable, Sequence
from functools import partial

import msgspec
from msgspec.structs import replace

from kvorum.core import clock
from kvorum.core.error_codes import Cause, cause_of
from kvorum.core.guest_types import named
from kvorum.core.reconciler import Reconciler
from kvorum.guests.model.registry import owners
from kvorum.guests.model.status.statistics import read_records
from kvorum.ha.fencing.departure import shutdown_record_path
from kvorum.store import Membership, Store, absences, rescue_marker
from kvorum.store.cluster_files import RemovedGuest
from kvorum.store.edits import Edit, edit_files

FILE = "failures.jsonl"
MAX_BYTES = 128 << 10
"""The size beyond which the oldest entries are dropped. It is enough for about 500 entries."""
GRACE_S = 5.0
"""A node that returns within this time is not recorded, because a restart of Corosync is no failure."""
WRITE_S = 1.0
"""Seconds for which entries are gathered, so that a failover of many guests causes few writes."""
LOST, CUT_OFF, BACK, HA = "lost", "cut-off", "back", "ha"
"""The kinds of entries."""
RESCUE = "cluster-rescued"
"""The code of the entry about a rescue. Its kind is ``HA``, whose text every release can show."""
_HA_PREFIX = "HA: "
_HA_LOST = re.compile(r"node \S+ is lost;")


class Entry(msgspec.Struct, frozen=True, omit_defaults=True):
    """One event in the history."""

    time: float
    """Unix seconds."""
    kind: str
    node: str = ""
    guests: tuple[int, ...] = ()
    """The guests that were running on the lost node, or those that HA's text is about."""
    witness: str = ""
    """For ``CUT_OFF``: the node that had no quorum, and so can't know which side has failed."""
    text: str = ""
    """For ``HA``: the manager's sentence."""
    lasts: bool = False
    """Whether the lost node has not returned yet."""
    cause: Cause | None = None
    """For ``HA``: the sentence as a code with values. A stored entry may lack it."""

    def sentence(self, containers: Collection[int]) -> str:
        """Returns the entry in English."""
        vmids = ", ".join(map(str, self.guests))
        are_vms = len(self.guests) > 1 and {*self.guests}.isdisjoint(containers)
        guests = f"VMs {vmids}" if are_vms else named(self.guests, containers)
        running = (
            f" {guests} {'were' if len(self.guests) > 1 else 'was'} running there." if self.guests else ""
        )
        return {
            LOST: f"Node {self.node} was lost.{running}",
            CUT_OFF: f"Node {self.witness} had no quorum, and no contact with {self.node}.{running}",
            BACK: f"Node {self.node} is back.",
        }.get(self.kind, self.text)


def parse(text: str) -> list[Entry]:
    """Returns the file's entries. Lines that can't be read are left out."""
    entries = []
    for line in text.split("\n"):
        with contextlib.suppress(msgspec.MsgspecError, UnicodeError):
            entries.append(msgspec.json.decode(line, type=Entry))
    return entries


def format_entries(entries: Sequence[Entry]) -> str:
    """Returns the file's text, with as many of the newest entries as fit."""
    lines, size = [], 0
    for entry in reversed(entries):
        line = msgspec.json.encode(entry) + b"\n"
        if (size := size + len(line)) > MAX_BYTES:
            break
        lines.append(line)
    return b"".join(reversed(lines)).decode()


def without_guest(text: str, guest: RemovedGuest) -> str:
    """Returns the file's text, in which no entry belongs to the guest any more."""
    entries = parse(text)
    kept = [replace(entry, guests=tuple(v for v in entry.guests if v != guest.vmid)) for entry in entries]
    return text if kept == entries else format_entries(kept)


def with_entries(
    history: Sequence[Entry], reports: Iterable[Entry], membership: Membership, now: float
) -> list[Entry]:
    """Returns the history with the reports that are new, and with the return of each lost node."""
    entries = list(history)
    for report in reports:
        if not _is_known(report, entries):
            entries.append(report)
    for index, entry in enumerate(list(entries)):
        is_back = membership.is_online(entry.node)
        if entry.lasts and (is_back or entry.node not in membership.nodes):
            entries[index] = replace(entry, lasts=False)
            if is_back:
                entries.append(Entry(max(now, entry.time), BACK, entry.node, entry.guests))
    return sorted(entries, key=lambda entry: entry.time)


def of_rescue(rescue: rescue_marker.Rescue | None) -> list[Entry]:
    """Returns the entry about the rescue that absent nodes have missed, if there is one."""
    if rescue is None or rescue.time == rescue_marker.UNKNOWN:
        return []
    nodes = ", ".join(rescue.absent)
    text = f"An administrator let the cluster continue without {nodes} (a rescue)."
    return [Entry(rescue.time, HA, text=text, cause=Cause(code=RESCUE, values={"nodes": nodes}))]


def _is_rescue(entry: Entry) -> bool:
    return entry.cause is not None and entry.cause["code"] == RESCUE


def _is_known(report: Entry, entries: Collection[Entry]) -> bool:
    if _is_rescue(report):  # some of its nodes may be back by now
        return any(_is_rescue(entry) and entry.time == report.time for entry in entries)
    if report.kind == HA:
        return report in entries
    recent = [entry for entry in entries if entry.lasts or entry.time >= report.time]
    # If the others have recorded the loss of the witness, they had quorum, and their view is the true one.
    return any(entry.node and entry.node in (report.node, report.witness) for entry in recent)


class FailureHistory:
    """Records what this node sees. Reports wait in memory while the node has no quorum."""

    def __init__(self, store: Store, grace_s: float = GRACE_S, write_s: float = WRITE_S) -> None:
        self._store, self._grace_s, self._write_s = store, grace_s, write_s
        self._absent: dict[str, tuple[float, Entry]] = {}
        """For each node that has just gone offline: when its grace ends, and the entry to record then."""
        self._reports: list[Entry] = []
        self._online = set[str]()
        self.watcher = Reconciler(
            "lost nodes", self._watch, on=[store.watch_membership, partial(rescue_marker.changes, store)]
        )
        self.writer = Reconciler("the history of failures", self._write, retry_s=write_s)

    def note_ha(self, line: str) -> None:
        """Record a line that HA's manager writes to the cluster log, with its cause if it has one."""
        text = line.removeprefix(_HA_PREFIX)
        if text != line and not _HA_LOST.match(text):  # ``watcher`` records the loss itself
            guests = tuple(int(vmid) for vmid in re.findall(r"\b(?:vm|ct):(\d+)", text))
            self._reports.append(Entry(time.time(), HA, guests=guests, text=text, cause=cause_of(line)))
            self.writer.wake()

    async def _watch(self) -> None:
        """Notice the nodes that have gone offline without an orderly shutdown."""
        store, membership = self._store, self._store.membership
        for node in self._online.intersection(membership.nodes).difference(membership.online, [store.node]):
            if store.read(shutdown_record_path(node)) is None and node not in absences.planned(store):
                entry = Entry(round(time.time(), 3), LOST, node, self._running_on(node), lasts=True)
                self._absent[node] = clock.now() + self._grace_s, entry
        self._online = set(membership.online)
        for node in self._online:
            self._absent.pop(node, None)
        self.writer.wake()

    async def _write(self) -> None:
        await clock.sleep(self._write_s)
        self._report_absent()
        if self._absent:
            self.writer.wake()
        if self._store.membership.quorate:  # otherwise ``watcher`` wakes us when quorum returns
            written = await edit_files(self._store, self._add_reports, who="root@pam")
            del self._reports[:written]

    def _report_absent(self) -> None:
        membership = self._store.membership
        for node, (due, entry) in sorted(self._absent.items()):
            if clock.now() >= due:
                del self._absent[node]
                if node in membership.nodes:
                    cut_off = replace(entry, kind=CUT_OFF, witness=self._store.node)
                    self._reports.append(entry if membership.quorate else cut_off)

    def _add_reports(self, edit: Edit) -> int:
        """Returns how many reports the edit covers."""
        history = parse(edit.text(FILE))
        reports = [*self._reports, *of_rescue(rescue_marker.pending(self._store))]
        entries = with_entries(history, reports, self._store.membership, round(time.time(), 3))
        if entries != history:
            edit.write(FILE, format_entries(entries))
        return len(self._reports)

    def _running_on(self, node: str) -> tuple[int, ...]:
        """Returns the guests that the node last reported as running, and that still belong to it."""
        records, nodes = read_records(self._store, node).get(node, ()), owners(self._store.guests())
        return tuple(sorted(r.vmid for r in records if r.status != "stopped" and nodes.get(r.vmid) == node))
