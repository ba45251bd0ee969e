"""Reports the state of this node, and builds the API's node and guest rows from all nodes' reports."""

from kvorum.node.record import NodeRecord

__all__ = ["NodeRecord"]
