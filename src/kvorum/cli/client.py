"""Calls pvedaemon with HTTP/1.1 over its Unix socket. Uses no HTTP library.

Each request has its own connection (``Connection: close``, RFC 9112), because a command only runs for
milliseconds. The kernel tells pvedaemon who is calling (SO_PEERCRED), so root needs no login ticket.
"""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from kvorum.cli.failures import CallRefused, CommandFailure, DaemonSilent

type Value = str | Sequence[str]
ANSWER_TIMEOUT_S = 300.0
MAX_ANSWER_BYTES = 64 << 20

_PLAIN = frozenset(b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~")


def quote(text: str) -> str:
    """Percent-encode a path segment or a form value (RFC 3986). Raises ``CommandFailure``."""
    try:
        data = text.encode()
    except UnicodeEncodeError as error:  # the text may be a password, so it is not shown
        raise CommandFailure(
            f"character {error.start + 1} of an argument is not UTF-8; write it in UTF-8"
        ) from None
    return "".join(chr(b) if b in _PLAIN else f"%{b:02X}" for b in data)


def form(parameters: Mapping[str, Value]) -> str:
    """Returns parameters as ``name=value&…``. A sequence yields one pair per item."""
    pairs: Iterable[tuple[str, str]] = (
        (name, part)
        for name, value in parameters.items()
        for part in ([value] if isinstance(value, str) else value)
    )
    return "&".join(f"{quote(name)}={quote(value)}" for name, value in pairs)


class Client:
    """Calls the API on this node."""

    def __init__(self, path: Path, timeout_s: float = ANSWER_TIMEOUT_S) -> None:
        self.path = path
        self._timeout_s = timeout_s
        self.warnings: list[str] = []
        """The warnings of all answers so far."""

    def call(self, verb: str, path: str, parameters: Mapping[str, Value] | None = None) -> object:
        """Send a request to the API, and return the ``data`` field of the answer.

        ``path`` must be percent-encoded, and omits the prefix ``/api2/json``. Raises ``CallRefused`` if the
        API answers with an error, and ``DaemonSilent`` if there is no complete answer.
        """
        text = form(parameters or {})
        # Only GET has its parameters in the URL, because URLs end up in logs and bodies don't.
        in_url = verb == "GET"
        target = f"/api2/json{path}" + (f"?{text}" if in_url and text else "")
        body = b"" if in_url else text.encode()
        head = [
            f"{verb} {target} HTTP/1.1",
            "Host: localhost",
            "Connection: close",
            "Accept: application/json",
        ]
        if not in_url:
            head += ["Content-Type: application/x-www-form-urlencoded", f"Content-Length: {len(body)}"]
        answer = self._exchange("\r\n".join([*head, "", ""]).encode() + body)
        content = _content(*_split(answer, self.path))
        if isinstance(warnings := content.get("warnings"), list):
            self.warnings += map(str, warnings)
        return content.get("data")

    def _exchange(self, request: bytes) -> bytes:
        """Send a request and read until the connection is closed."""
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
            connection.settimeout(self._timeout_s)
            try:
                connection.connect(str(self.path))
            except PermissionError:
                raise DaemonSilent(f"only root may use {self.path}; run this command as root") from None
            except OSError:
                remedy = "see 'systemctl status pvedaemon'"
                if os.environ.get("KVORUM_ROOT"):
                    remedy = "start 'kvorum serve', or set KVORUM_ROOT to its --dir"
                raise DaemonSilent(f"pvedaemon does not answer at {self.path}; {remedy}") from None
            try:
                connection.sendall(request)
                answer = bytearray()
                while part := connection.recv(1 << 16):
                    answer += part
                    if len(answer) > MAX_ANSWER_BYTES:
                        raise DaemonSilent(f"pvedaemon's answer is larger than {MAX_ANSWER_BYTES >> 20} MiB")
            except TimeoutError:
                raise DaemonSilent(
                    f"pvedaemon received the request, but did not answer within {self._timeout_s:g} s; "
                    "check what was done before you try again"
                ) from None
            except OSError as error:
                raise DaemonSilent(
                    f"pvedaemon ended before it answered ({error}); see 'systemctl status pvedaemon'"
                ) from None
        return bytes(answer)


def _split(answer: bytes, path: Path) -> tuple[int, str, bytes]:
    """Returns the status code, the reason phrase and the body of an HTTP response.

    Raises ``DaemonSilent`` if the response is incomplete.
    """
    head, blank, body = answer.partition(b"\r\n\r\n")
    lines = head.decode("utf-8", "replace").split("\r\n")
    version, _, rest = lines[0].partition(" ")
    code, _, reason = rest.partition(" ")
    if not blank or not version.startswith("HTTP/1.") or not code.isdigit():
        raise DaemonSilent(
            f"the program that answers at {path} is not pvedaemon, or it ended during its answer"
        )
    fields = {name.strip().lower(): value.strip() for name, _, value in (x.partition(":") for x in lines[1:])}
    if "chunked" in fields.get("transfer-encoding", "").lower():
        body = _unchunk(body)
    elif len(body) < int(fields.get("content-length", "0")):
        raise DaemonSilent("pvedaemon ended during its answer; see 'systemctl status pvedaemon'")
    return int(code), reason, body


def _unchunk(body: bytes) -> bytes:
    """Join the chunks of a body (RFC 9112, 7.1). Raises ``DaemonSilent`` if the last one is missing."""
    parts: list[bytes] = []
    rest = body
    while True:
        size_text, line_end, rest = rest.partition(b"\r\n")
        try:
            size = int(size_text.partition(b";")[0], 16)
        except ValueError:
            size = -1
        if not line_end or size < 0 or len(rest) < size:
            raise DaemonSilent("pvedaemon ended during its answer; see 'systemctl status pvedaemon'")
        if size == 0:
            return b"".join(parts)
        parts.append(rest[:size])
        rest = rest[size + 2 :]


def _content(code: int, reason: str, body: bytes) -> dict[str, object]:
    """Returns the body of a successful answer, or raises ``CallRefused``.

    If an error's body has no message, the HTTP reason phrase is used.
    """
    try:
        content = json.loads(body) if body.strip() else {}
    except ValueError:
        content = {}
    if not isinstance(content, dict):
        content = {}
    if 200 <= code < 300:
        return content
    errors = content.get("errors")
    message = content.get("message")
    raise CallRefused(
        code,
        message if isinstance(message, str) and message.strip() else reason,
        {str(k): str(v).strip() for k, v in errors.items()} if isinstance(errors, dict) else None,
    )
