"""Publishes and reads the states of the guests' checks (see ``kvorum.guests.checks``).

Each node publishes the states of its own guests. They contain no command and no output, so everybody who may
audit a guest may see its state.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

import msgspec

from kvorum.core import lenient
from kvorum.store import Store

KEY = "guest-checks"

State = Literal["passing", "starting", "failing", "failed", "unreachable", "idle"]
"""``starting``: the check has not passed yet since the guest's start or arrival. ``failing``: it has failed
for a short time. ``failed``: the failure has lasted, and is a problem. ``unreachable``: this node can't judge
a VM's port. ``idle``: the guest is off, paused or busy.
"""


class Status(msgspec.Struct, frozen=True, array_like=True):
    """The state of one guest's check. Other nodes read it, so only append fields."""

    port: int
    """0 for a command."""
    state: State
    answered: int = 0
    """When the check has first passed since the guest's start or arrival, in Unix seconds."""

    @property
    def label(self) -> str:
        """Names the check in a list: ``port 5432`` or ``command``."""
        return f"port {self.port}" if self.port else "command"


def publish(store: Store, statuses: Mapping[int, Status]) -> None:
    """Tell the cluster the states of this node's guests."""
    store.keep_published(KEY, msgspec.msgpack.encode(statuses) if statuses else None)


def decode(data: bytes) -> Mapping[int, Status]:
    """Returns the states that one node has published. Invalid data counts as none."""
    return lenient.from_msgpack(data, dict[int, Status]) or {}


def read(store: Store, node: str, vmid: int) -> Status | None:
    """Returns the state of a guest on its node, or ``None`` if that node knows of no check."""
    return decode(store.published(KEY).get(node, b"")).get(vmid)
