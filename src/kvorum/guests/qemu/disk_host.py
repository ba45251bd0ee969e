"""Declares what snapshots and points in time need of the QEMU that has a running guest's disks open."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from kvorum.guests.qemu.process import Process
from kvorum.guests.qemu.qmp import Monitor

Command = tuple[str, Mapping[str, object] | None]


class DiskHost(Protocol):
    """A VM's QEMU, or the one that serves a container's volumes. The methods raise ``GuestError``."""

    @property
    def vmid(self) -> int: ...

    @property
    def monitor(self) -> Monitor: ...

    @property
    def process(self) -> Process: ...

    @property
    def version(self) -> str:
        """QEMU's version, such as ``10.0.2``."""

    @property
    def keeps_server(self) -> bool:
        """Whether the NBD server has other users than the points in time."""

    @property
    def drives(self) -> Mapping[str, str]:
        """The volume of each disk that QEMU has open, by key."""

    async def used_nodes(self) -> list[str]:
        """Returns the block nodes to which the guest's requests go first."""

    def using(self, key: str, node: str) -> Command:
        """Returns the command that sends a disk's requests to another block node."""

    async def root_node(self, key: str) -> str:
        """Returns the block node that QEMU's commands for a disk's snapshots must name."""

    async def keep_bitmaps(self) -> None:
        """Have the ``PERIOD`` bitmaps read at QEMU's orderly end, for which QEMU may wait."""
