"""Defines what the storages have in common that keep backups in pieces, and not as files."""

from __future__ import annotations

from abc import abstractmethod
from typing import ClassVar

from kvorum.core.error_codes import ErrorCode
from kvorum.core.ids import VolumeId
from kvorum.storage import prune
from kvorum.storage.entry import StorageEntry
from kvorum.storage.errors import StorageError
from kvorum.storage.model import Capabilities, InvalidSetting
from kvorum.storage.roles.backups import Backups


class BackupStorage[S](Backups):
    """A storage that holds only backups. A worker process reaches one of them through a value of ``S``."""

    supported_content: ClassVar[tuple[str, ...]] = ("backup",)
    default_content = "backup"

    @classmethod
    def find_invalid_setting(cls, entry: StorageEntry) -> InvalidSetting | None:
        try:
            prune.parse(entry.options.get("prune-backups", ""))
        except ValueError as error:
            return InvalidSetting("prune-backups", str(error), "rules such as keep-daily=7,keep-weekly=4")
        return None

    @property
    def capabilities(self) -> Capabilities:
        return Capabilities(shared=self.entry.shared, formats=())

    @abstractmethod
    async def snapshot_of(self, volume: VolumeId) -> S:
        """Returns what a worker needs to read a backup. Raises ``StorageError``."""

    async def wait_for_server(self) -> bool:
        """Wait until a line that has failed is back. Returns False if this storage does not wait.

        Raises ``StorageError`` if the server stays away.
        """
        return False

    def _invalid_name(self, volume: VolumeId) -> StorageError:
        return StorageError(f"'{volume}' is not the name of a backup; 'pvesm list {self.id}' shows them")

    def _missing(self, volume: VolumeId) -> StorageError:
        return StorageError(f"volume '{volume}' does not exist; 'pvesm list {self.id}' shows the backups")

    def _protected(self, volume: VolumeId) -> StorageError:
        return StorageError(f"'{volume}' is protected; remove its protection first").because(
            ErrorCode.VOLUME_PROTECTED, volume=str(volume)
        )
