"""Reads the state of this node's Corosync, and makes it reload its configuration."""

from __future__ import annotations

import time

from kvorum.cluster.config.rollback import CorosyncState
from kvorum.cluster.status.reading import read_cluster_view
from kvorum.core.errors import KvorumError
from kvorum.store.corosync import Cfg, Cmap, CorosyncBusy, CorosyncError, CorosyncGone, Running
from kvorum.store.corosync.connection import connected

RELOAD_S = 10.0
"""Seconds for which a reload is retried while Corosync is busy."""
RELOAD_RETRY_S = 0.05


class NotNow(KvorumError):
    """The reload failed because Corosync was busy or not running, not because the configuration is wrong."""


class LocalCorosync:
    """Queries and controls this node's Corosync.

    While Corosync hangs, a call blocks, or raises ``DeadlineExceeded``.
    """

    def version(self) -> int | None:
        """Returns the config_version that Corosync runs, or ``None`` if Corosync is not running."""
        return running_version()

    def running(self) -> Running | None:
        """Returns the version and node list that Corosync uses, or ``None`` if Corosync is not running."""
        try:
            with connected(Cmap) as cmap:
                version = int(cmap.text("totem.config_version", "0"))
                return Running.read(version, cmap.items("nodelist.node."))
        except (CorosyncError, ValueError):
            return None

    def read_state(self) -> CorosyncState:
        """Returns the running config_version, the quorum state, and the nodes in this node's partition."""
        try:
            view = read_cluster_view()
        except CorosyncError:
            return CorosyncState(None)
        node_ids = frozenset(member.nodeid for member in view.members)
        return CorosyncState(int(view.config_version), view.local.quorate, node_ids)

    def reload(self) -> None:
        """Make Corosync reload corosync.conf on all nodes of this partition.

        Raises ``NotNow`` if Corosync is busy or not running. Raises ``KvorumError`` if this node's Corosync
        rejects the file.
        """
        deadline = time.monotonic() + RELOAD_S
        while True:
            try:
                with Cfg() as cfg:
                    cfg.reload()
                return
            except CorosyncBusy as error:  # other nodes are reloading too, or the membership is changing
                if time.monotonic() >= deadline:
                    raise NotNow(f"corosync could not reload its configuration yet: {error}") from error
                time.sleep(RELOAD_RETRY_S)
            except CorosyncGone as error:
                raise NotNow(f"corosync ended before it reloaded its configuration: {error}") from error
            except CorosyncError as error:
                raise KvorumError(f"corosync did not reload its configuration: {error}") from error


def running_version() -> int | None:
    """Returns the config_version that this node's Corosync runs, or ``None`` if Corosync is not running."""
    try:
        with connected(Cmap) as cmap:
            return int(cmap.text("totem.config_version", "0"))
    except (CorosyncError, ValueError):
        return None
