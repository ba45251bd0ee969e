"""Explains whether the cluster has quorum, which failures would end quorum, and how to regain quorum.

Does no I/O.
"""

from kvorum.cluster.quorum.cautions import Caution, cautions
from kvorum.cluster.quorum.explanation import Explanation, StoreAccess, explain
from kvorum.cluster.quorum.losses import Choice, Sets, losses, restoring_sets
from kvorum.cluster.quorum.shape import DEVICE, Device, Rules, Shape, Voter, has_quorum, quorum_per_partition

__all__ = [
    "DEVICE",
    "Caution",
    "Choice",
    "Device",
    "Explanation",
    "Rules",
    "Sets",
    "Shape",
    "StoreAccess",
    "Voter",
    "cautions",
    "explain",
    "has_quorum",
    "losses",
    "quorum_per_partition",
    "restoring_sets",
]
