"""Turns a gap in a guest's protection into a warning once it has lasted a day."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping

from kvorum.api.declaration import ROOT
from kvorum.cluster.status.current import stored_shape
from kvorum.core.problems import Case, Object, Problem, ProblemType, Severity, View
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.guests.model.registry import owners
from kvorum.monitoring.verdict import gap_record
from kvorum.monitoring.verdict.codes import Level
from kvorum.monitoring.verdict.gap_record import FILE
from kvorum.monitoring.verdict.verdict import Verdict, worst
from kvorum.monitoring.verdict.verdict_reader import Verdicts
from kvorum.store import Edit, Store, absences, edit_files

CHECK = "protection-gaps"
EVERY_S = 60 * TICK_S

PROTECTION_GAP = ProblemType(
    "protection-gap",
    Severity.WARNING,
    values="vmid cause",
    message="{guest} has had a gap in its protection against a node's failure for over a day.",
    remedy="'pvecm protection {vmid}' shows the gap and its remedy. If the {noun} needs no HA, run "
    "'pvecm needs {vmid} --ha 0'.",
    page_remedy="Protect it, or mark what it does not need in its summary.",
    button="protect",
    view=View(guest="summary", datacenter="coverage"),
    cases={
        "backup": Case(
            message="{guest} has had a gap in its backups for over a day.",
            remedy="'pvecm protection {vmid}' shows the gap and its remedy. If the {noun} needs no backup, "
            "run 'pvecm needs {vmid} --backup 0'.",
            page_message="{guest} has had a gap in its backups for over a day.",
        ),
    },
    manual="protect.md",
    note="If a guest has both gaps, only that in its backups is listed.",
)


class Gaps:
    """Watches the guests of this node."""

    def __init__(self, store: Store, verdicts: Verdicts) -> None:
        self._store, self._verdicts = store, verdicts
        self._is_first_step = True
        self.reconciler = Reconciler("gaps in the protection", self._step, every_s=EVERY_S)

    async def _step(self) -> None:
        # At the daemon's start, the other nodes have not said yet which replicas and backups they have.
        if not self._is_first_step and self._store.membership.quorate:
            await self.record()
        self._is_first_step = False

    async def record(self) -> None:
        """Note the gaps that have begun or ended. Raises ``KvorumError``."""
        verdicts, now = self._judged(self._local()), time.time()

        def change(edit: Edit) -> None:
            before = gap_record.parse(edit.text(FILE))
            levels = {vmid: _levels(verdicts[vmid]) for vmid in verdicts.keys() & self._local()}
            if (after := gap_record.noted(before, levels, now)) != before:
                edit.update(FILE, gap_record.render(after))

        await edit_files(self._store, change, who=ROOT)

    async def problems(self) -> list[Problem]:
        """Returns a warning for each guest that still has a gap from a day ago."""
        record, now = gap_record.parse(Edit(self._store).text(FILE)), time.time()
        old = {vmid: parts for vmid in record if (parts := gap_record.lasting(record, vmid, now))}
        found = []
        for vmid, verdict in self._judged(old.keys() & self._local() if old else ()).items():
            parts = {part for part in old[vmid] if _levels(verdict).get(part) is Level.GAP}
            if parts := parts - self._given_up():
                noun, cause = verdict.type.noun, "backup" if "backup" in parts else None
                guest = verdict.type.label(vmid)
                found.append(
                    PROTECTION_GAP.at(Object.guest(vmid), vmid=vmid, guest=guest, noun=noun, cause=cause)
                )
        return found

    def _given_up(self) -> set[str]:
        """Whoever lets one of two nodes sleep has been told that there is no automatic failover."""
        has_sleeping_peer = len(self._store.membership.nodes) == 2 and absences.sleepers(self._store)
        return {"ha"} if has_sleeping_peer else set()

    def _local(self) -> set[int]:
        return {vmid for vmid, node in owners(self._store.guests()).items() if node == self._store.node}

    def _judged(self, vmids: Collection[int]) -> Mapping[int, Verdict]:
        return self._verdicts.of(vmids, stored_shape(self._store)[0]) if vmids else {}


def _levels(verdict: Verdict) -> dict[str, Level]:
    return {"backup": worst(verdict.backup), "replica": worst(verdict.replica), "ha": worst(verdict.ha)}
