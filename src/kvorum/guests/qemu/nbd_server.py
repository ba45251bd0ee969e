"""Runs the NBD server in a guest's QEMU. QEMU has only one, which all its users share.

Only this module knows the server's socket. Clients come through an entrance, so that none can hang QEMU::

    await ensure(guest, files)
    await guest.monitor.execute("block-export-add", export(id, node, name))
    async with entrance(guest, files, "nbd-x") as path: ...

QEMU *drains* its disks for many commands: it holds new requests, and waits for the others. Its main loop and
the guest stand still meanwhile. A client can keep a drain from ending in two ways:

1. It joins an export during the drain. QEMU then waits until that client leaves, because it marks only the
   clients that it finds at the start (``nbd_drained_begin`` in nbd/server.c). So the entrance does each
   client's handshake, and then asks QEMU's monitor, which is silent during a drain. Without an answer, the
   entrance disconnects, waits for the drain's end, and repeats the handshake. The client sees a late reply.
2. It doesn't read an answer. So the entrance passes the data on, and takes each answer from QEMU at once.

The last reply of the handshake carries the connection to QEMU as a descriptor. Kvorum's own clients take it,
so that their data passes no further process, and they keep to the second rule themselves. Other programs
ask for no descriptor, so the kernel drops it.

A guest with a synchronous replica (``RunRecord.synchronous``) keeps the server after a point in time.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from pathlib import Path

from kvorum.core import durable
from kvorum.core.background import cancelled_on_exit, start_task
from kvorum.core.guest_errors import GuestError, QmpError, QmpRefused
from kvorum.core.reconciler import until
from kvorum.guests.qemu.disk_host import DiskHost
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.heartbeat import NO_DEADLINE_S
from kvorum.guests.qemu.process import is_older_than
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.qemu.runtime import RunFiles
from kvorum.storage.blocks import nbd_handshake as nbd

log = logging.getLogger(__name__)

_SOCKET = "nbd"
DISCONNECT_TIMEOUT_S = 12.0
"""How long to wait for NBD clients to leave. QEMU drops a client whose handshake takes more than 10 s."""
DISCONNECT_POLL_S = 0.005
_FD_NAME = "point-server"
_UNCONNECTED = b"01"
"""The state of a listening socket in /proc/net/unix (proc_net(5))."""
PATIENCE_S = (0.1, 0.1, 0.2, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4)
"""How long the monitor may be silent after each attempt. The times grow, because a node may just be slow."""
LEAVE_S = 2.0
"""How long QEMU may take to close a connection. It doesn't read from one that has joined before the drain."""
MAX_HELD_BYTES = 128 << 20
"""A client that leaves more than this unread is disconnected. qemu-img asks for 2 MiB at a time."""
_MAX_OPTIONS = 32
_PART_BYTES = 256 << 10
_Ask = Callable[[], Awaitable[None]]
"""Returns once QEMU's main loop has answered a new question. Raises ``OSError``."""


async def start(guest: RunningGuest, files: RunFiles) -> None:
    """Have a VM's QEMU serve NBD on a new socket. Raises ``GuestError``."""
    await listen(guest.monitor, guest.vmid, files)


async def listen(monitor: Monitor, vmid: int, files: RunFiles) -> None:
    """Like ``start``, for any QEMU."""
    # Afterwards only QEMU has the socket open, so clients get an error once QEMU has ended.
    with _new_socket(monitor, vmid, files, _SOCKET) as server:
        await monitor.send_fd(server.fileno(), "getfd", {"fdname": _FD_NAME})
    address = {"type": "fd", "data": {"str": _FD_NAME}}
    await monitor.execute("nbd-server-start", {"addr": address, "max-connections": 0})


def _new_socket(monitor: Monitor, vmid: int, files: RunFiles, name: str) -> socket.socket:
    try:
        files.prepare()
        return files.listen(vmid, [name])[name]
    except OSError as error:
        raise GuestError(f"{monitor.name}: its disks can't be served: {error}") from error


