"""Turns the restore points of a promoted replica into snapshots of its guest, or deletes them."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

from kvorum.guests import GuestConfig, GuestManager
from kvorum.guests.config import Disk
from kvorum.guests.config.references import volume_references
from kvorum.guests.fit import Guest, Node, ReplicaDisk, Verdict, Way, judge, offers
from kvorum.guests.hibernate.state import awake
from kvorum.guests.snapshots import tree
from kvorum.guests.snapshots.disks import Disks
from kvorum.interface import TaskLog
from kvorum.replication.transfer import carried, contents
from kvorum.replication.transfer.replica import Point, Replica
from kvorum.storage import Storages
from kvorum.store import Store


class CopyJudge:
    """Judges the guests of a lost node against copies on this node. Reads the node's facts once."""

    def __init__(self, store: Store, lost_node: str) -> None:
        file = store.read("storage.cfg")
        self._storages = contents.storage_entries(file.text if file is not None else "")
        self._node, self._lost_node = Node(store.node, offers.of_node(store, store.node)), lost_node

    def verdict(
        self, config: GuestConfig, disks: Mapping[str, ReplicaDisk], snapshots: Collection[str] = ()
    ) -> Verdict:
        """Returns the verdict. Its configuration has these disks and snapshots, and no lock."""
        guest = Guest(config, self._lost_node, self._storages)
        verdict = judge(guest, replace(self._node, replica=disks, snapshots=snapshots), Way.FAILOVER)
        return replace(verdict, config=awake(verdict.config))


def disks_of(replica: Replica, point: Point) -> dict[str, ReplicaDisk]:
    """Returns the volume of each disk in a restore point."""
    sizes = dict(replica.volumes.values())
    return {key: ReplicaDisk(volume, sizes.get(volume, 0)) for key, volume in point.disks.items()}


def with_earlier_points(judge: CopyJudge, config: GuestConfig, replica: Replica) -> GuestConfig:
    """Returns the configuration with a snapshot for each restore point but the newest.

    A restore point has no state of a shared disk, so its snapshot leaves that disk out. A rollback then keeps
    the disk as an unused one. If the guest has kept snapshots, the restore points are a tree of their own.
    """
    parent, is_apart = "", bool(tree.snapshots(config))
    for point in replica.points[:-1]:
        earlier = GuestConfig.parse(replica.vmid, point.config)
        point_config = judge.verdict(earlier, disks_of(replica, point)).config
        point_config = point_config.edit({}, frozenset(tree.disks(point_config).keys() - point.disks.keys()))
        text = f"Restore point of replication job {replica.job}"
        with_snapshot = tree.begun(point_config, point.snapshot, int(point.at), text)
        section = dict(tree.snapshot(with_snapshot, point.snapshot).settings)
        del section["snapstate"]
        if parent:
            section["parent"] = parent
        document = config.document.with_section(point.snapshot, section, text)
        config, parent = config.with_document(document), point.snapshot
    return config.edit({"parent": parent}) if parent and not is_apart else config


async def delete_point_snapshots(
    manager: GuestManager, storages: Storages, replica: Replica, log: TaskLog
) -> None:
    """Delete a replica's restore points and snapshots from the guest's volumes, unless the guest lists them.

    The caller holds the guest's mutex. Raises ``KvorumError``.
    """
    config = manager.registry.config(replica.vmid)
    snapshots = Disks(storages, replica.vmid, manager.running(replica.vmid))
    for point in replica.points:
        if point.snapshot not in tree.snapshots(config):
            disks = {key: disk for key, disk in config.disks.items() if disk.file in point.disks.values()}
            await snapshots.delete(disks, point.snapshot, log)
    used = {ref.disk.file for ref in volume_references(config)}
    for volume in used & replica.snapshots.keys():
        labels = replica.snapshots[volume]
        names = {*labels, *(point.snapshot for point in replica.points if volume in replica.kept)}
        for name in () if carried.is_memory(labels) else sorted(names - tree.snapshots(config).keys()):
            await snapshots.delete({volume: Disk(volume, {})}, name, log)
