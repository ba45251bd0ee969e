"""Decides whether a guest can run on a node, and what it would lose on the way. Does no I/O.

Three rules hold for every finding:

- Only a known fact is an obstacle. A fact that the caller does not know goes to ``Verdict.unknown``.
- A migration leaves behind only the restore points that the target's storage can't hold. It is refused for
  whatever else it can't carry, and warns about what only a later start needs.
- A failover leaves behind what the guest can boot without, such as a CD, a pending disk or a snapshot.
  Everything else that the boot needs is an obstacle.
"""

from __future__ import annotations

from dataclasses import replace

from kvorum.core.findings import Finding
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.config.references import VolumeReference, foreign_message, volume_references
from kvorum.guests.model.fit import Code, Findings, Needs, Node, Run, Verdict, Way, target_storage
from kvorum.guests.model.snapshot_tree import awake
from kvorum.guests.placement.guest import Guest
from kvorum.storage.names import base_of

_EMPTY_DRIVE = "none,media=cdrom"


def judge(guest: Guest, node: Node, way: Way) -> Verdict:
    """Returns whether ``guest`` can get to ``node`` in this way, and how it would run there. Never raises."""
    case = _Case(guest, node)
    config = guest.config
    arriving = guest.at_boot if guest.now.moves_by_restart else guest.now
    if node.name != guest.node:
        for needs in (arriving, guest.at_boot):
            needs.check_leaving(case, guest.node, way)
    if way is Way.FAILOVER:
        config = case.without_lost_node()
        case.check_boot(case.obstacles)
    else:
        # If only the configuration moves, the node starts no QEMU. It needs CDs and bridges only later.
        starts_qemu = way is Way.LIVE or case.copies_a_drive()
        case.check_copy(case.obstacles if starts_qemu else case.warnings)
        if starts_qemu:
            case.check_bridges(arriving, case.obstacles)
        case.check_cloudinit_snippets()
        if way is Way.LIVE:
            guest.now.check_live(case, guest.node, guest.run or Run(""))
        case.check_boot(case.obstacles if way is Way.LIVE and guest.now.moves_by_restart else case.warnings)
    obstacles = tuple(dict.fromkeys(case.obstacles))
    settled = {(finding.code, finding.key, finding.value) for finding in obstacles}

    def others(findings: list[Finding]) -> tuple[Finding, ...]:
        return tuple(f for f in dict.fromkeys(findings) if (f.code, f.key, f.value) not in settled)

    return Verdict(
        config, obstacles, tuple(dict.fromkeys(case.lost)), others(case.warnings), others(case.unknown)
    )


def start_obstacles(guest: Guest, node: Node) -> tuple[Finding, ...]:
    """Returns what is known to keep a guest from starting on its own node. Never raises."""
    case = _Case(guest, node)
    case.check_own_drives()
    case.check_boot(case.obstacles)
    return tuple(dict.fromkeys(case.obstacles))


