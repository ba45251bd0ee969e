"""Tests the hourly restore points of a guest that has moved onto them."""

from __future__ import annotations

from guest_copies import LOCAL
from large_disks import JOB, at_rest, points_in_disk
from small_storage import Target
from sync_world import World, world_fixture  # noqa: F401
from three_nodes import ThreeNodes, until

from kvorum.guests.model import snapshot_tree as tree
from kvorum.replication.copies.spent_points import SpentPoints


async def run_after_a_write(cluster: ThreeNodes) -> None:
    await cluster.write(100, 1)
    await cluster.run_replication(100)
    await at_rest(cluster)


async def move_onto_points(cluster: ThreeNodes, disk: str, count: int, kept: int) -> list[str]:
    """Returns the restore points in the disk of a VM that has migrated to its replica, the oldest first."""
    await cluster.create(100, scsi0=disk, start=1)
    job = {"id": JOB, "target": "n2", "schedule": "2099-1-1", "prune-points": f"keep-last={kept}"}
    await cluster.call("POST", "/cluster/replication", job)
    for _ in range(count):
        await run_after_a_write(cluster)
    points = await cluster.replicas(JOB)
    await cluster.run(
        "POST", "/nodes/n1/qemu/100/migrate", {"target": "n2", "online": 1, "with-local-disks": 1}
    )
    await run_after_a_write(cluster)
    return [f"replica-{row['copy']}" for row in points[::-1]]


def listed(cluster: ThreeNodes) -> set[str]:
    return set(tree.restore_points(cluster.config(100)))


async def test_middle_points_in_a_guests_own_disk_give_way_with_a_notice(three_nodes: ThreeNodes) -> None:
    points = await move_onto_points(cluster := three_nodes, LOCAL, count=4, kept=20)
    assert listed(cluster) >= set(points)
    # No point gives way until the migration's clean-up has freed the space of its own one.
    await until(lambda: points_in_disk(cluster) == len(listed(cluster)))
    Target(cluster, room_mib=0)
    for _ in range(2):
        await run_after_a_write(cluster)
    assert listed(cluster) == {points[0]}
    problems = await cluster.call("POST", "/cluster/problems", on="n2")
    assert "replica-thinned" in [each["code"] for each in problems]


async def test_expired_points_of_a_large_disk_go_first_and_one_at_a_time(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    cluster.patch.setattr(SpentPoints, "_step", lambda _: until(lambda: True))
    await cluster.call("PUT", "/storage/local", {"preallocation": "metadata"})
    points = await move_onto_points(cluster, "local:5,format=qcow2", count=6, kept=6)
    await run_after_a_write(cluster)
    before, in_disk = listed(cluster), points_in_disk(cluster)
    assert before >= set(points[3:]) and in_disk >= len(before) + 2
    await cluster.call("PUT", f"/cluster/replication/{JOB}", {"prune-points": "keep-last=20"})
    Target(cluster, room_mib=0)
    await run_after_a_write(cluster)
    assert listed(cluster) == before
    for left in reversed(range(len(before), in_disk)):
        await cluster["n2"].service(SpentPoints).sweep()
        assert points_in_disk(cluster) == left
    await run_after_a_write(cluster)
    assert listed(cluster) < before


async def test_a_synchronous_guest_is_in_sync_again_after_a_point_in_its_disks_has_expired(
    world: World,
) -> None:
    await world.start()
    await world.cluster.call("PUT", f"/cluster/replication/{JOB}", {"prune-points": "keep-last=2"})
    await world.cluster.run_replication(100)
    await world.operate("POST", "migrate", target="n2", online=1, **{"with-local-disks": 1})
    assert listed(world.cluster)
    for _ in range(2):
        await world.in_sync()
        await world.cluster.run_replication(100)
    assert not listed(world.cluster)
    await world.in_sync()
