"""Declares the key of the settings' backups, and the files of an unfinished restore."""

from kvorum.ha.settings import config as ha
from kvorum.replication.records import config as replication
from kvorum.store.cluster_files import ClusterFile, NodeOptions
from kvorum.store.restore_marker import PAUSED
from kvorum.workflows.config_backup import keys, record
from kvorum.workflows.pve_import.hold import RESTORED

_NODES = NodeOptions(("nodes", "source", "target"), "")

FILES = (
    *map(ClusterFile, (keys.FILE, keys.HANDED_OUT, PAUSED, RESTORED)),
    ClusterFile(
        record.FILE,
        refuses_join="this node's restore is not finished; let the other nodes join this one, or run 'pvecm "
        "settings release --forget' first",
    ),
    *(
        ClusterFile(record.waiting(path), rename_node=_NODES.rename)
        for path in (replication.FILE, ha.GROUPS, ha.RULES)
    ),
    ClusterFile(f"{record.FOLDER}/{{name}}"),
)
