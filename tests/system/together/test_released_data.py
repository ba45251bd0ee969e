"""Tests the parts of the releases' archives that need root, restic or the nodes' QEMU, or that take long.

tests/stories/test_released_data.py has the rest.
"""

from __future__ import annotations

import re
import shutil
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import node_qemu
import plain_containers
import psutil
import pytest
from plain_containers import needs_mounts, plain_runner  # noqa: F401
from released import archive
from released.opened import RELEASES, Upgraded, upgraded
from restic_repository import needs_restic
from sleeping_nodes import Home
from tpm_secret import SECRET, secret_at
from updating_nodes import PATH, ended, machines_of

from kvorum.cluster.join.join_token import parse_token
from kvorum.core.errors import AuthenticationError, KvorumError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.vm.images import downloads
from kvorum.node.setup import answers
from kvorum.storage import Storages, pins
from kvorum.storage.imports.vmware import vmdk
from kvorum.store import absences
from kvorum.store.corosync import Configuration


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
        for setting in cluster.noted("settings"):
            if "restic" in setting["path"]:
                await cluster.check_setting(setting)
        await backups_restore(cluster)
        for container in cluster.noted("containers"):
            await container_is_whole(cluster, container)
        for application in cluster.noted("images"):
            await previous_image_is_whole(cluster, application)


@needs_restic
@pytest.mark.skipif(not shutil.which("swtpm"), reason="no swtpm here")
@pytest.mark.parametrize("release", RELEASES)
async def test_what_a_release_has_begun_or_prepared_is_used(
    release: str, tmp_path_factory: pytest.TempPathFactory
) -> None:
    async with upgraded(release, tmp_path_factory) as cluster:
        await cluster["n3"].boot()
        await join_token_is_accepted(cluster)
        await votes_and_links_are_read(cluster)
        await firmware_keeps_its_state(cluster)
        await results_and_pins_hold(cluster)
        for each in cluster.noted("answers"):
            read = msgspec.json.decode(msgspec.json.encode(answers.parse(each["text"].encode())))
            assert given(read) == given(each["read"])
        for each in cluster.noted("imports"):
            await import_continues(cluster, each)
        for each in cluster.noted("launches"):
            await cached_image_is_used(cluster, each)
        for each in cluster.noted("updates"):
            await update_continues(cluster, each)
        for each in cluster.noted("sleepers"):
            await sleeper_is_woken(cluster, each)


def given(table: dict[str, Any]) -> dict[str, Any]:
    """Returns the setup's answers without the empty ones, whose keys differ between releases."""
    return {key: given(value) if isinstance(value, dict) else value for key, value in table.items() if value}


async def join_token_is_accepted(cluster: Upgraded) -> None:
    path, token = "/kvorum/cluster/join/information", parse_token(cluster.manifest["join token"])
    answer = await cluster.call("POST", path, {"secret": token.secret})
    assert token.fingerprint in [row["pve_fp"] for row in answer["nodelist"]]
    with pytest.raises(AuthenticationError):
        await cluster.call("POST", path, {"secret": token.secret[::-1]})


async def votes_and_links_are_read(cluster: Upgraded) -> None:
    rows = await cluster.call("GET", "/cluster/config/nodes")
    assert {row["name"]: row["quorum_votes"] for row in rows} == {"n1": 2, "n2": 1, "n3": 1}
    assert [row["ring1_addr"] for row in rows] == [f"{row['ring0_addr']}0" for row in rows]
    configuration = Configuration.read(cluster.store.read("corosync.conf").text)
    assert configuration.link_options(1) == {"knet_link_priority": "20"}


