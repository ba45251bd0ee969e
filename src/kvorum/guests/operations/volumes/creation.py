"""Creates the volumes of a guest's new and imported disks.

Each volume belongs to an operation (``VolumeOperation``), such as a restore. The operation records the volume
before creating it. When the operation ends, the volume is kept only if a guest's configuration lists it.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import secrets
import tempfile
import time
import uuid
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import Disk, Nic
from kvorum.guests.model.config.devices import STATE_DISKS, render_size
from kvorum.guests.model.config.devices.disk import TPM_BYTES
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.operations.volumes.copying import fill
from kvorum.guests.operations.volumes.unfinished import VolumeOperation
from kvorum.guests.vm.cloudinit import hashed
from kvorum.guests.vm.cloudinit.drive import allocate_drive, new_drive_storage
from kvorum.guests.vm.machine.firmware import VARIABLES_BYTES, Uefi
from kvorum.guests.vm.machine.secure_boot import with_new_certificates
from kvorum.guests.vm.machine.tpm_setup import endorse
from kvorum.storage import StorageKind, Storages, names
from kvorum.storage.images.formats import Holds
from kvorum.storage.images.inspection import check_importable
from kvorum.storage.images.operations import Progress, convert
from kvorum.storage.model import Part
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.roles.disks import GuestDisks
from kvorum.storage.space import Need, Room

_SIZE_DEADLINE_S = 20.0
MAC_PREFIX = "BC:24:11"
"""The prefix of generated MAC addresses, unless datacenter.cfg sets ``mac_prefix``.

Proxmox VE uses the same default.
"""

Log = Callable[[str], None]
_MAC = re.compile(r"(?i)[0-9a-f][02468ace](?::[0-9a-f]{2}){5}")


def with_generated_values(
    vmid: int, changes: Mapping[str, str], prefix: str = MAC_PREFIX, present: Mapping[str, str] | None = None
) -> dict[str, str]:
    """Returns the settings with their generated values filled in.

    A network card without a MAC address keeps the one that it has in ``present``, or else gets a random one.
    ``vmgenid: 1`` becomes a UUID, and the cloud-init password is replaced by its hash. The alias ``cdrom``
    becomes ``ide2``.
    """
    result = _expand_cdrom_alias(changes)
    if changes.get("vmgenid") == "1":
        result["vmgenid"] = str(uuid.uuid4())
    if "cipassword" in changes:
        result["cipassword"] = hashed(changes["cipassword"])
    for key, value in changes.items():
        if key.startswith("net") and key[3:].isdigit():
            nic = Nic.parse(value)
            kept = _MAC.search((present or {}).get(key, ""))  # also in a setting that has an error
            result[key] = str(nic.with_mac(nic.mac or (kept[0].upper() if kept else random_mac(prefix))))
    return result


def _expand_cdrom_alias(changes: Mapping[str, str]) -> dict[str, str]:
    """Replace the alias ``cdrom`` by ``ide2``. Raises ``ParameterError`` if both are given."""
    result = dict(changes)
    if (medium := result.pop("cdrom", None)) is not None:
        if "ide2" in result:
            raise ParameterError({"cdrom": "is the same as ide2, which is set too; leave one out"})
        disk = Disk.parse(medium)
        result["ide2"] = str(replace(disk, options={**disk.options, "media": "cdrom"}))
    return result


def new_identity(qemu_version: str) -> dict[str, str]:
    """Returns the settings that a guest gets once, when it is created.

    These are its SMBIOS UUID, its ``vmgenid``, and ``meta`` with the creation time and QEMU's version.
    """
    return {
        "meta": f"creation-qemu={qemu_version},ctime={int(time.time())}",
        "smbios1": f"uuid={uuid.uuid4()}",
        "vmgenid": str(uuid.uuid4()),
    }


def whole_kib(size_bytes: float) -> int:
    """Returns the size rounded up to a multiple of 1024 bytes.

    Every image format accepts such a size, and the configuration can show it with a unit such as ``K``.
    """
    return -int(-size_bytes // 1024) * 1024


def random_mac(prefix: str) -> str:
    """Returns a random MAC address that begins with ``prefix``."""
    octets = prefix.upper().split(":")
    rest = [f"{secrets.randbelow(256):02X}" for _ in range(6 - len(octets))]
    return ":".join(octets + rest)


def with_storage_defaults(key: str, disk: Disk, kind: StorageKind) -> Disk:
    """Returns a VM's new drive with the options that its storage gives to new disks."""
    if key in STATE_DISKS or disk.is_cdrom or not is_disk_key(key):
        return disk
    return replace(disk, options={**kind.entry.new_disk_options, **disk.options})


async def import_needs(storages: Storages, settings: Mapping[str, str]) -> list[Need]:
    """Returns the space that the drives with ``import-from`` take."""
    disks = {key: Disk.parse(settings[key]) for key in sorted(settings) if is_disk_key(key)}
    return [
        await _need(storages, name, storages.get(disk.volume.storage), _format(key, disk))
        for key, disk in disks.items()
        if (name := disk.options.get("import-from")) and disk.volume is not None and not disk.is_cdrom
    ]


