"""Launches applications from a registry, and lets new volumes take over their folders' files."""

from __future__ import annotations

import hashlib
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import AsyncMock

import image_servers
import pytest
from image_servers import entry, oci_archive, tar_of
from plain_containers import PlainContainer, cluster, create, image, needs_mounts, plain_runner, root_of  # noqa: F401
from three_nodes import Task, ThreeNodes

from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.guests.container import inside
from kvorum.guests.container.templates import application, oci, registry
from kvorum.guests.lifecycle.container_runner import ContainerRunner
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.registry import Registry
from kvorum.guests.model.status.crashes import Crash
from kvorum.guests.operations.container import image_change
from kvorum.guests.operations.container import launch as launching

# ruff: noqa: F811

pytestmark = needs_mounts
PATH, CONFIG = "/kvorum/nodes/n1/applications", "/nodes/n1/lxc/200/config"
SMALL = {"vmid": 200, "disk": 0.03125, "storage": "local", "net0": "name=eth0"}


def web(release: int) -> bytes:
    """Its volume /data is a link to a folder with a file."""
    files = entry("var/data/", uid=70, mode=0o700), entry("var/data/seed", b"%d" % release)
    process = {
        "Entrypoint": [f"/start-{release}"], "Cmd": ["serve"], "ExposedPorts": {"80/tcp": {}, "<b>": {}},
        "Volumes": {"/data": {}, "/run/web": {}, "/a,ro=1": {}},
    }  # fmt: skip
    return oci_archive([tar_of(*files, entry("data", type=b"2", linkname="/var/data"))], process)


