"""Answers the requests about a guest's migration. The API methods of both types call this."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import NotRequired, TypedDict

from kvorum.api.declaration import (
    Context,
    JsonBoolean,
    Work,
)
from kvorum.core.findings import Finding
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.model.fit import Code, Verdict
from kvorum.guests.model.gate import Kind
from kvorum.guests.operations.migration.fit import only_news, verdicts
from kvorum.guests.operations.migration.left_behind import left_behind
from kvorum.guests.operations.migration.migrations import MigrationRequest, Migrations
from kvorum.guests.operations.rights import Request, check_rights
from kvorum.guests.placement.guest import needs_of
from kvorum.storage import Storages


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
    """Why a VM can't migrate to a node."""

    unavailable_storages: list[str]
    obstacles: list[FindingRow]


class LocalDisk(TypedDict):
    """A volume that is not on a shared storage."""

    volid: str
    cdrom: JsonBoolean
    is_unused: JsonBoolean
    size: int


class MappedResource(TypedDict):
    """The mapping that a device comes from."""

    name: str


Preconditions = TypedDict(
    "Preconditions",
    {
        "running": JsonBoolean,
        "local_disks": list[LocalDisk],
        "local_resources": list[str],
        "mapped-resources": list[str],
        "mapped-resource-info": dict[str, MappedResource],
        "has-dbus-vmstate": JsonBoolean,
        "warnings": dict[str, list[FindingRow]],
        "unknown": dict[str, list[FindingRow]],
        "allowed_nodes": list[str],
        "not_allowed_nodes": dict[str, Refusal],
    },
)
"""The possible targets of a migration, and the obstacles."""


async def preconditions(ctx: Context, config: GuestConfig) -> Preconditions:
    """Returns a guest's possible targets, and the obstacles."""
    manager, storages = ctx.service(GuestManager), ctx.service(Storages)
    local: list[LocalDisk] = []
    for volume, ref in {ref.volume: ref for ref in volume_references(config) if not ref.snapshot}.items():
        entry, disk = storages.config().get(volume.storage), ref.disk
        if not entry.shared:
            cdrom = JsonBoolean(disk.is_cdrom)
            unused = JsonBoolean(ref.key.startswith("unused"))
            size = disk.size_bytes or 0
            local.append({"volid": str(volume), "cdrom": cdrom, "is_unused": unused, "size": size})
    others = [m.name for m in ctx.store.membership.members if m.online and m.name != ctx.store.node]
    by_node = await verdicts(manager, storages, config, others)
    shared = {entry.id for entry in storages.config().entries if entry.shared}
    copied = (ref.volume for ref in volume_references(config) if ref.volume.storage not in shared)
    behind = await left_behind(storages, config, copied) if others else []
    by_node = {node: _with_findings(only_news(manager, verdict), behind) for node, verdict in by_node.items()}
    refused = {node: _refusal(verdict.obstacles) for node, verdict in by_node.items() if verdict.obstacles}
    allowed = [node for node in others if node not in refused]
    devices = needs_of(config).devices
    mapped = {
        key: MappedResource(name=needs.mapping.partition("/")[2])
        for key, needs in devices.items()
        if needs.mapping
    }
    return {
        "running": JsonBoolean(manager.running(config.vmid) is not None),
        "local_disks": local,
        "local_resources": [key for key, needs in devices.items() if not needs.mapping],
        "mapped-resources": [*mapped],
        "mapped-resource-info": mapped,
        "has-dbus-vmstate": JsonBoolean.FALSE,
        "warnings": {node: _rows(verdict.warnings) for node, verdict in by_node.items() if verdict.warnings},
        "unknown": {node: _rows(verdict.unknown) for node, verdict in by_node.items() if verdict.unknown},
        "allowed_nodes": allowed,
        "not_allowed_nodes": refused,
    }


def migrate(ctx: Context, request: MigrationRequest) -> Work:
    """Check a request and the caller's rights, and return the task. Raises ``KvorumError``."""
    work = ctx.service(Migrations).submit(request)
    others = [target for source, target in request.storages.items() if target != source]
    check_rights(ctx, Request(Kind.MIGRATE, request.vmid, storages=others))
    return work


def _with_findings(verdict: Verdict, findings: list[Finding]) -> Verdict:
    unknown = tuple(each for each in findings if each.code is Code.UNEXAMINED)
    warnings = tuple(each for each in findings if each not in unknown)
    return replace(verdict, warnings=verdict.warnings + warnings, unknown=verdict.unknown + unknown)


def _refusal(obstacles: tuple[Finding, ...]) -> Refusal:
    storages = sorted(found.value for found in obstacles if found.code is Code.STORAGE)
    return {"unavailable_storages": storages, "obstacles": _rows(obstacles)}


def _rows(findings: Iterable[Finding]) -> list[FindingRow]:
    return [
        {"code": str(f.code), "message": f.message, "remedy": f.remedy, "key": f.key, "value": f.value}
        for f in findings
    ]
