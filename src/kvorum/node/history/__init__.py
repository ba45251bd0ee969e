"""Records the usage history of this node, its guests and its storages.

The values are stored in round-robin databases (RRDs) in /run, which are regularly copied to disk.
"""

from kvorum.node.history.databases import Databases
from kvorum.node.history.recorder import Recorder
from kvorum.node.history.schema import GUEST, NODE, STORAGE, Schema

__all__ = ["GUEST", "NODE", "STORAGE", "Databases", "Recorder", "Schema"]
