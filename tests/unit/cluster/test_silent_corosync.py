"""Tests a daemon whose Corosync runs, but answers no call."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator

import pytest
from memory_store import MemoryStore

from kvorum.cluster.config.followed import wait_until_applied
from kvorum.cluster.config.local_corosync import LocalCorosync, running_version
from kvorum.cluster.status.counted import read_link_stats
from kvorum.cluster.status.reading import read_shape
from kvorum.cluster.votes.expected_votes import expect_votes
from kvorum.core.errors import DeadlineExceeded
from kvorum.store import Member, Membership
from kvorum.store.corosync import connection


@pytest.fixture
def silent() -> Iterator[threading.Event]:
    """A thread hangs in a call on the daemon's connection, until the event is set."""
    has_called, answers = threading.Event(), threading.Event()

    def call() -> None:
        with connection._lock:
            has_called.set()
            answers.wait(30)

    thread = threading.Thread(target=call)
    with connection.kept():
        thread.start()
        has_called.wait()
        yield answers
        answers.set()
        thread.join()


@pytest.mark.parametrize(
    "ask",
    [
        running_version,
        LocalCorosync().running,
        LocalCorosync().read_state,
        read_shape,
        lambda: read_link_stats([(2, 0)]),
        lambda: expect_votes(1),
    ],
)
def test_a_further_call_gives_up_and_does_not_take_corosync_for_stopped(
    silent: threading.Event, monkeypatch: pytest.MonkeyPatch, ask: Callable[[], object]
) -> None:
    monkeypatch.setattr(connection, "SILENCE_S", 0.01)
    with pytest.raises(DeadlineExceeded, match="corosync on this node does not answer"):
        ask()


async def test_the_wait_for_a_version_keeps_its_time_limit(silent: threading.Event) -> None:
    store = MemoryStore("n1")
    store.set_membership(Membership("home", (Member("n1", 1, "10.0.0.1", True, 1),), quorate=True, version=2))
    try:
        async with asyncio.timeout(10):
            assert await wait_until_applied(store, 7, timeout=0.05) == ["n1"]
    finally:
        silent.set()
