"""Tests one storage kind on a real file system. Runs inside a virtual machine with its own kernel.

Arguments: the kind, and its settings as JSON. Prints ``done``, or exits at the first failed check.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
import threading
from pathlib import Path

from permits import ANYTHING

from kvorum.storage import StorageError
from kvorum.storage.images.direct_io import supports_guest_direct_io
from kvorum.storage.kinds.btrfs.storage import BtrfsStorage
from kvorum.storage.kinds.registry import KINDS, entry_of
from kvorum.storage.kinds.zfspool.storage import ZfsPoolStorage

MIB = 1 << 20
Kind = BtrfsStorage | ZfsPoolStorage


def write(path: Path, word: str) -> None:
    with path.open("r+b") as file:
        file.write(word.encode().ljust(512))
        file.flush()
        os.fsync(file.fileno())


def read(path: Path) -> str:
    with path.open("rb") as file:
        return file.read(512).strip(b"\0 ").decode()


async def assert_refused(word: str, operation: object) -> None:
    try:
        await operation  # type: ignore[misc]
    except StorageError as error:
        assert word in str(error), error
    else:
        raise AssertionError(f"not refused: {word}")


async def snapshots(kind: Kind) -> None:
    """Check that a disk can be rolled back, even after it has grown, and that its snapshot can be read."""
    volume = await kind.allocate(100, 5 * MIB)
    path = kind.path(volume)
    write(path, "first")
    await kind.snapshot(volume, "one")
    await kind.grow(volume, 9 * MIB)
    assert await kind.size(volume) == 9 * MIB
    write(path, "second")
    async with kind.reading(volume, "one") as source:
        assert read(source.path) == "first"
    await kind.rollback(volume, "one", ANYTHING)
    assert (read(path), await kind.size(volume)) == ("first", 5 * MIB)
    for name in ("two", "three", "four"):
        await kind.snapshot(volume, name)
    assert await kind.snapshots(volume) == {"one", "two", "three", "four"}
    await kind.rollback(volume, "four", ANYTHING)
    await assert_refused("no snapshot 'five'", kind.rollback(volume, "five", ANYTHING))
    await assert_refused("can't be shrunk", kind.grow(volume, MIB))
    assert await kind.free(volume, ANYTHING) and not await kind.free(volume, ANYTHING)
    assert not path.exists()


async def names(kind: Kind) -> None:
    """Check that a new disk is empty, even if it gets a name that another disk had a moment ago."""
    for attempt in range(2):
        old = await kind.allocate(100, MIB)
        write(kind.path(old), f"old {attempt}")
        handed_over = await kind.hand_over(old, 101)
        new = await kind.allocate(100, MIB, name=old.name.rpartition("/")[2])
        assert new == old and read(kind.path(new)) == "", read(kind.path(new))
        write(kind.path(new), f"new {attempt}")
        assert read(kind.path(handed_over)) == f"old {attempt}"
        await kind.free(handed_over, ANYTHING)
        other = await kind.allocate(102, MIB)
        write(kind.path(other), "other")
        again = await kind.allocate(101, MIB, name=handed_over.name.rpartition("/")[2])
        assert read(kind.path(again)) == "" and read(kind.path(other)) == "other"
        for volume in (new, other, again):
            await kind.free(volume, ANYTHING)
    assert kind.list_blocking() == []


async def templates(kind: Kind) -> None:
    """Check that a linked clone has the template's content as soon as it is created."""
    volume = await kind.allocate(100, MIB)
    write(kind.path(volume), "template")
    base = await kind.make_base(volume)
    clones = [await kind.clone(base, None, 101) for _ in range(2)]
    assert [read(kind.path(clone)) for clone in clones] == ["template"] * 2
    write(kind.path(clones[0]), "clone")
    assert (read(kind.path(base)), read(kind.path(clones[1]))) == ("template", "template")
    listed = {row.volid: (row.size, row.vmid) for row in kind.list_blocking()}
    assert listed == {str(base): (MIB, 100), str(clones[0]): (MIB, 101), str(clones[1]): (MIB, 101)}, listed
    if dependents := await kind.clones(base):
        assert set(dependents) == set(clones)
        await assert_refused("these volumes need it", kind.free(base, ANYTHING))
    for disk in (*clones, base):
        assert await kind.free(disk, ANYTHING)


async def busy(kind: Kind) -> None:
    """Check that removing a disk waits for a program to close it, and is refused while QEMU has it open."""
    volume = await kind.allocate(100, MIB)
    descriptor = os.open(kind.path(volume), os.O_RDONLY)
    timer = threading.Timer(0.5, os.close, [descriptor])
    timer.start()
    assert await kind.free(volume, ANYTHING)
    timer.join()
    volume = await kind.allocate(100, MIB)
    path = str(kind.path(volume))
    script = "import sys, time; open('/proc/self/comm', 'w').write('qemu-system-x86'); f = open(sys.argv[1]);"
    holder = subprocess.Popen(
        [sys.executable, "-c", f"{script} print(flush=True); time.sleep(600)", path], stdout=subprocess.PIPE
    )
    assert holder.stdout and holder.stdout.readline()
    await assert_refused("is in use by QEMU", kind.free(volume, ANYTHING))
    holder.kill()
    holder.wait()
    assert await kind.free(volume, ANYTHING)


async def odd_sizes(kind: Kind) -> None:
    """Check that a disk is at least as large as requested, even if the size is not a round number."""
    volume = await kind.allocate(100, 540_672)
    size = await kind.size(volume)
    assert size >= 540_672
    (row,) = kind.list_blocking(100)
    assert row.size == size and row.used >= 0
    await kind.free(volume, ANYTHING)


async def checksums(kind: Kind) -> None:
    """Check that guests use the page cache where btrfs keeps checksums, and direct I/O elsewhere."""
    volume = await kind.allocate(100, MIB)
    checksummed = kind.type == "btrfs" and kind.entry.options.get("nocow") != "1"
    assert supports_guest_direct_io(kind.path(volume), "raw") is not checksummed
    await kind.free(volume, ANYTHING)


async def main() -> None:
    name, settings = sys.argv[1:]
    kind = KINDS[name](entry_of(name, "s1", {"content": "images", **json.loads(settings)}))
    assert isinstance(kind, BtrfsStorage | ZfsPoolStorage)
    await kind.activate()
    usage = kind.status_blocking()
    assert usage.total >= usage.avail > 0
    before = kind.list_blocking()
    assert before == [], before
    for check in (snapshots, names, templates, busy, odd_sizes, checksums):
        print(check.__name__, flush=True)
        await check(kind)
        assert kind.list_blocking() == []
    print("done")


asyncio.run(main())
