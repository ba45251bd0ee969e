"""Tests the parts of the releases' archives that need root, restic or the nodes' QEMU.

tests/stories/test_released_data.py has the rest.
"""

from __future__ import annotations

from typing import Any

import node_qemu
import plain_containers
import pytest
from plain_containers import needs_mounts, plain_runner  # noqa: F401
from released import archive
from released.opened import RELEASES, Upgraded, upgraded
from restic_repository import needs_restic

from kvorum.core.errors import KvorumError
from kvorum.lifecycle.manager import GuestManager


@needs_mounts
@needs_restic
@pytest.mark.usefixtures("plain_runner")
@pytest.mark.parametrize("release", RELEASES)
async def test_saved_memory_repositories_and_containers_open_whole(
    release: str, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    node_qemu.use(monkeypatch, tmp_path_factory.mktemp("qemu"))
    async with upgraded(release, tmp_path_factory) as cluster:
        await cluster["n3"].boot()
        await statistics_go_on(cluster)
        await saved_memory_is_loaded(cluster)
        await backups_restore(cluster)
        for container in cluster.noted("containers"):
            await container_is_whole(cluster, container)
        for application in cluster.noted("images"):
            await previous_image_is_whole(cluster, application)


async def memory_of(cluster: Upgraded, vmid: int) -> str:
    guest = cluster[cluster.node_of(vmid)].service(GuestManager).require_running(vmid)
    return await guest.monitor.execute("human-monitor-command", {"command-line": archive.SHOW_MARK})


async def do(cluster: Upgraded, vmid: int, action: str, prefix: str = "") -> None:
    await cluster.run("POST", f"{prefix}/nodes/{cluster.node_of(vmid)}/lxc/{vmid}/{action}")


async def marks_of(cluster: Upgraded, vmid: int) -> dict[str, str]:
    """Starts a container, and returns the text of /mark on each of its volumes."""
    await do(cluster, vmid, "status/start")
    volumes = plain_containers.mounted(cluster, cluster.node_of(vmid), vmid)
    marks = {key: (volume.path / "mark").read_text() for key, volume in volumes.items()}
    await do(cluster, vmid, "status/stop")
    return marks


async def statistics_go_on(cluster: Upgraded) -> None:
    rows = await cluster.call("GET", "/nodes/n1/rrddata", {"timeframe": "hour", "cf": "AVERAGE"})
    found = [{"time": row["time"], "memtotal": row.get("memtotal")} for row in rows]
    assert cluster.manifest["statistics"] in found


async def saved_memory_is_loaded(cluster: Upgraded) -> None:
    (snapshot,) = (each for each in cluster.noted("snapshots") if each["memory"])
    await cluster.run("POST", f"{cluster.vm(snapshot['vmid'])}/snapshot/{snapshot['name']}/rollback")
    assert snapshot["memory"] in await memory_of(cluster, snapshot["vmid"])
    assert cluster.disks(snapshot["vmid"]) == snapshot["disks"]

    (clone,) = cluster.noted("hibernated")
    await cluster.run("POST", f"{cluster.vm(clone['vmid'])}/status/start")
    assert clone["memory"] in await memory_of(cluster, clone["vmid"])
    with pytest.raises(KvorumError, match="its disk"):
        await cluster.run("DELETE", cluster.vm(clone["template"]))


async def backups_restore(cluster: Upgraded) -> None:
    for backup in cluster.noted("backups"):
        if cluster.is_container(backup["vmid"]):
            assert await marks_of(cluster, await cluster.restored(backup)) == backup["disks"], backup
        elif "restic" in backup["volid"]:
            assert cluster.disks(await cluster.restored(backup)) == backup["disks"], backup


async def container_is_whole(cluster: Upgraded, container: dict[str, Any]) -> None:
    vmid = container["vmid"]
    assert await marks_of(cluster, vmid) == container["present"]
    await cluster.run_replication(vmid)
    found = [await marks_of(cluster, await cluster.cloned(vmid, row)) for row in await cluster.copies(vmid)]
    assert container["replica"] in found and container["present"] in found
    await do(cluster, vmid, "snapshot/first/rollback")
    assert await marks_of(cluster, vmid) == container["snapshot"]


async def previous_image_is_whole(cluster: Upgraded, application: dict[str, Any]) -> None:
    vmid = application["vmid"]
    assert await marks_of(cluster, vmid) == application["present"]
    await do(cluster, vmid, "revert-image", "/kvorum")
    assert (await marks_of(cluster, vmid))["rootfs"] == application["previous"]["rootfs"]
