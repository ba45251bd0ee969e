"""Parses SPICE clients' requests to the proxy (CONNECT, RFC 9110, 9.3.6), and formats answers.

Does no I/O.
"""

from __future__ import annotations

from dataclasses import dataclass

from kvorum.core.spice_names import PREFIX, TLS_PORT

MAX_HEAD_BYTES = 4096
MAX_MESSAGE_CHARS = 500
END = b"\r\n\r\n"
FORWARDED = b"kvorum-forwarded"
_REASONS = {
    400: "Bad Request",
    403: "Forbidden",
    405: "Method Not Allowed",
    408: "Request Timeout",
    502: "Bad Gateway",
    503: "Service Unavailable",
}


class Refused(Exception):
    """Raised to refuse a request with an HTTP status and an error message."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


@dataclass(frozen=True, slots=True)
class ConnectRequest:
    """A parsed CONNECT request, which asks for one SPICE channel."""

    ticket: str
    forwarded: bool
    """Whether the request came from another node's proxy. Such a request is not forwarded again."""


def parse(head: bytes) -> ConnectRequest:
    """Parse a CONNECT request. ``head`` is its header without the final blank line. Raises ``Refused``."""
    line, *headers = head.split(b"\r\n")
    words = line.decode("latin-1").split(" ")
    if len(words) != 3 or words[2] not in ("HTTP/1.0", "HTTP/1.1"):
        raise Refused(400, "this is a proxy for SPICE clients; use the HTTP method CONNECT")
    verb, target, _ = words
    if verb != "CONNECT":
        raise Refused(405, "this proxy only supports CONNECT")
    name, _, port = target.rpartition(":")
    if not name.lower().startswith(f"{PREFIX}:") or port != str(TLS_PORT):
        raise Refused(403, "this proxy only connects to guests of this cluster")
    return ConnectRequest(
        name, any(header.partition(b":")[0].strip().lower() == FORWARDED for header in headers)
    )


def request(ticket: str, node: str) -> bytes:
    """Returns the CONNECT request with which ``node`` forwards a client to another node's proxy."""
    target = f"{ticket}:{TLS_PORT}"
    return f"CONNECT {target} HTTP/1.0\r\nHost: {target}\r\nKvorum-Forwarded: {node}\r\n\r\n".encode()


def granted() -> bytes:
    """Returns the response that accepts a CONNECT request. The channel's data follows it."""
    return b"HTTP/1.0 200 Connection established\r\n\r\n"


def refusal(refused: Refused) -> bytes:
    """Returns the error response for a request. Clients show its status line; the body gives the reason."""
    body = f"{refused}\n".encode()
    head = (
        f"HTTP/1.0 {refused.status} {_REASONS[refused.status]}\r\nContent-Type: text/plain; charset=utf-8\r\n"
    )
    return f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body


def status_of(head: bytes) -> int:
    """Returns the status in another proxy's answer, or 502 if the answer is invalid."""
    words = head.split(b"\r\n")[0].split(b" ")
    if len(words) < 2 or not words[0].startswith(b"HTTP/1.") or not words[1].isdigit():
        return 502
    return int(words[1])


def error_message_of(body: bytes) -> str:
    """Returns the message in an error response's body as one line, or "" if there is none."""
    text = " ".join(body.decode(errors="replace").split())
    return "".join(c for c in text if c.isprintable())[:MAX_MESSAGE_CHARS]
