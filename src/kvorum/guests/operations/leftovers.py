"""Lists and removes leftovers: what interrupted operations and former guests have left on this node.

An interrupted operation leaves a record, which allows an automatic clean-up. The daemon attempts the
clean-up at startup, on gaining quorum, and every minute (``core.recovery``).

The list of leftovers shows which clean-ups are still waiting, and why. It also shows leftovers that have no
record: volumes that no guest uses, and locks that no task holds.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.plain_text import listed
from kvorum.core.recovery import Pending, Recovery
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config.document import Document
from kvorum.guests.model.config.drives import parse_drives
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import MOUNTED, SUSPENDED, containers, owners
from kvorum.guests.model.running import LogLine
from kvorum.guests.operations.disk_move.rescan import all_volumes
from kvorum.guests.operations.volumes.origins import Maker, maker, why_kept
from kvorum.storage import Storages, Volume
from kvorum.storage.names import is_generated, suffix

_FORMER_REPLICA = re.compile(r"replica-\d+-[a-z]+\d*-[0-9a-f]{6}")
"""The name of a volume that a guest has got from a replica: a disk, or one that only its snapshots need."""
_ORPHANS_HINT = "'qm disk cleanup --orphans 1' deletes all such volumes for good"
_CLEANUP_HINT = (
    "the node cleans up when the cluster has quorum and the storage answers, or when you run '{} cleanup'"
)


class Leftover(msgspec.Struct, frozen=True, kw_only=True):
    """A volume, file or lock that an interrupted operation or a former guest has left behind."""

    kind: str
    """The kind of leftover:

    - ``noted``: recorded by an interrupted operation, and usually cleaned up automatically
    - ``orphan``: a volume that Kvorum has made on a local storage, for a guest that does not exist
    - ``foreign``: like ``orphan``, but without Kvorum's mark, so no clean-up removes it
    - ``unsure``: like ``orphan``, but on a shared storage, so it may belong to another cluster
    - ``unnamed``: a volume that is missing from its guest's configuration, or a local volume of a guest that
      is on another node
    - ``lock``: a guest's lock that no task holds
    - ``last-state``: a guest's old disk, kept after the guest failed over to a replica
    - ``replica``: a replica whose job or guest is gone, or whose job has another target
    """
    vmid: int = 0
    """The id of the guest that the leftover belongs to; 0 if there is none."""
    volume: str = ""
    """The volume's id or the file's path. Empty for other leftovers, such as locks."""
    why: str
    """A sentence that tells the user where the leftover comes from and what to do about it."""


def about_copies(vmid: int, type: GuestType) -> str:
    """Returns the ``Leftover.why`` of all copies of a guest. A list shows equal sentences only once."""
    return (
        f"this node keeps replicas of {type.label(vmid)}; to use or delete them, see '{type.timeline(vmid)}'"
    )


class Keeper(ABC):
    """A service that keeps old data of guests until an administrator removes it.

    For example, when a node fails and a guest is started from its replica, replication keeps the guest's old
    disks on the failed node.
    """

    @abstractmethod
    async def find(self) -> list[Leftover]:
        """Returns a ``Leftover`` for each item that this service keeps."""

    async def remove(self, vmid: int, log: TaskLog, *, insist: bool = False) -> None:
        """Remove a guest's last state, if this service keeps one. Raises ``KvorumError``.

        Unless ``insist`` is set, it refuses to remove what may be the guest's last copy.
        """
        return


class Keepers(list[Keeper]):
    """The keepers of a daemon: ``base.get(Keepers).append(keeper)``."""


class Leftovers:
    """Finds and removes the leftovers of this node."""

    def __init__(
        self,
        manager: GuestManager,
        storages: Storages,
        recovery: Recovery,
        keepers: Sequence[Keeper],
    ) -> None:
        self._manager = manager
        self._storages = storages
        self._recovery = recovery
        self._keepers = keepers

    async def find(self) -> list[Leftover]:
        """Returns all leftovers. Skips storages that do not answer.

        The order is: old data that a service keeps (see ``Keeper``), the leftovers of interrupted operations,
        unused volumes, and locks.
        """
        return await self._find(lambda text: None)

    async def clean(self, log: TaskLog, *, orphans: bool = False) -> None:
        """Clean up after the interrupted operations now, instead of waiting for the next automatic attempt.

        If ``orphans`` is true, also removes the local volumes that Kvorum has made for guests that don't
        exist. Volumes on shared storages are kept, because they may belong to another cluster.

        Logs each leftover that remains. If a removal fails, raises ``KvorumError`` after the others.
        """
        self._manager.gate.check_quorum()
        await self._recovery.finish_now(log)
        said, failed = set[str](), []
        for leftover in await self._find(log.warn):
            if leftover.kind == "orphan" and orphans:
                try:
                    await self._remove(leftover, log)
                except KvorumError as error:
                    log.warn(f"'{leftover.volume}' can't be removed: {error}")
                    failed.append(leftover.volume)
            elif leftover.why not in said:
                said.add(leftover.why)
                log.line(leftover.why)
        if failed:
            raise KvorumError(f"could not remove {listed(failed)}; the task's log says why")

    async def forget(self, vmid: int, log: TaskLog, *, insist: bool = False) -> None:
        """Remove the old data that services keep for a guest (see ``Keeper``). Raises ``KvorumError``.

        For example, replication keeps a guest's old disks after a failover.
        """
        for keeper in self._keepers:
            await keeper.remove(vmid, log, insist=insist)

    async def _remove(self, orphan: Leftover, log: TaskLog) -> None:
        operation = Operation(Kind.CLEAN_UP, orphan.vmid, Origin.USER, "removal of what was left")
        async with self._manager.gate.hold(operation):
            if self._manager.registry.owner(orphan.vmid) is not None:
                return  # the guest has just been created
            volume = VolumeId.parse(orphan.volume)
            if await self._storages.volumes.remove(volume, rules.named([Thing.of_volume(volume)])):
                log.line(f"removed '{orphan.volume}' of VM {orphan.vmid}, which does not exist")

    async def _find(self, on_skip: LogLine) -> list[Leftover]:
        pending = await self._recovery.pending()
        leftovers = [item for keeper in self._keepers for item in await keeper.find()]
        leftovers += [_noted(item, self._manager.type_of(item.vmid)) for item in pending]
        volumes = await all_volumes(self._storages, self._manager.store, on_skip)
        store = self._manager.store
        nodes = owners(store.guests())
        claims = await self._storages.volumes.claims([VolumeId.parse(volume.volid) for volume in volumes])
        known = {item.volume for item in leftovers}
        # A primary that its configuration has left behind is listed, so that its node says where the VM is.
        known |= {
            str(name) for name, each in claims.items() if any(claim.type != "primary" for claim in each)
        }
        local = {entry.id for entry in self._storages.config().entries if not entry.shared}
        guests = {vmid: node == store.node for vmid, node in nodes.items()}
        # A guest that runs here claims the volumes that it has open, unless it is still arriving.
        busy = {guest.vmid for guest in self._manager.all_running() if not guests.get(guest.vmid)}
        busy |= {vmid for vmid in nodes if self._manager.gate.busy(vmid)}
        files = map(self._manager.registry.find_file, {volume.vmid for volume in volumes if volume.vmid})
        named = {name for file in files if file is not None for name in _drives(file.text)}
        found = strays(volumes, guests, known, local, busy, named, containers(store.guests()))
        leftovers += [await self._with_maker(each) for each in found]
        return leftovers + self._locks({item.vmid for item in pending})

    async def _with_maker(self, stray: Leftover) -> Leftover:
        """Returns a stray volume's leftover, which remains an ``orphan`` only if Kvorum has made it."""
        if stray.kind != "orphan":
            return stray
        made_by = await maker(self._storages, VolumeId.parse(stray.volume))
        if made_by is Maker.KVORUM:
            return msgspec.structs.replace(stray, why=f"{stray.why}; {_ORPHANS_HINT}")
        subject = f"'{stray.volume}' has the id {stray.vmid}, which no VM has"
        why = f"{subject if made_by is Maker.CONTAINER else stray.why}; {why_kept(stray.volume, made_by)}"
        return msgspec.structs.replace(stray, kind="foreign", why=why)

    def _locks(self, recovering: Collection[int]) -> list[Leftover]:
        """Returns a leftover for each guest lock that no operation holds.

        Hibernated guests are skipped, because they must stay locked until their next start. So are the
        guests in ``recovering``, whose lock protects an interrupted operation.
        """
        leftovers = []
        for vmid in self._manager.registry.vmids():
            try:
                lock = self._manager.registry.config(vmid).lock
            except KvorumError:
                continue
            if lock and lock != SUSPENDED and vmid not in recovering and not self._manager.gate.busy(vmid):
                type = self._manager.type_of(vmid)
                command = f"{type.command} {'unmount' if lock == MOUNTED else 'unlock'} {vmid}"
                message = (
                    f"{type.label(vmid)} is locked ({lock}), but no operation is running; run '{command}'"
                )
                leftovers.append(Leftover(kind="lock", vmid=vmid, why=message))
        return leftovers


