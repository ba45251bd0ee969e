"""Defines a service that checks whether replication allows a change to a guest, such as a new drive.

The package ``kvorum.replication`` implements the service.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping

from kvorum.interface import Context


class GuestReplication(ABC):
    """The interface to replication."""

    @abstractmethod
    def check_drives(self, vmid: int, drives: Mapping[str, str]) -> None:
        """Raise ``ParameterError`` for drives that the guest's replication jobs can't replicate.

        ``drives`` maps keys such as ``scsi0`` to values such as ``local:32,ssd=1``.
        """

    @abstractmethod
    def check_destroy(self, vmid: int, *, purge: bool) -> None:
        """Check that replication allows destroying a guest.

        Raises ``KvorumError`` if the guest has replication jobs and ``purge`` is false.
        """


def guest_replication(ctx: Context) -> GuestReplication:
    """Returns the daemon's ``GuestReplication`` service."""
    return ctx.service(GuestReplication)
