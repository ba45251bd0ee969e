"""API methods that import VMs from VMware, and move them to virtio."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Literal, NotRequired, TypedDict

from pydantic import AliasChoices, Field

from kvorum.api.access import put_in_pool
from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    NodeName,
    Parameters,
    Privilege,
    StorageName,
    TaskLog,
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.stored_secrets import MASK
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.claims import check_kept_disks, check_luns
from kvorum.guests.model.config.drives import parse_drives
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.cluster_options import mac_prefix
from kvorum.guests.operations.parameters import VmPath, WithSettings, settings_of, with_settings
from kvorum.guests.operations.rate import import_rates_kib_s, rate_kib_s
from kvorum.guests.operations.rights import Request, check_may_create, check_rights, check_target
from kvorum.guests.operations.same_macs import same_macs
from kvorum.guests.operations.vm.importing import mapping, virtio
from kvorum.guests.operations.vm.importing.imports import Imports, Job, Target
from kvorum.guests.operations.vm.importing.partial import PartialCopies
from kvorum.guests.operations.vm.methods import appliance, configuration
from kvorum.guests.operations.vm.methods.configuration import hardware_for
from kvorum.guests.operations.vm.methods.settings import CREATE_OWN, ConfigParameters, CreateParameters
from kvorum.guests.operations.volumes.creation import new_identity, with_generated_values
from kvorum.guests.operations.volumes.preconditions import check_drives
from kvorum.guests.vm.cloudinit import given_passwords
from kvorum.storage import Storages
from kvorum.storage.imports.vmware import plan, sources
from kvorum.storage.roles.allocation import Allocation

_SOURCE = "A VM of an esxi storage, or a VMX file such as nas:import/web/web.vmx. Root may give a path."


class NodePath(Parameters):
    node: NodeName


class SourceParameters(NodePath):
    source: str = Field(description=_SOURCE)


class ImportBase(WithSettings):
    """The parameters of an import. Settings of the VM override those of the source."""

    node: NodeName = Field(description="The node that the VM is created on.")
    vmid: Vmid = Field(description="The id that the VM gets.")
    source: str = Field(
        validation_alias=AliasChoices("source", "manifest"),  # a node with 0.6 forwards the second name
        description=f"{_SOURCE} Root may also name an OVA or OVF file.",
    )
    storage: StorageName = Field(description="The storage for the new disks.")
    storage_map: str | None = Field(
        None, alias="storage-map",
        description="Other storages for datastores or single disks, such as datastore2=slow,scsi0:1=fast.",
    )  # fmt: skip
    format: Literal["raw", "qcow2", "vmdk"] | None = Field(None, description="The format of the new disks.")
    format_map: str | None = Field(
        None, alias="format-map",
        description="Other formats for the disks on some storages, such as local=qcow2.",
    )  # fmt: skip
    bridge: str | None = Field(
        None, description="The bridge of the network cards: NAME, NAME:VLAN, or none. The default is vmbr0."
    )
    bridge_map: str | None = Field(
        None, alias="bridge-map", description="Other bridges for VMware's networks, such as DMZ=vmbr1:20."
    )
    unique: Boolean = Field(False, description="Give the VM new MAC addresses and a new SMBIOS UUID.")
    virtio: Boolean = Field(False, description="Use virtio at once. The VM's system must have the drivers.")
    start: Boolean = Field(False, description="Start the VM as soon as it is imported.")
    pool: str | None = Field(None, description="An existing pool that the VM becomes a member of.")
    bwlimit: int | None = Field(
        None, ge=0, description="The speed limit in KiB/s, instead of the one for restores. 0: no limit."
    )
    dryrun: Boolean = Field(
        False, description="Create nothing; only write the VM's settings to the task's log."
    )


if TYPE_CHECKING:
    ImportParameters = ImportBase
else:
    ImportParameters = with_settings(ImportBase)
_OWN = frozenset(field.alias or name for name, field in ImportBase.model_fields.items())


class VirtioParameters(VmPath):
    step: Literal["prepare", "switch", "undo"] = Field(
        description=(
            "prepare adds a tiny disk on virtio, so that you can install its driver. switch moves the disks "
            "and network cards to virtio, and deletes the tiny disk. undo moves them back."
        )
    )
    iso: str | None = Field(None, description="For prepare: the volume of an ISO image with the drivers.")


class FindingRow(TypedDict):
    """Something that needs attention. If it ``blocks``, the VM can't be imported."""

    type: str
    value: str
    blocks: bool
    text: str


class PlannedDisk(TypedDict):
    """A disk. ``slot`` is its place in VMware, and ``key`` its place in the new VM."""

    key: str
    slot: str
    datastore: str
    size: int


class PlannedCard(TypedDict):
    """A network card, with the name of its network in VMware."""

    key: str
    model: str
    network: str
    macaddr: NotRequired[str]


