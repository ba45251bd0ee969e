"""Decides which lost nodes the fence agents have to switch off, and which are certainly off.

    for node, version in power.due(stored.records, lost).items():
        ...                                   # confirm that the fencing record exists
        power.attempt(node)
        power.ended(node, version, switched_off=await run_the_fence_agents(node))
    observe_node(node, stored, ..., powered_off=power.off.get(node, 0))

A *fencing record* is an entry in the cluster's store. It says that a node is being fenced.

Before running a fence agent, the caller must complete a transaction that only checks this record. A
transaction needs quorum, so two nodes never switch each other off.

If a node comes back and is lost again, it gets a new record and must be switched off again.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kvorum.ha.manager.crm import Record


class Power:
    """Tracks which nodes the HA manager is switching off or has switched off.

    This class does not run the fence agents; the caller does.
    """

    def __init__(self) -> None:
        self.off: dict[str, int] = {}
        """The switched-off nodes, each with the version of the fencing record that caused the power-off."""
        self._in_progress: dict[str, int] = {}
        self._attempted: set[str] = set()

    def due(self, records: Mapping[str, Record], lost: Collection[str]) -> dict[str, int]:
        """Returns the nodes to switch off now, each with the version of its fencing record.

        ``lost`` contains the nodes that are being fenced. Each node in the result counts as in progress until
        you call ``ended`` for it. Later calls skip the nodes that are in progress.
        """
        versions = {node: record.version for node, record in records.items()}
        self.off = {node: version for node, version in self.off.items() if versions.get(node) == version}
        nodes = {
            node: versions[node]
            for node in sorted(lost)
            if node in versions and node not in self._in_progress and node not in self.off
        }
        self._in_progress |= nodes
        return nodes

    def attempt(self, node: str) -> None:
        """Record that a fence agent is about to run. Even an agent that fails may have cut the power."""
        self._attempted.add(node)

    def forget_attempts(self) -> None:
        """Leave it to the next manager to switch the nodes on. That manager may be switching them off."""
        self._attempted.clear()

    def ended(self, node: str, version: int, *, switched_off: bool) -> None:
        """Record whether the fence agents switched ``node`` off. If not, ``due`` returns the node again."""
        self._in_progress.pop(node, None)
        if switched_off:
            self.off[node] = version

    def to_switch_on(self, lost: Collection[str]) -> list[str]:
        """Returns the nodes whose power must be restored. Each is returned only once.

        These are the nodes on which a fence agent has run, once the agent has ended and the node is no longer
        being fenced.
        """
        nodes = sorted(self._attempted.difference(lost, self._in_progress))
        self._attempted.difference_update(nodes)
        for node in nodes:
            self.off.pop(node, None)
        return nodes