async def firmware_keeps_its_state(cluster: Upgraded) -> None:
    """The VM has ``freeze``, so only Kvorum and swtpm could change its disks."""
    (vm,) = cluster.noted("firmware")
    vmid, node = vm["vmid"], cluster.node_of(vm["vmid"])
    before = cluster.config(vmid).disks
    await cluster.run("POST", f"{cluster.vm(vmid)}/status/start")
    qemu = psutil.Process(cluster[node].service(GuestManager).require_running(vmid).process.pid)
    assert str(cluster.image(node, before["efidisk0"].volume)) in [file.path for file in qemu.open_files()]
    await cluster.run("POST", f"{cluster.vm(vmid)}/status/stop")
    assert cluster.config(vmid).disks == before and cluster.disks(vmid)["efidisk0"] == vm["variables"]
    assert secret_at(cluster.image(node, before["tpmstate0"].volume), cluster.root) == SECRET


async def results_and_pins_hold(cluster: Upgraded) -> None:
    def content(volid: str) -> str:
        return f"/nodes/n1/storage/{volid.partition(':')[0]}/content"

    noted = pins.pinned(cluster.store, cluster["n1"].service(Storages).config().entries)
    if pins.FILE in cluster.manifest["files"]:
        assert {*map(pins.key_of, cluster.noted("pins"))} <= noted
    for tested in cluster.noted("tested"):
        rows = await cluster.call("GET", content(tested["volid"]), {"content": "backup"})
        (row,) = (row for row in rows if row["volid"] == tested["volid"])
        assert (
            row["verification"].items() >= tested["result"].items() and row["verification"]["state"] == "ok"
        )
    for volid in cluster.noted("pins"):
        with pytest.raises(KvorumError, match="protected"):
            await cluster.run("DELETE", f"{content(volid)}/{volid}")


async def import_continues(cluster: Upgraded, noted: dict[str, Any]) -> None:
    def as_recorded(heads: object) -> str:
        """Undoes what the unpacking has changed: the source's path, and its ctime, which was its mtime."""
        text = repr(heads).replace(f"{cluster.root}/", f"{archive.ROOT}/")
        return re.sub(r"'(\d{19}) \d{19}'", r"'\1 \1'", text)

    cluster.patch.setattr(vmdk, "repr", as_recorded, raising=False)
    task = await cluster.run("POST", f"/kvorum/nodes/n2/qemu/{noted['vmid']}/import", noted["request"])
    assert f"continuing at {noted['done'] >> 20} MiB" in task.log
    assert cluster.disks(noted["vmid"]) == noted["disks"]
    assert await cluster.call("GET", "/kvorum/nodes/n2/imports") == []


async def cached_image_is_used(cluster: Upgraded, launch: dict[str, Any]) -> None:
    """n2's storage has the image's base already. The shared storage gets its own from the cache."""
    cluster.patch.setattr(downloads._Download, "run", AsyncMock(side_effect=AssertionError("a download")))
    for storage in ("local", "shared"):
        request = launch["request"] | {"storage": storage}
        vmid = await cluster.new_guest("/kvorum/nodes/n2/launch", "vmid", request)
        assert cluster.disks(vmid) == launch["disks"], storage
    assert len([name for name in cluster["n2"].images() if name.startswith("base-99-")]) == 1


async def update_continues(cluster: Upgraded, update: dict[str, Any]) -> None:
    machines_of(cluster)
    assert cluster.node_of(update["vmid"]) != update["home"]
    await cluster.call("POST", f"{PATH}/continue")
    message = await ended(cluster)
    assert (await cluster.call("GET", PATH))["state"] == "done", message
    assert cluster.node_of(update["vmid"]) == update["home"]


async def sleeper_is_woken(cluster: Upgraded, sleeper: dict[str, Any]) -> None:
    """The node goes off with the record that it wrote when it fell asleep under the release."""
    home, node = Home(cluster), sleeper["node"]
    await home.switch_off(node)
    await cluster.store.write(absences.path(node), sleeper["record"])
    absence = absences.away(cluster.store)[node]
    assert absence.kind is absences.Kind.SLEEP
    await home.until_due(node)
    assert {*home.packets} == {sleeper["mac"]}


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
