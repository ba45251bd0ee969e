"""The API method that reads an appliance (an OVA or OVF file) and returns the settings for importing it."""

from __future__ import annotations

from typing import Annotated, NotRequired, TypedDict

from pydantic import Field

from kvorum.core import ids
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.interface import (
    Context,
    LoggedIn,
    NodeName,
    Parameters,
    SchemaPattern,
    StorageName,
    Where,
    method,
)
from kvorum.storage.imports import ova, ovf
from kvorum.storage.methods.models import is_visible, volume_id
from kvorum.storage.storages import Storages


class MetadataParameters(Parameters):
    node: NodeName
    storage: StorageName
    volume: Annotated[str, SchemaPattern(ids.VOLUME)] = Field(
        description="The volume of the OVA or OVF file, such as local:import/NAME.ova."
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
    """Get the guest settings, disks and network cards for importing an OVA or OVF file."""
    if not is_visible(ctx, p.storage):
        raise PermissionDenied(f"Permission check failed (/storage/{p.storage}, Datastore.Audit)")
    volume = volume_id(p.volume, p.storage)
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


def _card(machine: ovf.Appliance, number: int) -> Card:
    card = Card(model=machine.nics[number])
    return card | {"macaddr": machine.macs[number]} if number in machine.macs else card


def _warnings(machine: ovf.Appliance) -> list[ApplianceWarning]:
    warnings: list[ApplianceWarning] = [{"type": "cdrom-image-ignored"}] if machine.cdroms else []
    if machine.uefi:
        warnings.append({"type": "efi-state-lost", "key": "bios"})
    return warnings
