"""Changes a node's name in its operating system: in the host name, /etc/hosts, and RRD file names."""

from __future__ import annotations

import asyncio
import logging
import socket
from pathlib import Path

from kvorum.cluster.config.local_corosync import running_version
from kvorum.cluster.host import Host
from kvorum.cluster.rename.names import hosts
from kvorum.core import durable, plain_text
from kvorum.core.paths import Paths
from kvorum.store import RENAMING, marker_text
from kvorum.store.corosync import Cfg, CorosyncError

_logger = logging.getLogger(__name__)


class LocalName:
    """Reads and changes this node's host name."""

    def __init__(self, paths: Paths, host: Host, etc: Path = Path("/etc")) -> None:
        self._paths, self._host, self._etc = paths, host, etc
        self._marker = paths.database.with_name(RENAMING)

    def kernel_name(self) -> str:
        """Returns the host name in the kernel."""
        return socket.gethostname()

    def hostname(self) -> str:
        """Returns the host name up to its first dot."""
        return self.kernel_name().partition(".")[0]

    def full_name(self, new: str) -> str:
        """Returns ``new`` with this node's domain appended, or ``new`` alone if there is no domain."""
        _, dot, domain = socket.getfqdn().partition(".")
        return f"{new}{dot}{domain}" if dot and domain and domain != "localdomain" else new

    def change_hostname(self, old: str, new: str) -> None:
        """Change the host name from ``old`` to ``new`` permanently. Can be repeated after an interruption."""
        durable.write(self._marker, marker_text(old, new).encode(), 0o644)
        file = self._etc / "hosts"
        if file.exists():
            text = plain_text.decode(file.read_bytes())
            changed = hosts(text, old, new)
            if changed != text:
                durable.write(file, plain_text.encode(changed), 0o644)
        domain = self.kernel_name().partition(".")[2]
        name = f"{new}.{domain}" if domain else new
        durable.write(self._etc / "hostname", f"{name}\n".encode(), 0o644)
        self.set_hostname(name)
        for history in (self._paths.run / "rrd", self._paths.state / "rrd"):
            for schema in history.iterdir() if history.is_dir() else ():
                if (schema / old).exists() and not (schema / new).exists():
                    (schema / old).rename(schema / new)

    def set_hostname(self, name: str) -> None:
        """Set the kernel's host name."""
        if self.kernel_name() != name:
            socket.sethostname(name)

    async def follow_corosync(self) -> None:
        """Reload Corosync's configuration from disk. Restarts Corosync if a reload is not possible."""
        if await asyncio.to_thread(running_version) is None:
            await self._host.restart_corosync()
            return
        try:
            await asyncio.to_thread(_reload_corosync)
        except CorosyncError as error:
            _logger.warning("corosync did not reload its configuration (%s); restarting it", error)
            await self._host.restart_corosync()

    def forget_marker(self) -> None:
        """Remove the marker file that records the node's old and new name during a rename.

        The file lets the store start under either name (see ``kvorum.store.rename_marker``).
        """
        self._marker.unlink(missing_ok=True)


def _reload_corosync() -> None:
    with Cfg() as cfg:
        cfg.reload()
