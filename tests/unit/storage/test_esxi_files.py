"""Tests reading files from a host that answers differently from VMware's simulator."""

from __future__ import annotations

import contextlib
import datetime
import http.client
import importlib
import io
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from kvorum.cluster.keys import certificates
from kvorum.storage import StorageError
from kvorum.storage.kinds.esxi import host as esxi_host
from kvorum.storage.kinds.esxi import https
from kvorum.storage.kinds.esxi.https import Address, Connection, HostAway, RemoteFile


class StrictHost:
    """Stands in for the HTTPS connection to a host that refuses a range beyond the end of its file."""

    def __init__(self, content: bytes, status: int = 0) -> None:
        self.content, self.status, self.statuses = content, status, list[int]()

    def request(self, method: str, url: str, headers: dict[str, str]) -> None:
        status, body, more = 200, self.content, ""
        if "Range" in headers:
            first, last = map(int, headers["Range"].removeprefix("bytes=").split("-"))
            status, body = (206, body[first : last + 1]) if last < len(body) else (416, b"")
            more = f"Content-Range: bytes {first}-{last}/{len(self.content)}\r\n" if body else ""
        self.statuses.append(self.status or status)
        head = f"HTTP/1.1 {self.statuses[-1]} X\r\n{more}Content-Length: {len(body)}\r\n\r\n"
        self.wire: Any = SimpleNamespace(makefile=lambda mode: io.BytesIO(head.encode() + body))

    def getresponse(self) -> http.client.HTTPResponse:
        response = http.client.HTTPResponse(self.wire)
        response.begin()
        return response

    def close(self) -> None:
        return


def connect(host: StrictHost, patch: pytest.MonkeyPatch) -> Connection:
    patch.setattr(http.client, "HTTPSConnection", lambda *arguments, **options: host)
    return Connection(Address("127.0.0.1", verify=False), "a=b")


@pytest.mark.parametrize("content", [b"", b"small"])
def test_a_file_that_is_shorter_than_the_range_is_read(
    monkeypatch: pytest.MonkeyPatch, content: bytes
) -> None:
    connection = connect(StrictHost(content), monkeypatch)
    answer = connection.get("ds/a.vmx", 0, 512)
    assert (answer.size, connection.read(answer, 512)) == (len(content), content)


def test_a_disk_is_not_requested_beyond_its_end(monkeypatch: pytest.MonkeyPatch) -> None:
    host = StrictHost(bytes(range(256)) * 4096 * 4 + b"end")
    file, size = RemoteFile(connect(host, monkeypatch), "ds/a-flat.vmdk"), len(host.content)
    for start, stop in ((0, 5), (3 << 20, 4 << 20), (4 << 20, size)):
        assert file.read(start, stop - start, size) == host.content[start:stop]
    assert host.statuses == [206]
    assert file.read(1, 2, 3) == host.content[1:3]


@pytest.mark.parametrize("status", [408, 429, 503])
def test_a_busy_host_is_waited_for(monkeypatch: pytest.MonkeyPatch, status: int) -> None:
    with pytest.raises(HostAway, match="try again later"):
        connect(StrictHost(b"", status), monkeypatch).get("ds/a.vmx", 0, 512)


@contextlib.contextmanager
def endless_host(
    folder: Path, start: bytes, piece: bytes, pause_s: float, status: int = 200
) -> Iterator[Address]:
    """Serves one request with an answer that never ends. The block ends when the client has hung up."""
    authority = certificates.make_authority(datetime.datetime.now(datetime.UTC))
    (folder / "host.pem").write_bytes(authority.key + authority.certificate)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "host.pem")

    def serve() -> None:
        with (
            contextlib.suppress(OSError),
            context.wrap_socket(listener.accept()[0], server_side=True) as peer,
        ):
            peer.recv(1 << 16)
            peer.sendall(b"HTTP/1.1 %d X\r\n" % status + start)
            while True:
                peer.sendall(piece)
                time.sleep(pause_s)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        (thread := threading.Thread(target=serve, daemon=True)).start()
        yield Address("127.0.0.1", listener.getsockname()[1], verify=False)
        thread.join(30)
        assert not thread.is_alive()


@pytest.mark.parametrize(
    ("start", "piece", "pause_s", "error"),
    [
        (b"Name: ", b"x", 0.02, "no answer in time"),
        (b"\r\n", b" ", 0.02, "no answer in time"),
        (b"\r\n", b" " * 4096, 0, "more than 1 MiB"),
        (b"Content-Encoding: gzip\r\n\r\n", b"x", 0.02, "invalid"),
    ],
    ids=["slow headers", "slow body", "endless", "compressed"],
)
def test_an_inventory_ends_at_its_limits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, start: bytes, piece: bytes, pause_s: float, error: str
) -> None:
    importlib.import_module("pyVmomi")  # not within the deadline
    monkeypatch.setattr(esxi_host, "DEADLINE_S", 1.0 if "time" in error else 60.0)
    monkeypatch.setattr(esxi_host, "MAX_ANSWER_BYTES", 1 << 20)
    with endless_host(tmp_path, start, piece, pause_s) as address, pytest.raises(StorageError, match=error):
        esxi_host.Host(address, "root", "secret").inventory()


def test_a_file_that_trickles_is_given_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(https, "DEADLINE_S", 1.0)
    with (
        endless_host(tmp_path, b"\r\n", b"x", 0.02) as address,
        contextlib.closing(Connection(address, "a=b")) as connection,
        pytest.raises(HostAway, match="no answer in time"),
    ):
        RemoteFile(connection, "ds/a-flat.vmdk").read(0, 1 << 20, 0)


@pytest.mark.parametrize("status", [200, 500])
def test_an_empty_soap_answer_gets_one_sentence(tmp_path: Path, status: int) -> None:
    body = b'<s:Envelope xmlns:s="http://schemas.xmlsoap.org/soap/envelope/"><s:Body/></s:Envelope>'
    with (
        endless_host(
            tmp_path, b"Content-Length: %d\r\n\r\n%b" % (len(body), body), b" ", 0.02, status
        ) as address,
        pytest.raises(StorageError, match="does not answer like ESXi"),
    ):
        esxi_host.Host(address, "root", "secret").inventory()
