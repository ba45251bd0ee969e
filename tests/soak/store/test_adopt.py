"""Tests ``pvecm adopt`` in a cluster with two nodes and a third vote.

A node that starts without its peer stays read-only until an admin runs this command.
"""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

import pytest
from corosync_ring import corosync_ring, unavailable

from kvorum.api.declaration import Context, Identity, NoParameters, Services
from kvorum.cluster.methods import adoption
from kvorum.cluster.methods.adoption import Adopt
from kvorum.core.errors import Conflict, NoQuorum
from kvorum.core.paths import Paths
from kvorum.store import StoreClient, set_aside
from kvorum.store.daemon import running_store
from kvorum.store.protocol.messages import Ballot
from kvorum.store.replica_driver import ReplicaDriver

pytestmark = pytest.mark.skipif(bool(unavailable()), reason=unavailable() or "-")


class AllowAll:
    def allowed(self, identity: Identity, path: str, privilege: str) -> bool:
        return True


class Log:
    def __init__(self) -> None:
        self.text = ""

    def line(self, text: str) -> None:
        self.text += f"{text}\n"

    warn = line

    def progress(self, fraction: float, text: str = "") -> None: ...


def with_a_third_vote(votes: int, expected: int, *_: object) -> Ballot:
    """Returns a node's ballot as if a QDevice always voted for that node."""
    return Ballot(votes, 3, 1, True) if votes else Ballot(0, expected)


async def until(driver: ReplicaDriver, writable: bool, members: set[int]) -> None:
    changed = asyncio.Event()
    unsubscribe = driver.listen(lambda _: changed.set())
    try:
        async with asyncio.timeout(30):
            while (
                driver.status.writable is not writable
                or driver.status.members != members
                or driver.status.changing
            ):
                await changed.wait()
                changed.clear()
    finally:
        unsubscribe()


async def test_a_node_that_starts_alone_becomes_writable_after_adopt(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Start n2 without n1, and run ``adopt``. The third vote is simulated, as this ring has no QDevice."""
    monkeypatch.setattr("kvorum.store.group.corosync.Ballot", with_a_third_vote)
    monkeypatch.setattr("kvorum.store.group.qdevice_settling.settle_seconds", lambda *_: 0.2)
    with corosync_ring(2) as ring:

        def store(number: int) -> contextlib.AbstractAsyncContextManager[ReplicaDriver]:
            paths = Paths.under(tmp_path / f"n{number}")
            paths.corosync.mkdir(parents=True, exist_ok=True)
            (paths.corosync / "corosync.conf").write_text(ring.config())
            return running_store(
                paths, node=f"n{number}", fuse=False, corosync=True, in_namespace=lambda: ring.inside(number)
            )

        async with store(1) as n1:
            async with store(2) as n2:
                await until(n1, True, {1, 2})
                await until(n2, True, {1, 2})
            await until(n1, True, {1})  # n1 stays writable: it has the third vote
            async with StoreClient(tmp_path / "n1" / "run" / "store.sock") as client:
                await client.write("only-n1-knows", b"1")
        async with store(1) as n1:  # each restart adds a view
            await until(n1, True, {1})

        async with store(2) as n2, StoreClient(tmp_path / "n2" / "run" / "store.sock") as client:
            await until(n2, False, {2})
            with pytest.raises(NoQuorum):
                await client.write("f", b"1")
            context = Context(client, Services(), Identity("root@pam"), AllowAll())
            message = await adoption.waiting_for(context, NoParameters())
            assert message.startswith("waiting for n1, last seen together at 20")
            log = Log()
            work = await adoption.adopt(context, Adopt(yes=True))
            await asyncio.wait_for(work.run(log), 30)
            assert [each for each in message.split(".\n") if each not in log.text] == []
            assert "the cluster continues with the configuration of n2" in log.text
            assert "an administrator allowed this partition to continue" in caplog.text
            await client.write("f", b"1")
            with pytest.raises(Conflict, match="nothing to adopt"):
                await adoption.waiting_for(context, NoParameters())

            async with store(1) as n1:  # n1 was not lost after all: it must take n2's files
                await until(n1, True, {1, 2})
                await until(n2, True, {1, 2})
                await client.write("together", b"1")
                assert n1.root == n2.root
                assert n1.tree.read("f") and not n1.tree.read("only-n1-knows")
                await n1.settle()
                (folder,) = set_aside.saved(n1.database)
                assert (folder / "files/only-n1-knows").read_bytes() == b"1"
                assert not set_aside.saved(n2.database)
