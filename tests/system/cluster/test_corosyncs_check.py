"""Has the installed Corosync check configurations."""

from __future__ import annotations

import shutil

import pytest
from unit.store.corosync.test_own_check import GOOD

from kvorum.store.corosync.own_check import check_with_corosync

installed = pytest.mark.skipif(shutil.which("corosync") is None, reason="corosync is not installed")


@installed
async def test_a_file_for_another_machine_is_good() -> None:
    assert await check_with_corosync(GOOD) == ""


@installed
@pytest.mark.parametrize(
    ("change", "message"),
    [
        (("token: 1000", "token: soon"), "totem.token"),
        (("token: 1000", "token: 10"), "may not be less than"),
        (("provider: ", "two_node: yes\n  provider: "), "quorum.two_node"),
        (("nodeid: 1", "nodeid: 1\n    quorum_votes: many"), "quorum_votes"),
        (("linknumber: 0", "linknumber: 0\n    ttl: 3"), "ttl"),
    ],
)
async def test_a_file_that_corosync_rejects_is_reported_with_its_message(
    change: tuple[str, str], message: str
) -> None:
    problems = await check_with_corosync(
        GOOD.replace("10.0.0.1", "127.0.0.1").replace("secauth: on", "secauth: off").replace(*change)
    )
    assert message in problems and "/tmp" not in problems
