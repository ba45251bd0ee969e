"""Tests concurrent requests by calling the file system's methods as the kernel would, without a mount."""

from __future__ import annotations

import asyncio
import errno
import os
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pyfuse3
import pytest

from kvorum.core.errors import NoQuorum, OutcomeUnknown
from kvorum.core.paths import Paths
from kvorum.store import Delete, Expect, MakeDirectory, Operation, Write
from kvorum.store.daemon import running_store
from kvorum.store.fuse import invalidation
from kvorum.store.fuse.filesystem import Filesystem
from kvorum.store.group.membership import MembershipSource
from kvorum.store.replica_driver import ReplicaDriver
from kvorum.store.tree import TreeConflict

CTX: Any = SimpleNamespace(uid=0, gid=0, pid=os.getpid())
ROOT: Any = pyfuse3.ROOT_INODE


@dataclass
class Gate:
    """Delays the store's changes until ``open`` is set, like a slow cluster.

    If ``refusal`` is set, the next change raises it.
    """

    host: ReplicaDriver
    open: asyncio.Event = field(default_factory=asyncio.Event)
    waiting: asyncio.Event = field(default_factory=asyncio.Event)
    refusal: Exception | None = None

    async def transact(
        self, operations: Sequence[Operation], expect: Sequence[Expect], who: str, timeout: float
    ) -> int:
        self.waiting.set()
        await self.open.wait()
        if self.refusal is not None:
            refusal, self.refusal = self.refusal, None
            raise refusal
        return await ReplicaDriver.transact(self.host, operations, expect, who, timeout)


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[ReplicaDriver]:
    async with running_store(Paths.under(tmp_path), node="n1", fuse=False, corosync=False) as driver:
        await driver.transact([], (), "", 5)
        yield driver


@pytest.fixture
def gate(host: ReplicaDriver, monkeypatch: pytest.MonkeyPatch) -> Gate:
    gate = Gate(host)
    monkeypatch.setattr(host, "transact", gate.transact)
    return gate


@pytest.fixture
async def fs(host: ReplicaDriver, gate: Gate, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Filesystem]:
    for name in ("invalidate_inode", "invalidate_entry"):
        monkeypatch.setattr(pyfuse3, name, lambda *_: None)
    filesystem = Filesystem(host, MembershipSource(None, "n1"))
    yield filesystem
    filesystem.close()


async def created(fs: Filesystem, content: bytes) -> Any:
    """Creates the file ``f``, writes to it, and returns its handle."""
    info, _ = await fs.create(ROOT, b"f", 0o640, os.O_RDWR, CTX)  # type: ignore[arg-type]
    await fs.write(info.fh, 0, content)
    return info.fh


def text(host: ReplicaDriver) -> bytes | None:
    file = host.tree.read("f")
    return file.data if file else None


async def finished(task: asyncio.Task[Any]) -> Any:
    return await asyncio.wait_for(task, 10)


async def test_a_sync_during_a_commit_waits_for_its_outcome(
    fs: Filesystem, gate: Gate, host: ReplicaDriver
) -> None:
    fh = await created(fs, b"all")
    first = asyncio.create_task(fs.flush(fh))
    await gate.waiting.wait()
    others = [asyncio.create_task(call) for call in (fs.flush(fh), fs.fsync(fh, False))]
    await asyncio.sleep(0)
    assert not any(task.done() for task in (first, *others))
    gate.open.set()
    for task in (first, *others):
        await finished(task)
    assert text(host) == b"all"


async def test_a_commit_that_fails_is_tried_by_the_next_close_and_nothing_is_lost(
    fs: Filesystem, gate: Gate, host: ReplicaDriver
) -> None:
    fh = await created(fs, b"all")
    gate.refusal = NoQuorum("no quorum")
    gate.open.set()
    with pytest.raises(pyfuse3.FUSEError) as refused:
        await fs.flush(fh)
    assert refused.value.errno == errno.EROFS and text(host) is None
    assert await fs.read(fh, 0, 10) == b"all"
    await fs.flush(fh)
    assert text(host) == b"all"


async def test_a_write_during_a_commit_is_applied_on_top_of_it(
    fs: Filesystem, gate: Gate, host: ReplicaDriver
) -> None:
    fh = await created(fs, b"first")
    gate.open.set()
    await fs.flush(fh)
    gate.open.clear()
    gate.waiting.clear()
    await fs.write(fh, 5, b" second")
    committing = asyncio.create_task(fs.flush(fh))
    await gate.waiting.wait()
    assert await fs.read(fh, 0, 99) == b"first second"
    await fs.write(fh, 12, b" third")
    assert (await fs.getattr(fs._handles.by_number[fh].inode, CTX)).st_size == 18
    gate.open.set()
    await finished(committing)
    await fs.release(fh)
    assert text(host) == b"first second third"


