"""Calls the API of other nodes with this node's ticket."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import TypedDict
from urllib.parse import quote, urlencode

import aiohttp
import msgspec
from aiohttp import hdrs
from yarl import URL

from kvorum.api.access import Authentication, NodeCall
from kvorum.api.declaration import Caller, Identity, Page, Peers, Router, plain
from kvorum.core.connection_errors import describe
from kvorum.core.error_codes import ErrorCode, read_cause
from kvorum.core.errors import (
    AuthenticationError,
    DeadlineExceeded,
    KvorumError,
    NotImplementedHere,
    ParameterError,
    PermissionDenied,
    Unreachable,
)
from kvorum.server.certificates import Certificates
from kvorum.server.credentials import PARAMETERS_HEADER
from kvorum.server.forward import CONNECT_TIMEOUT_S, NodeForwarder, server_name, unreachable
from kvorum.store import Store

_ERRORS_BY_STATUS: Mapping[int, type[KvorumError]] = {
    401: AuthenticationError,
    403: PermissionDenied,
    501: NotImplementedHere,
    595: Unreachable,
    596: DeadlineExceeded,
}
_QUERY_VERBS = frozenset({"GET", "DELETE"})


class _Answer(TypedDict, total=False):
    data: object
    message: str
    errors: dict[str, str]
    cause: object
    causes: dict[str, object]


class NodePeers(Peers):
    """Calls any node. Calls to the local node run in this process, and the others go to ``other_nodes``."""

    def __init__(self, store: Store, router: Router, caller: Caller, other_nodes: Peers) -> None:
        self._store = store
        self._router = router
        self._caller = caller
        self._other_nodes = other_nodes

    async def call(
        self,
        node: str,
        verb: str,
        path: str,
        parameters: Mapping[str, object] | None = None,
        *,
        timeout: float = 10.0,
    ) -> object:
        if node != self._store.node:
            return await self._other_nodes.call(node, verb, path, parameters, timeout=timeout)
        try:
            async with asyncio.timeout(timeout):
                return await self._local(verb, path, form_fields(parameters or {}))
        except TimeoutError:
            raise DeadlineExceeded(f"'{verb} {path}' did not end within {timeout:g} s") from None

    async def _local(self, verb: str, path: str, pairs: list[tuple[str, str]]) -> object:
        match = self._router.match(verb, path)
        identity = Identity(user=f"{self._store.node}@node", node=self._store.node, address="local")
        await match.load()
        self._caller.authorise(match, identity, pairs)
        result = await self._caller.call(match, identity, pairs)
        return plain(result.rows if isinstance(result, Page) else result)


class HttpsPeers(Peers):
    """Calls the other nodes over HTTPS."""

    def __init__(
        self, store: Store, authentication: Authentication, nodes: NodeForwarder, certificates: Certificates
    ) -> None:
        self._store = store
        self._authentication = authentication
        self._nodes = nodes
        self._certificates = certificates

    async def call(
        self,
        node: str,
        verb: str,
        path: str,
        parameters: Mapping[str, object] | None = None,
        *,
        timeout: float = 10.0,
    ) -> object:
        pairs = form_fields(parameters or {})
        base, address = self._nodes.address(node)
        url = f"{base}/api2/json{quote(path, safe='/:@!~%')}"
        form = urlencode(pairs)
        if verb in _QUERY_VERBS and form:
            url = f"{url}?{form}"
        ticket = self._authentication.node_ticket(self._store.node, NodeCall(node, verb, path))
        headers = {
            hdrs.AUTHORIZATION: f"KvorumNode={quote(ticket)}",
            PARAMETERS_HEADER: quote(self._authentication.parameters_signature(ticket, pairs)),
        }
        if verb not in _QUERY_VERBS and form:
            headers[hdrs.CONTENT_TYPE] = "application/x-www-form-urlencoded"
        try:
            async with (
                asyncio.timeout(timeout),
                self._nodes.session().request(
                    verb,
                    URL(url, encoded=True),
                    headers=headers,
                    data=form.encode() if verb not in _QUERY_VERBS else None,
                    ssl=self._certificates.client(),
                    server_hostname=server_name(node),
                    timeout=aiohttp.ClientTimeout(total=timeout, sock_connect=CONNECT_TIMEOUT_S),
                ) as response,
            ):
                body = await response.read()
        except (aiohttp.ClientConnectorError, aiohttp.ServerTimeoutError) as error:
            raise unreachable(node, address, error) from None
        except TimeoutError:
            raise DeadlineExceeded(
                f"node '{node}' ({address}) did not answer '{verb} {path}' within {timeout:g} s"
            ).because(ErrorCode.NODE_UNREACHABLE, node=node) from None
        except aiohttp.ClientError as error:
            raise Unreachable(
                f"node '{node}' ({address}) did not complete its answer: {describe(error)}"
            ).because(ErrorCode.NODE_UNREACHABLE, node=node) from None
        return _data(node, response.status, response.reason or "", body)


def _data(node: str, status: int, reason: str, body: bytes) -> object:
    """Returns the answer's ``data``, or raises the error in the answer."""
    try:
        answer = msgspec.json.decode(body, type=_Answer)
    except msgspec.DecodeError:
        raise KvorumError(f"node '{node}' sent an invalid answer: {status} {reason}") from None
    if status == 200:
        return answer.get("data")
    message = (answer.get("message") or reason).rstrip("\n")
    if status == 400:
        causes = {name: read_cause(cause) for name, cause in answer.get("causes", {}).items()}
        raise ParameterError(answer.get("errors") or {}, message, causes=causes)
    raise _ERRORS_BY_STATUS.get(status, KvorumError)(message).with_cause(read_cause(answer.get("cause")))


def form_fields(parameters: Mapping[str, object]) -> list[tuple[str, str]]:
    """Returns parameters as form fields.

    A list becomes one field per item, booleans become 1 and 0, and ``None`` values are left out.
    """
    pairs: list[tuple[str, str]] = []
    for name, value in parameters.items():
        for item in value if isinstance(value, list | tuple) else [value]:
            if item is not None:
                pairs.append((name, str(int(item)) if isinstance(item, bool) else str(item)))
    return pairs