def _drives(text: str) -> set[str]:
    """Returns the volumes that a configuration has as drives, without unused disks and snapshots."""
    settings = {key: setting.value for key, setting in Document.parse(text).settings().items()}
    return {disk.file for disk in parse_drives(settings).values()}


def _noted(item: Pending, type: GuestType) -> Leftover:
    why = f"{item.text}; {_CLEANUP_HINT.format(type.disk_command)}" if item.automatic else item.text
    return Leftover(kind="noted", vmid=item.vmid, volume=item.volume, why=why)


def strays(
    volumes: Iterable[Volume],
    guests: Mapping[int, bool],
    known: Collection[str],
    local: Collection[str],
    busy: Collection[int],
    named: Collection[str],
    container_ids: Collection[int] = (),
) -> list[Leftover]:
    """Returns the volumes that are named like a guest's volume, but that no guest uses. Does no I/O.

    - ``guests`` maps the id of every guest in the cluster to whether the guest is on this node.
    - ``known`` contains the volumes that somebody claims, or that are listed as leftovers already.
    - ``local`` contains the storages that are not shared.
    - ``busy`` contains the guests that may use volumes that are not in their configurations yet. Those of
      other nodes are skipped, because they may be arriving.
    - ``named`` contains the volumes that their guests have as drives, on whichever node.

    Such a volume may hold data that exists nowhere else, so the advice says how to use it again.
    """
    leftovers = []
    for volume in sorted(volumes, key=lambda item: item.volid):
        vmid, volid = volume.vmid, volume.volid
        if not vmid or volid in known or (vmid in busy and not guests.get(vmid)):
            continue
        if not (is_generated(id := VolumeId.parse(volid)) or _FORMER_REPLICA.fullmatch(suffix(id, vmid))):
            continue
        rescue = f"to keep its data, create VM {vmid} and run: qm disk rescan --vmid {vmid}"
        type = GuestType.among(container_ids, vmid)
        kind, remedy = "unnamed", f"run: {type.disk_command} rescan --vmid {vmid}"
        if vmid not in guests and volid.partition(":")[0] in local:
            kind, detail, remedy = "orphan", "which does not exist", rescue
        elif vmid not in guests:
            kind, detail = "unsure", "which does not exist in this cluster"
            remedy = f"another cluster may be using it; if none does, {rescue}"
        elif guests[vmid]:
            detail = "which does not name it"
            if vmid in busy:
                remedy = f"a task on the {type.noun} may be using it, so look again when that has ended"
        elif volid.partition(":")[0] in local and volid in named:
            leftovers.append(Leftover(kind=kind, vmid=vmid, volume=volid, why=about_copies(vmid, type)))
            continue
        elif volid.partition(":")[0] in local:
            detail = "which is on another node and does not use it, so its data may exist nowhere else"
            remedy = f"to attach it again, migrate the {type.noun} to this node and {remedy}"
        else:
            continue  # the storage is shared, so the guest's own node checks this volume
        message = f"'{volid}' belongs to {type.label(vmid)}, {detail}; {remedy}"
        leftovers.append(Leftover(kind=kind, vmid=vmid, volume=volid, why=message))
    return leftovers