class ImportPlan(TypedDict):
    """What an import would make of a VM."""

    settings: dict[str, str | int]
    disks: list[PlannedDisk]
    cards: list[PlannedCard]
    findings: list[FindingRow]


class InterruptedImport(TypedDict):
    """An import that can be continued. ``done`` is the number of bytes that need no second copy."""

    source: str
    vmid: int
    done: int
    storages: dict[str, str]
    volumes: list[str]


@method("GET", "/kvorum/nodes/{node}/import-plan", permission=LoggedIn(), where=Where.NODE, protected=True)
async def read_plan(ctx: Context, p: SourceParameters) -> ImportPlan:
    """Get the hardware that a VM from VMware would have, and what needs attention before its import."""
    _require_source(ctx, p.source, "Datastore.Audit", "Datastore.AllocateSpace")
    source = await _open(ctx, "source", p.source)
    new = plan.plan(await source.vm())
    cards = [PlannedCard(key=key, model=card.model, network=card.network) for key, card in new.cards.items()]
    for card in cards:
        if mac := new.cards[card["key"]].mac:
            card["macaddr"] = mac
    return {
        "settings": dict(new.settings),
        "disks": [
            PlannedDisk(key=key, slot=slot, datastore=source.place_of(disk), size=disk.size)
            for key, (slot, disk) in new.disks.items()
        ],
        "cards": cards,
        "findings": [
            FindingRow(type=f.code, value=f.value, blocks=f in new.obstacles, text=f.message)
            for f in new.findings
        ],
    }


@method("POST", "/kvorum/nodes/{node}/qemu/{vmid}/import", permission=LoggedIn(), where=Where.NODE,
        protected=True, task=True, commands=(Command("qm import", "vmid", "source"),))  # fmt: skip
async def import_vm(ctx: Context, p: ImportParameters) -> Work:
    """Create a VM from one on an ESXi host, or from a VMX, OVA or OVF file. The source is only read.

    If an earlier import of the same VMware VM was interrupted on this node, this one continues it.
    """
    check_may_create(ctx, p.vmid, p.pool)
    if p.source.lower().endswith((".ova", ".ovf")):
        return await _appliance_work(ctx, p)
    _require_source(ctx, p.source, "Datastore.AllocateSpace")
    check_target(ctx, Request(Kind.CREATE, p.vmid, pool=p.pool or ""))
    manager, given = ctx.service(GuestManager), settings_of(p, _OWN)
    if not p.dryrun:
        _check_free(ctx, p)
    source = await _open(ctx, "source", p.source)
    vm = await source.vm()
    new = plan.plan(vm, ostype=given.get("ostype", ""), virtio=p.virtio)
    if new.obstacles and not p.dryrun:
        raise GuestError(f"'{p.source}' can't be imported: {new.obstacles[0]}")
    targets = _targets(ctx, p, source, new)
    settings = _settings(ctx, p, vm, new, given)
    storages = {target.storage for target in targets}
    check_rights(ctx, Request(Kind.CREATE, p.vmid, chosen=settings, storages=storages, pool=p.pool or ""))
    settings |= hardware_for(ctx, VmConfig.parse(p.vmid, ""), settings)
    await check_drives(ctx.service(Storages), settings)
    await check_luns(ctx.service(Storages), p.vmid, parse_drives(settings))
    check_kept_disks(ctx.store, VmConfig.parse(p.vmid, ""), settings)
    warnings = await _network_warnings(ctx, p.vmid, settings)

    async def show(log: TaskLog) -> None:
        for text in (*(finding.message for finding in new.findings), *warnings):
            log.warn(text)
        drives = {t.key: _drive(t, source, _formats(p).get(t.storage, p.format)) for t in targets}
        for key, value in sorted((settings | drives).items()):
            log.line(f"{key}: {MASK if key in ('args', 'cipassword') else value}")
        for key, card in new.cards.items():
            log.line(f"{key} is in VMware's network '{card.network}'")

    complete = with_generated_values(p.vmid, settings, mac_prefix(ctx))
    complete = {**new_identity(manager.starter.facts.version), **complete}
    rates = import_rates_kib_s(ctx, settings, p.bwlimit)
    job = Job(
        p.vmid, source, vm, complete, targets, rates, ctx.identity.name, given_passwords(settings, complete)
    )

    async def run(log: TaskLog) -> None:
        _log_findings(log, new)
        for text in warnings:
            log.warn(text)
        await ctx.service(Imports).run(job, log)
        if p.pool:
            await put_in_pool(ctx.store, p.pool, p.vmid, who=job.who)
        if plan.is_windows(settings["ostype"]) and not p.virtio:
            log.line(f"when Windows runs, make it faster with: qm virtio {p.vmid} prepare")
        if p.start:
            await power.start(manager, p.vmid, job.who, log)

    return Work("qmimport", str(p.vmid), show if p.dryrun else run)


