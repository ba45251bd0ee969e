"""API methods that check and start a guest's migration to another node.

The module ``migration.migrations`` does the work. The module ``incoming`` has the target node's API methods.
"""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NodeName,
    Privilege,
    Where,
    Work,
    method,
)
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Origin
from kvorum.guests.operations.migration import requests
from kvorum.guests.operations.migration.migrations import MigrationRequest
from kvorum.guests.operations.parameters import VmPath, storage_map

_PATH = "/nodes/{node}/qemu/{vmid}/migrate"
_MIGRATE = Privilege("/vms/{vmid}", "VM.Migrate")


class PreconditionParameters(VmPath):
    target: NodeName | None = Field(
        None, description="Has no effect: the result covers all other nodes that are online."
    )


class MigrateParameters(VmPath):
    target: NodeName = Field(description="The node that the VM moves to.")
    online: Boolean = Field(
        False, description="Migrate the VM while it runs. Without this, a running VM is refused."
    )
    with_local_disks: Boolean = Field(
        default=False,
        alias="with-local-disks",
        description="Allow live migration of a VM with local disks, which are then copied.",
    )
    targetstorage: str | None = Field(
        None,
        description=(
            "The storage for local disks on the target node, or a mapping of storages as SOURCE:TARGET "
            "pairs, separated by commas."
        ),
    )
    bwlimit: int | None = Field(
        default=None,
        ge=0,
        description=(
            "The speed limit for the copy, in KiB/s, instead of the configured one. 0: no limit. Only "
            "privileged users can exceed the configured limit."
        ),
    )
    force: Boolean = Field(False, description="Has no effect.")
    migration_network: str | None = Field(
        None,
        description=(
            "The network (CIDR) over which memory and disks are sent. Default: the network in the cluster's "
            "option 'migration'."
        ),
    )
    migration_type: Literal["secure", "insecure"] | None = Field(
        None,
        description=(
            "'insecure' sends the memory without encryption, which is faster. Use it only on private "
            "networks."
        ),
    )
    with_conntrack_state: Boolean = Field(
        default=False,
        alias="with-conntrack-state",
        description="Has no effect: the firewall's connections always move with the VM.",
    )


@method("GET", _PATH, permission=_MIGRATE, where=Where.NODE, protected=True)
async def preconditions(ctx: Context, p: PreconditionParameters) -> requests.Preconditions:
    """List a VM's possible migration targets: the online nodes for which no obstacle is known.

    ``not_allowed_nodes`` has each other node's ``obstacles``. ``warnings`` has, by node, what would trouble a
    later start there, and the snapshots and volumes that would stay behind. ``unknown`` has what could not be
    checked. Each entry has a ``code``, a ``message`` and a ``remedy``.

    The answer also lists the VM's local volumes, and its devices of the node, with and without a mapping.
    """
    return await requests.preconditions(ctx, ctx.service(GuestManager).registry.vm_config(p.vmid))


@method("POST", _PATH, permission=_MIGRATE, where=Where.NODE, protected=True, task=True,
        commands=(Command("qm migrate", "vmid", "target"),))  # fmt: skip
async def migrate(ctx: Context, p: MigrateParameters) -> Work:
    """Move a VM to another node. If HA manages the VM, HA is asked to move it."""
    targets = storage_map(p.targetstorage)
    request = MigrationRequest(
        p.vmid,
        p.target,
        Origin.USER,
        ctx.identity.name,
        online=p.online,
        with_local_disks=p.with_local_disks,
        storages=targets,
        type=p.migration_type,
        network=p.migration_network,
        rate_kib_s=p.bwlimit,
        allowed=ctx.allowed,
    )
    return requests.migrate(ctx, request)
