"""Creates a container, or replaces all of a container's volumes and settings::

    work = await Creation(ctx).work(Plan(config, fill))

The task makes the new volumes, lets ``fill`` write their files, and then commits with one write of the
configuration. A failure, a cancellation or a crash before that write leaves everything as it was.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from dataclasses import dataclass, field, replace

from kvorum.api.access import put_in_pool, read_users, rights_on
from kvorum.api.declaration import Context, TaskLog, Work
from kvorum.core.errors import ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.guests.container import inside
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.container_runner import until_installed
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import firewall, snapshot_tree
from kvorum.guests.model.claims import check_kept_disks, check_no_vm_waits
from kvorum.guests.model.config.model import sort_key
from kvorum.guests.model.config.references import own_volumes
from kvorum.guests.model.container_config import ROOT, Card, ContainerConfig
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.clone.template import Templates
from kvorum.guests.operations.container.new_volumes import NewVolumes
from kvorum.guests.operations.destroy import Removal
from kvorum.guests.operations.parameters import LONGEST_SETTING
from kvorum.guests.operations.rights import Request, check_image, check_rights
from kvorum.guests.operations.snapshots import undo
from kvorum.guests.operations.volumes.creation import random_mac
from kvorum.guests.operations.volumes.unfinished import CREATE_LOCK, Unfinished
from kvorum.storage import Storages

Fill = Callable[[inside.Tree, ContainerConfig, TaskLog], Awaitable[Mapping[str, str]]]
"""Writes a container's files to its new volumes. Returns further settings, such as ``ostype``.

Among them may be new mount points. These get their folders' files at the first start.
"""


@dataclass(frozen=True, slots=True)
class Plan:
    """A container that is to be created or restored."""

    config: ContainerConfig
    """The unsaved configuration, without sections. A volume to create has the form ``STORAGE:GIB``."""
    fill: Fill
    source: str = ""
    """The name of the template or the backup, for the log."""
    data_bytes: int = 0
    """The least that ``fill`` writes."""
    replaces: ContainerConfig | None = None
    """The container's present configuration. Its own volumes are removed, unless ``config`` names them."""
    pool: str = ""
    start: bool = False
    is_restore: bool = False
    chosen: Mapping[str, str] = field(default_factory=dict)
    """The settings that the caller of a restore has given."""
    source_vmid: int | None = None
    """The existing container that the backup is of (see ``Request.source``)."""
    identity: str = ""
    """The former identity of a container that returns from its backup."""
    firewall: str | None = ""
    """The firewall rules in the backup, or ``None`` if the replaced container keeps its own."""
    qcow2: frozenset[str] = frozenset()
    """See ``NewVolumes``."""
    shutdown: bool = False
    """Whether to shut down the container that is replaced."""
    keeps_present: bool = False
    keeps_snapshots: bool = False
    is_planned: bool = False
    frees_disks: bool = True
    """For these four, see ``RestoreOptions``."""

    @property
    def freed(self) -> list[VolumeId]:
        """The volumes whose space comes back at the end."""
        return own_volumes(self.replaces) if self.replaces is not None and self.frees_disks else []


def with_macs(
    settings: Mapping[str, str], prefix: str, present: Mapping[str, Card] | None = None
) -> dict[str, str]:
    """Returns the settings with each card in its standard form, and with a MAC address.

    A card without one keeps the address that it has in ``present``, so that it keeps its DHCP lease.
    """
    result = dict(settings)
    for key in (key for key in settings if sort_key(key)[0] == "net"):
        card, before = Card.parse(settings[key]), (present or {}).get(key)
        result[key] = str(card.with_mac(card.mac or (before.mac if before else "") or random_mac(prefix)))
    return result


