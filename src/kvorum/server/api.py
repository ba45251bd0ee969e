"""Answers API requests: identifies the caller, finds the method, and calls it or forwards the request.

Both pveproxy and pvedaemon use the class ``Api``. A request for another node is forwarded to that node.
pveproxy passes protected methods (those that need root) to pvedaemon. All other methods are called in the
daemon's own process. There is no middleware between the request and the method: ``Router`` finds the
method, and ``Caller`` calls it.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import replace
from typing import cast
from urllib.parse import unquote, urlencode

from aiohttp import hdrs, web

from kvorum.api.access import Authentication, Credentials, NodeCall
from kvorum.api.declaration import (
    Caller,
    Identity,
    Match,
    Pairs,
    Route,
    Router,
    Streamed,
    Trait,
    WebSocketHandler,
    read_form,
    read_json,
)
from kvorum.api.declaration.declare import NEW_CONNECTION_S
from kvorum.api.tasks.follow import Follower
from kvorum.cluster.rename.names import FORMER, present_name
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import AuthenticationError, HandledBy, KvorumError, NotImplementedHere, ParameterError
from kvorum.core.ids import Upid
from kvorum.server import credentials, replies
from kvorum.server.connection import Connection
from kvorum.server.description import Description
from kvorum.server.events import PATH as PATH_OF_EVENTS
from kvorum.server.events import Events
from kvorum.server.events.ring import Right
from kvorum.server.forward import FORWARDED, DaemonForwarder, NodeForwarder
from kvorum.server.sockets import is_websocket_request, serve_websocket
from kvorum.server.uploaded import UploadedFile
from kvorum.store import Store

PREFIX = "/api2/"
METRICS = "/metrics"
"""The path that Prometheus reads."""
BODY_TIMEOUT_S = 30.0
MAX_ANONYMOUS_BODY_BYTES = 16 << 10
"""The maximum body size in bytes for a request without credentials, such as a login or a cluster join."""

_MAX_BYTES_IN_LOOP = 32 << 10
"""A larger body is parsed in a thread."""
_READ_ONLY_VERBS = frozenset({"GET", "HEAD", "OPTIONS"})


class TooManyRedirections(KvorumError):
    """A request that was already forwarded once would have to be forwarded again."""

    code = 599


class Api:
    """Handles the API requests of one daemon.

    Four arguments of the constructor are optional:

    - ``daemon`` is the object that forwards protected methods to pvedaemon. pvedaemon itself passes ``None``.
    - ``trusted`` returns the identity of a client that needs no credentials, such as a local command.
    - ``events`` serves the event streams.
    - ``follow`` returns a reader for the log of a task on this node.
    """

    def __init__(
        self,
        router: Router,
        store: Store,
        caller: Caller,
        authentication: Authentication,
        nodes: NodeForwarder,
        daemon: DaemonForwarder | None = None,
        trusted: Callable[[web.BaseRequest], Identity | None] = lambda request: None,
        events: Events | None = None,
        follow: Callable[[str], Follower] | None = None,
    ) -> None:
        self._router = router
        self._store = store
        self._caller = caller
        self._authentication = authentication
        self._nodes = nodes
        self._daemon = daemon
        self._trusted = trusted
        self._events = events
        self._follow = follow
        self._description = Description()

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Answer a request for a path below ``/api2/``, or for ``/metrics``.

        Errors become error responses. Only cancellation and ``ConnectionError`` propagate.
        """
        path = request.raw_path.partition("?")[0]
        if path == METRICS:
            return await self.handle_as(request, "/kvorum/metrics", replies.TEXT)
        response_format, slash, rest = path[len(PREFIX) :].partition("/")
        if response_format in replies.FORMATS:
            return await self.handle_as(request, (slash + rest).rstrip("/") or "/", response_format)
        if self._description.handles_path(path):
            return self._description.handle(request, path)
        if path == PATH_OF_EVENTS:
            return await self.handle_as(request, path, response_format)
        unsupported = NotImplementedHere(f"unknown format '{response_format[:20]}'; use /api2/json")
        return replies.failure(unsupported, response_format)

    async def handle_as(
        self, request: web.BaseRequest, path: str, response_format: str
    ) -> web.StreamResponse:
        """Answer a request as if it were for ``path`` (without ``/api2/json``)."""
        query = request.raw_path.partition("?")[2]
        try:
            if path == PATH_OF_EVENTS:
                return await self._stream(request, query)
            return await self._answer(request, path, query, response_format)
        except KvorumError as error:
            return replies.failure(error, response_format)
        except web.HTTPRequestEntityTooLarge:
            return replies.reply({"data": None, "message": "the body is too large\n"}, 413, "body too large")
        except (ConnectionError, asyncio.CancelledError):
            raise
        except Exception as error:
            response = replies.unexpected(error, f"{request.method} {path}", response_format)
            if request.writer.output_size and request.transport is not None:
                request.transport.abort()  # shows the client that the response is incomplete
            return response

    async def _answer(
        self, request: web.BaseRequest, path: str, query: str, response_format: str
    ) -> web.StreamResponse:
        match = self._router.match(request.method, path)
        _check_format(match, response_format)
        if (refusal := _refuse_old_connection(request, match, response_format)) is not None:
            return refusal
        creds = credentials.read(request.headers)
        if creds.token and self._daemon is not None and not match.has(Trait.PUBLIC):
            return await self._forward_token_request(request, creds, self._daemon)
        identity = self._identify(request, path, creds, match)
        target = match.target
        if match.has(Trait.ON_NODE):
            match = self._resolve_node(match)
            node = match.values["node"]
            if node != self._store.node and not (match.has(Trait.WORKS_OFFLINE) and self._is_offline(node)):
                self._require_login(identity, match)
                self._check_not_forwarded(request, node)
                return await self._nodes.forward(request, node, self._local_command_headers(creds, identity))
        if match.has(Trait.PROTECTED) and self._daemon is not None:
            self._require_login(identity, match)
            body = (
                await _read_anonymous_body(request)
                if match.has(Trait.PUBLIC) and request.body_exists
                else None
            )
            return await self._daemon.forward(request, _address(request), body)
        if identity is not None:
            await match.load()
        if match.has(Trait.UPLOAD):
            # Check the permission before the client sends a file. The path names the object.
            self._caller.authorise(match, identity, read_form(query))
            fields, file = await UploadedFile.begin(request, BODY_TIMEOUT_S)
            upload_parameters = [*read_form(query), *fields]
            return replies.result(
                await self._caller.call(match, identity, upload_parameters, file), response_format
            )
        anonymous = self._daemon is not None and (identity is None or match.has(Trait.PUBLIC))
        parameters = await self._parameters(request, query, short=anonymous)
        if creds.node_ticket:
            self._authentication.check_parameters(
                creds,
                parameters,
                once=request.method == hdrs.METH_POST,  # refuse a replayed POST; other verbs may be retried
            )
        self._caller.authorise(match, identity, parameters)
        if isinstance(target, Route) and target.method.websocket:
            handler = cast(WebSocketHandler, await self._caller.call(match, identity, parameters))
            if not is_websocket_request(request):
                raise ParameterError({}, "this is a websocket; send 'Upgrade: websocket'")
            return await serve_websocket(
                request, handler, self._access_rechecker(creds, match, identity, parameters)
            )
        return await self._call(request, match, creds, identity, parameters, response_format)

    async def _call(
        self,
        request: web.BaseRequest,
        match: Match,
        creds: Credentials,
        identity: Identity | None,
        parameters: Pairs,
        response_format: str,
    ) -> web.StreamResponse:
        """Call a method. If it finds that another node must handle the request, forward the request."""
        try:
            answer = await self._caller.answer(match, identity, parameters)
        except HandledBy as other:
            return await self._hand_over(request, other, creds, identity, response_format)
        if isinstance(answer.result, Streamed):
            recheck = self._access_rechecker(creds, match, identity, parameters)
            return await replies.streamed(request, answer.result, recheck)
        return replies.result(answer.result, response_format, answer.warnings)

    async def _hand_over(
        self,
        request: web.BaseRequest,
        other: HandledBy,
        creds: Credentials,
        identity: Identity | None,
        response_format: str,
    ) -> web.StreamResponse:
        """Pass a request on to another node or another method, which checks the caller's rights again."""
        if other.parameters is not None and other.node == self._store.node:
            match, pairs = self._router.match(request.method, other.path), [*other.parameters.items()]
            await match.load()
            self._caller.authorise(match, identity, pairs)
            return await self._call(request, match, creds, identity, pairs, response_format)
        self._check_not_forwarded(request, other.node)
        headers, body = self._local_command_headers(creds, identity), await request.read()
        _, mark, query = request.raw_path.partition("?")
        if other.parameters is not None:
            mark, query, body = "", "", urlencode(other.parameters).encode()
            headers |= {hdrs.CONTENT_TYPE: "application/x-www-form-urlencoded"}
            headers |= {hdrs.CONTENT_LENGTH: str(len(body))}
        raw_path = f"{PREFIX}{response_format}{other.path}{mark}{query}" if other.path else ""
        return await self._nodes.forward(request, other.node, headers, body=body or None, raw_path=raw_path)

    async def _forward_token_request(
        self, request: web.BaseRequest, creds: Credentials, daemon: DaemonForwarder
    ) -> web.StreamResponse:
        """Forward a request that carries an API token to pvedaemon. Only root may read token secrets.

        Raises ``AuthenticationError`` if the token does not exist.
        """
        self._authentication.require_active_token(creds)
        return await daemon.forward(request, _address(request))

    def _identify(
        self, request: web.BaseRequest, path: str, creds: Credentials, match: Match
    ) -> Identity | None:
        address = _address(request)
        if not creds:
            trusted = self._trusted(request)
            return trusted or (
                Identity(user="nobody@none", address=address) if match.has(Trait.PUBLIC) else None
            )
        if match.has(Trait.PUBLIC) and not creds.node_ticket:
            # A client that logs in again may still send its old cookie. Ignore it.
            return Identity(user="nobody@none", address=address)
        return self._authentication.identify(
            creds,
            modifies=request.method not in _READ_ONLY_VERBS and not _is_non_browser_upload(request, match),
            address=address,
            call=NodeCall(self._store.node, request.method, unquote(path)) if creds.node_ticket else None,
        )

    def _access_rechecker(
        self, creds: Credentials, match: Match, identity: Identity | None, parameters: Pairs
    ) -> Callable[[], None]:
        """Returns a callback that checks that a websocket's or download's user is still authorised.

        The callback raises the same errors as ``Caller.authorise``.
        """

        def recheck() -> None:
            if match.has(Trait.PUBLIC) or identity is None:
                return
            if not self._authentication.still_valid(creds, identity):
                raise AuthenticationError("you were logged out")
            self._caller.authorise(match, identity, parameters)

        return recheck

    async def _stream(self, request: web.BaseRequest, query: str) -> web.StreamResponse:
        """Stream the events, or one task's log. The task may be on another node."""
        if request.method != hdrs.METH_GET or self._events is None:
            raise NotImplementedHere(f"Method '{request.method} /events' not implemented")
        creds = credentials.read(request.headers)
        if creds.token and self._daemon is not None:
            return await self._forward_token_request(request, creds, self._daemon)

        def identify() -> Identity | None:
            if not creds:
                return self._trusted(request)
            return self._authentication.identify(creds, modifies=False, address=_address(request))

        identity = identify()
        if identity is None or identity.node is not None:
            raise AuthenticationError("No ticket").because(ErrorCode.SESSION_EXPIRED)
        parameters = dict(read_form(query))
        task = parameters.pop("task", None)
        if parameters:
            raise ParameterError(dict.fromkeys(parameters, "this parameter does not exist; use task=UPID"))
        if task is None:
            return await self._events.listen(request, identity, identify)
        try:
            upid = Upid.parse(task)
        except ValueError as error:
            raise ParameterError({"task": str(error)}) from None
        node = self._current_node_name(upid.node)
        if node != self._store.node:
            self._check_not_forwarded(request, node)
            return await self._nodes.forward(request, node, self._local_command_headers(creds, identity))
        if self._daemon is not None:
            return await self._daemon.forward(request, _address(request))
        assert self._follow is not None, "pvedaemon knows its tasks"
        self._events.require(identity, Right(f"/nodes/{node}", "Sys.Audit", upid.user))
        return await self._events.follow(request, identity, self._follow(task), identify)

    def _require_login(self, identity: Identity | None, match: Match) -> None:
        """Reject a client that is not logged in, before any resources are spent on forwarding its request.

        Permissions are checked later, by the daemon that runs the method.
        """
        if identity is None and not match.has(Trait.PUBLIC):
            self._caller.authorise(match, None, ())

    def _resolve_node(self, match: Match) -> Match:
        node = match.values["node"]
        current = self._store.node if node == "localhost" else self._current_node_name(node)
        return match if current == node else replace(match, values={**match.values, "node": current})

    def _current_node_name(self, node: str) -> str:
        """Returns a node's current name. Task ids and bookmarks may still use a former name."""
        if node == self._store.node or node in self._store.membership.nodes:
            return node
        former = self._store.read(FORMER)
        return present_name(former.text, node) if former is not None else node

    def _is_offline(self, node: str) -> bool:
        return not self._store.membership.is_online(node)

    def _check_not_forwarded(self, request: web.BaseRequest, node: str) -> None:
        """Raise ``TooManyRedirections`` if another node has already forwarded the request."""
        if FORWARDED in request.headers:
            raise TooManyRedirections(
                f"too many redirections: node '{request.headers[FORWARDED][:64]}' sent a request for "
                f"node '{node}' to node '{self._store.node}'"
            )

    def _local_command_headers(self, creds: Credentials, identity: Identity | None) -> dict[str, str]:
        """Returns the authentication headers for forwarding a local command's request to another node.

        A local command sends no credentials, so a new ticket is issued for it. The result is empty if the
        request has credentials of its own.
        """
        if creds or identity is None:
            return {}
        ticket, csrf = self._authentication.issue(identity.user)
        return {hdrs.AUTHORIZATION: f"PVEAuthCookie={ticket}", credentials.CSRF_HEADER: csrf}

    async def _parameters(self, request: web.BaseRequest, query: str, *, short: bool) -> Pairs:
        """Returns the parameters in the query and the body.

        With ``short``, the body may have at most ``MAX_ANONYMOUS_BODY_BYTES``.
        """
        pairs = read_form(query) if query else ()
        if not request.body_exists:
            return pairs
        try:
            async with asyncio.timeout(BODY_TIMEOUT_S):
                body = await (_read_anonymous_body(request) if short else request.read())
        except TimeoutError:
            raise ParameterError({}, f"the body was not received within {BODY_TIMEOUT_S:g} s") from None
        if len(body) > _MAX_BYTES_IN_LOOP:
            return [*pairs, *await asyncio.to_thread(_parse_body, request.content_type, body)]
        return [*pairs, *_parse_body(request.content_type, body)]


