"""Tests what interrupted operations and former guests leave on a node, such as orphaned volumes.

These leftovers are listed with a remedy, and are removed on request. Nothing else may be removed.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from guests_world import Lines, MemoryStore, Node
from skips import needs_qemu

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.intents import Intent
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.disk_move.rescan import Rescan
from kvorum.guests.operations.leftovers import Leftovers, strays
from kvorum.guests.operations.volumes.unfinished import Note
from kvorum.replication.transfer.messages import KEPT
from kvorum.replication.transfer.volumes import name_suffix
from kvorum.storage import StorageError, Volume
from kvorum.storage.half_made import IncompleteVolumes
from kvorum.storage.images import disk_files

pytestmark = needs_qemu
FACTS: Any = None
CONF = "nodes/n1/qemu-server/100.conf"
NOTE = Note(vmid=100, purpose="clone", volumes=("local:100/vm-100-disk-1.raw",))


class World:
    """A node with VM 100, whose disk is in a directory that two storages share."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.store = MemoryStore("n1")
        self.node = Node("n1", root / "node", self.store, FACTS)
        self.half_made = self.node.services.get(IncompleteVolumes)
        self.leftovers = self.node.services.get(Leftovers)
        self.log = Lines()

    async def setup(self) -> None:
        (self.root / "vz").mkdir()
        text = "".join(
            f"dir: {name}\n\tpath {self.root}/vz\n\tcontent images\n\n" for name in ("local", "same")
        )
        await self.store.write("storage.cfg", text)
        await self.volume(100, 0)
        await self.store.write(CONF, "scsi0: same:100/vm-100-disk-0.raw,size=1M\n")

    async def volume(self, vmid: int, number: int) -> str:
        name = f"vm-{vmid}-disk-{number}.raw"
        return str(await self.node.storages.get("local").allocate(vmid, 1 << 20, "raw", name))

    @property
    def images(self) -> set[str]:
        return {path.name for path in self.root.glob("vz/images/*/*")}

    async def kinds(self) -> list[tuple[str, str]]:
        return [(leftover.kind, leftover.volume) for leftover in await self.leftovers.find()]


@pytest.fixture
async def world(tmp_path: Path) -> World:
    world = World(tmp_path)
    await world.setup()
    return world


async def test_a_clean_node_lists_nothing_even_if_two_storages_share_a_directory(
    world: World,
) -> None:
    assert await world.leftovers.find() == []
    await Rescan(world.node.manager, world.node.storages).run([100], world.log, "root@pam")
    file = world.store.read(CONF)
    assert file is not None and "unused" not in file.text, "its disk under the other name is not another one"


