"""Finds the gaps in HA's protection: what would go wrong at a node's failure or maintenance.

    for gap in Gaps(store, prospects).find():
        print(gap.sentence)

The status, the list of problems, the cluster's log and the warnings of commands all use this one list.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from enum import StrEnum

from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.findings import Finding
from kvorum.ha.model import sid_in, vmid_of
from kvorum.ha.outlook.admission import Cause, Outlook
from kvorum.ha.outlook.node_loss import Loss
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.settings.config import RESOURCES
from kvorum.ha.status import reports
from kvorum.notifications.selftest_ids import is_selftest
from kvorum.replication.records.freshness import Freshness, Neglect
from kvorum.replication.records.reports import SyncState
from kvorum.store import Store


class Kind(StrEnum):
    """What would go wrong. Each value is the start of the gap's sentence."""

    STAYS_OFF = "If {node} fails, {sid} can't start on another node."
    NO_ROOM = "If {node} fails, {sid} may not fit on another node."
    IMMOVABLE = "{sid} can't migrate, so it stays on {node} in a maintenance, and is stopped for a reboot."
    LEAVES_BEHIND = "If {node} fails, {sid} starts without a part of its configuration."
    MAJORITY = "If {node} fails, HA can't start guests, because the other nodes have no majority."


@dataclass(frozen=True, slots=True)
class Gap(Finding):
    """A finding with what it leads to. Equal gaps have the same kind, subject and code, in any wording."""

    message: str = field(default="", compare=False)
    _: KW_ONLY
    kind: Kind
    sid: str = ""
    """Empty if the gap is about a node."""
    node: str = field(compare=False)
    is_started: bool = field(default=True, compare=False)
    """Whether HA is to keep the guest running."""
    origin: Finding = field(default_factory=Finding, compare=False)
    """The finding that ``message`` quotes, after ``Gaps.explained``."""

    @property
    def vmid(self) -> int:
        """The guest's id, or 0."""
        return vmid_of(self.sid) if self.sid else 0

    @property
    def warning(self) -> CodedWarning:
        """The sentence with its code, for the answer to the change that has opened the gap."""
        vmid, node, reason = self.vmid, self.node, self.message
        why, subject = str(self.origin.code or self.code), self.origin.subject
        causes = {
            Kind.STAYS_OFF: ErrorCode.HA_STAYS_OFF.cause(
                vmid=vmid, node=node, reason=reason, why=why, subject=subject
            ),
            Kind.NO_ROOM: ErrorCode.HA_NO_ROOM.cause(
                vmid=vmid, node=node, reason=reason, why=why, subject=subject
            ),
            Kind.IMMOVABLE: ErrorCode.HA_IMMOVABLE.cause(vmid=vmid, reason=reason, why=why, subject=subject),
            Kind.LEAVES_BEHIND: ErrorCode.HA_LEAVES_BEHIND.cause(
                vmid=vmid, node=node, reason=reason, why=why, subject=subject
            ),
            Kind.MAJORITY: ErrorCode.HA_NO_MAJORITY.cause(node=node, reason=reason),
        }
        return CodedWarning(self.sentence, causes[self.kind])

    @property
    def sentence(self) -> str:
        """Says what would go wrong, and why."""
        return f"{self.kind.format(node=self.node, sid=self.sid)} {self.message}"


