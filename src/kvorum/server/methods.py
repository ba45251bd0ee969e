"""The API methods that span all features: the API's version, and what depends on an object."""

from __future__ import annotations

from pydantic import Field

from kvorum.api.declaration import (
    AnyOf,
    Boolean,
    Context,
    LoggedIn,
    NodeName,
    NoParameters,
    OwnUser,
    Parameters,
    Privilege,
    StorageName,
    UserPrivilege,
    method,
)
from kvorum.api.declaration.permission import authorise
from kvorum.api.declaration.requirements import Requirement
from kvorum.core.dependents import Consequence, Subject, SubjectType
from kvorum.core.errors import HandledBy, ParameterError
from kvorum.node.version import VERSION, Version
from kvorum.server import dependents
from kvorum.store.options import cluster_option

_MODIFY = Privilege("/", "Sys.Modify")
_RIGHTS: dict[SubjectType, Requirement] = {
    SubjectType.STORAGE: Privilege("/storage", "Datastore.Allocate"),
    SubjectType.VOLUME: Privilege(
        "/storage/{storage}",
        "Datastore.Allocate",
        "Datastore.AllocateSpace",
        "Datastore.AllocateTemplate",
        any_of=True,
    ),
    SubjectType.GUEST: Privilege("/vms/{vmid}", "VM.Allocate"),
    SubjectType.DISK: Privilege("/vms/{vmid}", "VM.Config.Disk"),
    SubjectType.NODE: _MODIFY,
    SubjectType.NETWORK: Privilege("/sdn", "SDN.Allocate"),
    SubjectType.BRIDGE: Privilege("/nodes/{node}", "Sys.Modify"),
    SubjectType.MAPPING: Privilege("/mapping/{kind}", "Mapping.Modify"),
    SubjectType.USER: UserPrivilege("User.Modify"),
    SubjectType.TOKEN: AnyOf((OwnUser(), UserPrivilege("User.Modify"))),
    SubjectType.GROUP: Privilege("/access/groups", "Group.Allocate"),
    SubjectType.ROLE: Privilege("/access", "Sys.Modify"),
    SubjectType.REALM: Privilege("/access/realm", "Realm.Allocate"),
    SubjectType.POOL: Privilege("/pool/{poolid}", "Pool.Allocate"),
    SubjectType.BACKUP_JOB: _MODIFY,
    SubjectType.SNAPSHOT_JOB: _MODIFY,
    SubjectType.REPLICATION_JOB: Privilege("/vms/{vmid}", "VM.Replicate"),
    SubjectType.HA_RESOURCE: Privilege("/", "Sys.Console"),
    SubjectType.ACME_ACCOUNT: _MODIFY,
    SubjectType.ACME_PLUGIN: _MODIFY,
}
"""Who may ask about each type. Even a count of hidden dependents is only for those who manage the object."""


class Question(Parameters):
    type: SubjectType = Field(
        description="The type of the object that would be removed. A disk would be moved."
    )
    id: str = Field(
        min_length=1,
        max_length=512,
        description="The object's id. A disk is written as 100/scsi0, and a mapping as usb/NAME.",
    )
    node: NodeName | None = Field(None, description="The node of a volume or a bridge. Default: this node.")
    purge: Boolean | None = Field(None, description="The parameter 'purge' of the removal.")
    storage: StorageName | None = Field(None, description="The storage to which a disk would move.")
    format: str | None = Field(None, max_length=16, description="The format that a disk would get.")


@method("GET", "/version", permission=LoggedIn())
async def api_version(ctx: Context, p: NoParameters) -> Version:
    """Get the API version that Kvorum is compatible with, and the default console viewer.
    'version' is not Kvorum's own version. 'console' is present only if datacenter.cfg sets it.
    """
    console = cluster_option(ctx.store, "console")
    return Version(**VERSION, console=console) if console else VERSION


@method("GET", "/kvorum/dependents", permission=LoggedIn(), protected=True)
async def list_dependents(ctx: Context, p: Question) -> list[Consequence]:
    """Say what depends on an object, and what its removal or a disk's move would do to that.

    You need the right to manage the object. Dependents that you may not see are only counted.
    """
    subject = Subject(p.type, p.id, p.node or ctx.store.node, p.purge, p.storage or "", p.format)
    names = {
        "vmid": str(subject.vmid),
        "node": subject.node,
        "storage": p.id.partition(":")[0] if ":" in p.id else subject.storage,
        "kind": p.id.partition("/")[0],
        "userid": p.id.rpartition("!")[0] if p.type is SubjectType.TOKEN else p.id,
        "poolid": p.id,
    }
    authorise(_RIGHTS[p.type], ctx.identity, ctx.authority, names)
    if p.type is SubjectType.DISK and not p.storage:
        raise ParameterError({"storage": "name the storage to which the disk would move"})
    if (node := _home(ctx, subject)) != ctx.store.node:
        raise HandledBy(node)
    try:
        return await dependents.ask(ctx, subject)
    except ValueError as error:
        raise ParameterError({"id": f"this is not the id of a {p.type}: {error}"}) from None


def _home(ctx: Context, subject: Subject) -> str:
    """Returns the node that must answer. Each node has its own volumes on a local storage."""
    if subject.type is SubjectType.DISK and (path := ctx.store.guests().get(str(subject.vmid))):
        return path.split("/")[1]
    return subject.node if subject.type is SubjectType.VOLUME else ctx.store.node
