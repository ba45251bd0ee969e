"""Passes NBD requests on to QEMU, and repeats those that find no space: ``relay_main.py FD QEMU PREFIX``.

QEMU does that for a VM's device, but not for an export. The kernel would get an error, and ext4 would stop
writing. The relay answers no request by itself with success, so its death loses nothing.

It holds requests only while the file ``PREFIX.holds`` exists, and then creates ``PREFIX.full-EXPORT``. If
a held request fails in the end, so do all later writes, which leaves the volume as after a power cut.
For the protocol, see doc/proto.md of the NBD project.
"""

from __future__ import annotations

import contextlib
import os
import socket
import struct
import sys
import threading
from collections.abc import Callable
from pathlib import Path

HOLDS, FULL = "holds", "full-"
RETRY_S = 1.0
_GREETING_BYTES, _FLAGS_BYTES, _REQUEST_BYTES, _REPLY_BYTES = 18, 4, 28, 16
_OPTION, _OPTION_REPLY = struct.Struct(">8xII"), struct.Struct(">QIII")
_OPTION_REPLY_MAGIC, _ACK, _ERROR = 0x3E889045565A9, 1, 1 << 31
_INFO, _GO = 6, 7
_READ, _WRITE, _DISCONNECT = 0, 1, 2
_REPLY_MAGIC, _SUCCESS, _EIO, _ENOSPC = (number.to_bytes(4) for number in (0x67446698, 0, 5, 28))
_BUFFER_BYTES, _SO_SNDBUFFORCE = 2 << 20, 32


class _Side:
    """One of a connection's two sockets."""

    def __init__(self, connection: socket.socket) -> None:
        self.socket = connection
        self._enlarge_buffer()
        self._sending = threading.Lock()

    def receive(self, count: int) -> bytes:
        data = self.socket.recv(count, socket.MSG_WAITALL) if count else b""
        while len(data) < count:  # a signal interrupts the wait
            if not (more := self.socket.recv(count - len(data), socket.MSG_WAITALL)):
                raise ConnectionResetError
            data += more
        return data

    def receive_option_reply(self) -> bytes:
        """The last reply brings a connection to QEMU itself, which outlives pvedaemon (``nbd_server``)."""
        head, descriptors, _, _ = socket.recv_fds(self.socket, _OPTION_REPLY.size, 1)
        head += self.receive(_OPTION_REPLY.size - len(head))
        for descriptor in descriptors:
            os.dup2(descriptor, self.socket.fileno())
            os.close(descriptor)
            self.socket.setblocking(True)
            self._enlarge_buffer()
        return head

    def _enlarge_buffer(self) -> None:
        with contextlib.suppress(OSError):
            self.socket.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, _BUFFER_BYTES)

    def send(self, head: bytes, data: bytes = b"") -> None:
        with self._sending:
            if (sent := self.socket.sendmsg((head, data))) < len(head) + len(data):
                self.socket.sendall((head + data)[sent:])


