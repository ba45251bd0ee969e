"""A websocket client (RFC 6455) for pvedaemon's unix socket.

Like ``client.py``, it only uses the standard library, because importing an HTTP library would make every
command slower.
"""

from __future__ import annotations

import base64
import json
import os
import socket
from pathlib import Path

from kvorum.cli.failures import CallRefused, DaemonSilent

_CONTINUED, _TEXT, _BINARY, _CLOSE, _PING = 0x0, 0x1, 0x2, 0x8, 0x9
_PONG = 0xA
_SWITCHING = b"HTTP/1.1 101"
_MAX_HEAD_BYTES = 64 << 10
_MAX_FRAME_BYTES = 8 << 20
_HANDSHAKE_TIMEOUT_S = 30.0


class WebSocketClient:
    """One open websocket. It has a ``fileno``, so it can be passed to ``select``."""

    def __init__(self, path: Path, target: str) -> None:
        """Connect to the unix socket at ``path``, and open a websocket.

        ``target`` is the URL's path and query, percent-encoded. Raises ``CallRefused`` or ``DaemonSilent``.
        """
        self.reason = ""
        """The reason that the other side gave for closing, if any."""
        self._buffer = bytearray()
        self.is_closed = False
        """Whether the other side has sent its close frame."""
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._socket.settimeout(_HANDSHAKE_TIMEOUT_S)
        key = base64.b64encode(os.urandom(16)).decode()
        head = [
            f"GET {target} HTTP/1.1",
            "Host: localhost",
            "Connection: Upgrade",
            "Upgrade: websocket",
            "Sec-WebSocket-Version: 13",
            f"Sec-WebSocket-Key: {key}",
            "Sec-WebSocket-Protocol: binary",
        ]
        try:
            self._socket.connect(str(path))
            self._socket.sendall("\r\n".join([*head, "", ""]).encode())
            self._read_handshake()
        except OSError as error:
            self._socket.close()
            raise DaemonSilent(
                f"pvedaemon does not answer at {path} ({error}); see 'systemctl status pvedaemon'"
            ) from None
        except BaseException:
            self._socket.close()
            raise
        self._socket.settimeout(None)

    def fileno(self) -> int:
        """Returns the file descriptor for ``select``."""
        return self._socket.fileno()

    def close(self) -> None:
        """Close the websocket, even if the other side no longer answers."""
        try:
            self._send(_CLOSE, (1000).to_bytes(2))
        except OSError:
            pass
        self._socket.close()

    def send(self, data: bytes) -> None:
        """Send one message. Raises ``ConnectionError``."""
        self._send(_BINARY, data)

    def receive(self) -> list[bytes] | None:
        """Wait for data, and return the payloads of the complete frames.

        Returns ``None`` if the other side has closed the connection.
        """
        if self.is_closed or not (data := self._socket.recv(1 << 16)):
            return None
        self._buffer += data
        payloads: list[bytes] = []
        while (frame := self._frame()) is not None:
            opcode, content = frame
            if opcode == _PING:
                self._send(_PONG, content)
            elif opcode == _CLOSE:
                self.reason = content[2:].decode("utf-8", "replace")
                self.is_closed = True
                break
            elif opcode in (_CONTINUED, _TEXT, _BINARY):
                payloads.append(content)
        return payloads

    def _read_handshake(self) -> None:
        while b"\r\n\r\n" not in self._buffer:
            # Read a 101 response byte by byte, so that the frames after it stay in the socket for ``select``.
            data = self._socket.recv(1 if _SWITCHING.startswith(self._buffer[: len(_SWITCHING)]) else 1 << 16)
            if not data or len(self._buffer) > _MAX_HEAD_BYTES:
                raise DaemonSilent("pvedaemon ended during its answer; see 'systemctl status pvedaemon'")
            self._buffer += data
        head, _, body = bytes(self._buffer).partition(b"\r\n\r\n")
        status = head.split(b"\r\n", 1)[0].decode("utf-8", "replace").split(" ", 2)
        if status[1:2] != ["101"]:
            status_code = int(status[1]) if status[1:2] and status[1].isdigit() else 500
            raise CallRefused(status_code, _error_message(body) or " ".join(status[2:]))
        self._buffer.clear()

    def _frame(self) -> tuple[int, bytes] | None:
        """Remove the first frame from the buffer, and return its opcode and payload.

        Returns ``None`` if the frame is still incomplete. No unmasking is needed, because servers don't mask
        their frames.
        """
        buffered = self._buffer
        if len(buffered) < 2:
            return None
        length, header_size = buffered[1] & 0x7F, 2
        if length >= 126:
            header_size = 4 if length == 126 else 10
            if len(buffered) < header_size:
                return None
            length = int.from_bytes(buffered[2:header_size])
        if length > _MAX_FRAME_BYTES:
            raise ConnectionAbortedError(f"a message of {length} bytes")
        if len(buffered) < header_size + length:
            return None
        frame = buffered[0] & 0x0F, bytes(buffered[header_size : header_size + length])
        del buffered[: header_size + length]
        return frame

    def _send(self, opcode: int, data: bytes) -> None:
        """Send one frame. It is masked, as RFC 6455 requires of clients."""
        length = len(data)
        if length < 126:
            size = bytes([0x80 | length])
        elif length < 1 << 16:
            size = bytes([0x80 | 126]) + length.to_bytes(2)
        else:
            size = bytes([0x80 | 127]) + length.to_bytes(8)
        mask = os.urandom(4)
        pad = int.from_bytes((mask * (length // 4 + 1))[:length])
        masked = (int.from_bytes(data) ^ pad).to_bytes(length)
        self._socket.sendall(bytes([0x80 | opcode]) + size + mask + masked)


def _error_message(body: bytes) -> str:
    """Returns the message in the body of an error response, or "" if it has none."""
    try:
        content = json.loads(body)
    except ValueError:
        return ""
    return str(content.get("message", "")).strip() if isinstance(content, dict) else ""
