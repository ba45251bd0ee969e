"""Creates the volumes that a container's new settings ask for, as in ``mp0: local:8,mp=/data``."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.task_lines import detail
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.model.claims import check_luns
from kvorum.guests.model.config.devices import render_size
from kvorum.guests.model.config.drives import parse_drives
from kvorum.guests.model.container_config import ROOT
from kvorum.guests.operations.volumes.creation import whole_kib
from kvorum.guests.operations.volumes.unfinished import VolumeOperation
from kvorum.storage import Storages
from kvorum.storage.space import Need


class NewVolumes:
    """The volumes in one request's settings for a container."""

    def __init__(
        self,
        storages: Storages,
        volumes: ContainerVolumes,
        vmid: int,
        settings: Mapping[str, str],
        qcow2: Collection[str] = (),
    ) -> None:
        """The volumes with the keys ``qcow2`` get that format where only it has snapshots."""
        self._qcow2 = qcow2
        self._storages = storages
        self._volumes = volumes
        self._vmid = vmid
        self._disks = parse_drives(settings)
        self.wanted: dict[str, tuple[str, int]] = {
            key: (disk.volume.storage, whole_kib(gib * (1 << 30)))
            for key, disk in self._disks.items()
            if disk.volume is not None and (gib := disk.new_size_gib) is not None
        }
        """The storage and the size in bytes of each volume to create, by key."""

    async def check(self) -> None:
        """Raise ``KvorumError`` if a volume can't be created, or should exist and doesn't."""
        errors, causes = {}, {}
        for key, disk in self._disks.items():
            try:
                if key in self.wanted:
                    self._volumes.check_new(*self.wanted[key], disk.options.get("format"))
                elif disk.volume is not None:
                    await self._storages.of(disk.volume).size(disk.volume)
            except KvorumError as error:
                errors[key], causes[key] = str(error), error.cause
        if errors:
            raise ParameterError(errors, causes=causes)
        await check_luns(self._storages, self._vmid, self._disks, GuestType.CONTAINER)

    def growth(self, data_bytes: int, replaced: Collection[VolumeId]) -> list[Need]:
        """Returns the space that the new volumes take while the root volume gets ``data_bytes`` of files.

        That concerns only thin volumes. The others have all their space when they are created.
        """
        freed = {volume.storage for volume in replaced}
        needs = (
            self._storages.get(storage).need(
                size, min(data_bytes, size) if key == ROOT else 0, replaces=storage in freed
            )
            for key, (storage, size) in self.wanted.items()
        )
        return [need for need in needs if need.grows]

    async def create(self, operation: VolumeOperation, log_line: Callable[[str], None]) -> dict[str, str]:
        """Create the new volumes. Returns the settings of all volumes, with their names and real sizes."""
        settings = {}
        for key in sorted(self._disks, key=lambda key: key != ROOT):  # the root volume becomes disk-0
            disk = self._disks[key]
            volume = disk.volume
            if key in self.wanted:
                volume = await self._volumes.create(
                    self._vmid, *self.wanted[key], operation.record_volume, self._format(key)
                )
            if volume is not None:
                size = await self._storages.of(volume).size(volume)
                settings[key] = str(disk.with_volume(volume, size))
                if key in self.wanted:
                    log_line(detail(f"{key}: created '{volume}' with {render_size(size)}"))
        return settings

    def _format(self, key: str) -> str | None:
        if chosen := self._disks[key].options.get("format"):
            return chosen
        with_snapshots = self._storages.get(self.wanted[key][0]).capabilities.snapshots
        return "qcow2" if key in self._qcow2 and set(with_snapshots) == {"qcow2"} else None
