"""API methods that check and start a guest's migration to another node.

The module ``migration.migrations`` does the work. The module ``incoming`` has the target node's API methods.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.guests.config.references import volume_references
from kvorum.guests.fit import Code, Finding
from kvorum.guests.fit.model import Verdict
from kvorum.guests.gate import Kind, Origin
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.migration.fit import verdicts
from kvorum.guests.migration.left_behind import left_behind
from kvorum.guests.migration.migrations import MigrationRequest, Migrations
from kvorum.guests.parameters import VmPath, storage_map
from kvorum.guests.rights import Request, check_rights
from kvorum.guests.vm.needs import VmNeeds
from kvorum.interface import (
    Boolean,
    Command,
    Context,
    NodeName,
    Privilege,
    Where,
    Work,
    method,
)
from kvorum.storage import Storages

_PATH = "/nodes/{node}/qemu/{vmid}/migrate"
_CPU_CODES = (Code.ACCELERATOR, Code.PROCESSOR)
_MIGRATE = Privilege("/vms/{vmid}", "VM.Migrate")


class PreconditionParameters(VmPath):
    target: NodeName | None = Field(
        None, description="Has no effect: the result covers all other nodes that are online."
    )


class MigrateParameters(VmPath):
    target: NodeName = Field(description="The node that the VM moves to.")
    online: Boolean = Field(
        False, description="Migrate the VM while it runs. Without this, a running VM is refused."
    )
    with_local_disks: Boolean = Field(
        default=False,
        alias="with-local-disks",
        description="Allow live migration of a VM with local disks, which are then copied.",
    )
    targetstorage: str | None = Field(
        None,
        description=(
            "The storage for local disks on the target node, or a mapping of storages as SOURCE:TARGET "
            "pairs, separated by commas. Ignored for HA-managed VMs."
        ),
    )
    bwlimit: int | None = Field(
        default=None,
        ge=0,
        description=(
            "The speed limit for the copy, in KiB/s, instead of the configured one. 0: no limit. Only "
            "privileged users can exceed the configured limit. Ignored for HA-managed VMs."
        ),
    )
    force: Boolean = Field(False, description="Has no effect.")
    migration_network: str | None = Field(
        None,
        description=(
            "The network (CIDR) over which memory and disks are sent. Default: the network in the cluster's "
            "option 'migration'. Ignored for HA-managed VMs."
        ),
    )
    migration_type: Literal["secure", "insecure"] | None = Field(
        None,
        description=(
            "'insecure' sends the memory without encryption, which is faster. Use it only on private "
            "networks. Ignored for HA-managed VMs."
        ),
    )
    with_conntrack_state: Boolean = Field(
        default=False,
        alias="with-conntrack-state",
        description="Has no effect: no firewall tracks the VM's connections.",
    )


class FindingRow(TypedDict):
    """One fact about a VM on another node. ``message`` and ``remedy`` are clauses."""

    code: str
    message: str
    remedy: str
    key: NotRequired[str]
    """The setting that the fact is about, such as ``net0``."""
    value: NotRequired[str]
    """The volume, storage, bridge or snapshot that the fact is about."""


class Refusal(TypedDict):
    """Why a VM can't migrate to a node. A node with Kvorum 0.2 gives only the storages."""

    unavailable_storages: list[str]
    obstacles: NotRequired[list[FindingRow]]
    cpu_obstacles: NotRequired[list[str]]


class LocalDisk(TypedDict):
    """A volume that is not on a shared storage."""

    volid: str
    cdrom: bool
    is_unused: bool
    size: int


class MappedResource(TypedDict):
    """The mapping that a device comes from."""

    name: str


Preconditions = TypedDict(
    "Preconditions",
    {
        "running": bool,
        "local_disks": list[LocalDisk],
        "local_resources": list[str],
        "mapped-resources": list[str],
        "mapped-resource-info": dict[str, MappedResource],
        "has-dbus-vmstate": bool,
        "warnings": NotRequired[dict[str, list[FindingRow]]],
        "unknown": NotRequired[dict[str, list[FindingRow]]],
        "allowed_nodes": list[str],
        "not_allowed_nodes": dict[str, Refusal],
    },
)
"""The possible targets of a migration, and the obstacles.

A node with Kvorum 0.2 gives neither ``warnings`` nor ``unknown``.
"""


