"""Defines an interface for removing destroyed guests from backup jobs. ``kvorum.backup`` implements it."""

from __future__ import annotations

from abc import ABC, abstractmethod

from kvorum.interface import Context


class GuestBackupJobs(ABC):
    """The interface to backup jobs."""

    @abstractmethod
    async def forget(self, vmid: int, who: str) -> None:
        """Remove a destroyed guest from all backup jobs. A job that is left without guests is removed too."""


def guest_backup_jobs(ctx: Context) -> GuestBackupJobs:
    """Returns the daemon's ``GuestBackupJobs`` service."""
    return ctx.service(GuestBackupJobs)
