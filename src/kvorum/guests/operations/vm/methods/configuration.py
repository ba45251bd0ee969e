"""API methods that create, configure, unlock and destroy guests, and show their command lines."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from pydantic import Field

from kvorum.api.access import put_in_pool, read_users, rights_on
from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    Privilege,
    RootOnly,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.core.stored_secrets import MASK
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.claims import check_kept_disks, check_luns
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.changes import ConfigChange, pending_notices, reverted
from kvorum.guests.model.config.drives import is_disk_key, parse_drives
from kvorum.guests.model.firewall import with_kept_switches
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import SUSPENDED
from kvorum.guests.model.running import LogLine
from kvorum.guests.model.vm_config import Cpu, VmConfig, cpu_models
from kvorum.guests.operations import sizes
from kvorum.guests.operations.cluster_options import mac_prefix
from kvorum.guests.operations.destroy import destroy_work
from kvorum.guests.operations.parameters import SkipLock, VmPath, emptied, settings_of, words
from kvorum.guests.operations.rate import import_rates_kib_s
from kvorum.guests.operations.restoring import RestoreOptions, Restoring
from kvorum.guests.operations.rights import Request, check_may_create, check_rights
from kvorum.guests.operations.vm.change import Changes
from kvorum.guests.operations.vm.hibernate.hibernation import Hibernator
from kvorum.guests.operations.vm.methods.reading import (
    BASE,
    snapshot_config,
)
from kvorum.guests.operations.vm.methods.settings import (
    CONFIG_OWN,
    CREATE_OWN,
    ConfigBase,
    ConfigParameters,
    CreateParameters,
)
from kvorum.guests.operations.volumes.creation import (
    VolumeCreator,
    import_needs,
    new_identity,
    with_generated_values,
)
from kvorum.guests.operations.volumes.preconditions import check_drives, unless_slow
from kvorum.guests.operations.volumes.unfinished import CREATE_LOCK, Unfinished
from kvorum.guests.placement import offers
from kvorum.guests.qemu.arguments import Link
from kvorum.guests.qemu.disks import Drive
from kvorum.guests.vm.cloudinit import given_passwords
from kvorum.guests.vm.machine import machine_versions
from kvorum.guests.vm.machine.commandline import Wiring, command_line, socket_names
from kvorum.guests.vm.machine.devices import Extras, devices_of
from kvorum.storage import Storages

_CONFIG = Privilege(
    "/vms/{vmid}", "VM.Config.Disk", "VM.Config.CDROM", "VM.Config.CPU", "VM.Config.Memory",
    "VM.Config.Network",
    "VM.Config.HWType", "VM.Config.Options", "VM.Config.Cloudinit", any_of=True,
)  # fmt: skip


class ShowCommandParameters(VmPath):
    pretty: Boolean = Field(False, description="Print each option on its own line.")
    snapshot: str | None = Field(None, description="Show the command line for this snapshot.")


class DestroyParameters(VmPath):
    purge: Boolean = Field(
        False,
        description="Also remove the VM's HA resource and replication jobs, and take it out of backup jobs.",
    )
    destroy_unreferenced_disks: Boolean = Field(
        False,
        alias="destroy-unreferenced-disks",
        description=(
            "Also destroy disk images on this node's storages that carry the VMID but are not in the VM's "
            "configuration."
        ),
    )
    skiplock: SkipLock = False


@method(
    "POST",
    "/nodes/{node}/qemu",
    permission=LoggedIn(),
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("qm create", "vmid"),),
)
async def create(ctx: Context, p: CreateParameters) -> Work:
    """Create a VM with the given settings, or restore one from the backup in ``archive``."""
    check_may_create(ctx, p.vmid, p.pool, restores=bool(p.archive))
    if p.archive:
        return await _restore_work(ctx, p, p.archive)
    restore_flags = {
        "force": p.force,
        "live-restore": p.live_restore,
        "archive-node": p.archive_node,
        "shutdown": p.shutdown,
    }
    if misused := [name for name, value in restore_flags.items() if value]:
        raise ParameterError(dict.fromkeys(misused, "can only be used with 'archive'"))
    given = settings_of(p, CREATE_OWN)
    settings = with_generated_values(p.vmid, given, mac_prefix(ctx))
    check_rights(ctx, Request(Kind.CREATE, p.vmid, chosen=settings, pool=p.pool or ""))
    manager, storages, who = ctx.service(GuestManager), ctx.service(Storages), ctx.identity.name
    unfinished = ctx.service(Unfinished)
    creation = Operation(Kind.CREATE, p.vmid, Origin.USER)
    manager.gate.check(creation)
    settings = {**new_identity(manager.starter.facts.version), **settings}
    settings |= hardware_for(ctx, VmConfig.parse(p.vmid, ""), settings)
    rates = import_rates_kib_s(ctx, settings, p.bwlimit)
    manager.registry.check_free(p.vmid, GuestType.VM)
    manager.check_unused(p.vmid)
    await check_drives(storages, settings)
    await check_luns(storages, p.vmid, parse_drives(settings))
    check_kept_disks(ctx.store, VmConfig.parse(p.vmid, ""), settings)
    # A script may set the minimum first, and the memory afterwards.
    given_minimum = {} if p.must_fit or "balloon" not in settings else {"balloon": settings["balloon"]}
    _check_memory(ctx, VmConfig.parse(p.vmid, "").edit(given_minimum), settings, must_fit=p.must_fit)
    async with unless_slow():
        await storages.space.check(await import_needs(storages, settings))

    async def run(log: TaskLog) -> None:
        if rights := rights_on(read_users(ctx.store), f"/vms/{p.vmid}"):
            log.line(f"VM {p.vmid}: these permissions already exist: {'; '.join(rights)}")
        empty = VmConfig.parse(p.vmid, "", manager.registry.path(p.vmid))
        async with (
            manager.gate.hold(creation),
            unfinished.operation(p.vmid, "create", creates_guest=True, log=log) as operation,
        ):
            await manager.registry.create(empty.edit({"lock": CREATE_LOCK}), who)
            with_volumes = await VolumeCreator(storages, p.vmid, operation, log.line, rates).create_volumes(
                settings
            )
            passwords = given_passwords(given, settings)
            await manager.registry.edit(
                p.vmid, with_volumes, frozenset({"lock"}), who=who, passwords=passwords
            )
        if p.pool:
            await put_in_pool(ctx.store, p.pool, p.vmid, who=who)
        if p.start:
            await power.start(manager, p.vmid, who, log)

    return Work("qmcreate", str(p.vmid), run, result=f"VM {p.vmid} is created")


async def _restore_work(ctx: Context, p: CreateParameters, archive: str) -> Work:
    given = settings_of(p, CREATE_OWN)
    if drives := [key for key in given if is_disk_key(key) or key == "cdrom"]:
        raise ParameterError(
            dict.fromkeys(drives, "the disks come from the backup; add others after the restore")
        )
    changes = with_generated_values(p.vmid, given, mac_prefix(ctx))
    options = RestoreOptions(
        p.vmid, archive, p.storage or "", unique=p.unique, force=p.force, start=p.start, live=p.live_restore,
        pool=p.pool or "", rate_kib_s=p.bwlimit, changes=changes, passwords=given_passwords(given, changes),
        archive_node=p.archive_node or "", shutdown=p.shutdown,
    )  # fmt: skip
    return await ctx.service(Restoring).work(ctx, options)


@method("PUT", f"{BASE}/config", permission=_CONFIG, where=Where.NODE, protected=True,
        commands=(Command("qm set", "vmid"),))  # fmt: skip
async def update(ctx: Context, p: ConfigParameters) -> None:
    """Change or remove settings of a VM.

    The answer comes when the change is done. For changes that create disks, prefer the POST method, which
    runs as a task.
    """
    change = _options(ctx, p)
    drives = {key: value for key, value in change.changes.items() if is_disk_key(key)}
    cds = {key: value for key, value in drives.items() if Disk.parse(value).is_cdrom}
    await check_drives(ctx.service(Storages), cds)  # disks are checked by ``_change``
    ctx.warnings.extend(await _change(ctx, p, change, lambda text: None))


@method("POST", f"{BASE}/config", permission=_CONFIG, where=Where.NODE, protected=True, task=True)
async def update_task(ctx: Context, p: ConfigParameters) -> Work:
    """Change or remove settings of a VM in a task, which suits slow changes such as new disks."""
    manager = ctx.service(GuestManager)
    manager.registry.check_digest(p.vmid, p.digest)
    change = _options(ctx, p)
    change.check()
    manager.gate.check(Operation(Kind.CONFIGURE, p.vmid, Origin.USER, skiplock=p.skiplock))
    await check_drives(ctx.service(Storages), change.changes)

    async def run(log: TaskLog) -> None:
        for notice in await _change(ctx, p, change, log.line):
            log.line(str(notice))  # no warning, because clients expect the status OK

    return Work("qmconfig", str(p.vmid), run)


@method("DELETE", BASE, permission=Privilege("/vms/{vmid}", "VM.Allocate"), where=Where.NODE, protected=True,
        task=True, commands=(Command("qm destroy", "vmid"),),
        affects=Affects(SubjectType.GUEST, "{vmid}"))  # fmt: skip
async def destroy(ctx: Context, p: DestroyParameters) -> Work:
    """Remove a stopped VM: its configuration and all volumes that it owns."""
    operation = Operation(Kind.DESTROY, p.vmid, Origin.USER, purge=p.purge, skiplock=p.skiplock)
    return await destroy_work(ctx, operation, unreferenced=p.destroy_unreferenced_disks)


@method("POST", "/kvorum/nodes/{node}/qemu/{vmid}/unlock", permission=RootOnly(), where=Where.NODE,
        protected=True, commands=(Command("qm unlock", "vmid"),))  # fmt: skip
async def unlock(ctx: Context, p: VmPath) -> None:
    """Remove a VM's lock if no operation is using the VM.

    Unlocking a hibernated VM discards its saved memory.
    """
    manager = ctx.service(GuestManager)
    async with manager.gate.hold(Operation(Kind.UNLOCK, p.vmid, Origin.USER)):
        lock = manager.registry.vm_config(p.vmid).lock
        if lock == SUSPENDED and manager.qemu(p.vmid) is None:
            await ctx.service(Hibernator).forget(p.vmid, ctx.identity.name)
        elif lock:
            await manager.registry.edit(p.vmid, {}, frozenset({"lock"}), who=ctx.identity.name)


@method("GET", "/kvorum/nodes/{node}/qemu/{vmid}/showcmd", permission=RootOnly(), where=Where.NODE,
        protected=True, commands=(Command("qm showcmd", "vmid", output="qm_showcmd"),))  # fmt: skip
async def show_command(ctx: Context, p: ShowCommandParameters) -> list[str | list[str]]:
    """Show the command line that starts the VM.

    With ``snapshot``, the command line is built from that snapshot's settings. ``pretty`` puts each option on
    its own line. The file descriptors that QEMU would inherit are numbered from 3 upwards.
    """
    manager, storages = ctx.service(GuestManager), ctx.service(Storages)
    config = manager.registry.vm_config(p.vmid)
    config = snapshot_config(config, p.snapshot) if p.snapshot else config.applied()
    numbers = {name: 3 + index for index, name in enumerate(socket_names(config))}
    drives = {}
    for key, disk in config.disks.items():
        if (volume := disk.volume) is not None:
            kind = storages.of(volume)
            drives[key] = Drive(kind.location(volume), kind.format(volume), waits=kind.capabilities.waits)
    links, next_fd = {}, 3 + len(numbers)
    for key, nic in config.nics.items():
        taps = nic.queues if nic.bridge else 0
        links[key] = Link(tuple(range(next_fd, next_fd + taps)))
        next_fd += taps
    tpm = next_fd if "tpmstate0" in config.disks else None
    extras = Extras()
    for device in devices_of(config):
        device.preview(config, manager.starter.host_devices, extras)
    wiring = Wiring(numbers, drives, links, tpm, extra=extras.arguments, shares_memory=extras.shares_memory)
    arguments = command_line(manager.starter.with_cpu_model(config), manager.starter.facts, wiring)
    return [*_by_option(arguments)] if p.pretty else [*arguments]


def _by_option(arguments: Sequence[str]) -> Iterator[list[str]]:
    """Split a command line into groups: first the program, then one group for each option and its values."""
    line: list[str] = []
    for word in arguments:
        if word.startswith("-") and line:
            yield line
            line = []
        line.append(word)
    yield line


def _options(ctx: Context, p: ConfigBase) -> ConfigChange:
    """Returns the requested changes. Raises ``KvorumError`` if they are invalid or not permitted."""
    manager = ctx.service(GuestManager)
    given, config = settings_of(p, CONFIG_OWN), manager.registry.vm_config(p.vmid)
    present = {**config.settings, **config.pending.changes}
    settings = with_kept_switches(ctx.store, given, present)
    settings = with_generated_values(p.vmid, settings, mac_prefix(ctx), present)
    for key in ("args", "cipassword"):
        if getattr(p, key, None) == MASK:  # the client has sent back what it has read
            del settings[key]
    delete, revert = frozenset(words(p.delete)) | emptied(p, CONFIG_OWN), frozenset(words(p.revert))
    check_rights(ctx, Request(Kind.CONFIGURE, p.vmid, config, chosen=settings, removed=delete | revert))
    if settings.get("template") == "1":
        manager.gate.ask_participants(Operation(Kind.TEMPLATE, p.vmid, Origin.USER))
    files = {disk.file for disk in config.disks.values() if disk.flag("replicate", True)}
    new = {k: v for k, v in settings.items() if is_disk_key(k) and Disk.parse(v).file not in files}
    manager.gate.ask_participants(Operation(Kind.CONFIGURE, p.vmid, Origin.USER, drives=new))
    if {"cpu", "machine", "ostype"} & {*settings, *delete}:
        pinned = hardware_for(ctx, reverted(config, revert).applied(), settings, delete)
        if "machine" not in revert:  # the pin is no change of the caller's, so it needs no right
            delete -= pinned.keys() - settings.keys()
            settings |= pinned
    if {"memory", "balloon"} & settings.keys():
        _check_memory(ctx, reverted(config, revert).applied(), settings, must_fit=p.must_fit)
    rates = import_rates_kib_s(ctx, settings, None)
    return ConfigChange(
        settings, delete, revert, p.force, rates, given_passwords(given, settings), p.reverts_failed
    )


def _check_memory(ctx: Context, config: VmConfig, changes: Mapping[str, str], *, must_fit: bool) -> None:
    """Check a change of a VM's memory or of its minimum. Values that a client only sends back pass."""
    after = config.edit({key: changes[key] for key in ("memory", "balloon") if key in changes})
    memory, minimum = after.memory_mib, after.number("balloon", 0)
    if minimum > memory and (must_fit or minimum != config.number("balloon", 0)):
        raise ParameterError(
            {"balloon": f"the minimum of {minimum} MiB is more than the VM's memory of {memory} MiB"},
            causes={"balloon": ErrorCode.MINIMUM_ABOVE_MEMORY.cause(memory=memory)},
        )
    if memory != config.memory_mib:
        sizes.check_memory(ctx, memory, must_fit=must_fit)


