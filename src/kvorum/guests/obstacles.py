"""Says why a guest can't get something that it needs from a node."""

from __future__ import annotations

import msgspec

from kvorum.core.errors import Failure
from kvorum.guests.errors import GuestError


class Obstacle(msgspec.Struct, frozen=True):
    """Why a guest can't get a device. Both parts are clauses, in the style of an error message."""

    message: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.message}; {self.remedy}"


class Unavailable(GuestError):
    """A guest can't get a device on this node. Another node may have it."""

    def __init__(self, message: str, remedy: str) -> None:
        self.obstacle = Obstacle(message, remedy)
        super().__init__(str(self.obstacle))

    def of(self, vmid: int, key: str) -> GuestError:
        """Returns the error for a guest's setting."""
        error = GuestError(f"VM {vmid}: {key}: {self.obstacle}")
        return error.with_cause(self.cause).meaning(Failure.NOT_HERE)
