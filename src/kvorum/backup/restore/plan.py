"""Plans the restore of a guest: its settings, and the destination of each disk in the archive. Does no I/O.

The guest's configuration in an archive has one comment for each archived disk, such as
``#qmdump#map:scsi0:drive-scsi0:local-lvm:raw:``. The last four fields are the drive's key, the device's name
in the archive, the original storage, and the image format.

Proxmox VE writes these comments after the settings, and every release of Kvorum before them. That is how a
restore knows which layout the guest has had.
"""

from __future__ import annotations

import re
import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from kvorum.backup.errors import BackupError
from kvorum.guests.model.config import Disk, Nic
from kvorum.guests.model.config.drives import is_cloudinit, is_disk_key
from kvorum.guests.model.firewall import from_backup
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.cloud import INSTANCE_KEY
from kvorum.guests.model.vm_config.layout import moved_in
from kvorum.guests.operations import beside
from kvorum.guests.operations.volumes.creation import MAC_PREFIX, with_generated_values
from kvorum.guests.vm.cloudinit.instance import NEW_INSTANCE
from kvorum.guests.vm.cloudinit.password import without_plain_passwords
from kvorum.guests.vm.machine.firmware import guest_visible_bytes
from kvorum.guests.vm.machine.layout import uncertain
from kvorum.storage.names import extension

CONFIG, FIREWALL = "qemu-server.conf", "qemu-server.fw"
_MAP = re.compile(r"qmdump#map:([a-z]+\d+):([^:\s]+):([^:\s]*):([^:\s]*):")
_DEVICE = re.compile(r"drive-([a-z]+\d+?)(?:-backup)?")
_OMITTED_KEYS = frozenset({
    "lock", "parent", "runningcpu", "runningmachine", "running-nets-host-mtu", "snapstate", "snaptime",
    "template", "vmstate",
})  # fmt: skip


@dataclass(frozen=True, slots=True)
class ArchiveDisk:
    """A disk of the archive, with the drive and the storage that it had in the original guest."""

    key: str
    device: str
    size_bytes: int
    storage: str
    """The disk's original storage, or empty if the disk was not on a storage."""
    format: str
    disk: Disk
    """The drive's setting from the guest configuration in the backup, including the drive's options."""


