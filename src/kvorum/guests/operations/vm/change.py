"""Changes a guest's settings, whether the guest is stopped or running.

For a stopped guest, the new value is simply saved. For a running guest, there are three cases:

- A setting that QEMU doesn't use, such as ``onboot``, is simply saved too.
- A setting that can't be hotplugged, such as ``bios``, is saved as pending, and takes effect at the guest's
  next start.
- A setting that can be hotplugged, such as a new disk, is first saved as pending. Then it is applied to the
  running QEMU, and saved as the current value.

Saving before hotplugging ensures that the new value is never lost. If the daemon dies or the hotplug fails,
the value is still pending, and takes effect at the next start.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Set
from dataclasses import dataclass, replace

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_errors import GuestError, QmpLate, QmpRefused, RemovalRequested
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.task_lines import result
from kvorum.guests.lifecycle import next_start
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.claims import check_kept_disks
from kvorum.guests.model.config import Disk, changes
from kvorum.guests.model.config.changes import (
    ConfigChange,
    applied_to_stopped,
    check_protection,
    is_pending,
    promoted,
    taken_back,
    volumes_at,
)
from kvorum.guests.model.config.devices import STATE_DISKS, render_size
from kvorum.guests.model.config.drives import grown_size, is_cloudinit, parse_drives
from kvorum.guests.model.config.references import replaced
from kvorum.guests.model.gate import Kind, Operation, Origin, locked
from kvorum.guests.model.running import LogLine
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.boot import boot_order_for_new_disk
from kvorum.guests.operations.volumes.creation import VolumeCreator, with_storage_defaults
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.guests.qemu import block_nodes
from kvorum.guests.qemu.disks import blockdev
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.cloudinit.drive import CloudInit, drive_of
from kvorum.guests.vm.cloudinit.settings import affects_drive
from kvorum.guests.vm.machine.hotplug import ApplyMode, Hotplug, apply_mode
from kvorum.storage import Storages, names
from kvorum.storage.roles.disks import GuestDisks

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Growth:
    """The plan for growing a disk: its volume, its current size and its requested size."""

    volume: VolumeId
    old_bytes: int
    new_bytes: int


class Changes:
    """Changes the settings of this node's guests. The caller has checked the permissions."""

    def __init__(self, manager: GuestManager, storages: Storages, unfinished: Unfinished) -> None:
        self._manager = manager
        self._registry = manager.registry
        self._storages = storages
        self._unfinished = unfinished
        self._cloudinit = CloudInit(storages, manager.store)

    async def make(
        self, vmid: int, options: ConfigChange, *, who: str, digest: str = "", skiplock: bool = False,
        log_line: LogLine = lambda text: None,
    ) -> None:  # fmt: skip
        """Change a guest's settings in the store and, if the guest is running, in its QEMU.

        An invalid request raises ``ParameterError`` and changes nothing. A failed hotplug raises
        ``ParameterError`` too. The error then names the failed settings, and their changes stay pending
        unless ``options.reverts_failed`` is set.
        """
        destroys = options.destroy or any(key.startswith("unused") for key in options.delete)
        change = Operation(
            Kind.CONFIGURE, vmid, Origin.USER, skiplock=skiplock, changes=options.changes,
            removes=options.delete, destroys=destroys,
        )  # fmt: skip
        async with self._manager.gate.hold(change):
            self._registry.check_digest(vmid, digest or None)
            config = self._registry.vm_config(vmid)
            options.check()
            check_protection(config, options)
            check_kept_disks(self._registry.store, config, options.changes)
            guest = self._manager.qemu(vmid)
            running = guest is not None
            if guest is not None:
                _check_revert(config, options.revert & {*guest.record.pending_unplugs})
            dropped_keys = options.delete & config.unused.keys()
            dropped_keys |= _cloudinit_drives(config, options.delete | options.changes.keys())
            base, passwords = config, options.passwords
            if not running:
                dropped_keys |= config.to_destroy - options.revert
                dropped_keys |= options.delete if options.destroy else frozenset()
                if _concerns_cloudinit(config, options):
                    base, found = await self._cloudinit.taken_over(config)
                    passwords = {**found, **passwords}
            dropped = volumes_at(config, dropped_keys)
            permit = rules.named(map(Thing.of_volume, dropped))
            async with self._unfinished.operation(
                vmid, "change of the configuration", volumes=dropped, permit=permit
            ) as operation:
                settings = await VolumeCreator(
                    self._storages, vmid, operation, log_line, options.rates_kib_s
                ).create_volumes(options.changes)
                settings |= self._first_attached(config, settings)
                if "boot" not in options.delete:
                    order, notice = boot_order_for_new_disk(config, settings)
                    settings |= order
                    if notice:
                        log_line(notice)
                options = replace(options, changes=settings)
                changed = staged(config, options) if running else applied_to_stopped(base, options)
                # A new volume can get the name of a disk that the configuration names, but that is gone.
                made = {*operation.note.volumes} - {*map(str, volumes_at(config, dropped_keys))}
                await self._registry.replace(
                    config, changed, who=who, digest=digest, rewritten=made, passwords=passwords
                )
            if running:
                await self._hotplug_pending(config, changed, options, who, log_line)

    def _first_attached(self, config: VmConfig, settings: Mapping[str, str]) -> dict[str, str]:
        """Returns the drives that get an unused disk, such as an imported one, with their defaults."""
        unused = {disk.volume for disk in config.unused.values() if disk.volume is not None}
        return {
            key: str(with_storage_defaults(key, disk, kind))
            for key, disk in parse_drives(settings).items()
            if disk.volume in unused and (kind := self._storages.of(disk.volume)).entry.new_disk_options
        }

    async def check_growth(
        self, vmid: int, key: str, size: str, *, digest: str = "", skiplock: bool = False
    ) -> tuple[VmConfig, Growth]:
        """Check that a disk can grow to ``size``. Changes nothing.

        Returns the guest's configuration and the planned growth. Raises ``KvorumError`` if the check fails.
        """
        self._manager.gate.check(Operation(Kind.RESIZE, vmid, Origin.USER, skiplock=skiplock))
        self._registry.check_digest(vmid, digest or None)
        config = self._registry.vm_config(vmid)
        disk = config.disks.get(key)
        if disk is None:
            keys = ", ".join(config.disks) or "none"
            raise ParameterError({"disk": f"disk '{key}' does not exist; VM {vmid} has {keys}"})
        if (volume := disk.volume) is None or disk.is_cdrom:
            raise GuestError(f"you can't resize a CD drive or a path: {key} is '{disk.file}'")
        if key in STATE_DISKS:
            raise GuestError(f"{key} can't be resized: it has the size that the firmware or the TPM needs")
        old_size = await self._storages.of(volume).size(volume)
        return config, Growth(volume, old_size, grown_size(key, old_size, size))

    async def grow(
        self, vmid: int, key: str, size: str, *, who: str, digest: str = "", skiplock: bool = False,
        log_line: LogLine = lambda text: None,
    ) -> None:  # fmt: skip
        """Grow a disk, even while its guest runs. ``size`` is the new size, or an increase (``+4G``).

        Raises ``KvorumError`` in the same cases as ``check_growth``.
        """
        async with self._manager.gate.hold(Operation(Kind.RESIZE, vmid, Origin.USER, skiplock=skiplock)):
            config, growth = await self.check_growth(vmid, key, size, digest=digest, skiplock=skiplock)
            volume, new_size = growth.volume, growth.new_bytes
            kind, guest = self._storages.of(volume), self._manager.qemu(vmid)
            if new_size > growth.old_bytes:
                disks = GuestDisks.of(kind)
                await (disks.grow if guest is None else disks.before_growing)(volume, new_size)
                if not kind.capabilities.files:  # a device grows in whole extents
                    new_size = max(new_size, await kind.size(volume))
                if guest is not None:
                    await self._grow_running(guest, key, config.disks[key], new_size)
            elif guest is not None and names.is_lun(volume):  # the LUN may have grown on its server
                await self._grow_running(guest, key, config.disks[key], new_size)
            log_line(result(f"{key}: '{volume}' now has {render_size(new_size)}"))
            await self._registry.replace(config, replaced(config, volume, volume, new_size), who=who)

    async def _grow_running(self, guest: RunningGuest, key: str, disk: Disk, size_bytes: int) -> None:
        node = await block_nodes.uncovered(guest.monitor, key)
        arguments = {"node-name": node, "size": size_bytes}
        try:
            await guest.monitor.execute("block_resize", arguments)
        except QmpRefused as error:
            if "fixed-size" not in str(error):
                raise
            drive = await self._manager.starter.drive(guest.vmid, key, disk)
            assert drive is not None
            await block_nodes.remove_size_limit(guest.monitor, node, blockdev(key, disk, drive))
            await guest.monitor.execute("block_resize", arguments)

    async def renew_cloudinit(self, vmid: int, *, who: str) -> None:
        """Regenerate a guest's cloud-init drive from the current settings, even while the guest runs.

        Raises ``GuestError`` if the guest has no cloud-init drive.
        """
        async with self._manager.gate.hold(Operation(Kind.CLOUDINIT, vmid, Origin.USER)):
            config = self._registry.vm_config(vmid)
            if (key := drive_of(config)) is None:
                raise GuestError(f"VM {vmid} has no cloud-init drive; add one with --ide2 STORAGE:cloudinit")
            guest, empty = self._manager.qemu(vmid), {key: "none,media=cdrom"}
            if guest is None:
                await next_start.with_cloudinit(self._registry, self._storages, config, log.warning, who)
                return
            # Remove the medium and insert it again, so that the guest notices the change.
            hotplug, ejected = Hotplug(self._manager.starter, guest), config.edit(empty)
            await hotplug.change(config, ejected, key)
            after = await self._cloudinit.write(config, key, log.warning)
            await hotplug.change(ejected, config, key)
            if after is not config:
                await self._registry.replace(config, after, who=who)
            guest.config = after

    async def catch_up(self, guest: RunningGuest) -> None:
        """Finish the changes that were waiting for a slow guest to let go of a device.

        If the user has added the device again in the meantime, it is plugged back in. Raises ``KvorumError``.
        """
        if not (keys := frozenset(_pending_or_unplugging(self._registry.vm_config(guest.vmid), guest))):
            return
        operation = Operation(Kind.CLEAN_UP, guest.vmid, Origin.RECOVERY, "removal of a device", removes=keys)
        async with self._manager.gate.hold(operation):
            config = self._registry.vm_config(guest.vmid)
            if self._manager.qemu(guest.vmid) is not guest or guest.record.incoming:
                return
            hotplug = Hotplug(self._manager.starter, guest)
            for key in keys & {*guest.record.pending_unplugs} - config.settings.keys() - {"memory", "vcpus"}:
                await hotplug.remove_backend(key)
            released = await hotplug.missing_devices(config)
            for key in sorted(keys & released & _pending_or_unplugging(config, guest)):
                if config.lock:
                    raise locked(guest.vmid, config.lock)
                after = await self._apply_setting(guest, config, key, late=True)
                config = await self._save_hotplugged(guest, config, after, key, "root@pam")
                log.info("VM %d: %s: the guest has released the device", guest.vmid, key)

    async def _hotplug_pending(
        self, before: VmConfig, config: VmConfig, options: ConfigChange, who: str, log_line: LogLine
    ) -> None:
        """Apply pending changes to the running QEMU, as far as possible."""
        errors: dict[str, str] = {}
        guest = self._manager.require_qemu(config.vmid)
        for key in sorted(options.changes.keys() | options.delete):
            if (
                not is_pending(config, key)
                or apply_mode(config, key, config.pending.changes.get(key)) is not ApplyMode.HOTPLUG
            ):
                continue
            try:
                after = await self._apply_setting(guest, config, key)
            except RemovalRequested as error:
                errors[key] = f"hotplug problem - {error}"
            except (KvorumError, TimeoutError) as error:
                outcome = "the change is pending and takes effect at the next start"
                # After a timeout, QEMU may still make the change.
                if options.reverts_failed and not isinstance(error, TimeoutError | QmpLate):
                    after = taken_back(config, before, key)
                    if key not in after.settings and "boot" in options.changes:  # it may name the new device
                        after = taken_back(after, before, "boot")
                    await self._registry.replace(config, after, who=who)
                    config, outcome = after, "the change was taken back"
                errors[key] = f"hotplug problem - {error}; {outcome}"
            else:
                config = await self._save_hotplugged(guest, config, after, key, who)
                if key in guest.lacks:
                    log_line(guest.lack_warning(key))
                continue
            log_line(f"{key}: {errors[key]}")
            await self._manager.starter.volumes.close_unused(guest)
        if errors:
            raise ParameterError(errors)

    async def _apply_setting(
        self, guest: RunningGuest, config: VmConfig, key: str, *, late: bool = False
    ) -> VmConfig:
        """Apply one setting to the running QEMU. Returns the configuration that matches QEMU's new state.

        Set ``late`` to complete an earlier hotplug that timed out, now that the guest has released the old
        device. Raises ``KvorumError``.
        """
        after = promoted(config, key) if is_pending(config, key) else config
        if key in after.disks and is_cloudinit(after.disks[key]):
            after = await self._cloudinit.write(after, key)
        hotplug = Hotplug(self._manager.starter, guest)
        await (hotplug.catch_up if late else hotplug.change)(config, after, key)
        return after

    async def _save_hotplugged(
        self, guest: RunningGuest, config: VmConfig, after: VmConfig, key: str, who: str
    ) -> VmConfig:
        """Save the new configuration ``after``, once the setting ``key`` has been hotplugged.

        ``config`` is the old configuration. If the change destroys a drive or replaces a cloud-init drive,
        the old volume is removed too.
        """
        if after is not config:
            old_volumes = volumes_at(config, (config.to_destroy & {key}) | _cloudinit_drives(config, {key}))
            permit = rules.recorded(map(Thing.of_volume, old_volumes))
            async with self._unfinished.operation(
                config.vmid, "removal of a drive", volumes=old_volumes, permit=permit
            ):
                await self._registry.replace(config, after, who=who)
                guest.config = after  # the clean-up closes the volumes that are no longer drives
        guest.config = after
        self._manager.notify_change()
        await self._manager.starter.volumes.close_unused(guest)
        return after


