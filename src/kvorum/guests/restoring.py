"""Defines the service that restores guests from backups. ``kvorum.backup`` registers it."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass

from kvorum.interface import Context, Work


@dataclass(frozen=True, slots=True)
class RestoreOptions:
    """The options for restoring a guest from a backup."""

    vmid: int
    archive: str
    """The backup's volume id. Root may also give the path of a file."""
    storage: str = ""
    """The storage for all disks; empty for their former storages."""
    unique: bool = False
    """Whether the network cards get new MAC addresses."""
    force: bool = False
    """Whether to overwrite an existing guest."""
    start: bool = False
    live: bool = False
    """Whether the guest starts at once, while its disks are restored."""
    pool: str = ""
    rate_kib_s: int | None = None
    changes: Mapping[str, str] | None = None
    """Settings that replace those of the backup."""


class Restoring(ABC):
    """Restores guests."""

    @abstractmethod
    async def work(self, ctx: Context, options: RestoreOptions) -> Work:
        """Check the request as far as possible, including permissions, and return the task.

        Raises ``KvorumError``.
        """
