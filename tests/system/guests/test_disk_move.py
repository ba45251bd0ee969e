"""Tests moving a disk to another storage, with real QEMUs, including cancellations and crashes."""

from __future__ import annotations

import asyncio
import dataclasses
import os
import signal
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import guests_world
import pytest
from guests_world import Lines, Node, World
from skips import needs_qemu

from kvorum.core.errors import Conflict, KvorumError, NoQuorum, OutcomeUnknown
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.disk_move import mirror
from kvorum.guests.operations.disk_move.move import DiskMoveOptions, Mover
from kvorum.guests.operations.disk_move.options import check, moved, snapshots_with
from kvorum.guests.operations.vm.change import Changes
from kvorum.guests.qemu import block_nodes, descriptors
from kvorum.guests.qemu.disks import fd_set
from kvorum.storage.kinds.directory.storage import DirectoryStorage

MIB = 1 << 20
CONF = "nodes/n1/qemu-server/100.conf"
pytestmark = needs_qemu


class Moves:
    """A guest on node n1 with a disk on ``local``, and helpers that move the disk."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.log = Lines()
        self.flushed: list[int] = []
        """The guest's flushed writes. Write number N fills 64 KiB at N MiB with the byte N."""

    @property
    def node(self) -> Node:
        return self.world.nodes["n1"]

    @property
    def mover(self) -> Mover:
        return Mover(self.node.manager, self.node.storages, self.node.unfinished)

    async def setup(
        self, format: str = "qcow2", bus: str = "scsi0", size_mib: int = 8, hardware: str = "virtio-scsi-pci"
    ) -> None:
        kind = self.node.storages.get("local")
        volume = await kind.allocate(100, size_mib * MIB, format)
        command = ["qemu-io", "-f", format, "-c", "write -P 7 1M 2M", str(kind.path(volume))]
        subprocess.run(command, check=True, capture_output=True)
        bus, _, thread = bus.partition("+")
        options = f"cache=writeback,size={size_mib}M" + (",iothread=1" if thread else "")
        disk = f"scsihw: {hardware}\n{bus}: {volume},{options}\n"
        text = f"memory: 32\nname: t\n{disk}serial0: socket\nvga: none\n"
        await self.world.shared.write(CONF, text)

    async def start(self) -> None:
        await self.node.manager.start(100)

    async def move(self, storage: str = "shared", key: str = "scsi0", **options: object) -> None:
        await self.mover.move(DiskMoveOptions(100, key, storage, **options), self.log)  # type: ignore[arg-type]

    @property
    def config(self) -> VmConfig:
        return self.node.manager.registry.config(100)

    def images(self) -> set[str]:
        paths = self.world.root.glob("*/images/**/*.*")
        return {str(path.relative_to(self.world.root)) for path in paths}

    def volume(self, key: str = "scsi0") -> VolumeId:
        volume = self.config.disks[key].volume
        assert volume is not None
        return volume

    def holds(self, byte: int = 7, key: str = "scsi0") -> bool:
        kind = self.node.storages.of(self.volume(key))
        done = subprocess.run(
            ["qemu-io", "-r", "-U", "-f", kind.format(self.volume(key)), "-c", f"read -P {byte} 1M 2M",
             str(kind.path(self.volume(key)))],
            check=True, capture_output=True, text=True,
        )  # fmt: skip
        return "verification failed" not in done.stdout

    async def write_as_guest(self) -> None:
        """Write to a new place of the disk and flush, unless the guest is paused."""
        guest, number = self.node.manager.require_running(100), 4 + len(self.flushed)
        if await guest.refresh() == "running":
            for command in (f"write -P {number} {number}M 64k", "flush"):
                line = f'qemu-io -d scsi0 "{command}"'
                assert not await guest.monitor.execute("human-monitor-command", {"command-line": line})
            self.flushed.append(number)

    async def kill_qemu(self) -> None:
        process = self.node.manager.require_running(100).process
        process.signal(signal.SIGKILL)
        await process.ended.wait()

    def lost_writes(self) -> list[int]:
        """Returns the flushed writes that the configured volume lacks."""
        kind, raw = self.node.storages.of(self.volume()), self.world.root / "content"
        subprocess.run(["qemu-img", "convert", "-U", kind.path(self.volume()), raw], check=True)
        data = raw.read_bytes()
        return [n for n in self.flushed if data[n * MIB :][: 64 << 10] != bytes([n]) * (64 << 10)]

    async def file(self, key: str = "scsi0") -> str:
        guest = self.node.manager.require_running(100)
        file = await block_nodes.current_file(guest.monitor, key)
        if not file.startswith("/dev/fdset/"):
            return file
        descriptor = (await descriptors.fd_sets(guest.monitor))[int(Path(file).name)]
        return os.path.realpath(f"/proc/{guest.record.pid}/fd/{descriptor}")

    async def assert_one_node(self, key: str = "scsi0") -> None:
        """Check that QEMU has no block job, and exactly one block node for the disk.

        The block node must use the volume that the configuration names.
        """
        monitor = self.node.manager.require_running(100).monitor
        assert await mirror.jobs(monitor) == {}
        block_nodes_now = await block_nodes.query_nodes(monitor)
        assert sum(name in block_nodes_now for name in block_nodes.names(key)) == 1
        volume = self.volume(key)
        assert await self.file(key) == str(self.node.storages.of(volume).path(volume))
        assert list(self.node.paths.state.glob("unfinished/*")) == []


