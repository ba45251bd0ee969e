"""Defines how a backup job reaches the backup of the cluster's settings (``workflows.config_backup``)."""

from abc import ABC, abstractmethod
from collections.abc import Mapping

from kvorum.backup.place import Place
from kvorum.core.recovery import Log


class ClusterSettings(ABC):
    """The interface of the service that backs up the cluster's settings."""

    @abstractmethod
    async def back_up(self, place: Place, rules: Mapping[str, int], log: Log, owner: str) -> None:
        """Back them up to a place, and prune the archives of ``owner`` there. Raises ``KvorumError``."""
