"""Runs the QEMU that serves a container's volumes. It has no machine, only block nodes and NBD exports.

Each volume has the block nodes that a VM's disk has, such as ``drive-rootfs``. Above them is a filter, such
as ``top-rootfs``, which takes the place of the VM's device: the export stays on it, while ``blockdev-reopen``
can give it another child. Snapshots, mirror jobs and ``block_resize`` must name that top node.
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import AsyncIterator, Callable, Mapping
from pathlib import Path

from kvorum.core.guest_errors import GuestError, QmpLost, StartFailed
from kvorum.guests.model.config import Disk
from kvorum.guests.qemu import descriptors, dirty_bitmaps, nbd_server
from kvorum.guests.qemu.arguments import AWAIT_DAEMON, SANDBOX
from kvorum.guests.qemu.disk_host import Command
from kvorum.guests.qemu.disks import Drive, node_name
from kvorum.guests.qemu.heartbeat import NoMonitor
from kvorum.guests.qemu.process import Identity, Process
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.storage.blocks.block_set import BlockSet

PROCESS_NAME = "ct-volumes"
"""The name in /proc/PID/comm. A guest's process that is called ``qemu-system`` would count as a VM."""
ENTRANCE = "nbd-v"
"""The name of the socket at which the devices and the relay connect."""
_READY_DEADLINE_S = 30.0
_GROW_DEADLINE_S = 120.0
Served = Callable[[], Mapping[str, str]]
"""Returns the served volumes by key."""


def top_node(key: str) -> str:
    """Returns the name of the block node that a volume's export uses."""
    return f"top-{key}"


def _top(key: str, child: str) -> dict[str, object]:
    options = {"driver": "throttle", "throttle-group": f"limits-{key}", "discard": "unmap"}
    return {**options, "node-name": top_node(key), "file": child}


def disk_of(volume: str) -> Disk:
    """Returns the drive settings of every served volume: direct I/O, with trims.

    QEMU opens a read-only volume for writing too, because ext4 must be able to replay its journal.
    """
    return Disk(volume, {"discard": "on"})


class Server:
    """One container's QEMU, and once it is connected a ``DiskHost``. The methods raise ``GuestError``."""

    keeps_server = True

    def __init__(self, vmid: int, process: Process, files: RunFiles, served: Served) -> None:
        self.version = ""
        self._served = served
        self._connecting = asyncio.Lock()
        self._entering = asyncio.Lock()
        self.vmid = vmid
        self.process = process
        self.monitor: Monitor = NoMonitor(f"CT {vmid}")
        self.files = files

    @classmethod
    def spawn(
        cls, vmid: int, binary: str, identity: Identity | None, files: RunFiles, served: Served
    ) -> Server:
        """Start the process. Call ``listen`` next."""
        with files.listen(vmid, ["qmp"])["qmp"] as control:
            arguments = [
                binary, "-name", f"CT {vmid},process={PROCESS_NAME}", "-machine", "none", "-no-user-config",
                "-nodefaults", "-display", "none", "-sandbox", SANDBOX,
                "-chardev", f"socket,id=qmp,fd={control.fileno()},{AWAIT_DAEMON}",
                "-mon", "chardev=qmp,mode=control",
            ]  # fmt: skip
            log = files.path(vmid, "log")
            return cls(
                vmid, Process.start_below_kernel(arguments, [control.fileno()], log, identity), files, served
            )

    @contextlib.asynccontextmanager
    async def entrance(self) -> AsyncIterator[Path]:
        """Yields the socket for connecting a device. Each export is named after its volume's key."""
        async with self._entering, nbd_server.entrance(self, self.files, ENTRANCE) as address:
            yield address

    async def connect(self) -> None:
        """Connect to QEMU's monitor, unless the connection exists."""
        async with self._connecting:
            if isinstance(self.monitor, NoMonitor) or self.monitor.closed.is_set():
                address = str(self.files.path(self.vmid, "qmp"))
                self.monitor = await Monitor.connect(f"CT {self.vmid}", address, _READY_DEADLINE_S)
                version = (await self.monitor.execute("query-version"))["qemu"]
                self.version = "{major}.{minor}.{micro}".format_map(version)

    @property
    def drives(self) -> Mapping[str, str]:
        """The served volumes by key."""
        return self._served()

    async def used_nodes(self) -> list[str]:
        """Returns the child of each top node. Only the statistics name it, and call it the parent."""
        nodes = await self.monitor.execute("query-blockstats", {"query-nodes": True})
        tops = (node for node in nodes if node.get("node-name", "").startswith(top_node("")))
        return [str(node["parent"]["node-name"]) for node in tops]

    def using(self, key: str, node: str) -> Command:
        """Returns the command that gives a volume's top node another child."""
        return "blockdev-reopen", {"options": [_top(key, node)]}

    async def root_node(self, key: str) -> str:
        """Returns a volume's top node."""
        return top_node(key)

    async def keep_bitmaps(self) -> None:
        """This QEMU always outlives its container."""

    async def last_bitmaps(self) -> dict[str, BlockSet]:
        """Returns the ``PERIOD`` bitmaps of the disconnected volumes, or none after an error."""
        with contextlib.suppress(GuestError):
            await self.connect()
            return await dirty_bitmaps.read_periods(self.monitor)
        return {}

    async def listen(self) -> None:
        """Wait for a new QEMU, and start its NBD server."""
        try:
            await self.connect()
        except QmpLost as error:
            await self.process.wait(3.0)
            raise StartFailed(f"QEMU did not start: {self.process.last_output() or error}") from error
        await nbd_server.listen(self.monitor, self.vmid, self.files)

    async def add(self, key: str, disk: Disk, drive: Drive) -> None:
        """Open a volume, with its lock on a file server, and export it."""
        await descriptors.add_node(self.monitor, self.vmid, key, disk, drive)
        await self.monitor.execute("object-add", {"qom-type": "throttle-group", "id": f"limits-{key}"})
        await self.monitor.execute("blockdev-add", _top(key, node_name(key)))
        await self.export(key)

    async def export(self, key: str) -> None:
        """Export a volume, unless it is exported."""
        if all(each["id"] != key for each in await self.monitor.execute("query-block-exports")):
            export = {"type": "nbd", "id": key, "name": key, "node-name": top_node(key), "writable": True}
            await self.monitor.execute("block-export-add", export)

    async def disconnect_clients(self) -> None:
        """Delete the volumes' exports, and wait until QEMU has completed their requests."""
        await nbd_server.end_exports(self.monitor, [*self.drives])

    async def grow(self, key: str, size_bytes: int) -> None:
        """Enlarge a volume. QEMU refuses that for an exported one, so the caller must ``export`` it again."""
        await nbd_server.end_exports(self.monitor, [key])
        arguments = {"node-name": top_node(key), "size": size_bytes}
        await self.monitor.execute("block_resize", arguments, deadline_s=_GROW_DEADLINE_S)

    async def end(self, patience_s: float) -> None:
        """Let QEMU close its volumes and end. After ``patience_s``, kill it."""
        self.process.signal(signal.SIGTERM)
        if not await self.process.wait(patience_s):
            self.process.signal(signal.SIGKILL)
            if not await self.process.wait(5.0):
                raise GuestError(f"its QEMU does not end: {self.process.why_still_alive()}")
        await self.detach()

    async def detach(self) -> None:
        """Let go of the process, which may continue to run."""
        self.process.detach()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(5.0):
                await self.monitor.close()
