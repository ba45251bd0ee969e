"""Provides bindings to Corosync's libraries, and reads and edits corosync.conf.

The libraries are cpg, quorum, votequorum, cmap and cfg. The classes and functions for corosync.conf are
imported at their first use, since commands that only query Corosync don't need them.
"""

from typing import TYPE_CHECKING

from kvorum.core.first_use import lazy_getattr
from kvorum.store.corosync.cfg import Cfg
from kvorum.store.corosync.cmap import Cmap
from kvorum.store.corosync.cpg import RingId
from kvorum.store.corosync.errors import CorosyncBusy, CorosyncError, CorosyncGone, CorosyncNotFound
from kvorum.store.corosync.quorum import Quorum
from kvorum.store.corosync.votequorum import Flag, Votequorum

if TYPE_CHECKING:
    from kvorum.store.corosync.configuration import MAX_LINKS, Configuration, ConfiguredNode
    from kvorum.store.corosync.document import DocumentError, Section
    from kvorum.store.corosync.judgement import judge
    from kvorum.store.corosync.running import Running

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
