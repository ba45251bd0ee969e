"""Tests the HTTP/2 connection with a Proxmox Backup Server."""

import contextlib
import itertools
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from backup_server import MANIFEST, SECRET, STORE, TOKEN, backup_server

from kvorum.backup.pbs import session as sessions
from kvorum.backup.pbs.session import Session
from kvorum.storage import StorageError
from kvorum.storage.kinds.pbs.catalog import Name, Snapshot
from kvorum.storage.kinds.pbs.server import Action, Client, Server

KEY = ("", "vm", "104", 1773435604)


@pytest.fixture
def server(tmp_path):
    with backup_server(tmp_path) as server:
        server.plant(KEY, {"qemu-server.conf": "name: web\n"})
        yield server


def login_at(server, port=0, patience_s=60.0):
    return Server(
        host="127.0.0.1", port=port or server.port, datastore=STORE, username=TOKEN, password=SECRET,
        fingerprint=server.fingerprint, patience_s=patience_s,
    )  # fmt: skip


def reader(server, port=0, patience_s=60.0):
    login = login_at(server, port, patience_s)
    return Session(Client(login), Snapshot(server=login, name=Name("vm", 104, KEY[3])), writing=False)


def test_a_thread_that_waits_for_an_answer_lets_others_send_their_requests(server):
    arrived, released = threading.Event(), threading.Event()
    files = server.snapshots[KEY].files
    with reader(server) as session, ThreadPoolExecutor(2) as pool:
        server.before = lambda request: arrived.set() or released.wait(60)
        first = pool.submit(session.get, "/download", {"file-name": MANIFEST})
        assert arrived.wait(60)
        try:
            second = pool.submit(session.command, "GET", "/download?file-name=client.log.blob", {}).result(20)
        finally:
            released.set()
        assert (session.wait(second), first.result()) == (files["client.log.blob"], files[MANIFEST])


def test_a_silent_server_fails_all_threads_that_wait(server):
    released = threading.Event()
    with reader(server) as session, ThreadPoolExecutor(3) as pool:
        session.server = Server(host="127.0.0.1", username=TOKEN, password=SECRET, patience_s=0.2)
        server.before = lambda request: released.wait(60)
        for answer in [pool.submit(session.get, "/download", {"file-name": MANIFEST}) for _ in range(3)]:
            with pytest.raises(StorageError, match="no answer in time"):
                answer.result()
        released.set()


@contextlib.contextmanager
def endless(server, start, repeated, pause_s=0.01):
    """Yields the port of a server that sends one answer until the client closes the connection."""

    def serve():
        with (
            contextlib.suppress(OSError),
            server.tls.wrap_socket(listener.accept()[0], server_side=True) as connection,
        ):
            connection.recv(1 << 16)
            for data in itertools.chain([start], itertools.repeat(repeated)):
                connection.sendall(data)
                if server.closed.wait(pause_s):
                    return

    with socket.create_server(("127.0.0.1", 0)) as listener:
        (thread := threading.Thread(target=serve, daemon=True)).start()
        yield listener.getsockname()[1]
        thread.join(60)
        assert not thread.is_alive(), "the client has not closed the connection"


OK, CHUNKED = b"HTTP/1.1 200 OK\r\n", b"Transfer-Encoding: chunked\r\n\r\n"
UPGRADED = b"HTTP/1.1 101 Switching Protocols\r\n\r\n"
SETTINGS, PONG = bytes.fromhex("000000 04 00 00000000"), bytes.fromhex("000008 06 01 00000000") + bytes(8)


@pytest.mark.parametrize(
    ("start", "repeated"),
    [(OK, b"a"), (OK + b"\r\n", b" "), (OK + CHUNKED, b"1\r\n \r\n"), (b"", b"HTTP/1.1 100 Go on\r\n\r\n")],
)
def test_an_answer_that_trickles_ends_at_the_deadline(server, start, repeated):
    with endless(server, start, repeated) as port, pytest.raises(StorageError, match="no answer in time"):
        Client(login_at(server, port, 0.3)).call("GET", "/version", {}, Action("ask"), str)


@pytest.mark.parametrize("start", [OK + b"\r\n", OK + CHUNKED + b"7fffffff\r\n"])
def test_an_endless_answer_ends_at_the_size_limit(server, start):
    with endless(server, start, bytes(1 << 20), 0) as port, pytest.raises(StorageError, match="than 32 MiB"):
        Client(login_at(server, port)).call("GET", "/version", {}, Action("ask"), str)


def test_a_session_that_never_begins_ends_at_the_deadline(server):
    with endless(server, UPGRADED, PONG) as port, pytest.raises(StorageError, match="no answer in time"):
        reader(server, port, 0.3)


@pytest.mark.parametrize("upload", [False, True])
def test_a_request_in_a_session_ends_at_the_deadline_although_the_server_answers_pings(
    server, monkeypatch, upload
):
    monkeypatch.setattr(sessions, "REQUEST_S", 0.3)
    with (
        endless(server, UPGRADED + SETTINGS, PONG) as port,
        reader(server, port) as session,
        pytest.raises(StorageError, match="no answer in time"),
    ):
        session.wait(session.upload("/blob", {}, bytes(1 << 20 if upload else 1)))


def test_a_session_ends_in_order_and_the_snapshot_is_free_afterwards(server):
    with reader(server) as session:
        session.get("/download", {"file-name": MANIFEST})
    assert (server.goodbyes, server.snapshots[KEY].users) == (1, 0)
