"""Reports each new gap in HA's protection: to the user whose call has made it, and in the cluster's log."""

from __future__ import annotations

import logging
import re
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from kvorum.api.declaration import Context
from kvorum.cluster.qdevice import vote
from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.memo import Memo
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.guests.model.registry import owners
from kvorum.ha.closing import cluster_closers
from kvorum.ha.outlook.admission import Cause
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.outlook.protection import Gap, Gaps
from kvorum.ha.settings.changes import read_file
from kvorum.ha.settings.config import RESOURCES
from kvorum.replication.records.freshness import Unusable
from kvorum.replication.records.reports import SyncState
from kvorum.store import File, Store

log = logging.getLogger(__name__)

LOOK_S = 5.0
"""The shortest pause between two looks. The log gets a gap at its second look, so brief gaps stay out."""
MANY_RESOURCES = 500
"""With more resources, a prediction takes too long to be made twice for each call."""
MAX_WARNINGS = 20


class GapWatch:
    """Implements the API's ``Observer``, and writes the gaps of this node and its guests to the log."""

    def __init__(self, store: Store, prospects: Prospects, warn: Callable[[str], None]) -> None:
        """``warn`` writes a warning to the cluster's log."""
        self._store, self._gaps, self._warn = store, Gaps(store, prospects), warn
        self._prospects = prospects
        self._vmids: Memo[File | None, frozenset[int]] = Memo(lambda file: managed_guests(store))
        self._compared_at = self._looked_at = -LOOK_S
        self._previous: set[Gap] | None = None
        """This node's gaps at the last look, or ``None`` before the first."""
        self._logged = set[Gap]()
        self.reconciler = Reconciler(  # gaps depend on published values that change at each tick
            "HA's protection",
            self._look,
            on=[store.on_files(RESOURCES), store.on_published(vote.KEY)],
            every_s=TICK_S,
            while_=self._managed,
        )

    def begin(self, context: Context, vmids: Sequence[int]) -> Callable[[], Sequence[str]]:
        """Note the gaps before a call. Returns a function that words the new gaps that the user may see.

        A call that names guests gets only their gaps. A guest that the call adds to HA is left out. Any
        other call gets none if a node fails or returns meanwhile, because that has caused them.
        """
        managed = self._managed()
        named = [vmid for vmid in vmids if vmid in managed]
        is_early = len(managed) > MANY_RESOURCES and time.monotonic() < self._compared_at + LOOK_S
        if not managed or (vmids and not named) or is_early or not self._gaps.is_used():
            return list
        self._compared_at = time.monotonic()
        if (before := self._find(named)) is None:
            return list

        is_passing = self._passing(named)
        members = self._store.membership

        def compare() -> list[str]:
            now = self._store.membership
            staying = set(members.nodes) & set(now.nodes)  # the call itself may add or remove a node
            is_disturbed = any(members.is_online(node) != now.is_online(node) for node in staying)
            if cluster_closers(self._store) or (is_disturbed and not vmids):
                return []
            known = set(before)
            gaps = [gap for gap in self._find(named) or () if gap not in known and not is_passing(gap)]
            if vmids and len(members.online) == 1:  # the absent nodes are the cause, and have their own entry
                gaps = [gap for gap in gaps if gap.code != Cause.ALONE]
            old = (gap for gap in gaps if not gap.vmid or gap.vmid in managed)
            return warnings_for(context, old, self._gaps.explained)

        return compare

    def _passing(self, vmids: Sequence[int]) -> Callable[[Gap], bool]:
        """Returns the test for the gaps that end by themselves after the call that begins now."""
        owners_before, replicas = owners(self._store.guests()), self._prospects.replicas

        def has_state(vmid: int, state: SyncState) -> bool:
            return any(each.sync and each.sync.state is state and not each.neglect for each in replicas(vmid))

        stopped = {vmid for vmid in vmids if has_state(vmid, SyncState.STOPPED)}

        def is_passing(gap: Gap) -> bool:
            if gap.code == Cause.TOO_OLD:  # a VM comes into sync a moment after its start
                return gap.vmid in stopped and has_state(gap.vmid, SyncState.CATCHING_UP)
            # After a migration to a job's target, the old node announces its replica a moment later.
            old_node = owners_before.get(gap.vmid, gap.node)
            if (
                gap.code != Cause.REPLICA
                or old_node == gap.node
                or not self._store.membership.is_online(old_node)
            ):
                return False
            return any(
                replica.node in (old_node, gap.node)
                and replica.unusable is Unusable.NO_POINT
                and not replica.neglect
                for replica in replicas(gap.vmid)
            )

        return is_passing

    async def _look(self) -> float | None:
        """Log the gaps that have appeared since HA has had resources."""
        if not self._managed():
            self._previous = None
            return None
        if self._previous is not None and (early_s := self._looked_at + LOOK_S - clock.now()) > 0:
            return early_s
        self._looked_at = clock.now()
        if (gaps := self._find(())) is not None:
            present = {gap for gap in gaps if gap.node == self._store.node}
            if self._previous is None:
                self._logged = self._previous = present
            for gap in gaps:
                if gap in self._previous and gap not in self._logged:
                    self._warn(gap.sentence)
            self._logged, self._previous = present & self._previous, present
        return LOOK_S if self._previous != self._logged else None

    def _managed(self) -> frozenset[int]:
        return self._vmids.of(self._store.read(RESOURCES))

    def _find(self, vmids: Sequence[int]) -> list[Gap] | None:
        """Returns the gaps of these guests, or all gaps. Returns ``None`` if that is not possible."""
        try:
            return self._gaps.of(vmids)
        except KvorumError:
            return None  # the status and the list of problems report this error
        except Exception:
            log.exception("can't predict what a failure would do")  # the call may be the one that mends it
            return None


def warnings_for(
    context: Context, gaps: Iterable[Gap], explain: Callable[[Gap], Gap] = lambda gap: gap
) -> list[str]:
    """Returns the warnings about those gaps that the caller may see."""

    def may_see(vmid: int | str) -> bool:
        return context.allowed(f"/vms/{vmid}", "VM.Audit") if vmid else context.allowed("/", "Sys.Audit")

    def sentence(gap: Gap) -> str:
        """The reason may describe another guest, with which a rule keeps this one together."""
        if all(map(may_see, re.findall(r"\b(?:vm|ct):(\d+)", gap.message))):
            return explain(gap).warning
        return replace(gap, code="", message="The cause is another guest.").warning

    seen = [gap for gap in gaps if may_see(gap.vmid)]
    warnings = [sentence(gap) for gap in seen[:MAX_WARNINGS]]
    if len(seen) > MAX_WARNINGS:
        warnings.append(f"'ha-manager status' has {len(seen) - MAX_WARNINGS} more warnings.")
    return warnings


def managed_guests(store: Store) -> frozenset[int]:
    """Returns the ids of HA's guests."""
    sections = read_file(store, RESOURCES).file.sections
    return frozenset(int(each.id) for each in sections if each.id.isascii() and each.id.isdigit())
