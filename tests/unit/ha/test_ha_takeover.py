"""Tests the handling of a guest's lock when its node is lost."""

from __future__ import annotations

import time
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from failover_records import with_failover
from memory_store import MemoryStore

from kvorum.core.errors import Conflict
from kvorum.guests.model.vm_config import VmConfig
from kvorum.ha.daemons.crm import Crm
from kvorum.ha.daemons.fit import FitFacts
from kvorum.ha.daemons.replicas import ReplicaFacts, lost_snapshots, replica_used
from kvorum.ha.daemons.takeover import operations
from kvorum.ha.manager.crm import Transaction
from kvorum.ha.manager.decisions import decide
from kvorum.ha.manager.round import Facts, Lock, Takeover
from kvorum.ha.manager.sentences import sentence
from kvorum.ha.model import Disarm, ManagerStatus, Node, NodeState, Request, Resource, State, Status
from kvorum.replication.records import announcement, contents, failover, primary
from kvorum.replication.records.contents import Announced
from kvorum.replication.records.record import Failover
from kvorum.store import MakeDirectory, Operation, Rename, Write

FROM, TO = "nodes/n1/qemu-server/100.conf", "nodes/n2/qemu-server/100.conf"


async def taken_over(lock: str) -> list[Operation]:
    """Returns the store operations that take over a locked guest from a fenced node."""
    store = MemoryStore("n2")
    await store.write(FROM, f"memory: 64\n{f'lock: {lock}' if lock else ''}\n")
    record = ManagerStatus({"vm:100": Status(State.FENCE, "n1", seen=True)}, {"n1": NodeState.FENCE})
    nodes = {"n1": Node("n1", member=False, silent=True, fenced=True), "n2": Node("n2")}
    decisions = decide(record, Facts(nodes, {"vm:100": Resource("vm:100", node="n1", lock=lock)}))
    file = store.read(FROM)
    assert file is not None
    verdict = FitFacts(store, ReplicaFacts(store)).failover(100, file, "n2")
    return [operation for each in decisions.takeovers for operation in operations(file, each, verdict)]


@pytest.mark.parametrize("lock", ["", "snapshot", "rollback", "suspending", "suspended"])
async def test_a_lock_that_the_new_node_recovers_itself_is_kept(lock: str) -> None:
    assert await taken_over(lock) == [Rename(FROM, TO)]


@pytest.mark.parametrize("lock", ["backup", "migrate"])
async def test_a_lock_that_ended_with_its_node_is_removed(lock: str) -> None:
    rename, write = await taken_over(lock)
    assert rename == Rename(FROM, TO)
    assert "lock" not in str(write)


@pytest.mark.parametrize("lock", ["create", "clone"])
async def test_a_guest_that_was_never_whole_is_not_taken_over(lock: str) -> None:
    assert await taken_over(lock) == []


@pytest.mark.parametrize("is_off", [False, True])
def test_a_mounted_container_is_taken_over_only_from_a_node_that_is_off(is_off: bool) -> None:
    """A node whose guests are all stopped has no lease, so it counts as fenced although it may live on."""
    record = ManagerStatus({"ct:200": Status(State.FENCE, "n1", seen=True)}, {"n1": NodeState.FENCE})
    nodes = {"n1": Node("n1", member=False, silent=True, fenced=True, off=is_off), "n2": Node("n2")}
    container = Resource("ct:200", node="n1", request=Request.STOPPED, lock="mounted")
    decisions = decide(record, Facts(nodes, {"ct:200": container}))
    assert [each.lock for each in decisions.takeovers] == [Lock.REMOVE] * is_off
    assert is_off or "may still be mounted there" in decisions.waiting["ct:200"].sentence


def test_a_guest_that_stays_on_its_returned_node_keeps_the_lock_of_its_running_backup() -> None:
    record = ManagerStatus({"vm:100": Status(State.RECOVERY, "n1", seen=True)}, {"n1": NodeState.ONLINE})
    guest = Resource("vm:100", node="n1", lock="backup")
    decisions = decide(record, Facts({"n1": Node("n1")}, {"vm:100": guest}))
    assert [(each.target, each.lock) for each in decisions.takeovers] == [("n1", Lock.KEEP)]


def test_a_resource_that_was_removed_while_ha_is_disarmed_does_not_break_its_nodes_fencing() -> None:
    statuses = {"ct:200": Status(State.FENCE, "n1", seen=True)}
    record = ManagerStatus(statuses, {"n1": NodeState.FENCE}, disarm=Disarm(freeze=True))
    nodes = {"n1": Node("n1", member=False, silent=True, fenced=True), "n2": Node("n2")}
    assert not decide(record, Facts(nodes, {})).takeovers


async def test_an_old_replica_on_the_guests_own_node_does_not_count() -> None:
    store = MemoryStore("n2")
    text = "scsi0: local:100/vm-100-disk-0.qcow2,size=1G\n"
    await store.write(TO, text)
    needs = contents.needs(VmConfig.parse(100, text), ())
    assert needs is not None
    copy = Announced(job="100-0", vmid=100, guest=needs.guest, at=1.0, disks=needs.disks)
    await store.publish(announcement.KEY, announcement.encode([copy]))
    file = store.read(TO)
    assert file is not None
    assert ReplicaFacts(store).copies(100, file) == {}


