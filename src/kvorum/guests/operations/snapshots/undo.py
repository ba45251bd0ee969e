"""Keeps a guest's present state for a day when the guest goes back, so that the user can undo that::

    async with undo.keeping(ctx, vmid, log, wanted=True, written=volumes):
        ...  # roll back, or restore

The state is an ordinary snapshot whose section says that it expires. So it is replicated and migrates like
any other. After a restore, this snapshot is all that names the former disks, and they go with it. A disk that
nothing overwrites needs no snapshot on its storage, so its format does not matter.
"""

from __future__ import annotations

import contextlib
import logging
import time
from collections.abc import AsyncIterator, Collection, Mapping
from dataclasses import dataclass, replace

from kvorum.api.declaration import ROOT, Context, TaskLog
from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.features import TODAYS_FORMS
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.keep import going_back, rules
from kvorum.core.keep.permit import NOTHING, Permit, Thing
from kvorum.core.keep.replicas import UNDO_S
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.core.recovery import DaemonLog
from kvorum.core.stopwatches import Stopwatches
from kvorum.core.task_lines import result
from kvorum.guests.lifecycle.disk_failures import DiskFailures
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import free_key
from kvorum.guests.model.config.references import own_volumes, volume_references
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.guests.operations.snapshots.disks import Disks
from kvorum.guests.operations.snapshots.snapshots import Snapshots
from kvorum.guests.operations.volumes.settling import warn_on_error
from kvorum.storage import Storages
from kvorum.storage.errors import NoSpace
from kvorum.storage.names import is_cloudinit_volume
from kvorum.storage.snapshot_cost import has_slow_snapshots, is_short
from kvorum.storage.space import Need
from kvorum.store.node_versions import node_versions

log = logging.getLogger(__name__)

NOTE = "The state before going back. It expires after a day, unless you change this note."
LOOK_S = 6 * TICK_S
MAX_SNAPSHOTS, MAX_LINES = 500, 12_000
"""Only an administrator may add a snapshot to a larger file, because reading that holds up other requests."""


@dataclass(frozen=True, slots=True)
class Scope:
    """How a guest's present state can be kept."""

    disks: Mapping[str, Disk]
    """The disks that get a snapshot on their storage. One that is not attached has a key ``unusedN``."""
    unable: list[str]
    """The keys of the disks that would need such a snapshot, but can't have one."""


def scope(ctx: Context, config: GuestConfig, written: Collection[str] = (), *, runs: bool = False) -> Scope:
    """Returns how to keep a guest's state before the volumes ``written`` are overwritten.

    QEMU can't take a snapshot of a read-only disk, so a guest that ``runs`` meanwhile can't keep one.
    """
    disks, is_free = tree.disks(config), _may_choose_disks(ctx)
    for ref in volume_references(config, snapshots=False) if is_free else ():
        is_attached = ref.key in config.disks and not ref.pending
        is_covered = ref.disk.file in (disk.file for disk in disks.values())
        if ref.disk.file in written and not is_covered and not (runs and is_attached):
            key = ref.key if is_attached else free_key("unused", disks)
            disks[key] = ref.disk if is_attached else Disk(ref.disk.file, {})
    closed, able = Disks(ctx.service(Storages), config.vmid, None, config.type), {}
    for key, disk in disks.items():
        with contextlib.suppress(KvorumError):
            closed.check({key: disk})
            able[key] = disk
    unable = [key for key, disk in disks.items() if key not in able and (disk.file in written or not is_free)]
    return Scope(able, unable)


def _may_choose_disks(ctx: Context) -> bool:
    """The previous release takes it that a snapshot has just the writable disks."""
    return node_versions(ctx.store).all_have(TODAYS_FORMS)


def is_full(ctx: Context, config: GuestConfig) -> bool:
    """Returns whether a guest has as many snapshots as the caller may give it."""
    is_large = len(tree.names_of(config)) >= MAX_SNAPSHOTS or len(config.document.lines) >= MAX_LINES
    return is_large and not ctx.allowed("/", "Sys.Modify")


