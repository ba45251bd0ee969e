"""Finds the copies of a guest's disks, on this node and in the whole cluster.

survey = await inventory.survey(vmid)
if doubt := survey.doubt():
    ...  # a copy of this guest may be its last one, so nothing may remove it unasked
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterable, Mapping

import msgspec

from kvorum.api.declaration import Peers
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.reconciler import Reconciler
from kvorum.guests.lifecycle.disk_failures import DiskFailures
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import disk_ids
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.configs import parse_config
from kvorum.replication.copies import off_nodes
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.survey import DISKS, Holding, KeptCopy, Survey
from kvorum.replication.records import contents, failover, primary
from kvorum.replication.records.config import jobs, jobs_of
from kvorum.replication.records.index import LastState
from kvorum.replication.records.record import Record, Sync
from kvorum.replication.records.replica import Point, Replica, same_guest, sealed, space
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import StorageError, Storages, identities
from kvorum.storage.model import Stamp
from kvorum.storage.renames import stamp_of

ANSWER_S, FAILED_ANSWER_S = 10.0, 3.0
SURVEYS_AT_ONCE = 8


class Inventory:
    """Knows which copies exist."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        peers: Peers,
        receiver: Receiver,
        last_states: LastStates,
        failures: DiskFailures,
    ) -> None:
        self._failures = failures
        self._manager, self._store, self._storages = manager, manager.store, storages
        self._receiver, self._replicas = receiver, receiver.replicas
        self._peers, self._last_states = peers, last_states
        self._left_at: dict[str, float] = {}
        """When each offline node left the cluster, if this daemon saw it."""
        self._online = set[str]()
        self.reconciler = Reconciler("departures", self._note_departures, on=[self._store.watch_membership])

    async def _note_departures(self) -> None:
        membership = self._store.membership
        online = set(membership.online) if membership.quorate else set()
        left_at = self._left_at | dict.fromkeys(self._online - online, time.time())
        # Without quorum, the others may be online.
        self._left_at = {node: at for node, at in left_at.items() if online and node not in online}
        self._online = online

    def last_seen(self, node: str) -> float:
        """Returns when a node left the cluster, or the present if it is online or that time is unknown."""
        return self._left_at.get(node, time.time())

    async def survey(self, vmid: int) -> Survey:
        """Ask all online nodes what they have of a guest. Raises ``KvorumError`` for a broken guest."""
        store, config = self._store, self.config(vmid)
        membership = store.membership
        others = sorted(set(membership.online) - {store.node})
        answers = await asyncio.gather(*(self._ask(node, vmid) for node in others))
        holdings = {node: answer for node, answer in zip(others, answers, strict=True) if answer is not None}
        holdings[store.node] = await self.holding(vmid)
        owner = self._manager.registry.owner(vmid) or ""
        return Survey(
            vmid, owner, self._local_disks(config).keys(), jobs_of(store, vmid), holdings,
            set(membership.nodes) - set(membership.online), set(others) - holdings.keys(),
            off_nodes.may_run(store, vmid), primary.node_of(store, vmid) or _only_copy(owner, holdings),
            time.time(), self._manager.type_of(vmid), (primary.stored(store, vmid) or Record("")).ancestry,
            not membership.quorate,
        )  # fmt: skip

    async def summaries(self, vmids: Iterable[int]) -> list[str]:
        """Returns the ``Survey.summary`` of each guest, or why it has none."""
        turns = asyncio.Semaphore(SURVEYS_AT_ONCE)

        async def summary(vmid: int) -> str:
            try:
                async with asyncio.timeout(2 * ANSWER_S), turns:
                    return (await self.survey(vmid)).summary()
            except (KvorumError, TimeoutError):
                type = self._manager.type_of(vmid)
                return f"{type.label(vmid)}: its replicas are unknown; see '{type.timeline(vmid)}'"

        return await asyncio.gather(*map(summary, sorted(vmids)))

    async def doubt(self, vmid: int) -> str:
        """Returns why a copy of a guest may be its last one, or "" if it is safe to remove."""
        try:
            return (await self.survey(vmid)).doubt()
        except KvorumError as error:
            return f"it is unknown whether {self._manager.label(vmid)} has its disks ({error})"

    def config(self, vmid: int) -> GuestConfig | None:
        """Returns a guest's configuration, whichever node has it. Raises ``KvorumError`` if it is broken."""
        file = self._manager.registry.find_file(vmid)
        return parse_config(vmid, file.text, file.path) if file is not None else None

    async def holding(self, vmid: int) -> Holding:
        """Returns what this node has of a guest. A disk on a storage that fails counts as missing."""
        if (failure := self._failures.of(vmid)) is None:
            return await self._holding(vmid)
        found = Holding(epoch=primary.epoch_of(self._store, vmid))
        with contextlib.suppress(KvorumError, OSError):  # a failover needs an answer without the storage
            async with asyncio.timeout(FAILED_ANSWER_S):
                found = found if failure.hangs else await self._holding(vmid)
        runs = self._manager.running(vmid) is not None and vmid not in self._manager.stuck
        is_busy = self._failures.may_start(vmid)
        return msgspec.structs.replace(found, runs=runs, is_busy=is_busy, failure=failure.error.reason)

    async def _holding(self, vmid: int) -> Holding:
        node, config, epoch = self._store.node, self.config(vmid), primary.epoch_of(self._store, vmid)
        disks, found = self._local_disks(config), await self._last_states.with_vanished(vmid)
        states = [state for state, _ in found]
        replicas = await asyncio.to_thread(self._replicas.of, vmid)
        replicas = [each for each in replicas if not primary.is_promoted(self._store, each)]
        needs = None
        if config is not None:
            ids = disk_ids.read(self._store, vmid)
            needs = contents.Needs(
                contents.read_identity(self._store, config), disks, contents.uuid_of(config), ids
            )
        copies = [copy for replica in replicas for copy in self._points(replica, needs)]
        for state, gone in found:
            copy = _last_state_copy(state, node, needs, gone)
            copy = msgspec.structs.replace(copy, is_spare=self._last_states.is_spare(state))
            if identities.is_earlier(self._store, vmid, state.identity, state.at):
                copy = msgspec.structs.replace(copy, is_foreign=True)
            copies += [copy] if copy.volumes else []
            listed = {each.id for each in copies}  # a replica may have got some of a point's disks
            points = (_point_in(copy, each, gone) for each in state.points if each.id not in listed)
            copies += [each for each in points if each.volumes]
        is_primary = primary.node_of(self._store, vmid) in ("", node)
        present = await self._existing(disks if is_primary else self._unlisted(vmid, disks, replicas, states))
        if present:
            volumes = {key: (volume, "") for key, volume in present.items()}
            stamps = await self._stamps(present)
            if is_primary or not _are_the_sources_files(stamps, replicas):
                copies.append(
                    KeptCopy(id=DISKS, kind="disks", node=node, source=node, volumes=volumes, stamps=stamps)
                )
        return Holding(
            runs=(guest := self._manager.running(vmid)) is not None
            and not (guest.is_incoming or vmid in self._manager.stuck),
            is_busy=self._manager.gate.busy(vmid) is not None,
            epoch=epoch,
            missing=tuple(sorted(disks.keys() - present.keys() if is_primary else disks)),
            copies=tuple(copies),
        )

    def _points(self, replica: Replica, needs: contents.Needs | None) -> list[KeptCopy]:
        """Returns a replica's restore points. A session's content has the id that its seal will have."""
        store, base = self._store, replica.newest if replica.session else None
        sync = (primary.stored(store, replica.vmid) or Record("")).find(store.node, replica.job).sync
        sync = sync if sync is not None and sync.session == replica.last_session else Sync("", {})
        session = sync.session if sync.until is None and store.membership.quorate else ""
        is_foreign = needs is not None and (
            not same_guest(replica, needs) or self._receiver.is_earlier(replica)
        )
        replica = sealed(replica, sync.until or 0.0) if base else replica
        copies = [
            KeptCopy(
                id=point.id, kind="replica" if point is replica.newest else "restore-point", node=store.node,
                at=point.at, job=replica.job, source=replica.source, identity=replica.identity,
                volumes={key: (volume, point.snapshot) for key, volume in point.disks.items()},
                is_foreign=is_foreign, size=size, is_extra=point.extra, state=point.state_with(),
                session=session if point is replica.newest else "",
                base=base.id if base and point is replica.newest else "",
                is_ahead=point.id == point.session and not sync.until,
                undoes_rollback=point.undoes_rollback(time.time()),
                made_by=point.job if point.job in jobs(store) else "",
            )
            for point, size in zip(replica.points, space(replica).values(), strict=True)
        ]  # fmt: skip
        return [_compared(copy, replica, p, needs) for copy, p in zip(copies, replica.points, strict=True)]

    def _unlisted(
        self, vmid: int, disks: Mapping[str, str], replicas: Iterable[Replica], states: Iterable[LastState]
    ) -> dict[str, str]:
        """Returns the disks whose names are not those of another copy's volumes on this node."""
        failovers = failover.of(self._store, vmid)
        known = {
            name for each in failovers if each.source == self._store.node for name in each.volumes.values()
        }
        known |= {name for state in states for name in state.all_volumes}
        known |= {name for replica in replicas for name in replica.all_volumes}
        return {key: name for key, name in disks.items() if name not in known}

    async def _existing(self, disks: Mapping[str, str]) -> dict[str, str]:
        found = {}
        for key, name in disks.items():
            with contextlib.suppress(StorageError):
                if await self._storages.of(volume := VolumeId.parse(name)).exists(volume):
                    found[key] = name
        return found

    async def _stamps(self, disks: Mapping[str, str]) -> dict[str, Stamp]:
        found = {}
        for key, name in disks.items():
            with contextlib.suppress(StorageError):
                if stamp := await stamp_of(self._storages.of(volume := VolumeId.parse(name)), volume):
                    found[key] = stamp
        return found

    async def _ask(self, node: str, vmid: int) -> Holding | None:
        """Returns a node's answer, or ``None``."""
        try:
            answer = await self._peers.call(
                node, "POST", f"/kvorum/nodes/{node}/copies/{vmid}/holding", timeout=ANSWER_S
            )
            return msgspec.convert(answer, Holding, strict=False)
        except (KvorumError, msgspec.ValidationError):
            return None

    def _local_disks(self, config: GuestConfig | None) -> Mapping[str, str]:
        needs = contents.needs(config, contents.read_shared_storages(self._store)) if config else None
        return needs.disks if needs is not None else {}