class _Connection:
    """Relays one client. A thread serves each direction, and a third one repeats the held requests."""

    def __init__(self, client: socket.socket, server: socket.socket, prefix: str) -> None:
        self._client, self._server, self._prefix = _Side(client), _Side(server), prefix
        self._export = ""
        self._unanswered: dict[bytes, tuple[bytes, bytes]] = {}
        """The header and the data of each request, by its cookie."""
        self._held: dict[bytes, bool] = {}
        """The requests that have found no space, and whether each waits for its next attempt."""
        self._holding = threading.Lock()
        self._has_held, self._has_ended = threading.Event(), threading.Event()
        self._has_failed = False

    def run(self) -> None:
        """Returns when either side has gone. The other one is then disconnected too."""
        self._shake_hands()
        steps = (self._pass_request, self._repeat)
        threads = [threading.Thread(target=self._until_end, args=(step,)) for step in steps]
        for thread in threads:
            thread.start()
        self._until_end(self._pass_reply)
        for thread in threads:
            thread.join()
        if self._held:
            self._mark_full(False)

    def _until_end(self, step: Callable[[], None]) -> None:
        try:
            with contextlib.suppress(OSError):
                while not self._has_ended.is_set():
                    step()
        finally:
            self._has_ended.set()
            self._has_held.set()
            for side in (self._client, self._server):
                with contextlib.suppress(OSError):
                    side.socket.shutdown(socket.SHUT_RDWR)

    def _shake_hands(self) -> None:
        """Refuses the options that would change the form of the replies."""
        client, server = self._client, self._server
        client.send(server.receive(_GREETING_BYTES))
        server.send(client.receive(_FLAGS_BYTES))
        option = kind = 0
        while (option, kind) != (_GO, _ACK):
            option, length = _OPTION.unpack(head := client.receive(_OPTION.size))
            data, kind = client.receive(length), 0
            if option not in (_INFO, _GO):
                client.send(_OPTION_REPLY.pack(_OPTION_REPLY_MAGIC, option, _ERROR + 1, 0))
                continue
            self._export = data[4 : 4 + int.from_bytes(data[:4])].decode()
            server.send(head, data)
            while kind != _ACK and not kind & _ERROR:
                _, _, kind, length = _OPTION_REPLY.unpack(head := server.receive_option_reply())
                client.send(head, server.receive(length))

    def _pass_request(self) -> None:
        head = self._client.receive(_REQUEST_BYTES)
        data = self._client.receive(int.from_bytes(head[24:])) if head[7] == _WRITE else b""
        if self._has_failed and head[7] not in (_READ, _DISCONNECT):
            self._client.send(_REPLY_MAGIC + _EIO + head[8:16])
            return
        self._unanswered[head[8:16]] = head, data
        self._server.send(head, data)

    def _pass_reply(self) -> None:
        reply = self._server.receive(_REPLY_BYTES)
        error, cookie = reply[4:8], reply[8:]
        if error == _ENOSPC and self._may_hold():
            with self._holding:
                self._held[cookie] = True
                self._mark_full(True)
                self._has_held.set()
            return
        head, _ = self._unanswered.pop(cookie)
        if cookie in self._held:
            self._has_failed |= error != _SUCCESS
            self._let_go(cookie)
        has_data = head[7] == _READ and error == _SUCCESS
        self._client.send(reply, self._server.receive(int.from_bytes(head[24:])) if has_data else b"")

    def _repeat(self) -> None:
        self._has_held.wait()
        self._has_held.clear()
        if self._has_ended.wait(RETRY_S):
            return
        with self._holding:
            due = [cookie for cookie, waits in self._held.items() if waits]
            self._held.update(dict.fromkeys(due, False))
        for cookie in due:
            self._server.send(*self._unanswered[cookie])

    def _may_hold(self) -> bool:
        return Path(f"{self._prefix}.{HOLDS}").exists()

    def _let_go(self, cookie: bytes) -> None:
        with self._holding:
            del self._held[cookie]
            if not self._held:
                self._mark_full(False)

    def _mark_full(self, is_full: bool) -> None:
        path = Path(f"{self._prefix}.{FULL}{self._export}")
        with contextlib.suppress(OSError):
            (path.touch if is_full else path.unlink)()


def _serve(client: socket.socket, address: str, prefix: str) -> None:
    with client, socket.socket(socket.AF_UNIX) as server, contextlib.suppress(OSError):
        server.connect(address)
        _Connection(client, server, prefix).run()


def _end_process(failure: threading.ExceptHookArgs) -> None:
    """The daemon replaces a relay that has ended, but would not notice one that has dropped a connection."""
    threading.__excepthook__(failure)
    os._exit(1)


def main(descriptor: int, address: str, prefix: str) -> None:
    """Serve the listening socket until the process is killed."""
    threading.excepthook = _end_process
    listener = socket.socket(fileno=descriptor)
    while True:
        threading.Thread(target=_serve, args=(listener.accept()[0], address, prefix)).start()


if __name__ == "__main__":
    main(int(sys.argv[1]), *sys.argv[2:])
