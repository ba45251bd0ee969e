"""The API method that reads an OVA, OVF or VMX file and returns the settings for importing it."""

from __future__ import annotations

from typing import Annotated, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Context,
    LoggedIn,
    NodeName,
    Parameters,
    SchemaPattern,
    StorageName,
    Where,
    method,
)
from kvorum.core import ids
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.storage.errors import NotAnAppliance
from kvorum.storage.imports import ova, ovf
from kvorum.storage.imports.vmware import plan, sources
from kvorum.storage.methods.models import is_visible, volume_id
from kvorum.storage.storages import Storages

_WARNINGS = (
    "cdrom-image-ignored", "efi-state-lost", "guest-is-running", "nvme-unsupported",
    "serial-port-socket-only",
)  # fmt: skip
"""The findings that the API's schema allows here. The method ``import-plan`` has all."""


class MetadataParameters(Parameters):
    node: NodeName
    storage: StorageName
    volume: Annotated[str, SchemaPattern(ids.VOLUME)] = Field(
        description="The volume of the OVA, OVF or VMX file, such as local:import/NAME.ova."
    )


class ApplianceWarning(TypedDict):
    """A warning about a part of the appliance that can't be imported."""

    type: str
    key: NotRequired[str]


class Card(TypedDict):
    """A network card of the appliance."""

    model: str
    macaddr: NotRequired[str]


Metadata = TypedDict(  # the functional syntax allows keys that are not identifiers
    "Metadata",
    {
        "type": str,
        "source": str,
        "create-args": dict[str, str | int],
        "disks": dict[str, str],
        "net": dict[str, Card],
        "warnings": list[ApplianceWarning],
    },
)


@method("GET", "/nodes/{node}/storage/{storage}/import-metadata", permission=LoggedIn(), where=Where.NODE,
        protected=True)  # fmt: skip
async def metadata(ctx: Context, p: MetadataParameters) -> Metadata:
    """Get the guest settings, disks and network cards for importing an OVA, OVF or VMX file."""
    if not is_visible(ctx, p.storage):
        raise PermissionDenied(f"Permission check failed (/storage/{p.storage}, Datastore.Audit)")
    volume = volume_id(p.volume, p.storage)
    if volume.storage == p.storage and sources.is_vm(volume.name):
        return await _of_vmware(await sources.open_source(str(volume), ctx.service(Storages).get))
    folder, _, name = volume.name.partition("/")
    if volume.storage != p.storage or folder != "import" or not name.lower().endswith((".ova", ".ovf")):
        raise ParameterError(
            {"volume": f"'{p.volume[:80]}' is not an appliance; write {p.storage}:import/NAME.ova"}
        )
    kind = ctx.service(Storages).of(volume)
    machine = await kind.access(ova.read, kind.file(volume))
    volume_prefix = f"{volume}/" if name.lower().endswith(".ova") else f"{p.storage}:import/"
    return {
        "type": "vm",
        "source": "esxi",  # the API's schema allows no other value
        "create-args": ovf.settings(machine),
        "disks": {disk.key: f"{volume_prefix}{disk.file}" for disk in machine.disks if disk.file},
        "net": {f"net{number}": _card(machine, number) for number in range(len(machine.nics))},
        "warnings": _warnings(machine),
    }


async def _of_vmware(source: sources.Source) -> Metadata:
    new = plan.plan(await source.vm())
    if blocking := [each.message for each in new.obstacles if each.code not in _WARNINGS]:
        raise NotAnAppliance(f"'{source.name}' can't be imported: {blocking[0]}")
    return {
        "type": "vm",
        "source": "esxi",
        "create-args": dict(new.settings),
        "disks": {key: source.option_for(disk) for key, (_, disk) in new.disks.items()},
        "net": {
            key: Card(model=card.model, macaddr=card.mac) if card.mac else Card(model=card.model)
            for key, card in new.cards.items()
        },
        "warnings": [{"type": each.code} for each in new.findings if each.code in _WARNINGS],
    }


def _card(machine: ovf.Appliance, number: int) -> Card:
    card = Card(model=machine.nics[number])
    return card | {"macaddr": machine.macs[number]} if number in machine.macs else card


def _warnings(machine: ovf.Appliance) -> list[ApplianceWarning]:
    warnings: list[ApplianceWarning] = [{"type": "cdrom-image-ignored"}] if machine.cdroms else []
    if machine.uefi:
        warnings.append({"type": "efi-state-lost", "key": "bios"})
    return warnings
