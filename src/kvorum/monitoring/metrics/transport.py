"""Sends a reading to one metric server, by UDP, TCP or HTTP.

    await Transport(server).send(reading)    # raises DeliveryError

Each reading uses a new connection, so a restarted server or a changed address needs no special handling.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import gzip
import os
import socket
import ssl
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult

from kvorum.core import clock, outgoing_tls
from kvorum.core.connection_errors import describe, excerpt, http_status
from kvorum.core.errors import KvorumError
from kvorum.core.limited import read_start
from kvorum.monitoring.metrics import lines, lookup, otlp, settings
from kvorum.monitoring.metrics.catalog import Reading
from kvorum.monitoring.metrics.configuration import Server

DEADLINE_S = 10.0
"""A reading that has not arrived after this time is dropped."""
REFUSAL_WAIT_S = 0.25
"""How long to wait for the ICMP message with which a host refuses UDP packets."""
_BURST_BYTES, _PAUSE_S = 32 << 10, 0.01
"""UDP packets are sent in bursts, because a receiver's buffer holds only about 200 KiB by default."""
_ANSWER_BYTES = 16 << 10


class DeliveryError(KvorumError):
    """A metric server has not taken a reading. The message has no secret."""


class _Answer(NamedTuple):
    status: int
    content_type: str
    body: bytes


_Post = Callable[[str, Mapping[str, str], Mapping[str, str], bytes], Awaitable[_Answer]]
"""Sends a request with a path, a query, headers and a body."""


class _Resolved(AbstractResolver):
    """Gives aiohttp the addresses that ``lookup`` has found."""

    def __init__(self, addresses: Sequence[lookup.Address]) -> None:
        self._addresses = addresses

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        return [
            ResolveResult(
                hostname=host, host=ip, port=port, family=kind, proto=0, flags=socket.AI_NUMERICHOST
            )
            for kind, ip in self._addresses
        ]

    async def close(self) -> None:
        pass


