"""Provides a container's configuration as typed values."""

from __future__ import annotations

from kvorum.guests.config import GuestConfig
from kvorum.guests.container.config import options


class ContainerConfig(GuestConfig):
    """One container's configuration."""

    __slots__ = ()
    schema = options.SCHEMA

    @property
    def name(self) -> str:
        """The container's host name; by default ``CT`` and its id, such as ``CT100``."""
        return self.text("hostname", f"CT{self.vmid}")

    @property
    def memory_mib(self) -> int:
        """The limit of the container's memory; by default 512 MiB."""
        return self.number("memory", 512)

    @property
    def swap_mib(self) -> int:
        """The limit of the container's swap space; by default 512 MiB."""
        return self.number("swap", 512)

    @property
    def cpus(self) -> int:
        """The number of processors that the container may use; 0 for all of its node's."""
        return self.number("cores", 0)

    @property
    def bridges(self) -> dict[str, str]:
        return {}

    @property
    def boot_disk_bytes(self) -> int:
        """The size of the root volume."""
        root = self.disks.get("rootfs")
        return (root.size_bytes or 0) if root else 0