def export(id: str, node: str, name: str) -> dict[str, object]:
    """Returns the arguments of ``block-export-add`` for a block node, which clients open as ``name``.

    The export keeps the node's disk in its present thread. Otherwise QEMU 10 moves the disk when a virtio
    device pauses or another node comes or goes. It then aborts if a client is just leaving
    (``blk_aio_attached`` in nbd/server.c), or hangs forever if a request waits for the graph's lock.
    """
    return {"type": "nbd", "id": id, "node-name": node, "name": name, "fixed-iothread": True}


@contextlib.asynccontextmanager
async def entrance(host: DiskHost, files: RunFiles, name: str) -> AsyncIterator[Path]:
    """Yields a socket at which any NBD client can open the exports. Raises ``GuestError``.

    Each user needs its own ``name``. The event loop serves the socket, so no client may block that loop.
    """
    path = files.path(host.vmid, name)
    with _new_socket(host.monitor, host.vmid, files, name) as listener:
        async with _entrance(host, files).serving(listener):
            try:
                yield path
            finally:
                path.unlink(missing_ok=True)


async def connect(host: DiskHost, files: RunFiles, export: str) -> socket.socket:
    """Returns a connection to an export, with simple replies. Has no deadline, and raises ``OSError``."""
    return await _entrance(host, files).connect(export)


def _entrance(host: DiskHost, files: RunFiles) -> _Entrance:
    async def ask() -> None:
        try:
            await host.monitor.execute("query-version", deadline_s=NO_DEADLINE_S)
        except QmpError as error:
            raise ConnectionAbortedError(errno.ECONNABORTED, str(error)) from error

    return _Entrance(files.path(host.vmid, _SOCKET), ask)


async def ensure(guest: RunningGuest, files: RunFiles) -> None:
    """Start the server, unless it runs. Raises ``GuestError``."""
    async with guest.rewiring:
        if not await _is_serving(guest.monitor, files.path(guest.vmid, _SOCKET)):
            with contextlib.suppress(QmpRefused):  # an interrupted copy may have left a server elsewhere
                await guest.monitor.execute("nbd-server-stop")
            await start(guest, files)


async def _is_serving(monitor: Monitor, path: Path) -> bool:
    """QEMU has no query for its server. After an interrupted start, it has the socket, but serves nobody."""
    try:
        await monitor.execute("nbd-server-start", {"addr": {"type": "fd", "data": {"str": "none"}}})
    except QmpRefused as error:
        if "already running" not in str(error):
            return False
    try:
        _, writer = await asyncio.open_unix_connection(path)
    except OSError:
        return False
    writer.transport.abort()
    return True


async def stop(host: DiskHost, files: RunFiles, exports: Collection[str]) -> None:
    """Stop the server, which has only these exports, and wait until they are gone. Raises ``GuestError``."""
    if is_older_than(host.version, 10):
        # QEMU 7.2 and its guest hang forever if ``nbd-server-stop`` finds a client that is still in its
        # handshake. QEMU 10 doesn't have this bug. So refuse new clients, and wait until all are gone.
        server = files.path(host.vmid, _SOCKET)
        await durable.in_thread(remove_socket, host, files)
        await _delete_exports(host.monitor, exports)
        await _until_disconnected(
            lambda: asyncio.to_thread(lambda: not _has_clients(server)),
            f"a reader is still connected to '{server}'",
        )
    with contextlib.suppress(QmpRefused):
        await host.monitor.execute("nbd-server-stop")


def remove_socket(host: DiskHost, files: RunFiles) -> None:
    """Remove the socket of a server that nobody needs any more."""
    files.path(host.vmid, _SOCKET).unlink(missing_ok=True)


def _has_clients(server: Path) -> bool:
    """Returns whether a Unix socket has connections, accepted or still waiting. This call blocks."""
    rows = (line.split(None, 7) for line in Path("/proc/net/unix").read_bytes().splitlines())
    return any(row[7:] == [os.fsencode(server)] and row[5] != _UNCONNECTED for row in rows)