def with_host_managed(settings: Mapping[str, str], config: ContainerConfig) -> dict[str, str]:
    """Returns the settings with ``host-managed`` on the cards of an OCI container that don't mention it.

    A changed card keeps its value, and a new one follows the other cards.
    """
    result, cards = dict(settings), config.cards
    usual = any(card.host_managed for card in cards.values()) if cards else not config.boots_a_system
    for key in (key for key in settings if sort_key(key)[0] == "net" and config.may_have_image):
        card = Card.parse(settings[key])
        if "host-managed" not in card.inside and (cards[key].host_managed if key in cards else usual):
            result[key] = str(replace(card, inside={**card.inside, "host-managed": "1"}))
    return result


def check_added(ctx: Context, config: ContainerConfig, added: Mapping[str, str]) -> None:
    """Check the settings that an image adds like those of a request. Raises ``KvorumError``."""
    for key, value in added.items():
        own = len(config.text(key))  # the image's variables come on top of the request's
        if len(value) > (limit := max(own, LONGEST_SETTING + min(own, LONGEST_SETTING))):
            raise GuestError(
                f"with this image, '{key}' has {len(value)} characters, but at most {limit} are "
                "allowed; use another image"
            )
    check_image(ctx, config, config.edit(added))


class Creation:
    """Creates containers on this node for one caller."""

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self._manager = ctx.service(GuestManager)
        self._storages = ctx.service(Storages)
        self._unfinished = ctx.service(Unfinished)
        self._volumes = ctx.service(ContainerVolumes)

    async def work(self, plan: Plan) -> Work:
        """Check a plan and the caller's rights, and return the task. Raises ``KvorumError``."""
        ctx, config, vmid = self._ctx, plan.config, plan.config.vmid
        kind, who = Kind.RESTORE if plan.is_restore else Kind.CREATE, ctx.identity.name
        if config.document.sections:  # no check of rights would see their settings
            raise GuestError(f"{config.label} can't be created with pending changes or snapshots")
        request = Request(
            kind, vmid, plan.replaces, chosen=plan.chosen if plan.is_restore else config.settings,
            inherited=config.settings, raw=config.raw, source=plan.source_vmid, pool=plan.pool,
            start=plan.start, type=GuestType.CONTAINER,
        )  # fmt: skip
        check_rights(ctx, request)
        operation = Operation(kind, vmid, Origin.USER, who=who)
        await self._check_id(plan, operation, may_run=plan.shutdown)
        self._manager.gate.check(operation)
        new = NewVolumes(self._storages, self._volumes, vmid, config.settings, plan.qcow2)
        if ROOT not in new.wanted:
            raise ParameterError({ROOT: "a new container needs a new root volume; write STORAGE:GIB"})
        config.check_distinct(config.settings)
        await new.check()
        check_kept_disks(ctx.store, plan.replaces or ContainerConfig.parse(vmid, ""), request.chosen)
        await check_no_vm_waits(ctx.store, self._storages, vmid, {name for name, _ in new.wanted.values()})

        async def run(log: TaskLog) -> None:
            if plan.replaces is None and (rights := rights_on(read_users(ctx.store), request.path)):
                log.line(f"{config.label}: these permissions already exist: {'; '.join(rights)}")
            ready = await self._with_room(plan, new, log)
            if plan.shutdown and plan.replaces is not None:
                await self._storages.space.check(new.growth(plan.data_bytes, plan.freed))
            off = power.switched_off(self._manager, vmid, who, log, wanted=plan.shutdown)
            async with off, self._keeping(ready, log) as current, self._manager.gate.hold(operation):
                await self._check_id(current, operation)
                await self._create(current, operation, new, log)
                if plan.is_restore and plan.replaces is not None:
                    await firewall.overwrite(ctx.store, vmid, plan.firewall, who, log.line)
            if plan.pool:
                await put_in_pool(ctx.store, plan.pool, vmid, who=who)
            if config.template:
                await ctx.service(Templates).complete(vmid, who=who, log=log)
            if plan.start:
                await power.start(self._manager, vmid, who, log)
                await until_installed(self._manager, vmid, log)

        return Work(
            "vzrestore" if plan.is_restore else "vzcreate",
            str(vmid),
            run,
            result=f"{config.label} is {'restored' if plan.is_restore else 'created'}",
        )

    async def _with_room(self, plan: Plan, new: NewVolumes, log: TaskLog) -> Plan:
        """Let the states of earlier restores give way, if need be. Returns the plan that knows of it."""
        registry, vmid = self._manager.registry, plan.config.vmid
        if plan.replaces is None or not snapshot_tree.may_have_undo(plan.replaces):
            return plan
        registry.file_of(plan.replaces)  # the rights were checked against this version
        await undo.make_room(self._ctx, vmid, new.growth(plan.data_bytes, plan.freed), log)
        return replace(plan, replaces=registry.container_config(vmid))

    @contextlib.asynccontextmanager
    async def _keeping(self, plan: Plan, log: TaskLog) -> AsyncIterator[Plan]:
        """Take the snapshot that undoes a restore, if it is wanted. Yields the plan that knows of it."""
        registry, vmid = self._manager.registry, plan.config.vmid
        if plan.replaces is None or not plan.keeps_present:
            yield plan
            return
        registry.file_of(plan.replaces)  # the rights were checked against this version
        async with undo.keeping(self._ctx, vmid, log, wanted=True, is_promised=plan.is_planned):
            yield replace(plan, replaces=registry.container_config(vmid))

    async def _check_id(self, plan: Plan, operation: Operation, *, may_run: bool = False) -> None:
        """Raise ``KvorumError`` unless the id is free, or has the container that the plan may replace."""
        if plan.replaces is None:
            self._manager.registry.check_free(operation.vmid, GuestType.CONTAINER)
            self._manager.check_unused(operation.vmid)
        else:
            await Removal(self._manager, self._storages, self._unfinished).check(operation, may_run=may_run)
            self._manager.registry.file_of(plan.replaces)  # the rights were checked against this version

    async def _create(self, plan: Plan, operation: Operation, new: NewVolumes, log: TaskLog) -> None:
        registry, vmid, before = self._manager.registry, operation.vmid, plan.replaces
        lost = await undo.lost_volumes(self._manager, before, keeps_snapshots=plan.keeps_snapshots)
        old_volumes, permit = undo.given_up(before, lost, keeps_snapshots=plan.keeps_snapshots)
        async with (
            self._storages.space.reserve(new.growth(plan.data_bytes, plan.freed)) as room,
            self._unfinished.operation(
                vmid,
                operation.purpose,
                volumes=old_volumes,
                permit=permit,
                creates_guest=before is None,
                type=GuestType.CONTAINER,
                log=log,
            ) as record,
        ):
            record.avoid(lost)
            if before is None:
                empty = ContainerConfig.parse(
                    vmid, "", GuestType.CONTAINER.config_path(registry.store.node, vmid)
                )
                before = empty.edit(
                    {"hostname": plan.config.hostname, "lock": CREATE_LOCK, "unprivileged": "1"}
                )
                await registry.create(before, operation.who, plan.identity, rules=plan.firewall or "")
            config = plan.config.edit(await new.create(record, log.line))
            if plan.source:
                log.line(f"extracting archive '{plan.source}'")
            further = await room.guard(self._fill(plan.fill, config, new, log))
            if further:
                check_added(self._ctx, config, further)
            more = NewVolumes(self._storages, self._volumes, vmid, further, plan.qcow2)
            after = config.edit({**further, **await more.create(record, log.line)})
            if plan.keeps_snapshots:
                after = snapshot_tree.with_snapshots_of(
                    before, after, keeps_notes="description" not in plan.chosen, missing=lost
                )
            await self._manager.gate.commit_new_disks(operation, before, after, permit)

    async def _fill(
        self, fill: Fill, config: ContainerConfig, new: NewVolumes, log: TaskLog
    ) -> Mapping[str, str]:
        """Mount the new volumes, and have their files written. A volume with earlier data is left alone."""
        only_new = config.edit({}, frozenset(config.mounts.keys() - new.wanted.keys()))
        async with self._volumes.tree(only_new, log.line) as mounted:
            return await fill(inside.tree_of(config, mounted.volumes), config, log)
