"""Defines a service that checks whether replication allows a change to a guest, such as a new drive.

The package ``kvorum.replication`` registers the implementation.
"""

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
        """Check that replication allows destroying a guest.

        Raises ``KvorumError`` if the guest has replication jobs and ``purge`` is false.
        """

    async def forget(self, vmid: int, who: str) -> None:
        """Request the removal of a destroyed guest's replication jobs and replicas."""


def guest_replication(ctx: Context) -> GuestReplication:
    """Returns the registered ``GuestReplication`` service, or a default that replicates no guest."""
    return ctx.services.find(GuestReplication) or GuestReplication()