async def test_recorded_leftovers_are_listed_and_removed_on_request(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.volume(100, 1)
    Intent(world.node.paths.state / "unfinished/100-x.json", Note).write(NOTE)
    await world.volume(102, 0)
    earlier = IncompleteVolumes(world.node.storages, world.node.paths.state / "half-made")
    earlier.begin_record(volume="local:102/vm-102-disk-0.raw")
    assert await world.kinds() == [
        ("noted", "local:102/vm-102-disk-0.raw"),
        ("noted", "local:100/vm-100-disk-1.raw"),
    ]

    def stuck(path: Path, is_disk: bool) -> bool:
        raise StorageError("the storage is away")

    with monkeypatch.context() as patch:
        patch.setattr(disk_files, "remove", stuck)
        await world.leftovers.clean(world.log)
    assert len(await world.kinds()) == 2 and "the storage is away" in world.log.text
    await world.leftovers.clean(world.log)
    assert await world.kinds() == [] and world.images == {"vm-100-disk-0.raw"}


async def test_a_running_operation_is_not_a_leftover(world: World) -> None:
    async with (
        world.node.manager.gate.hold(Operation(Kind.CREATE, 100, Origin.USER)),
        world.node.unfinished.operation(100, "clone") as operation,
    ):
        volume = await world.node.storages.get("local").allocate(
            100, 1 << 20, "raw", on_reserve=operation.record_volume
        )
        await world.store.write(CONF, "lock: clone\nscsi0: same:100/vm-100-disk-0.raw,size=1M\n")
        assert await world.leftovers.find() == []
        assert VolumeId.parse(str(volume)).name in {f"100/{name}" for name in world.images}


@pytest.mark.parametrize("kind", [Kind.CONFIGURE, Kind.SNAPSHOT, Kind.CLEAN_UP])
async def test_a_busy_guest_s_stray_volume_stays_in_the_list(world: World, kind: Kind) -> None:
    stray = await world.volume(100, 2)
    async with world.node.manager.gate.hold(Operation(kind, 100, Origin.USER)):
        (leftover,) = await world.leftovers.find()
    assert (leftover.kind, leftover.volume) == ("unnamed", stray)
    assert "look again" in leftover.why and "rescan" not in leftover.why


async def test_volumes_of_nonexistent_guests_are_removed_only_on_request(world: World) -> None:
    orphan, unnamed = await world.volume(103, 0), await world.volume(100, 2)
    assert await world.kinds() == [("unnamed", unnamed), ("orphan", orphan)]
    await world.leftovers.clean(world.log)
    assert len(world.images) == 3 and "qm disk rescan --vmid 100" in world.log.text
    await world.leftovers.clean(world.log, orphans=True)
    assert await world.kinds() == [("unnamed", unnamed)]


async def test_a_clean_up_fails_if_a_volume_stays(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refuse(*arguments: object) -> bool:
        raise KvorumError("the disk is read-only")

    first, second = await world.volume(103, 0), await world.volume(104, 0)
    monkeypatch.setattr(world.node.storages.volumes, "remove", refuse)
    with pytest.raises(KvorumError, match=f"could not remove {first} and {second}"):
        await world.leftovers.clean(world.log, orphans=True)


async def test_a_hibernated_guest_is_not_a_leftover(world: World) -> None:
    """Removing a hibernated guest's lock would discard its saved memory."""
    memory = await world.node.storages.get("local").allocate(100, 1 << 20, "raw", "vm-100-state-suspend.raw")
    settings = f"lock: suspended\nvmstate: {memory}\nrunningmachine: pc-i440fx-10.0\nrunningcpu: qemu64\n"
    await world.store.write(CONF, f"{settings}scsi0: same:100/vm-100-disk-0.raw,size=1M\n")
    assert await world.leftovers.find() == []
    await world.leftovers.clean(world.log, orphans=True)
    assert "vm-100-state-suspend.raw" in world.images


async def test_an_unfinished_hibernation_is_given_up_on_request(world: World) -> None:
    await world.store.write(CONF, "lock: suspending\nscsi0: same:100/vm-100-disk-0.raw,size=1M\n")
    await world.leftovers.clean(world.log)
    file = world.store.read(CONF)
    assert file is not None and "lock" not in file.text
    assert any("was not suspended to disk" in line for line in world.log.lines)


async def test_a_stale_lock_is_reported_with_the_way_to_remove_it(world: World) -> None:
    await world.store.write(CONF, "lock: backup\nscsi0: same:100/vm-100-disk-0.raw,size=1M\n")
    (leftover,) = await world.leftovers.find()
    assert leftover.why == "VM 100 is locked (backup), but no operation is running; run 'qm unlock 100'"


def test_a_guest_of_another_node_has_its_shared_volumes_and_no_local_ones_here() -> None:
    volumes = [
        Volume(volid=f"{storage}:7/vm-7-disk-0.raw", content="images", format="raw", size=1, used=1, vmid=7)
        for storage in ("local", "shared")
    ]
    (leftover,) = strays(volumes, {7: False}, (), {"local"}, (), ())
    assert (leftover.kind, leftover.volume) == ("unnamed", "local:7/vm-7-disk-0.raw")
    assert "migrate the VM to this node and run: qm disk rescan --vmid 7" in leftover.why
    assert strays(volumes, {7: False}, (), {"local"}, {7}, ()) == [], "it is on its way"


@pytest.mark.parametrize(
    "name",
    ["disk-0", *(name_suffix("7-0", key) for key in ("scsi0", KEPT, f"{KEPT}0"))],
    ids=lambda name: name[:-7] or name,
)
@pytest.mark.parametrize("guests", [{}, {7: True}, {7: False}])
@pytest.mark.parametrize("local", [(), ("st",)])
@pytest.mark.parametrize("is_named", [False, True])
def test_the_advice_for_a_stray_volume_says_how_to_keep_its_data(
    name: str, guests: dict[int, bool], local: tuple[str, ...], is_named: bool
) -> None:
    volume = Volume(volid=f"st:7/vm-7-{name}.raw", content="images", format="raw", size=1, vmid=7)
    found = strays([volume], guests, (), local, (), [volume.volid] if is_named else [])
    assert len(found) == (guests != {7: False} or bool(local))
    remedy = "qm timeline 7" if is_named and guests == {7: False} else "qm disk rescan --vmid 7"
    assert all(remedy in leftover.why and "pvesm free" not in leftover.why for leftover in found)
