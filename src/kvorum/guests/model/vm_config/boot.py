"""Decides the boot order when a guest gets a disk."""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.guests.model.vm_config.machine import boot_order
from kvorum.guests.model.vm_config.model import VmConfig


def boot_order_for_new_disk(config: VmConfig, changes: Mapping[str, str]) -> tuple[dict[str, str], str]:
    """Returns how the boot order must change when ``changes`` add a disk to a guest.

    The result is a pair: a mapping with the new ``boot`` setting, and a line for the task's log. Either can
    be empty. Both are empty if ``changes`` already sets ``boot``.

    A guest's first disk goes to the front of the boot order, unless a user has set another order. Adding
    more disks does not change which disk the guest boots from.
    """
    before = config.edit(config.pending.changes)
    after = before.edit(changes)
    new = next(iter(_disks(after)), None)
    if new is None or "boot" in changes:
        return {}, ""
    if old_disks := _disks(before):
        # Without 'boot', the guest boots from the first disk by key. A new sata0 would displace scsi0.
        return _keep_boot_disk(after, old_disks[0], new)
    if "boot" not in before.settings:
        return {}, ""
    order = boot_order(before.settings["boot"])
    if new in order or any(len(name) == 1 for name in order):  # a legacy 'cdn' includes new disks
        return {}, ""
    drives = [name for name in order if name in before.disks]
    cards = [name for name in order if name in before.nics]
    setting = f"order={';'.join([new, *order])}"
    # By default, a diskless guest tries its CD drives, then the network. Any other order is a user's choice.
    if [*order] != drives + cards:
        return {}, f"boot order '{';'.join(order)}' is unchanged; to boot from {new}, set boot to '{setting}'"
    return {"boot": setting}, f"boot order: {new} is now first, because it is the first disk"


def _keep_boot_disk(after: VmConfig, old: str, new: str) -> tuple[dict[str, str], str]:
    """Returns a ``boot`` setting that keeps the guest booting from its old disk, and a line for the log.

    ``after`` is the configuration after disks were added. ``old`` is the key of the old boot disk.
    ``new`` is the key of the disk that now sorts first, and would therefore become the boot disk.

    The setting and the log line are empty if ``new`` equals ``old``, or if the guest already has ``boot``
    or ``bootdisk``.
    """
    if "boot" in after.settings or "bootdisk" in after.settings or new == old:
        return {}, ""
    order = [old if name == new else name for name in after.boot_devices]
    return {"boot": f"order={';'.join(order)}"}, f"boot order: {old} stays first"


def _disks(config: VmConfig) -> list[str]:
    return [key for key, disk in config.bus_disks.items() if not disk.is_cdrom]
