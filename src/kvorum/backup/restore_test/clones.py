"""Makes the configuration of a guest that is cloned from a copy of another one's disks. Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Collection

from kvorum.backup.restore_test.isolation import has_external_effects
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.machine import boot_order
from kvorum.guests.operations.clone import plan
from kvorum.guests.operations.clone.plan import CloneOptions

_OMITTED_KEYS = re.compile(r"(ipconfig|unused)\d+|watchdog")


def cloned(
    config: GuestConfig, newid: int, disks: Collection[str], file: str, name: str = ""
) -> tuple[GuestConfig, list[str]]:
    """Returns the configuration for a guest cloned from a restore point, and a list of warnings. Does no I/O.

    The new configuration has no disks yet. ``config`` is the original guest's configuration. ``disks`` names
    the disks that the restore point contains, such as ``scsi0``. Each other disk of the original guest gets a
    warning.
    """
    assert isinstance(config, VmConfig), "only VMs are cloned for tests"
    name = name or f"Test-of-{config.settings.get('name', config.vmid)}"[:63]
    new, warnings = plan.clone_of(config, CloneOptions(config.vmid, newid, name=name), file), []
    omitted = {
        key
        for key, value in new.settings.items()
        if _OMITTED_KEYS.fullmatch(key) or has_external_effects(key, value)
    }
    for key, disk in config.disks.items():
        if key not in disks and not disk.is_cdrom:
            warnings.append(f"{key}: '{disk.file}' is not in the replica and is omitted")
    boot = {}
    if "boot" in new.settings:
        order = [key for key in boot_order(new.settings["boot"]) if key in disks or len(key) == 1]
        boot["boot"] = f"order={';'.join(order)}" if "order" in new.settings["boot"] else new.settings["boot"]
    return new.edit(boot, frozenset(omitted | config.disks.keys()) & new.settings.keys()), warnings
