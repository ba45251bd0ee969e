"""Runs containers without LXC, for a cluster in one process. Their volumes are really mounted and served.

A test writes into ``root_of(…)`` in place of the container's programs.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

import msgspec
import pytest
from container_files import make_tree
from image_servers import entry, oci_archive, tar_of
from three_nodes import ThreeNodes

from kvorum.guests.container.volumes import ContainerVolumes, Mounted, model
from kvorum.guests.container.volumes.model import Purpose
from kvorum.guests.lifecycle import next_start
from kvorum.guests.lifecycle.container_runner import ContainerRunner
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.container_config import ContainerConfig

needs_mounts = pytest.mark.skipif(
    os.geteuid() != 0 or not Path("/dev/loop-control").exists() or not shutil.which("nbdfuse"),
    reason="mounting needs root, loop devices and the package libnbd-bin",
)


class PlainContainer:
    is_incoming, hang, pid = False, "", 0

    def __init__(self, config: ContainerConfig) -> None:
        self.config, self.vmid, self.status, self.ended = config, config.vmid, "running", asyncio.Event()

    async def stop(self, reason: str) -> None:
        self.ended.set()

    async def pause(self) -> None:
        self.status = "paused"

    async def detach(self) -> None:
        return


class PlainRunner(ContainerRunner):
    async def attach(self):
        found = [vmid for vmid in list(self._volumes.attachments()) if await self._volumes.find(vmid)]
        return [PlainContainer(self._manager.registry.container_config(vmid)) for vmid in found]

    async def prepare(self, config, log_line):
        return await next_start.applied(self._manager.registry, self._manager.storages, config, log_line)

    async def launch(self, config, log_line):
        return PlainContainer(await self._with_image(config, await self._mount(config, log_line), log_line))

    async def boot(self, guest, paused, log_line):
        guest.status = "paused" if paused else "running"

    async def shut_down(self, guest, timeout_s):
        guest.ended.set()
        return True

    async def resume(self, guest):
        guest.status = "running"

    async def until_ended(self, guest):
        await guest.ended.wait()

    async def release(self, guest):
        return await self._volumes.release(guest.vmid)

    def record(self, guest, stopped):
        return msgspec.structs.replace(stopped, status="running", qmpstatus=guest.status)


@pytest.fixture
async def plain_runner(monkeypatch: pytest.MonkeyPatch) -> None:
    for name, method in vars(PlainRunner).items():  # methods ask for the service by its class
        if callable(method):
            monkeypatch.setattr(ContainerRunner, name, method)


@pytest.fixture
async def cluster(plain_runner: None, three_nodes: ThreeNodes):
    """Three nodes whose storages take containers. All volumes are released afterwards."""
    text = three_nodes.store.read("storage.cfg").text
    await three_nodes.store.write("storage.cfg", text.replace("content images", "content rootdir,images"))
    services = {name: three_nodes[name].service(ContainerVolumes) for name in ("n1", "n2", "n3")}
    yield three_nodes
    for volumes in services.values():
        for vmid in list(volumes.attachments()):
            await volumes.release(vmid, force=True)


async def create(
    cluster: ThreeNodes, vmid: int = 200, storage: str = "local", node: str = "n1", **settings: object
) -> None:
    """Create a stopped container with 32 MiB and the file /etc/first."""
    archive = cluster.root / "plain.tar"
    if not archive.exists():
        folder = make_tree(cluster.root / "plain", {"etc/first": "1"})
        subprocess.run(["tar", "-cf", archive, "-C", folder, "."], check=True)
    wanted = {"vmid": vmid, "ostemplate": str(archive), "rootfs": f"{storage}:0.03125", **settings}
    await cluster.run("POST", f"/nodes/{node}/lxc", wanted)


def image(cluster: ThreeNodes, release: int, size_bytes: int = 0) -> str:
    """Returns the path of an OCI image. Its volume /data is a link to /var/data."""
    link = entry("data", type=b"2", linkname="/var/data")
    layer = tar_of(
        entry("release", b"%d" % release), entry("var/data/"), link, entry("app", bytes(size_bytes))
    )
    process = {"Cmd": ["/app"], "Env": [f"RELEASE={release}"], "Volumes": {"/data": {}, "/missing": {}}}
    (archive := cluster.root / f"app_{release}.tar").write_bytes(oci_archive([layer], process))
    return str(archive)


@contextlib.contextmanager
def started_by_0_6() -> Iterator[None]:
    """In the block, a start mounts raw volumes on local storages directly, as that release did."""
    way_for = model.way_for
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(model, "way_for", lambda *given, **more: way_for(*given[:3], Purpose.TASK, **more))
        yield


def mounted(cluster: ThreeNodes, node: str, vmid: int = 200) -> Mapping[str, Mounted]:
    attachment = cluster[node].service(ContainerVolumes).attachment(vmid)
    return attachment.mounted if attachment else {}


def running_config(cluster: ThreeNodes, vmid: int = 200) -> ContainerConfig:
    """Returns the settings with which a container was started."""
    return cluster[cluster.node_of(vmid)].service(GuestManager).running(vmid).config


def root_of(cluster: ThreeNodes, node: str, vmid: int = 200, key: str = "rootfs") -> Path:
    """Returns where a running container's volume is mounted."""
    return mounted(cluster, node, vmid)[key].path


@contextlib.contextmanager
def held_elsewhere(mount: Path) -> Iterator[Path]:
    """Keeps a file system in another mount namespace, as a service with PrivateTmp can. Yields its path."""
    command = ["unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /mnt; echo; exec cat', mount]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline()
        yield Path(f"/proc/{holder.pid}/root/mnt")