async def _delete_exports(monitor: Monitor, exports: Collection[str]) -> None:
    """Have QEMU disconnect the clients of these exports, and delete the exports soon."""
    for name in exports:
        with contextlib.suppress(QmpRefused):  # the export does not exist yet, or no longer
            await monitor.execute("block-export-del", {"id": name, "mode": "hard"})


async def end_exports(monitor: Monitor, exports: Collection[str]) -> None:
    """Delete exports, and wait until they are gone. Raises ``GuestError``."""
    await _delete_exports(monitor, exports)

    async def are_gone() -> bool:
        return all(each["id"] not in exports for each in await monitor.execute("query-block-exports"))

    await _until_disconnected(are_gone, f"{monitor.name}: a reader is still connected to its disks")


async def _until_disconnected(is_free: Callable[[], Awaitable[bool]], message: str) -> None:
    """Wait for the server's clients to leave. Raises ``GuestError`` with ``message`` if they don't."""
    try:
        async with asyncio.timeout(DISCONNECT_TIMEOUT_S):
            await until(is_free, every_s=DISCONNECT_POLL_S)
    except TimeoutError:
        raise GuestError(message) from None


class _Entrance:
    """The way to the NBD server at the socket ``server``."""

    def __init__(self, server: Path, ask: _Ask) -> None:
        self._server, self._ask = server, ask

    async def connect(self, export: str) -> socket.socket:
        with contextlib.closing(_Handshake(self._server, self._ask)) as handshake:
            await handshake.begin()
            await handshake.answer(nbd.CLIENT_FLAGS)
            if not (await handshake.pass_on(nbd.GO, nbd.go_option(export)))[1]:
                raise ConnectionRefusedError(errno.ECONNREFUSED, "QEMU has ended the export")
            return handshake.connection.dup()

    @contextlib.asynccontextmanager
    async def serving(self, listener: socket.socket) -> AsyncIterator[None]:
        """Let in the clients of a listening socket. Afterwards, only those with a descriptor remain."""
        loop, clients = asyncio.get_running_loop(), set[asyncio.Task[None]]()

        def accept() -> None:
            try:
                client, _ = listener.accept()
            except BlockingIOError:
                return
            except OSError as error:  # without a free descriptor, the loop would call again at once
                log.warning("'%s' takes no more clients: %s", listener.getsockname(), error)
                loop.remove_reader(listener)
                return
            client.setblocking(False)
            serving = start_task(self._serve(client), keep_in=clients, name="NBD client")
            serving.add_done_callback(lambda _: client.close())

        listener.setblocking(False)
        loop.add_reader(listener, accept)
        try:
            yield
        finally:
            loop.remove_reader(listener)
            for task in clients:
                task.cancel()
            await asyncio.gather(*clients, return_exceptions=True)

    async def _serve(self, client: socket.socket) -> None:
        loop, handshake = asyncio.get_running_loop(), _Handshake(self._server, self._ask)
        with contextlib.suppress(OSError), contextlib.closing(handshake):
            await loop.sock_sendall(client, await handshake.begin())
            await handshake.answer(await _receive(client, len(nbd.CLIENT_FLAGS)))
            for _ in range(_MAX_OPTIONS):
                _, option, length = nbd.OPTION.unpack(head := await _receive(client, nbd.OPTION.size))
                if option == nbd.EXPORT_NAME or length > nbd.MAX_OPTION_BYTES:
                    return  # only clients from before 2017 join in that way, which has no last reply
                replies, has_joined = await handshake.pass_on(option, head + await _receive(client, length))
                if has_joined:
                    await loop.sock_sendall(client, b"".join(replies[:-1]))
                    socket.send_fds(client, replies[-1:], [handshake.connection.fileno()])
                    await _pass_data(client, handshake.connection)
                    return
                await loop.sock_sendall(client, b"".join(replies))


