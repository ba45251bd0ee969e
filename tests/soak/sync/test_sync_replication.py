"""Tests synchronous replication on three nodes in one process, with a real guest that writes."""

from __future__ import annotations

import asyncio
import signal
import time

import msgspec
import pytest
from driven_clock import elapse
from sync_world import JOB, KEYS, World, unanswered_store, world_fixture  # noqa: F401
from three_nodes import until

from kvorum.api.declaration import Identity
from kvorum.core.errors import ParameterError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.ha import closing
from kvorum.replication.records import failover
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.reports import SyncState
from kvorum.replication.sync import problems, source
from kvorum.replication.sync.problems import GuestsAlone
from kvorum.replication.transfer.target import Receiver


async def test_the_guest_outlives_its_replica_and_a_failover_loses_no_write(world: World) -> None:
    cluster = world.cluster
    await world.start()
    await cluster.manage(100)
    first, status = world.session, await world.status()
    assert (status["sync_state"], status["replica_behind"], status["mode"]) == ("in-sync", 0, "sync")

    # The guest is released only after the store's answer.
    with unanswered_store(cluster["n1"]) as attempts:
        world.signal_server(signal.SIGKILL)
        await until(lambda: len(attempts) >= 20)  # the witness may see the last completed write late
        held = world.witness.flushed
        await until(lambda: len(attempts) >= 40)
        assert (world.witness.flushed, world.session) == (held, first)
    second = await world.in_sync(after=first)
    log = await cluster.call("GET", f"/nodes/n1/replication/{JOB}/log")
    assert sum("(changes)" in line["t"] for line in log) == len(KEYS), log
    await world.assert_equal_disks()

    # A restore point, a change of the notes, and new daemons on both sides need no new session.
    before = world.replica().at
    await cluster.run_replication(100)
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"description": "in sync"})
    await cluster["n1"].restart_daemon()
    await cluster.run_replication(100)
    await cluster["n2"].restart_daemon()
    assert world.replica().at > before and await world.in_sync() == second

    await cluster["n1"].kill()
    await world.witness.sees_writes("n2")
    record = failover.read(cluster.store, 100)
    assert record is not None and record.lost_s == 0 and len(world.witness.boots) == 2
    await cluster["n1"].boot()
    await world.in_sync(after=second)
    assert world.state.node == "n1"
    await world.assert_equal_disks()


