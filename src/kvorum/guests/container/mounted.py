"""Keeps operations away from the volumes that ``pct mount`` has mounted, also without the lock."""

from __future__ import annotations

from kvorum.core.guest_types import GuestType
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.container.volumes.model import Purpose
from kvorum.guests.model.gate import Kind, Operation, Participant
from kvorum.guests.model.gate.gate import locked
from kvorum.guests.model.registry import MOUNTED

_NEED_VOLUMES_AT_REST = frozenset({
    Kind.CLONE, Kind.DESTROY, Kind.MIGRATE, Kind.MOVE_DISK, Kind.REASSIGN_DISK, Kind.RESIZE, Kind.RESTORE,
    Kind.ROLLBACK, Kind.ROLLBACK_TO_POINT, Kind.SNAPSHOT, Kind.TEMPLATE, Kind.CHANGE_IMAGE,
})  # fmt: skip


class MountedContainers(Participant):
    """``pct unlock`` removes the lock, but the kernel goes on writing. A mounted device has no other lock."""

    def __init__(self, volumes: ContainerVolumes) -> None:
        self._volumes = volumes

    def check(self, operation: Operation) -> None:
        if operation.kind in _NEED_VOLUMES_AT_REST:
            attachment = self._volumes.attachment(operation.vmid)
            if attachment is not None and attachment.record.purpose is Purpose.ADMIN:
                raise locked(operation.vmid, MOUNTED, GuestType.CONTAINER)