async def _read_anonymous_body(request: web.BaseRequest) -> bytes:
    """Read the request body from a client that is not logged in.

    Raises ``HTTPRequestEntityTooLarge`` if the body exceeds ``MAX_ANONYMOUS_BODY_BYTES``, and
    ``ParameterError`` if it does not arrive in time.
    """
    size, body = request.content_length or 0, b""
    try:
        async with asyncio.timeout(BODY_TIMEOUT_S):
            while size <= MAX_ANONYMOUS_BODY_BYTES and (chunk := await request.content.readany()):
                body += chunk
                size = max(size, len(body))
    except TimeoutError:
        raise ParameterError({}, f"the body was not received within {BODY_TIMEOUT_S:g} s") from None
    if size > MAX_ANONYMOUS_BODY_BYTES:
        raise web.HTTPRequestEntityTooLarge(MAX_ANONYMOUS_BODY_BYTES, size)
    return body


def _parse_body(content_type: str, body: bytes) -> Pairs:
    if not body:
        return ()
    if content_type == "application/json":
        return read_json(body)
    if content_type in ("application/x-www-form-urlencoded", "application/octet-stream", "text/plain"):
        try:
            return read_form(body.decode("utf-8"))
        except UnicodeDecodeError:
            raise ParameterError({}, "the body is not UTF-8 text") from None
    raise ParameterError({}, f"the content type '{content_type[:80]}' is not supported; send a form or JSON")


