"""Plans a clone: its settings, and which drives are copied, shared or linked. Does no I/O."""

from __future__ import annotations

import re
import uuid
from collections.abc import Mapping
from dataclasses import dataclass

from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig, Nic
from kvorum.guests.model.config.drives import is_cloudinit, parse_drives
from kvorum.guests.model.container_config import ROOT, Card, ContainerConfig, Source, program_lines
from kvorum.guests.model.vm_config.cloud import INSTANCE_KEY
from kvorum.guests.operations.volumes.creation import MAC_PREFIX, random_mac, with_generated_values

LOCK = "clone"
_NOT_CLONED = frozenset({
    "description", "lock", "parent", "runningcpu", "runningmachine", "running-nets-host-mtu", "snapstate",
    "snaptime", "template", "vmstate", INSTANCE_KEY,
})  # fmt: skip


@dataclass(frozen=True, slots=True)
class CloneOptions:
    """The options of a clone."""

    vmid: int
    newid: int
    name: str = ""
    description: str = ""
    full: bool | None = None
    """Whether to copy the disks instead of linking them.

    ``None`` means: link if the original is a template.
    """
    snapshot: str = ""
    """The name of the snapshot to clone; empty to clone the guest's current state."""
    node: str = ""
    """The node on which the clone is created; empty for the local node."""
    storage: str = ""
    """The storage for the clone's disks; empty to use the same storages as the original."""
    format: str = ""
    rate_kib_s: int = 0
    pool: str = ""
    mac_prefix: str = MAC_PREFIX
    """The prefix of the new MAC addresses for the clone's network cards."""
    tags: str | None = None
    """The clone's tags. ``None`` means those of the original."""

    def linked(self, config: GuestConfig) -> bool:
        """Returns whether the clone's disks are linked to those of the original."""
        return config.template if self.full is None else not self.full

    def check(self, config: GuestConfig) -> None:
        """Raise ``GuestError`` if the options contradict each other or do not fit the guest."""
        if self.linked(config) and (self.storage or self.format):
            option = "storage" if self.storage else "format"
            raise GuestError(
                f"a linked clone stays on the storage of its original; leave '{option}' out, or make a "
                "full clone"
            )
        if self.linked(config) and not (config.template or self.snapshot):
            raise GuestError(
                f"{config.label} is not a template; a linked clone needs a template, or a snapshot on a "
                f"storage that can clone snapshots. Make a full clone, or convert the {config.type.noun} to "
                "a template "
                "first"
            )
        if self.snapshot and tree.snapshot(config, self.snapshot).step is not None:
            raise GuestError(
                f"snapshot '{self.snapshot}' of {config.label} is incomplete; choose another one"
            )


def original(config: GuestConfig, snapshot: str) -> Mapping[str, str]:
    """Returns the settings to clone: those of the snapshot, or the current ones if ``snapshot`` is empty.

    Leaves out drives that the snapshot does not include.
    """
    if not snapshot:
        return config.settings
    section = tree.snapshot(config, snapshot)
    omitted = {*section.excluded_disks, tree.COVERED, tree.EXPIRY, tree.IDS}
    return {key: value for key, value in section.settings.items() if key not in omitted}


def drives(config: GuestConfig, snapshot: str) -> dict[str, Disk]:
    """Returns the drives that a clone must copy or link, by key.

    Leaves out CD drives, cloud-init drives and empty drives. Raises ``GuestError`` for a VM's drive that is a
    path instead of a volume on a storage.
    """
    disks = {}
    for key, disk in parse_drives(original(config, snapshot)).items():
        if disk.is_cdrom or is_cloudinit(disk) or disk.file == "none":
            continue
        if disk.volume is None and config.type is GuestType.CONTAINER:
            continue  # a bind mount or a device has nothing to copy
        if disk.volume is None:
            raise GuestError(
                f"{config.label} can't be cloned: {key} is the path '{disk.file}', which is not on a "
                "storage; detach it first"
            )
        disks[key] = disk
    return disks


def shared_paths(config: GuestConfig, snapshot: str) -> list[str]:
    """Returns the node's paths that a container and its clone both show.

    Raises ``GuestError`` for a root, and for a writable device, which two nodes could later mount at once.
    """
    if not isinstance(config, ContainerConfig):
        return []
    clone = ContainerConfig.parse(config.vmid, "").edit(original(config, snapshot))
    mounts = [mount for mount in clone.mounts.values() if mount.volume is None]
    for mount in mounts:
        if mount.key == ROOT or (mount.source is Source.DEVICE and not mount.read_only):
            remedy = "move its files to a volume" if mount.key == ROOT else "detach it first"
            raise GuestError(
                f"{config.label} can't be cloned: {mount.key} is the {mount.source.value} "
                f"'{mount.disk.file}', to which both containers would write; {remedy}"
            )
    raw_binds = tree.with_raw_lines(clone, tree.raw_lines(config, snapshot)).raw_binds
    return [*(mount.disk.file for mount in mounts), *raw_binds]


def cloudinit_drives(config: GuestConfig, snapshot: str) -> dict[str, Disk]:
    """Returns the original's cloud-init drives by key. The clone gets empty drives in their place."""
    return {key: disk for key, disk in parse_drives(original(config, snapshot)).items() if is_cloudinit(disk)}


def clone_of(config: GuestConfig, options: CloneOptions, file: str) -> GuestConfig:
    """Returns the clone's initial configuration.

    The clone gets new MAC addresses. An existing SMBIOS UUID or ``vmgenid`` is replaced too.
    """
    settings = {
        key: value
        for key, value in original(config, options.snapshot).items()
        if key not in _NOT_CLONED and not re.fullmatch(r"unused\d+", key)
    }
    cards = {key: value for key, value in settings.items() if re.fullmatch(r"net\d+", key)}
    if config.type is GuestType.CONTAINER:
        for key, text in cards.items():
            settings[key] = str(Card.parse(text).with_mac(random_mac(options.mac_prefix)))
        settings |= {"hostname": options.name} if options.name else {}
    else:
        settings |= _new_machine(settings, cards, options)
    settings["lock"] = LOCK  # the clone still refers to the original's disks
    if notes := options.description or config.document.description:
        settings["description"] = notes
    drives(config, options.snapshot)
    clone = type(config).parse(options.newid, "", file).edit(settings)
    clone = clone if options.tags is None else clone.with_tags(options.tags)
    return tree.with_raw_lines(clone, tree.raw_lines(config, options.snapshot))


def _new_machine(
    original: Mapping[str, str], cards: Mapping[str, str], options: CloneOptions
) -> dict[str, str]:
    settings = dict(original)
    without_macs = {key: str(Nic.parse(cards[key]).with_mac("")) for key in cards}
    settings |= with_generated_values(options.newid, without_macs, options.mac_prefix)
    if "smbios1" in settings:
        settings["smbios1"] = re.sub(r"(?<=uuid=)[0-9a-fA-F-]{36}", str(uuid.uuid4()), settings["smbios1"])
    if len(settings.get("vmgenid", "")) > 1:
        settings["vmgenid"] = str(uuid.uuid4())
    settings["name"] = options.name or f"Copy-of-VM-{settings.get('name', options.vmid)}"
    return settings


def without_root_lines(config: GuestConfig) -> GuestConfig:
    """Returns a container with only the raw lines of its program and of its id map."""
    own, others = program_lines.split(tree.raw_lines(config), privileged=not config.flag("unprivileged"))
    return tree.with_raw_lines(config, (*own, *(line for line in others if line.key == "lxc.idmap")))
