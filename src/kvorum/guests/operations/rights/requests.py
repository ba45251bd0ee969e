"""Says which rights each kind of operation needs for the settings and volumes that it gives to a guest."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field

from kvorum.api.access import read_users
from kvorum.api.declaration import AllOf, AnyOf, Context, Privilege
from kvorum.core.errors import ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.changes import check_total
from kvorum.guests.model.config.document import RawLine
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.gate import Kind
from kvorum.guests.operations.rights import containers, settings, tags, volumes

MAY_CLONE = AllOf((
    Privilege("/vms/{vmid}", "VM.Clone"),
    AnyOf((Privilege("/vms/{newid}", "VM.Allocate"), Privilege("/pool/{pool}", "VM.Allocate"))),
))  # fmt: skip
"""The permission of the methods that clone a guest."""


@dataclass(frozen=True, slots=True)
class Request:
    """What an operation is about to give to one guest."""

    kind: Kind
    vmid: int
    config: GuestConfig | None = None
    """The guest's present configuration, or ``None`` for a new guest."""
    chosen: Mapping[str, str] = field(default_factory=dict)
    """The settings that the caller has given."""
    removed: Collection[str] = ()
    """The keys that the caller deletes or reverts."""
    inherited: Mapping[str, str] = field(default_factory=dict)
    """The settings that come from a backup, a snapshot or the original of a clone."""
    source: int | None = None
    """The guest that the data comes from. It is ``None`` for the backup of a guest that no longer exists."""
    drive: str = ""
    """The key of the drive that grows."""
    storages: Collection[str] = ()
    """The storages on which the operation creates or enlarges volumes."""
    pool: str = ""
    """The pool that the guest joins."""
    start: bool = False
    """Whether the guest starts afterwards."""
    is_test: bool = False
    """Whether the guest is a test VM, which the node creates and removes. Its id then needs no right."""
    type: GuestType = GuestType.VM
    """The type of a new guest."""
    raw: Sequence[RawLine] = ()
    """The ``lxc.*`` lines that come with ``inherited``."""

    @property
    def is_container(self) -> bool:
        """Whether the guest is a container, or will be one."""
        return (self.type if self.config is None else self.config.type) is GuestType.CONTAINER

    @property
    def path(self) -> str:
        """The guest's path in the permissions."""
        return f"/vms/{self.vmid}"


def check_rights(ctx: Context, request: Request) -> None:
    """Raise ``PermissionDenied`` unless the caller may make a request.

    Raises ``ParameterError`` or ``GuestError`` for a pool that does not exist, and for a volume that nobody
    may use as a disk.
    """
    CHECKS[request.kind](ctx, request)
    if "tags" in request.chosen or "tags" in request.removed:
        before = request.config.text("tags") if request.config is not None else ""
        tags.check_change(ctx, before, request.chosen.get("tags", ""))
    for storage in sorted({*request.storages}):
        ctx.require(f"/storage/{storage}", "Datastore.AllocateSpace")


def check_target(ctx: Context, request: Request) -> None:
    """Check only that the caller may create or overwrite the guest. ``check_rights`` includes this check.

    A method calls this first if it must read a backup or a replica to complete its request.
    """
    path, pool = request.path, request.pool
    if request.config is None:
        check_may_create(ctx, request.vmid, pool)
    elif pool or request.source != request.vmid or not ctx.allowed(path, "VM.Backup"):
        ctx.require(path, "VM.Allocate")  # the guest is replaced, as by destroying and creating it
    if not pool:
        return
    if (entry := read_users(ctx.store).pools.get(pool)) is None:
        raise ParameterError({"pool": f"pool '{pool}' does not exist"})
    if request.vmid not in entry.vms:
        ctx.require(f"/pool/{pool}", "VM.Allocate", "Pool.Allocate")


def check_may_create(ctx: Context, vmid: int, pool: str | None, *, restores: bool = False) -> None:
    """Refuse a caller who can't get a guest with this id. A method calls this before it reads any setting."""
    if not (restores and ctx.allowed(f"/vms/{vmid}", "VM.Backup")) and not (
        pool and ctx.allowed(f"/pool/{pool}", "VM.Allocate")
    ):
        ctx.require(f"/vms/{vmid}", "VM.Allocate")


def kept_for_root(ctx: Context, new: Mapping[str, str], config: GuestConfig) -> dict[str, str]:
    """Returns the settings that a guest keeps when a restore replaces its settings with ``new``.

    The caller may not remove them, because only root may.
    """
    if ctx.identity.is_root:
        return {}
    if config.type is GuestType.CONTAINER:
        return containers.only_root_removes(new, config)
    return settings.only_root_removes(new, config)


def with_lines_kept_for_root(ctx: Context, new: ContainerConfig, config: ContainerConfig) -> ContainerConfig:
    """Like ``kept_for_root``, for a container's raw lines. Returns ``new`` with them."""
    return new if ctx.identity.is_root else containers.with_root_lines(new, config)