def may_undo(ctx: Context, vmid: int) -> bool:
    """Returns whether the caller may go back to a snapshot."""
    return any(ctx.allowed(f"/vms/{vmid}", each) for each in ("VM.Snapshot", "VM.Snapshot.Rollback"))


@dataclass(frozen=True, slots=True)
class Damage:
    """What is wrong with a guest's disks."""

    missing: frozenset[str]
    """The guest's volumes that this node lacks, also those of its snapshots."""
    keys: frozenset[str]
    """The keys of the attached disks among them."""
    is_serious: bool
    """Whether the guest could not go back to a snapshot of the other disks."""


async def damage_of(ctx: Context, config: GuestConfig) -> Damage:
    """Looks at a guest's volumes. One that can't be read, or whose storage is off, is not missing."""
    missing, is_unsound = await _look(ctx.service(GuestManager), config)
    keys = frozenset(key for key, disk in tree.disks(config).items() if disk.file in missing)
    is_essential = keys == tree.disks(config).keys() or "rootfs" in keys or not _may_choose_disks(ctx)
    has_failed = bool(ctx.service(DiskFailures).of(config.vmid))
    return Damage(missing, keys, is_unsound or has_failed or (bool(keys) and is_essential))


async def _look(manager: GuestManager, config: GuestConfig) -> tuple[frozenset[str], bool]:
    """Returns the missing volumes, and whether an attached one can't be read."""
    storages, attached = manager.storages, {disk.volume for disk in tree.disks(config).values()}
    volumes = [each for each in own_volumes(config) if not is_cloudinit_volume(each)]
    try:
        manager.gate.ask_participants(Operation(Kind.SNAPSHOT, config.vmid, Origin.USER))
    except KvorumError:  # the guest's local disks are on another node, which keeps them
        shared = {entry.id for entry in storages.config().entries if entry.shared}
        return frozenset(str(each) for each in volumes if each.storage not in shared), True
    missing, is_unsound = set(), False
    for volume in volumes:
        try:
            if not await storages.of(volume).exists(volume):
                missing.add(str(volume))
            elif volume in attached:
                await storages.of(volume).size(volume)  # this reads an image's header
        except KvorumError:
            is_unsound |= volume in attached
    return frozenset(missing), is_unsound


async def for_restore(
    ctx: Context, options: RestoreOptions, config: GuestConfig
) -> tuple[RestoreOptions, list[str]]:
    """Returns the options with what a restore over a guest can keep, and a warning about the rest."""
    if options.is_planned:
        return options, []
    damage = await damage_of(ctx, config)
    is_barred = bool(config.template or config.lock)
    is_possible = not (damage.is_serious or is_barred or scope(ctx, config).unable or is_full(ctx, config))
    warnings = [f"the volume of {key} is missing, so the kept states lack it" for key in sorted(damage.keys)]
    if lost := sorted({*tree.names_of(config)} - tree.surviving(config, damage.missing).keys()):
        warnings.append(f"their disks are missing, so these snapshots are lost: {', '.join(lost)}")
    kept = replace(options, keeps_snapshots=True, keeps_present=is_possible, keeps_disks=not is_possible)
    return kept, warnings


async def lost_volumes(
    manager: GuestManager, config: GuestConfig | None, *, keeps_snapshots: bool
) -> frozenset[str]:
    """Returns the missing volumes that a restored guest forgets. Call this before a new one gets a name."""
    return (await _look(manager, config))[0] if config and keeps_snapshots else frozenset()


def given_up(
    config: GuestConfig | None, lost: Collection[str], *, keeps_snapshots: bool
) -> tuple[list[VolumeId], Permit]:
    """Returns the volumes that a restore over a guest may remove, and the restore's permit.

    The ``lost`` volumes are not among them, because they may come back with their disk.
    """
    if config is None:
        return [], NOTHING
    staying = tree.surviving(config, lost) if keeps_snapshots else {}
    needed = {ref.volume for ref in volume_references(config) if ref.snapshot in staying}
    volumes = [each for each in own_volumes(config) if str(each) not in lost]
    states = (Thing.of_state(config.vmid, name) for name in tree.names_of(config) if name not in staying)
    permit = going_back.replaced_by_restore(volumes, states, needed=needed)
    return [each for each in volumes if permit.covers(Thing.of_volume(each))], permit


