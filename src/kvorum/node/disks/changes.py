"""Wipes disks, and makes directories, volume groups, thin pools and ZFS pools from empty ones.

The caller checks the disks with ``guard`` first.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import uuid
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.intents import IntentLog
from kvorum.core.recovery import DaemonLog, Log, Pending
from kvorum.core.task_lines import output
from kvorum.node.disks import inventory, mount_units, zpool
from kvorum.node.disks.tools import CHANGE_S, DiskError, Missing, Tools
from kvorum.storage.kinds.lvm import locator
from kvorum.storage.kinds.lvm.commands import NEW_GROUP, completed
from kvorum.storage.kinds.lvm.remedies import POOL_METADATA_MAX
from kvorum.store import Store

MIB = 1 << 20
_METADATA_MIN = 64 * MIB


class Change(msgspec.Struct):
    """A change that is under way."""

    text: str


def thin_sizes(free: int) -> tuple[int, int]:
    """Returns the bytes of a thin pool's data and metadata, in a volume group with ``free`` bytes.

    LVM keeps a spare as large as the metadata. The same space again stays free, for a repair or for growth.
    """
    extent = 4 * MIB
    metadata = min(max(free // 100, _METADATA_MIN), POOL_METADATA_MAX) // extent * extent
    data = (free - 3 * metadata) // extent * extent
    if data < metadata:
        raise DiskError(f"{free // MIB} MiB are too little for a thin pool; choose a larger disk")
    return data, metadata


def lvm(*arguments: str) -> list[str]:
    """Returns the command line for one of LVM's commands."""
    return ["lvm", *completed(arguments, archive=True)]


