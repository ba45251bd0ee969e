"""API methods that create, configure, unlock and destroy containers, and convert them to templates."""

from __future__ import annotations

import asyncio
import math
import re
from typing import TYPE_CHECKING, Annotated, ClassVar

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    NodeName,
    Privilege,
    RootOnly,
    StorageName,
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.errors import ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.core.recovery import DaemonLog
from kvorum.guests.container import inside, obstacles
from kvorum.guests.container.from_template import FromTemplate, find_template, may_imply
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.power import SHUTDOWN
from kvorum.guests.model.config.changes import ConfigChange
from kvorum.guests.model.config.drives import parse_drives
from kvorum.guests.model.container_config import ROOT, ContainerConfig, environment
from kvorum.guests.model.container_config.meanings import meaning
from kvorum.guests.model.container_config.options import SCHEMA
from kvorum.guests.model.firewall import with_kept_switches
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.clone.template import Templates
from kvorum.guests.operations.cluster_options import mac_prefix
from kvorum.guests.operations.container import restore
from kvorum.guests.operations.container.change import ContainerChanges
from kvorum.guests.operations.container.creation import Creation, Plan, with_host_managed, with_macs
from kvorum.guests.operations.container.variables import VariableChange
from kvorum.guests.operations.destroy import destroy_work
from kvorum.guests.operations.parameters import (
    LONGEST_SETTING,
    ContainerPath,
    SettingsChange,
    WithSettings,
    emptied,
    own_names,
    refused,
    settings_of,
    with_settings,
    words,
)
from kvorum.guests.operations.restoring import ARCHIVE_NODE, UNIQUE, RestoreOptions
from kvorum.guests.operations.rights import Request, check_may_create, check_rights, check_target
from kvorum.guests.operations.secret_settings import unmasked
from kvorum.guests.operations.volumes.unfinished import Unfinished

_BASE = "/nodes/{node}/lxc/{vmid}"
_ALLOCATE = Privilege("/vms/{vmid}", "VM.Allocate")
_CONFIG = Privilege(
    "/vms/{vmid}", "VM.Config.Disk", "VM.Config.CPU", "VM.Config.Memory", "VM.Config.Network",
    "VM.Config.Options", any_of=True,
)  # fmt: skip
_UNUSED_REFUSAL = "is set by the node, when a mount point is deleted; to attach a volume, set mp0, mp1, …"
_DEFAULT_STORAGE, _DEFAULT_ROOT_GIB = "local", "4"


class ContainerCreateBase(WithSettings):
    """The parameters for creating or restoring a container."""

    unused_refusal: ClassVar[str] = _UNUSED_REFUSAL

    node: NodeName = Field(description="The node that the container is created on.")
    vmid: Vmid = Field(description="The id that the container gets.")
    ostemplate: str = Field(
        max_length=255,
        description="The volume id of the template, or of the backup. Root may also use the path of a file.",
    )
    storage: StorageName | None = Field(
        None,
        description="The storage for the volumes, unless 'rootfs' names one. Default: local or the old one.",
    )
    password: str | None = Field(None, min_length=5, repr=False, description="The password of root inside.")
    ssh_public_keys: str | None = Field(
        None,
        alias="ssh-public-keys",
        max_length=65_536,
        description="The SSH keys of root, one on each line.",
    )
    pool: str | None = Field(None, description="An existing pool that the container becomes a member of.")
    start: Boolean = Field(False, description="Start the container as soon as it is created or restored.")
    ignore_unpack_errors: Boolean = Field(
        False, alias="ignore-unpack-errors", description="Only warn if the archive is damaged."
    )
    restore: Boolean = Field(False, description="Restore the backup in 'ostemplate'.")
    archive_node: NodeName | None = Field(None, alias="archive-node", description=ARCHIVE_NODE)
    shutdown: Boolean = Field(False, description=SHUTDOWN)
    force: Boolean = Field(
        False,
        description="Let the restore replace a stopped container that has this id. Only with 'restore'.",
    )
    unique: Boolean | None = Field(None, description=f"{UNIQUE} Only with 'restore'.")
    bwlimit: float | None = Field(None, ge=0, description="The speed limit for a restore, in KiB/s.")
    ha_managed: Annotated[Boolean, refused("create the container, then run 'ha-manager add ct:VMID'")] = (
        Field(False, alias="ha-managed", description="Not supported here: use 'ha-manager add ct:VMID'.")
    )