async def make_room(ctx: Context, vmid: int, needs: Collection[Need], task_log: TaskLog) -> None:
    """Delete the states that earlier restores have kept, the oldest first, if a restore then fits."""
    registry, space = ctx.service(GuestManager).registry, ctx.service(Storages).space
    config, going, credits = registry.config(vmid), list[str](), list[Need]()
    snapshots = [each for each in tree.snapshots(config).values() if each.until and each.step is None]
    while True:
        with contextlib.suppress(NoSpace):
            await space.check([*needs, *credits])
            break
        if not snapshots:
            return
        after = tree.deleted(config, (oldest := snapshots.pop(0)).name)
        freed = {*own_volumes(config)} - {*own_volumes(after)}
        sizes = {ref.volume: ref.disk.size_bytes or 0 for ref in volume_references(config)}
        if useful := [each for each in freed if any(need.storage == each.storage for need in needs)]:
            volumes = ctx.service(Storages).volumes
            credits += [Need(each.storage, -await volumes.data_bytes(each, sizes[each])) for each in useful]
            going.append(oldest.name)
            config = after
    for name in going:
        task_log.warn(f"the snapshot '{name}' gives way, because the restored disks need its space")
        permit = rules.gives_way([Thing.of_state(vmid, name)], kept=())
        await ctx.service(Snapshots).delete(vmid, name, permit, who=ctx.identity.name, log=task_log)


@contextlib.asynccontextmanager
async def keeping(
    ctx: Context,
    vmid: int,
    task_log: TaskLog,
    *,
    wanted: bool,
    written: Collection[str] = (),
    with_memory: bool = False,
    is_promised: bool = True,
) -> AsyncIterator[None]:
    """Take the snapshot, if ``wanted``. It goes again if the block fails without changing the guest.

    ``written`` are the volumes that the block overwrites. Unless it ``is_promised``, the snapshot
    gives way at once if space is short afterwards.
    """
    if not wanted:
        yield
        return
    snapshots, registry, who = ctx.service(Snapshots), ctx.service(GuestManager).registry, ctx.identity.name
    name = await _take(ctx, vmid, written, with_memory, task_log)
    try:
        yield
    except Exception:
        config = registry.config(vmid)
        if config.text("parent") == name and not config.lock:
            permit = rules.scratch([Thing.of_state(vmid, name)])
            await warn_on_error(snapshots.delete(vmid, name, permit, who=who, log=task_log), task_log)
        raise
    if await is_short(ctx.service(Storages), _volumes(tree.snapshot(registry.config(vmid), name))):
        if is_promised:
            task_log.line(f"the former state is in {name}, but soon gives way, as its storage is nearly full")
            return
        task_log.line("the former state is not kept, because its storage is nearly full")
        permit = rules.gives_way([Thing.of_state(vmid, name)], kept=())
        await warn_on_error(snapshots.delete(vmid, name, permit, who=who, log=task_log), task_log)
    elif may_undo(ctx, vmid):
        task_log.line(result(f"to undo this within a day, go back to {name}"))
    else:
        task_log.line(result(f"an administrator can undo this within a day, by going back to {name}"))


async def _take(ctx: Context, vmid: int, written: Collection[str], with_memory: bool, log: TaskLog) -> str:
    manager, now = ctx.service(GuestManager), int(time.time())
    config = manager.registry.config(vmid)
    name = _free_name(config, now)

    async def take(disks: Mapping[str, Disk]) -> None:
        extra = tree.expiry(name, until=now + UNDO_S) | tree.covering(config, disks)
        await ctx.service(Snapshots).take(
            vmid, name, description=NOTE, with_memory=with_memory, extra=extra, who=ctx.identity.name, log=log
        )

    found = scope(ctx, config, written, runs=manager.running(vmid) is not None)
    missing = frozenset() if written else (await damage_of(ctx, config)).keys
    try:
        if found.unable:
            raise GuestError(f"the format or the storage of {found.unable[0]} has no snapshots")
        try:
            await take({key: disk for key, disk in found.disks.items() if key not in missing})
        except KvorumError as error:  # a broken image is a common reason for a restore
            if written or not _may_choose_disks(ctx):
                raise
            log.line(f"the present disks are kept as they are, because they can't get a snapshot: {error}")
            await take({})
    except KvorumError as error:
        raise GuestError(
            f"the present state can't be kept: {error}; to go back and lose it, add --keep 0 to "
            f"'{config.type.timeline(vmid)} --go-back'"
        ) from error
    return name


