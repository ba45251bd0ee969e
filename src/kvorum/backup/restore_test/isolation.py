"""Defines the rules for restore tests, which restore a backup as a test VM and start it. Does no I/O.

The functions isolate a test VM, check that the node has enough memory and disk space for it, and select the
next backup to test. The rules for isolation and memory also apply when a test VM is started from a guest's
replicated disks.
"""

from __future__ import annotations

import math
import re
from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.vm_config.machine import boot_order
from kvorum.storage import Volume, prune

if TYPE_CHECKING:
    from kvorum.backup.restore.plan import Plan

FIRST_ID, IDS = 999_990_000, 10_000
"""The range of VM ids for test VMs, as its first id and its length. Users rarely choose ids this high."""
RESERVE_BYTES = 1 << 30
"""The number of bytes that a restore test leaves free in the node's memory and on each storage."""
_EXTERNAL_KEYS = re.compile(
    r"(net|hostpci|usb|parallel|virtiofs)\d+|args|hookscript|ivshmem|onboot|protection|startup|tags"
)
_OMITTED_KEYS = frozenset({"bootdisk", "hugepages", "keephugepages"})
_EMPTY_DRIVE = "none,media=cdrom"


def has_external_effects(key: str, value: str) -> bool:
    """Returns whether a setting has effects outside the VM. A test VM must not have such settings.

    For example, ``hostpci0`` gives access to the host and ``net0`` to the network. ``onboot`` and
    ``protection`` change how the node treats the VM.
    """
    return bool(_EXTERNAL_KEYS.fullmatch(key)) or (key.startswith("serial") and value != "socket")


def isolated(plan: Plan, name: str) -> Plan:
    """Returns a copy of a restore plan, changed to create an isolated test VM called ``name``.

    The test VM has no network cards, no devices or folders of the host, no CDs, and no hook script.
    """
    settings = {
        key: value
        for key, value in plan.settings.items()
        if not (key in _OMITTED_KEYS or has_external_effects(key, value))
    }
    for key, value in settings.items():
        if re.fullmatch(r"(ide|sata|scsi)\d+", key) and "media=cdrom" in value:
            settings[key] = _EMPTY_DRIVE
    drives = {*settings, *plan.cloudinit, *(disk.key for disk in plan.disks)}
    order = boot_order(settings["boot"]) if "boot" in settings else ()
    if any(len(device) > 1 for device in order):
        settings["boot"] = f"order={';'.join(device for device in order if device in drives)}"
        if settings["boot"] == "order=":
            del settings["boot"]
    warnings = tuple(warning for warning in plan.warnings if not re.match(r"net\d+:", warning))
    return replace(plan, settings={**settings, "name": name}, firewall="", warnings=warnings)


def is_test_vm(vmid: int) -> bool:
    """Returns whether a VM id is in the range for test VMs."""
    return FIRST_ID <= vmid < FIRST_ID + IDS


def memory_shortage(config: GuestConfig, free: int) -> str:
    """Returns an error message if ``free`` bytes of memory are not enough for a test VM.

    Returns an empty string if they are enough.
    """
    if free >= (config.memory_mib << 20) + RESERVE_BYTES:
        return ""
    return (
        f"the {config.type.noun} needs {config.memory_mib} MiB of memory plus a reserve of "
        f"{RESERVE_BYTES >> 20} MiB, but this node has only {free >> 20} MiB free"
    )


def next_backup(
    volumes: Iterable[Volume], vmids: Collection[int], passed_since: float = math.inf, now: float = math.inf
) -> Volume | None:
    """Returns the backup to test next, or ``None`` if no guest in ``vmids`` has a backup.

    This picks the guest in ``vmids`` that has gone longest without a test, and returns its newest backup.
    It leaves out a guest whose last test has passed after the Unix time ``passed_since``. A test that is
    dated after ``now`` does not count, because it would put off the next one for as long.
    """
    newest: dict[int, Volume] = {}
    tested: dict[int, tuple[int, bool]] = {}
    for volume in volumes:
        parsed = prune.parse_backup_name(volume.volid)
        if parsed is None or parsed[1] not in vmids or volume.earlier:
            continue
        vmid = parsed[1]
        if vmid not in newest or _age_key(newest[vmid]) < _age_key(volume):
            newest[vmid] = volume
        if volume.verification is not None and volume.verification.time <= now:
            tested[vmid] = max(tested.get(vmid, (0, False)), (volume.verification.time, volume.has_failed))
    last = {vmid: tested.get(vmid, (0, False)) for vmid in newest}
    due = [(at, vmid) for vmid, (at, has_failed) in last.items() if has_failed or at <= passed_since]
    return newest[min(due)[1]] if due else None


def _age_key(volume: Volume) -> tuple[int, str]:
    """Returns a key that sorts backups by age. Backups made in the same second are sorted by name."""
    return volume.order, volume.volid
