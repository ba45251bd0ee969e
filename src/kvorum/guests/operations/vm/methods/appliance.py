"""Creates a guest from an OVF descriptor or an OVA on the node's disk."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Literal

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    RootOnly,
    StorageName,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.core.errors import ParameterError
from kvorum.core.ids import VolumeId
from kvorum.guests.operations.parameters import VmPath
from kvorum.guests.operations.vm.methods import configuration
from kvorum.guests.operations.vm.methods.settings import CreateParameters
from kvorum.storage import Storages
from kvorum.storage.imports.ova import read as read_appliance
from kvorum.storage.imports.ovf import Appliance
from kvorum.storage.imports.ovf import settings as machine_settings


class OvfParameters(VmPath):
    manifest: str = Field(
        description="The OVF or OVA file: an absolute path, or a volume such as local:import/NAME.ova."
    )
    storage: StorageName = Field(description="The storage for the new disks.")
    format: Literal["raw", "qcow2", "vmdk"] | None = Field(None, description="The format of the new disks.")
    dryrun: Boolean = Field(
        False, description="Create nothing; only write the VM's settings to the task's log."
    )


@method("POST", "/kvorum/nodes/{node}/qemu/{vmid}/import-ovf", permission=RootOnly(), where=Where.NODE,
        protected=True, task=True,
        commands=(Command("qm importovf", "vmid", "manifest", "storage"),))  # fmt: skip
async def import_ovf(ctx: Context, p: OvfParameters) -> Work:
    """Create a VM from an OVF or OVA file, and import its disks into a storage."""
    manifest = _file(ctx, p.manifest)
    if not manifest.is_absolute() or manifest.suffix.lower() not in (".ovf", ".ova"):
        raise ParameterError(
            {"manifest": f"'{p.manifest[:80]}' is not an absolute path of an .ovf or .ova file"}
        )
    machine = await asyncio.to_thread(read_appliance, manifest)
    settings = appliance_settings(machine, manifest, p.storage, p.format)
    if p.dryrun:

        async def show(log: TaskLog) -> None:
            for key, value in settings.items():
                log.line(f"{key}: {value}")
            for note in machine.notes:
                log.warn(note)

        return Work("qmimport", str(p.vmid), show)
    values = {"node": p.node, "vmid": p.vmid, **settings}
    work: Work = await configuration.create(ctx, CreateParameters.model_validate(values))

    async def create(log: TaskLog) -> None:
        for note in machine.notes:
            log.warn(note)
        await work.run(log)

    return replace(work, run=create)


def _file(ctx: Context, manifest: str) -> Path:
    """Returns the file path for ``manifest``, which is either a path or the id of an ``import`` volume."""
    if manifest.startswith("/") or ":" not in manifest:
        return Path(manifest)
    try:
        volume = VolumeId.parse(manifest)
    except ValueError as error:
        raise ParameterError({"manifest": str(error)}) from None
    return ctx.service(Storages).of(volume).file(volume)


def appliance_settings(
    machine: Appliance, manifest: Path, storage: str, format: str | None
) -> dict[str, str]:
    """Returns the settings for a guest that is created from an appliance.

    The guest's disks are imported from the OVA archive, or from the directory that contains the OVF file.
    """
    container = manifest if manifest.suffix.lower() == ".ova" else manifest.parent
    settings = {key: str(value) for key, value in machine_settings(machine).items()}
    for disk in machine.disks:
        format_option = f",format={format}" if format else ""
        source = (
            f"0,import-from={container / disk.file}" if disk.file else f"{disk.capacity / (1 << 30):.10g}"
        )
        settings[disk.key] = f"{storage}:{source}{format_option}"
    for number, model in enumerate(machine.nics):
        address = f",macaddr={machine.macs[number]}" if number in machine.macs else ""
        settings[f"net{number}"] = f"model={model}{address}"
    return settings