@method("GET", "/kvorum/nodes/{node}/imports", permission=LoggedIn(), where=Where.NODE, protected=True,
        commands=(Command("qm imports list"),))  # fmt: skip
async def interrupted(ctx: Context, p: NodePath) -> list[InterruptedImport]:
    """List the interrupted imports of a node. Importing the same VM again continues them."""
    return [
        {
            "source": record.source,
            "vmid": record.vmid,
            "done": sum(disk.kept for disk in record.disks.values()),
            "storages": {slot: disk.volume.partition(":")[0] for slot, disk in record.disks.items()},
            "volumes": [disk.volume for disk in record.disks.values()],
        }
        for record in await ctx.service(PartialCopies).interrupted()
        if _may_use(ctx, record.source, "Datastore.Audit", "Datastore.AllocateSpace")
    ]


@method("DELETE", "/kvorum/nodes/{node}/imports", permission=LoggedIn(), where=Where.NODE, protected=True,
        task=True, commands=(Command("qm imports discard", "source"),))  # fmt: skip
async def discard(ctx: Context, p: SourceParameters) -> Work:
    """Delete what an interrupted import has copied. The source is not touched."""
    _require_source(ctx, p.source, "Datastore.AllocateSpace")
    copies = ctx.service(PartialCopies)
    copies.check_free(p.source)
    record = next((each for each in await copies.interrupted() if each.source == p.source), None)
    if record is None:
        raise ParameterError({"source": f"no import of '{p.source}' is interrupted; see 'qm imports list'"})
    for disk in record.disks.values():
        ctx.require(f"/storage/{VolumeId.parse(disk.volume).storage}", "Datastore.AllocateSpace")

    async def run(log: TaskLog) -> None:
        with copies.holding(p.source) as intent:
            await copies.discard(intent, log.line)

    return Work("imgdel", str(record.vmid), run)


@method("POST", "/kvorum/nodes/{node}/qemu/{vmid}/virtio", where=Where.NODE, protected=True,
        permission=Privilege("/vms/{vmid}", "VM.Config.Disk"),
        commands=(Command("qm virtio", "vmid", "step", output="text"),))  # fmt: skip
async def move_to_virtio(ctx: Context, p: VirtioParameters) -> str:
    """Move a stopped VM's disks and network cards to virtio, in steps after which Windows still boots.

    The answer says what to do next.
    """
    manager = ctx.service(GuestManager)
    digest, config = manager.registry.file(p.vmid).digest, manager.registry.vm_config(p.vmid)
    if manager.qemu(p.vmid) is not None:
        raise GuestError(f"VM {p.vmid} is running; shut it down first").because(
            ErrorCode.GUEST_RUNNING, vmid=p.vmid
        )
    if p.iso and p.step != "prepare":
        raise ParameterError({"iso": "can only be used with the step 'prepare'"})
    if p.step == "prepare":
        step = virtio.prepare(config.applied(), p.iso or "")
    else:
        step = (virtio.switch if p.step == "switch" else virtio.undo)(config.applied())

    async def change(values: Mapping[str, object]) -> None:
        await configuration.update(
            ctx, ConfigParameters.model_validate({"node": p.node, "vmid": p.vmid, **values})
        )

    if step.changes:
        await change({**step.changes, "delete": ",".join(step.delete) or None, "digest": digest})
    if step.helper:  # a protected VM keeps the tiny disk as an unused one
        await change({"delete": step.helper, "force": not config.flag("protection")})
    return virtio.NEXT[p.step].format(vmid=p.vmid)


def _may_use(ctx: Context, source: str, *privileges: str) -> bool:
    if source.startswith("/"):
        return ctx.identity.is_root
    return any(ctx.allowed(f"/storage/{source.partition(':')[0]}", each) for each in privileges)


def _require_source(ctx: Context, source: str, *privileges: str) -> None:
    if source.startswith("/") and not ctx.identity.is_root:
        raise PermissionDenied(f"only root can use the path '{source}'")
    if not _may_use(ctx, source, *privileges):
        raise PermissionDenied(
            f"Permission check failed (/storage/{source.partition(':')[0]}, {privileges[0]})"
        )


async def _open(ctx: Context, parameter: str, source: str) -> sources.Source:
    if not sources.is_vm(source) or re.search(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]", source):
        raise ParameterError(
            {parameter: f"{source[:200]!r} is not a VMX file; 'pvesm list STORAGE' lists the VMs"}
        )
    try:
        return await sources.open_source(source, ctx.service(Storages).get)
    except ValueError as error:
        raise ParameterError({parameter: str(error)}) from None


