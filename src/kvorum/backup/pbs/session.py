"""Speaks HTTP/2 with a Proxmox Backup Server, about one snapshot. Blocks.

A session never reconnects. If it ends before ``POST /finish``, the server discards the new snapshot.
"""

from __future__ import annotations

import contextlib
import io
import json
import select
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Protocol, Self

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.exceptions import H2Error
from h2.settings import SettingCodes, Settings

from kvorum.backup.pbs.formats import MAX_BLOB_BYTES
from kvorum.core.limited import Allowance
from kvorum.storage import StorageError
from kvorum.storage.kinds.pbs.server import Action, Client, Server, Values, with_query

REQUEST_S = 600.0
"""How long a server that answers pings may take for a whole request with a body of up to 16 MiB."""
FINISH_S = 1800.0
"""The same for ``/finish``, which waits for the server's disks."""
_INDEX_BYTES_S = 100_000
"""A larger download gets the time that it takes at this rate."""
_GOODBYE_S = 2.0
_POLLS = 30
_FRAME_BYTES = 256 << 10
_WINDOW_BYTES = 64 << 20
_MAX_BODY_BYTES = MAX_BLOB_BYTES + 1024
_SETTINGS = {
    SettingCodes.ENABLE_PUSH: 0,
    SettingCodes.INITIAL_WINDOW_SIZE: _WINDOW_BYTES,
    SettingCodes.MAX_FRAME_SIZE: _FRAME_BYTES,
    SettingCodes.MAX_HEADER_LIST_SIZE: 64 << 10,
}


@dataclass(slots=True)
class Request:
    """A request that has been sent, and its answer so far."""

    sink: Callable[[bytes], object] | None
    """Receives a successful answer's body, which is otherwise collected in ``body``."""
    limit: int
    has_body: bool
    left_s: float
    """The rest of the request's time. It runs only while a thread sends the request or waits for it."""
    status: int = 0
    size: int = 0
    body: io.BytesIO = field(default_factory=io.BytesIO)
    done: bool = False


class Name(Protocol):
    """Selects a snapshot, of a guest or of a host."""

    @property
    def values(self) -> Values: ...


class Snapshot(Protocol):
    """A snapshot on a server."""

    @property
    def server(self) -> Server: ...
    @property
    def name(self) -> Name: ...


