"""Reads and edits the settings that record a hibernation in a guest's configuration. Does no I/O.

``lock: suspending`` means that the memory is being saved, and nothing is committed yet. One write then
commits the hibernation: it sets ``lock: suspended``, ``vmstate``, ``runningmachine`` and ``runningcpu``. From
then on, the guest must continue from the saved memory, and must never run in its old QEMU again. Once these
four settings are removed, the saved memory is invalid.

``cleanup_action`` decides how to clean up after a completed or interrupted hibernation.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto

from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.model.registry import SUSPENDED
from kvorum.guests.model.vm_config import VmConfig

SUSPENDING = "suspending"
_SAVED = "postmigrate"
"""QEMU's status after it has saved the whole memory. The guest is paused."""


class CleanupAction(Enum):
    """The clean-up action that a guest needs after a hibernation has completed or was interrupted."""

    NOTHING = auto()
    END_QEMU = auto()
    """The guest is hibernated. End its QEMU."""
    DISCARD_MEMORY = auto()
    """The guest runs although it is recorded as hibernated. Discard its outdated saved memory."""
    ABORT = auto()
    """The hibernation stopped before the guest was recorded as hibernated.

    Remove the lock, and resume the guest if its QEMU still exists.
    """
    RESUME = auto()
    """An interrupted operation has left the guest paused. Resume it."""


def cleanup_action(lock: str | None, status: str | None, needs_resume: bool) -> CleanupAction:
    """Returns the clean-up action that a guest needs after a hibernation.

    ``lock`` is the lock in the guest's configuration. If a write to that configuration is pending, the caller
    must wait for its outcome before reading the lock. ``status`` is QEMU's run state, or ``None`` if the
    guest has no QEMU. ``needs_resume`` tells whether an operation has paused the guest temporarily (see
    ``RunRecord``).
    """
    if lock == SUSPENDED:
        if status is None:
            return CleanupAction.NOTHING
        return CleanupAction.DISCARD_MEMORY if status == "running" else CleanupAction.END_QEMU
    if lock == SUSPENDING:
        return CleanupAction.ABORT
    return CleanupAction.RESUME if needs_resume and status is not None else CleanupAction.NOTHING


def may_be_committed(lock: str | None, status: str) -> bool:
    """Returns whether the guest might already be recorded as hibernated. Such a guest must stay paused.

    ``status`` is QEMU's run state.
    """
    # Once QEMU has saved the whole memory, the write that sets ``lock: suspended`` might be under way.
    return lock == SUSPENDED or (lock == SUSPENDING and status == _SAVED)


def begun(config: VmConfig) -> VmConfig:
    """Returns the configuration with ``lock: suspending``, which means that the memory is being saved."""
    return config.edit({"lock": SUSPENDING})


def suspended(config: VmConfig, memory_settings: Mapping[str, str]) -> VmConfig:
    """Returns the configuration with ``lock: suspended`` and the settings in ``memory_settings``.

    These settings name the volume that holds the saved memory. They also name the machine type and the CPU
    model that QEMU needs to load that memory.
    """
    return config.edit({**memory_settings, "lock": SUSPENDED})


def unlocked(config: VmConfig) -> VmConfig:
    """Returns the configuration without its lock, for use after a failed hibernation."""
    return config.edit({}, frozenset({"lock"}))


def memory(config: VmConfig) -> VolumeId | None:
    """Returns the volume with the memory of a hibernated guest."""
    return VolumeId.parse(config.settings["vmstate"]) if "vmstate" in config.settings else None


def need_memory(config: VmConfig) -> VolumeId:
    """Returns the volume with a hibernated guest's memory. Raises ``GuestError`` if there is none."""
    if (volume := memory(config)) is None:
        raise GuestError(
            f"VM {config.vmid} is suspended to disk, but 'vmstate' is missing in its configuration, so "
            f"it can't be resumed; run 'qm unlock {config.vmid}', then start the VM, which boots as "
            "after a power cut"
        )
    return volume
