"""Tests that the kernel's cache never stays stale, whatever two programs and another node do to a file."""

from __future__ import annotations

import asyncio
import functools
import json
import random
import sys
from collections.abc import Callable

import pytest
import store_face
from depth import SOAK
from store_face import MountedStore, Program

from kvorum.store import Delete, Write

pytestmark = pytest.mark.skipif(bool(store_face.unavailable()), reason=store_face.unavailable() or "-")

WALKS = 10_000 if SOAK else 500
REFRESH_S = 10
STEPS = 10
ACTIONS_PER_WALK = 6
FILES = ("a", "b")
SIZES = (1, 100, 4096, 5000)

PROGRAM = """
import json, mmap, os, sys
held, maps = {}, []
def opened(name, flags):
    descriptor = os.open(name, flags, 0o640)
    held[descriptor] = name
    return descriptor
def first_open():
    return next(iter(held))
actions = {
    "make": lambda name, size: opened(name, os.O_WRONLY | os.O_CREAT | os.O_TRUNC),
    "make to read": lambda name, size: opened(name, os.O_RDWR | os.O_CREAT | os.O_TRUNC),
    "open": lambda name, size: opened(name, os.O_RDWR),
    "look": lambda name, size: opened(name, os.O_RDONLY),
    "write": lambda name, size: os.write(first_open(), os.urandom(size)),
    "write at": lambda name, size: os.pwrite(first_open(), os.urandom(size), 2000),
    "read": lambda name, size: os.pread(first_open(), 10_000, 0),
    "read by name": lambda name, size: open(name, "rb").read(),
    "stat": lambda name, size: os.stat(name),
    "stat a handle": lambda name, size: os.fstat(first_open()),
    "list": lambda name, size: [entry.stat() for entry in os.scandir(".")],
    "sync": lambda name, size: os.fsync(first_open()),
    "cut": lambda name, size: os.ftruncate(first_open(), size),
    "cut by name": lambda name, size: os.truncate(name, size),
    "touch": lambda name, size: os.utime(name),
    "close": lambda name, size: (held.pop(one := first_open()), os.close(one)),
    "close a copy": lambda name, size: os.close(os.dup(first_open())),
    "remove": lambda name, size: os.unlink(name),
    "rename": lambda name, size: os.rename(name, "b"),
}
def read_through_kernel(name):
    try:
        status = os.stat(name)
        with open(name, "rb") as file:
            return [file.read().hex(), status.st_size, status.st_mtime_ns]
    except FileNotFoundError:
        return None
print(json.dumps(list(actions)), flush=True)
for line in sys.stdin:
    action, name, size = json.loads(line)
    if action == "show":
        answer = read_through_kernel(name)
    elif action == "map":
        maps.append(mmap.mmap(first_open(), size, prot=mmap.PROT_READ))
        answer = "done"
    elif action == "read the map":
        answer = maps[0][:].hex()
    elif action == "close all":
        answer = [os.close(one) for one in held]
        held.clear()
    else:
        try:
            actions[action](name, size)
            answer = "done"
        except (OSError, StopIteration) as error:
            answer = str(error)
    print(json.dumps(answer), flush=True)
"""


async def ask(program: Program, action: str, name: str = "", size: int = 0) -> object:
    program.send_line(json.dumps([action, name, size]))
    return json.loads(await program.read_line())


def stored_file(mounted: MountedStore, name: str) -> object:
    file = mounted.driver.tree.read(name)
    return [file.data.hex(), len(file.data), int(file.mtime * 1e9)] if file else None


@pytest.mark.timeout(600)
async def test_the_kernels_view_matches_the_store_after_random_operations(mounted: MountedStore) -> None:
    argv = [sys.executable, "-c", PROGRAM]
    async with mounted.running(argv) as one, mounted.running(argv) as two:
        actions = json.loads(await one.read_line())
        assert json.loads(await two.read_line()) == actions
        for seed in range(WALKS):
            rng, history = random.Random(seed), []
            used = rng.sample([*actions, "elsewhere", "removed elsewhere"], ACTIONS_PER_WALK)
            files = rng.choice((FILES, FILES[:1]))
            for _ in range(STEPS):
                program, action = rng.choice((one, two)), rng.choice(used)
                name, size = rng.choice(files), rng.choice(SIZES)
                history.append((1 if program is one else 2, action, name, size))
                if action == "elsewhere":
                    await mounted.client.transact([Write(name, rng.randbytes(size))])
                elif action == "removed elsewhere":
                    if mounted.driver.tree.read(name) is not None:
                        await mounted.client.transact([Delete(name)])
                else:
                    await ask(program, action, name, size)
            for program in (one, two):
                await ask(program, "close all")
            for name in FILES:
                read_store = functools.partial(stored_file, mounted, name)
                await assert_cache_refreshes(one, "show", name, read_store, f"walk {seed}: {history}")


async def assert_cache_refreshes(
    program: Program, action: str, name: str, read_store: Callable[[], object], after: str
) -> None:
    """Wait until the program reads the same content as the store has. Fails after ``REFRESH_S``.

    Each try reads the store again, because its content may still change. A file that was truncated without a
    write is committed only after close() has returned.
    """
    deadline = asyncio.get_running_loop().time() + REFRESH_S
    while (actual := await ask(program, action, name)) != (expected := read_store()):
        assert asyncio.get_running_loop().time() < deadline, (
            f"'{name}' is {actual}, not {expected}, after {after}"
        )


@pytest.mark.parametrize("opened", ["before", "meanwhile"])
async def test_a_page_mapped_during_a_write_does_not_stay_stale(mounted: MountedStore, opened: str) -> None:
    """Map a file while another program is writing it, and check that the mapping shows the final content.

    At first, the mapping fills the unwritten part of the memory page with the file's old content.
    """
    await mounted.sh("yes old | head -c 4096 > a", check=True)
    argv = [sys.executable, "-c", PROGRAM]
    async with mounted.running(argv) as writer, mounted.running(argv) as reader:
        assert await writer.read_line() == await reader.read_line()
        steps = [(writer, "make", 0), (writer, "write at", 1)]
        steps.insert(0 if opened == "before" else 2, (reader, "look", 0))
        for program, action, size in (*steps, (reader, "map", 2001)):
            assert await ask(program, action, "a", size) == "done"
        assert "6f6c640a" in str(await ask(reader, "read the map"))
        await ask(writer, "write", "a", 1)
        await ask(writer, "close")
        new = mounted.driver.tree.read("a")
        assert new is not None
        await assert_cache_refreshes(reader, "read the map", "a", new.data.hex, "the writer's close")


@pytest.mark.parametrize(
    ("source", "target", "mode"),
    [("a", "priv/a", "600"), ("a", "nodes/n2/pve-ssl.key", "600"), ("priv/a", "a", "640")],
)
async def test_a_moved_file_has_the_mode_of_its_new_place(
    mounted: MountedStore, source: str, target: str, mode: str
) -> None:
    await mounted.sh(f"mkdir -p priv nodes/n2 && echo a > {source} && stat {source}", check=True)
    wait_for_mode = f'until [ "$(stat -c %a {target})" = {mode} ]; do :; done'
    await mounted.sh(f"mv {source} {target} && timeout {REFRESH_S} sh -c '{wait_for_mode}'", check=True)