class Session:
    """A connection that writes or reads one snapshot. Threads may share it. Raises ``StorageError``."""

    def __init__(self, client: Client, snapshot: Snapshot, *, writing: bool) -> None:
        self.server = snapshot.server
        self._action = Action(f"{'write' if writing else 'read'} '{snapshot.name}'")
        path, protocol = ("/backup", "backup") if writing else ("/reader", "backup-reader")
        self._socket = client.upgrade(
            path, f"proxmox-{protocol}-protocol-v1", snapshot.name.values, self._action
        )
        self._socket.settimeout(self.server.patience_s / 2)
        self._h2 = H2Connection(H2Configuration(client_side=True))
        self._open: dict[int, Request] = {}
        self._lock = threading.Lock()
        self._receiver = threading.Lock()
        """Is held by the one thread that receives for all. It waits without ``_lock``, so others can send."""
        self._poll = select.poll()
        self._poll.register(self._socket, select.POLLIN)
        self._failure: StorageError | None = None
        self._refused: Request | None = None
        """The first upload or command that the server has refused."""
        self._has_settings = False
        # All settings go into the first frame, because a server may acknowledge two frames only once.
        self._h2.local_settings = Settings(client=True, initial_values=_SETTINGS)
        self._h2.max_inbound_frame_size = _FRAME_BYTES
        deadline = Allowance.of(self.server.patience_s)
        with self._exclusive():
            self._h2.initiate_connection()
            self._h2.increment_flow_control_window(_WINDOW_BYTES)
            while not self._has_settings:
                self._receive(deadline)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with self._socket:
            if not self._open:
                self._say_goodbye()

    def get(
        self, path: str, values: Values, sink: Callable[[bytes], object] | None = None, limit: int = 0
    ) -> bytes:
        """Download a file or a chunk. With ``sink``, that function gets the body, of at most ``limit``."""
        return self.wait(self._send("GET", with_query(path, values), "", b"", sink, limit))

    def upload(self, path: str, values: Values, blob: bytes) -> Request:
        """Send a blob, without waiting for the answer."""
        target = with_query(path, {**values, "encoded-size": len(blob)})
        return self._send("POST", target, "application/octet-stream", blob)

    def command(self, verb: str, path: str, values: Values) -> Request:
        """Send parameters as JSON, without waiting for the answer. A POST repeats them as a query."""
        target = with_query(path, values) if verb == "POST" else path
        if not values:
            return self._send(verb, target, "", b"")
        return self._send(verb, target, "application/json", json.dumps(values).encode())

    def wait(self, request: Request) -> bytes:
        """Returns the body of a request's answer."""
        with self._receiver:
            deadline = Allowance.of(request.left_s)
            while not request.done:
                is_silent = not self._await_data(request, deadline)
                with self._exclusive():
                    if not request.done:
                        self._receive(deadline, is_silent=is_silent)
        if request.status != HTTPStatus.OK:
            raise self._refusal(request)
        body, request.body = request.body, io.BytesIO()
        return body.getvalue()

    def _await_data(self, request: Request, deadline: Allowance) -> bool:
        """Returns false if the server stays silent. A thread that sends may receive the answer meanwhile."""
        with self._exclusive():
            self._flush(deadline)
        step_ms = min(self.server.patience_s / 2, deadline.rest_s) / _POLLS * 1000
        return any(request.done or self._poll.poll(step_ms) for _ in range(_POLLS))

    def _say_goodbye(self) -> None:
        """Let the server close the connection, so that it sees no error, and unlocks the snapshot."""
        deadline = Allowance.of(_GOODBYE_S)
        with contextlib.suppress(StorageError, OSError), self._exclusive():
            self._h2.close_connection()
            self._flush(deadline)
            while self._read(deadline, _GOODBYE_S):
                continue

    def _send(
        self,
        verb: str,
        target: str,
        content_type: str,
        body: bytes,
        sink: Callable[[bytes], object] | None = None,
        limit: int = 0,
    ) -> Request:
        headers = [(":method", verb), (":scheme", "https"), (":authority", self.server.address)]
        headers += [(":path", target), *([("content-type", content_type)] if body else [])]
        limit = limit or _MAX_BODY_BYTES
        allowed_s = FINISH_S if target == "/finish" else REQUEST_S
        allowed_s += max(0, limit - _MAX_BODY_BYTES) / _INDEX_BYTES_S
        h2, request, rest = self._h2, Request(sink, limit, bool(body), allowed_s), memoryview(body)
        deadline = Allowance.of(allowed_s)
        with self._exclusive():
            while h2.open_outbound_streams >= h2.remote_settings.max_concurrent_streams:
                self._receive(deadline)
            stream = h2.get_next_available_stream_id()
            self._open[stream] = request
            h2.send_headers(stream, headers, end_stream=not body)
            while rest and not request.done:  # the server may refuse a request before it has the body
                room = min(h2.local_flow_control_window(stream), h2.max_outbound_frame_size, _FRAME_BYTES)
                if room <= 0:
                    self._receive(deadline)
                    continue
                h2.send_data(stream, bytes(rest[:room]), end_stream=room >= len(rest))
                rest = rest[room:]
                self._flush(deadline)
            self._flush(deadline)
        request.left_s = deadline.rest_s
        if request.done and request.status != HTTPStatus.OK:
            raise self._refusal(request)
        return request

    @contextlib.contextmanager
    def _exclusive(self) -> Iterator[None]:
        """Give one thread the connection. After a failure of the connection, every later use fails too."""
        with self._lock:
            if self._failure is not None:
                raise self._refusal(self._refused) if self._refused else self._failure
            try:
                yield
            except (_Broken, H2Error) as error:
                cause = error.__cause__ or ValueError("the answer is not valid HTTP/2")
                self._failure = self._last_refusal(cause) or self._failure or self.server.lost(cause)
                self._socket.close()
                raise self._failure from None

    def _last_refusal(self, cause: BaseException) -> StorageError | None:
        """Returns the error that the server has reported before it closed the connection, if any."""
        if not isinstance(cause, TimeoutError):
            with contextlib.suppress(OSError, H2Error, _Broken):
                deadline = Allowance.of(_GOODBYE_S)
                while self._open and (data := self._read(deadline, 0.1)):
                    self._handle(data)
        return self._refusal(self._refused) if self._refused else None

    def _refusal(self, request: Request) -> StorageError:
        if not request.status:
            return self.server.lost(ConnectionResetError())
        return self.server.refusal(self._action, request.status, request.body.getvalue())

    def _flush(self, deadline: Allowance) -> None:
        rest = memoryview(self._h2.data_to_send())
        try:
            while rest:
                self._set_timeout(deadline, self.server.patience_s)
                rest = rest[self._socket.send(rest) :]
        except OSError as error:
            raise _Broken from error

    def _read(self, deadline: Allowance, silence_s: float) -> bytes:
        """Returns one TLS record, of at most 16 KiB. Raises ``OSError``."""
        self._set_timeout(deadline, silence_s)
        return self._socket.recv(_FRAME_BYTES)

    def _set_timeout(self, deadline: Allowance, silence_s: float) -> None:
        if self._socket.gettimeout() != (timeout_s := min(deadline.seconds_left(), silence_s)):
            self._socket.settimeout(timeout_s)

    def _receive(self, deadline: Allowance, *, is_silent: bool = False) -> None:
        """Wait for the next frame. A silent server gets a ping, to tell a slow one from a dead one."""
        while True:
            if is_silent:
                self._h2.ping(b"kvorum\0\0")
            self._flush(deadline)
            try:
                data = self._read(deadline, self.server.patience_s / 2)
            except OSError as error:
                if is_silent or not isinstance(error, TimeoutError):
                    raise _Broken from error
                is_silent = True
                continue
            if not data:
                raise _Broken from ConnectionResetError()
            if self._handle(data):
                return
            is_silent = False

    def _handle(self, data: bytes) -> bool:
        """Process data from the server, and return whether it has completed a frame."""
        arrived = self._h2.receive_data(data)
        for event in arrived:
            request = self._open.get(getattr(event, "stream_id", 0))
            if isinstance(event, events.RemoteSettingsChanged):
                self._has_settings = True
            elif isinstance(event, events.ConnectionTerminated):
                self._failure = self.server.lost(ConnectionResetError())
            elif request is None:
                continue
            elif isinstance(event, events.ResponseReceived):
                status = dict(event.headers).get(b":status", b"")
                is_valid = len(status) == 3 and status.isdigit()
                request.status = int(status) if is_valid else HTTPStatus.BAD_GATEWAY
                if request.status != HTTPStatus.OK and request.has_body:
                    self._refused = self._refused or request
            elif isinstance(event, events.DataReceived):
                self._h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                self._take(request, event.data)
            elif isinstance(event, events.StreamEnded | events.StreamReset):
                if isinstance(event, events.StreamReset) and request.status == HTTPStatus.OK:
                    request.status = 0
                request.done = True
                del self._open[event.stream_id]
        return bool(arrived)

    def _take(self, request: Request, data: bytes) -> None:
        request.size += len(data)
        if request.size > request.limit:
            raise _Broken from ValueError("the answer is too large")
        if request.sink is not None and request.status == HTTPStatus.OK:
            request.sink(data)
        else:
            request.body.write(data)


class _Broken(Exception):
    """The connection can't be used any more. ``__cause__`` says why."""
