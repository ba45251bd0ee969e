"""Lets NBD clients into a guest's QEMU, so that none of them can hang it. ``nbd_server`` is the only caller.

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
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

from kvorum.blocks import nbd_handshake as nbd
from kvorum.core.background import cancelled_on_exit, start_task

log = logging.getLogger(__name__)

PATIENCE_S = (0.1, 0.1, 0.2, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4)
"""How long the monitor may be silent after each attempt. The times grow, because a node may just be slow."""
MAX_HELD_BYTES = 128 << 20
"""A client that leaves more than this unread is disconnected. qemu-img asks for 2 MiB at a time."""
_MAX_OPTIONS = 32
_PART_BYTES = 256 << 10
Ask = Callable[[], Awaitable[None]]
"""Returns once QEMU's main loop has answered a new question. Raises ``OSError``."""


class Entrance:
    """The way to the NBD server at the socket ``server``."""

    def __init__(self, server: Path, ask: Ask) -> None:
        self._server, self._ask = server, ask

    async def connect(self, export: str) -> socket.socket:
        """Returns a connection to an export, with simple replies. Has no deadline, and raises ``OSError``."""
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

    def __init__(self, server: Path, ask: Ask) -> None:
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
                self.close()
                await answer
            self.connection = socket.socket(socket.AF_UNIX)
            await self.begin()
            await self.answer(self._flags)
            for earlier in self._options:
                await self._exchange(earlier)
        raise ConnectionAbortedError(errno.EBUSY, "QEMU was busy at each attempt to connect")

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