def _only_copy(owner: str, holdings: Mapping[str, Holding]) -> str:
    """Returns the node with the disks of a guest that has no record, because it was never replicated."""
    complete = sorted(node for node, holding in holdings.items() if not holding.missing)
    return complete[0] if complete and owner in holdings.keys() - complete else owner


def _are_the_sources_files(stamps: Mapping[str, Stamp], replicas: Iterable[Replica]) -> bool:
    """Returns whether a replica was copied from one of these files. This needs no answer from its source."""
    earlier = (each for replica in replicas if replica.newest for each in replica.newest.stamps.items())
    return any(key in stamps and stamps[key].is_of(stamp) for key, stamp in earlier)


def _compared(copy: KeptCopy, replica: Replica, point: Point, needs: contents.Needs | None) -> KeptCopy:
    """Returns a restore point's copy with what has become of its disks."""
    announced = contents.copy_of(msgspec.structs.replace(replica, points=(point,))) if needs else None
    if needs is None or announced is None:
        return copy
    found = contents.keys_in(needs, announced)
    replaced = (needs.disks.keys() - found.keys()) & (point.disks.keys() - found.values())
    moved = {key: then for key, then in found.items() if key != then}
    return msgspec.structs.replace(copy, is_outdated=bool(replaced), moved=moved)


def _last_state_copy(state: LastState, node: str, needs: contents.Needs | None, gone: set[str]) -> KeptCopy:
    volumes = {key: (volume, "") for key, volume in state.unchanged_volumes.items()}
    volumes |= {key: (volume, state.snapshot) for key, volume in state.volumes.items()}
    volumes = {key: source for key, source in volumes.items() if source[0] not in gone}
    is_foreign = needs is not None and bool(state.uuid) and state.uuid != needs.uuid
    return KeptCopy(
        id=state.snapshot, kind="last-state", node=node, at=state.at, job=state.job, source=node,
        volumes=volumes, is_foreign=is_foreign, identity=state.identity, size=state.size,
        reason=state.reason, state=state.state,
    )  # fmt: skip


def _point_in(state: KeptCopy, point: Point, gone: set[str]) -> KeptCopy:
    """Returns a restore point in the disks of a last state."""
    volumes = {key: (name, point.snapshot) for key, name in point.disks.items() if name not in gone}
    return KeptCopy(
        id=point.id, kind="restore-point", node=state.node, at=point.at, job=state.job, source=state.node,
        volumes=volumes, is_foreign=state.is_foreign, identity=state.identity, last_state=state.id,
    )  # fmt: skip