async def _need(storages: Storages, name: str, kind: StorageKind, format: str | None) -> Need:
    from kvorum.storage.imports.vmware.sources import open_disk

    new_format = Allocation.of(kind).check_new(format)
    if (raw := _raw_disk(storages, name)) is not None:
        size = await storages.of(raw).size(raw)
        return await storages.volumes.need_of_copy(raw, size, kind, new_format)
    if (source := await open_disk(name, storages.get)) is not None:
        disk = await source.disk()
        return kind.need(disk.size, disk.known_data_bytes)
    async with source_of(storages, name) as image:
        info = await check_importable(image, raw=format == "raw")
    # A compressed image holds more than its file's size, which only the copy finds out.
    data = image.size if isinstance(image, Part) else info.actual_size
    return kind.need(info.virtual_size, min(data, info.virtual_size))


class VolumeCreator:
    """Creates a guest's volumes. ``rates_kib_s`` maps drive keys to speed limits for importing images."""

    def __init__(
        self,
        storages: Storages,
        vmid: int,
        operation: VolumeOperation,
        log: Log,
        rates_kib_s: Mapping[str, int] = MappingProxyType({}),
    ) -> None:
        self._storages = storages
        self._vmid = vmid
        self._operation = operation
        self._log = log
        self._rates_kib_s = rates_kib_s

    async def create_volumes(self, changes: Mapping[str, str]) -> dict[str, str]:
        """Create every new or imported disk. Returns the settings with the volumes' names and sizes."""
        result = dict(changes)
        disks = {key: Disk.parse(changes[key]) for key in sorted(changes) if is_disk_key(key)}
        async with self._storages.space.reserve(await import_needs(self._storages, changes)) as room:
            for key, disk in disks.items():
                result[key] = str(await self._create_volume(key, disk, room))
        return result

    async def _create_volume(self, key: str, disk: Disk, room: Room) -> Disk:
        volume = disk.volume
        if (storage := new_drive_storage(disk)) is not None:
            new_volume = await allocate_drive(
                self._storages, self._vmid, storage, self._operation.record_volume
            )
            return await self._with_size(
                Disk(str(new_volume), {**disk.options, "media": "cdrom"}), new_volume
            )
        if volume is None:
            return disk
        if disk.is_cdrom:
            return await self._with_size(disk, volume)
        kind = self._storages.get(volume.storage)
        format, on_reserve = _format(key, disk), self._operation.record_volume
        size_gib = disk.new_size_gib
        if "import-from" in disk.options:
            rate_bytes_s = self._rates_kib_s.get(key, 0) * 1024
            new_volume = await room.guard(
                self._import(disk.options["import-from"], kind, format, rate_bytes_s)
            )
        elif size_gib is not None and key in STATE_DISKS:
            return await self._create_state_disk(key, disk, kind)
        elif size_gib is not None:
            size_bytes = whole_kib(size_gib * (1 << 30))
            new_volume = await Allocation.of(kind).allocate(
                self._vmid, size_bytes, format, on_reserve=on_reserve
            )
        else:
            async with asyncio.timeout(_SIZE_DEADLINE_S):
                size = await kind.size(volume)
            return disk if "size" in disk.options else disk.with_volume(volume, size)
        size = await kind.size(new_volume)
        self._log(f"{key}: successfully created disk '{new_volume},size={render_size(size)}'")
        return with_storage_defaults(key, disk, kind).with_volume(new_volume, size)

    async def import_image(
        self,
        name: str,
        kind: StorageKind,
        format: str | None,
        rate_bytes_s: int,
        progress: Progress = lambda fraction: None,
    ) -> VolumeId:
        """Copy the image with this path or volume id to a new volume. Raises ``StorageError``."""
        async with self._storages.space.reserve([await _need(self._storages, name, kind, format)]) as room:
            return await room.guard(self._import(name, kind, format, rate_bytes_s, progress))

    async def _import(
        self,
        name: str,
        kind: StorageKind,
        format: str | None,
        rate_bytes_s: int,
        progress: Progress = lambda fraction: None,
    ) -> VolumeId:
        from kvorum.guests.vm.vmware.transfer import copy_disk
        from kvorum.storage.imports.vmware.sources import open_disk

        on_reserve = self._operation.record_volume
        if (raw := _raw_disk(self._storages, name)) is not None:
            size = await self._storages.of(raw).size(raw)
            volume = await Allocation.of(kind).allocate(self._vmid, size, format, on_reserve=on_reserve)
            await fill(self._storages, raw, volume, "an import", rate_bytes_s=rate_bytes_s, progress=progress)
            return volume
        if (source := await open_disk(name, self._storages.get)) is None:
            async with source_of(self._storages, name) as image:
                return await Allocation.of(kind).import_disk(
                    self._vmid, image, format, progress, on_reserve, rate_bytes_s
                )
        disk = await source.disk()
        volume = await Allocation.of(kind).allocate(
            self._vmid, whole_kib(disk.size), format, on_reserve=on_reserve
        )
        async with self._storages.volumes.writing(volume, "an import") as target:
            await copy_disk(source, disk, target, self._log, rate_bytes_s, progress)
        return volume

    async def _with_size(self, disk: Disk, volume: VolumeId) -> Disk:
        """Returns the CD drive ``disk`` with its ``size`` option filled in. API clients expect this option.

        The option is left out if the image's size can't be read, for example because the image is missing.
        """
        options = {key: value for key, value in disk.options.items() if key != "size"}
        with contextlib.suppress(KvorumError, TimeoutError):
            async with asyncio.timeout(_SIZE_DEADLINE_S):
                size = await self._storages.of(volume).size(volume)
            options["size"] = render_size(size)
        return replace(disk, options=options)

    async def _create_state_disk(self, key: str, disk: Disk, kind: StorageKind) -> Disk:
        """Create a fixed-size volume for the UEFI variables or the TPM's state. Ignores a requested size."""
        format = disk.options.get("format")
        if key == "efidisk0":
            variables = await new_variables(disk)
            if disk.flag("pre-enrolled-keys") and disk.options.get("ms-cert") != "2011":
                variables = await with_new_certificates(variables)
            return await self.create_efi_disk(disk, kind, format, variables)
        if format not in (None, "raw"):
            raise GuestError(
                f"tpmstate0: format={format}: swtpm can only use raw volumes; leave the format out"
            )
        new_volume = await Allocation.of(kind).allocate(
            self._vmid, TPM_BYTES, "raw", on_reserve=self._operation.record_volume
        )
        version = disk.options.get("version", "v2.0")
        if version == "v2.0":
            async with self._storages.volumes.open(
                new_volume, "the creation of a TPM", Holds.TPM_STATE
            ) as state:
                file, _ = await GuestDisks.of(kind).open_file(state.id, self._vmid)
                warning = await endorse(file, self._storages.node_folder / "tpm-authority")
            if warning:
                self._log(f"tpmstate0: {warning}")
        self._log(f"{key}: successfully created disk '{new_volume},size={render_size(TPM_BYTES)}'")
        return replace(disk, options={**disk.options, "version": version}).with_volume(new_volume, TPM_BYTES)

    async def create_efi_disk(
        self, disk: Disk, kind: StorageKind, format: str | None, variables: bytes
    ) -> Disk:
        """Create a volume with these variables of the 4 MiB firmware. Returns ``disk`` with that volume."""
        size, on_reserve = VARIABLES_BYTES, self._operation.record_volume
        new_volume = await Allocation.of(kind).allocate(self._vmid, size, format, on_reserve=on_reserve)
        with tempfile.NamedTemporaryFile() as file:
            await asyncio.to_thread(Path(file.name).write_bytes, variables)
            async with self._storages.volumes.writing(new_volume, "the creation of an EFI disk") as target:
                await convert(Path(file.name), "raw", target.as_target())
        self._log(f"efidisk0: successfully created disk '{new_volume},size={render_size(size)}'")
        return replace(disk, options={**disk.options, "efitype": "4m"}).with_volume(new_volume, size)


