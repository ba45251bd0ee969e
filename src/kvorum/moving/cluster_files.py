"""Declares the files in /etc/pve that a move writes, besides those of other packages."""

from kvorum.moving import hold, provenance
from kvorum.store.cluster_files import ClusterFile

FILES = (
    ClusterFile(
        hold.RECORD,
        refuses_join="guests that have moved in are on hold, which a join would end; run 'pvenode move-in "
        "confirm' or 'pvenode move-in cancel' first",
    ),
    ClusterFile(hold.ORIGINS),
    ClusterFile(provenance.FILE),
)
