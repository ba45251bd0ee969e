"""Tests the API methods that list a node's watchdogs and let one of them reset the node."""

from __future__ import annotations

import errno
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from memory_store import MemoryStore
from stand_ins import Everything

from kvorum.api.declaration import Caller, Identity, Match, NoAudit, Router, Services, Work
from kvorum.cluster.status import current
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.ha.daemons import measurements
from kvorum.ha.daemons.measurements import Measurements
from kvorum.ha.fencing.watchdogs import SOFTDOG, Driver
from kvorum.ha.methods import watchdogs
from kvorum.ha.model import Mode
from kvorum.ha.status.reports import LRM, LrmReport, WatchdogReport, encode, lrm_reports
from kvorum.store import Member, Membership

LIST, TEST = "/kvorum/nodes/n1/ha/watchdogs", "/kvorum/cluster/ha/watchdog-test"
INTEL = Driver("/dev/watchdog0", "iTCO_wdt", 5, 3)
SOFT = Driver("/dev/watchdog1", SOFTDOG, 5, 2)
BUSY = Driver("/dev/watchdog2", "wdat_wdt", obstacle="Another program uses it.")
REPORT = WatchdogReport((INTEL, SOFT, BUSY), (SOFT.path, INTEL.path))


class Recorder(Measurements):
    """Records the measurements that are asked for, and opens no device."""

    def __init__(self, state_dir: Path) -> None:
        super().__init__(state_dir)
        self.asked = list[tuple[str, int]]()
        self.error: OSError | None = None

    async def measure(self, path: str, timeout: int, check: Callable[[], None]) -> None:
        check()
        self.asked.append((path, timeout))
        if self.error is not None:
            raise self.error


class Node:
    """Calls the API of node n1, in a cluster of three nodes."""

    def __init__(self, folder: Path, online: tuple[str, ...] = ("n1", "n2", "n3")) -> None:
        members = tuple(Member(f"n{id}", id, f"192.0.2.{id}", f"n{id}" in online, 1) for id in (1, 2, 3))
        self.store = MemoryStore("n1", Membership("home", members, True, 1))
        self.measurements, self.running, self.works = Recorder(folder), list[int](), list[Work]()
        services = Services()
        services.add(Measurements, self.measurements)
        services.add(GuestManager, Mock(all_running=lambda: [SimpleNamespace(vmid=n) for n in self.running]))
        self._caller = Caller(self.store, services, Everything(), self, NoAudit())

    def start(self, work: Work, user: str) -> str:
        self.works.append(work)
        return "UPID:"

    async def report(self, watchdog: WatchdogReport = REPORT, state: str = "idle") -> None:
        await self.store.publish(LRM, encode(LrmReport(state, Mode.ACTIVE, 1, watchdog=watchdog)))

    async def __call__(self, verb: str, path: str, user: str = "root@pam", **parameters: object) -> Any:
        match = Router.generated().match(verb, path)
        assert isinstance(match, Match)
        return await self._caller.call(match, Identity(user), [(k, str(v)) for k, v in parameters.items()])