async def test_a_decision_that_the_store_keeps_refusing_is_logged_and_not_repeated_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    store = MemoryStore("n1")
    await store.write(FROM, "memory: 64\n")
    await store.write("ha/resources.cfg", "vm: 100\n")
    monkeypatch.setattr(store, "transact", AsyncMock(side_effect=Conflict("the store is full")))
    crm = Crm(store, tmp_path / "socket", on_event=lambda event: None)
    crm._changed = Mock()
    await crm._round()
    assert crm._changed.notify.called and not caplog.text
    crm._changed.reset_mock()
    await crm._round()
    assert not crm._changed.notify.called and "can't write a decision: the store is full" in caplog.text


@pytest.mark.parametrize("has_folder", [True, False])
async def test_the_manager_writes_a_takeover_from_a_replica_and_reports_the_data_loss(
    tmp_path: Path, has_folder: bool
) -> None:
    store = MemoryStore("n2")
    text = "memory: 64\nscsi0: local:100/vm-100-disk-0.qcow2,size=1G\n"
    await store.write(FROM, text)
    if has_folder:
        await store.transact([MakeDirectory("nodes/n2/qemu-server")])
    needs = contents.needs(VmConfig.parse(100, text), ())
    assert needs is not None
    copy = Announced(job="100-0", vmid=100, guest=needs.guest, at=time.time() - 12, disks=needs.disks)
    await store.publish(announcement.KEY, announcement.encode([copy]))
    crm = Crm(store, tmp_path / "socket", on_event=lambda event: None)
    resources = crm._facts.replicas.copies(100, file) if (file := store.read(FROM)) else None
    assert resources == {"n2": copy.at}
    record = ManagerStatus({"vm:100": Status(State.FENCE, "n1", seen=True)}, {"n1": NodeState.FENCE})
    nodes = {"n1": Node("n1", member=False, silent=True, fenced=True), "n2": Node("n2")}
    guest = Resource("vm:100", node="n1", copies=resources)
    decisions = decide(record, Facts(nodes, {"vm:100": guest}))
    transaction = Transaction(decisions.status, owner_versions={"vm:100": 1})
    operations, expect, events = crm._operations(transaction, decisions, None)
    await store.transact(operations, expect)
    assert "lock: rollback" in str(store.read(TO))
    assert failover.pending(store, 100)
    assert not events and not crm._facts.replicas.outcomes(), "the guest does not use its replica yet"
    begun = failover.read(store, 100)
    assert begun is not None
    await primary.update(
        store, 100, lambda now: now.failing_over(msgspec.structs.replace(begun, settled=True))
    )
    (event,) = crm._facts.replicas.outcomes()
    assert not crm._facts.replicas.outcomes()
    assert "the last 12 s before node n1 failed are lost" in sentence(event)


async def test_a_guest_whose_new_node_fails_before_the_start_can_still_return_to_its_own_disks() -> None:
    store = MemoryStore("n3")
    text = "scsi0: local:100/vm-100-disk-0.qcow2,size=1G\n"
    await store.write(FROM, text)
    await store.transact([MakeDirectory(f"nodes/{node}/qemu-server") for node in ("n2", "n3")])
    needs = contents.needs(VmConfig.parse(100, text), ())
    assert needs is not None
    copy = Announced(job="100-1", vmid=100, guest=needs.guest, at=100.0, disks=needs.disks)
    await store.publish(announcement.KEY, announcement.encode([copy]))
    first = Failover(vmid=100, job="100-0", source="n1", target="n2", at=105.0, lost_s=5.0)
    await store.transact(
        [
            Rename(FROM, TO),
            Write.of(TO, f"lock: {failover.LOCK}\n{text}"),
            with_failover(first),
        ]
    )
    file = store.read(TO)
    assert file is not None
    _, record = ReplicaFacts(store).takeover(file, Takeover("vm:100", "n2", "n3", Lock.SETTLE, 100.0), 200.0)
    assert record is not None
    assert (record.source, record.target, record.lock, record.lost_s) == ("n1", "n3", "", 10.0)


@pytest.mark.parametrize("last_heartbeat", [98.0, 100.0, 100.04])
async def test_a_restore_point_from_after_the_last_heartbeat_is_not_called_complete(
    last_heartbeat: float,
) -> None:
    store = MemoryStore("n2")
    text = "scsi0: local:100/vm-100-disk-0.qcow2,size=1G\n"
    await store.write(FROM, text)
    needs, file = contents.needs(VmConfig.parse(100, text), ()), store.read(FROM)
    assert needs is not None and file is not None
    copy = Announced(job="100-0", vmid=100, guest=needs.guest, at=100.0, disks=needs.disks)
    await store.publish(announcement.KEY, announcement.encode([copy]))
    decision = Takeover("vm:100", "n1", "n2", Lock.SETTLE, 100.0)
    _, record = ReplicaFacts(store).takeover(file, decision, last_heartbeat)
    assert record is not None
    assert "the last 1 s before node n1 failed are lost" in sentence(replica_used("vm:100", record))


def test_the_log_tells_a_lost_earlier_replica_from_a_lost_snapshot() -> None:
    name = f"replica-{'a' * 16}"
    record = Failover(
        vmid=100,
        job="100-0",
        source="n1",
        target="n2",
        at=1.0,
        lost_s=0,
        volumes={},
        stale_snapshots=(name, "mine"),
    )
    snapshot, replica = map(sentence, lost_snapshots("vm:100", record))
    assert "it has lost the snapshot 'mine', which" in snapshot
    assert f"it has lost the earlier replica '{name}', which" in replica
