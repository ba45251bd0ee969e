"""Changes the number of votes that Corosync expects."""

from __future__ import annotations

from kvorum.store.corosync import Votequorum
from kvorum.store.corosync.connection import connected


def expect_votes(count: int) -> None:
    """Set Corosync's expected votes. Call this in a thread, because it blocks while Corosync is frozen."""
    with connected(Votequorum) as votes:
        votes.set_expected(count)
