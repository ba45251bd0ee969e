"""Defines the API method that restores a guest from a backup."""

from __future__ import annotations

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NodeName,
    RootOnly,
    StorageName,
    Where,
    Work,
    method,
)
from kvorum.guests.lifecycle.power import SHUTDOWN
from kvorum.guests.operations.parameters import GuestPath
from kvorum.guests.operations.restoring import ARCHIVE_NODE, LIVE_RESTORE, UNIQUE, RestoreOptions, Restoring


class RestoreParameters(GuestPath):
    archive: str = Field(description="The volume id of the backup. Root may also use the path of a file.")
    archive_node: NodeName | None = Field(None, alias="archive-node", description=ARCHIVE_NODE)
    shutdown: Boolean = Field(False, description=SHUTDOWN)
    storage: StorageName | None = Field(
        None,
        description="The storage for all disks. By default, each disk is restored to its original storage.",
    )
    unique: Boolean | None = Field(None, description=UNIQUE)
    force: Boolean = Field(
        False,
        description=(
            "Overwrite the VM that has this VMID, if there is one. A live restore can't overwrite a VM."
        ),
    )
    start: Boolean = Field(False, description="Start the VM once it is restored.")
    pool: str | None = Field(None, description="The pool that the restored VM joins.")
    bwlimit: int | None = Field(
        None,
        ge=0,
        description=(
            "The highest speed of the restore in KiB/s, instead of the configured limit. 0: no limit. Only "
            "privileged users can exceed the configured limit."
        ),
    )
    live_restore: Boolean = Field(False, alias="live-restore", description=LIVE_RESTORE)
    skip_damaged: Boolean = Field(
        False,
        alias="skip-damaged",
        description="For restic and backup servers: restore damaged pieces as zeros, and list them. With "
        "live-restore, it resumes an interrupted restore in this way, also from a file.",
    )


@method("POST", "/kvorum/nodes/{node}/qemu/{vmid}/restore", permission=RootOnly(), where=Where.NODE,
        protected=True, task=True, commands=(Command("qmrestore", "archive", "vmid"),))  # fmt: skip
async def restore(ctx: Context, p: RestoreParameters) -> Work:
    """Restore a VM's configuration and disks from a backup."""
    options = RestoreOptions(
        p.vmid, p.archive, p.storage or "", unique=p.unique, force=p.force, start=p.start,
        live=p.live_restore, pool=p.pool or "", rate_kib_s=p.bwlimit, archive_node=p.archive_node or "",
        shutdown=p.shutdown, skips_damage=p.skip_damaged,
    )  # fmt: skip
    return await ctx.service(Restoring).work(ctx, options)