def _free_name(config: GuestConfig, now: int) -> str:
    taken = tree.names_of(config)
    while (name := time.strftime("undo-%Y%m%d-%H%M%S", time.localtime(now))) in taken:
        now += 1
    return name


def _volumes(snapshot: tree.Snapshot) -> set[str]:
    return {disk.file for disk in (snapshot.disks | snapshot.whole_disks).values()}


class Expiry:
    """Deletes the snapshots of this node's guests whose day is over, or whose storage is nearly full."""

    def __init__(
        self, manager: GuestManager, storages: Storages, snapshots: Snapshots, ages: Stopwatches
    ) -> None:
        self._manager, self._storages, self._snapshots = manager, storages, snapshots
        self._ages = ages
        self._has_any = False
        guests = manager.store.on_files(f"nodes/{manager.store.node}/")
        self.reconciler = Reconciler(
            "expired snapshots", self.sweep, on=[guests], every_s=LOOK_S, while_=lambda: self._has_any,
            pause_s=TICK_S,
        )  # fmt: skip

    async def sweep(self) -> None:
        """Delete the snapshots that are due. Those of a busy guest wait for the next sweep."""
        registry, found = self._manager.registry, dict[str, tree.Snapshot]()
        for vmid in (vmid for vmid in registry.vmids() if b",until=" in registry.file(vmid).data):
            with contextlib.suppress(KvorumError):
                snapshots = tree.snapshots(registry.config(vmid)).values()
                found |= {f"{vmid}/{each.name}/{each.taken_at}": each for each in snapshots if each.until}
        self._has_any = bool(found)
        for key, age_s in (await self._ages.read("snapshots", found)).items():
            try:
                await self._sweep(found[key], age_s)
            except (KvorumError, TimeoutError) as error:
                log.debug("guest %d: its expired snapshots are deleted later: %s", found[key].vmid, error)

    async def _sweep(self, snapshot: tree.Snapshot, age_s: float) -> None:
        registry, gate = self._manager.registry, self._manager.gate
        vmid, name = snapshot.vmid, snapshot.name
        if (permit := await self._permit(snapshot, age_s)) is NOTHING:
            return
        # The deletion must not wait behind a start, or behind a new note that keeps the snapshot.
        await clock.pass_turn()  # an operation that waits for the mutex takes it
        if gate.busy(vmid) is None and tree.snapshot(registry.config(vmid), name).until:
            await self._snapshots.delete(vmid, name, permit, who=ROOT, log=DaemonLog())
            if age_s < UNDO_S:
                log.warning("guest %d: '%s' has given way, because its storage is nearly full", vmid, name)

    async def _permit(self, snapshot: tree.Snapshot, age_s: float) -> Permit:
        state = Thing.of_state(snapshot.vmid, snapshot.name)
        short = await is_short(self._storages, _volumes(snapshot))
        permit = going_back.undo_state(state, age_s=age_s, is_short=short)
        is_due = permit.covers(state) and snapshot.step is None
        return permit if is_due and not await self._must_wait(snapshot.vmid, snapshot) else NOTHING

    async def _must_wait(self, vmid: int, snapshot: tree.Snapshot) -> bool:
        """Returns whether a running guest has a disk read-only, or would pause without need of the space."""
        if self._manager.running(vmid) is None:
            return False
        config = self._manager.registry.config(vmid)
        covered = {disk.file for disk in snapshot.disks.values()}
        attached = {key: disk for key, disk in config.disks.items() if disk.file in covered}
        if any(tree.is_never_written(key, disk) for key, disk in attached.items()):
            return True
        volumes = {disk.file for disk in attached.values()}
        slow = [volume for volume in volumes if await has_slow_snapshots(self._storages, volume)]
        return bool(slow) and not await is_short(self._storages, volumes)