async def test_a_file_removed_during_its_first_commit_stays_removed(
    fs: Filesystem, gate: Gate, host: ReplicaDriver
) -> None:
    fh = await created(fs, b"all")
    committing = asyncio.create_task(fs.flush(fh))
    await gate.waiting.wait()
    removing = asyncio.create_task(fs.unlink(ROOT, b"f", CTX))  # type: ignore[arg-type]
    await asyncio.sleep(0)
    gate.open.set()
    await finished(committing)
    await finished(removing)
    assert text(host) is None
    assert await fs.read(fh, 0, 10) == b"all", "an open handle still reads the content"
    await fs.release(fh)
    assert text(host) is None


async def test_a_conflict_in_the_group_reaches_the_writer_with_its_errno(fs: Filesystem, gate: Gate) -> None:
    fh = await created(fs, b"all")
    gate.refusal = TreeConflict(errno.ENOSPC, "no room for 'f'")
    gate.open.set()
    with pytest.raises(pyfuse3.FUSEError) as refused:
        await fs.fsync(fh, False)
    assert refused.value.errno == errno.ENOSPC


async def test_to_take_a_lock_is_one_message_in_the_group(
    fs: Filesystem, gate: Gate, host: ReplicaDriver, monkeypatch: pytest.MonkeyPatch
) -> None:
    gate.open.set()
    published: list[str] = []
    monkeypatch.setattr(host, "publish", lambda key, value, ttl: published.append(key))
    parent: Any = fs._inodes.number("priv/lock")
    entry = await fs.mkdir(parent, b"x", 0o750, CTX)  # type: ignore[arg-type]
    assert published == [] and fs._locks._held["priv/lock/x"].holder == "n1"
    fields: Any = SimpleNamespace(
        update_size=False, update_mode=False, update_uid=False, update_gid=False, update_mtime=True
    )
    await fs.setattr(entry.st_ino, SimpleNamespace(st_mtime_ns=1), fields, None, CTX)  # type: ignore[arg-type]
    assert published == ["lock:priv/lock/x"]


async def break_lock(fs: Filesystem, path: str) -> None:
    """Does what ``touch -d @0`` does."""
    inode: Any = fs._inodes.number(path)
    fields: Any = SimpleNamespace(
        update_size=False, update_mode=False, update_uid=False, update_gid=False, update_mtime=True
    )
    await fs.setattr(inode, SimpleNamespace(st_mtime_ns=0), fields, None, CTX)  # type: ignore[arg-type]


@pytest.mark.parametrize("broken_before", [False, True])
@pytest.mark.parametrize(
    ("rival_does", "error"),
    [
        ("break take", errno.EACCES),
        ("rmdir take", errno.EACCES),
        ("break", errno.ENOENT),
        ("break-other", 0),
    ],
)
async def test_a_delayed_break_removes_only_the_lock_that_has_expired(
    fs: Filesystem,
    gate: Gate,
    host: ReplicaDriver,
    monkeypatch: pytest.MonkeyPatch,
    rival_does: str,
    error: int,
    broken_before: bool,
) -> None:
    """A second file system plays another node, whose changes arrive before this node breaks the lock."""
    lock, other, earlier = "priv/lock/x", "priv/lock/other", "priv/lock/earlier"
    monkeypatch.delattr(host, "transact")
    rival = Filesystem(host, MembershipSource(None, "n1"))
    parent: Any = rival._inodes.number("priv/lock")
    with monkeypatch.context() as expiring:
        expiring.setattr("kvorum.store.locks.LOCK_SECONDS", 0.0)
        await host.transact([MakeDirectory(path) for path in (lock, other, earlier)], (), "", 5)
    if broken_before:
        await break_lock(rival, earlier)
    with monkeypatch.context() as delaying:
        delaying.setattr(host, "transact", gate.transact)
        delayed = asyncio.create_task(break_lock(fs, lock))
        await gate.waiting.wait()
    for step in rival_does.split():
        if step == "take":
            await rival.mkdir(parent, b"x", 0o750, CTX)  # type: ignore[arg-type]
        elif step == "rmdir":
            await rival.rmdir(parent, b"x", CTX)  # type: ignore[arg-type]
        else:
            await break_lock(rival, lock if step == "break" else other)
    rival.close()
    gate.open.set()
    (outcome,) = await asyncio.gather(finished(delayed), return_exceptions=True)
    assert host.tree.is_directory(lock) == ("take" in rival_does)
    assert (outcome.errno if isinstance(outcome, pyfuse3.FUSEError) else outcome) == (error or None)


