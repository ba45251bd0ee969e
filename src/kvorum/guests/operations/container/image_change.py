"""Gives a container the root volume of another OCI image: a newer one, or the one that it had before.

The task holds the guest from its shutdown to the commit, which is one write of the configuration. Until then,
the container's volumes keep their data, and ``Unfinished`` removes the new ones after a failure or a crash.
A newer image gets the files that were written to the root volume, as an image need not declare its data.
The replaced root volume stays as ``unusedN: VOLUME,previous=1``.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, replace
from decimal import Decimal

import msgspec

from kvorum.api.declaration import Context, TaskLog, Work
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.reconciler import until
from kvorum.core.task_lines import result
from kvorum.guests.container import image_roots, inside
from kvorum.guests.container.from_template import FromTemplate, find_template, may_imply
from kvorum.guests.container.inside import written
from kvorum.guests.container.templates import image_record, oci
from kvorum.guests.container.templates.image_record import Record
from kvorum.guests.container.volumes import ContainerVolumes, Mounted
from kvorum.guests.lifecycle import power
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.changes import ConfigChange, check_protection, volumes_at
from kvorum.guests.model.config.drives import PREVIOUS, free_key, is_disk_key, owned
from kvorum.guests.model.config.references import own_volumes
from kvorum.guests.model.container_config import ROOT, ContainerConfig, Mount, program_lines
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.container.creation import check_added
from kvorum.guests.operations.container.new_volumes import NewVolumes
from kvorum.guests.operations.container.pulling import locate
from kvorum.guests.operations.container.upkeep import Upkeep
from kvorum.guests.operations.restarts import Restarts
from kvorum.guests.operations.rights import Request, check_rights
from kvorum.guests.operations.volumes.settling import run_to_completion
from kvorum.guests.operations.volumes.unfinished import Unfinished, VolumeOperation

WATCH_S = 3.0
"""How long the task watches whether the other image's program keeps running."""
_MAX_FINGERPRINTS = 512


@dataclass(frozen=True, slots=True)
class _Newer:
    """An image that is yet to be unpacked."""

    template: FromTemplate
    digest: str
    size_bytes: int


def previous_keys(config: ContainerConfig) -> frozenset[str]:
    """Returns the key of the root volume that the last change of the image has replaced, if it is kept."""
    return frozenset(key for key, disk in config.unused.items() if disk.flag(PREVIOUS))


def with_root(config: ContainerConfig, drives: Mapping[str, str], *, prune: bool) -> ContainerConfig:
    """Returns the configuration with ``drives``, among which is another root volume."""
    earlier, old = previous_keys(config), config.disks[ROOT].file
    config = config.edit({} if prune else {key: config.unused[key].file for key in earlier}, earlier)
    config = config.changed(drives, frozenset())
    marked = str(Disk(old, {PREVIOUS: "1"}))
    return config.edit({key: marked for key, disk in config.unused.items() if disk.file == old})


