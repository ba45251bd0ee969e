"""Tests the parts of the releases' archives that need root, restic or the nodes' QEMU.

tests/stories/test_released_data.py has the rest.
"""

from __future__ import annotations

from collections.abc import AsyncIterator

import node_qemu
import plain_containers
import pytest
from plain_containers import needs_mounts, plain_runner  # noqa: F401
from released import archive
from released.opened import RELEASES, Upgraded, upgraded
from restic_repository import needs_restic

from kvorum.core.errors import KvorumError
from kvorum.lifecycle.manager import GuestManager


def since(first: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("release", RELEASES[RELEASES.index(first) :])


@pytest.fixture
async def cluster(
    release: str,
    plain_runner: None,  # noqa: F811
    tmp_path_factory: pytest.TempPathFactory,
    monkeypatch: pytest.MonkeyPatch,
) -> AsyncIterator[Upgraded]:
    node_qemu.use(monkeypatch, tmp_path_factory.mktemp("qemu"))
    async with upgraded(release, tmp_path_factory) as cluster:
        await cluster["n3"].boot()
        yield cluster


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


@since("0.1.0")
async def test_saved_memory_is_loaded_and_the_statistics_go_on(cluster: Upgraded) -> None:
    (snapshot,) = (each for each in cluster.noted("snapshots") if each["memory"])
    await cluster.run("POST", f"{cluster.vm(snapshot['vmid'])}/snapshot/{snapshot['name']}/rollback")
    assert snapshot["memory"] in await memory_of(cluster, snapshot["vmid"])
    assert cluster.disks(snapshot["vmid"]) == snapshot["disks"]

    (clone,) = cluster.noted("hibernated")
    await cluster.run("POST", f"{cluster.vm(clone['vmid'])}/status/start")
    assert clone["memory"] in await memory_of(cluster, clone["vmid"])
    with pytest.raises(KvorumError, match="its disk"):
        await cluster.run("DELETE", cluster.vm(clone["template"]))

    rows = await cluster.call("GET", "/nodes/n1/rrddata", {"timeframe": "hour", "cf": "AVERAGE"})
    assert cluster.manifest["statistics"] in [
        {"time": row["time"], "memtotal": row.get("memtotal")} for row in rows
    ]


@needs_restic
@since("0.2.0")
async def test_backups_in_restic_restore(cluster: Upgraded) -> None:
    backups = [each for each in cluster.noted("backups") if "restic" in each["volid"]]
    assert backups
    for backup in backups:
        if not cluster.is_container(backup["vmid"]):
            assert cluster.disks(await cluster.restored(backup)) == backup["disks"], backup


@needs_mounts
@needs_restic
@since("0.4.0")
async def test_containers_have_their_files_in_volumes_snapshots_replicas_and_backups(
    cluster: Upgraded,
) -> None:
    (container,) = cluster.noted("containers")
    vmid = container["vmid"]
    assert await marks_of(cluster, vmid) == container["present"]
    await cluster.run_replication(vmid)
    found = [await marks_of(cluster, await cluster.cloned(vmid, row)) for row in await cluster.copies(vmid)]
    assert container["replica"] in found and container["present"] in found
    await do(cluster, vmid, "snapshot/first/rollback")
    assert await marks_of(cluster, vmid) == container["snapshot"]
    for backup in cluster.noted("backups"):
        if backup["vmid"] == vmid:
            assert await marks_of(cluster, await cluster.restored(backup)) == backup["disks"], backup


@needs_mounts
@since("0.5.0")
async def test_an_application_goes_back_to_its_previous_image(cluster: Upgraded) -> None:
    (application,) = cluster.noted("images")
    assert await marks_of(cluster, application["vmid"]) == application["present"]
    await do(cluster, application["vmid"], "revert-image", "/kvorum")
    assert (await marks_of(cluster, application["vmid"]))["rootfs"] == application["previous"]["rootfs"]
