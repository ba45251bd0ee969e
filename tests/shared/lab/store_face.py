"""Mounts a standalone in-process store, so that tests can run real programs on /etc/pve.

Only other processes may access the mount, because this process's event loop serves it. So the test itself
must not open a file or set a working directory there.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shlex
import subprocess
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.paths import Paths
from kvorum.store import StoreClient
from kvorum.store.daemon import running_store
from kvorum.store.protocol.events import Left, MembersChanged
from kvorum.store.replica_driver import ReplicaDriver

END = "the-end-of-the-test"
DEADLINE_S = 30


def unavailable() -> str:
    """Returns the reason why mounting is impossible on this machine, or an empty string."""
    if os.geteuid() != 0 or not Path("/dev/fuse").exists():
        return "mounting needs root and /dev/fuse"
    return ""


@dataclass
class Program:
    """A running program with line-based input and output."""

    process: asyncio.subprocess.Process

    async def read_line(self) -> str:
        """Returns the program's next line of output."""
        assert self.process.stdout is not None
        return (await asyncio.wait_for(self.process.stdout.readline(), DEADLINE_S)).decode().strip()

    def send_line(self, text: str) -> None:
        """Writes a line to the program's input."""
        assert self.process.stdin is not None
        self.process.stdin.write(f"{text}\n".encode())


@dataclass
class MountedStore:
    """The mounted file system and the store behind it."""

    mount_point: Path
    driver: ReplicaDriver
    client: StoreClient

    async def sh(self, script: str, *, check: bool = False) -> subprocess.CompletedProcess[str]:
        """Runs a bash script in the mount. With ``check``, it must succeed and print no errors."""
        result = await asyncio.to_thread(
            subprocess.run,
            ["bash", "-c", f"cd {shlex.quote(str(self.mount_point))} && {{ {script}\n}}"],
            capture_output=True,
            text=True,
            errors="replace",
            timeout=DEADLINE_S,
            env={**os.environ, "LC_ALL": "C"},
            stdin=subprocess.DEVNULL,
        )
        if check:
            assert (result.returncode, result.stderr) == (0, ""), result
        return result

    @contextlib.asynccontextmanager
    async def record_versions(self) -> AsyncIterator[list[tuple[str, str | None]]]:
        """Record each version of a file that another reader sees during the block.

        The list has (path, content) pairs, with the content ``None`` for a removed file. It is complete when
        the block ends.
        """
        await self.client.transact([])  # the client receives all earlier changes before this answer
        versions: list[tuple[str, str | None]] = []
        watch_started = asyncio.Event()

        async def watch() -> None:
            changes = self.client.watch()
            next_change = asyncio.ensure_future(anext(changes))
            await asyncio.sleep(0)
            watch_started.set()
            while True:
                change = await next_change
                if change.path == END:
                    return
                if not change.directory:
                    versions.append((change.path, change.file.text if change.file else None))
                next_change = asyncio.ensure_future(anext(changes))

        watcher = asyncio.create_task(watch())
        await watch_started.wait()
        try:
            yield versions
            await self.client.write(END, b"")
            await asyncio.wait_for(watcher, DEADLINE_S)
        finally:
            watcher.cancel()

    @contextlib.asynccontextmanager
    async def running(self, argv: list[str]) -> AsyncIterator[Program]:
        """Runs a program in the mount during the block, then closes its input and waits for it to exit."""
        process = await asyncio.create_subprocess_exec(
            "bash", "-c", f"cd {shlex.quote(str(self.mount_point))} && exec {shlex.join(argv)}",
            stdin=subprocess.PIPE, stdout=subprocess.PIPE,
        )  # fmt: skip
        try:
            yield Program(process)
            assert process.stdin is not None
            process.stdin.close()
            assert await asyncio.wait_for(process.wait(), DEADLINE_S) == 0
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()

    def lose_quorum(self) -> None:
        """Make the store leave its Corosync group, as it does when Corosync dies."""
        self.driver.feed(Left("corosync is away"))

    async def regain_quorum(self) -> None:
        """Makes the store rejoin its group, and waits until it is writable."""
        writable = asyncio.Event()
        unsubscribe = self.driver.listen(lambda _: writable.set() if self.driver.status.writable else None)
        self.driver.feed(MembersChanged((0, 2), frozenset({(self.driver.nodeid, 0)}), time.time()))
        await asyncio.wait_for(writable.wait(), DEADLINE_S)
        unsubscribe()


@contextlib.asynccontextmanager
async def mounted_store(root: Path) -> AsyncIterator[MountedStore]:
    """Runs a writable standalone store, mounted at ``root``/pve."""
    paths = Paths.under(root)
    async with (
        running_store(paths, node="n1", fuse=True, corosync=False) as driver,
        StoreClient(paths.store_socket) as client,
    ):
        await client.write("ready", b"")
        yield MountedStore(paths.etc_pve, driver, client)
