"""Tests failover to a replica: which nodes have a complete one, and how the guest gets its disks."""

from __future__ import annotations

import subprocess
import time
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import guests_world
import pytest
from driven_clock import hurry
from guests_world import World
from permits import ANYTHING
from replication_world import KEYS, MIB, UUID, DirectPeers, Replication
from skips import require_qemu

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.registry import config_path
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.destroy import Removal
from kvorum.guests.operations.disk_move.rescan import Rescan
from kvorum.guests.operations.leftovers import Leftovers
from kvorum.guests.operations.volumes.unfinished import Departure
from kvorum.guests.placement import offers
from kvorum.ha.daemons.replicas import ReplicaFacts
from kvorum.ha.manager.round import Lock, Takeover
from kvorum.replication.copies.failover_runner import Failovers
from kvorum.replication.copies.guard import accept_disks
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.promotion import Promoter
from kvorum.replication.records import announcement, contents, failover
from kvorum.replication.records.announcement import Announcement
from kvorum.replication.records.config import jobs
from kvorum.replication.records.contents import Announced, Needs
from kvorum.replication.transfer.old_disks import keep_as_replica
from kvorum.replication.transfer.source import Sender
from kvorum.replication.transfer.storages import StorageVolumes
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import StorageError
from kvorum.storage.errors import UnreadableImage
from kvorum.storage.images import qemu_img
from kvorum.store import VALUE_BYTES, Delete, Expect, MakeDirectory

NEEDS = Needs("a", {"scsi0": "local:100/vm-100-disk-0.qcow2"})


def copy(at: float, guest: str = "a", vmid: int = 100, **disks: str) -> Announced:
    return Announced(job="100-0", vmid=vmid, guest=guest, at=at, disks=disks or NEEDS.disks)


def test_the_newest_restore_point_with_all_disks_counts() -> None:
    assert contents.complete(NEEDS, 100, [copy(1), copy(3)]) == [copy(1), copy(3)]


@pytest.mark.parametrize(
    "other",
    [
        copy(9, guest="b"),
        copy(9, vmid=101),
        copy(9, scsi1="local:100/vm-100-disk-0.qcow2"),
        copy(9, scsi0="local:100/vm-100-disk-7.qcow2"),
    ],
    ids=["another guest of that id", "another id", "a disk is missing", "the disk was exchanged"],
)
def test_a_replica_of_something_else_does_not_count(other: Announced) -> None:
    assert contents.complete(NEEDS, 100, [other]) == []


def test_a_guest_that_was_rolled_back_still_matches_its_replica() -> None:
    before = VmConfig.parse(100, f"smbios1: uuid={UUID}\nvmgenid: {UUID}\nscsi0: local:100/a.raw\n")
    old_needs, new_needs = (
        contents.needs(version, ()) for version in (before, before.edit({"vmgenid": "0"}))
    )
    assert old_needs is not None and new_needs is not None and old_needs.guest != new_needs.guest
    copy = Announced(
        job="100-0", vmid=100, guest=old_needs.guest, at=1, disks=old_needs.disks, uuid=old_needs.uuid
    )
    assert contents.complete(new_needs, 100, [copy]) == [copy]


def test_only_a_guest_with_a_vmgenid_gets_a_new_one() -> None:
    assert contents.new_vmgenid_setting(VmConfig.parse(100, f"vmgenid: {UUID}\n"))["vmgenid"] != UUID
    assert contents.new_vmgenid_setting(VmConfig.parse(100, "vmgenid: 0\n")) == {}


def test_a_node_publishes_as_many_replicas_as_fit() -> None:
    many = [copy(number, vmid=number, guest=f"{number * 7919:016x}") for number in range(100, 5100)]
    data = Announcement().values(many)[announcement.KEY]
    assert len(data) <= VALUE_BYTES
    decoded = announcement.decode_value({"n1": data, "n2": b"?"})
    assert decoded.keys() == {"n1"} and len(decoded["n1"]) > 1000
    assert decoded["n1"][0] == many[-1]