def _check_format(match: Match, response_format: str) -> None:
    """Raise ``NotImplementedHere`` if the method does not support the requested response format."""
    if response_format == replies.PNG and not match.has(Trait.PICTURE):
        raise NotImplementedHere("this method returns no picture; use /api2/json")
    if response_format == replies.SPICE and not match.has(Trait.VIEWER_FILE):
        raise NotImplementedHere("this method returns no file for a viewer; use /api2/json")


def _is_non_browser_upload(request: web.BaseRequest, match: Match) -> bool:
    """Returns whether the request is an upload from a client other than a browser.

    Such an upload is accepted without a CSRF token, because existing clients send none. This is safe, since
    CSRF only affects browsers. A browser is recognised by its ``Origin`` header.
    """
    return match.has(Trait.UPLOAD) and hdrs.ORIGIN not in request.headers


def _refuse_old_connection(
    request: web.BaseRequest, match: Match, response_format: str
) -> web.Response | None:
    """Returns an error that closes the connection, if the method needs a newer one."""
    if not (match.has(Trait.NEW_CONNECTION) and request.remote):
        return None
    if time.monotonic() - cast(Connection, request.protocol).opened <= NEW_CONNECTION_S:
        return None
    error = KvorumError("this request needs a new connection; send it again").because(
        ErrorCode.OLD_CONNECTION
    )
    response = replies.failure(error, response_format)
    response.force_close()
    return response


def _address(request: web.BaseRequest) -> str:
    """Returns the client's address.

    On pvedaemon's Unix socket, ``request.remote`` is empty, so pveproxy passes the address in
    ``X-Forwarded-For``.
    """
    return request.remote or request.headers.get(credentials.FORWARDED_FOR) or ""