class ImageChange:
    """One request for one container. All methods raise ``KvorumError``."""

    def __init__(self, ctx: Context, vmid: int, timeout_s: float, *, prune: bool = False) -> None:
        """With ``prune``, the task destroys the root volume that the last change has kept."""
        self._ctx, self._vmid = ctx, vmid
        self._manager = ctx.service(GuestManager)
        self._volumes = ctx.service(ContainerVolumes)
        self._operation = Operation(
            Kind.CHANGE_IMAGE, vmid, Origin.USER, who=ctx.identity.name, timeout=timeout_s, force=True,
            destroys=prune,
        )  # fmt: skip

    async def pull_and_update(self, image: str) -> Work:
        """Returns the task that pulls an image by its name, and then updates to it."""
        self._check(None)
        source = await locate(self._ctx, image, "ostemplate")
        pull = await source.pull(self._ctx, "ostemplate")

        async def run(log: TaskLog) -> None:
            await pull(log)
            await (await self.update(source.template, source.reference)).run(log)

        return Work("vzupdateimage", str(self._vmid), run)

    async def update(self, name: str, reference: str = "") -> Work:
        """Returns the task that unpacks the template ``name`` into a new root volume."""
        config = self._check(None)
        archive, size_bytes = await find_template(self._ctx, name)
        if (image := await asyncio.to_thread(oci.read_image, archive)) is None:
            raise ParameterError({"ostemplate": f"'{name}' is not an OCI image; get one with 'pveam pull'"})
        if image.misfit and image.arch != config.arch:  # or else the node has an emulator
            raise ParameterError({"ostemplate": f"'{name}' {image.misfit}; get it with 'pveam pull'"})
        newer = _Newer(FromTemplate(archive, reference=reference, has_volumes=True), image.digest, size_bytes)
        return Work("vzupdateimage", str(self._vmid), lambda log: self._run(newer, log))

    def revert(self, key: str) -> Work:
        """Returns the task that goes back to an unused root volume, by default to the previous one."""
        config = self._check(None)
        disk = config.unused.get(key or min(previous_keys(config), default=""))
        if disk is None or (volume := owned(self._vmid, disk)) is None:
            others = f"choose from {', '.join(config.unused)}" if config.unused else "use 'pct update-image'"
            raise ParameterError(
                {"volume": f"{config.label} has no {key or 'previous root volume'}; {others}"}
            )
        self._check(volume)
        return Work("vzrevertimage", str(self._vmid), lambda log: self._run(volume, log))

    def _check(self, target: _Newer | VolumeId | None) -> ContainerConfig:
        """Returns the configuration, if the caller may change the image now."""
        manager, vmid = self._manager, self._vmid
        config, runs = manager.registry.container_config(vmid), manager.running(vmid) is not None
        root = config.disks.get(ROOT)
        back = [target] if isinstance(target, VolumeId) else []
        storages = [volume.storage for volume in (root and root.volume, *back) if volume]
        check_rights(self._ctx, Request(Kind.CHANGE_IMAGE, vmid, config, storages=storages, start=runs))
        drives = {ROOT: str(replace(root, file=str(back[0])))} if root and back else {}
        manager.gate.check(replace(self._operation, drives=drives))
        if runs:  # HA refuses a reboot if it would not start the container again
            manager.gate.take_over(Operation(Kind.REBOOT, vmid, Origin.USER))
        if self._operation.destroys:
            check_protection(config, ConfigChange({}, previous_keys(config)))
        config.check_complete()
        if config.template:
            reason = "it is a template; change the image of a clone"
        elif root is None or owned(vmid, root) is None:
            reason = "its root is no volume of its own; create the container again"
        elif any(map(is_disk_key, (*config.pending.changes, *config.pending.delete))):
            reason = "a change of its mount points is pending; restart it first"
        elif back and back[0] not in volumes_at(config, config.unused.keys()):
            reason = f"'{back[0]}' is no longer among its unused volumes"
        elif back and runs and back[0] not in volumes_at(config, previous_keys(config)):
            reason = (
                f"'{back[0]}' is not its previous root volume; if that is an earlier one, shut the container "
                "down first"
            )
        else:
            return config
        raise GuestError(f"{config.label} can't get another image, because {reason}")

    async def _run(self, target: _Newer | VolumeId, log: TaskLog) -> None:
        manager, vmid, operation = self._manager, self._vmid, self._operation
        outcome = f"has the other image ('pct revert-image {vmid}' undoes that)"
        async with contextlib.AsyncExitStack() as restart, manager.gate.hold(operation):
            config = self._check(target)
            await manager.check_not_elsewhere(vmid)
            old = await self._present_record(config, log)
            if old is None and not config.may_have_image:
                raise GuestError(
                    f"{config.label} can't get another image, because it was not created from an OCI image; "
                    "update its system from inside"
                )
            if isinstance(target, _Newer) and old is not None and old.digest == target.digest:
                log.line(result(f"{config.label} has this image already"))
                return
            pruned = volumes_at(config, previous_keys(config)) if operation.destroys else []
            permit = rules.named(map(Thing.of_volume, pruned))
            async with self._ctx.service(Unfinished).operation(
                vmid, operation.purpose, volumes=pruned, permit=permit, log=log
            ) as record:
                root = await self._next_root(config, target, record, log)
                if runs := manager.running(vmid) is not None:
                    await restart.enter_async_context(
                        self._ctx.service(Restarts).afterwards(vmid, log, outcome)
                    )
                    log.line(f"shutting {config.label} down")
                    await run_to_completion(manager.shut_down_held(operation, log.line))
                async with contextlib.nullcontext() if runs else self._pinned(config):
                    old, new, folders = await self._prepare(config, root, target, log)
                    drives = {ROOT: str(root), **await self._move_data(config, folders, record, log)}
                    prune = bool(pruned) and await self._may_prune(config, old, runs, log)
                made = {*record.note.volumes} - {*map(str, pruned)}
                await self._commit(config, old, new, drives, made, prune, log)
        if not runs:
            log.line(f"{config.label} is stopped; 'pct start {vmid}' starts it")
            return
        if await manager.gate.started_by_others([vmid]):
            await self._wait_for_ha(outcome, log)
        await self._watch(outcome, log)

    async def _watch(self, outcome: str, log: TaskLog) -> None:
        manager, vmid = self._manager, self._vmid
        with contextlib.suppress(TimeoutError):
            await until(lambda: manager.running(vmid) is None, on=[manager.changes], within_s=WATCH_S)
        hint = f"'pct logs {vmid}' shows its output"
        if crashed := manager.crashes.current(vmid):
            raise GuestError(f"CT {vmid} {outcome}, but {crashed.crash.reason}; {hint}").because(
                ErrorCode.IMAGE_FAILED, vmid=vmid
            )
        if manager.running(vmid) is None and manager.registry.owner(vmid) == manager.store.node:
            log.warn(f"CT {vmid} {outcome}, but has ended at once; {hint}")

    async def _may_prune(self, config: ContainerConfig, present: Record, ran: bool, log: TaskLog) -> bool:
        """Returns false, with a warning, if the previous root volume may still be needed."""
        spare, keys = free_key("mp", config.settings), previous_keys(config)
        for key in sorted(keys):
            file = config.unused[key].file
            if not ran:
                reason = f"{config.label} did not run, so that may be the last image that works"
            elif config.unused[key].volume in own_volumes(config.edit({}, keys)):
                reason = "a snapshot needs it"
            else:
                async with self._mounted(config, {spare: f"{file},mp=/previous"}, log) as trees:
                    reason = await _own_data(trees[spare], config, present)
                if not reason:
                    continue
            log.warn(f"{key}: '{file}' is not pruned, because {reason}")
            return False
        return True

    async def _wait_for_ha(self, outcome: str, log: TaskLog) -> None:
        start = Operation(Kind.START, self._vmid, Origin.USER, who=self._operation.who, ends_reboot=True)
        try:
            await power.submit(self._manager, start).run(log)
        except KvorumError as error:
            raise GuestError(f"CT {self._vmid} {outcome}, but did not start: {error}") from error

    def _pinned(self, config: ContainerConfig) -> contextlib.AbstractAsyncContextManager[None]:
        """Only a stopped container needs this. HA moves one that should run through the gate."""
        return Upkeep(self._manager, self._volumes, self._vmid, self._operation.who).pinned(config)

    async def _present_record(self, config: ContainerConfig, log: TaskLog) -> Record | None:
        if (attachment := self._volumes.in_use(self._vmid)) is not None:
            return await image_roots.read_record(_tree(config, attachment.mounted[ROOT]))
        async with self._pinned(config), self._mounted(config, {}, log) as trees:
            return await image_roots.read_record(trees[ROOT])

    async def _next_root(
        self, config: ContainerConfig, target: _Newer | VolumeId, record: VolumeOperation, log: TaskLog
    ) -> Disk:
        root = config.disks[ROOT]
        if isinstance(target, VolumeId):
            return root.with_volume(target, await self._manager.storages.of(target).size(target))
        new = await self._like_root(config, {ROOT: root.options})
        async with self._manager.storages.space.reserve(new.growth(target.size_bytes, ())):
            return Disk.parse((await new.create(record, log.line))[ROOT])

    async def _like_root(
        self, config: ContainerConfig, options: Mapping[str, Mapping[str, str]]
    ) -> NewVolumes:
        """Returns volumes to create, with the root volume's storage, size and format."""
        manager, volume = self._manager, _root_volume(config)
        file = f"{volume.storage}:{Decimal(await manager.storages.of(volume).size(volume)) / (1 << 30):f}"
        settings = {key: str(Disk(file, each)) for key, each in options.items()}
        qcow2 = settings.keys() if volume.name.endswith(".qcow2") else ()
        return NewVolumes(manager.storages, self._volumes, self._vmid, settings, qcow2)

    async def _prepare(
        self, config: ContainerConfig, root: Disk, target: _Newer | VolumeId, log: TaskLog
    ) -> tuple[Record, Record, list[str]]:
        """Fill the next root volume. Returns both images' records, and the data on the present root."""
        spare, storages = free_key("mp", config.settings), self._manager.storages
        async with self._mounted(config, {spare: f"{root.file},mp=/next"}, log) as trees:
            if isinstance(target, _Newer):
                log.line(f"extracting archive '{target.template.archive.name}'")
                needs = (await self._like_root(config, {ROOT: {}})).growth(target.size_bytes, ())
                async with storages.space.reserve(needs) as room:
                    await room.guard(target.template.fill(trees[spare], config, log))
            if (new := await image_roots.read_record(trees[spare])) is None:
                raise GuestError(f"'{root.file}' is not the root volume of an OCI image; choose another")
            old = await image_roots.read_record(trees[ROOT])
            if old is None or not old.digest:
                old = image_record.assumed(_upcoming(config), new)
                await image_roots.write_record(trees[ROOT], old)  # for the way back
            declared = (*old.volumes, *new.volumes)
            folders = await image_roots.data_folders(trees[ROOT], config, declared)
            found = await image_roots.fingerprints(trees[ROOT], config, declared)
            copied = tuple(f"{folder}/" for folder in folders)
            known = [value for path, value in found.items() if f"{path}/".startswith(copied)]
            if isinstance(target, _Newer):
                known += (await image_roots.fingerprints(trees[spare], config, declared)).values()
            async with written.found(trees[ROOT], [*_mount_paths(config), *folders]) as files:
                if isinstance(target, _Newer):
                    known += await self._carry_over(config, files, trees[spare], log)
                elif files.fingerprint and files.fingerprint not in old.expendable:
                    log.warn(
                        "The files outside the mount points are again those from before the update. The "
                        f"present ones stay on '{config.disks[ROOT].file}'; attach that volume as a mount "
                        "point to copy them."
                    )
            # The next root's record counts only after the commit, and so only if the copies exist.
            expendable = tuple(dict.fromkeys((*known, *old.expendable)))[:_MAX_FINGERPRINTS]
            is_implied = may_imply(self._ctx) and config.unprivileged
            new = msgspec.structs.replace(new, expendable=expendable, is_implied=is_implied)
            with contextlib.suppress(GuestError):  # the volume is full; a later update then prunes less
                await image_roots.write_record(trees[spare], new)
        if hidden := _only_copies(found, new):
            log.warn(
                f"A mount point hides files in {hidden}. They stay behind on '{config.disks[ROOT].file}'; "
                "attach that volume as a mount point to copy them."
            )
        return old, new, folders

    async def _carry_over(
        self, config: ContainerConfig, files: written.Written, root: inside.Tree, log: TaskLog
    ) -> list[str]:
        """Copy the program's files to the next root volume. Returns their fingerprint if all have a copy."""
        if files.fingerprint:
            log.line("copying the files that were written to the root volume")
        needs = (await self._like_root(config, {ROOT: {}})).growth(files.size_bytes, ())
        async with self._manager.storages.space.reserve(needs) as room:
            left = await room.guard(files.copy_to(root, log))
        if left:
            log.warn(
                f"The new image replaces changed files, such as {', '.join(map(repr, left))[:400]}. They "
                f"stay behind on '{config.disks[ROOT].file}'."
            )
        return [files.fingerprint] if files.fingerprint and not left else []

    async def _move_data(
        self, config: ContainerConfig, folders: list[str], record: VolumeOperation, log: TaskLog
    ) -> dict[str, str]:
        """Copy each folder to a new volume, which both images then share. Returns the mount points."""
        if not folders:
            return {}
        options, storages = _mount_points(config, folders), self._manager.storages
        drives = await (await self._like_root(config, options)).create(record, log.line)
        async with self._mounted(config, drives, log) as trees:
            for key, folder in zip(options, folders, strict=True):
                log.line(f"{key}: copying the data in {folder} from the root volume")
                size_bytes = await inside.used_bytes(trees[ROOT], folder)
                needs = (await self._like_root(config, {ROOT: {}})).growth(size_bytes, ())
                async with storages.space.reserve(needs) as room:
                    await room.guard(inside.copy(trees[ROOT], trees[key], log, size_bytes, folder))
        return drives

    @contextlib.asynccontextmanager
    async def _mounted(
        self, config: ContainerConfig, more: Mapping[str, str], log: TaskLog
    ) -> AsyncIterator[dict[str, inside.Tree]]:
        """Mount the present root volume and ``more``, each as a tree of its own."""
        config = config.edit(more)
        async with self._volumes.connected(config, [ROOT, *more]) as attachment:
            await attachment.mount(config, log.line)
            yield {key: _tree(config, each) for key, each in attachment.mounted.items()}

    async def _commit(
        self, config: ContainerConfig, old: Record, new: Record, drives: Mapping[str, str], made: set[str],
        prune: bool, log: TaskLog,
    ) -> None:  # fmt: skip
        registry, vmid = self._manager.registry, self._vmid
        before = registry.container_config(vmid)  # a lock has come and gone
        if (before.settings, before.pending) != (config.settings, config.pending):
            raise Conflict(f"another user changed the configuration of {config.label} meanwhile; try again")
        after = image_record.merged(present := _upcoming(before), old, new)
        added = {key: value for key, value in after.settings.items() if value != present.text(key)}
        added |= {line.key: line.value for line in after.raw if line.key in program_lines.KEYS}
        check_added(self._ctx, present, added)
        after = with_root(after, drives, prune=prune)
        await registry.replace(before, after, who=self._operation.who, rewritten=made)
        log.line(result(f"{config.label} has {new.label} in place of {old.label}"))
        for key, value in image_record.overridden(after, new).items():
            if old.digest:
                log.line(f"{key[:80]}: the container keeps its own value")
            else:
                log.warn(f"{key[:80]} stays, because it may be your own; the new image has {value[:200]!r}")
        users = [image_record.values_of(each).get("lxc.init.uid", "0") for each in (before, after)]
        if users[0] != users[1] and len(after.mounts) > 1:
            log.warn(
                f"The program's user changes from {users[0]} to {users[1]}, but its data keeps its owner."
            )
        for key in previous_keys(after):
            log.line(f"{key}: the old root volume stays; 'pct revert-image {vmid}' goes back to it")
        for key in sorted(previous_keys(before) & after.unused.keys() - previous_keys(after)):
            log.line(f"{key}: an earlier root volume stays too; 'pct set {vmid} --delete {key}' destroys it")