async def test_ha_waits_for_a_guest_that_was_alone_unless_the_user_allows_the_loss(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = world.cluster
    await world.start()
    await cluster.manage(100)
    await cluster.run_replication(100)  # a job shows no error during the run that follows a start
    await cluster["n2"].store.publish(closing.NODE_KEY, closing.DONE)
    await until(lambda: "shutting down" in world.state.text())
    synced = world.witness.flushed
    await world.witness.sees_writes("n1")
    status = await world.status()
    assert status["sync_text"].startswith("alone since") and "n2 is shutting down" in status["error"]
    alone = GuestsAlone(cluster["n1"].store, cluster["n1"].service(FreshnessReader))
    assert not await alone.find((), time.time()) and await alone.find((), time.time() + 61) == [JOB]
    monkeypatch.setattr(problems, "ALONE_S", 0.0)
    assert [problem.code for problem in await alone.problems()] == ["replica-not-in-sync"]

    await cluster["n1"].kill()
    await cluster["n2"].store.publish(closing.NODE_KEY, closing.NOTHING)
    await world.ha_waits()
    assert not cluster.runs_on(100) and "had left sync" in world.state.text()
    world.witness.flushed = synced - 15  # the replica has what the session has sent, not just a restore point
    await cluster.call("PUT", "/cluster/ha/resources/vm:100", {"max_replica_age": 600})
    await world.witness.sees_writes("n2")
    record = failover.read(cluster.store, 100)
    assert record is not None and record.lost_s > 0


async def test_an_operation_leaves_sync_and_a_stop_keeps_the_promise(world: World) -> None:
    cluster = world.cluster
    await world.start(second="qcow2")
    session = world.session
    assert "leaves sync" in await world.operate("POST", "snapshot", snapname="one")
    session = await world.in_sync(after=session)
    await world.assert_equal_disks()
    await world.operate("POST", "status/stop")
    await until(lambda: world.state.is_marked)
    assert world.session == session == world.replica().last_session and not world.replica().session
    await world.operate("POST", "status/start")
    await world.in_sync(after=session)

    await cluster["n1"].kill()
    (copy, *_) = await cluster.call("GET", "/kvorum/copies/100")
    assert copy["kind"] == "replica" and "in sync" in copy["note"]
    task = await cluster.take_over("n2", JOB)
    assert "was in sync" in task.log
    await world.operate("POST", "status/start")
    await world.witness.sees_writes("n2")


async def test_the_mode_is_refused_or_explained_where_it_cannot_keep_its_promise(world: World) -> None:
    cluster, store = world.cluster, world.cluster.store
    await world.create()
    await world.operate("POST", "status/start")
    membership = store.membership
    heavy = [msgspec.structs.replace(each, votes=1 + (each.name == "n2")) for each in membership.members]
    store.set_membership(msgspec.structs.replace(membership, members=tuple(heavy)))
    with pytest.raises(ParameterError, match="no quorum without node n2"):
        await world.add_job()
    store.set_membership(membership)

    assert any("qm reboot 100" in warning for warning in await world.add_job())
    with pytest.raises(ParameterError, match="only one synchronous job"):
        await world.add_job(id="100-1", target="n3")
    await until(lambda: "qm reboot 100" in world.state.text() and world.state.usable)
    await world.operate("POST", "migrate", target="n2", online=1, **{"with-local-disks": 1})
    await world.in_sync()
    await cluster.call("PUT", f"/cluster/replication/{JOB}", {"mode": "async"})
    await until(lambda: not world.session)
    await world.witness.sees_writes("n2")
    assert world.state.sync is None and not world.state.loses_nothing


async def test_a_replica_that_hangs_or_whose_node_dies_only_stalls_the_guest(world: World) -> None:
    await world.start()
    session = world.session
    await world.cluster.run_replication(100)  # a run that meets the hanging replica waits for its deadline
    async with world.cluster["n2"].service(Receiver).locks[JOB]:
        world.signal_server(signal.SIGSTOP)
    session = await world.in_sync(after=session)
    await world.cluster["n2"].kill()
    await world.reaches(SyncState.ALONE)
    await world.witness.sees_writes("n1")
    await world.cluster["n2"].boot()
    await world.in_sync(after=session)
    await world.assert_equal_disks()


async def test_thin_volumes_get_restore_points_in_sync_and_fail_over(world: World) -> None:
    await world.cluster.add_lvm()
    await world.start("thin")
    await world.cluster.manage(100)
    session = world.session
    await world.cluster.run_replication(100)
    assert await world.in_sync() == session
    await world.cluster["n1"].kill()
    await world.witness.sees_writes("n2")


async def test_a_backup_stays_in_sync_and_a_changed_efi_disk_is_copied(world: World) -> None:
    await world.start(efidisk0="local:1,efitype=4m,format=raw")
    session, guest = world.session, world.cluster["n1"].service(GuestManager).require_running(100)
    await world.cluster.run("POST", "/nodes/n1/vzdump", {"vmid": "100", "storage": "shared"})
    before, line = world.replica().at, {"command-line": 'qemu-io drive-efidisk0 "write -P 7 4k 4k"'}
    assert not (await guest.monitor.execute("human-monitor-command", line)).strip()
    await elapse(source.STATE_DISKS_S)
    await until(lambda: world.replica().at > before)
    assert await world.in_sync() == session
    await world.assert_equal_disks()


async def test_a_failover_takes_no_restore_point_for_a_replica_that_has_lost_its_writes(world: World) -> None:
    cluster = world.cluster
    await world.start()
    await cluster.manage(100)
    receiver = cluster["n2"].service(Receiver)
    async with receiver.locks[JOB]:  # so that no seal saves the writes first
        await cluster["n1"].kill()
        await receiver.replicas.set_session(JOB, "")
    await world.ha_waits()
    assert not cluster.runs_on(100)


async def test_a_migration_just_after_choosing_the_mode_asks_for_no_migration(world: World) -> None:
    await world.create()
    await world.operate("POST", "status/start")
    await world.add_job()
    cluster, options = world.cluster, {"target": "n2", "online": 1, "with-local-disks": 1}
    await cluster.wait(upid := await cluster.call("POST", f"{cluster.vm(100)}/migrate", options))
    log = str(await cluster.call("GET", f"/nodes/n1/tasks/{upid}/log", {"limit": 500}))
    assert "TASK OK" in log and "migrate it" not in log
    await world.in_sync()


async def test_a_guest_that_needs_a_restart_is_alone_during_its_first_run(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def endless(*_: object, **__: object) -> None:
        await asyncio.Event().wait()

    await world.create()
    await world.operate("POST", "status/start")
    monkeypatch.setattr(source.Sessions, "_join", endless)
    await world.add_job()
    await until(lambda: "qm reboot 100" in world.state.text())
    assert (await world.status())["sync_state"] == "alone"


async def test_disabling_and_deleting_the_job_say_what_a_failover_then_does(world: World) -> None:
    cluster, path = world.cluster, f"/cluster/replication/{JOB}"

    async def warnings_of(verb: str, **parameters: object) -> str:
        warnings: list[str] = []
        await cluster.answer(Identity("root@pam"), verb, path, parameters, "", warnings)
        return " ".join(warnings)

    await world.start()
    await world.add_job(id="100-1", target="n3", mode="async")
    await cluster.run("POST", "/kvorum/nodes/n1/replication/100-1/run")
    await cluster.manage(100)
    session = await world.in_sync()

    said = await warnings_of("PUT", disable=1)
    assert "can't start on another node" in said
    await until(lambda: "because job 100-0 is disabled" in world.state.text())
    assert world.state.text().count("is disabled") == 1
    assert "is not in sync" in str(await cluster.call("GET", "/kvorum/cluster/ha/outlook"))

    await cluster.call("PUT", path, {"disable": 0})
    await world.in_sync(after=session)
    said = await warnings_of("DELETE")
    assert "HA now accepts that loss" in said