class _Case(Findings):
    """Applies the rules that hold for every type of guest."""

    def __init__(self, guest: Guest, node: Node) -> None:
        super().__init__(node)
        self._guest, self._vmid = guest, guest.config.vmid

    # Volumes in a migration

    def copies_a_drive(self) -> bool:
        """Returns whether a migration creates a volume for one of the guest's drives on the node."""
        references = self._guest.references
        return any(self._is_needed(ref) and not self._stays(ref) for ref in references)

    def _is_needed(self, ref: VolumeReference) -> bool:
        """Returns whether the node must get the volume, or have it."""
        if not ref.snapshot:
            return ref.key != "vmstate"
        is_left = ref.snapshot in self._guest.restore_points or is_cloudinit(ref.disk) or not ref.is_owned
        return not (is_left or self._stays(ref))

    def _stays(self, ref: VolumeReference) -> bool:
        volume = ref.volume
        return ref.is_cd or (self._is_shared(volume) and self._target_storage(volume) == volume.storage)

    def check_copy(self, missing_cds: list[Finding]) -> None:
        """Check that a migration can copy each volume to the node, or finds it there."""
        for ref in sorted(self._guest.references, key=lambda ref: not ref.is_foreign):
            storage, stays = self._target_storage(ref.volume), self._stays(ref)
            if not stays and not is_cloudinit(ref.disk):
                self._check_copied(ref)
            if not self._is_needed(ref):
                continue
            if finding := self._storage_obstacle(ref.volume.storage if ref.is_cd else storage):
                self.obstacles.append(finding)
            elif stays:
                self._check_present(ref, missing_cds if ref.is_cd else self.obstacles)

    def _check_copied(self, ref: VolumeReference) -> None:
        volume = ref.volume
        if ref.is_foreign:
            message = foreign_message(ref)
            self.obstacles.append(Finding(Code.FOREIGN, message, f"{ref.remedy} first", ref.key, str(volume)))
        elif ref.snapshot and ref.snapshot in self._guest.restore_points:
            if self._storage_obstacle(self._target_storage(volume)):
                message = f"the earlier replica '{ref.snapshot}' stays behind"
                remedy = f"node '{self.node.name}' lacks its storage, so it expires where it is"
                self.lost.append(Finding(Code.EARLIER_REPLICA, message, remedy, value=ref.snapshot))
        elif not ref.snapshot and base_of(volume) is not None:
            message = f"{ref.key}: the linked clone '{volume}' becomes a full copy"
            remedy = "it then also takes the space of its template's data"
            self.warnings.append(Finding(Code.CLONE, message, remedy, ref.key, str(volume)))

    def _check_present(self, ref: VolumeReference, failures: list[Finding]) -> None:
        """Check a volume that the node must already have: a CD, or a disk on a shared storage."""
        volume, key, name = ref.volume, ref.key, self.node.name
        code, found = Code.CD if ref.is_cd else Code.VOLUME, self._has(volume)
        remedy = f"eject it (qm set {self._vmid} --{key} {_EMPTY_DRIVE}) or copy it to node '{name}'"
        if ref.type is GuestType.CONTAINER:  # it has no drive to eject
            remedy = f"copy it to node '{name}'"
        if found is None:
            self.not_known(code, f"has '{volume}'", remedy, key, str(volume))
        elif not found:
            message = f"{key}: '{volume}' is on node '{self._guest.node}' only"
            if self._is_shared(volume):
                message = (
                    f"{key}: '{volume}' does not exist on node '{name}', although storage "
                    f"'{volume.storage}' is shared"
                )
                remedy = "run 'pvesm status' there to see whether it is mounted"
            failures.append(Finding(code, message, remedy, key, str(volume)))

    def check_cloudinit_snippets(self) -> None:
        """Check the snippets from which a migration's target generates a copied cloud-init drive."""
        drives = [r.volume for r in self._guest.references if not r.section and is_cloudinit(r.disk)]
        if any(not self._is_shared(v) or self._target_storage(v) != v.storage for v in drives):
            for key, volume in self._guest.now.snippets:
                if key == "cicustom":
                    self._check_snippet(key, volume, self.obstacles)

    # Volumes in a failover

    def without_lost_node(self) -> GuestConfig:
        """Returns the configuration without what only the guest's own node has, and checks the rest."""
        guest, config = self._guest, self._guest.config
        references = guest.references
        if guest.local_disks:
            config = self._without_saved_states(config)
            references = volume_references(config, snapshots=False)
        replicas = {
            disk.file: self.node.replica[key]
            for key, disk in guest.local_disks.items()
            if key in self.node.replica
        }
        for ref in references:
            if ref.snapshot:
                continue
            value: str | None
            if (replica := replicas.get(ref.disk.file)) is not None:
                volume = VolumeId.parse(replica.volume)
                disk = ref.disk.with_volume(volume, replica.size_bytes or ref.disk.size_bytes or 0)
                value = str(Disk(replica.volume, {}) if ref.key.startswith("unused") else disk)
                self._check_storage_at_boot(ref, volume)
            elif ref.is_cd:
                if self._has_disc(ref):
                    continue
                value = _EMPTY_DRIVE
            elif self._is_shared(ref.volume) or is_cloudinit(ref.disk):
                self._check_storage_at_boot(ref, ref.volume)
                continue
            elif ref.key == "vmstate":
                message = f"the saved memory '{ref.volume}' is on node '{guest.node}' only"
                self.obstacles.append(Finding(Code.MEMORY, message, "resume the VM there", ref.key))
                continue
            elif ref.key.startswith("unused") and not guest.local_disks:
                continue  # the entry is of use again when the guest returns
            else:
                self._leave_behind(ref)
                value = None
            config = _with_drive(config, ref, value)
        return config

    def _without_saved_states(self, config: GuestConfig) -> GuestConfig:
        """Returns the configuration without its lock, and without the saved states that the replica lacks."""
        if "vmstate" in config.settings:
            message = "the saved memory does not match the replica, so the VM boots"
            self.lost.append(Finding(Code.MEMORY, message, "check its file systems", "vmstate"))
        config = awake(config)
        for name in tree.snapshots(config):
            if name in self.node.snapshots:
                config = tree.unmarked(config, name)
                continue
            remedy = "use a backup to go back to an earlier state"
            config = tree.deleted(config, name)
            code, what = Code.SNAPSHOT, f"snapshot '{name}' is not in the replica"
            if name in self._guest.restore_points:
                code, what = Code.EARLIER_REPLICA, f"the earlier replica '{name}' is only in the old disks"
            self.lost.append(
                Finding(code, f"{what} and is removed from the configuration", remedy, value=name)
            )
        return config

    def _has_disc(self, ref: VolumeReference) -> bool:
        """Returns whether the node is known to have a CD. An empty drive is better than a failed start."""
        volume, name = ref.volume, self.node.name
        found = False if self._storage_obstacle(volume.storage) else self._has(volume)
        if not found:
            lacks = "may not have" if found is None else "does not have"
            message = f"{ref.key}: node '{name}' {lacks} '{volume}', so the drive is emptied"
            remedy = "keep the image on a shared storage if the VM needs it"
            self.lost.append(Finding(Code.CD, message, remedy, ref.key, str(volume)))
        return bool(found)

    def _leave_behind(self, ref: VolumeReference) -> None:
        """Record a local volume that the node has no replica of. Only an attached disk is an obstacle."""
        key, volume, vmid, name = ref.key, str(ref.volume), self._vmid, self.node.name
        code, type = Code.PENDING if ref.pending else Code.UNUSED, ref.type
        if not ref.pending and not key.startswith("unused"):
            code = Code.REPLICA if ref.disk.flag("replicate", True) else Code.EXCLUDED
            remedy = (
                f"replicate the {type.noun} there"
                if code is Code.REPLICA
                else "remove replicate=0 from the disk"
            )
            if ref.is_foreign:
                code = Code.FOREIGN
                remedy = f"{ref.remedy}, because replication copies only a {type.noun}'s own disks"
            if self.node.replica:
                remedy += f", or start the {type.noun} without this disk, from its timeline"
            message = f"{key}: node '{name}' has no replica of '{volume}'"
            self.obstacles.append(Finding(code, message, remedy, key, volume))
        message = (
            f"{key}: '{volume}' was not replicated and is removed from the "
            f"{'pending changes' if ref.pending else 'configuration'}"
        )
        remedy = (
            f"it stays on node '{self._guest.node}', where '{type.disk_command} rescan --vmid {vmid}' finds "
            f"it once the {type.noun} is back"
        )
        if self._guest.local_disks:
            remedy = f"it stays on node '{self._guest.node}', where '{type.disk_command} leftovers' lists it"
        self.lost.append(Finding(code, message, remedy, key, volume))

    def _check_storage_at_boot(self, ref: VolumeReference, volume: VolumeId) -> None:
        if ref.disk.file in self._guest.at_boot.files and (finding := self._storage_obstacle(volume.storage)):
            self.obstacles.append(finding)

    # What a start needs

    def check_own_drives(self) -> None:
        """Check that the guest's own node has its drives' volumes. A start creates a cloud-init drive."""
        for key, disk in self._guest.config.disks.items():
            if (volume := disk.volume) is None:
                continue
            eject = f"eject it (qm set {self._vmid} --{key} {_EMPTY_DRIVE})"
            if finding := self._storage_obstacle(volume.storage):
                is_cd = disk.is_cdrom and not is_cloudinit(disk)
                remedy = f"{finding.remedy}, or {eject}" if is_cd else finding.remedy
                self.obstacles.append(replace(finding, message=f"{key}: {finding.message}", remedy=remedy))
            elif self.node.has(volume) is False and not is_cloudinit(disk):
                code, remedy = Code.CD, f"copy the image to that storage, or {eject}"
                if not disk.is_cdrom:
                    code = Code.VOLUME
                    detach = f"{self._guest.config.type.command} set {self._vmid} --delete {key}"
                    remedy = f"put it back, restore a backup, or detach it ({detach})"
                    if key == "rootfs":
                        remedy = "put it back, or restore a backup"
                self.obstacles.append(
                    Finding(code, f"{key}: '{volume}' does not exist", remedy, key, str(volume))
                )

    def check_boot(self, failures: list[Finding]) -> None:
        """Check the guest's next start on the node. Adds to ``failures`` what would make that start fail."""
        needs = self._guest.at_boot
        self.check_bridges(needs, failures)
        for key, volume in needs.snippets:
            self._check_snippet(key, volume, failures)
        for key in needs.devices:
            needs.check_device(self, key, failures)
        for key, path in () if needs.moves_by_restart else needs.paths.items():  # see ``check_leaving``
            self.not_known(Code.PATH, f"has '{path}'", "move the data to a storage", key, path)
        needs.check_boot(self, failures)

    def check_bridges(self, needs: Needs, failures: list[Finding]) -> None:
        """Check that the node has each network card's bridge."""
        bridges = self.node.offer.bridges
        for key, bridge in needs.bridges.items():
            if bridges is None:
                self.not_known(Code.BRIDGE, f"has bridge '{bridge}'", "check its network", key, bridge)
            elif refusal := self.node.offer.filtering.refusal(bridge):
                failures.append(refusal.about(Code.BRIDGE, key, bridge))
            elif bridge not in bridges:
                message = f"{key}: bridge '{bridge}' does not exist on node '{self.node.name}'"
                failures.append(Finding(Code.BRIDGE, message, "create it there", key, bridge))

    def _check_snippet(self, key: str, volume: VolumeId, failures: list[Finding]) -> None:
        found = False if self._storage_obstacle(volume.storage) else self._has(volume)
        remedy = "copy it there, or keep it on a shared storage"
        if found is None:
            self.not_known(Code.SNIPPET, f"has '{volume}'", remedy, key, str(volume))
        elif not found:
            message = f"{key}: '{volume}' does not exist on node '{self.node.name}'"
            failures.append(Finding(Code.SNIPPET, message, remedy, key, str(volume)))

    # Facts

    def _is_shared(self, volume: VolumeId) -> bool:
        return self._guest.is_shared(volume.storage)

    def _target_storage(self, volume: VolumeId) -> str:
        return target_storage(self.node.storages, volume.storage, shared=self._is_shared(volume))

    def _has(self, volume: VolumeId) -> bool | None:
        """Returns whether the node has a volume. It has those of a shared storage, unless it says no."""
        found = self.node.has(volume)
        return True if found is None and self._is_shared(volume) else found

    def _storage_obstacle(self, storage: str) -> Finding | None:
        name, entry = self.node.name, self._guest.storages.get(storage)
        if error := self.node.storage_errors.get(storage):
            found = Finding.in_plain(error).after(f"node '{name}': ")
            remedy = found.remedy or "run 'pvesm status' there"
            return Finding(Code.STORAGE, found.message, remedy, value=storage)
        if entry is None or entry.available_on(name):
            return None
        remedy = f"add the node to it (pvesm set {storage} --nodes)"
        if entry.disabled:
            remedy = f"enable it (pvesm set {storage} --disable 0)"
        message = f"storage '{storage}' is not available on node '{name}'"
        return Finding(Code.STORAGE, message, remedy, value=storage)


def _with_drive(config: GuestConfig, ref: VolumeReference, value: str | None) -> GuestConfig:
    """Returns the configuration with a drive or its pending change set to ``value``, or else removed."""
    if not ref.pending:
        return config.edit({}, frozenset({ref.key})) if value is None else config.edit({ref.key: value})
    pending = config.pending
    if value is None:
        return config.with_pending(pending.revert([ref.key]))
    return config.with_pending(replace(pending, changes={**pending.changes, ref.key: value}))