def _pending_or_unplugging(config: VmConfig, guest: RunningGuest) -> set[str]:
    """Returns the keys of all settings that have a pending change or an open request to unplug a device."""
    return {*config.pending.changes, *config.pending.delete, *guest.record.pending_unplugs}


def _concerns_cloudinit(config: VmConfig, options: ConfigChange) -> bool:
    """Returns whether a change of a stopped guest may alter its cloud-init drive or the data for it."""
    keys = {*options.changes, *options.delete, *config.pending.changes, *config.pending.delete}
    return any(map(affects_drive, keys)) or bool(_cloudinit_drives(config, keys))


def _check_revert(config: VmConfig, unplugging: Set[str]) -> None:
    """Raise ``ParameterError`` if a key in ``unplugging`` has a pending change.

    It is too late to revert such a change, because a request to unplug a device can't be withdrawn.
    """
    errors = {
        key: "can't revert: the guest was asked to release the device, and may still do so until it reboots; "
        f"set '{key}' again afterwards"
        for key in sorted(unplugging)
        if is_pending(config, key)
    }
    if errors:
        raise ParameterError(errors)


def _cloudinit_drives(config: VmConfig, keys: Set[str]) -> set[str]:
    """Returns the keys in ``keys`` that refer to cloud-init drives.

    Deleting such a drive loses no data, because the drive can always be regenerated.
    """
    return {key for key, disk in config.disks.items() if key in keys and is_cloudinit(disk)}


def staged(config: VmConfig, options: ConfigChange) -> VmConfig:
    """Returns a running VM's configuration with the changes. Those that affect its QEMU are pending."""
    return changes.staged(config, options, lambda *change: apply_mode(*change) is ApplyMode.CONFIG_ONLY)