class _Handshake:
    """A handshake with QEMU that can be repeated on a new connection. The methods raise ``OSError``."""

    def __init__(self, server: Path, ask: _Ask) -> None:
        self._server, self._ask = server, ask
        self._flags, self._options = b"", list[bytes]()
        self.connection = socket.socket(socket.AF_UNIX)

    def close(self) -> None:
        self.connection.close()

    async def begin(self) -> bytes:
        """Connect, and return QEMU's greeting."""
        self.connection.setblocking(False)
        # While the listen queue is full, connecting fails at once. QEMU empties it before it answers.
        while (code := self.connection.connect_ex(str(self._server))) == errno.EAGAIN:
            await self._ask()
        if code:
            raise ConnectionRefusedError(code, "QEMU serves no disks")
        return await _receive(self.connection, nbd.GREETING_BYTES)

    async def answer(self, flags: bytes) -> None:
        """Answer the greeting."""
        self._flags = flags
        await asyncio.get_running_loop().sock_sendall(self.connection, flags)

    async def pass_on(self, option: int, message: bytes) -> tuple[list[bytes], bool]:
        """Returns QEMU's replies to an option, and whether the connection has joined an export."""
        for patience_s in PATIENCE_S:
            replies, is_accepted = await self._exchange(message)
            if option != nbd.GO or not is_accepted:
                self._options += [message] if is_accepted else []
                return replies, False
            answer = asyncio.ensure_future(self._ask())
            async with cancelled_on_exit(answer):
                if (await asyncio.wait([answer], timeout=patience_s))[0]:
                    answer.result()
                    return replies, True
                await self._leave()
                await answer
            self.connection = socket.socket(socket.AF_UNIX)
            await self.begin()
            await self.answer(self._flags)
            for earlier in self._options:
                await self._exchange(earlier)
        raise ConnectionAbortedError(errno.EBUSY, "QEMU was busy at each attempt to connect")

    async def _leave(self) -> None:
        """Have QEMU close the connection.

        If a client closes first, QEMU 10 aborts when the drain is that of a change of the disk's I/O thread
        (``blk_aio_attached`` in nbd/server.c).
        """
        with contextlib.suppress(OSError), self.connection:
            async with asyncio.timeout(LEAVE_S):
                await asyncio.get_running_loop().sock_sendall(self.connection, nbd.goodbye(self._options))
                await _receive(self.connection, 1)

    async def _exchange(self, message: bytes) -> tuple[list[bytes], bool]:
        await asyncio.get_running_loop().sock_sendall(self.connection, message)
        replies, kind = list[bytes](), 0
        while kind != nbd.ACK and not kind & nbd.ERROR:
            _, _, kind, length = nbd.REPLY.unpack(head := await _receive(self.connection, nbd.REPLY.size))
            if length > nbd.MAX_OPTION_BYTES or len(replies) > _MAX_OPTIONS:
                raise ConnectionAbortedError(errno.EPROTO, "QEMU does not speak NBD")
            replies.append(head + await _receive(self.connection, length))
        return replies, kind == nbd.ACK


async def _pass_data(client: socket.socket, server: socket.socket) -> None:
    """Pass requests and answers on, until either side leaves. A client with the descriptor sends none."""
    loop, answers, held_bytes = asyncio.get_running_loop(), asyncio.Queue[bytes](), 0
    if not (first := await loop.sock_recv(client, _PART_BYTES)):
        return

    async def pass_requests() -> None:
        await loop.sock_sendall(server, first)
        while part := await loop.sock_recv(client, _PART_BYTES):
            await loop.sock_sendall(server, part)

    async def take_answers() -> None:
        nonlocal held_bytes
        while held_bytes <= MAX_HELD_BYTES and (part := await loop.sock_recv(server, _PART_BYTES)):
            held_bytes += len(part)
            answers.put_nowait(part)

    async def pass_answers() -> None:
        nonlocal held_bytes
        while part := await answers.get():
            await loop.sock_sendall(client, part)
            held_bytes -= len(part)

    tasks = [asyncio.create_task(step()) for step in (pass_requests, take_answers, pass_answers)]
    async with cancelled_on_exit(*tasks):
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)


async def _receive(connection: socket.socket, length: int) -> bytes:
    data = b""
    while len(data) < length:
        if not (part := await asyncio.get_running_loop().sock_recv(connection, length - len(data))):
            raise ConnectionResetError(errno.ECONNRESET, "the connection has ended")
        data += part
    return data
