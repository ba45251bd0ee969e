"""Adopts the configurations of the old node's VMs and containers. Touches no volume."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator

from kvorum.core import ids
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.plain_text import lines
from kvorum.guests.container.lxc import raw_lines
from kvorum.guests.model import firewall
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.registry import SUSPENDED
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.layout import moved_in
from kvorum.guests.vm.cloudinit import secured
from kvorum.guests.vm.machine import layout, substitutes
from kvorum.guests.vm.machine.commandline import refuse_unsupported
from kvorum.network.firewall import stored
from kvorum.network.firewall.model import CLUSTER_FILE
from kvorum.storage import StorageConfig
from kvorum.storage.claims import names_in
from kvorum.storage.config import FILE as STORAGES
from kvorum.workflows.pve_import import provenance
from kvorum.workflows.pve_import.firewall import with_old_filters
from kvorum.workflows.pve_import.plan import Move, Part
from kvorum.workflows.pve_import.subvolumes import subvolumes

_PATH = re.compile(r"nodes/(?P<node>[^/]+)/(?P<folder>qemu-server|lxc)/(?P<vmid>[1-9][0-9]*)\.conf")
_WITH_VOLUME = re.compile(
    r"\s*(?:(?:ide|sata|scsi|virtio|efidisk|tpmstate|unused|mp)\d+|cdrom|vmstate|rootfs|cicustom|hookscript)\s*:"
)
_STATE_STORAGE = re.compile(r"(\s*vmstatestorage\s*:\s*)(\S+)")
_EDITED = (
    "these guests have changed on the old server and here, so they stay as they are. Repeat the old server's "
    "changes here, or run 'pvenode move-in cancel' and start again"
)
_CONFIRMED = (
    "these guests' files on the old server differ from those that moved in; they are left as they are"
)


def old_guests(move: Move) -> Iterator[tuple[int, str, str]]:
    """Yields the id, the node and the path of each guest of the old cluster, sorted by id."""
    found = []
    for match in filter(None, map(_PATH.fullmatch, move.archive.store)):
        if ids.VMID_MIN <= int(match["vmid"]) <= ids.VMID_MAX:
            found.append((int(match["vmid"]), match["node"], match[0]))
    yield from sorted(found)


def adopt(move: Move, held: Collection[int]) -> None:
    """Add the old node's guests whose ids are free. The guests in ``held`` are on hold already."""
    taken = move.edit.store.guests()
    for vmid, node, path in old_guests(move):
        text, rules = move.text(path), firewall.path(vmid)
        here = taken.get(str(vmid))
        if here and (origin := provenance.read(move.edit, move.archive, vmid)):
            move.handled.add(rules)
            has_changed = node == move.old and origin.old != provenance.digest(text)
            if has_changed and vmid in held and origin.adopted == provenance.digest(move.edit.text(here)):
                move.plan.add(Part.ADOPTED, "the files of guests that have changed on the old server", vmid)
                move.edit.delete(here)
                _add(move, vmid, path)
                continue
            move.present.add(vmid)
            if node == move.old:
                move.plan.add(Part.PRESENT, "guests", vmid)
            if has_changed:
                move.plan.add(Part.NOTE, _EDITED if vmid in held else _CONFIRMED, vmid)
        elif node != move.old:
            move.handled.add(rules)
            move.plan.add(Part.LEFT_OUT, f"guests of node {node}, which come with that node", vmid)
        elif here or vmid in move.arriving:
            move.plan.add(Part.LEFT_OUT, "guests whose ids belong to other guests here", vmid)
            move.plan.add(
                Part.NOTE,
                "a guest that is left out for its id keeps its volumes, but no configuration protects them. "
                "Restore its backup with another id, or move in on a node outside of this cluster, and join "
                "with 'pvecm add --renumber'",
            )
        else:
            _add(move, vmid, path)


