"""Defines how a backup job reaches ``kvorum.settings``, which backs up the cluster's settings."""

from abc import ABC, abstractmethod

from kvorum.backup.vzdump.options import BackupOptions
from kvorum.core.recovery import Log


class ClusterSettings(ABC):
    """The interface of the service that backs up the cluster's settings."""

    @abstractmethod
    async def back_up(self, options: BackupOptions, log: Log) -> None:
        """Back them up to a job's places, with its retention. Raises ``KvorumError``."""
