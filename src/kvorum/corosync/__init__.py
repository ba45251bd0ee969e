"""Provides bindings to Corosync's libraries, and reads and edits corosync.conf.

The libraries are cpg, quorum, votequorum, cmap and cfg. The classes and functions for corosync.conf are
imported at their first use, since commands that only query Corosync don't need them.
"""

from typing import TYPE_CHECKING

from kvorum.core.first_use import lazy_getattr
from kvorum.corosync.cfg import Cfg
from kvorum.corosync.cmap import Cmap, Kind, Map, Value
from kvorum.corosync.cpg import Address, Cpg, Departure, Reason, RingId
from kvorum.corosync.errors import (
    CorosyncBusy,
    CorosyncDenied,
    CorosyncError,
    CorosyncGone,
    CorosyncMissing,
    CorosyncNotFound,
)
from kvorum.corosync.handle import open_with_retry
from kvorum.corosync.quorum import Quorum
from kvorum.corosync.votequorum import QDEVICE_NODEID, Flag, NodeState, VoteInfo, Votequorum

if TYPE_CHECKING:
    from kvorum.corosync.configuration import (
        MAX_LINKS,
        Configuration,
        ConfiguredDevice,
        ConfiguredNode,
        new_cluster,
    )
    from kvorum.corosync.document import DocumentError, Section
    from kvorum.corosync.judgement import Judgement, judge
    from kvorum.corosync.running import Running

__all__ = [
    "MAX_LINKS",
    "QDEVICE_NODEID",
    "Address",
    "Cfg",
    "Cmap",
    "Configuration",
    "ConfiguredDevice",
    "ConfiguredNode",
    "CorosyncBusy",
    "CorosyncDenied",
    "CorosyncError",
    "CorosyncGone",
    "CorosyncMissing",
    "CorosyncNotFound",
    "Cpg",
    "Departure",
    "DocumentError",
    "Flag",
    "Judgement",
    "Kind",
    "Map",
    "NodeState",
    "Quorum",
    "Reason",
    "RingId",
    "Running",
    "Section",
    "Value",
    "VoteInfo",
    "Votequorum",
    "judge",
    "new_cluster",
    "open_with_retry",
]

__getattr__ = lazy_getattr(
    __name__,
    {
        "configuration": "MAX_LINKS Configuration ConfiguredDevice ConfiguredNode new_cluster",
        "document": "DocumentError Section",
        "judgement": "Judgement judge",
        "running": "Running",
    },
)
