"""Calls the API of a node in another cluster over TLS, and checks its certificate's fingerprint."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import re
import socket
import ssl
import time
from collections.abc import Mapping
from email.utils import parsedate_to_datetime
from typing import Self

import aiohttp

from kvorum.cluster.keys.certificates import format_fingerprint
from kvorum.core.connection_errors import describe
from kvorum.core.error_codes import Cause, ErrorCode, read_cause
from kvorum.core.errors import AuthenticationError, KvorumError, Unreachable

PORT = 8006
_FINGERPRINT = re.compile(r"([A-Fa-f0-9]{2}:){31}[A-Fa-f0-9]{2}")
PEER_TIMEOUT_S = 20
"""Seconds after which a silent peer counts as lost. This is long enough to survive a brief outage."""
_TIMEOUT = aiohttp.ClientTimeout(total=180, connect=10)
"""The timeout of a call. It is long, because a join request may have to wait for another node's join."""


async def peer_fingerprint(host: str, port: int = PORT, *, timeout: float = 10.0) -> str:
    """Returns the SHA-256 fingerprint of a peer's certificate. Raises ``Unreachable``."""
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # the certificate is only read, so that an admin can compare it
    try:
        async with asyncio.timeout(timeout):
            _, writer = await asyncio.open_connection(host, port, ssl=context)
    except (OSError, TimeoutError) as error:
        raise _cannot_connect(host, port, error) from None
    try:
        connection = writer.get_extra_info("ssl_object")
        return format_fingerprint(hashlib.sha256(connection.getpeercert(True)).digest())
    finally:
        writer.close()


class RemoteNode:
    """An API connection to a node of another cluster. Use it as an async context manager.

    If a password is given, the connection logs in as root@pam. Calls raise ``Unreachable`` if the node does
    not answer, ``AuthenticationError`` for a wrong password, and ``KvorumError`` if the node answers with an
    error or presents an unexpected certificate.
    """

    def __init__(self, host: str, password: str | None, fingerprint: str, *, port: int = PORT) -> None:
        if not _FINGERPRINT.fullmatch(fingerprint):
            raise KvorumError(f"'{fingerprint}' is not a SHA-256 fingerprint: 32 hex pairs with colons")
        self.host, self._port = host, port
        self._fingerprint = fingerprint.upper()
        self._password = password
        bare = host.strip("[]")
        self._base = f"https://{f'[{bare}]' if ':' in bare else bare}:{port}/api2/json"
        self._pin = aiohttp.Fingerprint(bytes.fromhex(fingerprint.replace(":", "")))
        self._session: aiohttp.ClientSession | None = None
        self._headers: dict[str, str] = {}
        self.clock_ahead_s: float | None = None
        """Seconds by which the peer's clock is ahead of this node's, or ``None`` before the first answer."""

    async def __aenter__(self) -> Self:
        connector = aiohttp.TCPConnector(socket_factory=_keepalive_socket)
        self._session = aiohttp.ClientSession(timeout=_TIMEOUT, connector=connector)
        try:
            if self._password is not None:
                await self._log_in(self._password)
        except BaseException:
            await self._session.close()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._session is not None:
            await self._session.close()

    async def call(self, verb: str, path: str, parameters: Mapping[str, str] | None = None) -> object:
        """Call a method and return the answer's ``data``."""
        assert self._session is not None, "use it as an async context manager"
        form = dict(parameters or {}) if verb in ("POST", "PUT") else None
        try:
            async with self._session.request(
                verb, self._base + path, data=form, headers=self._headers, ssl=self._pin
            ) as response:
                self._compare_clocks(response.headers.get("Date", ""))
                if response.status == 401:
                    raise AuthenticationError(f"{self.host}: {response.reason}").with_cause(
                        await _token_refusal(response)
                    )
                body = await response.json(content_type=None) if response.status < 600 else {}
                if response.status != 200:
                    raise KvorumError(f"{self.host}: {_error_message(body, response.reason)}")
                return body.get("data") if isinstance(body, dict) else None
        except aiohttp.ServerFingerprintMismatch as error:
            raise KvorumError(
                f"{self.host} has an unexpected certificate: its fingerprint is "
                f"{format_fingerprint(error.got)} instead of {self._fingerprint}; compare it with "
                "'pvenode cert info' on that node"
            ).because(
                ErrorCode.JOIN_WRONG_FINGERPRINT, host=self.host, fingerprint=format_fingerprint(error.got)
            ) from None
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
            raise _cannot_connect(self.host, self._port, error) from None
        except (aiohttp.ClientError, TimeoutError, OSError, ValueError) as error:
            raise Unreachable(f"{self.host}: {describe(error)}") from None

    async def _log_in(self, password: str) -> None:
        try:
            answer = await self.call("POST", "/access/ticket", {"username": "root@pam", "password": password})
        except AuthenticationError:
            raise AuthenticationError(f"{self.host} refuses the password of root@pam").because(
                ErrorCode.JOIN_WRONG_PASSWORD, host=self.host
            ) from None
        if not isinstance(answer, dict) or not {"ticket", "CSRFPreventionToken"} <= answer.keys():
            raise KvorumError(f"{self.host} did not answer the login with a ticket")
        if answer.get("NeedTFA"):
            raise AuthenticationError(
                f"root@pam needs a second factor on {self.host}; join with a token from 'pvecm token'"
            )
        self._headers = {
            "Cookie": f"PVEAuthCookie={answer['ticket']}",
            "CSRFPreventionToken": str(answer["CSRFPreventionToken"]),
        }

    def _compare_clocks(self, date: str) -> None:
        try:
            self.clock_ahead_s = parsedate_to_datetime(date).timestamp() - time.time()
        except (ValueError, TypeError):
            self.clock_ahead_s = None


async def _token_refusal(response: aiohttp.ClientResponse) -> Cause | None:
    """Returns the cause of a 401 if it is about a join token. Other causes would blame this node."""
    with contextlib.suppress(ValueError, AttributeError, aiohttp.ClientError):
        cause = read_cause((await response.json(content_type=None)).get("cause"))
        if cause == ErrorCode.JOIN_TOKEN_INVALID.cause():
            return cause
    return None


def _cannot_connect(host: str, port: int, error: Exception) -> Unreachable:
    return Unreachable(
        f"can't connect to {host}:{port}: {describe(error)}; check the address, and that Kvorum runs there "
        f"and its firewall allows TCP port {port}"
    ).because(ErrorCode.JOIN_UNREACHABLE, host=host, port=port)


def _keepalive_socket(info: aiohttp.AddrInfoType) -> socket.socket:
    """Returns a socket that fails after ``PEER_TIMEOUT_S`` seconds of silence (TCP keepalive, tcp(7)).

    A peer that has lost power sends nothing, not even a reset. Without keepalive, a call to that peer would
    fail only after the much longer ``_TIMEOUT``.
    """
    family, kind, protocol, _, _ = info
    sock = socket.socket(family, kind, protocol)
    for level, option, value in (
        (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
        (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, PEER_TIMEOUT_S // 4),
        (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, PEER_TIMEOUT_S // 4),
        (socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, PEER_TIMEOUT_S * 1000),
    ):
        sock.setsockopt(level, option, value)
    return sock


def _error_message(body: object, reason: str | None) -> str:
    message = str(body.get("message") or "").strip() if isinstance(body, dict) else ""
    errors = body.get("errors") if isinstance(body, dict) else None
    details = "; ".join(f"{k}: {v}" for k, v in errors.items()) if isinstance(errors, dict) else ""
    return " ".join(part for part in (message or reason or "", details) if part)
