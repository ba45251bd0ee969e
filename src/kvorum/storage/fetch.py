"""Downloads files over HTTP."""

from __future__ import annotations

import asyncio
import errno
import re
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote, urlsplit, urlunsplit

from kvorum.core import outgoing_tls
from kvorum.core.connection_errors import describe, http_status
from kvorum.core.limited import read_start
from kvorum.storage.errors import StorageError

if TYPE_CHECKING:
    import aiohttp

CONNECT_TIMEOUT_S = 10.0
READ_TIMEOUT_S = 60.0
"""How long a server may take for the headers, with all redirects, and then for each ``CHUNK_BYTES``."""
MAX_REDIRECTS = 5
CHUNK_BYTES = 64 << 10

AddressFilter = Callable[[str], bool]
"""A function that returns whether a download may connect to an IP address.

The function checks each connection, even after a redirect. If a proxy is used, this node still resolves the
URL's host name. The function then checks the host's addresses instead of the proxy's.
"""


def allow_any_address(address: str) -> bool:
    """Returns ``True`` for every address. This is the ``AddressFilter`` function for root's downloads."""
    return True


def redact_url(url: str) -> str:
    """Returns a URL without its user name and password, for logs and API responses."""
    parts = urlsplit(url)
    host = parts.netloc.rpartition("@")[2]
    return urlunsplit(parts._replace(netloc=host))


class RemoteFileInfo(NamedTuple):
    """The server's information about a file. ``size`` is in bytes, or -1 if unknown."""

    name: str
    type: str
    size: int
    start: int = 0
    """The place in the file at which the content of the answer begins."""


async def query_file_info(
    url: str, verify: bool, proxy: str = "", is_allowed: AddressFilter = allow_any_address
) -> RemoteFileInfo:
    """Returns a file's name, MIME type and size from a HEAD request. Raises ``StorageError``."""
    async with _request("HEAD", url, verify, proxy, is_allowed) as response:
        return _parse_file_info(response)


@asynccontextmanager
async def fetching(
    url: str,
    verify: bool,
    proxy: str = "",
    progress: Callable[[float], None] = lambda fraction: None,
    is_allowed: AddressFilter = allow_any_address,
    *,
    offset: int = 0,
) -> AsyncIterator[tuple[RemoteFileInfo, AsyncIterator[bytes]]]:
    """Starts a download, and yields the file's ``RemoteFileInfo`` and an iterator over its content.

    If the server sends the size, ``progress`` is called with the completed fraction, from 0 to 1. With
    ``offset``, the server is asked to leave out the file's first bytes; ``start`` tells whether it did.
    Raises ``StorageError``.
    """
    async with AsyncExitStack() as stack:
        response = await stack.enter_async_context(_request("GET", url, verify, proxy, is_allowed, offset))
        info = _parse_file_info(response)
        if response.status != 200 and info.start != offset:  # the file is shorter, or this is another part
            response = await stack.enter_async_context(_request("GET", url, verify, proxy, is_allowed))
            info = _parse_file_info(response)

        async def next_chunk() -> bytes:
            try:
                async with asyncio.timeout(READ_TIMEOUT_S):
                    return await read_start(response.content, CHUNK_BYTES)
            except TimeoutError:
                raise _too_slow(url, READ_TIMEOUT_S) from None

        async def chunks() -> AsyncIterator[bytes]:
            length = info.start
            while chunk := await next_chunk():
                length += len(chunk)
                if info.size > 0:
                    progress(min(1.0, length / info.size))
                yield chunk

        yield info, chunks()


async def read_whole(url: str, max_bytes: int, proxy: str) -> bytes:
    """Returns a small file. The caller sets the deadline. Raises ``StorageError``."""
    async with fetching(url, True, proxy) as (_, chunks):
        return b"".join([chunk async for chunk in at_most(chunks, max_bytes, url)])


