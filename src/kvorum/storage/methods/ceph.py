"""The API methods for the status of the Ceph cluster behind a storage."""

from __future__ import annotations

from typing import Annotated, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Context,
    Fields,
    NodeName,
    NoParameters,
    Parameters,
    Privilege,
    StorageName,
    Where,
    method,
)
from kvorum.core.errors import KvorumError
from kvorum.storage.ceph_health import on_ceph
from kvorum.storage.kinds.rbd.connection import OnCeph
from kvorum.storage.storages import Storages

_AUDIT = Privilege("/", "Sys.Audit", "Datastore.Audit", any_of=True)


class CephSummary(TypedDict):
    message: str


class CephCheck(TypedDict):
    severity: str
    summary: CephSummary
    muted: NotRequired[bool]


class CephHealth(TypedDict):
    status: str
    """HEALTH_OK, HEALTH_WARN or HEALTH_ERR; HEALTH_UNKNOWN if Ceph does not answer."""
    checks: dict[str, CephCheck]


CephStatus = Annotated[dict[str, object], Fields({"fsid": str | None, "health": CephHealth | None})]
"""All that ``ceph status`` reports."""


class StatusParameters(Parameters):
    node: NodeName
    storage: StorageName | None = Field(
        None, alias="kvorum-storage", description="Ask this storage's cluster. Default: the first one's."
    )


@method("GET", "/cluster/ceph/status", permission=_AUDIT, protected=True)
async def cluster_status(ctx: Context, p: NoParameters) -> CephStatus:
    """Get the status of the Ceph cluster of the answering node's first Ceph storage; empty without one."""
    return await _of_first(ctx)


@method("GET", "/nodes/{node}/ceph/status", permission=_AUDIT, protected=True, where=Where.NODE)
async def node_status(ctx: Context, p: StatusParameters) -> CephStatus:
    """Get the status of a storage's Ceph cluster, as a node sees it; empty without a Ceph storage."""
    if p.storage is None:
        return await _of_first(ctx)
    return await OnCeph.of(ctx.service(Storages).get(p.storage)).cluster_status()


async def _of_first(ctx: Context) -> dict[str, object]:
    """Monitoring scripts rely on an answer, so an error becomes a health check."""
    try:
        storages = on_ceph(ctx.service(Storages), ctx.store.node)
        return await storages[0].cluster_status() if storages else {}
    except KvorumError as error:
        check = CephCheck(severity="HEALTH_ERR", summary={"message": str(error)})
        return {"health": CephHealth(status="HEALTH_UNKNOWN", checks={"KVORUM_NO_ANSWER": check})}
