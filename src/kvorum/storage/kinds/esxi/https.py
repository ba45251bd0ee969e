"""Reads the files of an ESXi host over HTTPS. All calls block, and the only request is GET.

A file's path is ``DATASTORE/FOLDER/NAME``.
"""

from __future__ import annotations

import contextlib
import http.client
import re
import ssl
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from kvorum.core import outgoing_tls
from kvorum.core.connection_errors import describe, http_status
from kvorum.core.limited import Allowance, TooLarge
from kvorum.storage.errors import NoVolume, StorageError

DATACENTER = "ha-datacenter"
"""The name that every ESXi host gives to itself in its API."""
TIMEOUT_S = 20.0
"""How long a host may be silent."""
DEADLINE_S = 60.0
"""How long a host may take for its inventory, for the headers of an answer, or for a MiB of a file."""
MAX_ANSWER_BYTES = 16 << 20
MAX_REQUEST_BYTES = 64 << 20
_RANGE = re.compile(r"bytes (\d{1,20})-\d+/(\d{1,20})")


class HostAway(StorageError):
    """The host does not answer now, or has forgotten the session. A later attempt may succeed."""


class _OtherCertificate(OSError):
    """The certificate is not the pinned one. The argument is its fingerprint."""


@dataclass(frozen=True, slots=True)
class Address:
    """Where a host is, and how to recognize it. A ``fingerprint`` replaces the check of the issuer."""

    server: str
    port: int = 443
    fingerprint: str = ""
    verify: bool = True

    def __str__(self) -> str:
        return f"ESXi host '{self.server}'"

    def context(self, allowance: Allowance) -> ssl.SSLContext:
        """Returns the TLS settings. They check the certificate before anything is sent.

        Reads from their sockets fail beyond the ``allowance``, also within pyVmomi and ``http.client``.
        """
        pinned = self.fingerprint
        context = outgoing_tls.new_context(verify=self.verify and not pinned)

        class CheckedSocket(ssl.SSLSocket):
            def do_handshake(self, *arguments: Any) -> None:
                super().do_handshake(*arguments)
                certificate = self.getpeercert(binary_form=True) or b""
                if pinned and not outgoing_tls.has_fingerprint(certificate, pinned):
                    raise _OtherCertificate(outgoing_tls.fingerprint_of(certificate))

            def recv_into(self, *arguments: Any, **options: Any) -> int:
                self.settimeout(min(TIMEOUT_S, allowance.seconds_left()))
                allowance.use(count := super().recv_into(*arguments, **options))
                self.settimeout(TIMEOUT_S)
                return count

        context.sslsocket_class = CheckedSocket
        return context

    @contextlib.contextmanager
    def explained(self) -> Iterator[None]:
        """Turn the errors of a connection into ``StorageError`` or ``HostAway``."""
        try:
            yield
        except _OtherCertificate as error:
            raise StorageError(
                f"{self} has a certificate with the fingerprint {error.args[0]}, which is not the storage's "
                "'fingerprint'; compare it with the one on the host's console before you change the setting"
            ) from None
        except ssl.SSLCertVerificationError as error:
            raise StorageError(f"{self}: {describe(error)}; {self._how_to_pin()}") from None
        except TooLarge as error:
            raise StorageError(f"{self} sends too much ({error}); check the storage's 'server'") from None
        except (OSError, http.client.HTTPException) as error:
            reason = describe(error) if isinstance(error, OSError) else "the answer is incomplete or invalid"
            raise HostAway(
                f"{self} does not answer on port {self.port} ({reason}); check the host and the network"
            ) from None

    def _how_to_pin(self) -> str:
        try:
            text = ssl.get_server_certificate((self.server, self.port), timeout=TIMEOUT_S)
        except OSError:
            return "set 'fingerprint' to the SHA-256 fingerprint on the host's console"
        actual = outgoing_tls.fingerprint_of(ssl.PEM_cert_to_DER_cert(text))
        return f"if the host's console shows the fingerprint {actual}, set 'fingerprint' to it"


@dataclass(frozen=True, slots=True)
class Answer:
    """A range of a file, whose bytes are still to be read from ``body``."""

    body: http.client.HTTPResponse
    size: int | None
    """The size of the whole file, if the host tells it."""
    version: str
    """A text that changes with the file, or "" if the host tells nothing of the kind."""


