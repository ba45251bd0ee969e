"""Tests the daemon in local mode and its socket clients, without root, FUSE or Corosync."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvorum.core.errors import Conflict, KvorumError, NoQuorum, ParameterError
from kvorum.core.paths import Paths
from kvorum.store import Delete, Expect, File, MakeDirectory, Rename, StoreClient, Write
from kvorum.store.daemon import running_store
from kvorum.store.group.membership import standalone
from kvorum.store.ipc import messages


async def restore(client: StoreClient, path: str, number: int, *, who: str = "") -> int:
    """Restore ``path`` to its state before revision ``number``.

    If the file did not exist before that revision, it is deleted. Returns the store's new version. Raises
    ``Conflict`` if someone else changes the file at the same time. Also raises the errors of ``revision``
    and ``transact``.
    """
    before = (await client.revision(path, number)).before
    current = client._tree.read(path)
    expect = Expect(path, None) if current is None else Expect.of(current)
    if before is None and current is None:
        return client._version
    return await client.transact([Delete(path) if before is None else Write(path, before)], [expect], who=who)


@pytest.fixture
def paths(tmp_path: Path) -> Paths:
    return Paths.under(tmp_path)


def store(paths: Paths):
    return running_store(paths, node="n1", fuse=False, corosync=False)


async def test_a_write_is_in_the_mirror_when_it_is_answered_and_on_other_clients_soon(paths: Paths) -> None:
    async with (
        store(paths),
        StoreClient(paths.store_socket) as first,
        StoreClient(paths.store_socket) as second,
    ):
        watching = asyncio.ensure_future(anext(second.watch("a/")))
        await asyncio.sleep(0)
        version = await first.write("a/b", "text", who="root@pam")
        file = first.read("a/b")
        assert file is not None and file.text == "text" and file.version == version <= first.version
        change = await asyncio.wait_for(watching, 5)
        assert (change.path, change.directory) == ("a", True) or change.path == "a/b"
        assert first.node == second.node == "n1"
        assert first.membership.quorate and first.membership.cluster is None


async def test_the_store_outlives_its_daemon(paths: Paths) -> None:
    async with store(paths), StoreClient(paths.store_socket) as client:
        await client.transact([Write("x", b"1"), MakeDirectory("d"), Write("e/f", b"2"), Rename("x", "y")])
        await client.transact([Delete("e/f")])
    async with store(paths), StoreClient(paths.store_socket) as client:
        assert client.names("") == ("d", "e", "nodes", "priv", "y")
        assert client.read("y") is not None and client.read("e/f") is None
        assert client.is_directory("d")


async def test_a_change_waits_for_a_store_that_restarts(paths: Paths) -> None:
    async with AsyncExitStack() as stack:
        async with store(paths):
            client = await stack.enter_async_context(StoreClient(paths.store_socket))
            changes = client.watch_membership()
            received = [await anext(changes)]
            watching = asyncio.ensure_future(anext(changes))
        async with asyncio.timeout(10):
            while client.connected:
                await asyncio.sleep(0.01)
        assert client.membership == received[0] and received[0].quorate and not watching.done()
        change = asyncio.ensure_future(client.write("x", b"1"))
        await asyncio.sleep(0)
        async with store(paths):
            await asyncio.wait_for(change, 10)
            assert not watching.done() and client.membership.quorate
        watching.cancel()


async def test_a_failed_expectation_changes_nothing(paths: Paths) -> None:
    async with store(paths), StoreClient(paths.store_socket) as client:
        await client.write("x", b"1")
        with pytest.raises(Conflict):
            await client.transact([Write("y", b"2"), Write("x", b"2")], [Expect("x", None)])
        assert client.read("y") is None
        with pytest.raises(ParameterError):
            await client.write("../x", b"1")


async def test_a_client_resumes_and_its_watchers_see_each_change_once(paths: Paths) -> None:
    async with StoreClient_(paths) as client:
        seen: list[str] = []

        async def watch() -> None:
            async for change in client.watch("w/"):
                seen.append(change.path)
                if change.path == "w/last":
                    return

        watcher = asyncio.create_task(watch())
        async with store(paths), StoreClient(paths.store_socket) as other:
            await client.start()
            await client.write("w/1", b"1")
            await client.close()
            await other.write("w/2", b"2")
            await client.start()
            assert client.read("w/2") is not None
        # pve-cluster restarts; reads go on, a write waits for it
        while client.connected:
            await asyncio.sleep(0)
        assert client.read("w/2") is not None
        waiting = asyncio.create_task(client.write("w/last", b"3"))
        async with store(paths):
            await asyncio.wait_for(waiting, 10)
            await asyncio.wait_for(watcher, 5)
        assert seen == ["w/1", "w/2", "w/last"]


def StoreClient_(paths: Paths):
    """A client that is not started yet, and is closed at the end."""

    class Later:
        async def __aenter__(self) -> StoreClient:
            self.client = StoreClient(paths.store_socket)
            return self.client

        async def __aexit__(self, *_: object) -> None:
            await self.client.close()

    return Later()


async def test_published_values_reach_all_clients_also_later_ones_and_never_the_disk(paths: Paths) -> None:
    async with store(paths), StoreClient(paths.store_socket) as client:
        changes = client.watch()
        while not client.is_directory("nodes/n1/priv"):  # the daemon's own first change
            await asyncio.wait_for(anext(changes), 10)
        before = client.version
        await client.publish("status", b"{}", ttl=60)
        assert dict(client.published("status")) == {"n1": b"{}"}
        async with StoreClient(paths.store_socket) as late:
            assert dict(late.published("status")) == {"n1": b"{}"}
        assert client.version == before
        with pytest.raises(KvorumError, match="32768"):
            await client.publish("big", bytes(40_000))


async def test_many_writers_share_the_disk(paths: Paths) -> None:
    async with store(paths), StoreClient(paths.store_socket) as client:
        await asyncio.gather(*(client.write(f"many/{i}", b"x") for i in range(200)))
        assert len(client.names("many")) == 200


async def test_without_a_daemon_a_change_is_refused_within_its_deadline(paths: Paths) -> None:
    async with StoreClient_(paths) as client:
        with pytest.raises(NoQuorum, match="nothing was changed"):
            await client.transact([Write("x", b"")], timeout=0.05)


async def test_two_stores_never_hold_one_database(paths: Paths) -> None:
    async with store(paths):
        with pytest.raises(KvorumError, match="another process already uses"):
            async with store(paths):
                pass


async def test_a_damaged_database_is_set_aside(paths: Paths, caplog: pytest.LogCaptureFixture) -> None:
    async with store(paths), StoreClient(paths.store_socket) as client:
        await client.write("x", b"1")
    paths.database.write_bytes(b"garbage" * 1000)
    async with store(paths), StoreClient(paths.store_socket) as client:
        assert client.read("x") is None
    assert "is damaged" in caplog.text
    assert list(paths.database.parent.glob("config.db.damaged-*"))


async def test_a_files_history_is_listed_and_a_change_is_undone(paths: Paths) -> None:
    async with store(paths), StoreClient(paths.store_socket) as client:
        await client.write("f", b"one", who="root@pam")
        await client.write("f", b"two", who="anna@pve")
        await client.transact([Delete("f")], who="root@pam")
        history = await client.history("f")
        assert [(r.who, r.size, r.node) for r in history] == [
            ("root@pam", 3, "n1"),
            ("anna@pve", 3, "n1"),
            ("root@pam", None, "n1"),
        ]
        assert (await client.revision("f", history[0].number)).before == b"two"
        await restore(client, "f", history[1].number, who="root@pam")
        file = client.read("f")
        assert file is not None and file.data == b"one"
        await restore(client, "f", history[2].number)
        assert client.read("f") is None
        with pytest.raises(KvorumError, match="no revision 99999"):
            await client.revision("f", 99999)
        assert await client.history("never") == ()


async def test_the_revisions_of_several_files_come_in_pages_with_both_contents(
    paths: Paths, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kvorum.store.disk.revisions.PAGE_REVISIONS", 3)
    async with store(paths), StoreClient(paths.store_socket) as client:
        for path, data in (("a.conf", b"one"), ("other", b"x"), ("a.conf", b"")):
            await client.write(path, data)
        await client.transact([Rename("a.conf", "b.conf")])
        await client.write("a.conf", b"again")
        first = await client.revisions(["*.conf", "never"])
        second = await client.revisions(["*.conf"], first[-1].number)
        assert await client.revisions(["*.conf"], second[-1].number) == ()
    found = [(each.path, each.before, each.after) for each in (*first, *second)]
    assert found[0] == ("a.conf", None, b"again")
    assert {*found[1:3]} == {("a.conf", b"", None), ("b.conf", None, b"")}
    assert found[3:] == [("a.conf", b"one", b""), ("a.conf", None, b"one")]
    assert not any(each.is_fetched for each in first)


@pytest.mark.parametrize("number", [0, -1, 99999])
async def test_restoring_an_unknown_revision_changes_nothing(paths: Paths, number: int) -> None:
    async with store(paths), StoreClient(paths.store_socket) as client:
        await client.write("f", b"one")
        await client.write("f", b"two")
        with pytest.raises(KvorumError, match=f"no revision {number}"):
            await restore(client, "f", number)
        file = client.read("f")
        assert file is not None and file.data == b"two"


async def test_a_precondition_keeps_the_digest_that_its_caller_has_read(paths: Paths) -> None:
    """A precondition must compare a file's digest, because its version number is not enough.

    A caller may have read a change that is later lost in a network partition. Another change can then get the
    same version number.
    """
    async with store(paths), StoreClient(paths.store_socket) as client:
        version = await client.write("x", b"the majority's change")
        lost = File("x", b"the lost change", version, 0.0)
        with pytest.raises(Conflict):
            await client.transact([Write("x", b"based on the lost change")], [Expect.of(lost)])


async def test_the_mirror_follows_a_file_that_becomes_a_directory_and_back(paths: Paths) -> None:
    async with store(paths), StoreClient(paths.store_socket) as client:
        await client.write("x", b"1")
        await client.transact([Delete("x"), Write("x/y", b"2")])
        assert client.read("x") is None and client.names("x") == ("y",)
        await client.transact([Delete("x/y"), Delete("x"), Write("x", b"3")])
        assert client.read("x") is not None and not client.is_directory("x")
        assert "x" in client.names("")


async def test_a_change_that_is_too_large_is_not_blamed_on_quorum(
    paths: Paths, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A change that is too large must raise neither ``NoQuorum`` nor ``Conflict``.

    Callers retry after these errors, and a retry can't help.
    """
    monkeypatch.setattr("kvorum.store.ipc.messages.FRAME_BYTES", 10_000)
    async with store(paths), StoreClient(paths.store_socket) as client:
        with pytest.raises(KvorumError) as refused:
            await client.write("x", bytes(10_000))
        assert refused.type is KvorumError and "at most 10000" in str(refused.value)
        assert client.read("x") is None


async def test_a_history_request_reports_a_slow_database(
    paths: Paths, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def too_slow() -> None:
        raise TimeoutError

    async with store(paths) as host, StoreClient(paths.store_socket) as client:
        monkeypatch.setattr(host, "settle", too_slow)
        with pytest.raises(KvorumError, match="can't read the history of 'f'"):
            await client.history("f")


async def test_a_client_reconnects_quickly_after_a_good_connection(
    paths: Paths, monkeypatch: pytest.MonkeyPatch
) -> None:
    pauses: list[float] = []

    async def connect(*_: object, **__: object) -> tuple[asyncio.StreamReader, Mock]:
        if len(pauses) < 3:
            raise ConnectionRefusedError
        reader = asyncio.StreamReader()
        reader.feed_data(messages.frame(messages.Members(standalone("n1"))))
        reader.feed_eof()
        return reader, Mock()

    monkeypatch.setattr(asyncio, "open_unix_connection", connect)
    client = StoreClient(paths.store_socket)
    while len(pauses) < 4:
        pauses.append(await client._mirror())
    assert pauses == [0.05, 0.1, 0.2, 0.05]
