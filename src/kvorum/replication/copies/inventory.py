"""Finds the copies of a guest's disks, on this node and in the whole cluster.

survey = await inventory.survey(vmid)
if doubt := survey.doubt():
    ...  # a copy of this guest may be its last one, so nothing may remove it unasked
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Mapping

import msgspec

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.recovery import Finisher, Log, Pending, Urgency
from kvorum.guests import GuestConfig, GuestManager, disk_ids
from kvorum.interface import Peers
from kvorum.replication.copies import failover, off_nodes
from kvorum.replication.copies.last_state import LastState, LastStates
from kvorum.replication.copies.survey import DISKS, Holding, KeptCopy, Survey
from kvorum.replication.jobs.config import FILE, Job, jobs
from kvorum.replication.transfer import contents
from kvorum.replication.transfer.replica import Point, Replica, same_guest
from kvorum.replication.transfer.replicas import DisksElsewhere
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import StorageError, Storages, identities

ANSWER_S = 10.0
RETRY_S = 5.0


class Inventory:
    """Knows which copies exist, and keeps the records that protect them."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        peers: Peers,
        receiver: Receiver,
        last_states: LastStates,
    ) -> None:
        self._manager, self._store, self._storages = manager, manager.store, storages
        self._receiver, self._replicas = receiver, receiver.replicas
        self._peers, self._last_states = peers, last_states
        self._left_at: dict[str, float] = {}
        """When each offline node left the cluster, if this daemon saw it."""
        self.finisher = Finisher(
            "copies of guests", self._keep_records, _nothing, asyncio.Event(), Urgency.BEFORE_GUESTS,
            retry_s=RETRY_S,
        )  # fmt: skip

    async def run(self) -> None:
        """Wake the finisher when nodes come or go, jobs change or guests fail over. Runs until cancelled."""

        async def watch(prefix: str) -> None:
            async for _ in self._store.watch(prefix):
                self.finisher.needs_recovery.set()

        async with asyncio.TaskGroup() as group:
            for prefix in (FILE, failover.FOLDER, off_nodes.FOLDER):
                group.create_task(watch(prefix))
            before = set[str]()
            async for membership in self._store.watch_membership():
                online = set(membership.online) if membership.quorate else set()
                self._left_at = {node: at for node, at in self._left_at.items() if node not in online}
                self._left_at |= dict.fromkeys(before - online, time.time()) if online else {}
                self._left_at = self._left_at if online else {}  # without quorum, others may be online
                before = online
                self.finisher.needs_recovery.set()

    def last_seen(self, node: str) -> float:
        """Returns when a node left the cluster, or the present if it is online or that time is unknown."""
        return self._left_at.get(node, time.time())

    async def _keep_records(self, log: Log | None) -> None:
        """Record the copies that nothing else would protect, and delete what no longer holds."""
        store = self._store
        await off_nodes.forget(store, store.membership.online)
        for record in failover.read_chains(store):
            if record.settled and record.source == store.node and self._has_left(record.vmid):
                await self._last_states.secure(record, has_left=True)
        for replica in await asyncio.to_thread(self._replicas.all):
            is_gone = replica.job not in jobs(store) and self._manager.registry.owner(replica.vmid) is None
            if is_gone and replica.points and not replica.abandoned:
                async with self._receiver.exclusive(replica.job):
                    await self._replicas.abandon(replica.job)

    def _has_left(self, vmid: int) -> bool:
        """Returns whether a guest's present disks are on another node, even if its configuration is here."""
        homes = self.homes(vmid)
        return not self._manager.registry.exists(vmid) or bool(homes and self._store.node not in homes)

    async def survey(self, vmid: int) -> Survey:
        """Ask all online nodes what they have of a guest. Raises ``KvorumError`` for a broken guest."""
        store, config = self._store, self.config(vmid)
        membership = store.membership
        others = sorted(set(membership.online) - {store.node})
        answers = await asyncio.gather(*(self._ask(node, vmid) for node in others))
        holdings = {node: answer for node, answer in zip(others, answers, strict=True) if answer is not None}
        holdings[store.node] = await self.holding(vmid)
        disks, homes = self._local_disks(config), self.homes(vmid)
        if homes and not any(node in holdings and not holdings[node].missing for node in homes):
            # A migration's target may have failed before it could update the jobs.
            nodes = disk_ids.last_nodes(store, vmid)
            homes = {nodes.get(volume, "") for volume in disks.values()} & {*membership.nodes} or homes
        return Survey(
            vmid, self._manager.registry.owner(vmid) or "", disks.keys(),
            self._jobs(vmid), holdings, set(membership.nodes) - set(membership.online),
            set(others) - holdings.keys(), off_nodes.may_run(store, vmid), homes, time.time(),
            failover.home(store, vmid, disks.values()),
        )  # fmt: skip

    async def doubt(self, vmid: int) -> str:
        """Returns why a copy of a guest may be its last one, or "" if it is safe to remove."""
        try:
            return (await self.survey(vmid)).doubt()
        except KvorumError as error:
            return f"it is unknown whether VM {vmid} has its disks ({error})"

    def homes(self, vmid: int) -> set[str]:
        """Returns the nodes that last had a guest's disks, according to the store."""
        if (record := failover.unfinished(self._store, vmid)) is not None:
            return {record.source}
        return {job.source for job in self._jobs(vmid) if job.source}

    def config(self, vmid: int) -> GuestConfig | None:
        """Returns a guest's configuration, whichever node has it. Raises ``KvorumError`` if it is broken."""
        file = self._manager.registry.find_file(vmid)
        return GuestConfig.parse(vmid, file.text, file.path) if file is not None else None

    async def holding(self, vmid: int) -> Holding:
        """Returns what this node has of a guest. A disk on a storage that fails counts as missing."""
        node, config = self._store.node, self.config(vmid)
        disks, states = self._local_disks(config), await self._last_states.of(vmid)
        needs = None
        if config is not None:
            ids = disk_ids.read(self._store, vmid)
            needs = contents.Needs(contents.identity(config), disks, contents.uuid_of(config), ids)
        copies = [
            KeptCopy(
                id=point.id, kind="replica" if point is replica.newest else "restore-point", node=node,
                at=point.at, job=replica.job, source=replica.source, identity=replica.identity,
                volumes={key: (volume, point.snapshot) for key, volume in point.disks.items()},
                is_foreign=needs is not None
                and (not same_guest(replica, needs) or self._receiver.is_earlier(replica)),
                is_outdated=needs is not None and _is_outdated(replica, point, needs),
            )
            for replica in await asyncio.to_thread(self._replicas.all)
            if replica.vmid == vmid
            for point in replica.points
        ]  # fmt: skip
        for state in states:
            copy = _last_state_copy(state, node, needs, await self._last_states.vanished(state))
            if identities.is_earlier(self._store, vmid, state.identity, state.at):
                copy = msgspec.structs.replace(copy, is_foreign=True)
            copies += [copy] if copy.volumes else []
        present = {}
        for key, volume in disks.items():
            with contextlib.suppress(StorageError):
                if await self._has(vmid, volume, states):
                    present[key] = (volume, "")
        if present:
            copies.append(KeptCopy(id=DISKS, kind="disks", node=node, source=node, volumes=present))
        return Holding(
            runs=(guest := self._manager.running(vmid)) is not None and not guest.record.incoming,
            missing=tuple(sorted(disks.keys() - present.keys())),
            copies=tuple(copies),
        )

    async def check_disks_are_here(self, vmid: int) -> None:
        """Raise ``DisksElsewhere`` unless this node has a guest's local disks. Also ``StorageError``."""
        disks, states = self._local_disks(self.config(vmid)), await self._last_states.of(vmid)
        if missing := [key for key, name in disks.items() if not await self._has(vmid, name, states)]:
            raise DisksElsewhere(
                f"VM {vmid} is on node '{self._store.node}' without its present disks "
                f"({', '.join(missing)}); see 'pvesr copies {vmid}'"
            )

    async def strays(self, vmid: int) -> list[str]:
        """Returns the volumes of unknown origin that have the names of a guest's missing disks."""
        known = {
            name for state in await self._last_states.of(vmid) for name in state.unchanged_volumes.values()
        }
        known |= {name for each in await asyncio.to_thread(self._replicas.all) for name in each.all_volumes}
        names = {*self._local_disks(self.config(vmid)).values()} - known
        volumes = [VolumeId.parse(name) for name in sorted(names) if self._is_elsewhere(vmid, name)]
        return [str(volume) for volume in volumes if await self._storages.of(volume).exists(volume)]

    def _is_elsewhere(self, vmid: int, name: str) -> bool:
        """Returns whether a disk's id says that it is on another node, and the jobs or a migration agree."""
        node, homes = self._store.node, self.homes(vmid)
        id = disk_ids.of(disk_ids.read(self._store, vmid), name)
        return bool(homes) and id.node not in ("", node) and (node not in homes or id.left == node)

    async def _has(self, vmid: int, name: str, states: list[LastState]) -> bool:
        """Returns whether this node has a disk. A last state, a replica or a stray may have its name."""
        if self._is_elsewhere(vmid, name):
            return False
        node, homes, record = self._store.node, self.homes(vmid), failover.read(self._store, vmid)
        has_left = node not in homes if homes else record is not None and record.source == node
        if has_left and any(name in state.unchanged_volumes.values() for state in states):
            return False
        volume = VolumeId.parse(name)
        return await self._storages.of(volume).exists(volume)

    async def _ask(self, node: str, vmid: int) -> Holding | None:
        """Returns a node's answer, or ``None``. Kvorum 0.2 does not have the method."""
        try:
            answer = await self._peers.call(
                node, "POST", f"/kvorum/nodes/{node}/copies/{vmid}/holding", timeout=ANSWER_S
            )
            return msgspec.convert(answer, Holding, strict=False)
        except (KvorumError, msgspec.ValidationError):
            return None

    def _jobs(self, vmid: int) -> list[Job]:
        return [job for job in jobs(self._store).values() if job.vmid == vmid]

    def _local_disks(self, config: GuestConfig | None) -> Mapping[str, str]:
        needs = contents.needs(config, contents.read_shared_storages(self._store)) if config else None
        return needs.disks if needs is not None else {}


async def _nothing() -> list[Pending]:
    return []


def _is_outdated(replica: Replica, point: Point, needs: contents.Needs) -> bool:
    copy = contents.copy_of(msgspec.structs.replace(replica, points=(point,)))
    return copy is not None and contents.held(needs, copy).keys() != needs.disks.keys() & point.disks.keys()


def _last_state_copy(state: LastState, node: str, needs: contents.Needs | None, gone: set[str]) -> KeptCopy:
    volumes = {key: (volume, "") for key, volume in state.unchanged_volumes.items()}
    volumes |= {key: (volume, state.snapshot) for key, volume in state.volumes.items()}
    volumes = {key: source for key, source in volumes.items() if source[0] not in gone}
    is_foreign = needs is not None and bool(state.uuid) and state.uuid != needs.uuid
    return KeptCopy(
        id=state.snapshot, kind="last-state", node=node, at=state.at, job=state.job, source=node,
        volumes=volumes, is_foreign=is_foreign, identity=state.identity,
    )  # fmt: skip
