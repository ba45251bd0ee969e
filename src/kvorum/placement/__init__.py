"""Answers one question for the whole product: can this guest run on that node, and what would be lost?

    verdict = judge(Guest(config, "n1", storages), Node("n2", offer), Way.FAILOVER)
    if verdict.obstacles:
        raise GuestError(str(verdict.obstacles[0]))
    start(verdict.config)

Migration, its dialog, ``ha-manager add``, HA's outlook and placement, and the failover all ask ``judge``.
They differ only in how much they know about the node. ``offers`` publishes a node's facts to the cluster.
"""

from kvorum.guests.fit import Code, Finding, Node, Offer, ReplicaDisk, Run, Verdict, Way
from kvorum.placement.guest import Demands, Guest
from kvorum.placement.rules import judge

__all__ = [
    "Code",
    "Demands",
    "Finding",
    "Guest",
    "Node",
    "Offer",
    "ReplicaDisk",
    "Run",
    "Verdict",
    "Way",
    "judge",
]
