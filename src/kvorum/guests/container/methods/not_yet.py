"""API methods for the operations that containers don't have yet. Each answers with one sentence."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from pydantic import ConfigDict, Field

from kvorum.core.errors import NotImplementedHere
from kvorum.guests.parameters import ContainerPath
from kvorum.guests.rights import MAY_CLONE
from kvorum.interface import Context, Privilege, Requirement, Vmid, Where, method

_BASE = "/nodes/{node}/lxc/{vmid}"
_ROLL_BACK = ("VM.Snapshot", "VM.Snapshot.Rollback")


class AnyParameters(ContainerPath):
    model_config = ConfigDict(extra="allow", populate_by_name=True, frozen=True)


class SnapshotParameters(AnyParameters):
    snapname: str = Field(description="The snapshot's name.")


class CloneParameters(AnyParameters):
    newid: Vmid = Field(description="The id that the clone would get.")
    pool: str | None = Field(None, description="The pool that the clone would join.")


def _any(*privileges: str) -> Privilege:
    return Privilege("/vms/{vmid}", *privileges, any_of=len(privileges) > 1)


_MISSING: tuple[tuple[str, str, Requirement, str], ...] = (
    ("GET", "snapshot", _any("VM.Audit"), "snapshots"),
    ("POST", "snapshot", _any("VM.Snapshot"), "snapshots"),
    ("DELETE", "snapshot/{snapname}", _any("VM.Snapshot"), "snapshots"),
    ("POST", "snapshot/{snapname}/rollback", _any(*_ROLL_BACK), "snapshots"),
    ("GET", "snapshot/{snapname}/config", _any(*_ROLL_BACK, "VM.Audit"), "snapshots"),
    ("PUT", "snapshot/{snapname}/config", _any("VM.Snapshot"), "snapshots"),
    ("POST", "clone", MAY_CLONE, "clones"),
    ("GET", "migrate", _any("VM.Migrate"), "migration"),
    ("POST", "migrate", _any("VM.Migrate"), "migration"),
    ("POST", "move_volume", _any("VM.Config.Disk"), "moves of volumes"),
)
"""The verb, the path below the container, the permission, and what is missing."""


def _declare(verb: Any, path: str, permission: Requirement, what: str) -> None:
    sentence = f"Containers don't have {what} yet; only VMs do."

    async def refuse(ctx: Context, p: AnyParameters) -> None:
        raise NotImplementedHere(sentence)

    refuse.__doc__ = f"Refuse the request. {sentence}"
    plain = CloneParameters if path == "clone" else AnyParameters
    refuse.__annotations__["p"] = SnapshotParameters if "{snapname}" in path else plain
    handler: Callable[[Context, Any], Awaitable[Any]] = refuse
    method(verb, f"{_BASE}/{path}", permission=permission, where=Where.NODE, protected=verb != "GET")(handler)


for _row in _MISSING:
    _declare(*_row)
