"""Writes to the store during the fault tests. Runs inside a node (``python -c``) until its input ends.

The arguments are NAME, WAY and SEED. WAY is ``fuse`` (through /etc/pve) or ``socket`` (through StoreClient).

The script prints one JSON line before each operation, and another with the outcome. Both lines have the
host's monotonic time in seconds. The outcomes are:

- ``done``: the write was acknowledged.
- ``refused`` or ``conflict``: nothing was written.
- ``unknown``: the write may or may not have taken effect.
"""

from __future__ import annotations

import asyncio
import errno
import hashlib
import json
import os
import random
import sys
import threading
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

ROOT = "/etc/pve"
EPOCH_S = 15
"""The interval at which the writers switch to new shared files.

The linearizability checker can only handle a short history for each file.
"""
OUTCOME_BY_ERRNO = {errno.EROFS: "refused", errno.EEXIST: "conflict"}


class Writer:
    """The base of both kinds of writer. It names and reports operations, and has a seeded random source."""

    def __init__(self, name: str, seed: str) -> None:
        self.name = name
        self.random = random.Random(seed)
        self.number = 0
        self.ended = threading.Event()
        threading.Thread(target=self._await_end, daemon=True).start()

    def _await_end(self) -> None:
        sys.stdin.read()
        self.ended.set()

    def begin(self, name: str, kind: str, path: str, data: bytes, **fields: object) -> None:
        """Report that an operation begins."""
        report = {"id": name, "kind": kind, "path": path, "sha": hashlib.sha256(data).hexdigest(), **fields}
        print_json({**report, "start": time.monotonic()})

    def next(self) -> str:
        """Returns a unique name for an operation."""
        self.number += 1
        return f"{self.name}.{self.number}"

    def content(self, name: str) -> bytes:
        """Returns the content for an unshared file: ``name``, repeated.

        The size is about 50 to 2,000 bytes. One file in a hundred has about 270 kB.
        """
        size = 270_000 if self.random.random() < 0.01 else self.random.randint(50, 2000)
        return (name + "\n").encode() * (size // (len(name) + 1) + 1)

    def shared(self, kind: str) -> str:
        """Returns the path of a file that all writers currently share."""
        return f"chaos/{kind}/{int(time.monotonic()) // EPOCH_S}-{self.random.randint(0, 1)}"


def print_json(report: dict[str, object]) -> None:
    """Prints one JSON line with a single write, so that it arrives completely or not at all."""
    os.write(1, json.dumps(report).encode() + b"\n")


def report_outcome(name: str, outcome: str, text: str = "", version: int = 0) -> None:
    """Report how an operation ended."""
    print_json(
        {"id": name, "end": time.monotonic(), "outcome": outcome, "text": text[:300], "version": version}
    )


# --- through /etc/pve --------------------------------------------------------------------------------------


class FuseWriter(Writer):
    """Creates, replaces and renames files by system calls."""

    def run(self) -> None:
        """Write until the input ends."""
        while not self.ended.is_set():
            choice, name = self.random.random(), self.next()
            if choice < 0.45:
                self.write(name, "own", f"chaos/own/{name}", self.content(name))
            elif choice < 0.6:
                self.replace()
            elif choice < 0.8:
                self.write(name, "register", self.shared("shared"), name.encode())
            else:  # use a private file, where a write that is applied twice would visibly undo a later one
                private_path = f"chaos/shared/{int(time.monotonic()) // EPOCH_S}-{name.partition('.')[0]}"
                self.write(name, "register", private_path, name.encode())
            self.ended.wait(self.random.uniform(0.03, 0.2))

    def replace(self) -> None:
        """Writes a temporary file and renames it, as most programs do to replace a file."""
        name, rename_name = self.next(), self.next()
        path, data = f"chaos/own/{name}", self.content(name)
        if self.write(name, "own", f"{path}.tmp", data) != "done":
            return
        self.begin(rename_name, "rename", path, data, source=f"{path}.tmp")
        try:
            Path(f"{ROOT}/{path}.tmp").rename(f"{ROOT}/{path}")
        except OSError as error:
            report_outcome(rename_name, OUTCOME_BY_ERRNO.get(error.errno or 0, "unknown"), str(error))
        else:
            report_outcome(rename_name, "done")

    def write(self, name: str, kind: str, path: str, data: bytes) -> str:
        """Overwrite a file and return the outcome. The store commits the change, or fails, at close()."""
        self.begin(name, kind, path, data, value=data.decode() if kind == "register" else None)
        try:
            descriptor = os.open(f"{ROOT}/{path}", os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o640)
        except OSError as error:
            report_outcome(name, "refused", str(error))
            return "refused"
        outcome, text = "done", ""
        try:
            os.write(descriptor, data)
        except OSError as error:
            outcome, text = "unknown", str(error)
        try:
            os.close(descriptor)
        except OSError as error:
            text = str(error)
            outcome = "unknown" if outcome == "unknown" else OUTCOME_BY_ERRNO.get(error.errno or 0, "unknown")
        report_outcome(name, outcome, text)
        return outcome


# --- through the store's socket ----------------------------------------------------------------------------


class SocketWriter(Writer):
    """Sends transactions, some concurrently and many with a precondition."""

    async def run(self) -> None:
        """Write until the input ends."""
        from kvorum.store import StoreClient

        self.client = StoreClient(Path("/run/kvorum/store.sock"))
        await self.client.start(timeout=300)
        try:
            while not self.ended.is_set():
                kinds: list[Callable[[], Awaitable[None]]] = [self.own, self.swap, self.append]
                count = self.random.choice((1, 1, 2, 4))
                chosen = self.random.choices(kinds, (5, 3, 2), k=count)
                await asyncio.gather(*(kind() for kind in chosen))
                await asyncio.to_thread(self.ended.wait, self.random.uniform(0.03, 0.2))
        finally:
            await self.client.close()

    async def own(self) -> None:
        """Creates an unshared file."""
        name = self.next()
        path, data = f"chaos/own/{name}", self.content(name)
        self.begin(name, "own", path, data)
        await self.transact(name, path, data)

    async def swap(self) -> None:
        """Replaces a shared file's value by compare-and-swap."""
        name, path = self.next(), self.shared("shared")
        await self._compare_and_swap("swap", path, name, lambda current: name.encode())

    async def append(self) -> None:
        """Appends a line to a shared file by compare-and-swap."""
        name, path = self.next(), self.shared("lines")
        await self._compare_and_swap("append", path, name, lambda current: current + f"{name}\n".encode())

    async def _compare_and_swap(self, kind: str, path: str, name: str, new: Callable[[bytes], bytes]) -> None:
        from kvorum.store import Expect

        file = self.client.read(path)
        data = new(file.data if file else b"")
        expected = file.text if file and kind == "swap" else None
        self.begin(name, kind, path, data, value=name, expected=expected)
        await self.transact(name, path, data, Expect.of(file) if file else Expect(path, None))

    async def transact(self, name: str, path: str, data: bytes, *expect: object) -> None:
        """Sends the transaction and reports its outcome."""
        from kvorum.core.errors import Conflict, KvorumError, OutcomeUnknown
        from kvorum.store import Write

        try:
            version = await self.client.transact([Write(path, data)], expect, who=name, timeout=10)
        except Conflict as error:
            report_outcome(name, "conflict", str(error))
        except OutcomeUnknown as error:
            report_outcome(name, "unknown", str(error))
        except KvorumError as error:
            report_outcome(name, "refused", str(error))
        else:
            report_outcome(name, "done", version=version)


def main() -> None:
    """Run the writer that the command line names."""
    name, access, seed = sys.argv[1:]
    if access == "fuse":
        FuseWriter(name, seed).run()
    else:
        asyncio.run(SocketWriter(name, seed).run())


if __name__ == "__main__":
    main()