def _format(key: str, disk: Disk) -> str | None:
    return disk.options.get("format") or ("raw" if key == "tpmstate0" else None)


async def new_variables(disk: Disk) -> bytes:
    """Returns Debian's initial variables for an EFI disk with these options. Raises ``GuestError``."""
    path = Uefi(disk.flag("pre-enrolled-keys")).variables
    try:
        return await asyncio.to_thread(path.read_bytes)
    except FileNotFoundError:
        raise GuestError(f"efidisk0: '{path}' does not exist; install Debian's package ovmf").because(
            ErrorCode.PACKAGE_MISSING, package="ovmf"
        ) from None


async def check_image(storages: Storages, name: str, format: str | None) -> None:
    """Check that ``VolumeCreator.import_image`` can read an image. Raises ``StorageError``."""
    from kvorum.storage.imports.vmware.sources import open_disk

    if (raw := _raw_disk(storages, name)) is not None:
        await storages.of(raw).size(raw)
    elif (source := await open_disk(name, storages.get)) is not None:
        await source.disk()
    else:
        async with source_of(storages, name) as image:
            await check_importable(image, raw=format == "raw")


def _raw_disk(storages: Storages, text: str) -> VolumeId | None:
    """Returns the guest's raw disk that ``import-from`` names, if it names one.

    Its format must not be guessed from its content, because the guest may have written an image to it.
    """
    if text.startswith("/") or names.content(volume := VolumeId.parse(text)) != "images":
        return None
    return volume if storages.of(volume).format(volume) == "raw" else None


@contextlib.asynccontextmanager
async def source_of(storages: Storages, text: str) -> AsyncIterator[Path | Part]:
    """Open the image that ``import-from`` refers to, and yield its file.

    ``text`` is a volume id or an absolute path. It may also point to a disk inside an OVA archive.
    """
    from kvorum.storage.imports.ova import part

    if not text.startswith("/"):
        async with storages.import_source(VolumeId.parse(text)) as source:
            yield source
    elif (path := Path(text)).parent.suffix.lower() == ".ova":
        yield await asyncio.to_thread(part, path.parent, path.name)
    else:
        yield path