def hardware_for(
    ctx: Context, config: VmConfig, changes: Mapping[str, str], delete: Collection[str] = ()
) -> dict[str, str]:
    """Returns the machine version that a change of ``config`` pins for Windows.

    Raises ``ParameterError`` if the change names a custom CPU model that does not exist.
    """
    starter = ctx.service(GuestManager).starter
    if changes.get("cpu", config.text("cpu")) != config.text("cpu"):
        cpu = Cpu.parse(changes["cpu"])
        if cpu_models.resolve(cpu, starter.cpu_models()) is None:
            raise ParameterError({"cpu": str(cpu_models.missing(cpu.type))})
    if {"ostype", "machine"}.isdisjoint((*changes, *delete)):
        return {}
    return machine_versions.pin(config, changes, delete, offers.common_machine_types(ctx.store, starter))


async def _change(ctx: Context, p: ConfigBase, change: ConfigChange, log_line: LogLine) -> list[str]:
    """Returns what the caller should know about pending changes."""
    await check_luns(ctx.service(Storages), p.vmid, parse_drives(change.changes))
    await changes_of(ctx).make(
        p.vmid, change, who=ctx.identity.name, digest=p.digest or "", skiplock=p.skiplock, log_line=log_line
    )
    return pending_notices(ctx.service(GuestManager).registry.vm_config(p.vmid), change)


def changes_of(ctx: Context) -> Changes:
    """Returns the object that changes guests' configurations and disks."""
    return Changes(ctx.service(GuestManager), ctx.service(Storages), ctx.service(Unfinished))
