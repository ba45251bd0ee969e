"""Resizes, mounts, checks, trims and measures the volumes of a container that exists."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Collection
from pathlib import Path
from typing import TypedDict

from kvorum.core.errors import ParameterError
from kvorum.core.guest_errors import GuestError, WritesLost
from kvorum.core.ids import VolumeId
from kvorum.core.task_lines import result
from kvorum.guests.container.start_checks import check_is_disk
from kvorum.guests.container.volumes import ContainerVolumes, ext4, programs
from kvorum.guests.container.volumes.attachment import Attachment
from kvorum.guests.container.volumes.model import Purpose, Way
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config.devices import render_size
from kvorum.guests.model.config.drives import grown_size
from kvorum.guests.model.config.references import replaced
from kvorum.guests.model.container_config import ROOT, ContainerConfig
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import MOUNTED
from kvorum.guests.model.running import LogLine
from kvorum.storage.roles.disks import GuestDisks


class Usage(TypedDict):
    """The space of one volume, in bytes."""

    key: str
    volume: str
    path: str
    size: int
    used: int
    avail: int


class Upkeep:
    """The operations on one container's volumes. Each passes the gate, and raises ``KvorumError``."""

    def __init__(self, manager: GuestManager, volumes: ContainerVolumes, vmid: int, who: str) -> None:
        self._manager = manager
        self._registry = manager.registry
        self._volumes = volumes
        self._vmid = vmid
        self._who = who

    def check(self, kind: Kind = Kind.FILE_SYSTEMS) -> ContainerConfig:
        """Returns the configuration, if the gate would admit the operation now."""
        config = self._registry.container_config(self._vmid)
        self._manager.gate.check(Operation(kind, self._vmid, Origin.USER))
        return config

    # Resizing

    async def check_growth(self, key: str, size: str, digest: str | None) -> tuple[int, int]:
        """Returns the present and the wanted size of a volume, if it can grow. Changes nothing."""
        config = self.check(Kind.RESIZE)
        self._registry.check_digest(self._vmid, digest)
        volume = self._volume(config, key, "disk")
        old_bytes = await self._manager.storages.of(volume).size(volume)
        new_bytes = grown_size(key, old_bytes, size)
        if self._manager.running(self._vmid) is not None:
            self._check_can_grow_running(key, volume)
        return old_bytes, new_bytes

    def _check_can_grow_running(self, key: str, volume: VolumeId) -> None:
        attachment = self._volumes.attachment(self._vmid)
        entry = attachment.entries.get(key) if attachment else None
        if entry is None or entry.volume != str(volume):
            reason = f"it was started without '{volume}'"
        elif entry.read_only:
            reason = "the volume is mounted read-only"
        elif entry.way is Way.FUSE:
            reason = "this node's kernel has no NBD driver"
        elif not ext4.can_grow_mounted():
            reason = "this node lacks the capability CAP_SYS_RESOURCE"
        else:
            return
        raise GuestError(
            f"CT {self._vmid}: {key} can't grow while the container runs, because {reason}; stop it first"
        )

    async def grow(self, key: str, size: str, digest: str | None, log_line: LogLine) -> None:
        """Enlarge a volume and its file system. With the present size, only the file system grows."""
        async with self._holding(Kind.RESIZE) as config:
            old_bytes, new_bytes = await self.check_growth(key, size, digest)
            kind = self._manager.storages.of(volume := self._volume(config, key, "disk"))
            running = self._running()
            if running is not None:
                async with running.lock:
                    await running.grow(key, old_bytes, new_bytes)
            elif new_bytes > old_bytes:
                await GuestDisks.of(kind).grow(volume, new_bytes)
            new_bytes = await kind.size(volume)  # a device grows in whole extents
            await self._registry.replace(config, replaced(config, volume, volume, new_bytes), who=self._who)
            log_line(result(f"{key}: '{volume}' now has {render_size(new_bytes)}"))
            try:
                if running is not None:
                    await ext4.grow(running.entries[key].device, is_mounted=True)
                else:
                    await self._grow_stopped(config, key, log_line)
            except GuestError as error:
                raise GuestError(
                    f"CT {self._vmid}: {key} has grown, but its file system has not: {error}; to try again, "
                    f"run: pct resize {self._vmid} {key} +0"
                ) from error

    async def _grow_stopped(self, config: ContainerConfig, key: str, log_line: LogLine) -> None:
        async with self._connected(config, [key]) as attachment:
            is_mounted = ext4.can_grow_mounted()
            await (attachment.mount(config, log_line) if is_mounted else attachment.prepare(key, log_line))
            await ext4.grow(attachment.entries[key].device, is_mounted=is_mounted)

    # Mounting

    async def mount(self, link: Path | None, log_line: LogLine) -> Path:
        """Mount a stopped container's volumes, lock it, and return its root. ``link`` also leads there."""
        async with self._holding() as config:
            await self._check_stopped()
            await self._lock()
            try:
                tree = await self._volumes.mount(config, log_line)
            except BaseException:
                await asyncio.shield(self._unlock())
                raise
        return await asyncio.to_thread(_linked, link, tree.root) if link else tree.root

    def check_unmount(self) -> None:
        """Check what ``unmount`` can check before its task. A mounted container needs no configuration."""
        if self._volumes.attachment(self._vmid) is None:
            self.check(Kind.CLEAN_UP)

    async def unmount(self, link: Path | None) -> None:
        """Undo ``mount``. After the node's reboot, only the lock is left."""
        self.check_unmount()
        async with self._manager.gate.hold(Operation(Kind.CLEAN_UP, self._vmid, Origin.USER, "unmount")):
            try:
                await self._volumes.unmount(self._vmid)
            except WritesLost:
                await self._forget_mount(link)
                raise
            await self._forget_mount(link)

    async def _forget_mount(self, link: Path | None) -> None:
        if link:
            await asyncio.to_thread(_unlink, link)
        await self._unlock()

    async def _lock(self) -> None:
        await self._registry.edit(self._vmid, {"lock": MOUNTED}, frozenset(), who=self._who)

    async def _unlock(self) -> None:
        if self._registry.lock(self._vmid) == MOUNTED:
            await self._registry.edit(self._vmid, {}, frozenset({"lock"}), who=self._who)

    # File systems

    def check_fsck(self, key: str) -> None:
        """Check what ``fsck`` can check before its task."""
        self._volume(self.check(), key, "device")
        self._check_not_running()

    async def fsck(self, key: str, log_line: LogLine, *, force: bool) -> None:
        """Check and repair one volume of a stopped container."""
        async with self._holding() as config:
            volume = self._volume(config, key, "device")
            await self._check_stopped()
            async with self._connected(config, [key]) as attachment:
                with attachment.explaining(key, str(volume)):
                    report = await ext4.check(attachment.entries[key].device, force=force)
        for line in report.splitlines():
            log_line(line)

    async def trim(self, log_line: LogLine, *, only_root: bool) -> None:
        """Give the unused blocks of the volumes back to their storages."""
        async with self._holding() as config, self._mounted(config, log_line) as attachment:
            for key, mounted in attachment.mounted.items():
                if not mounted.read_only and (key == ROOT or not only_root):
                    with attachment.explaining(key, str(mounted.volume)):
                        # ext4 frees a deleted file's blocks only when its journal is committed.
                        await programs.run("sync", "--file-system", str(mounted.path))
                        report = await programs.run("fstrim", "--verbose", str(mounted.path))
                    log_line(f"{key}:{report.partition(':')[2]}")

    async def usage(self) -> list[Usage]:
        """Returns the space of each volume. A stopped container's volumes are mounted for that."""
        self._registry.container_config(self._vmid)
        attachment = self._volumes.attachment(self._vmid)
        if attachment is not None and attachment.record.purpose is Purpose.ADMIN:
            return self._usage(attachment)
        if (running := self._running()) is not None:
            return self._usage(running)
        async with self._holding() as config, self._mounted(config, lambda line: None) as attachment:
            return self._usage(attachment)

    def _usage(self, attachment: Attachment) -> list[Usage]:
        return [
            Usage(
                key=key, volume=entry.volume, path=entry.target, size=found.f_blocks * found.f_frsize,
                used=(found.f_blocks - found.f_bfree) * found.f_frsize, avail=found.f_bavail * found.f_frsize,
            )
            for key, entry in attachment.entries.items()
            if (found := self._volumes.space(self._vmid, key)) is not None
        ]  # fmt: skip

    # Helpers

    @contextlib.asynccontextmanager
    async def _holding(self, kind: Kind = Kind.FILE_SYSTEMS) -> AsyncIterator[ContainerConfig]:
        self._registry.container_config(self._vmid)  # names the command for a VM
        async with self._manager.gate.hold(Operation(kind, self._vmid, Origin.USER)):
            yield self._registry.container_config(self._vmid)

    @contextlib.asynccontextmanager
    async def _mounted(self, config: ContainerConfig, log_line: LogLine) -> AsyncIterator[Attachment]:
        if (running := self._running()) is not None:
            yield running
            return
        await self._check_stopped()
        async with self._connected(config) as attachment:
            await attachment.mount(config, log_line)
            yield attachment

    @contextlib.asynccontextmanager
    async def _connected(
        self, config: ContainerConfig, keys: Collection[str] = ()
    ) -> AsyncIterator[Attachment]:
        async with self.pinned(config), self._volumes.connected(config, keys) as attachment:
            yield attachment

    @contextlib.asynccontextmanager
    async def pinned(self, config: ContainerConfig) -> AsyncIterator[None]:
        """Lock a stopped container that has shared volumes, so that HA does not move it."""
        volumes = (mount.volume for mount in config.mounts.values() if mount.volume is not None)
        if any(self._manager.storages.of(volume).entry.shared for volume in volumes):
            await self._lock()
        try:
            yield
        finally:
            await asyncio.shield(self._unlock())

    def _running(self) -> Attachment | None:
        return None if self._manager.running(self._vmid) is None else self._volumes.attachment(self._vmid)

    def _check_not_running(self) -> None:
        if self._manager.running(self._vmid) is not None:
            raise GuestError(f"CT {self._vmid} is running; run 'pct shutdown {self._vmid}' first")

    async def _check_stopped(self) -> None:
        self._check_not_running()
        await self._manager.check_not_elsewhere(self._vmid)

    def _volume(self, config: ContainerConfig, key: str, parameter: str) -> VolumeId:
        volumes = {mount.key: mount.volume for mount in config.mounts.values() if mount.volume is not None}
        if key not in volumes:
            known = ", ".join(volumes) or "none"
            raise ParameterError({parameter: f"'{key}' is not a volume of CT {self._vmid}; it has {known}"})
        if config.template:
            raise GuestError(f"CT {self._vmid} is a template, whose volumes can't be changed")
        check_is_disk(self._vmid, key, volumes[key])
        return volumes[key]


def _linked(link: Path, root: Path) -> Path:
    """Make a link to the tree, and return it. Returns the tree if something else has the link's name."""
    try:
        _unlink(link)
        link.parent.mkdir(parents=True, exist_ok=True)
        link.symlink_to(root)
    except OSError:
        return root
    return link


def _unlink(link: Path) -> None:
    with contextlib.suppress(OSError):
        if link.is_symlink():
            link.unlink()
            link.parent.rmdir()