class Changes:
    """Changes this node's disks. ``lock`` keeps a check and its change together."""

    def __init__(self, tools: Tools, folder: Path) -> None:
        self.tools, self.lock = tools, asyncio.Lock()
        self._intents = IntentLog(folder, Change)
        self.finisher = self._intents.finisher("disks", self._report, lambda change: Pending(change.text))

    async def _report(self, change: Change) -> None:
        """After a crash, nothing is wiped unasked, because the disks may have new names or new data."""
        DaemonLog().warn(change.text)

    @asynccontextmanager
    async def _making(self, what: str, devices: Sequence[str], log: Log) -> AsyncIterator[list[list[str]]]:
        """Yields a list for the commands that undo the steps. After a failure, the disks are empty again."""
        remedy = "remove it if it exists, wipe the disks and try again"
        text = f"{what} on {', '.join(devices)} was not completed; {remedy}"
        undo: list[list[str]] = []
        with self._intents.operation() as intent:
            await durable.in_thread(intent.write, Change(text))
            try:
                for device in devices:
                    await self.wipe(device, log)  # removes an empty GPT, which LVM refuses
                yield undo
            except BaseException:
                try:
                    for command in reversed(undo):
                        await self.run(log, *command)
                    for device in devices:
                        await self.wipe(device, log)
                except DiskError as error:
                    log.warn(f"{text} ({error})")
                raise
            finally:
                await durable.in_thread(intent.remove)

    async def run(self, log: Log, *command: str, stdin: str = "") -> None:
        """Run a command, and write it and its output to the log."""
        log.line(output(f"# {' '.join(command)}"))
        for line in (await self.tools.run(*command, deadline_s=CHANGE_S, stdin=stdin)).splitlines():
            log.line(output(line))

    async def _settle(self, device: str) -> None:
        with suppress(DiskError):  # without udev, there is nothing to wait for
            await self.tools.run("udevadm", "trigger", "--settle", device)

    async def wipe(self, device: str, log: Log) -> None:
        """Remove all signatures from a disk and its partitions. The data is not overwritten."""
        for folder in inventory.members(device):
            # A partition may hold a partition table, which needs --force. Without that option, wipefs refuses
            # a disk that is in use, and makes the kernel forget the disk's partitions.
            force = ["--force"] if (folder / "partition").exists() else []
            await self.run(log, "wipefs", "--all", *force, f"/dev/{folder.name}")
        await self._settle(device)

    async def init_gpt(self, device: str, disk_id: str | None, log: Log) -> None:
        """Write an empty GPT."""
        script = "label: gpt\n" + (f"label-id: {disk_id}\n" if disk_id else "")
        await self.run(log, "sfdisk", "--quiet", device, stdin=script)
        await self._settle(device)

    async def make_directory(self, name: str, device: str, filesystem: str, log: Log) -> None:
        """Make a file system on the whole device, and mount it now and at every boot."""
        unit, identifier = mount_units.unit_name(name), str(uuid.uuid4())
        options = (
            ("-q", "-m", "0", "-U", identifier) if filesystem == "ext4" else ("-m", f"uuid={identifier}")
        )
        async with self._making(f"the directory '{name}'", [device], log) as undo:
            await self.run(log, f"mkfs.{filesystem}", *options, device)
            await self._settle(device)
            text = mount_units.render(name, identifier, filesystem)
            await durable.in_thread(durable.write, mount_units.UNITS / unit, text.encode(), 0o644)
            undo.append(["rm", "--", str(mount_units.UNITS / unit)])
            await self.run(log, "systemctl", "enable", unit)
            undo.append(["systemctl", "disable", "--now", unit])
            await self.run(log, "systemctl", "start", unit)

    async def make_group(self, name: str, device: str, log: Log, *, thin: bool) -> None:
        """Make a volume group. With ``thin``, fill it with a thin pool of the same name."""
        async with self._making(f"the volume group '{name}'", [device], log) as undo:
            await self.run(log, *lvm(*NEW_GROUP, name, device))
            undo.append(lvm("vgremove", "--force", name))
            if thin:
                (group,) = [
                    row for row in await self.report("vg", "vg_name,vg_free") if row["vg_name"] == name
                ]
                await self.make_thin_pool(name, name, int(group["vg_free"]), log)
            await self._settle(device)

    async def make_thin_pool(self, group: str, name: str, free: int, log: Log) -> None:
        """Make a thin pool in ``free`` bytes of a volume group.

        A stopped task waits for LVM, which would otherwise leave the pool's parts in the group.
        """
        data, metadata = thin_sizes(free)
        sizes = ("--size", f"{data}b", "--poolmetadatasize", f"{metadata}b")
        pool = ("--type", "thin-pool", "--zero", "y", "--name", name)
        creation = asyncio.create_task(self.run(log, *lvm("lvcreate", "--yes", *pool, *sizes, group)))
        try:
            await asyncio.shield(creation)
        finally:
            await asyncio.wait([creation])
        if shutil.which("thin_check") is None:
            log.warn("LVM may not activate the pool after a reboot; install thin-provisioning-tools")

    async def make_pool(
        self,
        name: str,
        level: str,
        draid: str,
        devices: Sequence[str],
        ashift: int,
        compression: str,
        log: Log,
    ) -> None:
        """Make a ZFS pool. It names its disks by id, so that it finds them after their order has changed."""
        names = [await asyncio.to_thread(_stable_name, device) for device in devices]
        vdevs = zpool.layout(level, names, draid)
        async with self._making(f"the ZFS pool '{name}'", devices, log):
            options = ("-o", f"ashift={ashift}", "-O", f"compression={compression}")
            await self.run(log, "zpool", "create", *options, name, *vdevs)
            for device in devices:
                await self._settle(device)

    async def without_guests(self, store: Store) -> tuple[str, ...]:
        """Returns the options that hide guests' own volume groups from one of LVM's commands."""
        try:
            return await locator.own_options(self._lvm, store)
        except Missing:
            return ()

    async def report(self, kind: str, columns: str, *options: str) -> list[dict[str, str]]:
        """Returns LVM's rows of one kind (``pv``, ``vg`` or ``lv``). A node without LVM has none."""
        try:
            return await locator.read_rows(self._lvm, kind, columns, *options)
        except Missing:
            return []

    async def _lvm(self, *arguments: str) -> str:
        return await self.tools.run(*lvm(*arguments))


def _stable_name(device: str) -> str:
    links = sorted(Path("/dev/disk/by-id").glob("*"))
    return next((str(link) for link in links if os.path.realpath(link) == device), device)