async def _own_data(root: inside.Tree, config: ContainerConfig, present: Record) -> str:
    """Returns a clause that says which data only an earlier root volume may have, or ""."""
    if folders := _only_copies(await image_roots.fingerprints(root, config, present.volumes), present):
        return f"it has the only copy of its files in {folders}"
    async with written.found(root, _mount_paths(config)) as files:
        if files.fingerprint and files.fingerprint not in present.expendable:
            return "it has the only copy of some files that were written to it"
        return "" if files.is_complete else "it is unknown which of its files are the image's"


def _mount_paths(config: ContainerConfig) -> list[str]:
    return [mount.path for key, mount in config.mounts.items() if key != ROOT]


def _only_copies(fingerprints: Mapping[str, str], record: Record) -> str:
    """Names the folders whose files are not known to exist elsewhere, or returns ""."""
    paths = sorted(path for path, value in fingerprints.items() if value not in record.expendable)
    return ", ".join(map(repr, paths))[:400]


def _upcoming(config: ContainerConfig) -> ContainerConfig:
    """Returns the settings of the next start."""
    return config.applied().with_raw_variables_in_env()


def _root_volume(config: ContainerConfig) -> VolumeId:
    volume = config.disks[ROOT].volume
    assert volume is not None
    return volume


def _tree(config: ContainerConfig, mounted: Mounted) -> inside.Tree:
    return inside.tree_of(config, {ROOT: replace(mounted, target="/")})


def _mount_points(config: ContainerConfig, folders: list[str]) -> dict[str, dict[str, str]]:
    """Returns the options of a new mount point for each folder. The data stays in backups and replicas."""
    inherited = {key: value for key, value in config.disks[ROOT].options.items() if key != "ro"}
    options: dict[str, dict[str, str]] = {}
    for folder in folders:
        key = free_key("mp", {*config.settings, *options})
        options[key] = {"mp": folder, **inherited}
        with contextlib.suppress(ValueError):
            text = config.schema.normalize(key, str(replace(config.disks[ROOT], options=options[key])))
            if Mount.parse(key, text).path == folder:
                continue
        raise GuestError(f"the data in {folder[:200]!r} can't get the mount point {key}; move it away first")
    return options
