"""Connects to a Proxmox Backup Server, logs in, and calls its management API. All functions block.

The server's certificate is checked before anything is sent.
"""

from __future__ import annotations

import contextlib
import http.client
import io
import json
import re
import socket
import ssl
import time
from collections.abc import Iterator, Mapping
from typing import Annotated, Any, NamedTuple, cast
from urllib.parse import quote, urlencode

import msgspec

from kvorum.core import outgoing_tls
from kvorum.core.connection_errors import describe, excerpt, http_status
from kvorum.core.limited import Allowance, TooLarge
from kvorum.storage.errors import NoSpace, StorageError

Values = Mapping[str, object]
PORT = 8007
CONNECT_DEADLINE_S = 5.0
ANSWER_DEADLINE_S = 60.0
LOCK_WAIT_S = 5.0
"""How long to repeat a request that meets a lock. The server unlocks a snapshot only after a session."""
_TICKET_LIFE_S = 3600.0
MAX_ANSWER_BYTES = 32 << 20
MAX_ANSWER_VALUES = 1_000_000
"""A decoded value takes up to about 100 bytes, however short it is in the answer. A backup has about 30."""
_ERROR_BYTES = 64 << 10
_HEADER_SAFE = "!#$&'()*+-./:<=>?@[]^_`{|}~"
_FULL = re.compile(r"no space left|ENOSPC|quota exceeded|EDQUOT", re.IGNORECASE)
_DENIED = re.compile(r"permission check failed|missing (?:permissions? ')?Datastore\.", re.IGNORECASE)
_LOCKED = re.compile(r"unable to acquire .{0,300}lock|already in use", re.IGNORECASE)


class Refused(StorageError):
    """The server has answered a request with an error."""

    reason = "the login is not valid"
    """The server's own words."""


class NotPermitted(Refused):
    """The user or token lacks a privilege on the server."""


class Locked(Refused):
    """Another task on the server, such as a verification, has locked the snapshot."""


class Action(NamedTuple):
    """Describes a request for an error message."""

    text: str
    """Completes "can't …", such as ``list the backups``."""
    privilege: str = "Datastore.Backup"
    """What the user needs on the server."""


class Server(msgspec.Struct, frozen=True, kw_only=True):
    """The address of a datastore, and the login."""

    storage: str = ""
    host: str
    port: int = PORT
    datastore: str = ""
    namespace: str = ""
    username: str
    password: str
    fingerprint: str = ""
    """The SHA-256 of the certificate. Without it, an authority that the node trusts must have signed it."""
    folder: str = ""
    """The node's directory for scratch files and logs."""
    patience_s: float = ANSWER_DEADLINE_S
    """How long a request to the management API may take, and how long a session may be silent."""

    def __repr__(self) -> str:
        return f"Server({self.address})"

    @property
    def address(self) -> str:
        """The host and the port."""
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_token(self) -> bool:
        """Whether the login is an API token, such as ``backup@pbs!kvorum``."""
        return "!" in self.username.rpartition("@")[2]

    @property
    def scope(self) -> dict[str, object]:
        """The parameter that selects the namespace."""
        return {"ns": self.namespace} if self.namespace else {}

    def message(self, text: str) -> str:
        """Returns an error's text with the storage's name."""
        return f"storage '{self.storage}': {text}" if self.storage else text

    def lost(self, error: BaseException) -> StorageError:
        """Returns the error for a connection that has failed."""
        if isinstance(error, TooLarge):
            return self._too_large()
        cause = "the answer is not valid HTTP" if type(error).__module__ == "http.client" else describe(error)
        if isinstance(error, ConnectionError | ssl.SSLEOFError | http.client.IncompleteRead):
            cause = describe(error) if isinstance(error, ConnectionRefusedError) else "it was closed"
        return StorageError(
            self.message(
                f"the connection to the backup server {self.address} failed ({cause}); check that the server "
                "is on and can be reached"
            )
        )

    def refusal(
        self, action: Action, status: int, body: bytes, secrets: tuple[str, ...] = ()
    ) -> StorageError:
        """Returns the error for an answer that reports a failure."""
        text = body[:_ERROR_BYTES].decode(errors="replace")
        with contextlib.suppress(ValueError, TypeError, KeyError, RecursionError):
            text = str(json.loads(text)["message"])
        reason = excerpt(text, (self.password, *secrets)).rstrip(".") or http_status(status)
        if status == http.HTTPStatus.UNAUTHORIZED:
            what = "secret of the token" if self.is_token else "password of"
            remedy = ", and enter it again (pvesm add or set, with --password)" if self.storage else ""
            return Refused(
                self.message(f"{self.address} rejects the {what} '{self.username}'; check it{remedy}")
            )
        if status == http.HTTPStatus.FORBIDDEN or _DENIED.search(text):
            path = "/".join(filter(None, ("/datastore", self.datastore, self.namespace)))
            return NotPermitted(
                self.message(
                    f"'{self.username}' may not {action.text}; on the backup server, give it the privilege "
                    f"{action.privilege} on {path}"
                )
            )
        if _FULL.search(text):
            return NoSpace(
                self.message(
                    f"datastore '{self.datastore}' on {self.address} is full; remove backups, and run a "
                    "garbage collection on the server"
                )
            )
        remedy = ""
        if "owner check failed" in text:
            remedy = (
                f"; on the backup server, change the owner of the guest's backups to '{self.username}', or "
                "use another namespace"
            )
        error = Locked if _LOCKED.search(reason) else Refused
        refused = error(self.message(f"can't {action.text}: {self.address} says: {reason}{remedy}"))
        refused.reason = reason
        return refused

    def decode(self, body: bytes, type: Any) -> Any:
        """Returns the member ``data`` of an answer as ``type``. Raises ``StorageError``."""
        if body.count(b",") > MAX_ANSWER_VALUES:
            raise self._too_large()
        try:
            data = msgspec.json.decode(body, type=_Answer[type]).data
            return msgspec.convert(None, type) if data is None else data
        except (msgspec.MsgspecError, ValueError, RecursionError):
            raise StorageError(
                self.message(
                    f"{self.address} does not answer like a Proxmox Backup Server; check 'server' and 'port'"
                )
            ) from None

    def _too_large(self) -> StorageError:
        return StorageError(
            self.message(
                f"the answer of {self.address} has more than {MAX_ANSWER_BYTES >> 20} MiB or "
                f"{MAX_ANSWER_VALUES} values; list the backups of one VM, or spread them over namespaces"
            )
        )


