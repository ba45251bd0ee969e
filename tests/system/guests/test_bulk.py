"""Tests starting and stopping all guests of a node in one task."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from pathlib import Path

import guests_world
import pytest
from built import add_participant
from skips import needs_qemu

from kvorum.api.declaration import Caller, Identity, NoAudit, Router, Work
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.guests.lifecycle.start_order import Group, backwards, groups, why_shortened
from kvorum.guests.model.config.values import Startup
from kvorum.guests.model.gate import Operation, Participant

pytestmark = needs_qemu
SMALL = "memory: 32\nvga: none\n"
ROUTER = Router.generated()
ROOT = Identity("root@pam")


class Rights:
    """Root may do everything. Other users may only power VM 101 on and off."""

    def allowed(self, identity: Identity, path: str, privilege: str) -> bool:
        return identity == ROOT or (path, privilege) == ("/vms/101", "VM.PowerMgmt")

    def groups(self, user: str) -> frozenset[str] | None:
        return frozenset()


class Bulk:
    def __init__(self, node: object) -> None:
        self.node = node
        self.queued_work: list[Work] = []
        self.services = services = node.services  # type: ignore[attr-defined]
        self.caller = Caller(node.store, services, Rights(), self, NoAudit())  # type: ignore[attr-defined]

    def start(self, work: Work, user: str) -> str:
        self.queued_work.append(work)
        return "UPID:kept"

    async def call(
        self, action: str, params: Mapping[str, str] | None = None, identity: Identity = ROOT
    ) -> list[str]:
        """Runs a call and its task, and returns the task's log."""
        match = ROUTER.match("POST", f"/nodes/n1/{action}")
        pairs = list((params or {}).items())
        self.caller.authorise(match, identity, pairs)
        await self.caller.call(match, identity, pairs)
        log = guests_world.Lines()
        await self.queued_work[-1].run(log)
        lines: list[str] = [*log.lines, *log.warnings]
        return lines

    @property
    def running_vmids(self) -> list[int]:
        return sorted(guest.vmid for guest in self.node.manager.all_running())  # type: ignore[attr-defined]


@pytest.fixture
async def bulk(tmp_path: Path) -> AsyncIterator[Bulk]:
    node = guests_world.Node("n1", tmp_path, guests_world.MemoryStore("n1"), await guests_world.qemu_facts())
    await node.store.write("nodes/n1/qemu-server/100.conf", f"{SMALL}onboot: 1\n")
    await node.store.write("nodes/n1/qemu-server/101.conf", SMALL)
    await node.store.write("nodes/n1/qemu-server/102.conf", f"{SMALL}onboot: 1\nlock: backup\n")
    yield Bulk(node)
    await node.close()


async def test_boot_starts_the_onboot_guests_and_reports_failures(bulk: Bulk) -> None:
    with pytest.raises(KvorumError, match=r"failed for 1 of 2 guests: VM 102: .*locked \(backup\)"):
        await bulk.call("startall")
    assert bulk.running_vmids == [100]
    assert bulk.queued_work[-1].type == "startall"


def test_guests_start_in_startup_order_and_stop_in_reverse() -> None:
    parse = Startup.parse
    startups = {
        103: parse("order=2"), 102: parse("order=1,up=5"), 101: parse("up=9"), 100: parse("1,up=3"),
    }  # fmt: skip
    assert groups(startups) == [Group((100, 102), 5), Group((103,), 0), Group((101,), 9)]
    assert backwards(startups) == [Group((101,), 0), Group((103,), 0), Group((100, 102), 0)]
    assert groups({}) == []


async def test_a_group_waits_for_the_one_before_and_its_delay(bulk: Bulk) -> None:
    for vmid, startup in ((100, "order=2"), (101, "order=1,up=1")):
        text = SMALL + f"onboot: 1\nstartup: {startup}\n"
        await bulk.node.store.write(f"nodes/n1/qemu-server/{vmid}.conf", text)  # type: ignore[attr-defined]
    lines = await bulk.call("startall", {"vms": "100,101"})
    steps = [line for line in lines if not line.startswith("VM ")]
    assert steps == ["Starting VM 101", "waiting 1 s before the next guests", "Starting VM 100"]
    assert sum("is running without KVM" in line for line in lines) == 2


async def test_stopping_all_ends_those_that_ignore_the_power_button(bulk: Bulk) -> None:
    await bulk.call("startall", {"vms": "100,101"})
    assert bulk.running_vmids == [100, 101]
    await bulk.call("stopall", {"timeout": "0"})
    assert bulk.running_vmids == []


async def test_a_user_with_rights_on_one_guest_must_name_it(bulk: Bulk) -> None:
    user = Identity("user@pve")
    with pytest.raises(PermissionDenied, match=r"/, VM\.PowerMgmt"):
        await bulk.call("startall", {}, user)
    with pytest.raises(PermissionDenied, match="/vms/100"):
        await bulk.call("startall", {"vms": "100;101"}, user)
    await bulk.call("startall", {"vms": "101"}, user)
    assert bulk.running_vmids == [101]


async def test_a_guest_that_is_elsewhere_is_named(bulk: Bulk) -> None:
    with pytest.raises(ParameterError) as caught:
        await bulk.call("stopall", {"vms": "100,900"})
    assert caught.value.errors == {"vms": "VM 900 is not on node 'n1'"}


class RefusingHa(Participant):
    """A fake HA that refuses every request for VM 100, and manages no other guest."""

    def take_over(self, request: Operation) -> Work | None:
        if request.vmid == 100:
            raise KvorumError(f"HA refuses to {request.purpose} vm:100")
        return None


async def test_a_guest_that_ha_refuses_does_not_keep_the_others_from_starting(bulk: Bulk) -> None:
    add_participant(bulk.services, RefusingHa())
    await bulk.node.store.write("nodes/n1/qemu-server/103.conf", f"{SMALL}template: 1\n")  # type: ignore[attr-defined]
    with pytest.raises(KvorumError, match="2 of 3 guests, first: VM 100: HA refuses to start vm:100"):
        await bulk.call("startall", {"force": "1"})
    assert bulk.running_vmids == [101]


async def test_resuming_a_hibernated_guest_is_passed_to_ha_like_a_start(bulk: Bulk) -> None:
    add_participant(bulk.services, RefusingHa())
    store = bulk.node.store  # type: ignore[attr-defined]
    await store.write("nodes/n1/qemu-server/100.conf", f"{SMALL}lock: suspended\n")
    with pytest.raises(KvorumError, match="HA refuses to start vm:100"):
        await bulk.call("qemu/100/status/resume")


def test_a_shortened_delay_is_explained() -> None:
    for tenants, up_s, is_shortened in (({"a"}, 9999, True), ({"a"}, 60, False), ((), 9999, False)):
        first = Startup(order=1, up_s=up_s, down_s=None, tenants=frozenset(tenants))
        assert bool(why_shortened({100: first, 101: Startup(2, None, None)})) == is_shortened
