"""API methods for features that Kvorum does not have (Ceph, SDN controllers, …).

Existing clients call these methods routinely and would fail on an error, so the methods return empty answers.
Each row of ``_EMPTY`` declares one method with its path, permission and answer.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Literal

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Context,
    LoggedIn,
    NoParameters,
    Parameters,
    Privilege,
    Requirement,
    Where,
    method,
)
from kvorum.node.methods.models import CLUSTER_AUDIT, NodePath, Row

_NO_EFFECT = "Has no effect: the answer is always empty."


class SdnList(Parameters):
    pending: Boolean | None = Field(None, description=_NO_EFFECT)
    running: Boolean | None = Field(None, description=_NO_EFFECT)
    type: str | None = Field(None, description=_NO_EFFECT)


class TypeFilter(Parameters):
    type: str | None = Field(None, description=_NO_EFFECT)


class CephScope(Parameters):
    scope: Literal["all", "versions"] = Field("all", description=_NO_EFFECT)


_ANY = LoggedIn()
_CEPH = Privilege("/", "Sys.Audit", "Datastore.Audit", any_of=True)
_NO_DAEMONS: Row = {"mds": {}, "mgr": {}, "mon": {}, "node": {}, "osd": []}

_EMPTY: tuple[tuple[str, type[Parameters], Requirement, list[Row] | Row, str], ...] = (
    (
        "/cluster/ceph/metadata",
        CephScope,
        _CEPH,
        _NO_DAEMONS,
        "Get Ceph metadata without any daemons. Kvorum does not manage Ceph.",
    ),
    (
        "/cluster/ceph/flags",
        NoParameters,
        CLUSTER_AUDIT,
        [],
        "Get an empty list of Ceph flags. Kvorum does not manage Ceph.",
    ),
    (
        "/nodes/{node}/ceph/fs",
        NodePath,
        _CEPH,
        [],
        "Get an empty list of Ceph file systems. Kvorum does not manage Ceph.",
    ),
    (
        "/nodes/{node}/ceph/mds",
        NodePath,
        _CEPH,
        [],
        "Get an empty list of Ceph metadata servers. Kvorum does not manage Ceph.",
    ),
    (
        "/nodes/{node}/ceph/mgr",
        NodePath,
        _CEPH,
        [],
        "Get an empty list of Ceph managers. Kvorum does not manage Ceph.",
    ),
    (
        "/nodes/{node}/ceph/mon",
        NodePath,
        _CEPH,
        [],
        "Get an empty list of Ceph monitors. Kvorum does not manage Ceph.",
    ),
    (
        "/nodes/{node}/ceph/osd",
        NodePath,
        _CEPH,
        {},
        "Get an empty tree of Ceph OSDs. Kvorum does not manage Ceph.",
    ),
    (
        "/nodes/{node}/ceph/pool",
        NodePath,
        _CEPH,
        [],
        "Get an empty list of Ceph pools. Kvorum does not manage Ceph.",
    ),
    (
        "/nodes/{node}/ceph/rules",
        NodePath,
        _CEPH,
        [],
        "Get an empty list of Ceph placement rules. Kvorum does not manage Ceph.",
    ),
    (
        "/cluster/sdn/controllers",
        SdnList,
        _ANY,
        [],
        "Get an empty list of SDN controllers. Kvorum has no EVPN.",
    ),
    (
        "/cluster/sdn/dns",
        TypeFilter,
        _ANY,
        [],
        "Get an empty list of DNS servers for SDN. Kvorum updates no outside server.",
    ),
)


def _declare(
    path: str, parameters: type[Parameters], permission: Requirement, answer: list[Row] | Row, summary: str
) -> None:
    async def empty(ctx: Context, p: Parameters) -> list[Row] | Row:
        return answer

    empty.__doc__ = summary
    empty.__annotations__ |= {"p": parameters, "return": type(answer)}
    where = Where.NODE if "{node}" in path else Where.ANY
    handler: Callable[[Context, Any], Awaitable[Any]] = empty
    method("GET", path, permission=permission, where=where)(handler)


for _row in _EMPTY:
    _declare(*_row)
