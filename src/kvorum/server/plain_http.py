"""Redirects plain HTTP requests to HTTPS, on the same port.

If a client sends plain HTTP, OpenSSL stops the TLS handshake after five bytes with the error
``SSL_R_HTTP_REQUEST``. This module then reads the rest of the request, and builds the redirect from the
request's host and path. This redirect is the only data that is ever sent without TLS.
"""

from __future__ import annotations

import re
import ssl

_REQUEST = re.compile(
    rb"(?P<path>/?[!-~]*) HTTP/1\.[01]\r?\n(?:.*\n)*?host:[ \t]*(?P<host>[\w.:\[\]-]+)[ \t]*\r?\n",
    re.IGNORECASE,
)
_MAX_BYTES = 16 << 10


class RedirectingContext(ssl.SSLContext):
    """A server's TLS context whose connections redirect plain HTTP requests to HTTPS."""

    def wrap_bio(
        self,
        incoming: ssl.MemoryBIO,
        outgoing: ssl.MemoryBIO,
        server_side: bool = False,
        server_hostname: str | bytes | None = None,
        session: ssl.SSLSession | None = None,
    ) -> ssl.SSLObject:
        """Like ``SSLContext.wrap_bio``, which event loops call for each connection."""
        connection = super().wrap_bio(incoming, outgoing, server_side, server_hostname, session)
        assert isinstance(connection, Connection)
        connection.buffers = incoming, outgoing
        return connection


class Connection(ssl.SSLObject):
    """A client's connection, which either speaks TLS or is plain HTTP and gets a redirect to HTTPS."""

    buffers: tuple[ssl.MemoryBIO, ssl.MemoryBIO] | None = None
    """Two buffers: the raw bytes received from the client, and the raw bytes to send to the client."""
    http_error: ssl.SSLError | None = None
    """The handshake's error, once OpenSSL has recognised a plain HTTP request."""
    head = b""
    answered = False

    def do_handshake(self) -> None:
        """Do the TLS handshake, or answer a plain HTTP request with a redirect.

        The redirect goes into the outgoing TLS buffer, so it is sent like handshake data. After a redirect,
        the handshake fails as soon as the client sends more data or disconnects.
        """
        if self.http_error is None:
            try:
                return super().do_handshake()
            except ssl.SSLError as error:
                if error.reason != "HTTP_REQUEST" or self.buffers is None:
                    raise
                self.http_error = error
        if self.answered or self.buffers is None:
            raise self.http_error
        incoming, outgoing = self.buffers
        self.head += incoming.read(_MAX_BYTES)
        if b"\r\n\r\n" in self.head or len(self.head) >= _MAX_BYTES:
            outgoing.write(answer(self.head))
            self.answered = True
        raise ssl.SSLWantReadError


def answer(rest: bytes) -> bytes:
    """Returns the redirect to HTTPS for a plain HTTP request, or a 400 response if the request is malformed.

    ``rest`` is the request without its first five bytes, which OpenSSL has consumed (``GET /`` for a GET).
    """
    match = _REQUEST.match(rest)
    if match is None:
        text = "This port only accepts encrypted connections. Write https:// in front of the address.\n"
        location = ""
        status = "400 Bad Request"
    else:
        path, host = match["path"].decode("ascii"), match["host"].decode("ascii")
        url = f"https://{host}/{path.removeprefix('/')}"
        text, location = f"The web page is at {url}\n", f"Location: {url}\r\n"
        status = "301 Moved Permanently"
    head = f"HTTP/1.1 {status}\r\n{location}Content-Type: text/plain\r\nContent-Length: {len(text)}\r\n"
    return f"{head}Connection: close\r\n\r\n{text}".encode("ascii")