class _Answer[T](msgspec.Struct):
    data: T | None = None


class _Ticket(msgspec.Struct):
    ticket: Annotated[str, msgspec.Meta(max_length=4096)]
    csrf: Annotated[str, msgspec.Meta(max_length=4096)] = msgspec.field(
        default="", name="CSRFPreventionToken"
    )


class Client:
    """Sends requests to a server, each on a new connection. Its methods raise ``StorageError``."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self._ticket: _Ticket | None = None
        self._ticket_at = 0.0

    def call(self, verb: str, path: str, values: Values, action: Action, result: Any = None) -> Any:
        """Call a method below /api2/json, and return its data as the type ``result``, if that is given."""
        target, headers, body = f"/api2/json{path}", {"Connection": "close"}, b""
        if verb in ("GET", "DELETE"):
            target = with_query(target, values)
        else:  # not every server reads JSON here
            headers["Content-Type"], body = "application/x-www-form-urlencoded", urlencode(values).encode()
        connection, answer = self._request(verb, target, headers, body, action)
        connection.close()
        return None if result is None else self.server.decode(answer, result)

    def in_datastore(self, verb: str, method: str, values: Values, action: Action, result: Any = None) -> Any:
        """Call a method of the datastore, in the storage's namespace."""
        path = f"/admin/datastore/{self.server.datastore}/{method}"
        return self.call(verb, path, {**values, **self.server.scope}, action, result)

    def upgrade(self, path: str, protocol: str, values: Values, action: Action) -> ssl.SSLSocket:
        """Begin a session for one snapshot. Returns the connection, which then speaks HTTP/2."""
        server = self.server
        target = with_query(f"//api2/json{path}", {"store": server.datastore, **values, **server.scope})
        return self._request("GET", target, {"Connection": "Upgrade", "Upgrade": protocol}, b"", action)[0]

    def _request(
        self, verb: str, target: str, headers: Mapping[str, str], body: bytes, action: Action
    ) -> tuple[ssl.SSLSocket, bytes]:
        expected = http.HTTPStatus.SWITCHING_PROTOCOLS if "Upgrade" in headers else http.HTTPStatus.OK
        deadline, may_renew = time.monotonic() + LOCK_WAIT_S, self._ticket is not None
        while True:
            login, secrets = self._login()
            connection, status, answer = _exchange(self.server, verb, target, {**headers, **login}, body)
            if status == expected:
                return connection, answer
            connection.close()
            refusal = self.server.refusal(action, status, answer, secrets)
            if status == http.HTTPStatus.UNAUTHORIZED and may_renew:
                self._ticket, may_renew = None, False
            elif isinstance(refusal, Locked) and time.monotonic() < deadline:
                time.sleep(0.2)
            else:
                raise refusal

    def _login(self) -> tuple[dict[str, str], tuple[str, ...]]:
        """Returns the headers that identify the user, and the secrets in them besides the password."""
        server, ticket = self.server, self._ticket
        if server.is_token:
            token = quote(f"{server.username}:{server.password}", _HEADER_SAFE)
            return {"Authorization": f"PBSAPIToken={token}"}, ()
        if ticket is None or time.monotonic() - self._ticket_at > _TICKET_LIFE_S:
            ticket = self._new_ticket()
            self._ticket, self._ticket_at = ticket, time.monotonic()
        return {
            "Cookie": f"PBSAuthCookie={quote(ticket.ticket, _HEADER_SAFE)}",
            "CSRFPreventionToken": quote(ticket.csrf, _HEADER_SAFE),
        }, (ticket.ticket, ticket.csrf)

    def _new_ticket(self) -> _Ticket:
        server = self.server
        body = json.dumps({"username": server.username, "password": server.password}).encode()
        headers = {"Connection": "close", "Content-Type": "application/json"}
        connection, status, answer = _exchange(server, "POST", "/api2/json/access/ticket", headers, body)
        connection.close()
        if status != http.HTTPStatus.OK:
            raise server.refusal(Action("log in"), status, answer)
        ticket: _Ticket = server.decode(answer, _Ticket)
        if ":!tfa!" in ticket.ticket:
            raise Refused(server.message(f"'{server.username}' needs a second factor; use an API token"))
        return ticket