async def at_most(chunks: AsyncIterator[bytes], max_bytes: int, url: str) -> AsyncIterator[bytes]:
    """Yields a download's chunks. Raises ``StorageError`` if they exceed ``max_bytes``."""
    length = 0
    async for chunk in chunks:
        if (length := length + len(chunk)) > max_bytes:
            raise StorageError(f"'{redact_url(url)}' has more than the {max_bytes} bytes that it may have")
        yield chunk


@asynccontextmanager
async def _request(
    verb: str, url: str, verify: bool, proxy: str, is_allowed: AddressFilter, offset: int = 0
) -> AsyncIterator[aiohttp.ClientResponse]:
    import aiohttp

    refused: list[str] = []

    def check(address: str) -> None:
        if not is_allowed(address):
            refused.append(address)
            raise PermissionError(errno.EPERM, "only root may download from this address")

    def create_socket(address_info: aiohttp.AddrInfoType) -> socket.socket:
        family, kind, protocol, _, address = address_info
        if not proxy:
            check(str(address[0]))
        return socket.socket(family, kind, protocol)

    async def check_proxied_request(
        request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        if proxy and is_allowed is not allow_any_address:
            for address in await addresses_of(request.url.raw_host or ""):
                check(address)
        return await send(request)

    timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT_S)
    for_headers = asyncio.timeout(READ_TIMEOUT_S)
    try:
        async with (
            for_headers,
            aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(socket_factory=create_socket),
                timeout=timeout,
                auto_decompress=False,
                middlewares=(check_proxied_request,),
            ) as session,
            session.request(
                verb,
                url,
                ssl=outgoing_tls.context(verify=verify),
                proxy=proxy or None,
                max_redirects=MAX_REDIRECTS,
                headers={"Accept-Encoding": "identity"} | ({"Range": f"bytes={offset}-"} if offset else {}),
            ) as response,
        ):
            for_headers.reschedule(None)
            if response.status != 200 and not (offset and response.status in (206, 416)):
                raise StorageError(f"'{redact_url(url)}' answered {http_status(response.status)}")
            yield response
    except TimeoutError as error:
        if not for_headers.expired() and not isinstance(error, aiohttp.ServerTimeoutError):
            raise  # the caller's own
        raise _too_slow(url, READ_TIMEOUT_S if for_headers.expired() else CONNECT_TIMEOUT_S) from None
    except (aiohttp.ClientError, ValueError) as error:
        raise StorageError(f"'{redact_url(url)}' {_fault(error, refused)}") from None


def _fault(error: Exception, refused: list[str]) -> str:
    """Returns what is wrong with a URL. ``refused`` has the addresses that the filter has refused."""
    import aiohttp

    if isinstance(error, aiohttp.InvalidURL):
        return "is not a URL; write for example https://SERVER/FILE"
    if isinstance(error, aiohttp.TooManyRedirects):
        return f"redirects more than {MAX_REDIRECTS} times; use the direct URL of the file"
    if refused:
        return (
            f"leads to {refused[0]}, which is an address of this node, the cluster or a local network; only "
            "root may download from there"
        )
    return f"can't be downloaded: {describe(error)}"


def _too_slow(url: str, timeout_s: float) -> StorageError:
    return StorageError(f"'{redact_url(url)}' did not answer within {timeout_s:g} s")


async def addresses_of(host: str) -> list[str]:
    """Returns the IP addresses of a host, or an empty list if this node can't resolve its name.

    A failed lookup is not an error, because in some networks only the proxy can resolve external names.
    """
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            address_infos = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError:
        return []
    return [str(address[0]) for *_, address in address_infos]


def _parse_file_info(response: aiohttp.ClientResponse) -> RemoteFileInfo:
    disposition = response.content_disposition
    name = disposition.filename if disposition and disposition.filename else ""
    size = response.headers.get("Content-Length", "")
    part = re.match(r"bytes ([0-9]{1,18})-", response.headers.get("Content-Range", ""))
    start = int(part[1]) if part and response.status == 206 else 0
    return RemoteFileInfo(
        name or unquote(urlsplit(str(response.url)).path.rpartition("/")[2]),
        response.content_type,
        start + int(size) if size.isdigit() else -1,
        start,
    )
