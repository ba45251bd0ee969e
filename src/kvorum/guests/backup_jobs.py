"""Defines an interface for removing destroyed guests from backup jobs. ``kvorum.backup`` implements it."""

from __future__ import annotations

from kvorum.interface import Context


class GuestBackupJobs:
    """The interface to backup jobs. This default implementation knows no jobs."""

    async def forget(self, vmid: int, who: str) -> None:
        """Remove a destroyed guest from all backup jobs. A job that is left without guests is removed too."""


def guest_backup_jobs(ctx: Context) -> GuestBackupJobs:
    """Returns the registered ``GuestBackupJobs`` service, or a default that does nothing."""
    return ctx.services.find(GuestBackupJobs) or GuestBackupJobs()