def with_query(path: str, values: Values) -> str:
    """Returns a request's target."""
    return f"{path}?{urlencode(values)}" if values else path


class _Reader(io.RawIOBase):
    """Gives ``HTTPResponse`` the bytes of a connection, within an allowance."""

    def __init__(self, connection: ssl.SSLSocket, allowance: Allowance, *, reads_ahead: bool) -> None:
        self._connection, self._allowance, self._reads_ahead = connection, allowance, reads_ahead

    def makefile(self, mode: str) -> io.IOBase:
        return io.BufferedReader(self) if self._reads_ahead else self

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        self._connection.settimeout(self._allowance.seconds_left())
        count = self._connection.recv_into(buffer)
        self._allowance.use(count)
        return count


def _exchange(
    server: Server, verb: str, target: str, headers: Mapping[str, str], body: bytes
) -> tuple[ssl.SSLSocket, int, bytes]:
    """Send one request on a new connection. Returns the connection, the status and the answer's body.

    The whole exchange has one deadline, so a server can't prolong it by sending slowly.
    """
    fields = {"Host": server.address, **headers, **({"Content-Length": str(len(body))} if body else {})}
    head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
    with _closed_on_failure(server, _connect(server)) as connection:
        allowance = Allowance.of(server.patience_s, MAX_ANSWER_BYTES)
        connection.settimeout(server.patience_s)
        connection.sendall(f"{verb} {target} HTTP/1.1\r\n{head}\r\n".encode() + body)
        # HTTP/2 begins right after the answer to an upgrade, so nothing may be read in advance.
        reader = _Reader(connection, allowance, reads_ahead="Upgrade" not in headers)
        with contextlib.closing(http.client.HTTPResponse(cast(socket.socket, reader))) as response:
            response.begin()
            answer = io.BytesIO()
            while part := response.read(1 << 16):
                answer.write(part)
            if response.length:
                raise ConnectionResetError
        return connection, response.status, answer.getvalue()


@contextlib.contextmanager
def _closed_on_failure(server: Server, connection: ssl.SSLSocket) -> Iterator[ssl.SSLSocket]:
    try:
        yield connection
    except (OSError, ValueError, http.client.HTTPException) as error:
        connection.close()
        raise server.lost(error) from None


def _connect(server: Server) -> ssl.SSLSocket:
    """Returns a connection whose certificate is the expected one."""
    try:
        if not server.fingerprint:
            with contextlib.suppress(ssl.SSLCertVerificationError):
                return _handshake(server, outgoing_tls.context())
        connection = _handshake(server, outgoing_tls.context(verify=False))
    except (OSError, UnicodeError) as error:
        raise server.lost(error) from None
    certificate = connection.getpeercert(binary_form=True) or b""
    if outgoing_tls.has_fingerprint(certificate, server.fingerprint):
        return connection
    connection.close()
    found = outgoing_tls.fingerprint_of(certificate).lower()
    fault = "is not the one in 'fingerprint'" if server.fingerprint else "is from no trusted authority"
    raise StorageError(
        server.message(
            f"the certificate of {server.address} {fault}, so the password was not sent; if the server's "
            f"dashboard shows the fingerprint {found}, enter that as 'fingerprint'"
        )
    )


def _handshake(server: Server, context: ssl.SSLContext) -> ssl.SSLSocket:
    with socket.create_connection((server.host, server.port), CONNECT_DEADLINE_S) as plain:
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        plain.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        return context.wrap_socket(plain, server_hostname=server.host)
