"""Defines how a backup job reaches ``kvorum.settings``, which backs up the cluster's settings."""

from abc import ABC, abstractmethod
from collections.abc import Mapping

from kvorum.backup.places.model import Place
from kvorum.core.recovery import Log


class ClusterSettings(ABC):
    """The interface of the service that backs up the cluster's settings."""

    @abstractmethod
    async def back_up(self, place: Place, rules: Mapping[str, int], log: Log, owner: str) -> None:
        """Back them up to a place, and prune the archives of ``owner`` there. Raises ``KvorumError``."""
