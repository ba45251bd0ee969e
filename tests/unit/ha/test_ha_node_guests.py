"""Tests how HA acts on the guests of its node."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from stand_ins import Lines

from kvorum.backup.vzdump.hold import Holds
from kvorum.core.paths import Paths
from kvorum.guests import GuestManager, config_path
from kvorum.guests.migration import departure, source
from kvorum.guests.qemu.host_resources import PlainHostResources
from kvorum.guests.volumes.unfinished import Unfinished
from kvorum.ha.daemons.node_guests import NodeGuests
from kvorum.interface import Peers, Services
from kvorum.replication.runner import Runner
from kvorum.storage import Storages
from kvorum.store.memory import MemoryStore


@pytest.mark.parametrize(("storage", "rate"), [("slow", 300), ("nas", 5000)])
async def test_a_migration_follows_the_options_of_the_cluster_and_the_storages(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, storage: str, rate: int
) -> None:
    store, services = MemoryStore("n1"), Services()
    await store.write(
        "datacenter.cfg", "migration: insecure,network=198.51.100.0/24\nbwlimit: migration=5000\n"
    )
    limit = "\tbwlimit migration=300\n"
    await store.write(
        "storage.cfg", f"dir: slow\n\tpath /a\n{limit}\ndir: nas\n\tpath /b\n\tshared 1\n{limit}"
    )
    await store.write(config_path("n1", 100), f"scsi0: {storage}:100/vm-100-disk-0.qcow2\n")
    starter = SimpleNamespace(resources=PlainHostResources())
    services.add(GuestManager, GuestManager(store, starter))  # type: ignore[arg-type]
    services.add(Storages, Storages(store, Paths.under(tmp_path)))
    services.add(Peers, Mock())
    services.add(Unfinished, Mock())
    migration = Mock(return_value=AsyncMock())
    monkeypatch.setattr(source, "Migration", migration)
    monkeypatch.setattr(departure, "until_gone", AsyncMock())
    await NodeGuests(services).migrate(100, "n2", Lines())
    options = migration.call_args.args[1]
    assert (options.network, options.secure, options.rate_kib_s) == ("198.51.100.0/24", False, rate)


async def test_a_guest_is_busy_during_an_operation_but_not_by_a_stale_lock(tmp_path: Path) -> None:
    store, services = MemoryStore("n1"), Services()
    await store.write(config_path("n1", 100), "memory: 64\n")
    await store.write(config_path("n1", 101), "lock: backup\n")
    manager = GuestManager(store, SimpleNamespace(resources=PlainHostResources()))  # type: ignore[arg-type]
    holds = Holds(manager, Storages(store, Paths.under(tmp_path)), tmp_path / "backups")
    services.add(GuestManager, manager)
    services.add(Holds, holds)
    guests = NodeGuests(services)
    async with manager.exclusive(100, "rollback"):
        assert guests.busy(100)
    async with holds.hold(100, "", "", "root@pam"):
        assert guests.busy(100) and not guests.busy(101)
    assert not guests.busy(100)


@pytest.mark.parametrize("status", [{}, {"pid": 1}])
async def test_the_last_replication_asks_for_one_run_even_during_another(status: dict[str, int]) -> None:
    store, services = MemoryStore("n1"), Services()
    await store.write("replication.cfg", "local: 100-0\n\ttarget n2\n\nlocal: 101-0\n\ttarget n2\n")
    runner = Mock(run=AsyncMock(), status=lambda id: status)
    services.add(GuestManager, Mock(store=store))
    services.add(Runner, runner)
    await NodeGuests(services).replicate(100, Lines())
    assert [call.args[0] for call in runner.run.await_args_list] == ["100-0"]