@dataclass
class Kernel:
    """Records the invalidations that are sent to the kernel."""

    fs: Filesystem
    entries: list[bytes] = field(default_factory=list)
    inodes: list[int] = field(default_factory=list)

    async def invalidated_names(self) -> list[bytes]:
        """Returns the names that were invalidated so far."""
        loop, done = asyncio.get_running_loop(), asyncio.Event()
        self.fs._cache._invalidation.put(lambda: loop.call_soon_threadsafe(done.set) and None)
        await asyncio.wait_for(done.wait(), 10)
        return self.entries


@pytest.fixture
def kernel(fs: Filesystem, gate: Gate, monkeypatch: pytest.MonkeyPatch) -> Kernel:
    kernel = Kernel(fs)
    monkeypatch.setattr(pyfuse3, "invalidate_entry", lambda _parent, name: kernel.entries.append(name))
    monkeypatch.setattr(pyfuse3, "invalidate_inode", lambda inode, _only: kernel.inodes.append(inode))
    gate.open.set()
    return kernel


async def create_and_look_up(fs: Filesystem, host: ReplicaDriver, *names: bytes) -> list[int]:
    """Creates files, looks them up as the kernel does, and returns their inodes."""
    await host.transact([Write(name.decode(), name) for name in names], (), "", 5)
    return [(await fs.lookup(ROOT, name, CTX)).st_ino for name in names]  # type: ignore[arg-type]


async def test_names_that_the_kernel_removes_itself_are_not_invalidated(
    fs: Filesystem, host: ReplicaDriver, kernel: Kernel
) -> None:
    _, _, replaced = await create_and_look_up(fs, host, b"f", b"g", b"h")
    await fs.mkdir(ROOT, b"d", 0o750, CTX)  # type: ignore[arg-type]
    await fs.unlink(ROOT, b"f", CTX)  # type: ignore[arg-type]
    await fs.rename(ROOT, b"g", ROOT, b"h", 0, CTX)  # type: ignore[arg-type]
    await fs.rmdir(ROOT, b"d", CTX)  # type: ignore[arg-type]
    assert await kernel.invalidated_names() == []
    assert replaced in kernel.inodes
    assert not fs._cache._removing


async def test_names_that_others_remove_are_invalidated(
    fs: Filesystem, host: ReplicaDriver, kernel: Kernel
) -> None:
    await create_and_look_up(fs, host, b"f")
    await host.transact([Delete("f")], (), "", 5)
    assert await kernel.invalidated_names() == [b"f"]


