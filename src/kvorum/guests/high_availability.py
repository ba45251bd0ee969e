"""Passes requests for a guest to high availability (HA), if HA manages the guest.

An API method uses it like this::

    if (work := high_availability(ctx).work(HaRequest("start", p.vmid, ctx.identity.name))) is not None:
        return work

``kvorum.ha`` implements the service. If HA does not manage the guest, the API method carries out the request
itself.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection
from dataclasses import dataclass
from typing import Literal

from kvorum.core.errors import Conflict
from kvorum.interface import Context, Work


@dataclass(frozen=True, slots=True)
class HaRequest:
    """A user's request to start, stop, shut down or migrate a guest."""

    action: Literal["start", "stop", "shutdown", "migrate"]
    vmid: int
    who: str
    timeout: int | None = None
    """The time limit for a shutdown, in seconds."""
    target: str = ""
    """The target node of a migration."""


class HighAvailability(ABC):
    """The interface to HA."""

    @abstractmethod
    def work(self, request: HaRequest) -> Work | None:
        """Returns the task that passes the request to HA, or ``None`` if HA does not manage the guest.

        Raises ``KvorumError`` if HA can't carry out the request.
        """

    @abstractmethod
    def status(self, vmid: int) -> dict[str, object]:
        """Returns the ``ha`` field of a guest's status in the API, such as ``{"managed": 0}``."""

    @abstractmethod
    def armed(self) -> bool:
        """Returns whether HA is armed, which means that it may fence nodes and restart their guests.

        HA is unarmed in only two cases:

        - HA has no resources.
        - An administrator has disarmed HA, the disarming is complete, and nobody has asked to arm HA again.
        """

    @abstractmethod
    async def starting_at_boot(self, vmids: Collection[int]) -> frozenset[int]:
        """Returns the guests among ``vmids`` that HA itself starts when the host boots."""

    @abstractmethod
    def check_destroy(self, vmid: int, *, purge: bool) -> None:
        """Check that HA allows destroying a guest.

        Raises ``KvorumError`` if HA manages the guest and ``purge`` is false.
        """

    def check_template(self, vmid: int) -> None:
        """Check that a guest may become a template.

        Raises ``Conflict`` if HA manages the guest, because HA could not start a template.
        """
        if self.status(vmid)["managed"]:
            raise Conflict(
                f"VM {vmid} is managed by HA, so it can't become a template; remove it from HA first "
                f"(ha-manager remove vm:{vmid})"
            )


def high_availability(ctx: Context) -> HighAvailability:
    """Returns the daemon's ``HighAvailability`` service."""
    return ctx.service(HighAvailability)