def check_image(ctx: Context, before: ContainerConfig, after: ContainerConfig) -> None:
    """Raise ``PermissionDenied`` unless the caller may set what an image adds to a checked request."""
    containers.check_image(ctx, before, after)


def _create(ctx: Context, request: Request) -> None:
    check_target(ctx, request)
    _bring(ctx, request, request.chosen)


def _configure(ctx: Context, request: Request) -> None:
    assert request.config is not None
    present = {**request.config.settings, **request.config.pending.changes}
    check_total(request.chosen, present)
    if request.is_container:
        containers.check_change(ctx, request.chosen, request.removed, request.config)
        return
    settings.check_change(ctx, request.chosen, request.removed, request.config)
    volumes.check_drive_rights(ctx, request.vmid, request.chosen, request.config)


def _clone(ctx: Context, request: Request) -> None:
    assert request.source is not None
    ctx.require(f"/vms/{request.source}", "VM.Clone")
    check_target(ctx, request)
    if request.is_container:
        containers.check_cloned(ctx, request.inherited, request.raw)
    else:
        settings.check_cloned(ctx, request.source, request.inherited)
    volumes.check_copied(ctx, request.source, request.inherited)


def _restore(ctx: Context, request: Request) -> None:
    if not request.is_test:
        check_target(ctx, request)
    config, path = request.config, request.path
    if config is not None and not ctx.allowed(path, "VM.Allocate"):
        check_change = containers.check_change if request.is_container else settings.check_change
        check_change(ctx, request.chosen, (), config)
        if request.start:
            ctx.require(path, "VM.PowerMgmt")
    _bring(ctx, request, {**request.inherited, **request.chosen})


def _roll_back(ctx: Context, request: Request) -> None:
    ctx.require(request.path, "VM.Snapshot", "VM.Snapshot.Rollback")
    if request.config is not None and request.is_container:
        _bring(ctx, request, request.inherited)
    elif request.config is not None:
        settings.check_rolled_back(ctx, request.inherited, request.config)
        volumes.check_rolled_back(ctx, _changed(request, request.inherited), request.config)


def _take_over(ctx: Context, request: Request) -> None:
    """The guest moves to another node, and its disks return to an earlier state."""
    ctx.require(request.path, "VM.Replicate")
    ctx.require(request.path, "VM.Migrate")
    ctx.require(request.path, "VM.Snapshot", "VM.Snapshot.Rollback")
    if request.start:
        ctx.require(request.path, "VM.PowerMgmt")


def _change_disk(ctx: Context, request: Request) -> None:
    ctx.require(request.path, volumes.ATTACH)
    if request.config is not None and request.drive:
        volumes.check_resized(ctx, request.config, request.drive)


def _change_image(ctx: Context, request: Request) -> None:
    assert request.config is not None
    containers.check_image_change(ctx, request.config)
    if request.start:
        ctx.require(request.path, "VM.PowerMgmt")


def _migrate(ctx: Context, request: Request) -> None:
    """A migration gives a guest nothing but space on the request's storages."""


def _bring(ctx: Context, request: Request, new: Mapping[str, str]) -> None:
    """Check the host's resources and the volumes that settings name. The guest may keep what it has."""
    if request.is_container:
        containers.check_whole(ctx, new, request.raw, request.config)
        return
    changed = _changed(request, new)
    settings.check_host_resources(ctx, changed, request.config)
    volumes.check_drive_rights(ctx, request.vmid, changed, request.config)


def _changed(request: Request, new: Mapping[str, str]) -> dict[str, str]:
    present = request.config.settings if request.config is not None else {}
    return {key: value for key, value in new.items() if present.get(key) != value}


CHECKS: Mapping[Kind, Callable[[Context, Request], None]] = {
    Kind.CREATE: _create,
    Kind.CONFIGURE: _configure,
    Kind.CLONE: _clone,
    Kind.RESTORE: _restore,
    Kind.ROLLBACK: _roll_back,
    Kind.ROLLBACK_TO_POINT: _roll_back,
    Kind.TAKE_OVER: _take_over,
    Kind.RESIZE: _change_disk,
    Kind.MOVE_DISK: _change_disk,
    Kind.REASSIGN_DISK: _change_disk,
    Kind.IMPORT_DISK: _change_disk,
    Kind.CHANGE_IMAGE: _change_image,
    Kind.MIGRATE: _migrate,
}
"""The check for each kind of operation that gives settings or volumes to a guest at a user's request."""


def may_use_bridge(ctx: Context, bridge: str) -> bool:
    """Returns whether the caller may connect a card to a bridge or a vnet."""
    return ctx.allowed(settings.bridge_path(ctx.store, bridge), "SDN.Use")