class Connection:
    """One connection with a session's cookie. It reconnects if necessary. Raises ``StorageError``."""

    def __init__(self, address: Address, cookie: str) -> None:
        self._address, self._cookie, self._allowance = address, cookie, Allowance()
        self._http = http.client.HTTPSConnection(
            address.server, address.port, timeout=TIMEOUT_S, context=address.context(self._allowance)
        )
        self._body: http.client.HTTPResponse | None = None

    def close(self) -> None:
        if self._body is not None:
            self._body.close()
        self._http.close()

    def get(self, path: str, offset: int, length: int) -> Answer:
        """Request a range of a file. The unread rest of the previous answer is dropped."""
        body = self._request(path, {"Range": f"bytes={offset}-{offset + length - 1}"})
        if body.status == 416 and offset == 0:  # the file is shorter than the range
            body = self._request(path, {})
        version = f"{body.getheader('Last-Modified', '')}{body.getheader('ETag', '')}"
        part = _RANGE.fullmatch(body.getheader("Content-Range", ""))
        if body.status == 206 and part and int(part[1]) == offset:
            return Answer(body, int(part[2]), version)
        if body.status == 200 and offset == 0:
            return Answer(body, body.length, version)
        raise self._refusal(path, body.status)

    def _request(self, path: str, headers: dict[str, str]) -> http.client.HTTPResponse:
        if self._body is not None and not self._body.isclosed():
            self.close()
        datastore, _, name = path.partition("/")
        url = f"/folder/{quote(name)}?dcPath={DATACENTER}&dsName={quote(datastore, safe='')}"
        headers = {"Cookie": self._cookie, **headers}
        self._allowance.renew(DEADLINE_S, MAX_ANSWER_BYTES)
        with self._address.explained():
            try:
                self._http.request("GET", url, headers=headers)
                body = self._http.getresponse()
            except (ConnectionError, ssl.SSLEOFError):  # the host closes idle connections
                self.close()
                self._http.request("GET", url, headers=headers)
                body = self._http.getresponse()
        self._body = body
        return body

    def read(self, answer: Answer, length: int, *, exactly: bool = False) -> bytes:
        """Returns the next bytes of an answer."""
        self._allowance.renew(DEADLINE_S * max(1, length >> 20), length + MAX_ANSWER_BYTES)
        with self._address.explained():
            data = answer.body.read(length)
            if len(data) < length and (exactly or answer.body.length):
                raise http.client.IncompleteRead(b"")
            return data

    def _refusal(self, path: str, status: int) -> StorageError:
        text = f"{self._address} answers '{http_status(status)}' for '{path}'"
        if status in (401, 408, 429, 502, 503, 504):
            return HostAway(f"{text}; try again later")
        if status == 404:
            return NoVolume(f"{self._address} has no file '{path}'; check the VM's disks on the host")
        if status == 403:
            return StorageError(
                f"{text}; the user needs the right to browse the datastore and read its files"
            )
        if status in (200, 206):
            return StorageError(f"{self._address} does not send parts of '{path}'; connect without a proxy")
        return StorageError(f"{text}; a running VM locks its disks, so shut down every VM that uses the file")


class RemoteFile:
    """Reads a file with few requests, as long as the reads go forwards. Raises ``StorageError``."""

    def __init__(self, connection: Connection, path: str) -> None:
        self._connection, self._path = connection, path
        self._answer: Answer | None = None
        self._position = self._end = 0

    def read(self, offset: int, length: int, until: int) -> bytes:
        """Returns a range. A new request also asks for what follows, up to the offset ``until``."""
        answer, self._answer = self._answer, None
        if answer is None or offset < self._position or offset + length > self._end:
            wanted = max(length, min(until - offset, MAX_REQUEST_BYTES))
            answer = self._connection.get(self._path, offset, wanted)
            self._position, self._end = offset, offset + wanted
        for at in range(self._position, offset, 1 << 20):
            self._connection.read(answer, min(1 << 20, offset - at), exactly=True)
        data = self._connection.read(answer, length, exactly=True)
        self._answer, self._position = answer, offset + length
        return data