class Gaps:
    """Derives the gaps from HA's predictions."""

    def __init__(self, store: Store, prospects: Prospects) -> None:
        self._store, self._prospects = store, prospects

    def find(self) -> list[Gap]:
        """Returns all gaps. There are none while HA is not used. Raises the errors of ``read_status``."""
        if not self.is_used():
            return []
        prospects = self._prospects
        gaps = [gap for outlook in prospects.outlooks() for gap in self._of_guests(outlook)]
        gaps = [gap for gap in gaps if not is_selftest(self._store, gap.sid)]
        losses = prospects.losses(prospects.situation(), prospects.shape(), with_stopped=False)
        online = self._store.membership.online
        return gaps + [gap for loss in losses if loss.node in online and (gap := _of_node(loss))]

    def of_guest(self, vmid: int) -> list[Gap]:
        """Returns the gaps of one guest, including what a failover would leave behind."""
        sid, gaps = sid_in(self._store.guests(), vmid), list[Gap]()
        for outlook in (
            self._prospects.outlooks() if self.is_used() and not is_selftest(self._store, vmid) else ()
        ):
            gaps += [gap for gap in self._of_guests(outlook) if gap.vmid == vmid]
            for reason in (
                self._prospects.left_behind(sid, outlook.moves[sid]) if sid in outlook.moves else ()
            ):
                # The sentence may name the target, which is no part of the cause.
                cause = reason.replace(f"'{outlook.moves[sid]}'", "").replace(f"'{outlook.node}'", "")
                gaps.append(Gap(cause, reason, kind=Kind.LEAVES_BEHIND, sid=sid, node=outlook.node))
        return gaps

    def of(self, vmids: Sequence[int]) -> list[Gap]:
        """Returns the gaps of these guests. Without any, returns all gaps."""
        return [gap for vmid in vmids for gap in self.of_guest(vmid)] if vmids else self.find()

    def explained(self, gap: Gap) -> Gap:
        """Returns a gap with its ``origin``, by which a client translates the reason."""
        return replace(gap, origin=self._prospects.quoted(gap.sid, gap.message)) if gap.sid else gap

    def is_used(self) -> bool:
        """Returns whether HA could move a guest. On a single node, it only restarts guests."""
        store, file = self._store, self._store.read(RESOURCES)
        return bool(file and file.data and len(store.membership.nodes) > 1 and reports.lrm_reports(store))

    def _of_guests(self, outlook: Outlook) -> Iterator[Gap]:
        node = outlook.node
        is_passing = self._prospects.is_leaving(node)
        shortages = {} if is_passing else {**outlook.shortages, **outlook.left_behind}
        for sid, found in shortages.items():
            if found.code is Cause.TOO_OLD and sid in outlook.left_behind:
                continue  # after each stop, this lasts until the replication run that follows
            kind = Kind.NO_ROOM if found.code is Cause.MEMORY else Kind.STAYS_OFF
            is_started = sid in outlook.shortages
            yield Gap(found.code, found.message, kind=kind, sid=sid, node=node, is_started=is_started)
        for sid, reason in outlook.immovable.items():
            yield Gap("", reason, kind=Kind.IMMOVABLE, sid=sid, node=node)
        for sid, target in outlook.moves.items():
            if not self._prospects.accepts_no_loss(sid):
                continue
            replica = self._prospects.replica_on(vmid_of(sid), target)
            if replica is not None and _is_leaving_sync(replica):
                reason = (
                    f"Job {replica.job} is disabled, so its replica leaves sync, and the guest accepts no "
                    "loss. Enable the job, or allow a loss with max_replica_age."
                )
                yield Gap(Cause.TOO_OLD, reason, kind=Kind.STAYS_OFF, sid=sid, node=node)


def _is_leaving_sync(replica: Freshness) -> bool:
    """Returns whether a job was just disabled, so that its replica leaves sync in a moment."""
    is_in_sync = replica.sync is not None and replica.sync.state is SyncState.IN_SYNC
    return is_in_sync and replica.neglect is Neglect.DISABLED


def _of_node(loss: Loss) -> Gap | None:
    stay_off = any(guest.cause in ("quorum", "agents") for guest in loss.guests)
    if not (loss.resets or loss.pauses or stay_off):
        return None
    sentences = ["Too few of them run HA's services."] if loss.quorate else []
    for node, guests, _ in loss.resets:
        running = f", with its guests {', '.join(map(str, guests))}" if guests else ""
        sentences.append(f"{node} is reset by its watchdog{running}.")
    sentences += [f"{pause.node} pauses its HA guests." for pause in loss.pauses]
    return Gap(loss.node, " ".join(sentences) or "Its guests stay off.", kind=Kind.MAJORITY, node=loss.node)
