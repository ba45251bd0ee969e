"""Keeps the operations that use disks away from every node but the one with the guest's primary.

Anybody can move a configuration, and the volumes that it names may exist on the new node with older data.
``Rules.anywhere`` declares the kinds of operations that are exempt.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping

from kvorum.api.declaration import TaskLog
from kvorum.core import sections
from kvorum.core.errors import Failure, KvorumError
from kvorum.core.keep.permit import NOTHING, Permit
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import local_disks
from kvorum.guests.model.gate import Kind, Operation, Participant
from kvorum.guests.model.gate.kinds import Disks
from kvorum.guests.model.registry import path_on
from kvorum.replication.copies import off_nodes
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.copies.recovery import Recoveries
from kvorum.replication.records import failover, primary
from kvorum.replication.records.config import FILE, changed, jobs_of
from kvorum.replication.records.contents import read_identity, read_shared_storages, uuid_of
from kvorum.replication.records.record import Failover
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.store import Edit, File, Store, edit_files

_GIVE_UP_DISKS = frozenset({Kind.DESTROY, Kind.RESTORE, Kind.MOVE_DISK, Kind.REASSIGN_DISK, Kind.TEMPLATE})


class PrimaryGuard(Participant):
    """Applies the record of copies in the gate."""

    def __init__(self, manager: GuestManager, keeper: CopyKeeper, recoveries: Recoveries) -> None:
        self._registry, self._store = manager.registry, manager.store
        self._keeper, self._recoveries = keeper, recoveries

    def check(self, operation: Operation) -> None:
        # A start may first promote a replica. During a failover, the guest's lock says more.
        refusal = "" if operation.kind is Kind.START else self._refusal(operation)
        if refusal and not failover.pending(self._store, operation.vmid):
            raise ReplicationError(refusal)

    async def before_start(self, operation: Operation, log: TaskLog) -> None:
        if (refusal := self._refusal(operation)) and not failover.pending(self._store, operation.vmid):
            await self._recoveries.use_at_start(operation, refusal, log)

    async def prepare(self, operation: Operation) -> None:
        vmid, store, kind = operation.vmid, self._store, operation.kind
        record = primary.stored(store, vmid)
        writes_primary = kind.rules.needs_primary and kind.rules.disks is not Disks.READ
        if writes_primary and record is not None and record.promotion and record.primary == store.node:
            await primary.update(store, vmid, lambda record: record.using(store.node), operation.who)
        if refusal := self._refusal(operation):
            raise ReplicationError(refusal).meaning(Failure.NEVER)
        if kind in _GIVE_UP_DISKS or operation.destroys:
            with contextlib.suppress(KvorumError):  # the disks then stay, and the operation says why
                await self._keeper.release(vmid)
        if kind is Kind.START:
            await off_nodes.forget(store, [store.node])
        if kind in (Kind.START, Kind.READ_DISKS):
            await self._keeper.tenures.note(vmid)
        if kind is Kind.MIGRATE and primary.node_of(store, vmid) in ("", store.node):
            await self._keeper.tenures.end(vmid)
            if record is not None:
                self._keeper.finisher.needs_recovery.set()  # the guest may stay
        if kind in (Kind.CREATE, Kind.RESTORE) and self._registry.owner(vmid) is None:
            await self._disown_copies(vmid, operation.who)
        config = self._away(vmid) if writes_primary or kind is Kind.CONFIGURE else None
        if config is not None and not self._local_volumes(config):
            await accept_disks(store, vmid, store.node, operation.who)  # there is nothing to lose

    async def commit_new_disks(
        self, operation: Operation, before: GuestConfig, after: GuestConfig, permit: Permit
    ) -> bool:
        if self._away(operation.vmid) is None:
            return False
        file = self._registry.file_of(before)
        await edit_files(
            self._store, lambda edit: _declare_primary(edit, file, after, permit), who=operation.who
        )
        return True

    def _away(self, vmid: int) -> GuestConfig | None:
        """Returns the configuration of a guest that is on this node without its primary."""
        if primary.node_of(self._store, vmid) in ("", self._store.node):
            return None
        try:
            return self._registry.config(vmid)
        except KvorumError:
            return None  # the operation reports that the configuration is elsewhere, or broken

    def _refusal(self, operation: Operation) -> str:
        vmid, store = operation.vmid, self._store
        if not (operation.kind.rules.needs_primary or operation.drives) or not (config := self._away(vmid)):
            return ""
        shared = read_shared_storages(store)
        keys = list(local_disks(config, shared)) if operation.kind.rules.needs_primary else []
        if not keys and _has_local_drive(operation.drives, shared):
            keys = self._local_volumes(config)
        return primary.absence(store, vmid, keys) if keys else ""

    def _local_volumes(self, config: GuestConfig) -> list[str]:
        """Returns the keys under which a configuration names local volumes of its own, attached or not."""
        shared = read_shared_storages(self._store)
        own = (ref for ref in volume_references(config) if ref.is_owned and not is_cloudinit(ref.disk))
        return sorted({ref.key for ref in own if ref.volume.storage not in shared})

    async def _disown_copies(self, vmid: int, who: str) -> None:
        """Protect the copies of a guest whose configuration was removed by hand, before its id is reused."""
        store = self._store

        def change(edit: Edit) -> None:
            inherited = {job.id for job in jobs_of(store, vmid) if not job.removing}
            for row in sections.parse(edit.text(FILE)):
                if row.id in inherited:
                    why = f"keeps the replica of a removed VM {vmid}; 'pvesr enable {row.id}' sets it aside"
                    settings = {"disable": "1", "comment": row.options.get("comment") or why}
                    edit.write(FILE, changed(edit.text(FILE), row.id, settings))
            primary.follow_jobs(edit, vmid, store.node, store.node)
            primary.disown(edit, vmid)

        if jobs_of(store, vmid) or store.read(primary.path(vmid)) is not None:
            await edit_files(store, change, who=who)


def _has_local_drive(drives: Mapping[str, str], shared: frozenset[str]) -> bool:
    disks = (Disk.parse(text) for text in drives.values())
    return any(
        ":" in disk.file and disk.file.partition(":")[0] not in shared and not disk.is_cdrom for disk in disks
    )


async def accept_disks(store: Store, vmid: int, node: str, who: str) -> None:
    """Take the administrator's word that the node with a guest's configuration has its newest disks too.

    Does nothing for another node. Raises ``KvorumError``.
    """

    def change(edit: Edit) -> None:
        file = edit.original(path_on(edit.store, node, vmid))
        if file and primary.node_of(store, vmid) not in ("", node) and not failover.pending(store, vmid):
            _declare_primary(edit, file, parse_config(vmid, file.text, file.path), NOTHING)

    await edit_files(store, change, who=who)


def _declare_primary(edit: Edit, file: File, config: GuestConfig, permit: Permit) -> None:
    """Replace the configuration ``file``, and promote the volumes that ``config`` names on its node.

    The old primary, which has the disks of ``file``, becomes a last state. So does each replica.
    """
    store, vmid, node, now = edit.store, config.vmid, file.path.split("/")[1], time.time()
    before = parse_config(vmid, file.text, file.path)
    volumes = {key: disk.file for key, disk in local_disks(before, read_shared_storages(store)).items()}
    job = next((job.id for job in jobs_of(store, vmid) if job.target == node), "")
    source = primary.node_of(store, vmid)
    record = Failover(
        vmid=vmid, job=job, source=source, target=node, at=now, lost_s=0.0,
        settled=True, volumes=volumes, guest=read_identity(store, config), uuid=uuid_of(before),
        lost_at=now, is_voluntary=store.membership.is_online(source),
    )  # fmt: skip
    move = primary.Move(node, config, {}, None, primary.Branch(), record if volumes else None, permit=permit)
    primary.promote(edit, file, move)
