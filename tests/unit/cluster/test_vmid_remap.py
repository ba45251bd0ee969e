"""Tests giving guests and their volumes new ids, and undoing that, in a real directory."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from memory_store import MemoryStore

from kvorum.cluster.admission import HostFacts, join_refusals
from kvorum.cluster.host import Host
from kvorum.cluster.join import create_join
from kvorum.cluster.join.create_join import RENUMBER, Cluster, Joining, cluster_on, join, recover
from kvorum.cluster.join.guest_import import brought_rules
from kvorum.cluster.join.vmid_remap import Renumbering, carry_out, draft, free_ids, own_guests
from kvorum.cluster.saga import SequenceFailed
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.paths import Paths
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.storage import Storages
from kvorum.storage.kinds.zfspool.storage import ZfsPoolStorage

GUEST = """#the disk of local:100/vm-100-disk-0.raw is large
boot: order=scsi0
memory: 64
parent: before
scsi0: local:100/vm-100-disk-0.raw,size=1M
scsi1: file=local:101/vm-101-disk-0.raw,size=1M
unused0: local:100/vm-100-disk-9.raw

[before]
memory: 32
scsi0: local:100/vm-100-disk-0.raw,size=1M
vmstate: local:100/vm-100-state-before.raw
"""
OTHER = "memory: 64\nscsi0: local:101/vm-101-disk-0.raw,size=1M\n"
DISKS = (
    "100/vm-100-disk-0.raw",
    "100/vm-100-disk-9.raw",
    "100/vm-100-state-before.raw",
    "101/vm-101-disk-0.raw",
)
OWN = {"100": GUEST, "101": OTHER}
STRAY = "100/vm-100-disk-5.raw"
"""A volume that no configuration names."""


class PowerCut(BaseException):
    """Simulates a power cut at the point where it is raised."""


class Node:
    """A node with two guests on a directory."""

    def __init__(self, root: Path) -> None:
        self.paths = Paths.under(root)
        self.store = MemoryStore("n2")
        self.storages = Storages(self.store, self.paths, ())
        self.images = root / "vz" / "images"

    async def begin(self) -> None:
        text = f"dir: local\n\tpath {self.images.parent}\n\tcontent images,iso\n"
        await self.store.write("storage.cfg", text)
        await self.store.write("nodes/n2/qemu-server/100.conf", GUEST)
        await self.store.write("nodes/n2/qemu-server/101.conf", OTHER)
        for name in (*DISKS, STRAY):
            (self.images / name).parent.mkdir(parents=True, exist_ok=True)
            (self.images / name).write_text(f"bytes of {name}")

    def files(self) -> dict[str, str]:
        return {str(p.relative_to(self.images)): p.read_text() for p in self.images.rglob("*") if p.is_file()}

    def guests(self) -> dict[str, str]:
        folder = "nodes/n2/qemu-server"
        files = ((name, self.store.read(f"{folder}/{name}")) for name in self.store.names(folder))
        return {name: file.text for name, file in files if file is not None}


@pytest.fixture
async def node(tmp_path: Path) -> Node:
    node = Node(tmp_path)
    await node.begin()
    return node


def is_as_before(node: Node) -> bool:
    assert node.files() == {name: f"bytes of {name}" for name in (*DISKS, STRAY)}
    assert node.guests() == {"100.conf": GUEST, "101.conf": OTHER}
    return True


def is_moved(node: Node) -> bool:
    """Checks that VM 100 has become VM 103 with all its disks, and that VM 101 is unchanged."""
    moved = {name.replace("100", "103"): f"bytes of {name}" for name in (*DISKS, STRAY)}
    assert node.files() == moved
    text = GUEST.replace("local:100/vm-100-", "local:103/vm-103-")
    text = text.replace("#the disk of local:103/vm-103-", "#the disk of local:100/vm-100-")
    assert node.guests() == {"103.conf": text, "101.conf": OTHER}
    assert not (node.images / "100").exists()
    return True


async def test_a_guest_moves_with_its_disks_snapshots_and_unreferenced_volumes(node: Node) -> None:
    plan = await draft(node.storages, OWN, ("100", "102"))
    assert plan.vmids == {"100": "103"} and len(plan.volumes) == 4
    await carry_out(plan, node.store, node.storages)
    assert is_moved(node)
    await carry_out(plan.inverse, node.store, node.storages)
    assert is_as_before(node)


async def test_a_disk_that_two_guests_name_has_its_new_name_in_both(node: Node) -> None:
    plan = await draft(node.storages, OWN, ("101",))
    await carry_out(plan, node.store, node.storages)
    assert node.guests()["100.conf"] == GUEST.replace("local:101/vm-101", "local:102/vm-102")
    assert "local:102/vm-102-disk-0.raw" in node.guests()["102.conf"]


async def test_a_linked_clone_gets_its_new_id_and_keeps_its_base(node: Node) -> None:
    old, new = (f"local:900/base-900-disk-0.qcow2/{n}/vm-{n}-disk-0.qcow2" for n in (200, 201))
    (node.images / "200").mkdir()
    (node.images / "200/vm-200-disk-0.qcow2").write_text("a clone")
    await node.store.write("nodes/n2/qemu-server/200.conf", f"scsi0: {old},size=1M\n")
    await carry_out(Renumbering({"200": "201"}, {old: new}), node.store, node.storages)
    assert node.files().get("201/vm-201-disk-0.qcow2") == "a clone"
    assert node.guests()["201.conf"] == f"scsi0: {new},size=1M\n"


@pytest.mark.parametrize("name", ["tank:vm-{}-disk-0", "tank:base-900-disk-0/vm-{}-disk-0"])
async def test_a_disk_on_zfs_gets_its_new_name(
    node: Node, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    handed = []

    async def hand_over(_: ZfsPoolStorage, volume: VolumeId, vmid: int, rest: str) -> VolumeId:
        handed.append((str(volume), vmid))
        return VolumeId.parse(new)

    monkeypatch.setattr(ZfsPoolStorage, "hand_over", hand_over)
    old, new = name.format(200), name.format(201)
    await node.store.write("storage.cfg", "zfspool: tank\n\tpool tank\n")
    await node.store.write("nodes/n2/qemu-server/200.conf", f"scsi0: {old},size=1M\n")
    await carry_out(Renumbering({"200": "201"}, {old: new}), node.store, node.storages)
    assert handed == [(old, 201)] and node.guests()["201.conf"] == f"scsi0: {new},size=1M\n"


async def test_on_a_shared_storage_the_disks_of_the_clusters_guest_stay(node: Node) -> None:
    await node.store.write("storage.cfg", f"dir: local\n\tpath {node.images.parent}\n\tshared 1\n")
    plan = await draft(node.storages, OWN, ("100", "102"))
    assert sorted(plan.volumes) == [f"local:{name}" for name in DISKS[:3]]


async def test_where_nothing_clashes_nothing_is_done(node: Node) -> None:
    assert await draft(node.storages, OWN, ("200",)) == Renumbering()
    await carry_out(Renumbering(), node.store, node.storages)
    assert is_as_before(node)


async def test_an_id_that_has_disks_on_a_storage_is_not_free(node: Node) -> None:
    (node.images / "102").mkdir()
    (node.images / "102/vm-102-disk-0.raw").write_text("of a guest that is gone")
    assert (await draft(node.storages, {"100": GUEST}, ("100", "101"))).vmids == {"100": "103"}


async def test_all_obstacles_are_reported_and_nothing_is_done(node: Node) -> None:
    (node.images / "100/base-100-disk-1.raw").write_text("a template's")
    file = node.store.read("storage.cfg")
    assert file is not None
    await node.store.write("storage.cfg", file.text + "\nglusterfs: far\n\tpath /mnt/far\n\tcontent images\n")
    guests = {"100": GUEST + "scsi7: far:100/vm-100-disk-0.raw\n"}
    with pytest.raises(Conflict) as refused:
        await draft(node.storages, guests, ("100",))
    assert "type 'glusterfs', which is not supported" in str(refused.value)
    assert "base-100-disk-1.raw' is the disk of a template" in str(refused.value)


async def test_a_name_that_is_taken_keeps_both_files(node: Node) -> None:
    plan = await draft(node.storages, {"100": GUEST}, ("100", "101", "102"))
    taken = node.images / "103" / "vm-103-disk-9.raw"
    taken.parent.mkdir()
    taken.write_text("another's")
    with pytest.raises(KvorumError, match=r"vm-103-disk-9.raw' already exists"):
        await carry_out(plan, node.store, node.storages)
    assert taken.read_text() == "another's" and (node.images / "100/vm-100-disk-9.raw").exists()


def test_ids_are_the_lowest_free_ones_in_order() -> None:
    assert free_ids(["1000", "100"], ["100", "101", "1000"]) == {"100": "102", "1000": "103"}


@pytest.mark.parametrize("undo", [False, True])
async def test_an_interrupted_remap_can_be_finished_or_undone(tmp_path: Path, undo: bool) -> None:
    moment = 0
    while True:
        node = Node(tmp_path / str(moment))
        await node.begin()
        plan = await draft(node.storages, OWN, ("100", "102"))
        if not await _cut(node, plan, moment):
            break
        await carry_out(plan.inverse if undo else plan, node.store, node.storages)
        assert is_as_before(node) if undo else is_moved(node)
        moment += 1
    assert moment == 6  # before and after the transaction, and at each of four disks


async def _cut(node: Node, plan: Renumbering, moment: int) -> bool:
    """Renumbers the guests, and cuts the power at step ``moment``. Returns whether that step was reached."""
    steps_left = moment

    storages = Storages(node.store, node.paths, ())
    rename = storages.volumes.rename

    async def cut_rename(*args, **more):  # type: ignore[no-untyped-def]
        nonlocal steps_left
        if steps_left == 0:
            raise PowerCut
        steps_left -= 1
        return await rename(*args, **more)

    storages.volumes.rename = cut_rename  # type: ignore[method-assign]
    original = node.store.transact

    async def transact(*args: object, **more: object) -> int:
        nonlocal steps_left
        if steps_left == 0:
            raise PowerCut
        done = await original(*args, **more)  # type: ignore[arg-type]
        if steps_left == 1:
            raise PowerCut
        return done

    node.store.transact = transact  # type: ignore[method-assign]
    try:
        await carry_out(plan, node.store, storages)
    except PowerCut:
        return True
    finally:
        node.store.transact = original  # type: ignore[method-assign]
    return False


@pytest.mark.parametrize("ends", [False, True])
async def test_a_join_that_fails_gives_the_guests_their_ids_back(
    node: Node, make_joining: Callable[[Node], Cluster], ends: bool
) -> None:
    cluster = make_joining(node)
    plan = await draft(node.storages, OWN, ("100", "102"))
    peer, log = Peer(node, ends), list[str]()
    with pytest.raises(PowerCut if ends else SequenceFailed):
        await join(cluster, peer, log.append, None, plan)
    assert log[0] == RENUMBER and peer.saw_moved
    if ends:
        with pytest.raises(SequenceFailed, match="interrupted"):
            await recover(cluster, log.append)
    assert is_as_before(node)


async def test_a_join_keeps_the_configurations_of_containers(
    node: Node, make_joining: Callable[[Node], Cluster], monkeypatch: pytest.MonkeyPatch
) -> None:
    texts = {vmid: f"rootfs: local:{vmid}/vm-{vmid}-disk-0.raw\n" for vmid in (102, 200)}
    for vmid, text in texts.items():
        await node.store.write(f"nodes/n2/lxc/{vmid}.conf", text)
    cluster = make_joining(node)
    with pytest.raises(PowerCut):
        await join(cluster, Mock(admit=AsyncMock(side_effect=PowerCut)), lambda line: None)
    _, _, notes = cluster.journal.load()

    joined = Node(node.paths.state / "joined")
    for vmid in (100, 101, 200):
        await joined.store.write(f"nodes/n1/qemu-server/{vmid}.conf", "")
    monkeypatch.setattr(Joining, "_forget_withdrawals", lambda self: None)
    monkeypatch.setattr(create_join, "ensure_node_files", AsyncMock())
    log: list[str] = []
    for _ in range(2):
        await Joining(make_joining(joined), Mock(), notes, log.append).node_files()
    assert log == ["container 200 becomes 103, because the cluster already has a guest 200"]
    kept = {
        name: joined.store.read(f"nodes/n2/lxc/{name}").text for name in joined.store.names("nodes/n2/lxc")
    }
    assert kept == {"102.conf": texts[102], "103.conf": texts[200]}


async def test_a_container_is_renumbered_with_its_volumes_and_back(
    node: Node, make_joining: Callable[[Node], Cluster]
) -> None:
    text = "rootfs: local:200/vm-200-disk-0.raw,size=1M\nmp0: volume=local:200/vm-200-disk-1.raw,mp=/a\n"
    await node.store.write("nodes/n2/lxc/200.conf", text)
    (node.images / "200").mkdir()
    for name in ("vm-200-disk-0.raw", "vm-200-disk-1.raw"):
        (node.images / "200" / name).write_text(name)
    before = node.files()
    renumbering = await draft(node.storages, {**OWN, "200": text}, {"200"})
    cluster = make_joining(node)
    with pytest.raises(PowerCut):
        await join(cluster, Mock(admit=AsyncMock(side_effect=PowerCut)), lambda line: None, None, renumbering)
    renumbered = {"102": text.replace("200", "102")}
    assert own_guests(node.store, GuestType.CONTAINER) == renumbered
    assert json.loads(cluster.journal.load()[2]["containers"]) == renumbered
    assert node.files() == {name.replace("200", "102"): data for name, data in before.items()}

    await carry_out(renumbering.inverse, node.store, node.storages)
    assert (own_guests(node.store, GuestType.CONTAINER), node.files()) == ({"200": text}, before)
    with pytest.raises(Conflict, match="run 'pct convert 200' first"):
        await draft(node.storages, {"200": "rootfs: local:200/subvol-200-disk-0.subvol\n"}, {"200"})


def test_a_container_with_attached_volumes_keeps_its_node_from_joining(node: Node) -> None:
    (node.paths.container_volumes / "200").mkdir(parents=True)
    (node.paths.container_volumes / "200.json").touch()
    host = Host(node.store, node.paths)
    facts = HostFacts("n2", (), False, False, False, (), host.running_guests(), host.running_containers())
    assert join_refusals(facts, {}, keep_guests=True)[0].startswith("CT 200 is running.")


class Peer:
    """A peer that admits no node."""

    def __init__(self, node: Node, ends: bool) -> None:
        self.node, self.ends, self.saw_moved = node, ends, False

    async def admit(self) -> dict[str, str]:
        self.saw_moved = is_moved(self.node)
        if self.ends:
            raise PowerCut
        raise Conflict("no quorum")

    async def withdraw(self) -> None: ...


@pytest.fixture
def make_joining() -> Callable[[Node], Cluster]:
    return lambda node: cluster_on(node.store, node.paths, CLUSTER_FILES, lambda: None)


async def test_firewall_rules_follow_a_renumbered_guest_and_back(node: Node) -> None:
    await node.store.write("firewall/100.fw", "[RULES]\n")
    plan = await draft(node.storages, OWN, ("100", "102"))
    assert brought_rules(node.store, OWN, plan.vmids) == {"103": "[RULES]\n"}
    await carry_out(plan, node.store, node.storages)
    assert node.store.names("firewall") == ("103.fw",)
    await carry_out(plan.inverse, node.store, node.storages)
    assert node.store.names("firewall") == ("100.fw",)