@pytest.fixture(scope="module")
def address(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    images = {"web:latest": web(1), "web:2": web(2), "web:idle": oci_archive([tar_of(entry("var/"))], {})}
    with image_servers.registry(tmp_path_factory.mktemp("oci"), images) as at:
        yield at


@pytest.fixture(autouse=True)
async def _pulls(cluster: ThreeNodes, address: str, monkeypatch: pytest.MonkeyPatch):
    await cluster.call("PUT", "/storage/local", {"content": "rootdir,images,vztmpl"})
    monkeypatch.setattr(image_change, "WATCH_S", 0)
    with tempfile.NamedTemporaryFile("w") as settings:
        Path(settings.name).chmod(0o644)
        print(f'[[registry]]\nlocation="{address}"\ninsecure=true', file=settings, flush=True)
        monkeypatch.setattr(registry, "SKOPEO", ("skopeo", "--registries-conf", settings.name))
        yield


def config(cluster: ThreeNodes) -> ContainerConfig:
    return ContainerConfig.parse(200, Registry(cluster.store).find_file(200).text)


async def launch(cluster: ThreeNodes, name: str, **more: object) -> Task:
    return await cluster.run("POST", PATH, {"image": name, **SMALL, **more})


async def test_one_request_runs_an_image_and_one_more_updates_it(cluster: ThreeNodes, address: str) -> None:
    name = f"{address}/web"
    assert "volumes" not in await cluster.call("GET", f"{PATH}/image", {"image": name})
    task = await launch(cluster, name, env="KEY=mine", args="dev 'a b'", volume=["0.03125:/data"])
    assert task.status == "OK" and "CT 200 (web) runs" in task.log
    made, data = config(cluster), root_of(cluster, "n1", key="mp0")
    assert (made.entrypoint, made.env["KEY"], made.flag("onboot")) == ("/start-1 dev 'a b'", "mine", True)
    assert [(each.path, each.backup) for each in made.mounts.values()] == [("/", True), ("/var/data", True)]
    assert ((data / "seed").read_text(), data.stat().st_uid) == ("1", 70)
    facts = await cluster.call("GET", f"{PATH}/image", {"image": name})
    assert (facts["volumes"], facts["publish"], facts["args"]) == (["/data"], ["8080:80"], "serve")
    running = await cluster.call("GET", "/kvorum/nodes/n1/lxc/200/image")
    assert (running["reference"], running["ports"]) == (f"{name}:latest", ["80/tcp"])
    assert (await cluster.call("GET", "/nodes/n1/lxc/200/status/current"))["kvorum-application"]
    update = {"ostemplate": f"{name}:2", "pull": 1}
    assert (await cluster.run("POST", "/kvorum/nodes/n1/lxc/200/update-image", update)).status == "OK"
    assert config(cluster).entrypoint == "/start-2 dev 'a b'"
    assert (root_of(cluster, "n1", key="mp0") / "seed").read_text() == "1"


async def test_bad_input_leaves_no_guest_but_a_failed_program_keeps_its_own(
    cluster: ThreeNodes, address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refused(message: str, name: str = f"{address}/web", **more: object) -> None:
        with pytest.raises(KvorumError, match=message):
            await launch(cluster, name, **more)
        assert Registry(cluster.store).find_file(200) is None
        assert not [each for each in cluster["n1"].images() if "vm-200" in each]

    async def fail(*arguments: object) -> None:
        raise GuestError("Failed to exec")

    async def crash(*arguments: object) -> Crash:
        return Crash.of("crashed", 3)

    await refused("check the name and the tag", f"{address}/web:3")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        await refused("check the registry's name", f"127.0.0.1:{closed.getsockname()[1]}/web")
    await refused("more than the whole storage", volume=["999999:/data"])
    await refused("more than the whole storage", disk=999999)
    await refused("give the program to run as its arguments", f"{address}/web:idle")
    await refused("is not the name of an image", f"{address}/Web")
    await refused("only a private network", publish=["8080:80"])
    await refused("is a file, but only folders", volume=[f"{__file__}:/etc/app.yml"])
    await refused("is a file in the image", volume=["/var/data/seed"])
    with monkeypatch.context() as patch:
        patch.setattr(ContainerRunner, "boot", fail)
        await refused("Failed to exec")
        patch.setattr(oci, "node_architecture", lambda: "arm64")
        await refused("is for 'amd64', but this node is arm64")
    monkeypatch.setattr(image_change, "WATCH_S", 600)
    monkeypatch.setattr(ContainerRunner, "until_ended", crash)
    with pytest.raises(KvorumError, match="CT 200 is created, but it ended with the status 3"):
        await launch(cluster, f"{address}/web")
    assert config(cluster).mounts["mp0"].path == "/var/data"


async def test_a_launch_shows_the_address_at_once_and_ends_when_a_declared_port_listens(
    cluster: ThreeNodes, address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    looks = [set(), {81}, {80, 81}]
    monkeypatch.setattr(image_change, "WATCH_S", 600)
    monkeypatch.setattr(launching, "RunningContainer", PlainContainer)
    monkeypatch.setattr(launching, "_address", AsyncMock(return_value="192.0.2.5"))
    monkeypatch.setattr(launching, "listening_ports", lambda pid: looks.pop(0))
    task = await launch(cluster, f"{address}/web")
    assert task.log.count("has the address 192.0.2.5") == 1 and "runs at 192.0.2.5:80" in task.log
    assert not looks


def test_only_ports_that_listen_beyond_the_loopback_count() -> None:
    program = """if True:
        import socket
        hosts = ["0.0.0.0", "::", "127.0.0.1", "::1", "::ffff:127.0.0.1"]
        sockets = [socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) for host in hosts]
        for port, (each, host) in enumerate(zip(sockets, hosts), 80):
            each.bind((host, port))
            each.listen()
        client = socket.create_connection(("127.0.0.1", 80))
        input("\\n")"""
    command = [
        "unshare",
        "--net",
        "sh",
        "-ec",
        'ip link set lo up; exec "$@"',
        "",
        sys.executable,
        "-c",
        program,
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as server:
        assert server.stdout.readline()
        assert launching.listening_ports(server.pid) == {80, 81}
        server.kill()
    assert launching.listening_ports(server.pid) == set()


async def test_a_later_volume_takes_over_its_folder(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def half(source: inside.Tree, target: inside.Tree, *more: object) -> None:
        (target.root.path / "row").write_text("")
        raise GuestError("interrupted")

    await create(cluster, ostemplate=image(cluster, 1), rootfs="local:0.125", start=1)
    (root_of(cluster, "n1") / "var/data/row").write_text("1")
    (root_of(cluster, "n1") / "var/data/large").write_bytes(os.urandom(40 << 20))
    await cluster.run("POST", "/nodes/n1/lxc/200/status/stop")
    with pytest.raises(KvorumError, match="is a file, but only folders"):
        await cluster.call("PUT", CONFIG, {"mp0": f"{__file__},mp=/etc/app.yml"})
    await cluster.call("PUT", CONFIG, {"mp0": "local:0.03125,mp=/var/data"})
    with pytest.raises(KvorumError, match="don't fit on the new volume"):
        await cluster.run("POST", "/nodes/n1/lxc/200/status/start")
    await cluster.run("PUT", "/nodes/n1/lxc/200/resize", {"disk": "mp0", "size": "128M"})
    with monkeypatch.context() as patch, pytest.raises(KvorumError, match="interrupted"):
        patch.setattr(inside, "copy", half)
        await cluster.run("POST", "/nodes/n1/lxc/200/status/start")
    await cluster.run("POST", "/nodes/n1/lxc/200/status/start")
    row = root_of(cluster, "n1", key="mp0") / "row"
    assert row.read_text() == "1"
    row.write_text("2")
    update = {"ostemplate": image(cluster, 2)}
    assert (await cluster.run("POST", "/kvorum/nodes/n1/lxc/200/update-image", update)).status == "OK"
    assert row.read_text() == "2"


async def test_a_restore_brings_no_old_files_into_a_volume_without_backup(cluster: ThreeNodes) -> None:
    await cluster.call("PUT", "/storage/local", {"content": "rootdir,vztmpl,backup"})
    await create(cluster, ostemplate=image(cluster, 1))
    await cluster.run("POST", "/nodes/n1/lxc/200/status/start")
    for name in ("d[a]*/.old", "d[a]*/sub/old", "dax/kept"):
        (file := root_of(cluster, "n1") / name).parent.mkdir(exist_ok=True)
        file.write_text("")
    (root_of(cluster, "n1") / "d[a]*").chmod(0o750)
    await cluster.run("POST", "/nodes/n1/lxc/200/status/stop")
    await cluster.call("PUT", CONFIG, {"mp0": "local:0.03125,mp=/d[a]*,backup=0"})
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": "200", "storage": "local", "mode": "stop"})
    (backup,) = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    await cluster.run("DELETE", "/nodes/n1/lxc/200")
    await cluster.run(
        "POST", "/nodes/n1/lxc", {"vmid": 200, "ostemplate": backup["volid"], "restore": 1, "start": 1}
    )
    volume = root_of(cluster, "n1", key="mp0")
    assert {each.name for each in volume.iterdir()} <= {"lost+found"}
    assert volume.stat().st_mode & 0o777 == 0o750 and (root_of(cluster, "n1") / "dax/kept").exists()


async def test_a_digest_pins_the_image(cluster: ThreeNodes, address: str) -> None:
    command = ["skopeo", "inspect", "--raw", "--tls-verify=false", f"docker://{address}/web:2"]
    digest = hashlib.sha256(subprocess.run(command, check=True, capture_output=True).stdout).hexdigest()
    task = await launch(cluster, f"{address}/web:latest@sha256:{digest}", volume=["0.03125:/data:rw"])
    assert "CT 200 (web) runs" in task.log
    assert (root_of(cluster, "n1", key="mp0") / "seed").read_text() == "2"


def test_volumes_may_be_written_as_for_docker() -> None:
    parse = application.Folder.parse
    assert parse("pg_data:/data") == parse("data:/data:rw") == parse("/data")
    assert parse("/srv/a:/a:rw") == parse("/srv/a:/a") != parse("/srv/a:/a:ro")
    for text in ("20G:/data", "./data:/data", "data:/data:ro"):
        with pytest.raises(ValueError, match="is not a volume"):
            parse(text)


def test_images_with_similar_names_do_not_share_an_archive() -> None:
    names = ("a/b_c:d", "a_b/c:d", "a/b/c:d", "a/b:c_d")
    assert len({application.file_name(application.full_name(name)) for name in names}) == len(names)


async def test_a_failed_update_names_its_image_and_the_way_back(
    cluster: ThreeNodes, address: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def crash(*arguments: object) -> Crash:
        return Crash.of("crashed", 3)

    await launch(cluster, f"{address}/web", onboot=0)
    monkeypatch.setattr(image_change, "WATCH_S", 600)
    monkeypatch.setattr(ContainerRunner, "until_ended", crash)
    path, update = "/kvorum/nodes/n1/lxc/200", {"ostemplate": f"{address}/web:2", "pull": 1}
    with pytest.raises(KvorumError, match="it ended with the status 3"):
        await cluster.run("POST", f"{path}/update-image", update)
    assert (await cluster.call("GET", f"{path}/image"))["reference"] == f"{address}/web:2"
    crashes = cluster["n1"].service(GuestManager).crashes
    assert ["pct revert-image 200" in each.remedy for each in await crashes.problems()] == [True]
