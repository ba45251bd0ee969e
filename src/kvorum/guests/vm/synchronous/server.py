"""Serves a replica's volumes to the guest's QEMU on another node, for one session.

The server is a qemu-storage-daemon. It outlives pvedaemon, so that a restart of pvedaemon stalls no guest.
Its folder has all that a restarted pvedaemon needs to attach to it.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import shutil
import socket
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path

import msgspec

from kvorum.core import durable, transfer_ports
from kvorum.core.guest_errors import GuestError, QmpLost
from kvorum.core.keep.permit import Permit
from kvorum.guests.qemu import fua, secret
from kvorum.guests.qemu.arguments import AWAIT_DAEMON
from kvorum.guests.qemu.host_resources import HostResources, PlainHostResources
from kvorum.guests.qemu.process import Process, start_time
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.qemu.sync_nodes import Endpoint, export_name
from kvorum.guests.vm.synchronous.overlays import OVERLAY, VIEW, OverlayGraph, overlay_node, view_node
from kvorum.storage import Source
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.images.direct_io import supports_guest_direct_io
from kvorum.storage.images.protocol import has_file

READY_S = 30.0
_RECORD, _MONITOR, _LOG, _KEYS = "server.json", "qmp", "log", "tls"


class _Record(msgspec.Struct, frozen=True, kw_only=True):
    pid: int
    started: int
    endpoint: Endpoint
    qcow2: frozenset[str]
    overlays: storage_daemon.Nodes = {}
    """The options of each image's overlay. A very old session has none."""


class ReplicaServer:
    """The storage daemon of one replica. The caller keeps the volumes open for as long as it runs."""

    def __init__(self, folder: Path, record: _Record, process: Process) -> None:
        self.endpoint = record.endpoint
        self.keys = record.qcow2
        """The disks with qcow2 images."""
        self.has_overlays = record.overlays.keys() == record.qcow2
        self.process = process
        self._folder = folder
        self._record = record
        self._monitor: Monitor | None = None

    @classmethod
    async def start(
        cls,
        folder: Path,
        address: str,
        images: Mapping[str, Source],
        resources: HostResources,
        *,
        secure: bool = True,
        key: str = "",
        inactive: Collection[str] = (),
        overlays: Mapping[str, Path] | None = None,
    ) -> ReplicaServer:
        """Serve ``images``, by disk key, under a new session id. Raises ``KvorumError``.

        ``folder`` is for this replica alone, and must vanish with a reboot. An earlier server in it is ended.
        Without a ``key`` for TLS, a new one is made. The ``inactive`` images are as after ``set_active``.
        ``overlays`` has an existing file for each qcow2 image, which ``graph`` needs.
        """
        if (earlier := cls.attach(folder)) is not None:
            await earlier.stop()
        with contextlib.ExitStack() as stack:
            try:
                listener, control = await durable.in_thread(_listen, stack, folder, address)
            except OSError as error:
                raise GuestError(f"the replica can't be served at {address}: {error}") from error
            endpoint = Endpoint(
                address=address, port=listener.getsockname()[1], session=secrets.token_hex(8),
                key=(key or secret.new_key()) if secure else "", disks=tuple(images),
            )  # fmt: skip
            fds = (listener.fileno(), control.fileno())
            nodes, later, objects = await durable.in_thread(
                _prepare, folder, endpoint, images, inactive, overlays or {}
            )
            visible = {**nodes, **{OVERLAY + disk: node for disk, node in later.items()}}
            arguments = await storage_daemon.command(visible, objects)
            arguments += _arguments(endpoint, nodes, objects, *fds)
            process = await Process.start(arguments, fds, folder / _LOG, None)
        record = _Record(
            pid=process.pid, started=start_time(process.pid), endpoint=endpoint, overlays=later,
            qcow2=frozenset(disk for disk, image in images.items() if image.format == "qcow2"),
        )  # fmt: skip
        server = cls(folder, record, process)
        try:
            # Without this file, the process is still in pvedaemon's service, whose next start ends it.
            (folder / _RECORD).write_bytes(msgspec.json.encode(record))
            await server._wait_until_ready()
            for disk in images:
                await fua.finish(await server._connected(), nodes[disk])
            await resources.keep_beyond_daemon(process.pid, "replica")
        except BaseException:
            await asyncio.shield(server.stop())
            raise
        return server

    @classmethod
    def attach(cls, folder: Path) -> ReplicaServer | None:
        """Returns the server that an earlier pvedaemon has started in ``folder``, if it still runs."""
        try:
            record = msgspec.json.decode((folder / _RECORD).read_bytes(), type=_Record)
        except (OSError, msgspec.MsgspecError):
            return None
        process = Process.attach(record.pid, record.started, folder / _LOG)
        return None if process is None else cls(folder, record, process)

    @property
    def is_alive(self) -> bool:
        """Whether the storage daemon still runs."""
        return not self.process.ended.is_set()

    async def graph(self) -> OverlayGraph:
        """Returns the block graph of the qcow2 images. Raises ``QmpError``."""
        return OverlayGraph(await self._connected(), self._record.overlays)

    async def delete_snapshot(self, volumes: Mapping[str, str], name: str, permit: Permit) -> None:
        """Delete a snapshot of some volumes, by key. All requests wait meanwhile. Raises ``QmpError``."""
        await self._execute(storage_daemon.delete_snapshot(volumes, name, permit))

    async def set_active(self, active: bool) -> None:
        """Take or give up the images. Raises ``QmpError``.

        An inactive image fails every write and flush, and another process may change it.
        """
        await self._execute(
            ("blockdev-set-active", {"node-name": key, "active": active}) for key in self.endpoint.disks
        )

    async def flush(self, images: Iterable[Source]) -> None:
        """Write the raw images' data to disk, before a storage's snapshot. Raises ``GuestError``."""
        for path in (each.path for each in images if each.format == "raw" and has_file(each.path)):
            try:
                await asyncio.to_thread(durable.sync_file, path)
            except OSError as error:
                raise GuestError(f"'{path}' can't be written to disk: {error.strerror}") from error

    async def stop(self) -> None:
        """End the session. Afterwards, the guest completes no write until it is released.

        Raises ``GuestError`` if the process does not end. It may then still write to the volumes.
        """
        if not await self.process.kill():
            raise GuestError(
                f"the replica's storage daemon (pid {self.process.pid}) did not end: "
                f"{self.process.why_still_alive()}"
            )
        await self.detach()
        shutil.rmtree(self._folder, ignore_errors=True)

    async def detach(self) -> None:
        """Stop watching the storage daemon, which goes on serving."""
        if self._monitor is not None:
            await self._monitor.close()
        self.process.detach()

    async def _wait_until_ready(self) -> None:
        try:
            await self._execute([("query-block-exports", {})])
        except QmpLost as error:
            await self.process.wait(3.0)
            reason = self.process.last_output().removeprefix(f"{storage_daemon.PROGRAM}: ") or error
            raise GuestError(f"the replica can't be served: {reason}") from error

    async def _connected(self) -> Monitor:
        if self._monitor is None or self._monitor.closed.is_set():
            path = str(self._folder / _MONITOR)
            self._monitor = await Monitor.connect("the replica's storage daemon", path, READY_S)
        return self._monitor

    async def _execute(self, commands: Iterable[storage_daemon.Command]) -> None:
        monitor = await self._connected()
        for command, arguments in commands:
            await monitor.execute(command, arguments, deadline_s=storage_daemon.SNAPSHOT_S)