@pytest.fixture(autouse=True)
def no_corosync(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(current, "read_shape", Mock(side_effect=TimeoutError))


@pytest.fixture
async def node(tmp_path: Path) -> Node:
    node = Node(tmp_path)
    await node.report()
    return node


async def test_the_list_has_the_counted_and_the_measured_times(node: Node, tmp_path: Path) -> None:
    (tmp_path / measurements.FILE).write_text(
        '{"iTCO_wdt": {"timeout": 5, "seconds": 9.6},'
        ' "wdat_wdt": {"timeout": 5, "seconds": 30, "failed": true}}'
    )
    assert await node("GET", LIST) == [
        {
            "device": INTEL.path,
            "driver": "iTCO_wdt",
            "used": True,
            "timeout": 5,
            "counted": 10,
            "measured": 9.6,
        },
        {"device": SOFT.path, "driver": SOFTDOG, "used": True, "timeout": 5, "counted": 5},
        {"device": BUSY.path, "driver": "wdat_wdt", "used": False, "problem": BUSY.obstacle},
    ]


@pytest.mark.parametrize(("verb", "path"), [("GET", LIST), ("GET", TEST), ("POST", TEST)])
async def test_a_node_without_ha_says_how_to_start_it(tmp_path: Path, verb: str, path: str) -> None:
    with pytest.raises(KvorumError, match=r"HA does not run on n1.*systemctl enable"):
        await Node(tmp_path)(verb, path)


@pytest.mark.parametrize(("parameters", "tested"), [({}, INTEL), ({"device": SOFT.path}, SOFT)])
async def test_the_test_takes_the_hardware_unless_a_device_is_named(
    node: Node, parameters: dict[str, Any], tested: Driver
) -> None:
    assert await node("GET", TEST) == "n1"
    await node("POST", TEST, force=1, **parameters)
    await node.works[0].run(Mock())
    assert node.measurements.asked == [(tested.path, 5)]


async def test_a_device_that_has_failed_may_be_tested_again(node: Node) -> None:
    await node.report(WatchdogReport((replace(INTEL, obstacle="It failed."),), (), "It failed."))
    with pytest.raises(KvorumError, match=r"HA uses no watchdog on this node\. It failed\."):
        await node("POST", TEST, force=1)
    await node("POST", TEST, force=1, device=INTEL.path)
    assert len(node.works) == 1


@pytest.mark.parametrize(
    ("parameters", "error", "message"),
    [
        ({}, ParameterError, "confirm that with --force 1"),
        ({"force": 1, "device": "/dev/other"}, ParameterError, "known: /dev/watchdog0, /dev/watchdog1"),
        ({"force": 1, "device": BUSY.path}, KvorumError, BUSY.obstacle),
        ({"force": 1, "user": "anna@pve"}, PermissionDenied, "root"),
    ],
)
async def test_a_wrong_request_resets_nothing(
    node: Node, parameters: dict[str, Any], error: type[KvorumError], message: str
) -> None:
    with pytest.raises(error, match=message):
        await node("POST", TEST, **parameters)
    assert node.works == []


@pytest.mark.parametrize(
    ("running", "state", "message"), [([101, 100], "idle", "there: 100, 101"), ([], "active", "maintenance")]
)
async def test_a_node_with_guests_is_not_reset(
    node: Node, running: list[int], state: str, message: str
) -> None:
    node.running = running
    await node.report(state=state)
    for verb, parameters in (("GET", {}), ("POST", {"force": 1})):
        with pytest.raises(KvorumError, match=message):
            await node(verb, TEST, **parameters)


async def test_a_guest_that_starts_meanwhile_ends_the_test(node: Node) -> None:
    await node("POST", TEST, force=1)
    node.running.append(100)
    with pytest.raises(KvorumError, match="VMs run there: 100"):
        await node.works[0].run(Mock())


async def test_a_node_whose_vote_keeps_others_alive_is_not_reset(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    full, reduced = Node(tmp_path), Node(tmp_path, online=("n1", "n2"))
    await full.report()
    await reduced.report()
    assert await reduced("GET", TEST) == "n1"
    active = {"n2": LrmReport("active", Mode.ACTIVE, 1)}
    monkeypatch.setattr(watchdogs, "lrm_reports", lambda store: {**lrm_reports(store), **active})
    assert await full("GET", TEST) == "n1"
    with pytest.raises(KvorumError, match="would also pause the HA guests of n2"):
        await reduced("POST", TEST, force=1)


async def test_a_device_that_can_not_be_opened_is_named(node: Node) -> None:
    node.measurements.error = OSError(errno.EBUSY, "")
    await node("POST", TEST, force=1)
    with pytest.raises(KvorumError, match=r"'/dev/watchdog0' \(iTCO_wdt\) is used by another program"):
        await node.works[0].run(Mock())