def _check_free(ctx: Context, p: ImportBase) -> None:
    manager = ctx.service(GuestManager)
    manager.gate.check(Operation(Kind.CREATE, p.vmid, Origin.USER))
    if owner := manager.registry.owner(p.vmid):
        raise GuestError(f"VM {p.vmid} already exists on node '{owner}'; choose another id").because(
            ErrorCode.GUEST_ID_TAKEN, vmid=p.vmid, node=owner
        )
    manager.check_unused(p.vmid)
    ctx.service(PartialCopies).check_free(p.source)


def _formats(p: ImportBase) -> dict[str, str]:
    """Returns the formats of ``format-map`` by storage. Raises ``ParameterError``."""
    mapped = (item.rpartition("=")[2].strip() for item in (p.storage_map or "").split(","))
    formats = mapping.parse_map("format-map", p.format_map, {p.storage, *mapped})
    if wrong := sorted(set(formats.values()) - {"raw", "qcow2", "vmdk"}):
        raise ParameterError({"format-map": f"'{wrong[0][:80]}' is no format; use raw, qcow2 or vmdk"})
    return formats


def _targets(ctx: Context, p: ImportBase, source: sources.Source, new: plan.Plan) -> tuple[Target, ...]:
    known = {name for slot, disk in new.disks.values() for name in (slot, source.place_of(disk))}
    chosen, targets = mapping.parse_map("storage-map", p.storage_map, known), []
    from_storage = [] if p.source.startswith("/") else [p.source.partition(":")[0]]
    for key, (slot, disk) in new.disks.items():
        storage = chosen.get(slot, chosen.get(source.place_of(disk), p.storage))
        ctx.require(f"/storage/{storage}", "Datastore.AllocateSpace")
        format = Allocation.of(ctx.service(Storages).get(storage)).check_new(
            _formats(p).get(storage, p.format)
        )
        rate = rate_kib_s(ctx, "restore", p.bwlimit, [storage, *from_storage])
        targets.append(Target(key, slot, disk, storage, format, rate))
    return tuple(targets)


def _log_findings(log: TaskLog, new: plan.Plan) -> None:
    for finding in new.findings:
        if finding.code == "file-in-folder":  # the VM may have got a wrong disk
            log.warn(finding.message)
        else:
            log.line(f"note: {finding.message}")


def _drive(target: Target, source: sources.Source, format: str | None) -> str:
    """Returns the setting with which ``qm create`` or ``qm set`` would import a disk."""
    format_option = f",format={format}" if format else ""
    return f"{target.storage}:0,import-from={source.option_for(target.disk)}{format_option}"


def _settings(
    ctx: Context, p: ImportBase, vm: plan.SourceVm, new: plan.Plan, given: Mapping[str, str]
) -> dict[str, str]:
    """Returns the new VM's settings without the imported disks. Raises ``ParameterError``."""
    if taken := sorted(given.keys() & new.disks.keys()):
        raise ParameterError(dict.fromkeys(taken, "an imported disk gets this place; choose another"))
    bridges = mapping.parse_map("bridge-map", p.bridge_map, {card.network for card in new.cards.values()})
    values = {key: value for key, value in new.settings.items() if not (p.unique and key == "smbios1")}
    values |= mapping.card_settings(new.cards, bridges, p.bridge or "vmbr0", keep_macs=not p.unique)
    values |= mapping.state_disks(vm.machine, p.storage, _formats(p).get(p.storage, p.format))
    checked = CreateParameters.model_validate({"node": p.node, "vmid": p.vmid, **values})
    return {**settings_of(checked, CREATE_OWN), **given}


async def _network_warnings(ctx: Context, vmid: int, settings: Mapping[str, str]) -> list[str]:
    """Returns a sentence for each missing bridge, and for each MAC address that another guest has."""
    resources, cards = (
        ctx.service(GuestManager).starter.resources,
        VmConfig.parse(vmid, "").edit(settings).nics,
    )
    warnings = [
        f"{key}: node '{ctx.store.node}' has no bridge '{card.bridge}', so the VM won't start; create it, or "
        "choose another with --bridge"
        for key, card in cards.items()
        if card.bridge and not resources.bridge_exists(card.bridge)
    ]
    return warnings + await same_macs(ctx, vmid, cards)


async def _appliance_work(ctx: Context, p: ImportBase) -> Work:
    if not ctx.identity.is_root:
        raise PermissionDenied("only root can import an OVA or OVF file this way; use 'import-metadata'")
    values = p.model_dump(by_alias=True, exclude_defaults=True)
    values["manifest"] = values.pop("source")
    if others := sorted(values.keys() - appliance.OvfParameters.model_fields.keys()):
        raise ParameterError(
            dict.fromkeys(others, "can only be used with a VMX file; run 'qm set' afterwards")
        )
    work: Work = await appliance.import_ovf(ctx, appliance.OvfParameters.model_validate(values))
    return work
