"""API methods that check and start a container's migration to another node."""

from __future__ import annotations

import math
from typing import Annotated

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, NodeName, Privilege, Where, Work, method
from kvorum.guests.model.gate import Origin
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations.migration import requests
from kvorum.guests.operations.migration.migrations import MigrationRequest
from kvorum.guests.operations.parameters import ContainerPath, refused, storage_map
from kvorum.guests.operations.restarts import SHUTDOWN_S

_PATH = "/nodes/{node}/lxc/{vmid}/migrate"
_MIGRATE = Privilege("/vms/{vmid}", "VM.Migrate")


class PreconditionParameters(ContainerPath):
    target: NodeName | None = Field(
        None, description="Has no effect: the result covers all other nodes that are online."
    )


class MigrateParameters(ContainerPath):
    target: NodeName = Field(description="The node that the container moves to.")
    restart: Boolean = Field(
        False,
        description="Shut a running container down, and start it on the target. Otherwise it is refused.",
    )
    timeout: int = Field(
        SHUTDOWN_S, ge=0, description="The seconds after which the shutdown switches the container off."
    )
    online: Annotated[Boolean, refused("a container can't move with its memory; use --restart 1")] = Field(
        False, description="Not supported: use 'restart'."
    )
    target_storage: str | None = Field(
        None,
        alias="target-storage",
        description=(
            "The storage for local volumes on the target node, or a mapping of storages as SOURCE:TARGET "
            "pairs, separated by commas."
        ),
    )
    bwlimit: float | None = Field(
        None, ge=0, description="The speed limit in KiB/s, instead of the configured one. 0: no limit."
    )


@method("GET", _PATH, permission=_MIGRATE, where=Where.NODE, protected=True)
async def preconditions(ctx: Context, p: PreconditionParameters) -> requests.Preconditions:
    """List a container's possible migration targets, in the same form as for a VM."""
    return await requests.preconditions(ctx, Registry(ctx.store).container_config(p.vmid))


@method("POST", _PATH, permission=_MIGRATE, where=Where.NODE, protected=True, task=True,
        commands=(Command("pct migrate", "vmid", "target"),))  # fmt: skip
async def migrate(ctx: Context, p: MigrateParameters) -> Work:
    """Move a container to another node. If HA manages the container, HA is asked to move it."""
    Registry(ctx.store).container_config(p.vmid)
    request = MigrationRequest(
        p.vmid, p.target, Origin.USER, ctx.identity.name, online=p.restart,
        storages=storage_map(p.target_storage),
        rate_kib_s=None if p.bwlimit is None else math.ceil(p.bwlimit),
        allowed=ctx.allowed, timeout_s=p.timeout,
    )  # fmt: skip
    return requests.migrate(ctx, request)
