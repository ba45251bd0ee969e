"""Destroys guests: first removes the configuration, then the guest's own volumes."""

from __future__ import annotations

from collections.abc import Callable

from kvorum.api.declaration import Context, TaskLog, Work
from kvorum.core.error_codes import ErrorCode
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.references import own_volumes
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.disk_move.rescan import all_volumes
from kvorum.guests.operations.volumes.origins import Maker, maker, why_kept
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.storage import Storages
from kvorum.storage.claims import names_in
from kvorum.storage.rights import covers_earlier_vms, is_own_disk
from kvorum.storage.roles.clones import linked_clones


class Removal:
    """Destroys guests of this node. The caller has checked the permissions."""

    def __init__(self, manager: GuestManager, storages: Storages, unfinished: Unfinished) -> None:
        self._manager = manager
        self._storages = storages
        self._unfinished = unfinished

    async def check(self, operation: Operation, *, may_run: bool = False) -> GuestConfig:
        """Check that an operation can destroy or overwrite a guest, and return the guest's configuration.

        Changes nothing. Raises ``KvorumError`` if the check fails. Pass ``may_run`` if a stop comes first.
        """
        manager, vmid = self._manager, operation.vmid
        manager.registry.file(vmid)
        manager.gate.check(operation)
        if manager.running(vmid) is not None and not may_run:
            raise GuestError(f"{manager.label(vmid)} is running - destroy failed; stop it first").because(
                ErrorCode.GUEST_RUNNING, vmid=vmid
            )
        await manager.check_not_elsewhere(vmid)
        config = manager.registry.config(vmid)
        if config.flag("protection"):
            raise GuestError(
                f"can't remove {config.label} - protection mode enabled; run '{config.type.command} set "
                f"{vmid} --protection 0' first"
            ).because(ErrorCode.GUEST_PROTECTED, vmid=vmid)
        for volume in own_volumes(config) if config.template else ():
            if clones := await linked_clones(self._storages.of(volume), volume):
                raise GuestError(
                    f"can't remove {config.label}: the linked clone '{clones[0]}' needs its disk "
                    f"'{volume}'; remove the clones first"
                ).because(ErrorCode.GUEST_HAS_CLONES, vmid=vmid, clone=str(clones[0]))
        return config

    async def destroy(
        self,
        vmid: int,
        *,
        origin: Origin = Origin.USER,
        purge: bool = False,
        unreferenced: bool = False,
        may_remove: Callable[[VolumeId], bool] = lambda volume: True,
        skiplock: bool = False,
        who: str,
        log: TaskLog,
    ) -> None:
        """Destroy the guest and its volumes. ``purge`` also takes the guest out of the backup jobs.

        If ``unreferenced`` is set, also removes volumes that have the guest's id but appear in no
        configuration, if Kvorum has made them and ``may_remove`` allows it. A volume stays if anything else
        claims it, such as a replica or a last state.
        """
        operation = Operation(Kind.DESTROY, vmid, origin, purge=purge, skiplock=skiplock)
        async with self._manager.gate.hold(operation):
            config = await self.check(operation)
            found = await self._unreferenced(config, log) if unreferenced else []
            unreferenced_volumes = [
                each for each in filter(may_remove, found) if await self._is_own(each, log)
            ]
            permit = rules.named(map(Thing.of_volume, (*own_volumes(config), *unreferenced_volumes)))
            # Remove the configuration before the volumes, so that a crash can't leave a guest without disks.
            async with self._unfinished.operation(
                vmid, "destroy", volumes=own_volumes(config), permit=permit, log=log
            ):
                await self._manager.registry.destroy(vmid, self._manager.cluster_files, purge=purge, who=who)
            # Leaving this block removes the unreferenced volumes. They have an operation of their own,
            # because they must be kept if the configuration can't be removed.
            async with self._unfinished.operation(
                vmid, "destroy", volumes=unreferenced_volumes, permit=permit, log=log
            ):
                pass

    async def _is_own(self, volume: VolumeId, log: TaskLog) -> bool:
        """Returns whether Kvorum has made a volume. Logs why any other volume stays, or a frozen one."""
        if reason := self._storages.volumes.frozen(volume):
            log.line(f"keeping '{volume}', because {reason}")
            return False
        made_by = await maker(self._storages, volume)
        if made_by is not Maker.KVORUM:
            claims = (await self._storages.volumes.claims([volume]))[volume]
            reason = claims[0].reason if claims else why_kept(volume, made_by)
            log.line(f"keeping '{volume}', because {reason}")
        return made_by is Maker.KVORUM

    async def _unreferenced(self, config: GuestConfig, log: TaskLog) -> list[VolumeId]:
        referenced = names_in(config.document.render())
        volumes = await all_volumes(self._storages, self._manager.store, log.warn, config.vmid)
        return [
            VolumeId.parse(volume.volid)
            for volume in volumes
            if volume.vmid == config.vmid and volume.volid not in referenced
        ]


async def destroy_work(ctx: Context, operation: Operation, *, unreferenced: bool, stop: bool = False) -> Work:
    """Returns the task for a user's request to destroy a guest. Raises ``KvorumError`` if that can't be done.

    With ``stop``, the task first switches a running guest off.
    """
    manager, vmid = ctx.service(GuestManager), operation.vmid
    removal = Removal(manager, ctx.service(Storages), ctx.service(Unfinished))
    config = await removal.check(operation, may_run=stop)

    def may_remove(volume: VolumeId) -> bool:
        return covers_earlier_vms(ctx, vmid, "VM.Allocate", volume.storage) or is_own_disk(ctx, volume)

    async def run(log: TaskLog) -> None:
        if stop and manager.running(vmid) is not None:
            await power.submit(manager, Operation(Kind.STOP, vmid, Origin.USER, who=ctx.identity.name)).run(
                log
            )
        await removal.destroy(
            vmid, purge=operation.purge, unreferenced=unreferenced, may_remove=may_remove,
            skiplock=operation.skiplock, who=ctx.identity.name, log=log,
        )  # fmt: skip

    return Work(f"{config.type.tasks}destroy", str(vmid), run, result=f"{config.label} is destroyed")
