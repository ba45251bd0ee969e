"""Decides whether a change to a running guest takes effect at once, or at the guest's next start.

Does no I/O.
"""

from __future__ import annotations

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.host_resources import LIMITS
from kvorum.guests.vm.machine.devices import ApplyMode, device_for
from kvorum.guests.vm.machine.memory import STATIC_MIB

FREE = frozenset({
    "name", "description", "tags", "onboot", "startup", "protection", "autostart", "hookscript", "lock",
    "migrate_downtime", "migrate_speed", "boot", "bootdisk", "template", "vmstatestorage",
    "ciuser", "cipassword", "citype", "ciupgrade", "cicustom", "nameserver", "searchdomain", "sshkeys",
    "kvorum-instance-id",
})  # fmt: skip
"""Settings that can be changed at any time, because the running QEMU does not have to be updated."""


def apply_mode(before: VmConfig, key: str, value: str | None) -> ApplyMode:
    """Returns when a change to a running guest's setting takes effect.

    ``before`` is the current configuration. ``value`` is the new value, or ``None`` to delete the setting.
    """
    if key == "hotplug":
        after = before.edit(
            {key: value} if value is not None else {}, frozenset({key} if value is None else ())
        )
        return (
            ApplyMode.NEXT_START
            if (before.hotplug ^ after.hotplug) & {"cpu", "memory"}
            else ApplyMode.CONFIG_ONLY
        )
    if key in FREE or key.startswith(("unused", "ipconfig")) or before.settings.get(key) == value:
        return ApplyMode.CONFIG_ONLY
    after = before.edit({key: value}) if value is not None else before.edit({}, frozenset({key}))
    if device := device_for(key):
        return device.apply_mode(before, after)
    if key in LIMITS or (key == "affinity" and value is not None):
        return ApplyMode.HOTPLUG
    if key == "vcpus" and "cpu" in before.hotplug:
        return ApplyMode.HOTPLUG
    if key == "memory" and "memory" in before.hotplug:
        return (
            ApplyMode.HOTPLUG
            if min(before.memory_mib, after.memory_mib) >= STATIC_MIB
            else ApplyMode.NEXT_START
        )
    if key == "shares" and not before.number("balloon", 1):
        return ApplyMode.CONFIG_ONLY
    if key in ("balloon", "shares") and before.number("balloon", 1) and after.number("balloon", 1):
        return ApplyMode.HOTPLUG
    return ApplyMode.NEXT_START
