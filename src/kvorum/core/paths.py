"""Defines where a node keeps its files: in the standard system locations, or all under one directory.

``kvorum serve`` and the tests run as an ordinary user, so they keep everything under a directory of their
own. Other code gets its paths from this module instead of hard-coding them.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

ROOT_VARIABLE = "KVORUM_ROOT"
"""The environment variable that holds the directory of a ``kvorum serve`` instance.

If the variable is set, commands connect to that instance.
"""


def default_directory() -> Path:
    """Returns the default data directory of ``kvorum serve`` (XDG Base Directory Specification)."""
    base = os.environ.get("XDG_DATA_HOME")
    return (Path(base) if base else Path.home() / ".local" / "share") / "kvorum"


class Paths(NamedTuple):
    """The paths of one node."""

    etc_pve: Path
    """The mount point of the configuration store."""
    corosync: Path
    """Corosync's own directory (corosync.conf, authkey)."""
    database: Path
    """The store's SQLite file."""
    run: Path
    """The directory for sockets and other files that may be lost at a reboot."""
    guests_run: Path
    """The sockets and pid files of running guests."""
    state: Path
    """The directory for this node's data that must survive a reboot."""
    log: Path
    """The log directory. The task logs and their index are in its subdirectory ``tasks``."""

    @classmethod
    def system(cls) -> Paths:
        """Returns the standard paths of an installed node."""
        return cls(
            etc_pve=Path("/etc/pve"),
            corosync=Path("/etc/corosync"),
            database=Path("/var/lib/pve-cluster/config.db"),
            run=Path("/run/kvorum"),
            guests_run=Path("/run/qemu-server"),
            state=Path("/var/lib/kvorum"),
            log=Path("/var/log/pve"),
        )

    @classmethod
    def under(cls, root: Path) -> Paths:
        """Returns paths that all lie under ``root``.

        Tests use these paths. So does ``kvorum serve`` when an ordinary user runs it.
        """
        return cls(
            etc_pve=root / "pve",
            corosync=root / "corosync",
            database=root / "config.db",
            run=root / "run",
            guests_run=root / "run" / "qemu",
            state=root / "state",
            log=root / "log",
        )

    @property
    def store_socket(self) -> Path:
        """The socket on which pve-cluster serves local daemons (root:www-data, 0660)."""
        return self.run / "store.sock"

    @property
    def daemon_socket(self) -> Path:
        """The socket of pvedaemon (HTTP, root:www-data, 0660).

        Its clients are pveproxy and the commands that root runs.
        """
        return self.run / "pvedaemon.sock"

    @property
    def ha_pauses(self) -> Path:
        """The folder with the files of ``ha_pause``."""
        return self.run / "ha-paused"

    def ha_pause(self, vmid: int) -> Path:
        """The file that exists while HA has paused a guest. A start must look for it inside its cgroup."""
        return self.ha_pauses / str(vmid)

    @property
    def replication_run(self) -> Path:
        """The keys and sockets of replication's transfers."""
        return self.run / "replication"

    @property
    def sync_sessions(self) -> Path:
        """The servers of synchronous replicas, which outlive pvedaemon."""
        return self.replication_run / "sessions"

    @property
    def exports_run(self) -> Path:
        """The keys and sockets of the disks and archives that backups and restores read."""
        return self.run / "exports"

    @property
    def removal_marker(self) -> Path:
        """A file that exists if the cluster has removed this node. It says why the node is read-only."""
        return self.database.with_name("removed-from-cluster")

    @property
    def container_volumes(self) -> Path:
        """Where containers' volumes are mounted. It is outside of ``run``, which the package removes."""
        return self.guests_run.with_name("kvorum-volumes")

    @property
    def container_logs(self) -> Path:
        """What containers have written to their consoles (root, 0700)."""
        return self.guests_run.with_name("kvorum-logs")

    @property
    def audit_log(self) -> Path:
        """The log of changes and who made them, with one JSON object per line (root, 0640)."""
        return self.log / "audit.log"


def node_paths() -> Paths:
    """Returns the node's file paths. They are below ``KVORUM_ROOT`` if that variable is set."""
    root = os.environ.get(ROOT_VARIABLE)
    return Paths.under(Path(root)) if root else Paths.system()
