"""Tests how HA acts on the guests of its node."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from built import services_in
from memory_store import MemoryStore
from stand_ins import Lines

from kvorum.backup.vzdump.hold import Holds
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import config_path
from kvorum.guests.operations.migration import source
from kvorum.ha.daemons.node_shutdown import NodeShutdown
from kvorum.replication.jobs.runner import Runner
from kvorum.server import ha_guests
from kvorum.server.ha_guests import NodeGuests
from kvorum.store import Member, Membership


@pytest.mark.parametrize(("storage", "rate"), [("slow", 300), ("nas", 5000)])
async def test_a_migration_follows_the_options_of_the_cluster_and_the_storages(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, storage: str, rate: int
) -> None:
    members = tuple(Member(f"n{id}", id, f"192.0.2.{id}", True) for id in (1, 2))
    store = MemoryStore("n1", Membership("home", members, True, 1))
    services = services_in(tmp_path, store)
    await store.write(
        "datacenter.cfg", "migration: insecure,network=198.51.100.0/24\nbwlimit: migration=5000\n"
    )
    limit = "\tbwlimit migration=300\n"
    await store.write(
        "storage.cfg", f"dir: slow\n\tpath /a\n{limit}\ndir: nas\n\tpath /b\n\tshared 1\n{limit}"
    )
    await store.write(config_path("n1", 100), f"scsi0: {storage}:100/vm-100-disk-0.qcow2\n")
    migration = Mock(return_value=AsyncMock())
    monkeypatch.setattr(source, "Migration", migration)
    monkeypatch.setattr(ha_guests, "until_gone", AsyncMock())
    await services.get(NodeGuests).migrate(100, "n2", Lines())
    options = migration.call_args.args[1]
    assert (options.network, options.secure, options.rate_kib_s) == ("198.51.100.0/24", False, rate)


async def test_a_guest_is_busy_during_an_operation_but_not_by_a_stale_lock(tmp_path: Path) -> None:
    store = MemoryStore("n1")
    services = services_in(tmp_path, store)
    await store.write(config_path("n1", 100), "memory: 64\n")
    await store.write(config_path("n1", 101), "lock: backup\n")
    manager, holds = services.get(GuestManager), services.get(Holds)
    guests = services.get(NodeGuests)
    async with manager.gate.hold(Operation(Kind.ROLLBACK, 100, Origin.USER)):
        assert guests.busy(100)
    async with holds.hold(100, "", "", "root@pam"):
        assert guests.busy(100) and not guests.busy(101)
    assert not guests.busy(100)


@pytest.mark.parametrize("status", [{}, {"pid": 1}])
async def test_the_last_replication_asks_for_one_run_even_during_another(
    status: dict[str, int], tmp_path: Path
) -> None:
    members = tuple(Member(f"n{id}", id, f"192.0.2.{id}", True) for id in (1, 2))
    store = MemoryStore("n1", Membership("home", members, True, 1))
    services = services_in(tmp_path, store)
    await store.write(config_path("n1", 100), "memory: 64\n")
    await store.write("replication.cfg", "local: 100-0\n\ttarget n2\n\nlocal: 101-0\n\ttarget n2\n")
    runner = services.get(Runner)
    runner.run, runner.status = AsyncMock(), lambda id: status
    await services.get(NodeShutdown).replicate(Lines())
    assert [call.args[0] for call in runner.run.await_args_list] == ["100-0"]


@pytest.mark.parametrize(
    ("vmid", "going", "seconds"), [(100, True, 600), (100, False, 9000), (101, True, 9000)]
)
async def test_a_tenants_down_is_limited_only_while_the_node_waits(
    monkeypatch: pytest.MonkeyPatch, vmid: int, going: bool, seconds: int
) -> None:
    manager, submit = Mock(store=MemoryStore("n1")), Mock(return_value=AsyncMock())
    await manager.store.write("user.cfg", "user:a@pve:1:0::::::\nacl:1:/vms/100:a@pve:PVEVMAdmin:\n")
    manager.running.return_value.config.startup.down_s = 9000
    monkeypatch.setattr(ha_guests.power, "submit", submit)
    guests = NodeGuests(manager, Mock(), Mock(), Mock(), Mock(), Mock())
    guests.announce_shutdown(going=going)
    await guests.stop(vmid, None, Lines())
    assert submit.call_args.args[1].timeout == seconds