class Transport:
    """Sends readings to one server, and remembers which variant of its protocol the server takes."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._secrets = _secrets(server)
        self._uses_fallback = False
        """Whether the server needs the API of InfluxDB 1, or OTLP in protobuf."""
        self._repeats_tags = True
        """Whether the server takes ``vmid`` both as a tag and as a field."""

    async def send(self, reading: Reading) -> None:
        """Send a reading within ``DEADLINE_S``. Raises ``DeliveryError``."""
        server = self._server
        try:
            async with asyncio.timeout(DEADLINE_S):
                addresses = await lookup.addresses(server.host)
                if server.protocol in ("udp", "tcp"):
                    await self._send_lines(reading, addresses)
                else:
                    await self._send_by_http(reading, addresses)
        except (aiohttp.ClientError, OSError, ValueError) as error:
            self._uses_fallback, self._repeats_tags = False, True
            reason = describe(error, self._secrets)
            raise DeliveryError(f"can't send to '{server.host}' port {server.port}: {reason}") from None
        except DeliveryError:
            self._uses_fallback, self._repeats_tags = False, True  # the server may have been upgraded
            raise

    async def _packets(self, reading: Reading) -> list[bytes]:
        server = self._server
        if server.type == "influxdb":
            written = lines.influx(reading, repeats_tags=self._repeats_tags)
        else:
            written = lines.graphite(reading, server.path)
        return await asyncio.to_thread(lines.packed, written, server.max_bytes)

    async def _send_lines(self, reading: Reading, addresses: Sequence[lookup.Address]) -> None:
        send = self._send_datagrams if self._server.protocol == "udp" else self._send_stream
        packets = await self._packets(reading)
        for address in addresses[:-1]:
            with contextlib.suppress(OSError):
                return await send(address, packets)
        return await send(addresses[-1], packets)

    async def _send_datagrams(self, address: lookup.Address, packets: Sequence[bytes]) -> None:
        loop, burst = asyncio.get_running_loop(), 0
        with socket.socket(address[0], socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as connection:
            await loop.sock_connect(connection, (address[1], self._server.port))
            for packet in packets:
                await loop.sock_sendall(connection, packet)
                if (burst := burst + len(packet)) >= _BURST_BYTES:
                    burst = 0
                    await clock.sleep(_PAUSE_S)
            await clock.sleep(REFUSAL_WAIT_S)
            if number := connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                raise OSError(number, os.strerror(number))

    async def _send_stream(self, address: lookup.Address, packets: Sequence[bytes]) -> None:
        loop = asyncio.get_running_loop()
        with socket.socket(address[0], socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as connection:
            async with asyncio.timeout(self._server.timeout_s or None):
                await loop.sock_connect(connection, (address[1], self._server.port))
            await loop.sock_sendall(connection, b"".join(packets))
            # Graphite never answers. It closes its end when it has read everything.
            connection.shutdown(socket.SHUT_WR)
            if await loop.sock_recv(connection, 1):
                raise DeliveryError(
                    f"port {self._server.port} is not a port for Graphite's plain text, because it has sent "
                    "a reply; choose the port for plain text, which is usually 2003"
                )

    async def _send_by_http(self, reading: Reading, addresses: Sequence[lookup.Address]) -> None:
        server = self._server
        tls: ssl.SSLContext | bool = False
        if server.protocol == "https":
            tls = await asyncio.to_thread(outgoing_tls.context, verify=server.verify)
        connector = aiohttp.TCPConnector(resolver=_Resolved(addresses), ssl=tls)
        async with aiohttp.ClientSession(connector=connector) as session:
            send = self._send_influx if server.type == "influxdb" else self._send_otlp
            await send(reading, partial(self._post, session))

    async def _post(
        self,
        session: aiohttp.ClientSession,
        path: str,
        query: Mapping[str, str],
        headers: Mapping[str, str],
        body: bytes,
    ) -> _Answer:
        server = self._server
        host = f"[{server.host}]" if ":" in server.host else server.host
        url = f"{server.protocol}://{host}:{server.port}{path}"
        data = aiohttp.BytesPayload(memoryview(body))
        async with (
            asyncio.timeout(server.timeout_s or None),
            session.post(url, params=query, headers=headers, data=data, allow_redirects=False) as response,
        ):
            answer = await read_start(response.content, _ANSWER_BYTES)
            return _Answer(response.status, response.content_type, answer)

    async def _send_influx(self, reading: Reading, post: _Post) -> None:
        server, headers = self._server, {"Content-Type": "text/plain; charset=utf-8"}
        token = {"Authorization": f"Token {server.secret}"} if server.secret else {}
        login = (
            {"Authorization": f"Basic {base64.b64encode(server.secret.encode()).decode()}"} if token else {}
        )
        query = {"org": server.organization, "bucket": server.bucket}
        for body in await self._packets(reading):
            if not self._uses_fallback:
                answer = await post(f"{server.path}/api/v2/write", query, headers | token, body)
                # InfluxDB 2 reports an unknown bucket in JSON. Versions before 1.8 lack the whole path.
                self._uses_fallback = answer.status == 404 and answer.content_type != "application/json"
            if self._uses_fallback:
                answer = await post(f"{server.path}/write", {"db": server.bucket}, headers | login, body)
            if self._repeats_tags and answer.status in (400, 422) and b"vmid" in answer.body:
                self._repeats_tags = False
                return await self._send_influx(reading, post)
            self._check(answer)
        return None

    async def _send_otlp(self, reading: Reading, post: _Post) -> None:
        server, encoding = self._server, otlp.PROTOBUF if self._uses_fallback else otlp.JSON
        headers = {**settings.pairs(server.secret), "Content-Type": encoding.content_type}
        headers |= {"Content-Encoding": "gzip"} if server.gzip else {}

        def bodies() -> list[bytes]:
            plain = otlp.requests(reading, encoding, server.attributes, server.max_bytes)
            return [gzip.compress(body, 1) for body in plain] if server.gzip else plain

        for number, body in enumerate(await asyncio.to_thread(bodies)):
            answer = await post(server.path, {}, headers, body)
            # A receiver without JSON should answer 415, but some just fail to parse it.
            if answer.status in (400, 415) and number == 0 and not self._uses_fallback:
                self._uses_fallback = True
                return await self._send_otlp(reading, post)
            self._check(answer)
            count, why = encoding.rejected(answer.body)
            if count:
                reason = excerpt(why, self._secrets) or "it names no reason"
                raise DeliveryError(f"the server rejects {count} of the values: {reason}")
        return None

    def _check(self, answer: _Answer) -> None:
        message = f"the server answered {http_status(answer.status)}"
        if 300 <= answer.status < 400:
            raise DeliveryError(f"{message}; enter the address that it redirects to")
        if answer.content_type == "text/html" and answer.body:
            raise DeliveryError(f"{message} with a web page; check the port and the path")
        if not 200 <= answer.status < 300:
            start = excerpt(answer.body.decode(errors="replace"), self._secrets)
            raise DeliveryError(f"{message}: {start}" if start else message)


def _secrets(server: Server) -> list[str]:
    """Returns the secret and its parts, such as the password in ``Basic BASE64``. A server may repeat any."""
    texts = [server.secret]
    for value in settings.pairs(server.secret).values() if server.type == "opentelemetry" else ():
        scheme, _, credentials = value.partition(" ")
        texts += [value, credentials]
        if scheme.lower() == "basic":
            with contextlib.suppress(ValueError):
                texts.append(base64.b64decode(credentials).decode())
    return [*texts, *(text.partition(":")[2] for text in texts)]
