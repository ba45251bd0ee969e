"""Implements ``iscsi`` storages, whose volumes are the LUNs of one target.

A volume id such as ``san:0.0.1.scsi-36001405…`` has the LUN's SCSI address and its world-wide id. Only the
world-wide id selects the LUN, because a target may number its LUNs differently for each node. LUNs are
created, grown and removed on the iSCSI server, never here.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from kvorum.core.error_codes import ErrorCode
from kvorum.core.ids import VolumeId
from kvorum.storage import names
from kvorum.storage.activation import Activation
from kvorum.storage.entry import StorageEntry
from kvorum.storage.errors import NoVolume, StorageError
from kvorum.storage.host import programs
from kvorum.storage.host.programs import ProgramFailed, ProgramMissing, ProgramTimedOut
from kvorum.storage.kinds.iscsi import devices, initiator
from kvorum.storage.kinds.iscsi.devices import Lun
from kvorum.storage.model import Capabilities, InvalidSetting, Scan, Setting, Source, StorageStatus, Volume
from kvorum.storage.roles.disks import GuestDisks
from kvorum.storage.roles.snapshots import no_snapshots

_TARGET = re.compile(r"[A-Za-z0-9][A-Za-z0-9._:-]{0,222}")
_EXAMPLE = "iqn.2005-10.org.example:vms"
_SCSI_ID = ("/usr/lib/udev/scsi_id", "--whitelisted", "--replace-whitespace", "--device")


class IscsiStorage(GuestDisks, Activation):
    """An iSCSI target. Its sessions stay up, so a volume needs no deactivation."""

    type = "iscsi"
    title = "iSCSI"
    reports_used = False
    place = "{target} ({portal})"
    settings = (
        Setting(
            "portal",
            label="Portal",
            fixed=True,
            required=True,
            description="The host name or IP address of the iSCSI server, with an optional port.",
            example="192.0.2.10",
        ),
        Setting(
            "target",
            label="Target",
            fixed=True,
            required=True,
            description="The name of the iSCSI target.",
            example=_EXAMPLE,
            scan=Scan("iscsi", "target", (("portal", "portal"),)),
        ),
    )
    supported_content = ("images",)
    default_content = "images"
    command_deadline_s = 6 * initiator.DEADLINE_S

    @classmethod
    def needed_programs(cls, entry: StorageEntry) -> Mapping[str, str]:
        return {"iscsiadm": "open-iscsi"}

    @classmethod
    def is_on_server(cls, entry: StorageEntry) -> bool:
        return True

    @classmethod
    def find_invalid_setting(cls, entry: StorageEntry) -> InvalidSetting | None:
        if invalid := initiator.portal_error(entry.options.get("portal", "")):
            return invalid
        if not _TARGET.fullmatch(target := entry.options.get("target", "")):
            return InvalidSetting("target", f"'{target}' is not a target", f"a name such as {_EXAMPLE}")
        return None

    @property
    def target(self) -> str:
        """The name of the target."""
        return self.entry.options["target"]

    @property
    def timeout_message(self) -> str:
        return f"storage '{self.id}': {initiator.lost(self.target)}"

    @property
    def capabilities(self) -> Capabilities:
        return Capabilities(shared=True, formats=("raw",), owners=False)

    async def activate(self) -> None:
        await asyncio.to_thread(self._connect)

    async def prepare_test(self) -> Callable[[], None]:
        return await asyncio.to_thread(initiator.prepare_undo, self.target)

    async def activate_volume(self, volume: VolumeId) -> None:
        await asyncio.to_thread(self._prepare, volume)

    def path(self, volume: VolumeId) -> Path:
        return devices.link(self._wwid(volume))

    def format(self, volume: VolumeId) -> str:
        return "raw"

    async def size(self, volume: VolumeId) -> int:
        self._wwid(volume)
        await self.activate()
        if (lun := await asyncio.to_thread(self._prepare, volume)) is None:
            raise self._missing(volume)
        return lun.size_bytes

    @contextlib.asynccontextmanager
    async def reading(self, volume: VolumeId, snapshot: str | None = None) -> AsyncIterator[Source]:
        if snapshot is not None:
            raise no_snapshots(self, volume)
        await self.size(volume)
        yield Source(self.path(volume), "raw")

    async def _free(self, volume: VolumeId) -> bool:
        raise StorageError(f"'{volume}' is a LUN, which only its iSCSI server can remove")

    async def grow(self, volume: VolumeId, size_bytes: int) -> None:
        raise StorageError(
            f"'{volume}' is a LUN; grow it on its iSCSI server, then resize the disk by +0 to tell the VM"
        )

    async def before_growing(self, volume: VolumeId, size_bytes: int) -> None:
        await self.grow(volume, size_bytes)

    def _no_disks(self) -> StorageError:
        return StorageError(
            f"storage '{self.id}' can't create disks, because its LUNs are made on the iSCSI server; attach "
            f"a LUN from 'pvesm list {self.id}', or choose another storage"
        )

    def list_blocking(self, vmid: int | None = None, content: Sequence[str] = ()) -> list[Volume]:
        # With the content 'none', the LUNs are listed too, because one of them is the base of an LVM storage.
        if vmid is not None or (content and "images" not in content):
            return []
        self._connect()
        initiator.rescan(self.target)
        volumes = (
            Volume(volid=f"{self.id}:{lun.name}", content="images", format="raw", size=lun.size_bytes)
            for lun in self._luns().values()
        )
        return sorted(volumes, key=lambda volume: volume.volid)

    def status_blocking(self) -> StorageStatus:
        self._connect()
        return StorageStatus(total=0, used=0, avail=0)  # iSCSI does not tell how much space a server has

    def _connect(self) -> None:
        try:
            initiator.connect(self.entry.options["portal"], self.target)
        except ProgramMissing:
            raise
        except StorageError as error:
            raise self._unavailable(str(error)) from None

    def _prepare(self, volume: VolumeId) -> Lun | None:
        """Make a LUN's link lead to the right device with the LUN's present size. This call blocks."""
        wwid = self._wwid(volume)
        initiator.rescan(self.target)
        if (lun := self._luns().get(wwid)) is None:
            if devices.link(wwid).exists():  # the name must not open a local disk or another target's LUN
                raise self._missing(volume)
            return None
        self._check_identity(volume, lun)

        def is_linked() -> bool:
            now = self._luns().get(wwid)
            return now is not None and devices.link(wwid).resolve().name in now.usable_devices

        if not initiator.wait_until(is_linked, initiator.DEADLINE_S):
            raise self._unavailable(
                f"'{devices.link(wwid)}' leads to no usable device; check 'multipath -ll' and the paths"
            )
        if lun.multipath and devices.size_bytes(lun.multipath) < lun.size_bytes:
            try:
                command = ("multipathd", "resize", "map", devices.map_name(lun.multipath))
                programs.run(command, initiator.DEADLINE_S)
            except StorageError:  # a path is down; the LUN is usable with its old size
                old_bytes = devices.size_bytes(lun.multipath)
                return Lun(wwid, tuple(replace(path, size_bytes=old_bytes) for path in lun.paths))
        return lun

    def _check_identity(self, volume: VolumeId, lun: Lun) -> None:
        """Ask the target who the LUN is. The kernel keeps a disk whose LUN was removed or replaced."""
        answers = set()
        for path in (path for path in lun.paths if path.is_up):
            with contextlib.suppress(ProgramFailed, ProgramTimedOut):
                answers.add(programs.run((*_SCSI_ID, f"/dev/{path.name}"), initiator.DEADLINE_S).strip())
        if not answers:
            raise self._unavailable(f"LUN '{volume.name}' does not answer; check it on the iSCSI server")
        # For an id that is neither EUI-64 (2) nor NAA (3), udev's rules and scsi_id may choose differently.
        if lun.wwid.startswith(("2", "3")) and answers != {lun.wwid}:
            raise self._unavailable(
                f"another LUN has taken the place of '{volume.name}'; check the LUNs on the iSCSI server"
            )

    def _luns(self) -> dict[str, Lun]:
        return devices.luns(devices.sessions(self.target))

    def _wwid(self, volume: VolumeId) -> str:
        if not names.is_lun(volume):
            raise StorageError(f"'{volume}' is not the name of a LUN; 'pvesm list {self.id}' shows the names")
        return names.wwid_of(volume)

    def _missing(self, volume: VolumeId) -> StorageError:
        return NoVolume(f"volume '{volume}' does not exist: target '{self.target}' has no such LUN").because(
            ErrorCode.VOLUME_MISSING, volume=str(volume)
        )

    def _unavailable(self, reason: str) -> StorageError:
        return StorageError(f"storage '{self.id}': {reason}").because(
            ErrorCode.STORAGE_UNAVAILABLE, storage=self.id
        )