class ContainerConfigBase(SettingsChange, ContainerPath):
    """The parameters for changing a container's configuration."""

    unused_refusal: ClassVar[str] = _UNUSED_REFUSAL

    set_env: list[Annotated[str, Field(max_length=LONGEST_SETTING)]] | None = Field(
        None,
        alias="set-env",
        max_length=256,
        description="Set one variable of 'env', as NAME=VALUE, and keep the others. Repeat it for more.",
    )
    unset_env: list[Annotated[str, Field(max_length=256)]] | None = Field(
        None,
        alias="unset-env",
        max_length=256,
        description="Remove the variable with this name from 'env', and keep the others. Repeat it for more.",
    )


if TYPE_CHECKING:
    CreateParameters = ContainerCreateBase
    ConfigParameters = ContainerConfigBase
else:
    CreateParameters = with_settings(ContainerCreateBase, SCHEMA, meaning)
    ConfigParameters = with_settings(ContainerConfigBase, SCHEMA, meaning)
_CREATE_OWN, _CONFIG_OWN = own_names(ContainerCreateBase), own_names(ContainerConfigBase)


def _settings(p: WithSettings, own: frozenset[str]) -> dict[str, str]:
    settings = settings_of(p, own, SCHEMA)
    if "env" in settings:
        settings["env"] = SCHEMA.normalize("env", environment.typed(getattr(p, "env", "")))
    return settings


async def _check_binds(ctx: Context, settings: dict[str, str]) -> None:
    sources = [(key, disk.file) for key, disk in parse_drives(settings).items() if disk.volume is None]
    if sources and ctx.identity.is_root:  # nobody else may bind, or learn of the node's files
        await asyncio.to_thread(obstacles.check_no_files, sources)


class DestroyParameters(ContainerPath):
    force: Boolean = Field(False, description="Switch the container off first, if it is running.")
    purge: Boolean = Field(False, description="Also take the container out of all jobs.")
    destroy_unreferenced_disks: Boolean = Field(
        False,
        alias="destroy-unreferenced-disks",
        description="Also destroy volumes on this node that carry the id but are not in the configuration.",
    )


@method("POST", "/nodes/{node}/lxc", permission=LoggedIn(), where=Where.NODE, protected=True, task=True,
        commands=(
            Command("pct create", "vmid", "ostemplate"),
            Command("pct restore", "vmid", "ostemplate", fixed={"restore": "1"}),
        ))  # fmt: skip
async def create(ctx: Context, p: CreateParameters) -> Work:
    """Create a container from a template, or restore one from a backup."""
    check_may_create(ctx, p.vmid, p.pool, restores=p.restore)
    storage = p.storage or _DEFAULT_STORAGE
    if re.fullmatch(r"[0-9.]+(,.*)?", size := getattr(p, ROOT) or ""):  # only the size is given
        p = p.model_copy(update={ROOT: f"{storage}:{size}"})
    given = with_macs(unmasked(_settings(p, _CREATE_OWN), {}), mac_prefix(ctx))
    password, keys = p.password or "", p.ssh_public_keys or ""
    inside.check_credentials(password, keys)
    if p.restore:
        options = RestoreOptions(
            p.vmid, p.ostemplate, p.storage or "", p.unique, p.force, p.start, pool=p.pool or "",
            rate_kib_s=None if p.bwlimit is None else math.ceil(p.bwlimit), changes=given,
            archive_node=p.archive_node or "", shutdown=p.shutdown,
        )  # fmt: skip
        return await restore.work(ctx, options, p.ignore_unpack_errors, password, keys)
    if p.archive_node or p.shutdown:
        raise ParameterError(
            {"shutdown" if p.shutdown else "archive-node": "can only be used with 'restore'"}
        )
    check_target(ctx, Request(Kind.CREATE, p.vmid, pool=p.pool or "", type=GuestType.CONTAINER))
    registry = ctx.service(GuestManager).registry
    if p.force and registry.owner(p.vmid):
        raise ParameterError(
            {"force": f"only a restore can replace {registry.label(p.vmid)}; destroy it first"}
        )
    empty = ContainerConfig.parse(p.vmid, "", GuestType.CONTAINER.config_path(ctx.store.node, p.vmid))
    defaults = {
        "hostname": empty.hostname, "memory": str(empty.memory_mib), "swap": str(empty.swap_mib),
        ROOT: f"{storage}:{_DEFAULT_ROOT_GIB}", "unprivileged": "1",
    }  # fmt: skip
    await _check_binds(ctx, given)
    archive, size_bytes = await find_template(ctx, p.ostemplate)
    fill = FromTemplate(archive, password, keys, p.ignore_unpack_errors, implies=may_imply(ctx)).fill
    plan = Plan(
        empty.edit(defaults | given), fill, p.ostemplate, size_bytes, pool=p.pool or "", start=p.start
    )
    return await Creation(ctx).work(plan)


