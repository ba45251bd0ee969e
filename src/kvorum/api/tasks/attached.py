"""Runs a program for a command on another node, with that command's input, output and exit status.

``core/attach_messages.py`` has the protocol.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import signal
import struct
import termios
from collections.abc import Mapping, Sequence

from kvorum.api.declaration import WebSocket
from kvorum.core import attach_messages as messages
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import KvorumError
from kvorum.core.programs import Process
from kvorum.core.waiting import until_first

_END_S = 5.0
_LAST_BYTES = 1 << 20
"""The most that a pipe can hold (pipe(7)). What follows a program's end comes from its children."""


async def run_attached(
    socket: WebSocket,
    command: Sequence[str],
    environment: Mapping[str, str],
    folder: str,
    size: tuple[int, int] | None,
) -> None:
    """Run a program until it ends or the client leaves. With ``size``, it gets such a terminal.

    Raises ``KvorumError`` if the program does not start, or if the client breaks the protocol.
    """
    with contextlib.ExitStack() as ours:
        with contextlib.ExitStack() as theirs:
            if size is None:
                (stdin, input), (output, stdout), (errors, stderr) = os.pipe(), os.pipe(), os.pipe()
                outputs = {output: messages.DATA, errors: messages.ERRORS}
            else:
                output, stdin = os.openpty()
                input, stdout, stderr = os.dup(output), stdin, stdin
                outputs = {output: messages.DATA}
                command = ["/usr/bin/setsid", "--ctty", "--", *command]
            for descriptor in {stdin, stdout, stderr}:
                theirs.callback(os.close, descriptor)
            for descriptor in outputs:
                ours.callback(os.close, descriptor)
            session = _Session(socket, input, outputs)
            ours.callback(session.close_input)
            try:
                if size is not None:
                    _resize(output, *size)
                process = Process(
                    command,
                    stdin=stdin,
                    stdout=stdout,
                    stderr=stderr,
                    env=environment,
                    cwd=folder,
                    shares_group=size is not None,  # as a group's leader, setsid would fork
                )
            except (OSError, ValueError, struct.error) as error:
                raise KvorumError(f"can't start the command: {error}") from error
        try:
            await session.serve(process)
        finally:
            await _hang_up(process)


async def _hang_up(process: Process) -> None:
    """End a program as a closed terminal does. Its children get the time that they need to clean up."""
    if process.ended.done():
        return
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGHUP)
    await asyncio.wait([process.ended], timeout=_END_S)
    if not process.ended.done():
        await process.end()


class _Session:
    """Copies between a websocket and a program's descriptors."""

    def __init__(self, socket: WebSocket, input: int, outputs: Mapping[int, bytes]) -> None:
        self._socket = socket
        self._input: int | None = input
        self._outputs = outputs
        """The kind of message for each descriptor."""
        self._received: asyncio.Queue[bytes] = asyncio.Queue(messages.WINDOW)
        self._window = asyncio.Semaphore(messages.WINDOW)
        for descriptor in (input, *outputs):
            os.set_blocking(descriptor, False)

    async def serve(self, process: Process) -> None:
        listening = asyncio.create_task(self._listen())
        async with cancelled_on_exit(asyncio.create_task(self._pass_input())):
            for task in await until_first(listening, asyncio.create_task(self._report(process, listening))):
                task.result()

    def close_input(self) -> None:
        if self._input is not None:
            os.close(self._input)
            self._input = None

    async def _listen(self) -> None:
        while (message := await self._socket.receive()) is not None:
            kind, data = message[:1], message[1:]
            try:
                if kind == messages.ACKNOWLEDGED:
                    self._window.release()
                elif kind == messages.SIZE:
                    _resize(next(iter(self._outputs)), *map(int, data.split()))
                else:
                    self._received.put_nowait(data)
            except (asyncio.QueueFull, OSError, TypeError, ValueError, struct.error):
                raise KvorumError("the client does not follow the protocol") from None

    async def _pass_input(self) -> None:
        loop = asyncio.get_running_loop()
        with contextlib.suppress(OSError):  # the program reads no more, or the client has left
            while self._input is not None and (data := await self._received.get()):
                while data:
                    try:
                        data = data[os.write(self._input, data) :]
                    except BlockingIOError:
                        ready = asyncio.Event()
                        loop.add_writer(self._input, ready.set)
                        try:
                            await ready.wait()
                        finally:
                            loop.remove_writer(self._input)
                await self._socket.send(messages.ACKNOWLEDGED)
        self.close_input()

    async def _report(self, process: Process, listening: asyncio.Task[None]) -> None:
        """Send the program's output, and then its exit status."""
        copies = [asyncio.create_task(self._pass_output(each, process)) for each in self._outputs]
        async with cancelled_on_exit(*copies):
            await asyncio.gather(*copies)
        status = await process.wait()
        await self._socket.send(messages.EXIT + b"%d" % (status if status >= 0 else 128 - status))
        # The client closes when it has written all output. Otherwise a slow reader would lose the end.
        await asyncio.wait([listening])

    async def _pass_output(self, descriptor: int, process: Process) -> None:
        """Ends with the program, even if a child in the background keeps the descriptor open."""
        loop, last_bytes = asyncio.get_running_loop(), _LAST_BYTES
        while last_bytes > 0:
            has_ended = process.ended.done()
            try:
                data = os.read(descriptor, messages.CHUNK_BYTES)
            except BlockingIOError:
                if has_ended:
                    return
                ready = asyncio.Event()
                loop.add_reader(descriptor, ready.set)
                try:
                    await until_first(asyncio.create_task(ready.wait()), asyncio.create_task(process.wait()))
                finally:
                    loop.remove_reader(descriptor)
                continue
            except OSError:  # EIO is a terminal's end
                return
            if not data:
                return
            last_bytes -= len(data) if has_ended else 0
            await self._window.acquire()
            await self._socket.send(self._outputs[descriptor] + data)


def _resize(terminal: int, columns: int, rows: int) -> None:
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("4H", rows, columns, 0, 0))