def _add(move: Move, vmid: int, path: str) -> None:
    """Write a guest's configuration, which the archive has at ``path``."""
    old, target = move.text(path), path.replace(f"nodes/{move.old}/", f"nodes/{move.node}/", 1)
    text = _with_storages(move, old)
    move.arriving.add(vmid)
    if GuestType.of_path(path) is GuestType.CONTAINER:
        _note_container(move, ContainerConfig.parse(vmid, text, target))
    else:
        text = _adopted(move, VmConfig.parse(vmid, text)).document.render()
    move.edit.delete(firewall.path(vmid))  # a former guest may have left rules
    if move.copy(firewall.path(vmid)):
        move.plan.add(Part.ADOPTED, "the firewall rules of guests", vmid)
        text = with_old_filters(move, vmid, text, was_on=stored.enables(move.archive.text(CLUSTER_FILE)))
        stored.note_defaults(move.edit)
    move.edit.write(target, text)
    provenance.write(move.edit, move.archive, vmid, move.old, old=old, adopted=text)


def _note_container(move: Move, config: ContainerConfig) -> None:
    """Add a container to the plan, with what keeps it from starting."""
    vmid, note = config.vmid, move.plan.add
    note(Part.ADOPTED, "containers", vmid)
    try:
        config.applied().check_complete()
        raw_lines.translated(config.applied())
    except KvorumError as error:
        note(Part.NOTE, str(error))
    for key, mount in subvolumes(config).items():
        note(
            Part.NOTE,
            f"{config.label} can't start yet: {key}: '{mount.volume}' is a subvolume; after the "
            f"confirmation, copy it into a volume with 'pct convert {vmid}'",
        )
    for key, mount in config.mounts.items():
        if mount.volume is None:
            note(Part.NOTE, "containers need these paths on this node", f"{mount.disk.file} ({vmid}: {key})")
        elif mount.backup and not mount.is_archived:
            volume = f"{vmid}: {mount.path} ({mount.disk.options.get('size', '?')})"
            note(Part.NOTE, "backups here also include these volumes, unless you add backup=0", volume)
    if config.lock:
        note(
            Part.NOTE, "these containers were locked by an operation; check them, then run 'pct unlock'", vmid
        )


def _adopted(move: Move, config: VmConfig) -> VmConfig:
    vmid, note = config.vmid, move.plan.add
    note(Part.ADOPTED, "templates" if config.template else "VMs", vmid)
    config, operations = secured(move.edit.store, moved_in(config))
    move.edit.add(*operations)
    try:
        if not config.template:
            refuse_unsupported(config.applied())
    except KvorumError as error:
        note(Part.NOTE, str(error))
    for key, warning in substitutes.warnings(config):
        note(Part.NOTE, f"VM {vmid}: {key}: {warning}")
    for warning in layout.uncertain(config):
        note(Part.NOTE, f"VM {vmid}: {warning}")
    if config.lock == SUSPENDED:
        note(
            Part.NOTE,
            "these VMs are hibernated; their memory can't be loaded, and 'qm unlock' discards it after the "
            "confirmation",
            vmid,
        )
    elif config.lock:
        note(
            Part.NOTE, "these VMs were locked by an operation; check their disks, then run 'qm unlock'", vmid
        )
    return config


def _with_storages(move: Move, text: str) -> str:
    """Returns a configuration whose storages have their ids here. Notes and other free texts stay."""

    def changed(line: str) -> str:
        if key := _WITH_VOLUME.match(line):
            return key[0] + move.with_storages(line[key.end() :])
        if match := _STATE_STORAGE.match(line):
            return match[1] + move.storages.get(match[2], match[2]) + line[match.end() :]
        return line

    return "".join(map(changed, lines(text)))


def used_volumes(move: Move) -> frozenset[str]:
    """Returns the volumes that the old cluster may use, and that no guest of this cluster names."""
    entries = StorageConfig.parse(move.edit.text(STORAGES)).entries
    reachable, shared = {*move.storages.values()}, {entry.id for entry in entries if entry.shared}
    used = {
        name
        for vmid, node, path in old_guests(move)
        if vmid not in move.present
        for line in lines(_with_storages(move, move.archive.text(path)))
        if (key := _WITH_VOLUME.match(line))
        for name in names_in(line[key.end() :])
        if (storage := name.partition(":")[0]) in reachable and (node == move.old or storage in shared)
    }
    files = map(move.edit.store.read, move.edit.store.guests().values())
    return frozenset(used.difference(*(names_in(file.text) for file in files if file is not None)))