@method("PUT", f"{_BASE}/config", permission=_CONFIG, where=Where.NODE, protected=True,
        commands=(Command("pct set", "vmid"),))  # fmt: skip
async def update(ctx: Context, p: ConfigParameters) -> None:
    """Change or remove settings of a container. What a running container can't apply becomes pending.

    The volume of a deleted mount point is kept as ``unusedN``. Deleting that setting destroys the volume.
    """
    manager = ctx.service(GuestManager)
    config = manager.registry.container_config(p.vmid)
    applied = config.applied()
    settings = with_kept_switches(ctx.store, _settings(p, _CONFIG_OWN), applied.settings)
    settings = with_macs(settings, mac_prefix(ctx), applied.cards)
    settings = with_host_managed(settings, applied)
    settings = unmasked(settings, config.with_raw_variables_in_env().applied().settings)
    delete, revert = frozenset(words(p.delete)) | emptied(p, _CONFIG_OWN, SCHEMA), frozenset(words(p.revert))
    if raw := sorted(key for key in delete if key.split(".")[0] == "lxc"):
        raise ParameterError({"delete": f"'{raw[0]}' is a raw line; edit /etc/pve/lxc/{p.vmid}.conf as root"})
    single = {"env"} if p.set_env or p.unset_env else set()
    check_rights(
        ctx, Request(Kind.CONFIGURE, p.vmid, config, chosen=settings, removed=delete | revert | single)
    )
    await _check_binds(ctx, {key: value for key, value in settings.items() if value != applied.text(key)})
    variables = None
    if "env" in {*settings, *delete, *single}:
        variables = VariableChange(ctx, p.set_env or (), p.unset_env or ())
    if settings.get("template") == "1":
        manager.gate.ask_participants(Operation(Kind.TEMPLATE, p.vmid, Origin.USER))
    changes = ContainerChanges(manager, ctx.service(ContainerVolumes), ctx.service(Unfinished))
    change = ConfigChange(settings, delete, revert, reverts_failed=p.reverts_failed)
    ctx.warnings.extend(
        await changes.make(p.vmid, change, who=ctx.identity.name, digest=p.digest or "", variables=variables)
    )
    if any(key.startswith(("mp", "dev")) for key in settings):
        missing = obstacles.missing_files(manager.registry.container_config(p.vmid).applied())
        ctx.warnings.extend(await asyncio.to_thread(lambda: list(missing)))


@method("DELETE", _BASE, permission=_ALLOCATE, where=Where.NODE, protected=True, task=True,
        commands=(Command("pct destroy", "vmid"),),
        affects=Affects(SubjectType.GUEST, "{vmid}"))  # fmt: skip
async def destroy(ctx: Context, p: DestroyParameters) -> Work:
    """Remove a container: its configuration and all volumes that it owns. Bind mounts keep their files."""
    ctx.service(GuestManager).registry.container_config(p.vmid)
    operation = Operation(Kind.DESTROY, p.vmid, Origin.USER, purge=p.purge)
    return await destroy_work(ctx, operation, unreferenced=p.destroy_unreferenced_disks, stop=p.force)


@method("POST", "/kvorum/nodes/{node}/lxc/{vmid}/unlock", permission=RootOnly(), where=Where.NODE,
        protected=True, commands=(Command("pct unlock", "vmid"),))  # fmt: skip
async def unlock(ctx: Context, p: ContainerPath) -> None:
    """Remove a container's lock if no operation is using the container."""
    manager = ctx.service(GuestManager)
    async with manager.gate.hold(Operation(Kind.UNLOCK, p.vmid, Origin.USER)):
        if manager.registry.container_config(p.vmid).lock:
            await manager.registry.edit(p.vmid, {}, frozenset({"lock"}), who=ctx.identity.name)


@method("POST", f"{_BASE}/template", permission=_ALLOCATE, where=Where.NODE, protected=True,
        commands=(Command("pct template", "vmid"),))  # fmt: skip
async def template(ctx: Context, p: ContainerPath) -> None:
    """Convert a stopped container to a template, which can no longer be started."""
    ctx.service(GuestManager).registry.container_config(p.vmid)
    await ctx.service(Templates).make(p.vmid, who=ctx.identity.name, log=DaemonLog())