@method("GET", _PATH, permission=_MIGRATE, where=Where.NODE, protected=True)
async def preconditions(ctx: Context, p: PreconditionParameters) -> Preconditions:
    """List a VM's possible migration targets: the online nodes for which no obstacle is known.

    ``not_allowed_nodes`` has each other node's ``obstacles``. ``warnings`` has, by node, what would trouble a
    later start there, and the snapshots and volumes that would stay behind. ``unknown`` has what could not be
    checked. Each entry has a ``code``, a ``message`` and a ``remedy``.

    The answer also lists the VM's local volumes, and its devices of the node, with and without a mapping.
    """
    manager, storages = ctx.service(GuestManager), ctx.service(Storages)
    config = manager.registry.vm_config(p.vmid)
    local: list[LocalDisk] = []
    for volume, ref in {ref.volume: ref for ref in volume_references(config) if not ref.snapshot}.items():
        entry, disk = storages.config().get(volume.storage), ref.disk
        if not entry.shared:
            unused = ref.key.startswith("unused")
            size = disk.size_bytes or 0
            local.append({"volid": str(volume), "cdrom": disk.is_cdrom, "is_unused": unused, "size": size})
    others = [m.name for m in ctx.store.membership.members if m.online and m.name != ctx.store.node]
    by_node = await verdicts(manager, storages, config, others)
    shared = {entry.id for entry in storages.config().entries if entry.shared}
    copied = (ref.volume for ref in volume_references(config) if ref.volume.storage not in shared)
    behind = await left_behind(storages, config, copied) if others else []
    by_node = {node: _with_findings(verdict, behind) for node, verdict in by_node.items()}
    refused = {node: _refusal(verdict.obstacles) for node, verdict in by_node.items() if verdict.obstacles}
    allowed = [node for node in others if node not in refused]
    devices = VmNeeds(config).devices
    mapped = {
        key: MappedResource(name=needs.mapping.partition("/")[2])
        for key, needs in devices.items()
        if needs.mapping
    }
    return {
        "running": manager.qemu(p.vmid) is not None,
        "local_disks": local,
        "local_resources": [key for key, needs in devices.items() if not needs.mapping],
        "mapped-resources": [*mapped],
        "mapped-resource-info": mapped,
        "has-dbus-vmstate": False,
        "warnings": {node: _rows(verdict.warnings) for node, verdict in by_node.items() if verdict.warnings},
        "unknown": {node: _rows(verdict.unknown) for node, verdict in by_node.items() if verdict.unknown},
        "allowed_nodes": allowed,
        "not_allowed_nodes": refused,
    }


@method("POST", _PATH, permission=_MIGRATE, where=Where.NODE, protected=True, task=True,
        commands=(Command("qm migrate", "vmid", "target"),))  # fmt: skip
async def migrate(ctx: Context, p: MigrateParameters) -> Work:
    """Move a VM to another node. If HA manages the VM, HA is asked to move it."""
    targets = storage_map(p.targetstorage)
    request = MigrationRequest(
        p.vmid,
        p.target,
        Origin.USER,
        ctx.identity.name,
        online=p.online,
        with_local_disks=p.with_local_disks,
        storages=targets,
        type=p.migration_type,
        network=p.migration_network,
        rate_kib_s=p.bwlimit,
        allowed=ctx.allowed,
    )
    work = ctx.service(Migrations).submit(request)
    others = [target for source, target in targets.items() if target != source]
    check_rights(ctx, Request(Kind.MIGRATE, p.vmid, storages=others))
    return work


def _with_findings(verdict: Verdict, findings: list[Finding]) -> Verdict:
    unknown = tuple(each for each in findings if each.code is Code.UNEXAMINED)
    warnings = tuple(each for each in findings if each not in unknown)
    return replace(verdict, warnings=verdict.warnings + warnings, unknown=verdict.unknown + unknown)


def _refusal(obstacles: tuple[Finding, ...]) -> Refusal:
    storages = sorted(found.value for found in obstacles if found.code is Code.STORAGE)
    refusal: Refusal = {"unavailable_storages": storages, "obstacles": _rows(obstacles)}
    if cpu := [str(found) for found in obstacles if found.code in _CPU_CODES]:
        refusal["cpu_obstacles"] = cpu
    return refusal


def _rows(findings: Iterable[Finding]) -> list[FindingRow]:
    return [
        {"code": str(f.code), "message": f.message, "remedy": f.remedy, "key": f.key, "value": f.value}
        for f in findings
    ]