@dataclass(frozen=True, slots=True)
class Plan:
    """The settings and disks of a guest that is to be restored. No volumes have been allocated yet."""

    settings: Mapping[str, str]
    """The guest's settings, without the drives for which the restore allocates new volumes."""
    disks: tuple[ArchiveDisk, ...]
    cloudinit: Mapping[str, Disk]
    """The cloud-init drives. A restore generates them instead of reading them from the archive."""
    firewall: str | None = ""
    """The guest's rules, or ``None`` if an overwritten guest keeps its own."""
    warnings: tuple[str, ...] = field(default=())
    """Warnings for the user, such as a missing bridge. They are logged before anything is written."""
    passwords: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The plain text of ``cipassword`` by its hash, as far as it is known."""
    is_of_template: bool = False


@dataclass(frozen=True, slots=True)
class NodeResources:
    """Checks whether a storage or a bridge exists on this node."""

    has_storage: Callable[[str], bool]
    has_bridge: Callable[[str], bool]


def plan_of(
    vmid: int,
    configs: Mapping[str, str],
    devices: Mapping[str, int],
    resources: NodeResources,
    *,
    unique: bool = False,
    is_beside: bool = False,
    mac_prefix: str = MAC_PREFIX,
    changes: Mapping[str, str] | None = None,
) -> Plan:
    """Returns the plan for restoring an archive as guest ``vmid``.

    ``configs`` maps the name of each configuration file in the archive to its text. ``devices`` maps the name
    of each disk to its size in bytes. ``changes`` has settings that override those in the backup. Raises
    ``BackupError`` if the archive contains no VM configuration.
    """
    if CONFIG not in configs:
        raise BackupError(f"the archive has no '{CONFIG}', so it is not the backup of a VM")
    config, passwords = without_plain_passwords(VmConfig.parse(vmid, configs[CONFIG], CONFIG))
    warnings = [f"in the backup, {fault}" for fault in map(str, config.faults)]
    if _is_foreign(config, devices):
        config = moved_in(config)
        warnings += [*uncertain(config), *_lost_instance_id(config, changes or {})]
    disks = _archive_disks(config, devices)
    keys = {archived.key for archived in disks}
    settings, cloudinit = {}, {}
    for key, value in config.settings.items():
        if key in _OMITTED_KEYS or key in keys or re.fullmatch(r"unused\d+", key):
            continue
        if is_disk_key(key):
            disk = Disk.parse(value)
            if is_cloudinit(disk):
                cloudinit[key] = disk
                continue
            setting, warning = _drive_without_data(key, disk, resources)
            warnings += [warning] if warning else []
            if not setting:
                continue
            value = setting
        settings[key] = value
    if is_beside:
        settings = beside.of_copy(settings)
    if len(settings.get("vmgenid", "")) > 1:
        settings["vmgenid"] = str(uuid.uuid4())
    if unique and "smbios1" in settings:
        settings["smbios1"] = re.sub(r"(?<=uuid=)[0-9a-fA-F-]{36}", str(uuid.uuid4()), settings["smbios1"])
    if notes := _notes(config):
        settings["description"] = notes
    rules, cards, unfiltered = from_backup(configs.get(FIREWALL, ""), settings)
    settings |= cards
    warnings += unfiltered
    settings |= _renewed_nics(config, settings, mac_prefix) if unique else {}
    settings |= changes or {}
    warnings += _bridge_warnings(vmid, VmConfig.parse(vmid, "").edit(settings), resources)
    return Plan(settings, disks, cloudinit, rules, tuple(warnings), passwords, config.template)


def _is_foreign(config: VmConfig, devices: Mapping[str, int]) -> bool:
    """Returns whether Kvorum has not written a backup. Nothing tells that of a backup without disks."""
    main = config.document.parts[0]
    first_setting = main.entries[0][0] if main.entries else 1
    return bool(devices) and not any(map(_MAP.search, main.lines[: first_setting - 1]))


def _lost_instance_id(config: VmConfig, changes: Mapping[str, str]) -> list[str]:
    """Returns a warning if the guest of a foreign backup will get another instance id for cloud-init."""
    if INSTANCE_KEY in changes or "meta=" in config.text("cicustom"):
        return []
    return [
        f"{key}: the backup does not contain the cloud-init drive with the instance id. {NEW_INSTANCE}. To "
        f"prevent that, run 'qm set {config.vmid} --{INSTANCE_KEY} ID' before the first start; 'qm cloudinit "
        "dump VMID meta' shows the id on the old server"
        for key, disk in config.disks.items()
        if is_cloudinit(disk)
    ]


def _archive_disks(config: VmConfig, devices: Mapping[str, int]) -> tuple[ArchiveDisk, ...]:
    """Returns the original drive, storage and format of each disk in the archive.

    This information comes from the ``qmdump#map`` comments in the configuration. If a disk has no such
    comment, its drive is derived from its device name: ``drive-scsi0`` gives ``scsi0``.
    """
    mapped = {match[2]: match for match in _MAP.finditer(config.document.description)}
    disks = []
    for device, size in devices.items():
        name_match = _DEVICE.fullmatch(device)
        if device in mapped:
            key, _, storage, format = mapped[device].groups()
        elif name_match:
            key, storage, format = name_match[1], "", ""
        else:
            raise BackupError(f"the configuration in the backup does not name the disk '{device}'")
        disk = config.disks.get(key, Disk("none", {}))
        volume = disk.volume
        storage = storage or (volume.storage if volume is not None else "")
        format = format or (extension(volume) if volume is not None else "")
        if not is_cloudinit(disk):
            disks.append(ArchiveDisk(key, device, guest_visible_bytes(key, size), storage, format, disk))
    return tuple(disks)


def _drive_without_data(key: str, disk: Disk, resources: NodeResources) -> tuple[str, str]:
    """Decide how to restore a drive whose data is not in the archive, such as a CD drive.

    Returns (the drive's new setting, a warning for the user). The setting is empty if the drive is left out.
    The warning is empty if the drive stays as it was.
    """
    volume = disk.volume
    if disk.file == "none":
        return str(disk), ""
    if disk.is_cdrom:
        if volume is None or resources.has_storage(volume.storage):
            return str(disk), ""
        return "none,media=cdrom", (
            f"{key}: the storage of '{volume}' does not exist here, so the CD drive is empty"
        )
    reason = "it is excluded by backup=0" if not disk.flag("backup", True) else "it was excluded"
    return (
        "",
        f"{key}: '{disk.file}' is not in the backup ({reason}), so the VM is restored without this disk",
    )


def _notes(config: VmConfig) -> str:
    lines = config.document.description.splitlines(keepends=True)
    return "".join(line for line in lines if not _MAP.match(line))


def _renewed_nics(config: VmConfig, settings: Mapping[str, str], prefix: str) -> dict[str, str]:
    """Returns the ``settings`` of the backup's network cards, each with a new MAC address."""
    renewed = {key: str(Nic.parse(settings[key]).with_mac("")) for key in config.nics if key in settings}
    return with_generated_values(config.vmid, renewed, prefix)


def _bridge_warnings(vmid: int, config: VmConfig, resources: NodeResources) -> list[str]:
    return [
        f"{key}: bridge '{nic.bridge}' does not exist here; create it, or choose another with 'qm set "
        f"{vmid} --{key} …', before you start the VM"
        for key, nic in config.nics.items()
        if nic.bridge and not resources.has_bridge(nic.bridge)
    ]