@pytest.fixture
async def moves(tmp_path: Path) -> AsyncIterator[Moves]:
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    yield Moves(world)
    await world.close()


@pytest.fixture(params=["by path", "by descriptor"])
def opened(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Lets QEMU open the volumes itself, or get them from the daemon, as on an SMB share."""
    if request.param == "by descriptor":
        real = DirectoryStorage.capabilities.fget
        patched = property(lambda self: dataclasses.replace(real(self), owners=False))
        monkeypatch.setattr(DirectoryStorage, "capabilities", patched)


@pytest.mark.usefixtures("opened")
async def test_a_move_fills_the_new_volume_and_releases_the_old_one(moves: Moves) -> None:
    key = "scsi0"
    await moves.setup()
    await moves.start()
    monitor = moves.node.manager.require_running(100).monitor
    count = len(moves.images())
    for storage, format in (("shared", "raw"), ("local", "qcow2"), ("shared", "raw")):
        await moves.move(storage, key, format=format, delete=True)
        await moves.assert_one_node(key)
        assert len(moves.images()) == count, moves.log.text
        assert len({fd_set(key), fd_set(key, moved=True)} & (await descriptors.fd_sets(monitor)).keys()) < 2
    await moves.node.manager.stop(100)
    assert moves.holds()


@pytest.mark.parametrize("format", [None, "raw"])
@pytest.mark.parametrize("delete", [False, True])
async def test_a_disk_of_a_stopped_guest_is_copied(moves: Moves, format: str | None, delete: bool) -> None:
    await moves.setup()
    await moves.move(format=format, delete=delete)
    chosen = format or "qcow2"
    assert moves.volume().name == f"100/vm-100-disk-0.{chosen}" and moves.volume().storage == "shared"
    assert moves.config.disks["scsi0"].options == {"cache": "writeback", "size": "8M"}
    assert moves.holds()
    old = "local/images/100/vm-100-disk-0.qcow2"
    assert moves.images() == {f"shared/images/100/vm-100-disk-0.{chosen}"} | (set() if delete else {old})
    unused = [] if delete else ["local:100/vm-100-disk-0.qcow2"]
    assert [disk.file for disk in moves.config.unused.values()] == unused
    path = moves.node.storages.of(moves.volume()).path(moves.volume())
    assert path.stat().st_blocks * 512 < 4 * MIB, "what was a hole takes room"


@pytest.mark.parametrize("bus", ["scsi0", "virtio0", "sata0", "ide0", "scsi0+thread", "virtio0+thread"])
async def test_a_running_guests_disk_moves_to_another_storage_and_back(moves: Moves, bus: str) -> None:
    await moves.setup(bus=bus, hardware="virtio-scsi-single" if "+" in bus else "virtio-scsi-pci")
    await moves.start()
    bus, _, thread = bus.partition("+")
    threads = await moves.node.manager.require_running(100).monitor.execute("query-iothreads")
    assert len(threads) == bool(thread)
    guest = moves.node.manager.require_running(100)
    for storage, format, delete in (("shared", "raw", False), ("local", "qcow2", True)):
        await moves.move(storage, bus, format=format, delete=delete)
        await moves.assert_one_node(bus)
        assert moves.volume(bus).storage == storage and guest.config.disks == moves.config.disks
        assert await guest.refresh() == "running"
    assert "the copy is in sync" in moves.log.text
    assert len(moves.config.unused) == 1 and len(moves.images()) == 2
    changes = Changes(moves.node.manager, moves.node.storages, moves.node.unfinished)
    await changes.grow(100, bus, "16M", who="root@pam")
    await moves.node.manager.stop(100)
    assert moves.holds(key=bus)
    assert await moves.node.storages.of(moves.volume(bus)).size(moves.volume(bus)) == 16 * MIB
    await moves.start()
    await moves.assert_one_node(bus)


async def test_the_guest_is_trimmed_after_a_move_if_it_asks_for_that(
    moves: Moves, monkeypatch: pytest.MonkeyPatch
) -> None:
    await moves.setup()
    config = moves.config.edit({"agent": "1,fstrim_cloned_disks=1"})
    await moves.world.shared.write(CONF, config.document.render())
    await moves.start()
    await moves.move()
    assert (
        "VM 100: the guest's file systems could not be trimmed: QEMU guest agent is not running"
    ) in moves.log.text

    commands: list[str] = []

    class Agent:
        async def execute(self, command: str, *, deadline_s: float) -> object:
            commands.append(command)
            return {"paths": []}

    monkeypatch.setattr(moves.node.manager, "agent", lambda vmid: Agent())
    await moves.move("local")
    assert commands == ["guest-fstrim"]


@pytest.mark.usefixtures("opened")
async def test_the_copy_obeys_the_rate_and_a_cancellation_leaves_nothing(moves: Moves) -> None:
    await moves.setup(format="raw", size_mib=64)
    kind = moves.node.storages.of(moves.volume())
    subprocess.run(
        ["qemu-io", "-f", "raw", "-c", "write -P 7 0 64M", str(kind.path(moves.volume()))],
        check=True, capture_output=True,
    )  # fmt: skip
    before, text = moves.images(), moves.config.document.render()
    for running in (False, True):
        if running:
            await moves.start()
        moves.log.wanted["moving scsi0"] = started = asyncio.Event()
        task = asyncio.create_task(moves.move(rate_kib_s=1024))
        await asyncio.wait_for(started.wait(), 20)
        if running:
            moves.log.wanted["transferred"] = transferring = asyncio.Event()
            await asyncio.wait_for(transferring.wait(), 20)
        task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
        assert moves.images() == before and moves.config.document.render() == text
    await moves.assert_one_node()
    assert moves.node.manager.require_running(100).status == "running"
    await moves.move()
    await moves.assert_one_node()


async def test_a_guest_that_dies_in_the_middle_keeps_its_disk(moves: Moves) -> None:
    await moves.setup(format="raw", size_mib=64)
    await moves.start()
    before = moves.images()
    moves.log.wanted["transferred"] = transferring = asyncio.Event()
    task = asyncio.create_task(moves.move(rate_kib_s=64))
    await asyncio.wait_for(transferring.wait(), 20)
    guest = moves.node.manager.require_running(100)
    await guest.process.kill()
    with pytest.raises(KvorumError):
        await task
    assert moves.images() == before
    assert moves.volume().storage == "local"


@pytest.mark.usefixtures("opened")
@pytest.mark.parametrize("step", ["opened", "in step", "committed", "over"])
async def test_after_a_daemon_crash_the_configuration_decides_which_volume_stays(
    moves: Moves, step: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the configuration already names the copy, the restarted daemon switches the guest to the copy.

    Otherwise, it deletes the copy.
    """

    async def dies(*_: object, **__: object) -> None:
        raise Died

    async def no_settling(*_: object, **__: object) -> None:
        return

    await moves.setup()
    await moves.start()
    with monkeypatch.context() as patch:
        patch.setattr(type(moves.node.unfinished), "_clean_up", no_settling)
        if step == "opened":
            patch.setattr(mirror, "mirror_until_synced", dies)
        elif step == "in step":
            patch.setattr(Mover, "_commit", dies)
        elif step == "committed":
            patch.setattr(mirror, "complete", dies)
        else:
            patch.setattr(mirror, "close_others", dies)
        with pytest.raises(Died):
            await moves.move(delete=True)
    committed = step in ("committed", "over")
    assert moves.volume().storage == ("shared" if committed else "local")
    assert len(moves.images()) == 2
    await moves.node.unfinished.recover_interrupted()
    await moves.assert_one_node()
    assert moves.images() == {str(Path(moves.volume().storage, "images", moves.volume().name))}
    assert await moves.node.manager.require_running(100).refresh() == "running"
    await moves.node.manager.stop(100)
    assert moves.holds()


class Died(BaseException):
    """The daemon's end."""


def die_at(moves: Moves, patch: pytest.MonkeyPatch, step: str) -> None:
    """Let the guest write once more when the mirror is in sync, and end the daemon at ``step``."""
    commit, until_synced = Mover._commit, mirror.mirror_until_synced

    async def write_when_synced(*arguments: Any) -> None:
        await until_synced(*arguments)
        await moves.write_as_guest()

    async def commit_and_die(*arguments: Any) -> None:
        if step == "committed":
            await commit(*arguments)
        raise Died

    async def die(*_: object) -> None:
        raise Died

    async def no_clean_up(*_: object, **__: object) -> None:
        return

    patch.setattr(type(moves.node.unfinished), "_clean_up", no_clean_up)
    patch.setattr(mirror, "mirror_until_synced", write_when_synced)
    patch.setattr(*((mirror, "close_others", die) if step == "over" else (Mover, "_commit", commit_and_die)))


@pytest.mark.parametrize("step", ["in step", "committed", "over"])
async def test_the_configured_volume_has_every_flushed_write_if_the_daemon_and_qemu_die(
    moves: Moves, step: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    await moves.setup(format="raw", size_mib=16)
    await moves.start()
    die_at(moves, monkeypatch, step)
    with pytest.raises(Died):
        await moves.move(format="qcow2")
    await moves.write_as_guest()
    await moves.kill_qemu()
    assert moves.volume().storage == ("local" if step == "in step" else "shared")
    assert moves.flushed and moves.lost_writes() == []


@pytest.mark.parametrize("outcome", ["refused", "lost", "applied"])
async def test_the_guest_waits_only_while_the_outcome_of_the_commit_is_unknown(
    moves: Moves, outcome: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    commit = Mover._commit

    async def no_quorum(*_: object, **__: object) -> None:
        raise NoQuorum("no quorum")

    async def commit_while_quorum_ends(*arguments: Any) -> None:
        if outcome == "applied":
            await commit(*arguments)
        patch.setattr(moves.node.manager.store, "transact", no_quorum)
        raise NoQuorum("no quorum") if outcome == "refused" else OutcomeUnknown("no answer")

    await moves.setup(format="raw", size_mib=16)
    await moves.start()
    guest = moves.node.manager.require_running(100)
    with monkeypatch.context() as patch:
        patch.setattr(Mover, "_commit", commit_while_quorum_ends)
        with pytest.raises((NoQuorum, OutcomeUnknown)):
            await moves.move(format="qcow2")
    assert await guest.refresh() == ("running" if outcome == "refused" else "paused")
    assert ("stays paused" in moves.log.text) == (outcome != "refused")
    await moves.node.unfinished.recover_interrupted()
    await moves.assert_one_node()
    await moves.write_as_guest()
    await moves.kill_qemu()
    assert moves.volume().storage == ("shared" if outcome == "applied" else "local")
    assert moves.flushed and moves.lost_writes() == []


async def test_a_copy_that_fails_after_it_was_in_sync_is_not_committed(
    moves: Moves, monkeypatch: pytest.MonkeyPatch
) -> None:
    until_synced, commits = mirror.mirror_until_synced, []

    async def fail_when_synced(monitor: Any, key: str, *arguments: Any) -> None:
        await until_synced(monitor, key, *arguments)
        await mirror.cancel_job(monitor, key)  # as after a failed write, of which the guest learns nothing
        await moves.write_as_guest()

    async def commit(*arguments: object) -> None:
        commits.append(arguments)

    await moves.setup(format="raw", size_mib=16)
    await moves.start()
    monkeypatch.setattr(mirror, "mirror_until_synced", fail_when_synced)
    monkeypatch.setattr(Mover, "_commit", commit)
    with pytest.raises(GuestError, match="scsi0: the copy"):
        await moves.move(format="qcow2")
    assert not commits and await moves.node.manager.require_running(100).refresh() == "running"
    await moves.assert_one_node()
    assert moves.flushed and moves.lost_writes() == []


async def test_a_paused_guest_stays_paused_after_a_move(moves: Moves) -> None:
    await moves.setup()
    await moves.start()
    await moves.node.manager.suspend(100)
    await moves.move()
    assert await moves.node.manager.require_running(100).refresh() == "paused"


@pytest.mark.usefixtures("opened")
async def test_a_copy_that_qemu_cannot_switch_to_is_not_referenced(
    moves: Moves, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The configuration already names the copy, but QEMU fails to switch to it.

    The configuration must return to the volume that QEMU still uses.
    """

    async def failing_switch(monitor: object, key: str) -> None:
        raise GuestError("the copy failed: No space left on device")

    async def no_jobs(monitor: object) -> dict[str, object]:
        return {}

    await moves.setup()
    await moves.start()
    monitor = moves.node.manager.require_running(100).monitor
    with monkeypatch.context() as patch:
        patch.setattr(mirror, "complete", failing_switch)
        real = mirror.jobs

        async def jobs(monitor: object) -> object:
            nodes = await real(monitor)  # type: ignore[arg-type]
            if "scsi0" in nodes and moves.volume().storage == "shared":
                await mirror.cancel_job(monitor, "scsi0")  # type: ignore[arg-type]
                return {}
            return nodes

        patch.setattr(mirror, "jobs", jobs)
        with pytest.raises(GuestError, match="the copy failed"):
            await moves.move(delete=True)
    assert await real(monitor) == {}
    await moves.assert_one_node()
    assert moves.volume().storage == "local"
    assert moves.images() == {"local/images/100/vm-100-disk-0.qcow2"}


@pytest.mark.parametrize("commits", [False, True])
async def test_a_disk_with_a_size_limit_is_recognised_after_a_failure(
    moves: Moves, commits: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """QEMU reports such a disk's options in place of its path."""

    async def fails(*_: object) -> None:
        monkeypatch.undo()
        raise GuestError("a test")

    await moves.setup(format="raw")
    manager = moves.node.manager
    manager.adopt(await manager.starter.start(moves.config, sizes={"scsi0": 4 * MIB}))
    monkeypatch.setattr(*((mirror, "complete") if commits else (Mover, "_commit")), fails)
    with pytest.raises(GuestError, match="a test"):
        await moves.move(delete=True)
    assert moves.volume().storage == ("shared" if commits else "local")
    await moves.assert_one_node()


async def test_wrong_options_are_refused_before_anything_is_created(moves: Moves) -> None:
    await moves.setup()
    before = moves.images()
    for options, message in (
        ({"storage": "nowhere"}, "storage 'nowhere' does not exist"),
        ({"key": "scsi7"}, "disk 'scsi7' does not exist; VM 100 has scsi0"),
        ({"format": "vmdk"}, "does not support format 'vmdk'"),
    ):
        with pytest.raises(KvorumError, match=message):
            await moves.move(**{"storage": "shared", **options})  # type: ignore[arg-type]
    with pytest.raises(Conflict):
        await moves.move(digest="0" * 40)
    assert moves.images() == before


async def test_a_move_to_the_same_storage_and_format_does_nothing(moves: Moves) -> None:
    await moves.setup()
    before = moves.images(), moves.volume()
    for delete in (False, True):
        await moves.move(storage="local", delete=delete)
        await moves.move(storage="local", format="qcow2", delete=delete)
    assert (moves.images(), moves.volume()) == before


def config(text: str) -> VmConfig:
    return VmConfig.parse(100, text)


WITH_SNAPSHOT = "scsi0: local:100/vm-100-disk-0.raw,size=1G\n\n[one]\nscsi0: local:100/vm-100-disk-0.raw\n"


def test_a_volume_that_a_snapshot_needs_is_not_deleted() -> None:
    with_snapshot = config(WITH_SNAPSHOT)
    volume = VolumeId.parse("local:100/vm-100-disk-0.raw")
    assert snapshots_with(with_snapshot, volume) == ["one"]
    with pytest.raises(GuestError, match="snapshot 'one' needs"):
        check(with_snapshot, DiskMoveOptions(100, "scsi0", "shared", delete=True), "raw")
    check(with_snapshot, DiskMoveOptions(100, "scsi0", "shared"), "raw")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("ide2: local:iso/x.iso,media=cdrom\n", "can't move a CD drive"),
        ("ide2: /dev/sdb\n", "or a path"),
    ],
)
def test_a_disk_that_cannot_be_moved_is_reported(text: str, message: str) -> None:
    with pytest.raises(GuestError, match=message):
        check(config(text), DiskMoveOptions(100, "ide2", "shared"), "raw")


def test_a_tpms_state_stays_raw() -> None:
    text = "tpmstate0: aa:1/vm-1-x.raw,version=v2.0\n"
    with pytest.raises(GuestError, match=r"tpmstate0 can't become qcow2: swtpm can only use raw volumes"):
        check(config(text), DiskMoveOptions(100, "tpmstate0", "shared"), "qcow2")
    check(config(text), DiskMoveOptions(100, "tpmstate0", "shared"), "raw")


async def test_a_running_guests_tpm_is_not_moved_and_its_disks_are(moves: Moves) -> None:
    await moves.setup()
    await moves.start()
    text = moves.config.document.render() + "tpmstate0: local:100/vm-100-disk-9.raw,version=v2.0\n"
    await moves.world.shared.write(CONF, text)
    with pytest.raises(GuestError, match=r"can't move the state of the TPM while VM 100 is running"):
        await moves.move(key="tpmstate0")
    await moves.move()
    await moves.node.manager.stop(100)
    moves.mover.check(DiskMoveOptions(100, "tpmstate0", "shared"))


def test_the_old_volume_is_unused_deleted_or_another_guest_s() -> None:
    new = VolumeId.parse("bb:100/vm-100-disk-1.raw")
    own_disk = config("scsi0: aa:100/vm-100-disk-0.raw,ssd=1,size=1G\nunused0: aa:100/vm-100-disk-9.raw\n")
    after = moved(own_disk, DiskMoveOptions(100, "scsi0", "bb"), new, 2 << 30)
    assert after.settings["scsi0"] == "bb:100/vm-100-disk-1.raw,ssd=1,size=2G"
    assert after.settings["unused1"] == "aa:100/vm-100-disk-0.raw"
    assert (
        "unused1"
        not in moved(own_disk, DiskMoveOptions(100, "scsi0", "bb", delete=True), new, 1 << 30).settings
    )
    other = config("scsi0: aa:99/vm-99-disk-0.raw,size=1G\n")
    assert not moved(other, DiskMoveOptions(100, "scsi0", "bb"), new, 1 << 30).unused
    unused = moved(own_disk, DiskMoveOptions(100, "unused0", "bb", delete=True), new, 1 << 30)
    assert unused.settings["unused0"] == "bb:100/vm-100-disk-1.raw"
