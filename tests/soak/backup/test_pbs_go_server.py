"""Runs a backup session through Go's HTTP/2 server."""

from concurrent.futures import ThreadPoolExecutor

from backup_server import MANIFEST, go_front
from unit.backup.test_pbs_session import (
    KEY,
    reader,
    server,  # noqa: F401
)

# ruff: noqa: F811


def test_every_session_with_the_http2_server_of_go_begins(server):
    with go_front(server) as port, ThreadPoolExecutor(10) as pool:

        def download(_):
            with reader(server, port) as session:
                return session.get("/download", {"file-name": MANIFEST})

        assert set(pool.map(download, range(50))) == {server.snapshots[KEY].files[MANIFEST]}
