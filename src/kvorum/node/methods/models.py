"""Parameters that many methods of this package share."""

from __future__ import annotations

from pydantic import Field

from kvorum.api.declaration import NodeName, Parameters, Privilege

Row = dict[str, object]

AUDIT = Privilege("/nodes/{node}", "Sys.Audit")
MODIFY = Privilege("/nodes/{node}", "Sys.Modify")
POWER = Privilege("/nodes/{node}", "Sys.PowerMgmt")
CLUSTER_AUDIT = Privilege("/", "Sys.Audit")
CLUSTER_MODIFY = Privilege("/", "Sys.Modify")


class NodePath(Parameters):
    node: NodeName = Field(description="The node's name.")