def _arguments(
    endpoint: Endpoint, nodes: storage_daemon.Nodes, objects: Iterable[str], listener: int, control: int
) -> list[str]:
    """Returns the storage daemon's arguments. Each disk has a second export, for the join's copy."""
    exports = []
    for key in endpoint.disks:
        for seed in (False, True):
            name, through = export_name(endpoint.session, key, seed=seed), "on" if seed else "off"
            options = f"writable=on,allow-inactive=on,writethrough={through}"
            exports.append(f"id=e{name},name={name},node-name={key},{options}")
    credentials, monitor = "tls" if endpoint.key else "", f"fd={control},{AWAIT_DAEMON}"
    opened = {name: fua.opening(node) for name, node in nodes.items()}
    return storage_daemon.arguments(listener, opened, exports, objects, credentials, monitor)


# Blocking functions, for threads


def _listen(stack: contextlib.ExitStack, folder: Path, address: str) -> tuple[socket.socket, socket.socket]:
    """Returns the listening sockets for NBD and for QMP."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True, mode=0o700)
    listener = stack.enter_context(transfer_ports.listen(address))
    control = stack.enter_context(socket.socket(socket.AF_UNIX))
    control.bind(str(folder / _MONITOR))
    control.listen()
    return listener, control


def _prepare(
    folder: Path, endpoint: Endpoint, images: Mapping[str, Source], inactive: Collection[str],
    overlays: Mapping[str, Path],
) -> tuple[storage_daemon.Nodes, storage_daemon.Nodes, list[str]]:  # fmt: skip
    """Returns the storage daemon's block nodes, overlays and objects, and writes the TLS key."""
    objects, nodes, later = [], {}, {}
    if endpoint.key:
        secret.write(folder / _KEYS, PlainHostResources(), 0, endpoint.key)
        objects.append(secret.option(folder / _KEYS, "server"))
    for key, image in images.items():
        direct = has_file(image.path) and image.path.exists()
        direct = direct and supports_guest_direct_io(image.path, image.format)
        node = storage_daemon.node(image, read_only=False, direct=direct, active=key not in inactive)
        file = {**node["file"], "node-name": f"image-{key}"}
        nodes[key] = {**node, "node-name": key, "file": file, "detect-zeroes": "unmap"}
        if key in overlays:
            nodes[VIEW + key] = view_node(image, direct=direct)
            later[key] = overlay_node(overlays[key], direct=direct)
    return nodes, later, objects
