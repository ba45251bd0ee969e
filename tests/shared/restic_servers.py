"""Starts real servers for restic on loopback, behind a line that counts the bytes, and can drop.

    async with serving("s3", folder) as server:
        await cluster.call("POST", "/kvorum/cluster/offsite", {"storage": "away", **server.settings})

The REST and S3 servers are rclone's. ``make soak-tools`` installs one that has ``serve s3``. The SFTP
server is OpenSSH's, and a stand-in for ssh connects to it.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import socket
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from restic_repository import PASSWORD, create_repository

RCLONE = shutil.which("rclone", path=f"{Path(__file__).parents[2]}/build/servers/bin:{os.environ['PATH']}")
SFTP_SERVER = "/usr/lib/openssh/sftp-server"
_SSH = """#!/bin/bash
while [ "$1" != -p ]; do shift; done
exec 3<>"/dev/tcp/127.0.0.1/$2" || exit 255
cat <&0 >&3 2>/dev/null &
sender=$!
cat <&3 2>/dev/null &
wait -n
kill $sender $! 2>/dev/null
exit 255
"""
_USER, _SECRET = "kvorum", "secret-of-the-server"
needs_rest_and_sftp = pytest.mark.skipif(
    not (RCLONE and Path(SFTP_SERVER).exists()), reason="needs rclone and openssh-sftp-server"
)
needs_servers = pytest.mark.skipif(
    not RCLONE or b"\n  s3 " not in subprocess.run([RCLONE, "serve", "--help"], capture_output=True).stdout,
    reason="needs rclone 1.65, which 'make soak-tools' installs from conda-forge if it finds micromamba",
)


@dataclass
class Server:
    """A server with one repository."""

    folder: Path
    address: str = ""
    uploaded: int = 0
    downloaded: int = 0
    cuts: list[int] = field(default_factory=list)
    """The line drops a connection after the first of these numbers of bytes, then after the next one."""
    refusals: int = 0
    """How many new connections the line turns away after each drop."""
    _refusing: int = 0

    def passes(self, count: int) -> int:
        """Returns how many of the next bytes get through."""
        if not self.cuts:
            return count
        if count <= self.cuts[0]:
            self.cuts[0] -= count
            return count
        self._refusing = self.refusals
        return self.cuts.pop(0)

    def accepts(self) -> bool:
        """Returns whether a new connection gets through."""
        self._refusing -= 1
        return self._refusing < 0

    @property
    def settings(self) -> dict[str, str]:
        """The settings of a storage."""
        if self.address.startswith("sftp:"):
            return {"repository": self.address, "password": PASSWORD}
        return {
            "repository": self.address,
            "username": _USER,
            "server-password": _SECRET,
            "password": PASSWORD,
        }

    def restic(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Run restic with the credentials that the cluster has. Call this in a thread."""
        login = {"AWS_ACCESS_KEY_ID": _USER, "AWS_SECRET_ACCESS_KEY": _SECRET, "RESTIC_PASSWORD": PASSWORD}
        address = self.address.replace("rest:http://", f"rest:http://{_USER}:{_SECRET}@")
        command = ["restic", "--no-cache", "--repo", address, *arguments]
        return subprocess.run(command, env=os.environ | login, input=stdin, text=True, capture_output=True)


async def _pump(
    server: Server, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, counter: str
) -> None:
    with contextlib.suppress(OSError):
        while data := await reader.read(1 << 20):
            passing = server.passes(len(data))
            setattr(server, counter, getattr(server, counter) + passing)
            writer.write(data[:passing])
            await writer.drain()
            if passing < len(data):
                return


_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@contextlib.asynccontextmanager
async def _line(server: Server, connect: Callable[[], Awaitable[_Streams]]) -> AsyncIterator[int]:
    """Yields the port at which the line begins."""

    async def forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            if not server.accepts():
                return
            answers, requests = await connect()
            ways = (reader, requests, "uploaded"), (answers, writer, "downloaded")
            pumps = [asyncio.create_task(_pump(server, *way)) for way in ways]
            try:
                await asyncio.wait(pumps, return_when=asyncio.FIRST_COMPLETED)
            finally:
                requests.close()
                for pump in pumps:
                    pump.cancel()

    async with await asyncio.start_server(forward, "127.0.0.1", 0) as listener:
        yield listener.sockets[0].getsockname()[1]


@contextlib.asynccontextmanager
async def serving_sftp(folder: Path, patch: pytest.MonkeyPatch) -> AsyncIterator[Server]:
    """Yields an SFTP server, and puts the stand-in for ssh on the path."""
    server, processes = Server(folder / "backups"), contextlib.ExitStack()
    create_repository(server.folder)
    (folder / "ssh").write_text(_SSH)
    (folder / "ssh").chmod(0o700)
    patch.setenv("PATH", str(folder), prepend=":")

    async def connect() -> _Streams:
        ours, theirs = socket.socketpair()
        with theirs:
            process = processes.enter_context(subprocess.Popen([SFTP_SERVER], stdin=theirs, stdout=theirs))
        processes.callback(process.kill)
        return await asyncio.open_connection(sock=ours)

    with processes:
        async with _line(server, connect) as port:
            server.address = f"sftp://kvorum@127.0.0.1:{port}/{server.folder}"
            yield server


@contextlib.asynccontextmanager
async def serving(kind: str, folder: Path, *, certificate: Path | None = None) -> AsyncIterator[Server]:
    """Yields an ``s3``, a ``rest`` or an ``append-only`` REST server. ``certificate`` has the key too."""
    server = Server(folder / "backups")
    create_repository(server.folder)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    rest = ["restic", "--cache-objects=false", "--user", _USER, "--pass", _SECRET]
    options = {
        "s3": ["s3", "--auth-key", f"{_USER},{_SECRET}", "--no-cleanup", "--etag-hash", ""],
        "rest": rest,
        "append-only": [*rest, "--append-only"],
    }[kind]
    options += ["--cert", certificate, "--key", certificate] if certificate else []
    command = [RCLONE, "--config", "", "--quiet", "serve", *options, "--addr", f"127.0.0.1:{port}", folder]
    with subprocess.Popen(command) as process:
        try:
            await _until_listening(port, process)
            async with _line(server, lambda: asyncio.open_connection("127.0.0.1", port)) as outer:
                url = f"{'https' if certificate else 'http'}://127.0.0.1:{outer}/{server.folder.name}"
                server.address = f"{'s3' if kind == 's3' else 'rest'}:{url}"
                yield server
        finally:
            process.kill()


async def _until_listening(port: int, process: subprocess.Popen[bytes]) -> None:
    while True:
        assert process.poll() is None, "the server has ended"
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
            return
        await asyncio.sleep(0.05)
