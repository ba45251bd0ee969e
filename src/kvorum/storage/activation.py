"""Defines the role of a storage whose volumes can be used only while they are active."""

from __future__ import annotations

from kvorum.core.ids import VolumeId


class Activation:
    """Activates volumes. Only ``OpenVolumes`` calls these methods, so callers never ask for this role."""

    async def activate_volume(self, volume: VolumeId) -> None:
        """Make a volume usable at its ``path``, for instance by waiting for its device.

        This is called for each new user, so the volume may be active already. During a migration, the volume
        is also active on another node. A missing volume is no error. Raises ``StorageError``.
        """
        return

    async def deactivate_volume(self, volume: VolumeId) -> None:
        """Undo ``activate_volume`` after the last user has closed the volume. Raises ``StorageError``.

        The volume may be inactive already, or missing.
        """
        return

    async def active_volumes(self) -> tuple[VolumeId, ...]:
        """Returns the volumes that ``deactivate_volume`` would deactivate on this node."""
        return ()
