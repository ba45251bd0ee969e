"""Decides when a guest may pass the locks that a dead node has left on its disks (``images.image_locks``).

A file server can't tell whether a lock's holder is dead. Only two things prove it:

- **Fencing.** When HA takes a guest from a fenced node, the same transaction writes the file
  ``nodes/NEW_NODE/fenced-guests/VMID``. The new node passes the locks at once, even if the guest stays
  stopped, and then removes the file. So one fencing never excuses a later lock.
- **An administrator's confirmation:** ``qm start VMID --break-locks 1``.

Neither passes the lock of a holder that is known to be alive. Fencing does not pass the lock of a disk that
a second guest names, because that guest may be the holder.

Ceph's locks stop no writer. So there, the same two proofs put the former QEMU on Ceph's blocklist.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Iterator

from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import DiskLocked, GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.keyed_locks import KeyedLocks
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.guests.lifecycle.stray_qemus import StrayQemus
from kvorum.guests.model.claims import guests_naming
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.registry import Registry, fenced_folder
from kvorum.guests.model.running import LogLine
from kvorum.guests.qemu.disks import writable_volumes
from kvorum.guests.vm.machine.starter import QemuStarter
from kvorum.storage.images import image_locks, lock_generations
from kvorum.storage.roles.disks import GuestDisks
from kvorum.storage.roles.remote import RemoteDisks
from kvorum.store import Delete, Store

log = logging.getLogger(__name__)


def was_fenced(store: Store, vmid: int) -> bool:
    """Returns whether HA has just brought a guest to this node from a fenced one."""
    return store.read(f"{fenced_folder(store.node)}/{vmid}") is not None


class StaleLocks:
    """Passes dead nodes' locks for this node's guests, and explains the locks that it may not pass."""

    def __init__(self, registry: Registry, starter: QemuStarter, runs_here: Callable[[int], bool]) -> None:
        self._registry = registry
        self._store: Store = registry.store
        self._starter = starter
        self._runs_here = runs_here
        self._strays = StrayQemus(self._store)
        self._mutexes = KeyedLocks[int]()

    async def pass_if_fenced(self, vmid: int, log_line: LogLine) -> None:
        """Pass the locks of a guest's former node, if HA has fenced that node. Raises ``KvorumError``."""
        async with self._mutexes[vmid]:
            path = self._record_path(vmid)
            if (record := self._store.read(path)) is None or not self._is_stopped_here(vmid):
                return
            node = f"node '{name}'" if (name := record.text.strip()) else "node"
            has_asked = await self._cut_off(vmid, log_line)
            locks = await self._locks(self._registry.config(vmid))
            for volume in (volume for volume, lock in locks.items() if lock.is_held):
                if not await self._other_guests(vmid, volume) and not await self._live_holder(vmid, volume):
                    await self._pass(volume)
                    log_line(f"'{volume}' was still locked by the fenced {node}; passed that lock")
            if locks or has_asked:  # otherwise the record excuses nothing, so the start need not wait
                await self._store.transact([Delete(path)], who="root@pam")

    async def pass_confirmed(self, vmid: int, log_line: LogLine) -> None:
        """Pass the locks on a stopped guest's disks, because an administrator says that their holder is dead.

        Raises ``GuestError`` and passes nothing if a holder is known to be alive.
        """
        async with self._mutexes[vmid]:
            locks = await self._locks(self._registry.config(vmid))
            locked = [volume for volume, lock in locks.items() if lock.is_held]
            for volume in locked:
                if holder := await self._live_holder(vmid, volume):
                    raise GuestError(
                        f"{self._registry.label(vmid)}: the lock on '{volume}' can't be broken: {holder}"
                    )
            for volume in locked:
                await self._pass(volume)
                log_line(f"broke the lock on '{volume}', as confirmed with --break-locks")
            if not self._runs_here(vmid) and not self._strays.node_of(vmid):
                await self._cut_off(vmid, log_line)

    async def _cut_off(self, vmid: int, log_line: LogLine) -> bool:
        """Lock a stopped guest's former QEMU out of its shared storages. Returns whether one was asked.

        Asking again could lock the guest's next QEMU out.
        """
        has_asked = False
        for storage, volumes in self._shared_volumes(self._registry.config(vmid)).items():
            if (kind := self._starter.storages.get(storage)).capabilities.files:
                continue
            own = [volume for volume in volumes if not await self._other_guests(vmid, volume)]
            if own and isinstance(kind, RemoteDisks) and (locked_out := await kind.cut_off_users(own)):
                log_line(
                    f"storage '{storage}' blocklisted {self._registry.label(vmid)}'s former QEMU: "
                    f"{' '.join(locked_out)}"
                )
            has_asked = True
        return has_asked

    @contextlib.asynccontextmanager
    async def explaining(self) -> AsyncIterator[None]:
        """Replace a start's ``DiskLocked`` with an error that names the probable holder and the remedy."""
        try:
            yield
        except DiskLocked as error:
            raise await self._explain(error) from error

    async def _explain(self, error: DiskLocked) -> GuestError:
        vmid, volume = error.vmid, VolumeId.parse(error.volume)
        begin = f"VM {vmid}: {error.key}: '{volume}' is locked"
        if holder := await self._live_holder(vmid, volume):
            return GuestError(f"{begin}: {holder}")
        membership = self._store.membership
        offline = " or ".join(f"'{node}'" for node in sorted({*membership.nodes} - {*membership.online}))
        suspect = (
            f"node {offline}, which is offline; make sure that the node is switched off"
            if offline
            else "a node that has crashed, or a program on another machine; make sure that nothing uses it"
        )
        return GuestError(f"{begin}, probably by {suspect}, then run 'qm start {vmid} --break-locks 1'")

    async def check_none_left(self, config: GuestConfig) -> None:
        """Raise ``GuestError`` if a dead node's lock would keep linked clones from reading a guest's disk."""
        for volume, lock in (await self._locks(config)).items():
            if lock.is_held or (lock.generation and not lock.by_qemu):
                raise GuestError(
                    f"{config.label} can't become a template, because another node still has a lock on "
                    f"'{volume}'; try again when that node is back, or convert a full clone of the "
                    f"{config.type.noun}"
                )

    def reconciler(self) -> Reconciler:
        """Returns the reconciler that passes the locks of each guest that HA brings to this node."""
        store = self._store
        return Reconciler(
            "locks of fenced nodes", self.settle,
            on=[store.on_files(fenced_folder(store.node)), store.watch_membership],
            every_s=TICK_S, while_=lambda: any(self._recorded_guests()),
        )  # fmt: skip

    async def settle(self) -> None:
        """Use up this node's records of fencing. A record stays while its guest's storage does not answer."""
        used = []
        for vmid in self._recorded_guests():
            try:
                await self.pass_if_fenced(vmid, log.info)
                used.append(self._record_path(vmid))
            except KvorumError as error:
                log.info("%s: can't check the locks of its disks yet: %s", self._registry.label(vmid), error)
        if removals := [Delete(path) for path in used if self._store.read(path) is not None]:
            with contextlib.suppress(KvorumError):
                await self._store.transact(removals, who="root@pam")

    def _recorded_guests(self) -> Iterator[int]:
        if self._store.membership.quorate:
            yield from (
                int(name) for name in self._store.names(fenced_folder(self._store.node)) if name.isdecimal()
            )

    def _record_path(self, vmid: int) -> str:
        return f"{fenced_folder(self._store.node)}/{vmid}"

    def _is_stopped_here(self, vmid: int) -> bool:
        return self._registry.exists(vmid) and not self._runs_here(vmid)

    async def _locks(self, config: GuestConfig) -> dict[VolumeId, image_locks.Lock]:
        """Returns the locks of the guest's attached, writable volumes on file servers."""
        storages = self._starter.storages
        locks: dict[VolumeId, image_locks.Lock] = {}
        for storage, volumes in self._shared_volumes(config).items():
            if not storages.get(storage).capabilities.files:
                continue
            images = {volume: await self._image(volume) for volume in sorted(volumes, key=str)}
            try:
                found = await storages.get(storage).access(image_locks.inspect_all, list(images.values()))
            except OSError as error:
                raise GuestError(f"storage '{storage}' can't show its locks: {error.strerror}") from error
            locks |= {volume: lock for volume, lock in zip(images, found, strict=True) if lock is not None}
        return locks

    def _shared_volumes(self, config: GuestConfig) -> dict[str, list[VolumeId]]:
        shared = {entry.id for entry in self._starter.storages.config().entries if entry.shared}
        by_storage = writable_volumes((*config.disks.values(), *config.applied().disks.values()))
        return {storage: volumes for storage, volumes in by_storage.items() if storage in shared}

    async def _image(self, volume: VolumeId) -> image_locks.Image:
        kind = self._starter.storages.of(volume)
        return image_locks.Image(kind.file(volume), await GuestDisks.of(kind).lock_path(volume))

    async def _pass(self, volume: VolumeId) -> None:
        kind = self._starter.storages.of(volume)
        try:
            await kind.access(lock_generations.advance, kind.file(volume))
        except OSError as error:
            raise GuestError(f"can't pass the lock on '{volume}': {error.strerror}") from error

    async def _other_guests(self, vmid: int, volume: VolumeId) -> list[int]:
        return sorted(await guests_naming(self._starter.storages, volume) - {vmid})

    async def _live_holder(self, vmid: int, volume: VolumeId) -> str:
        """Returns who is known to use a volume and what to do about it, or "" if nobody is known."""
        for user in (vmid, *await self._other_guests(vmid, volume)):
            if node := self._store.node if self._runs_here(user) else self._strays.node_of(user):
                type = self._registry.type_of(user)
                return f"{type.label(user)} uses it on node '{node}'; stop that {type.noun} first"
        kind = self._starter.storages.of(volume)
        with contextlib.suppress(OSError):
            if await asyncio.to_thread(image_locks.is_locked_here, kind.file(volume)):
                return f"a program on this node uses it; find the program with 'fuser {kind.file(volume)}'"
        return ""
