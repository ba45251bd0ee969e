"""Provides bindings to Corosync's libraries, and reads and edits corosync.conf.

The libraries are cpg, quorum, votequorum, cmap and cfg. The classes and functions for corosync.conf are
imported at their first use, since commands that only query Corosync don't need them.
"""

from typing import TYPE_CHECKING

from kvorum.core.first_use import lazy_getattr
from kvorum.corosync.cfg import Cfg
from kvorum.corosync.cmap import Cmap
from kvorum.corosync.cpg import RingId
from kvorum.corosync.errors import CorosyncBusy, CorosyncError, CorosyncGone, CorosyncNotFound
from kvorum.corosync.quorum import Quorum
from kvorum.corosync.votequorum import Flag, Votequorum

if TYPE_CHECKING:
    from kvorum.corosync.configuration import MAX_LINKS, Configuration, ConfiguredNode
    from kvorum.corosync.document import DocumentError, Section
    from kvorum.corosync.judgement import judge
    from kvorum.corosync.running import Running

__all__ = [
    "MAX_LINKS",
    "Cfg",
    "Cmap",
    "Configuration",
    "ConfiguredNode",
    "CorosyncBusy",
    "CorosyncError",
    "CorosyncGone",
    "CorosyncNotFound",
    "DocumentError",
    "Flag",
    "Quorum",
    "RingId",
    "Running",
    "Section",
    "Votequorum",
    "judge",
]

__getattr__ = lazy_getattr(
    __name__,
    {
        "configuration": "MAX_LINKS Configuration ConfiguredNode",
        "document": "DocumentError Section",
        "judgement": "judge",
        "running": "Running",
    },
)