@pytest.mark.parametrize(
    "error", [OutcomeUnknown("perhaps"), TreeConflict(errno.ENOENT, "'f' does not exist")]
)
async def test_a_name_that_vanished_while_its_own_removal_failed_is_invalidated(
    fs: Filesystem, host: ReplicaDriver, kernel: Kernel, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    await create_and_look_up(fs, host, b"f", b"g")
    for refused in (
        lambda: fs.unlink(ROOT, b"f", CTX),  # type: ignore[arg-type]
        lambda: fs.rename(ROOT, b"g", ROOT, b"h", 0, CTX),  # type: ignore[arg-type]
    ):

        async def fail(operations: Sequence[Operation], *rest: Any) -> int:
            await ReplicaDriver.transact(host, operations, *rest)
            raise error

        monkeypatch.setattr(host, "transact", fail)
        with pytest.raises(pyfuse3.FUSEError):
            await refused()
    assert await kernel.invalidated_names() == [b"f", b"g"]
    assert not fs._cache._removing


async def test_a_refused_removal_invalidates_nothing(
    fs: Filesystem, gate: Gate, host: ReplicaDriver, kernel: Kernel
) -> None:
    await create_and_look_up(fs, host, b"f")
    gate.refusal = NoQuorum("no quorum")
    with pytest.raises(pyfuse3.FUSEError):
        await fs.unlink(ROOT, b"f", CTX)  # type: ignore[arg-type]
    assert await kernel.invalidated_names() == []


async def test_a_removed_name_that_another_operation_also_uses_is_invalidated(
    fs: Filesystem, gate: Gate, host: ReplicaDriver, kernel: Kernel
) -> None:
    (inode,) = await create_and_look_up(fs, host, b"f")
    gate.open.clear()
    gate.waiting.clear()
    removing = asyncio.create_task(fs.unlink(ROOT, b"f", CTX))  # type: ignore[arg-type]
    touching = asyncio.create_task(fs._files.touch("f", inode, 1.0, CTX))
    await gate.waiting.wait()
    await asyncio.sleep(0)
    gate.open.set()
    await finished(removing)
    await asyncio.gather(touching, return_exceptions=True)
    assert await kernel.invalidated_names() == [b"f"]


async def test_a_name_recreated_elsewhere_during_its_removal_is_another_file(
    fs: Filesystem, gate: Gate, host: ReplicaDriver, kernel: Kernel, monkeypatch: pytest.MonkeyPatch
) -> None:
    (old,) = await create_and_look_up(fs, host, b"f")

    async def overtaken(operations: Sequence[Operation], *rest: Any) -> int:
        version = await ReplicaDriver.transact(host, operations, *rest)
        await ReplicaDriver.transact(host, [Write("f", b"new")], (), "", 5)
        return version

    monkeypatch.setattr(host, "transact", overtaken)
    await fs.unlink(ROOT, b"f", CTX)  # type: ignore[arg-type]
    new = await fs.lookup(ROOT, b"f", CTX)  # type: ignore[arg-type]
    assert new.st_ino != old and new.st_size == 3
    assert await kernel.invalidated_names() == [] and old in kernel.inodes


async def test_a_directory_that_is_gone_since_opendir_is_listed_no_more(
    fs: Filesystem, gate: Gate, host: ReplicaDriver
) -> None:
    gate.open.set()
    await host.transact([MakeDirectory("d"), MakeDirectory("stays")], (), "", 5)
    fs._attributes.of("d")  # the first lookup assigns its inode
    assert fs._attributes.of("d") is fs._attributes.of("d"), "cached, because the kernel asks often"
    await host.transact([Delete("d")], (), "", 5)
    listed = {name: entry is not None for name, _, entry in fs._attributes.of_entries("", ["d", "stays"])}
    assert listed == {b"d": False, b"stays": True}


async def open_truncated(fs: Filesystem, host: ReplicaDriver, kernel: Kernel) -> tuple[int, Any]:
    """Creates a file, waits for its invalidations, and opens it with O_TRUNC.

    Returns the inode and the handle.
    """
    (inode,) = await create_and_look_up(fs, host, b"f")
    info = await fs.open(inode, os.O_WRONLY | os.O_TRUNC, CTX)  # type: ignore[arg-type]
    return inode, info.fh


async def invalidated_at_close(fs: Filesystem, kernel: Kernel, fh: Any) -> list[int]:
    """Closes a copy of the handle, and returns the inodes that were invalidated so far."""
    await fs.flush(fh)
    await kernel.invalidated_names()
    return kernel.inodes


async def test_data_that_the_kernel_wrote_is_not_invalidated(
    fs: Filesystem, host: ReplicaDriver, kernel: Kernel
) -> None:
    """A write through this mount needs no invalidation.

    The kernel already has the new content, and drops its cached attributes by itself.
    """
    info, _ = await fs.create(ROOT, b"new", 0o640, os.O_WRONLY, CTX)  # type: ignore[arg-type]
    await fs.write(info.fh, 0, b"new")
    await fs.flush(info.fh)
    await fs.release(info.fh)
    _, second_fh = await open_truncated(fs, host, kernel)
    await fs.write(second_fh, 0, b"of two ")
    await fs.write(second_fh, 7, b"parts")
    await fs.flush(second_fh)
    await fs.release(second_fh)
    await kernel.invalidated_names()
    assert (text(host), kernel.inodes) == (b"of two parts", [])


async def stat_by_inode(fs: Filesystem, host: ReplicaDriver, inode: Any) -> None:
    await fs.getattr(inode, CTX)


async def stat_by_name(fs: Filesystem, host: ReplicaDriver, inode: Any) -> None:
    await fs.lookup(ROOT, b"f", CTX)  # type: ignore[arg-type]


async def open_to_read(fs: Filesystem, host: ReplicaDriver, inode: Any) -> None:
    await fs.open(inode, os.O_RDONLY, CTX)  # type: ignore[arg-type]


async def open_to_write(fs: Filesystem, host: ReplicaDriver, inode: Any) -> None:
    await fs.open(inode, os.O_WRONLY, CTX)  # type: ignore[arg-type]


async def set_the_time(fs: Filesystem, host: ReplicaDriver, inode: Any) -> None:
    attr, fields = pyfuse3.EntryAttributes(), SimpleNamespace(
        update_mode=False, update_uid=False, update_gid=False, update_size=False, update_mtime=True
    )  # fmt: skip
    attr.st_mtime_ns = 10**18
    await fs.setattr(inode, attr, fields, None, CTX)  # type: ignore[arg-type]


@pytest.mark.parametrize("access", [stat_by_inode, stat_by_name, open_to_read, open_to_write, set_the_time])
async def test_data_that_the_kernel_may_have_cached_before_the_commit_is_invalidated(
    fs: Filesystem, host: ReplicaDriver, kernel: Kernel, access: Callable[..., Awaitable[None]]
) -> None:
    inode, fh = await open_truncated(fs, host, kernel)
    await fs.write(fh, 0, b"new")
    await access(fs, host, inode)
    assert await invalidated_at_close(fs, kernel, fh) == [inode]


async def test_a_file_that_was_open_when_another_handle_truncated_it_is_invalidated(
    fs: Filesystem, host: ReplicaDriver, kernel: Kernel
) -> None:
    """A reader that opened the file before the truncation still gets the old content.

    Its reads can put old content into the kernel's page cache, in pages that the writer did not write.
    """
    (inode,) = await create_and_look_up(fs, host, b"f")
    await fs.open(inode, os.O_RDONLY, CTX)  # type: ignore[arg-type]
    info = await fs.open(inode, os.O_WRONLY | os.O_TRUNC, CTX)  # type: ignore[arg-type]
    await fs.write(info.fh, 0, b"new")
    assert await invalidated_at_close(fs, kernel, info.fh) == [inode]


async def test_a_file_that_was_truncated_and_not_written_is_invalidated(
    fs: Filesystem, host: ReplicaDriver, kernel: Kernel
) -> None:
    inode, fh = await open_truncated(fs, host, kernel)
    await fs.release(fh)
    await kernel.invalidated_names()
    assert (text(host), kernel.inodes) == (b"", [inode])


async def test_a_file_that_may_be_written_through_mmap_is_invalidated(
    fs: Filesystem, host: ReplicaDriver, kernel: Kernel
) -> None:
    """A file that is open for reading and writing may be written through mmap(2).

    The kernel can then keep outdated attributes, because an earlier request for them may be answered after
    the kernel has dropped its cached copy.
    """
    fh = await created(fs, b"new")
    assert await invalidated_at_close(fs, kernel, fh) == [fs._inodes.find_number("f")]


async def test_a_file_that_was_not_truncated_is_invalidated(
    fs: Filesystem, host: ReplicaDriver, kernel: Kernel
) -> None:
    """Without a truncation, the kernel's page cache may still hold older content of the file.

    The invalidation of that content may not have arrived yet.
    """
    (inode,) = await create_and_look_up(fs, host, b"f")
    info = await fs.open(inode, os.O_WRONLY, CTX)  # type: ignore[arg-type]
    await fs.write(info.fh, 0, b"n")
    assert await invalidated_at_close(fs, kernel, info.fh) == [inode]


async def test_a_remote_change_of_a_file_being_written_here_is_invalidated(
    fs: Filesystem, host: ReplicaDriver, kernel: Kernel
) -> None:
    inode, fh = await open_truncated(fs, host, kernel)
    await fs.write(fh, 0, b"new")
    await ReplicaDriver.transact(host, [Write("f", b"elsewhere")], (), "", 5)
    await kernel.invalidated_names()
    assert kernel.inodes == [inode]
    assert await invalidated_at_close(fs, kernel, fh) == [inode]
    assert text(host) == b"new"


async def test_a_second_commit_of_an_open_file_is_invalidated(
    fs: Filesystem, host: ReplicaDriver, kernel: Kernel
) -> None:
    """After the first commit, another node may change the file, so the kernel's copy may be stale."""
    inode, fh = await open_truncated(fs, host, kernel)
    await fs.write(fh, 0, b"new")
    await fs.fsync(fh, False)
    await fs.write(fh, 3, b" and more")
    await fs.fsync(fh, False)
    await kernel.invalidated_names()
    assert (text(host), kernel.inodes) == (b"new and more", [inode])


async def test_a_file_changed_elsewhere_and_renamed_before_its_invalidation_is_not_stale(
    fs: Filesystem, host: ReplicaDriver, kernel: Kernel
) -> None:
    """On a rename, the kernel moves its cached entry to the new name.

    The entry still points to the old file, so the new name must be invalidated too.
    """
    await create_and_look_up(fs, host, b"f")
    await host.transact([Write("f", b"elsewhere")], (), "", 5)
    await fs.rename(ROOT, b"f", ROOT, b"g", 0, CTX)  # type: ignore[arg-type]
    assert await kernel.invalidated_names() == [b"f", b"g"]


@pytest.fixture
async def slow_kernel(
    fs: Filesystem, kernel: Kernel, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[threading.Event]:
    """Blocks invalidations until the event is set, and makes all callers wait for them."""
    release = threading.Event()
    for name in ("invalidate_inode", "invalidate_entry"):
        monkeypatch.setattr(pyfuse3, name, lambda *_: release.wait(10) and None)
    monkeypatch.setattr(invalidation, "WAIT_SECONDS", 30)
    monkeypatch.setattr(fs._cache._invalidation, "_on_stalled", lambda: None)
    yield release
    release.set()


async def test_a_change_is_not_done_before_the_local_kernel_cache_is_invalidated(
    fs: Filesystem, host: ReplicaDriver, kernel: Kernel, slow_kernel: threading.Event
) -> None:
    """A change must not complete before this node's kernel has dropped its cached copy.

    If it did, a read on this node could return old content after another node has reported success.
    """
    await create_and_look_up(fs, host, b"f")
    change = asyncio.create_task(host.transact([Write("f", b"new")], (), "", 5))
    while (file := host.tree.read("f")) is None or file.data != b"new":
        await asyncio.sleep(0)
    await host.settle()
    assert not change.done()
    slow_kernel.set()
    await finished(change)


async def test_a_change_does_not_wait_for_the_kernel_while_it_may_wait_for_us(
    fs: Filesystem, gate: Gate, host: ReplicaDriver, kernel: Kernel, slow_kernel: threading.Event
) -> None:
    """The kernel locks a directory while a file in it is created or removed.

    That request waits for all nodes. So another change in the directory must not wait for its invalidation,
    which needs the same lock.
    """
    await create_and_look_up(fs, host, b"f", b"g")
    gate.open.clear()
    removing = asyncio.create_task(fs.unlink(ROOT, b"g", CTX))  # type: ignore[arg-type]
    await gate.waiting.wait()
    await finished(asyncio.create_task(ReplicaDriver.transact(host, [Delete("f")], (), "", 5)))
    gate.open.set()
    await finished(removing)
    assert not fs._cache._changing and not fs._cache._locked


async def test_a_change_waits_for_the_kernel_also_while_a_sibling_file_is_written(
    fs: Filesystem, gate: Gate, host: ReplicaDriver, kernel: Kernel, slow_kernel: threading.Event
) -> None:
    """Writing a file does not lock its directory, so a change of another file there can safely wait."""
    _, sibling = await create_and_look_up(fs, host, b"f", b"g")
    info = await fs.open(sibling, os.O_WRONLY | os.O_TRUNC, CTX)  # type: ignore[arg-type]
    await fs.write(info.fh, 0, b"n")
    gate.open.clear()
    writing = asyncio.create_task(fs.flush(info.fh))
    await gate.waiting.wait()
    change = asyncio.create_task(ReplicaDriver.transact(host, [Delete("f")], (), "", 5))
    while host.tree.read("f") is not None:
        await asyncio.sleep(0)
    await host.settle()
    assert not change.done()
    slow_kernel.set()
    gate.open.set()
    await finished(change)
    await finished(writing)


async def test_a_change_waits_no_longer_once_a_request_holds_the_directory(
    fs: Filesystem, host: ReplicaDriver, kernel: Kernel, slow_kernel: threading.Event
) -> None:
    """A change must stop waiting for its invalidation when a FUSE request locks the directory.

    The request waits for the change, and the invalidation waits for the lock, so waiting would deadlock.
    """
    await create_and_look_up(fs, host, b"f", b"g")
    change = asyncio.create_task(ReplicaDriver.transact(host, [Delete("f")], (), "", 5))
    while host.tree.read("f") is not None:
        await asyncio.sleep(0)
    await finished(asyncio.create_task(fs.unlink(ROOT, b"g", CTX)))  # type: ignore[arg-type]
    await finished(change)
    assert not slow_kernel.is_set()
