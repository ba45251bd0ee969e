"""A container gets a newer OCI image and goes back, on real ext4 volumes."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from image_servers import Member, entry, oci_archive, tar_of
from plain_containers import cluster, create, image, needs_mounts, plain_runner, root_of, running_config  # noqa: F401
from three_nodes import Task, ThreeNodes, until

from kvorum.core.errors import KvorumError
from kvorum.core.features import NodeVersions
from kvorum.core.guest_errors import GuestError
from kvorum.guests.container.templates import oci
from kvorum.guests.lifecycle.container_runner import ContainerRunner
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.registry import Registry
from kvorum.guests.model.status.crashes import Crash
from kvorum.guests.operations.container import image_change
from kvorum.guests.operations.container.image_change import ImageChange, previous_keys

# ruff: noqa: F811

pytestmark = needs_mounts
CONFIG = "/nodes/n1/lxc/200/config"


@pytest.fixture(autouse=True)
def no_watch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(image_change, "WATCH_S", 0)


def config(cluster: ThreeNodes) -> ContainerConfig:
    return ContainerConfig.parse(200, Registry(cluster.store).find_file(200).text)


def path(cluster: ThreeNodes, name: str, key: str = "rootfs") -> Path:
    return root_of(cluster, cluster.node_of(200), key=key) / name


async def pct(cluster: ThreeNodes, action: str, **parameters: object) -> Task:
    start = "/kvorum" if action.endswith("image") else ""
    return await cluster.run("POST", f"{start}/nodes/{cluster.node_of(200)}/lxc/200/{action}", parameters)


async def update(cluster: ThreeNodes, release: int, **parameters: object) -> Task:
    return await pct(cluster, "update-image", ostemplate=image(cluster, release), **parameters)


def release(cluster: ThreeNodes) -> int:
    text = path(cluster, "release").read_text()
    assert running_config(cluster).env["RELEASE"] == text
    return int(text)


@pytest.mark.parametrize("start", [0, 1])
async def test_the_removal_of_an_images_variable_is_refused(cluster: ThreeNodes, start: int) -> None:
    await create(cluster, ostemplate=image(cluster, 1), start=start)
    with pytest.raises(KvorumError, match="RELEASE: an image's variable can't be removed"):
        await cluster.call("PUT", CONFIG, {"unset-env": "RELEASE"})
    await cluster.call("PUT", CONFIG, {"unset-env": "ABSENT"})  # a state that already holds is a success


async def test_data_on_the_root_moves_to_a_volume_that_all_images_share(cluster: ThreeNodes) -> None:
    await create(cluster, ostemplate=image(cluster, 1), env="KEY=mine", start=1)
    path(cluster, "var/data/row").write_text("1")
    os.chown(path(cluster, "var/data"), 70, 70)
    pending = config(cluster).document.with_section("PENDING", {"entrypoint": "/mine"})
    await cluster.store.write("nodes/n1/lxc/200.conf", pending.render())
    assert "has this image already" in (await update(cluster, 1)).log and not config(cluster).unused
    assert (await update(cluster, 2)).status == "OK"
    after = config(cluster)
    assert (release(cluster), after.env["KEY"], after.entrypoint) == (2, "mine", "/mine")
    assert [(each.path, each.backup) for each in after.mounts.values()] == [("/", True), ("/var/data", True)]
    assert path(cluster, "row", "mp0").read_text() == "1" and path(cluster, "", "mp0").stat().st_uid == 70
    path(cluster, "row", "mp0").write_text("2")
    await pct(cluster, "migrate", target="n2", restart=1)
    await pct(cluster, "revert-image")
    assert (release(cluster), path(cluster, "row", "mp0").read_text()) == (1, "2")
    await update(cluster, 3, prune=1)
    assert (release(cluster), len(config(cluster).unused), len(cluster["n2"].images())) == (3, 1, 3)
    assert "an earlier root volume stays" in (await update(cluster, 4)).log
    assert (len(config(cluster).unused), len(previous_keys(config(cluster)))) == (2, 1)
    await cluster.call("PUT", "/nodes/n2/lxc/200/config", {"protection": 1})
    with pytest.raises(KvorumError, match="protection mode"):
        await update(cluster, 5, prune=1)


async def test_a_client_sees_only_what_it_has_set(cluster: ThreeNodes) -> None:
    async def shown() -> tuple[object, object]:
        answer = await cluster.call("GET", CONFIG)
        return answer.get("entrypoint"), answer.get("env")

    await create(cluster, ostemplate=image(cluster, 1), env="A=1\0HOME=/", start=1)
    assert await shown() == (None, "A=1\0HOME=/")
    assert (running_config(cluster).entrypoint, release(cluster)) == ("/app", 1)
    await update(cluster, 2)
    assert await shown() == (None, "A=1\0HOME=/") and release(cluster) == 2
    await pct(cluster, "status/stop")
    assert (await cluster.call("GET", "/nodes/n1/lxc/200/status/current"))["kvorum-application"]


@pytest.mark.parametrize("has_system", [False, True])
async def test_a_container_of_the_previous_release_outlives_terraform(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch, has_system: bool
) -> None:
    with monkeypatch.context() as mixed:
        mixed.setattr(NodeVersions, "all_have", lambda *_: False)
        await create(cluster, ostemplate=image(cluster, 1), env="A=1", start=1)
    assert (config(cluster).entrypoint, config(cluster).env["RELEASE"]) == ("/app", "1")
    if has_system:
        path(cluster, "sbin").mkdir()
        path(cluster, "sbin/init").touch()
    await pct(cluster, "status/stop")
    await cluster.call("PUT", CONFIG, {"env": "A=1", "delete": "entrypoint"})
    await pct(cluster, "status/start")
    assert running_config(cluster).boots_a_system == config(cluster).boots_a_system == has_system
    if not has_system:
        assert (running_config(cluster).entrypoint, release(cluster)) == ("/app", 1)
        await update(cluster, 2)
        assert (release(cluster), config(cluster).env) == (2, {"A": "1"})


async def test_a_system_gets_no_image(cluster: ThreeNodes) -> None:
    await create(cluster, start=1)
    with pytest.raises(KvorumError, match="was not created from an OCI image"):
        await update(cluster, 1)
    assert cluster.runs_on(200) and len(cluster["n1"].images()) == 1


async def test_pruning_keeps_a_root_volume_that_another_guest_uses(cluster: ThreeNodes) -> None:
    await create(cluster, ostemplate=image(cluster, 1), start=1)
    first = config(cluster).disks["rootfs"].volume
    await update(cluster, 2)
    await cluster.store.write("nodes/n1/lxc/201.conf", f"unused0: {first}\n")
    await update(cluster, 3, prune=1)
    assert release(cluster) == 3 and cluster.image("n1", first).exists()


async def test_a_container_without_a_record_keeps_its_values_and_can_go_back(cluster: ThreeNodes) -> None:
    own = {"entrypoint": "/app -v", "env": "RELEASE=1"}
    await create(cluster, storage="shared", ostemplate=image(cluster, 1), start=1, **own)
    path(cluster, ".kvorum-image").unlink()
    await pct(cluster, "status/stop")
    before = config(cluster).settings
    with pytest.raises(KvorumError, match="has no previous root volume"):
        await pct(cluster, "revert-image")
    assert (
        "RELEASE stays, because it may be your own; the new image has '2'" in (await update(cluster, 2)).log
    )
    await pct(cluster, "revert-image")
    assert {key: value for key, value in config(cluster).settings.items() if "unused" not in key} == before
    assert not cluster.runs_on(200)


async def test_a_migration_by_ha_ends_with_the_start_on_the_target(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*arguments: object) -> None:
        raise GuestError("Failed to exec")

    await create(cluster, storage="shared")
    await cluster.manage(200)
    await cluster.call("PUT", "/cluster/ha/resources/ct:200", {"max_restart": 0, "max_relocate": 0})
    await pct(cluster, "migrate", target="n2", restart=1)
    assert cluster.runs_on(200) == "n2"
    monkeypatch.setattr(ContainerRunner, "prepare", fail)
    with pytest.raises(KvorumError, match=r"HA could not start ct:200: .*Failed to exec"):
        await pct(cluster, "migrate", target="n3", restart=1)


async def test_a_failure_or_a_power_cut_leaves_the_old_container(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def endless(*arguments: object) -> None:
        reached.set()
        await asyncio.Future()

    await create(cluster, ostemplate=image(cluster, 1), start=1)
    path(cluster, "var/data/row").write_text("1")
    before, files, reached = config(cluster), cluster["n1"].images(), asyncio.Event()
    with pytest.raises(KvorumError, match="is not an OCI image"):
        await pct(cluster, "update-image", ostemplate=str(cluster.root / "plain.tar"))
    with pytest.raises(KvorumError, match="larger volume"):
        await pct(cluster, "update-image", ostemplate=image(cluster, 2, 40 << 20))
    assert (config(cluster), cluster["n1"].images(), release(cluster)) == (before, files, 1)
    monkeypatch.setattr(ImageChange, "_commit", endless)
    await cluster.call("POST", "/kvorum/nodes/n1/lxc/200/update-image", {"ostemplate": image(cluster, 2)})
    await until(reached.is_set)
    await cluster["n1"].kill()
    assert len(cluster["n1"].images()) == 3
    await cluster["n1"].boot()
    await until(lambda: cluster["n1"].images() == files)
    await pct(cluster, "status/start")
    assert (config(cluster), path(cluster, "var/data/row").read_text()) == (before, "1")


async def test_snapshots_replication_and_ha_go_on_with_the_new_root(cluster: ThreeNodes) -> None:
    await cluster.call("PUT", "/storage/local", {"format": "qcow2"})
    await create(cluster, ostemplate=image(cluster, 1), mp0="local:0.03125,mp=/var/data")
    await pct(cluster, "snapshot", snapname="before")
    await cluster.replicate(200, "n2")
    await cluster.manage(200)
    path(cluster, "row", "mp0").write_text("1")
    await update(cluster, 2)
    assert release(cluster) == 2
    await cluster.run_replication(200)
    await cluster["n1"].kill()
    await until(lambda: cluster.runs_on(200) == "n2")
    assert (release(cluster), path(cluster, "row", "mp0").read_text()) == (2, "1")
    await pct(cluster, "snapshot/before/rollback", start=1)
    await until(lambda: cluster.runs_on(200))
    assert release(cluster) == 1


async def test_pruning_spares_hidden_data_and_the_last_image_that_works(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def crash(*arguments: object) -> Crash:
        await until(lambda: watch.called)
        return Crash.of("crashed", 3)

    await create(cluster, ostemplate=image(cluster, 1), mp0="local:0.03125,mp=/var/data", start=1)
    path(cluster, "var/data/db").write_text("below the mount point")
    log = (await update(cluster, 2)).log
    assert "hides files in '/var/data'" in log and "in place of 'app_1.tar'" in log
    assert "An update gives" not in log
    assert "only copy of its files in '/var/data'" in (await update(cluster, 3, prune=1)).log
    with pytest.raises(KvorumError, match="is not its previous root volume"):
        await pct(cluster, "revert-image", volume="unused0")
    monkeypatch.setattr(image_change, "WATCH_S", 600)
    monkeypatch.setattr(ContainerRunner, "until_ended", crash)
    monkeypatch.setattr(image_change, "until", watch := AsyncMock(wraps=image_change.until))
    with pytest.raises(KvorumError, match=r"revert-image.*status 3"):
        await update(cluster, 4)
    log = (await update(cluster, 5, prune=1)).log
    assert "the last image that works" in log and "CT 200 is stopped" in log
    assert len(cluster["n1"].images()) == 6
    monkeypatch.setattr(oci, "node_architecture", lambda: "arm64")
    await cluster.call("PUT", "/nodes/n1/lxc/200/config", {"arch": "arm64"})
    with pytest.raises(KvorumError, match="is for 'amd64', but this node is arm64"):
        await update(cluster, 6)


async def test_pruning_takes_copied_data_but_no_volume_of_a_snapshot(cluster: ThreeNodes) -> None:
    await cluster.call("PUT", "/storage/local", {"format": "qcow2"})
    await create(cluster, ostemplate=image(cluster, 1), start=1)
    path(cluster, "var/data/row").write_text("1")
    await update(cluster, 2)
    await pct(cluster, "snapshot", snapname="second")
    assert (await update(cluster, 3, prune=1)).status == "OK" and len(cluster["n1"].images()) == 3
    assert "a snapshot needs it" in (await update(cluster, 4, prune=1)).log


def plain_image(cluster: ThreeNodes, release: int, *more: Member) -> str:
    """Returns the path of an image that declares no volume."""
    files = {"release": b"%d" % release, "app": b"#!%d" % release, "etc/app.conf": b"default %d" % release}
    layer = tar_of(*(entry(*each) for each in files.items()), entry(f"only-in-{release}"), *more)
    process = {"Cmd": ["/app"], "Env": [f"RELEASE={release}"], "WorkingDir": "/config"}
    (archive := cluster.root / f"plain_{release}.tar").write_bytes(oci_archive([layer], process))
    return str(archive)


async def test_an_applications_files_survive_its_updates_without_a_declared_volume(
    cluster: ThreeNodes,
) -> None:
    await create(cluster, ostemplate=plain_image(cluster, 1), start=1)
    path(cluster, "config/-empty\nfolder").mkdir()
    path(cluster, "config/settings.db").write_text("mine")
    os.utime(path(cluster, "config/settings.db"), (5, 5))
    path(cluster, "config/link").symlink_to("/config/settings.db")
    path(cluster, "etc/app.conf").write_text("edited")
    for name in ("config", "config/settings.db"):
        os.chown(path(cluster, name), 70, 70)
    for number in (2, 3):
        task = await pct(cluster, "update-image", ostemplate=plain_image(cluster, number), prune=1)
        assert (task.status, release(cluster), len(config(cluster).unused)) == ("OK", number, 1)
        assert [path(cluster, name).read_text() for name in ("config/settings.db", "etc/app.conf")] == [
            "mine", "edited",
        ]  # fmt: skip
    assert {path(cluster, name).stat().st_uid for name in ("config", "config/settings.db")} == {70}
    assert path(cluster, "config/-empty\nfolder").is_dir() and path(cluster, "config/link").is_symlink()
    assert [each.name for each in path(cluster, "").glob("only-in-*")] == ["only-in-3"]


def link(name: str, target: str) -> Member:
    return entry(name, type=b"2", linkname=target)


@pytest.mark.parametrize(
    ("new", "place"),
    [
        ([entry("library/books.db", b"empty")], "library"),
        ([entry("srv/books.db", b"empty"), link("library", "/srv")], "srv"),
        ([link("library", "var/new/-library")], "var/new/-library"),
        ([link("library", "/srv"), link("srv/shelf", "../shelves"), entry("shelves/")], "srv"),
    ],
    ids=["a file", "a link", "a link to nothing", "two links"],
)
async def test_written_data_outranks_what_the_new_image_has_there(
    cluster: ThreeNodes, new: list[Member], place: str
) -> None:
    await create(cluster, ostemplate=plain_image(cluster, 1, entry("library/")), start=1)
    path(cluster, "library/shelf").mkdir()
    for name in ("books.db", "shelf/novel"):
        path(cluster, f"library/{name}").write_text("mine")
    os.chown(path(cluster, "library"), 70, 70)
    for number in (2, 3):
        task = await pct(cluster, "update-image", ostemplate=plain_image(cluster, number, *new), prune=1)
        assert (task.status, len(config(cluster).unused)) == ("OK", 1), task.log
        assert {path(cluster, f"{place}/{name}").read_text() for name in ("books.db", "shelf/novel")} == {
            "mine"
        }
        assert path(cluster, place).stat().st_uid == 70


@pytest.mark.parametrize(
    "target", ["/data/library", "/tmp", "/release", "/library", "/config", "/", "/mine/below"]
)
async def test_files_stay_on_the_old_root_volume_if_a_link_leads_to_no_place_for_them(
    cluster: ThreeNodes, target: str
) -> None:
    first = plain_image(cluster, 1, entry("library/"))
    await create(cluster, ostemplate=first, mp0="local:0.03125,mp=/data", start=1)
    for name in ("library/books.db", "config/books.db", "books.db", "mine"):
        path(cluster, name).write_text(name)
    task = await pct(cluster, "update-image", ostemplate=plain_image(cluster, 2, link("library", target)))
    assert "'/library/books.db'" in task.log and "stay behind" in task.log
    assert all(path(cluster, name).read_text() == name for name in ("config/books.db", "books.db", "mine"))
    task = await pct(cluster, "update-image", ostemplate=plain_image(cluster, 3), prune=1)
    assert "is not pruned" in task.log


async def test_an_edit_that_keeps_the_size_and_the_time_is_not_lost(cluster: ThreeNodes) -> None:
    async def update(number: int) -> str:
        image = plain_image(cluster, number, link("etc/mode", "a"))
        return (await pct(cluster, "update-image", ostemplate=image, prune=1)).log

    def edit(name: str, text: str) -> None:
        before = (file := path(cluster, name)).lstat()
        if file.is_symlink():
            file.unlink()
            file.symlink_to(text)
        else:
            file.write_text(text)
        os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns), follow_symlinks=False)

    await create(cluster, ostemplate=plain_image(cluster, 1, link("etc/mode", "a")), start=1)
    edit("etc/app.conf", "changed 1")
    edit("etc/mode", "b")
    await update(2)
    assert path(cluster, "etc/app.conf").read_text() == "changed 1"
    assert path(cluster, "etc/mode").readlink().name == "b"
    edit("etc/app.conf", "changed 2")
    assert "stay on" in (await pct(cluster, "revert-image")).log
    assert "is not pruned" in await update(3)


async def test_pruning_spares_a_root_volume_with_files_that_no_other_has(cluster: ThreeNodes) -> None:
    async def update(number: int) -> str:
        return (await pct(cluster, "update-image", ostemplate=plain_image(cluster, number), prune=1)).log

    await create(cluster, ostemplate=plain_image(cluster, 1), start=1)
    path(cluster, "app").write_text("#!patched")
    assert "'/app'" in await update(2) and path(cluster, "app").read_text() == "#!2"
    assert "is not pruned" in await update(3)
    path(cluster, "config/later").write_text("mine")
    assert "stay on" in (await pct(cluster, "revert-image")).log
    assert "is not pruned" in await update(4) and len(config(cluster).unused) == 3


async def test_a_root_volume_without_a_list_of_its_images_files_goes_by_their_times(
    cluster: ThreeNodes,
) -> None:
    await create(cluster, ostemplate=plain_image(cluster, 1), start=1)
    path(cluster, ".kvorum-files").unlink(missing_ok=True)
    path(cluster, "config/settings.db").write_text("mine")
    await pct(cluster, "update-image", ostemplate=plain_image(cluster, 2))
    assert (release(cluster), path(cluster, "config/settings.db").read_text()) == (2, "mine")
    task = await pct(cluster, "update-image", ostemplate=plain_image(cluster, 3), prune=1)
    assert "is not pruned" in task.log