def test_only_disks_on_storages_of_one_node_need_a_replica() -> None:
    shared = contents.shared_storages("dir: nas\n\tpath /nas\n\tshared 1\n\ndir: local\n\tpath /x\n")
    lines = ["scsi0: nas:100/a.raw", "ide2: local:iso/x.iso,media=cdrom"]
    assert contents.needs(VmConfig.parse(100, "\n".join(lines)), shared) is None
    needs = contents.needs(VmConfig.parse(100, "\n".join([*lines, "scsi1: local:100/b.raw"])), shared)
    assert needs is not None and needs.disks == {"scsi1": "local:100/b.raw"}


# Tests with real disks


class LostNode:
    """VM 100 of n1 has a replica on n2, and n1 is lost."""

    def __init__(self, replication: Replication) -> None:
        self.replication, self.node = replication, replication.world.nodes["n2"]
        node = self.node
        self.failovers = Failovers(
            node.manager,
            node.storages,
            node.services.get(Promoter),
            replication.receiver,
            node.services.get(LastStates),
        )
        self.facts = ReplicaFacts(self.node.store)

    async def copies(self) -> Mapping[str, float] | None:
        """Returns the HA manager's view of the guest's replicas."""
        await self.failovers._publish()
        file = self.node.store.read(config_path("n1", 100))
        assert file is not None
        return self.facts.copies(100, file)

    async def take_over(self, source: str = "n1", target: str = "n2") -> None:
        """Writes the takeover, as the HA manager does after the guest's node is fenced."""
        file = self.node.store.read(config_path(source, 100))
        assert file is not None
        takeover = Takeover("vm:100", source, target, Lock.NONE, 1.0)
        operations, _ = self.facts.takeover(file, takeover, time.time())
        await self.node.store.transact(operations, [Expect.of(file)], who="root@pam")

    async def settle(self) -> None:
        """Give the guest the disks of its replica."""
        await self.failovers.settle(100, self.replication.log)


@pytest.fixture
async def lost(tmp_path: Path) -> AsyncIterator[LostNode]:
    require_qemu()
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    replication = Replication(world)
    await replication.setup()
    await world.shared.transact([MakeDirectory("nodes/n2/qemu-server")], who="root@pam")
    yield LostNode(replication)
    await replication.close()
    await world.close()


def reads(lost: LostNode, pattern: int, at_mib: int) -> bool:
    """Returns whether all of the guest's disks on n2 have this byte at this offset."""
    config, results = lost.node.manager.registry.config(100), []
    for key in KEYS:
        volume = config.disks[key].volume
        # Both nodes have the same directory here, so only the copy with another format gets its disk's name.
        assert volume is not None and ("replica" in volume.name or volume.name == "100/vm-100-disk-1.qcow2")
        kind = lost.node.storages.of(volume)
        command = ["qemu-io", "-r", "-f", kind.format(volume), "-c", f"read -P {pattern} {at_mib}M 1M"]
        done = subprocess.run([*command, str(kind.path(volume))], check=False, capture_output=True, text=True)
        results.append(done.returncode == 0 and "verification failed" not in done.stdout)
    return all(results)


async def test_a_replica_counts_once_it_has_a_restore_point_of_the_present_disks(lost: LostNode) -> None:
    assert await lost.copies() == {}
    await lost.replication.run()
    assert await lost.copies() == {"n2": 1}
    path = config_path("n1", 100)
    file = lost.node.store.read(path)
    assert file is not None
    await lost.node.store.write(path, file.text + "scsi5: local:100/vm-100-disk-9.raw\n")
    assert await lost.copies() == {}


async def test_the_guest_gets_the_replicas_disks_before_it_starts(lost: LostNode) -> None:
    await lost.replication.source.manager.start(100)
    sent = await lost.replication.run()
    await lost.replication.write(7, at_mib=9)
    lost.replication.peers.gone_at = "complete"
    with pytest.raises(KvorumError):
        await lost.replication.run()  # leaves an incomplete restore point
    await lost.replication.source.manager.stop(100)
    await lost.copies()
    await lost.take_over()
    record = failover.read(lost.node.store, 100)
    assert record is not None and record.at == sent.at and not record.settled
    with pytest.raises(KvorumError, match="locked"):
        await lost.node.manager.start(100)
    await lost.settle()
    assert reads(lost, 1, at_mib=0) and reads(lost, 0, at_mib=9)
    job = jobs(lost.node.store)["100-0"]
    assert (job.source, job.target) == ("n2", "n1")
    assert lost.replication.generation("n2") != UUID, "the guest has to notice that it went back"
    assert lost.replication.replicas.read("100-0") is None
    await lost.settle()  # nothing is left to do
    await lost.node.manager.start(100)


