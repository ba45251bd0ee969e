"""Tests the setup on a host whose QNetd is off, masked, broken or already running."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from kvorum.cluster.qdevice.qnetd import QnetdHost
from kvorum.core.errors import KvorumError


class Machine:
    """A fake root shell on a host whose corosync-qnetd is in the given state."""

    address = "10.0.0.9"

    def __init__(self, state: str) -> None:
        self.state, self.systemd, self.has_database, self.ran = state, True, False, list[str]()

    async def succeeds(self, argv: Sequence[str]) -> bool:
        words = " ".join(argv)
        self.ran.append(words)
        if "= masked ]" in words:
            return self.state == "masked"
        if words.startswith("systemctl enable --now"):
            self.state = "running" if self.state in ("off", "running") else self.state
            return self.state == "running"
        if words == "corosync-qnetd-tool -s":
            return self.state == "running"
        return self.systemd if words == "test -d /run/systemd/system" else True

    async def run(self, argv: Sequence[str], input: bytes = b"", *, timeout: float = 60.0) -> bytes:
        self.ran.append(" ".join(argv))
        if "-l" in argv:
            assert self.state == "running", "the tool asks the daemon"
            return b"Cluster home:\n    Node ID 1:\n    Node ID 2:\n"
        return b"made\n" if self.has_database and "nssdb" in argv[-1] else b""


async def test_a_qnetd_that_is_off_serves_nobody_and_is_started() -> None:
    machine = Machine("off")
    host = QnetdHost(machine)
    assert await host.count_connected_nodes("home") == 0
    await host.start()
    assert machine.state == "running"
    assert await host.count_connected_nodes("home") == 2


async def test_a_masked_qnetd_is_reported_with_the_remedy() -> None:
    host = QnetdHost(Machine("masked"))
    with pytest.raises(KvorumError, match="run 'systemctl unmask corosync-qnetd' there"):
        await host.check_startable()
    with pytest.raises(KvorumError, match="masked"):
        await host.start()


async def test_a_qnetd_that_does_not_start_names_its_journal() -> None:
    with pytest.raises(KvorumError, match=r"does not start .* see 'journalctl -u corosync-qnetd'"):
        await QnetdHost(Machine("broken")).start()


async def test_a_qnetd_with_new_certificates_is_restarted() -> None:
    machine = Machine("running")
    machine.has_database = True
    await QnetdHost(machine).start()
    assert "systemctl restart corosync-qnetd.service" in machine.ran


@pytest.mark.parametrize(
    ("state", "has_database", "message"),
    [
        ("running", False, None),
        ("running", True, "had no usable certificates and got new ones; restart it there"),
        ("off", False, "does not run on 10.0.0.9, and systemd is missing there"),
    ],
)
async def test_in_a_container_a_qnetd_that_runs_is_enough(
    state: str, has_database: bool, message: str | None
) -> None:
    machine = Machine(state)
    machine.systemd, machine.has_database = False, has_database
    if message is None:
        await QnetdHost(machine).start()
    else:
        with pytest.raises(KvorumError, match=message):
            await QnetdHost(machine).start()
    assert not [words for words in machine.ran if words.startswith("systemctl")]
    assert await QnetdHost(machine).count_connected_nodes("home") == (2 if state == "running" else 0)
