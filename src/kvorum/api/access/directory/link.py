"""Connects to an LDAP server, and uses Python's ``ssl`` for TLS.

The LDAP library's own TLS code would wait forever for a server that does not answer. So this module opens the
connection itself, and relays the data between the server and the library. The library talks to this module
through a local socket pair. Closing the socket pair ends any pending library call at once.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any, NoReturn
from urllib.parse import urlsplit

from kvorum.api.access.directory.settings import Directory
from kvorum.core import outgoing_tls
from kvorum.core.connection_errors import describe
from kvorum.core.errors import KvorumError
from kvorum.core.limited import Allowance, TooLarge

CONNECT_TIMEOUT_S = 5.0
START_TLS = "1.3.6.1.4.1.1466.20037"
"""The OID of the StartTLS request (RFC 4511, section 4.14)."""
_VERSIONS = {
    "tlsv1": ssl.TLSVersion.TLSv1,
    "tlsv1_1": ssl.TLSVersion.TLSv1_1,
    "tlsv1_2": ssl.TLSVersion.TLSv1_2,
    "tlsv1_3": ssl.TLSVersion.TLSv1_3,
}
_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
_log = logging.getLogger(__name__)


class Unreachable(KvorumError):
    """Raised if a directory server can't be reached, or stops answering."""


@asynccontextmanager
async def connected(directory: Directory, url: str, allowance: Allowance) -> AsyncIterator[Any]:
    """Yield an ``LDAPObject`` for one of the directory's servers. Raises ``Unreachable``.

    The connection is closed when the server has sent more bytes than the ``allowance`` has.
    """
    context = tls_context(directory) if directory.start_tls or url.startswith("ldaps") else None
    streams = await _connect(url, None if directory.start_tls else context)
    if directory.start_tls and context is not None:
        streams = await _encrypted(streams, context, url, allowance)
    async with _relayed(*streams, allowance) as connection:
        yield connection


@asynccontextmanager
async def _relayed(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, allowance: Allowance
) -> AsyncIterator[Any]:
    """Yield an ``LDAPObject`` that talks through these streams, and close them afterwards."""
    import ldap

    relay_end, library_end = socket.socketpair()
    from_library, to_library = await asyncio.open_connection(sock=relay_end)
    relays = [
        asyncio.create_task(_copy_stream(reader, to_library, allowance)),
        asyncio.create_task(_copy_stream(from_library, writer, Allowance())),
    ]
    try:
        connection = ldap.initialize("ldap://", fileno=library_end.detach())  # python-ldap closes this fd
        connection.set_option(ldap.OPT_REFERRALS, 0)
        yield connection
    finally:
        for task in relays:
            task.cancel()
        await asyncio.gather(*relays, return_exceptions=True)
        for stream in (to_library, writer):
            stream.transport.abort()


def tls_context(directory: Directory) -> ssl.SSLContext:
    """Returns the directory's TLS context. Raises ``KvorumError`` if a certificate can't be read."""
    try:
        context = outgoing_tls.new_context(verify=directory.verify, authorities=Path(directory.certificates))
        if directory.client_certificate:
            context.load_cert_chain(
                directory.client_certificate, directory.client_key or None, _refuse_passphrase
            )
        if directory.minimum_tls:
            context.minimum_version = _VERSIONS[directory.minimum_tls]
    except OSError as error:
        raise KvorumError(f"can't read the realm's certificates on this node: {describe(error)}") from None
    return context


def _refuse_passphrase() -> NoReturn:
    """Without this callback, OpenSSL would ask on the terminal, and block the daemon meanwhile."""
    raise KvorumError(
        "the realm's 'certkey' has a passphrase; store the key without one, readable by root only"
    )


async def _connect(url: str, context: ssl.SSLContext | None) -> _Streams:
    try:
        server = urlsplit(url)
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            return await asyncio.open_connection(server.hostname, server.port, ssl=context)
    except OSError as error:
        raise Unreachable(f"can't connect to the directory: {describe(error)}") from None
    except ValueError:
        raise Unreachable(
            "the address is invalid; write only a host name or an IP address, and the port's number in 'port'"
        ) from None


async def _encrypted(plain: _Streams, context: ssl.SSLContext, url: str, allowance: Allowance) -> _Streams:
    """Upgrade the connection with StartTLS, and return its new streams.

    The old streams and their ``LDAPObject`` are dropped with all that they have received. Anyone on the way
    can append a plain "the password is right" to the server's answer, and ``StreamWriter.start_tls`` would
    leave that in their buffers.
    """
    import ldap
    from ldap.extop import ExtendedRequest

    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            with ExitStack() as on_error:
                async with _relayed(*plain, allowance) as connection:
                    kept = on_error.enter_context(plain[1].get_extra_info("socket").dup())
                    await asyncio.to_thread(connection.extop_s, ExtendedRequest(START_TLS, None))
                on_error.pop_all()
            return await asyncio.open_connection(
                sock=kept, ssl=context, server_hostname=urlsplit(url).hostname
            )
    except TimeoutError:
        raise Unreachable(
            f"the directory did not start encryption within {CONNECT_TIMEOUT_S:.0f} s"
        ) from None
    except (ldap.LDAPError, OSError) as error:
        raise Unreachable(f"can't encrypt the connection: {describe(error)}") from None


async def _copy_stream(
    reader: asyncio.StreamReader, writer: asyncio.StreamWriter, allowance: Allowance
) -> None:
    """Copy from ``reader`` to ``writer`` until EOF or an error, then close ``writer``."""
    try:
        while data := await reader.read(1 << 16):
            allowance.use(len(data))
            writer.write(data)
            await writer.drain()
    except TooLarge:
        pass  # the allowance's owner reports it
    except OSError as error:
        _log.info("the connection to a directory was closed: %s", describe(error))
    writer.close()
