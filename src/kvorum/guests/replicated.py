"""Checks operations on guests that are replicated. ``kvorum.replication`` registers the service."""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.interface import Context


class GuestReplication:
    """The interface to replication. This default implementation treats every guest as not replicated."""

    def check_drives(self, vmid: int, drives: Mapping[str, str]) -> None:
        """Raise ``ParameterError`` for drives that the guest's replication jobs can't replicate.

        ``drives`` maps keys such as ``scsi0`` to values such as ``local:32,ssd=1``.
        """

    def check_destroy(self, vmid: int, *, purge: bool) -> None:
        """Raise ``KvorumError`` if the guest to destroy has replication jobs, unless ``purge`` is set."""

    async def forget(self, vmid: int, who: str) -> None:
        """Remove the replication jobs of a destroyed guest, and the copies on their targets."""


def guest_replication(ctx: Context) -> GuestReplication:
    """Returns the registered ``GuestReplication`` service, or a default that replicates no guest."""
    return ctx.services.find(GuestReplication) or GuestReplication()
