"""Measures operations on single files.

They run through /etc/pve and through the store's socket, with one writer and with sixteen at once. Reads are
also measured right after another node has written the file.
"""

from __future__ import annotations

import asyncio
import json
import os
import socket
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from baseline import timed_ms
from rows import PATHS, WRITERS, Rows, measuring

from kvorum.store import StoreClient

FOLDER = "kvorum-bench"
"""The benchmark's directory in the store."""
LOCK = "priv/lock/kvorum-bench"
SMALL = b"a line of some configuration, 40 bytes.\n" * 15
LARGE = b"a line of some configuration, 40 bytes.\n" * 10_000
ANSWER_S = 120.0
FRESH_S = 1.0
"""How long the kernel may cache content that another node has replaced."""
PAUSE_S = 0.05
"""The pause between writes that lets a watcher receive each change on its own.

Without a pause, watchers get the changes in batches.
"""


def measure(count: int, elsewhere: str) -> dict[str, object]:
    """Measures all file operations. ``elsewhere`` is the ADDRESS:PORT of elsewhere.py on another node."""
    folder = PATHS.etc_pve / FOLDER
    folder.mkdir(exist_ok=True)
    with measuring(count) as rows, other_node(elsewhere) as ask:
        through_the_kernel(rows, folder)
        after_another_node(rows, folder, ask)
        asyncio.run(through_the_socket(rows, ask))
        rows.measure_concurrent("write_16_at_once", lambda writes: concurrent_file_writes(folder, writes))
        rows.measure_concurrent(
            "socket_write_16_at_once", lambda writes: asyncio.run(concurrent_socket_writes(writes))
        )
    return dict(rows.rows)


def through_the_kernel(rows: Rows, folder: Path) -> None:
    """Measures the system calls that a shell, an editor or a script makes."""
    existing, temporary = str(folder / "small-0"), folder / "temporary"
    replaced, locked = folder / "replaced", str(PATHS.etc_pve / LOCK)
    small = [str(folder / f"small-{number}") for number in range(rows.count)]

    def replace(_: int) -> None:
        put(temporary, SMALL)
        temporary.rename(replaced)

    def lock(_: int) -> None:  # plain os calls: a Path would add 2.5 % to the time
        os.mkdir(locked)  # noqa: PTH102
        os.rmdir(locked)  # noqa: PTH106

    def forget_pages(_: int) -> None:
        fd = os.open(existing, os.O_RDONLY)
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
        os.close(fd)

    rows.measure("create_write_600", lambda n: put(small[n], SMALL, os.O_EXCL))
    rows.measure("replace_by_rename", replace)
    rows.measure("read", lambda _: get(existing), before_each=forget_pages)
    rows.measure("read_again", lambda _: get(existing))
    rows.measure("stat", lambda _: os.stat(existing))  # noqa: PTH116
    rows.measure("listdir", lambda _: os.listdir(folder))  # noqa: PTH208
    rows.measure("write_400_kb", lambda _: put(folder / "large", LARGE), count=max(10, rows.count // 6))
    rows.measure("lock_unlock", lock)
    rows.measure("unlink", lambda n: os.unlink(small[n]))  # noqa: PTH108


def after_another_node(rows: Rows, folder: Path, ask: Callable[..., object]) -> None:
    """Measures reads right after a write on another node, and repeats a read that was stale.

    A write can be acknowledged while this node's kernel cache is still being invalidated
    (docs/design/store.md). So a read may briefly return the previous content. Any other content ends the
    benchmark with an error.
    """
    path = folder / "elsewhere"
    contents = [b"%d\n" % number * 100 for number in range(rows.count)]
    stale = 0

    def read(number: int) -> None:
        nonlocal stale
        content = get(path)
        stale += content != contents[number]
        until = time.monotonic() + FRESH_S
        while content != contents[number]:
            if content != contents[number - 1] or time.monotonic() > until:
                sys.exit(f"'{path}' was read as {content[:20]!r} after another node had written {number}")
            content = get(path)

    name = "read_changed_elsewhere"
    rows.measure(name, read, before_each=lambda n: ask(write=str(path), hex=contents[n].hex()))
    rows.rows[name]["stale"] = stale


async def through_the_socket(rows: Rows, ask: Callable[..., object]) -> None:
    """Measures writes as our daemons make them, and how soon a watcher on another node sees them."""

    def stamped() -> bytes:
        return (b"%d\n" % time.monotonic_ns() + SMALL)[: len(SMALL)]

    async with StoreClient(PATHS.store_socket) as store:
        await rows.measure_async("socket_write_600", lambda _: store.write(f"{FOLDER}/socket", SMALL))
        for name, pause_s in (
            ("write_to_watch_elsewhere", PAUSE_S),
            ("steady_writes_to_watch_elsewhere", 0.0),
        ):

            async def write(_: int, pause_s: float = pause_s) -> None:
                await asyncio.sleep(pause_s)
                await store.write(f"{FOLDER}/stamped", stamped())

            ask(watch=f"{FOLDER}/stamped", count=rows.count)
            await rows.measure_async(name, write)
            rows.rows[name]["ms"] = ask()


def concurrent_file_writes(folder: Path, writes: int) -> list[float]:
    """Times 16 threads that write through /etc/pve. Each thread writes its own file ``writes`` times."""
    took: list[float] = []

    def write(number: int) -> None:
        took.extend(timed_ms(lambda _: put(folder / f"crowd-{number}", SMALL), writes))

    threads = [threading.Thread(target=write, args=(number,)) for number in range(WRITERS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return took


async def concurrent_socket_writes(writes: int) -> list[float]:
    """Times 16 tasks that share one store connection. Each task writes its own file ``writes`` times."""
    took: list[float] = []

    async def write(number: int) -> None:
        for _ in range(writes):
            begin = time.perf_counter()
            await store.write(f"{FOLDER}/crowd-{number}", SMALL)
            took.append((time.perf_counter() - begin) * 1000)

    async with StoreClient(PATHS.store_socket) as store, asyncio.TaskGroup() as group:
        for number in range(WRITERS):
            group.create_task(write(number))
    return took


def put(path: str | Path, data: bytes, flags: int = os.O_TRUNC) -> None:
    """Write a whole file: open, write, close."""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | flags, 0o640)
    try:
        os.write(fd, data)
    finally:
        os.close(fd)


def get(path: str | Path) -> bytes:
    """Read a whole file: open, read to the end, close."""
    fd = os.open(path, os.O_RDONLY)
    try:
        parts = []
        while part := os.read(fd, 1 << 20):
            parts.append(part)
        return b"".join(parts)
    finally:
        os.close(fd)


@contextmanager
def other_node(address: str) -> Iterator[Callable[..., object]]:
    """Yields a function that sends a request to elsewhere.py and returns the answer.

    If the function is called without arguments, it sends nothing and returns the next answer.
    """
    host, _, port = address.rpartition(":")
    with (
        socket.create_connection((host, int(port)), timeout=ANSWER_S) as connection,
        connection.makefile("rw") as stream,
    ):

        def ask(**request: object) -> object:
            if request:
                stream.write(json.dumps(request) + "\n")
                stream.flush()
            if not (line := stream.readline()):
                sys.exit("the benchmark on the other node exited; see its output above")
            return json.loads(line)

        yield ask
