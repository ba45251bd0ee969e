"""Explains whether the cluster has quorum, which failures would end quorum, and how to regain quorum.

Does no I/O.
"""

from kvorum.cluster.quorum.cautions import cautions
from kvorum.cluster.quorum.explanation import Explanation, StoreAccess, explain
from kvorum.cluster.quorum.shape import Device, Rules, Shape, Voter

__all__ = [
    "Device",
    "Explanation",
    "Rules",
    "Shape",
    "StoreAccess",
    "Voter",
    "cautions",
    "explain",
]