async def test_earlier_restore_points_become_snapshots_of_the_guest(
    lost: LostNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = "local: 100-0\n\ttarget n2\n\tpoints 3\n"
    await lost.node.store.write("replication.cfg", text)
    manager = lost.replication.source.manager
    await manager.start(100)
    await lost.replication.run()
    await lost.replication.write(7, at_mib=9)
    await lost.replication.run()
    await manager.stop(100)
    await lost.copies()
    points = lost.replication.replica().points
    await lost.take_over()
    monkeypatch.setattr(offers, "decode", decode := Mock(wraps=offers.decode))
    await lost.settle()
    assert decode.call_count == 1, "the node's facts are read once for all restore points"
    config = lost.node.manager.registry.config(100)
    assert tree.snapshots(config).keys() == {point.snapshot for point in points}
    for point, byte in zip(points, (0, 7), strict=True):
        await lost.node.snapshots.roll_back(
            100, point.snapshot, ANYTHING, who="root@pam", log=lost.replication.log
        )
        assert reads(lost, byte, at_mib=9)


async def test_a_pending_disk_does_not_keep_the_guest_from_starting(lost: LostNode) -> None:
    store, path = lost.node.store, config_path("n1", 100)
    file = store.read(path)
    assert file is not None
    await store.write(path, f"{file.text}[PENDING]\nide1: local:100/vm-100-disk-9.raw\nmemory: 48\n")
    await lost.replication.run()
    await lost.copies()
    await lost.take_over()
    await lost.settle()
    await lost.node.manager.start(100)
    config = lost.node.manager.registry.config(100)
    assert (sorted(config.disks), config.memory_mib) == (sorted(KEYS), 48)


async def test_an_inherited_snapshot_leaves_a_shared_disk_out_and_can_be_rolled_back(lost: LostNode) -> None:
    node, path = lost.node, config_path("n1", 100)
    await node.store.write("replication.cfg", "local: 100-0\n\ttarget n2\n\tpoints 3\n")
    shared = await lost.replication.source.storages.get("shared").allocate(100, MIB, "qcow2")
    file = node.store.read(path)
    assert file is not None
    await node.store.write(path, f"{file.text}scsi5: {shared},size=1M\n")
    await lost.replication.source.manager.start(100)
    await lost.replication.run()
    await lost.replication.write(7, at_mib=9)
    await lost.replication.run()
    await lost.replication.source.manager.stop(100)
    await lost.copies()
    snapshot = lost.replication.replica().points[0].snapshot
    await lost.take_over()
    await lost.settle()
    await node.snapshots.roll_back(100, snapshot, ANYTHING, who="root@pam", log=lost.replication.log)
    assert reads(lost, 0, at_mib=9)
    assert [disk.volume for disk in node.manager.registry.config(100).unused.values()] == [shared]


async def test_a_guest_that_has_not_started_from_its_replica_returns_to_its_own_disks(lost: LostNode) -> None:
    before = lost.node.store.read(config_path("n1", 100))
    await lost.replication.run()
    await lost.copies()
    await lost.take_over()
    file = lost.node.store.read(config_path("n2", 100))
    assert file is not None
    copies = lost.facts.copies(100, file)
    assert copies is not None and max(copies, key=lambda node: copies[node]) == "n1"
    await lost.take_over("n2", "n1")
    after = lost.node.store.read(config_path("n1", 100))
    assert before is not None and after is not None and after.text == before.text
    assert not failover.pending(lost.node.store, 100)


@pytest.mark.parametrize("lock", ["", "lock: suspended\n"])
@pytest.mark.parametrize("fault", ["storage.cfg", "record", "disk full"])
async def test_a_node_that_cannot_use_its_replica_hands_the_guest_back_as_it_was(
    lost: LostNode, monkeypatch: pytest.MonkeyPatch, fault: str, lock: str
) -> None:
    store, path = lost.node.store, config_path("n1", 100)
    await lost.replication.run()
    await lost.replication.settled()
    await store.write(path, lost.replication.source.manager.registry.file(100).text + lock)
    before = lost.replication.source.manager.registry.config(100).settings
    await lost.copies()
    await lost.take_over()
    if fault == "storage.cfg":
        await store.write("storage.cfg", "")
    elif fault == "record":
        await lost.replication.replicas.remove("100-0", ANYTHING)
    else:
        full = StorageError("qemu-img: No space left on device")
        monkeypatch.setattr(StorageVolumes, "roll_back", AsyncMock(side_effect=full))
    hurry(20)
    with pytest.raises(KvorumError, match="handed back to node 'n1'"):
        await lost.settle()
    assert lost.replication.source.manager.registry.config(100).settings == before
    assert not failover.read_all(store) and await lost.copies() == {}
    assert [*announcement.refusals(store, 100)] == [("n2", "100-0")]


class ReverseJob:
    """Node n1 is back, and the job copies VM 100 from n2 to it."""

    def __init__(self, lost: LostNode) -> None:
        world, self.lost = lost.replication.world, lost
        old, new = world.nodes["n1"], world.nodes["n2"]
        self.receiver, self.states = old.services.get(Receiver), old.services.get(LastStates)
        self.sender, new.peers = new.services.get(Sender), DirectPeers(self.receiver)

    async def run(self) -> int:
        """Run the job. Returns the number of bytes sent."""
        return (await self.sender.run(jobs(self.lost.node.store)["100-0"], self.lost.replication.log)).bytes


async def test_the_reverse_job_sends_the_difference_and_keeps_the_last_state(lost: LostNode) -> None:
    await lost.replication.source.manager.start(100)
    await lost.replication.run()
    await lost.replication.write(7, at_mib=9)  # lost
    await lost.replication.source.manager.stop(100)
    await lost.copies()
    await lost.take_over()
    await lost.settle()
    reverse = ReverseJob(lost)
    assert await reverse.run() <= 2 * MIB
    newest = reverse.receiver.replicas.read("100-0")
    assert newest is not None and newest.newest is not None
    last_states = await reverse.states.find()
    assert [state.vmid for state in last_states] == [100, 100]
    volume, snapshot = last_states[0].volume, (await reverse.states.of(100))[0].snapshot
    kind = lost.replication.source.storages.get("local")
    exported = lost.replication.world.root / "last-state"
    path = kind.path(VolumeId.parse(volume))
    subprocess.run(["qemu-img", "convert", "-U", "-l", snapshot, "-O", "raw", path, exported], check=True)
    assert exported.read_bytes()[9 * MIB] == 7
    await reverse.receiver.remove("100-0")
    assert path.exists(), "only an administrator removes a last state"
    await reverse.states.remove(100, lost.replication.log)
    assert not path.exists() and await reverse.states.find() == []
    await reverse.sender.close()
    await reverse.receiver.close()


async def leftovers_after_failover(lost: LostNode) -> Leftovers:
    """Fail over to n2, and replicate back to n1 once. Returns the leftovers of n1."""
    await lost.replication.run()
    await lost.copies()
    await lost.take_over()
    await lost.settle()
    reverse, node = ReverseJob(lost), lost.replication.source
    await reverse.run()
    await reverse.sender.close()
    await reverse.receiver.close()
    return node.services.get(Leftovers)


async def test_only_the_removal_of_the_last_state_removes_an_old_raw_disk(lost: LostNode) -> None:
    node, log = lost.replication.source, lost.replication.log
    volume = node.manager.registry.config(100).disks["scsi1"].volume
    assert volume is not None
    path = node.storages.of(volume).path(volume)
    leftovers = await leftovers_after_failover(lost)
    [listed] = [item for item in await leftovers.find() if item.volume == str(volume)]
    assert listed.kind == "last-state" and "qm timeline 100" in listed.why
    # The guest migrates back, and is destroyed.
    await node.store.transact([Delete(config_path("n2", 100))], who="root@pam")
    await node.store.write(config_path("n1", 100), "memory: 32\n")
    await Rescan(node.manager, node.storages).run([100], log, "root@pam")
    assert str(volume) not in node.manager.registry.file(100).text
    removal = Removal(node.manager, node.storages, node.unfinished)
    await removal.destroy(100, purge=True, unreferenced=True, who="root@pam", log=log)
    await leftovers.clean(log, orphans=True)
    assert path.exists()
    await leftovers.forget(100, log)
    assert not path.exists() and not [item for item in await leftovers.find() if item.kind == "last-state"]


async def test_removing_a_last_state_keeps_an_old_disk_that_a_guest_uses(lost: LostNode) -> None:
    node = lost.replication.source
    volume = node.manager.registry.config(100).disks["scsi1"].volume
    assert volume is not None
    leftovers = await leftovers_after_failover(lost)
    await node.store.write(config_path("n1", 101), f"scsi0: {volume}\n")  # to rescue the data
    await leftovers.forget(100, lost.replication.log)
    assert node.storages.of(volume).path(volume).exists()


async def test_an_old_disk_of_another_size_is_a_last_state(lost: LostNode) -> None:
    node = lost.replication.source
    volume = node.manager.registry.config(100).disks["scsi0"].volume
    assert volume is not None
    await lost.replication.run()
    await lost.copies()
    await lost.take_over()
    await lost.settle()
    subprocess.run(["qemu-img", "resize", "-q", node.storages.of(volume).path(volume), "32M"], check=True)
    reverse = ReverseJob(lost)
    await reverse.run()
    await reverse.sender.close()
    await reverse.receiver.close()
    assert str(volume) in {state.volume for state in await reverse.states.find()}


async def test_removing_a_last_state_keeps_a_disk_that_the_guest_has_detached(lost: LostNode) -> None:
    await lost.replication.run()
    await lost.copies()
    await lost.take_over()
    await lost.settle()
    reverse = ReverseJob(lost)
    await reverse.run()
    await reverse.sender.close()
    last_state, _ = await reverse.states.find()
    # The guest has migrated back to these volumes, and one of them is now unused.
    await lost.node.store.transact([Delete(config_path("n2", 100))], who="root@pam")
    await lost.node.store.write(config_path("n1", 100), f"unused0: {last_state.volume}\n")
    await accept_disks(lost.node.store, 100, "n1", "root@pam")
    await reverse.receiver.remove("100-0")
    await reverse.states.remove(100, lost.replication.log)
    volume = VolumeId.parse(last_state.volume)
    assert await lost.replication.source.storages.of(volume).snapshots(volume) == frozenset()
    await reverse.receiver.close()


async def test_an_image_that_gives_no_answer_does_not_count_as_one_without_snapshots(
    lost: LostNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def silent(*_: object) -> bytes:
        raise StorageError("qemu-img info did not answer")

    async def unreadable(*_: object) -> bytes:
        raise qemu_img.Failed("qemu-img: Could not open 'a': Could not read qcow2 header: Input/output error")

    kind, volumes = lost.node.storages.get("local"), StorageVolumes(lost.node.storages, lost.node.store)
    volume = await kind.allocate(100, MIB, "qcow2", "vm-100-replica-0-scsi0-a")
    await kind.snapshot(volume, "last-state-1")
    with monkeypatch.context() as patched, pytest.raises(StorageError, match="did not answer"):
        patched.setattr(qemu_img, "run", silent)
        await volumes.snapshots(str(volume))
    with monkeypatch.context() as patched, pytest.raises(UnreadableImage, match="Input/output error"):
        patched.setattr(qemu_img, "run", unreadable)
        await volumes.snapshots(str(volume))
    assert kind.path(volume).exists()
    kind.path(volume).write_bytes(b"")  # as after a crash during its creation
    await volumes.free(str(volume), "100-0", ANYTHING)
    assert not kind.path(volume).exists()
    await volumes.free(str(volume), "100-0", ANYTHING)


async def test_a_replica_that_is_being_read_delays_no_failover_and_is_removed_later(lost: LostNode) -> None:
    sent, replicas = await lost.replication.run(), lost.replication.replicas
    await lost.copies()
    await lost.take_over()
    finisher = lost.failovers.finisher
    with replicas.holding("100-0", sent.id):  # as a clone or a boot test does
        await lost.settle()
        await lost.node.manager.start(100)
        await finisher.finish(None)
        assert finisher.needs_recovery.is_set()
        assert replicas.read("100-0") is not None
    finisher.needs_recovery.clear()
    await finisher.finish(None)
    assert not finisher.needs_recovery.is_set()
    assert replicas.read("100-0") is None
    await lost.node.manager.stop(100)
    assert reads(lost, 1, at_mib=0)
    for disk in lost.node.manager.registry.config(100).disks.values():
        assert disk.volume is not None
        assert not await lost.node.storages.of(disk.volume).snapshots(disk.volume)


async def test_a_guest_with_a_tpm_fails_over_at_the_first_attempt(lost: LostNode) -> None:
    source = lost.replication.source
    state = await source.storages.get("local").allocate(100, 4 * MIB, "raw")
    await source.manager.registry.edit(100, {"tpmstate0": f"{state},size=4M,version=v2.0"}, who="root@pam")
    await lost.replication.run()
    await lost.copies()
    await lost.take_over()
    await lost.settle()
    assert lost.node.manager.registry.config(100).disks["tpmstate0"].file.endswith(".raw")
    assert lost.replication.replicas.read("100-0") is None


async def test_a_guest_with_a_tpm_keeps_its_earlier_restore_points(lost: LostNode) -> None:
    await lost.node.store.write("replication.cfg", "local: 100-0\n\ttarget n2\n\tpoints 3\n")
    source, node = lost.replication.source, lost.node
    state = await source.storages.get("local").allocate(100, 4 * MIB, "raw")
    await source.manager.registry.edit(100, {"tpmstate0": f"{state},size=4M,version=v2.0"}, who="root@pam")
    for byte in range(3):
        source.storages.of(state).path(state).write_bytes(bytes([byte + 1]) * 4 * MIB)
        await lost.replication.run()
    await lost.copies()
    points = lost.replication.replica().points
    await lost.take_over()
    await lost.settle()
    names = [point.snapshot for point in points]
    assert tree.snapshots(node.manager.registry.config(100)).keys() == {*names}
    for byte, name in enumerate(names):
        await node.snapshots.roll_back(100, name, ANYTHING, who="root@pam", log=lost.replication.log)
        volume = node.manager.registry.config(100).disks["tpmstate0"].volume
        assert node.storages.of(volume).path(volume).read_bytes() == bytes([byte + 1]) * 4 * MIB


async def test_a_last_state_is_found_after_the_guest_has_come_back_and_left_again(lost: LostNode) -> None:
    await lost.replication.run()
    await lost.copies()
    await lost.take_over()
    await lost.settle()
    reverse = ReverseJob(lost)
    await reverse.run()
    await reverse.sender.close()
    before, _ = await reverse.states.find()
    await reverse.receiver.remove("100-0")  # the guest has arrived, and now leaves again
    source, text = lost.replication.source, f"scsi0: {before.volume}\n"
    left = Departure(job="100-0", config=text, moved_text=text, point="0" * 16, at=1.0, ids={"scsi0": ""})
    await keep_as_replica(
        reverse.receiver, source.storages, source.store, VmConfig.parse(100, text), "n2", left
    )
    replica = reverse.receiver.replicas.read("100-0")
    after, _ = await reverse.states.find()
    assert replica is not None and after.volume == replica.volumes["scsi0"][0]
    await reverse.states.remove(100, lost.replication.log)
    volume = VolumeId.parse(after.volume)
    snapshots = await lost.replication.source.storages.of(volume).snapshots(volume)
    assert not any(name.startswith("last-state-") for name in snapshots)
    await reverse.receiver.close()
