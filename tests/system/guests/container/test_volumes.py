"""Mounts containers' volumes, in a mount namespace of the test's own.

Without the kernel's NBD driver, nbdfuse stands in. tests/soak/containers/test_container_volumes.py has the
driver.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import os
import re
import shutil
import signal
import socket
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import psutil
import pytest
from built import daemon_in
from child_processes import children_with
from generators.declarations import all_methods
from guests_world import Lines
from memory_store import MemoryStore
from permits import ANYTHING
from plain_containers import held_elsewhere
from tenants import Rights
from three_nodes import until

from kvorum.api.declaration import Context, Identity, Work
from kvorum.api.declaration.decode import Decoder
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_errors import GuestError, QmpRefused
from kvorum.core.ids import VolumeId
from kvorum.guests import service as guests_service
from kvorum.guests.container.lxc import staging
from kvorum.guests.container.volumes import (
    ContainerVolumes,
    attachment,
    devices,
    freezing,
    kernel_nbd,
    model,
    service,
)
from kvorum.guests.container.volumes.attachment import Attachment
from kvorum.guests.container.volumes.problems import VolumeProblems
from kvorum.guests.container.volumes.server import PROCESS_NAME
from kvorum.guests.lifecycle import stray_qemus
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.status.statistics import encode_records
from kvorum.guests.operations.container.upkeep import Upkeep
from kvorum.storage import Storages
from kvorum.storage.kind import ignore_reservation

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or not Path("/dev/loop-control").exists() or not shutil.which("nbdfuse"),
    reason="mounting needs root, loop devices and the package libnbd-bin",
)
CT, MIB, DATA = 100, 1 << 20, os.urandom(1 << 20)
METHODS = {f"{method.verb} {method.path}": method for method in all_methods()}
_CLONE_FS, _CLONE_NEWNS = 0x200, 0x20000


def sh(*command: object) -> str:
    return subprocess.run(list(map(str, command)), check=True, capture_output=True, text=True).stdout


class Node:
    """One node with the container ``CT``."""

    def __init__(self, root: Path) -> None:
        self.root, self.store, self.stack = root, MemoryStore("n1"), contextlib.AsyncExitStack()

    async def restart(self) -> None:
        await self.stack.aclose()
        self.services = daemon_in(self.root, self.store).services
        self.volumes, self.storages = self.services.get(ContainerVolumes), self.services.get(Storages)
        await self.stack.enter_async_context(self.volumes.running())

    async def create(self, format: str = "raw", *targets: str) -> ContainerConfig:
        text = "unprivileged: 1\n"
        for key, path in (("rootfs", ""), *((f"mp{n}", f",mp={each}") for n, each in enumerate(targets))):
            volume = await self.volumes.create(CT, "local", 32 * MIB, ignore_reservation, format)
            text += f"{key}: {volume}{path},size=32M\n"
        await self.store.write(f"nodes/n1/lxc/{CT}.conf", text)
        return self.config

    @property
    def config(self) -> ContainerConfig:
        return self.services.get(GuestManager).registry.container_config(CT)

    def file(self, key: str = "rootfs") -> Path:
        volume = VolumeId.parse(self.config.disks[key].file)
        return self.storages.of(volume).file(volume)

    async def ask(self, name: str, **parameters: object) -> Any:
        method, rights = METHODS[name], Rights(set())
        rights.allowed = lambda *arguments: True  # type: ignore[method-assign]
        path = {"node": "n1", **({"storage": "local"} if "{storage}" in name else {"vmid": str(CT)})}
        decoded = Decoder(method.parameters).decode(path, [(k, str(v)) for k, v in parameters.items()])
        answer = await method.handler(
            Context(self.store, self.services, Identity("root@pam"), rights), decoded
        )
        return await answer.run(Lines()) if isinstance(answer, Work) else answer

    async def pct(self, command: str, **parameters: object) -> Any:
        start = "PUT " if command == "resize" else "POST /kvorum"
        return await self.ask(f"{start}/nodes/{{node}}/lxc/{{vmid}}/{command}", **parameters)

    def remains(self) -> list[object]:
        """Returns the mounts, devices, processes, files and open volumes of all containers."""
        lines = Path("/proc/mounts").read_text().splitlines()
        for file in Path("/sys/block").glob("loop*/loop/backing_file"):  # losetup would ask others' files
            with contextlib.suppress(OSError):
                lines.append(file.read_text())
        children = children_with(f"process={PROCESS_NAME}") + children_with("nbdfuse")
        children += children_with("relay_main")
        return [
            *(line for line in lines if f"{self.root}/" in line),
            *children,
            *self.volumes.directory.glob("*"),
            *self.storages.volumes.opened.all(),
        ]


@pytest.fixture
def own_mounts() -> Iterator[None]:
    libc, folder = ctypes.CDLL(None), Path.cwd()
    with Path("/proc/self/ns/mnt").open("rb") as original:
        assert libc.unshare(_CLONE_NEWNS) == 0
        sh("mount", "--make-rslave", "/")
        yield
        assert libc.unshare(_CLONE_FS) == libc.setns(original.fileno(), _CLONE_NEWNS) == 0
    os.chdir(folder)


@pytest.fixture
async def node(own_mounts: None, tmp_path: Path) -> AsyncIterator[Node]:
    await (node := Node(tmp_path)).restart()
    async with contextlib.AsyncExitStack() as stack:
        stack.push_async_callback(lambda: node.stack.aclose())
        yield node
        for vmid in list(node.volumes.attachments()):
            await node.volumes.unmount(vmid)
            await node.volumes.release(vmid, force=True)
        assert node.remains() == []


@pytest.mark.parametrize("format", ["raw", "qcow2"])
async def test_files_written_to_the_tree_are_on_the_running_containers_volumes(
    node: Node, format: str
) -> None:
    config = await node.create(format, "/srv/a/b", "/srv")
    async with node.volumes.tree(config, print) as tree:
        (tree.root / "srv/a/b/file").write_bytes(DATA)
        os.chown(tree.root, 100_000, 100_000)
    assert node.remains() == []
    await node.volumes.attach(config, print)
    await node.restart()
    mounted = await node.volumes.find(CT)
    await node.volumes.finisher.finish(None)
    assert (mounted["mp0"].path / "file").read_bytes() == DATA and (mounted["mp1"].path / "a/b").is_dir()
    assert [(each.shifted, each.served) for each in mounted.values()] == [(True, True), *[(False, True)] * 2]
    for entry in node.volumes.attachments()[CT].record.entries:  # it would wait for itself when it exits
        assert (
            not entry.helper[0]
            or str(mounted[entry.key].path)
            not in sh(
                "findmnt", "--task", entry.helper[0], "--list", "--noheadings", "--output", "TARGET"
            ).split()
        )
    folder = mounted["rootfs"].path.parent.stat()
    assert (folder.st_uid, folder.st_gid, folder.st_mode & 0o777) == (0, 0, 0o700)
    with pytest.raises(KvorumError, match="the running CT 100 has it open"):
        await node.storages.volumes.remove(mounted["mp0"].volume, ANYTHING, insist=True)


async def test_a_new_volume_stays_thin_and_is_listed_as_a_containers(node: Node) -> None:
    await node.create()
    large = await node.volumes.create(101, "local", 64 << 30, ignore_reservation, "raw")
    async with node.volumes.tree(ContainerConfig.parse(101, f"rootfs: {large}\n"), print):
        pass
    file = node.storages.of(large).file(large)
    groups = [line for line in sh("dumpe2fs", file).splitlines() if line.startswith("Group ")]
    assert file.stat().st_blocks * 512 < 16 * MIB and all("ITABLE_ZEROED" in line for line in groups[1:])
    for content, vmids in (("rootdir", [CT]), ("images", [101])):
        listed = await node.ask("GET /nodes/{node}/storage/{storage}/content", content=content)
        assert [(each.content, each.vmid) for each in listed] == [(content, vmid) for vmid in vmids]
    with pytest.raises(GuestError, match=r"size 0.*such as local:8"):
        node.volumes.check_new("local", 0)


async def test_what_a_dead_daemon_has_attached_is_released(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    config, save, left = await node.create("qcow2"), Attachment.save, [0]

    class Died(BaseException):
        """Ends a daemon whose clean-up has been disabled."""

    def dying(self: Attachment, **changes: Any) -> None:
        save(self, **changes)
        left[0] -= 1
        if not left[0]:
            raise Died

    for steps in range(1, 100):
        with monkeypatch.context() as patch, contextlib.suppress(Died):
            left[0] = steps
            patch.setattr(Attachment, "save", dying)
            patch.setattr(node.volumes, "release", lambda vmid, force: asyncio.sleep(0))
            await node.volumes.attach(config, print)
        await node.restart()
        assert [pending.vmid for pending in await node.volumes.finisher.pending()] == [CT]
        await node.volumes.finisher.finish(None)
        assert node.remains() == [], steps
        if left[0]:
            break
    assert steps > 5


async def test_a_volume_has_one_writer(node: Node) -> None:
    config = await node.create()
    twin = ContainerConfig.parse(101, config.document.render())
    for first, second in (
        (node.volumes.mount, node.volumes.attach),
        (node.volumes.attach, node.volumes.mount),
    ):
        await first(config, print)
        for attempt in (first, second):
            with pytest.raises(GuestError, match=r"CT 101: rootfs: .*(in use|lock)"):
                await attempt(twin, print)
        await node.volumes.unmount(CT)
        await node.volumes.release(CT)


async def test_a_link_in_the_tree_gets_no_mount(node: Node, tmp_path: Path) -> None:
    config = await node.create("raw", "/srv/data")
    async with node.volumes.tree(config.edit({}, frozenset({"mp0"})), print) as tree:
        (tree.root / "srv").symlink_to(tmp_path)
    with pytest.raises(GuestError, match=r"CT 100: mp0: .*'srv' in the path '/srv/data' is a link"):
        await node.pct("mount")
    assert not (tmp_path / "data").exists() and not node.config.lock


async def test_a_volume_is_checked_before_it_is_mounted(node: Node) -> None:
    config, lines = await node.create(), list[str]()
    sh("debugfs", "-w", "-R", "ssv state 2", node.file())
    async with node.volumes.tree(config, lines.append):
        assert "rootfs: checking the file system" in lines[0]
    sh("debugfs", "-w", "-R", "clri <2>", node.file())
    sh("debugfs", "-w", "-R", "ssv state 2", node.file())
    with pytest.raises(GuestError, match=r"is damaged.*pct fsck 100 --device rootfs --force 1"):
        await node.volumes.attach(config, print)
    await node.pct("fsck", force=1)
    assert len(await node.pct("df")) == 1
    node.file().write_bytes(bytes(MIB))
    with pytest.raises(GuestError, match=r"CT 100: rootfs: .* has no ext4 file system"):
        await node.pct("df")


async def test_multi_mount_protection_is_removed_on_arrival(node: Node) -> None:
    await node.create()
    sh("tune2fs", "-O", "mmp", node.file())
    await node.pct("df")
    assert "mmp" not in sh("dumpe2fs", "-h", node.file())


async def test_a_mounted_container_is_locked_until_nobody_uses_it(node: Node) -> None:
    await node.create()
    await node.pct("mount")
    await node.restart()
    await node.volumes.finisher.finish(None)
    with (node.volumes.directory / f"{CT}/rootfs/file").open("wb") as file:
        with pytest.raises(KvorumError, match=r"locked \(mounted\).*pct unmount 100"):
            await node.pct("fsck")
        with pytest.raises(GuestError, match="busy"):
            await node.pct("unmount")
        file.write(DATA)
    assert (await node.pct("df"))[0]["used"] >= len(DATA)
    await node.pct("unmount")
    assert not node.config.lock and node.remains() == []


async def test_the_hosts_shutdown_writes_out_what_was_left_mounted(node: Node) -> None:
    await node.create("qcow2")
    await node.pct("mount")
    (node.volumes.directory / f"{CT}/rootfs/file").write_bytes(DATA)
    shutdown = Mock(around_guests=contextlib.nullcontext)
    async with guests_service._around_guests(shutdown.around_guests, node.volumes, Lines()):
        pass
    assert node.remains() == []
    async with node.volumes.tree(node.config, print) as tree:
        assert (tree.root / "file").read_bytes() == DATA


async def test_a_container_whose_configuration_has_gone_can_be_unmounted(node: Node) -> None:
    await node.create()
    await node.pct("mount")
    await node.services.get(GuestManager).registry.remove(CT, "root@pam")
    await node.pct("unmount")
    assert node.remains() == []


async def test_a_release_ends_all_writing(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(attachment, "LET_GO_S", 0.3)
    config = await node.create()
    root = (await node.volumes.attach(config, print))["rootfs"].path
    with (root / "file").open("wb", buffering=0) as file:
        file.write(DATA)
        await node.volumes.release(CT)
        with pytest.raises(OSError, match=r"Input/output error|Read-only"):
            file.write(b"more")
    async with node.volumes.tree(config, print) as tree:
        assert (tree.root / "file").read_bytes() == DATA


@pytest.mark.parametrize("way", ["raw", "qcow2", "direct"])
@pytest.mark.parametrize("force", [False, True])
async def test_a_release_writes_out_a_file_system_that_another_namespace_holds(
    node: Node, monkeypatch: pytest.MonkeyPatch, way: str, force: bool
) -> None:
    monkeypatch.setattr(attachment, "LET_GO_S", 0.3)
    if way == "direct":
        monkeypatch.setattr(model, "way_for", lambda *_, **__: model.Way.LOOP)
    root = (await node.volumes.attach(await node.create(way.replace("direct", "raw")), print))["rootfs"].path
    with held_elsewhere(root) as held:
        (root / "file").write_text("the last write")
        loss = await node.volumes.release(CT, force=force)
        sh("qemu-img", "convert", "-U", "-O", "raw", node.file(), node.root / "copy")
        assert sh("debugfs", "-R", "cat /file", node.root / "copy") == "the last write"
        assert loss == ""
        with pytest.raises(OSError, match=r"Input/output error|Read-only"):
            (held / "late").write_text("it would be lost")
    sh("e2fsck", "-fn", node.root / "copy")


async def test_a_file_system_that_has_failed_does_not_pass_as_flushed(node: Node) -> None:
    root = (await node.volumes.attach(await node.create(), print))["rootfs"].path
    (root / "file").write_bytes(DATA)
    device = node.volumes.attachments()[CT].entries["rootfs"].device
    Path("/sys/fs/ext4", Path(device).name, "trigger_fs_error").write_text("test")
    await until(lambda: devices.error_count(device))
    subprocess.run(["sync", "--file-system", root], check=False)  # an error may be reported only once
    assert await node.volumes.release(CT) == "the file system of rootfs has had an error"


async def test_a_failure_to_flush_a_busy_file_system_is_a_loss(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(attachment, "LET_GO_S", 0.3)
    monkeypatch.setattr(attachment.mounts, "shut_down", Mock(side_effect=[OSError("I/O error"), None]))
    with ((await node.volumes.attach(await node.create(), print))["rootfs"].path / "file").open("wb"):
        assert await node.volumes.release(CT) == "rootfs can't be flushed (I/O error)"


async def test_a_namespace_that_is_made_during_a_start_does_not_keep_the_volume(node: Node) -> None:
    config = (await node.create()).edit({"unprivileged": "0"})
    mounted = await node.volumes.attach(config, print)
    async with staging.staged(node.root / "stage", config, mounted):
        command = ["unshare", "--mount", "sh", "-c", "echo; exec cat"]
        service = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        service.stdout.readline()
    with service:
        assert f"{node.root}/stage" not in Path(f"/proc/{service.pid}/mounts").read_text()


@pytest.mark.parametrize("format", ["raw", "qcow2"])
async def test_a_stopped_containers_volume_grows_and_gives_space_back(node: Node, format: str) -> None:
    config = await node.create(format)
    async with node.volumes.tree(config, print) as tree:
        (tree.root / "kept").write_bytes(DATA)
        (tree.root / "gone").write_bytes(DATA * 8)
        sh("sync", tree.root / "gone")
        (tree.root / "gone").unlink()
    before = node.file().stat().st_blocks * 512
    await node.pct("fstrim")
    assert node.file().stat().st_blocks * 512 <= before - 7 * MIB
    await node.pct("resize", disk="rootfs", size="+32M")
    assert node.config.boot_disk_bytes == 64 * MIB and (await node.pct("df"))[0]["size"] > 48 * MIB
    async with node.volumes.tree(config, print) as tree:
        assert (tree.root / "kept").read_bytes() == DATA
    with pytest.raises(GuestError, match="shrinking"):
        await node.pct("resize", disk="rootfs", size="48M")
    with pytest.raises(ParameterError, match="'mp3' is not a volume of CT 100; it has rootfs"):
        await node.pct("resize", disk="mp3", size="+1G")


async def test_a_full_volume_and_a_dead_server_are_problems(node: Node) -> None:
    root = (await node.volumes.attach(await node.create("qcow2"), print))["rootfs"].path
    check = VolumeProblems(node.volumes, lambda vmid: "")
    assert await check.find() == []
    with (root / "file").open("wb") as file, pytest.raises(OSError, match="No space"):
        os.posix_fallocate(file.fileno(), 0, 32 * MIB)
    assert [problem.code for problem in await check.find()] == ["container-volume-full"]
    psutil.Process(node.volumes.attachments()[CT].record.server[0]).kill()
    assert "CT 100 has lost its volumes" in await node.volumes.until_lost(CT)
    assert [problem.code for problem in await check.find()] == ["container-volumes-lost"]


@contextlib.asynccontextmanager
async def writing_to_a_full_storage(
    node: Node, format: str, *, other_storage: bool = False
) -> AsyncIterator[tuple[Path, Path, asyncio.Task[str]]]:
    """Yields the file that fills the storage, a container's file, and the program that waits."""
    (images := node.storages.get("local").images).mkdir(parents=True)
    sh("mkfs.ext4", "-q", "-m0", node.root / "disk", "24M")
    sh("mount", "-o", "loop", node.root / "disk", images)
    try:
        config = await node.create(format)
        if other_storage:
            folders = {"local": images.parent, "other": node.root / "other"}
            sections = (f"dir: {id}\n\tpath {path}\n\tcontent rootdir\n" for id, path in folders.items())
            await node.store.write("storage.cfg", "\n".join(sections))
            volume = await node.volumes.create(CT, "other", 32 * MIB, ignore_reservation, "qcow2")
            text = f"{config.document.render()}mp0: {volume},mp=/srv\n"
            await node.store.write(f"nodes/n1/lxc/{CT}.conf", text)
        root = (await node.volumes.attach(node.config, print))["rootfs"].path
        node.volumes.wait_when_full(CT)
        (node.root / "data").write_bytes(DATA * 4)
        write = ("dd", f"if={node.root}/data", "bs=1M", "conv=fsync")
        await asyncio.to_thread(sh, *write, f"of={root}/before")
        with pytest.raises(subprocess.CalledProcessError):
            sh("dd", "if=/dev/zero", f"of={images}/filler", "bs=64k", "conv=fsync")
        writer = asyncio.create_task(asyncio.to_thread(sh, *write, f"of={root}/file"))
        await until(lambda: node.volumes.attachments()[CT].waiting)
        yield images / "filler", root / "file", writer
    finally:
        await node.volumes.release(CT, force=True)
        sh("umount", "--lazy", images)


@pytest.mark.parametrize("format", ["raw", "qcow2"])
async def test_a_write_waits_for_room_on_its_storage_and_is_not_lost(node: Node, format: str) -> None:
    async with writing_to_a_full_storage(node, format) as (filler, file, writer):
        await node.restart()
        await node.volumes.find(CT)
        assert [each.code for each in await VolumeProblems(node.volumes, lambda vmid: "").find()] == [
            "container-storage-full"
        ]
        async with freezing.frozen(node.volumes.attachments()[CT], Lines(), ["rootfs"]):  # a backup goes on
            assert not writer.done()
        filler.unlink()
        await writer
        assert (
            await VolumeProblems(node.volumes, lambda vmid: "").find() == []
            and await node.volumes.release(CT) == ""
        )
        await node.volumes.attach(node.config, print)
        assert file.read_bytes() == DATA * 4


async def test_a_stop_ends_the_wait_for_room_and_keeps_what_was_flushed(node: Node) -> None:
    async with writing_to_a_full_storage(node, "qcow2") as (filler, file, writer):
        node.volumes.give_up_waiting(CT)
        with pytest.raises(subprocess.CalledProcessError):
            await writer
        assert "rootfs" in await node.volumes.release(CT, force=True)
        filler.unlink()
        await node.volumes.attach(node.config, print)
        assert file.with_name("before").read_bytes() == DATA * 4
        assert await VolumeProblems(node.volumes, lambda vmid: "").find() == []


async def test_a_shutdown_without_room_keeps_the_writes_to_other_storages(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "PATIENCE_S", 1.0)
    async with writing_to_a_full_storage(node, "raw", other_storage=True) as (_, file, writer):
        (other := file.parent.with_name("mp0") / "file").write_bytes(DATA)
        assert "no space left at rootfs" in await node.volumes.release(CT)
        await asyncio.gather(writer, return_exceptions=True)
        async with node.volumes.connected(node.config, ["mp0"]) as attached:
            await attached.mount(node.config, print)
            assert other.read_bytes() == DATA


async def test_a_new_relay_waits_until_qemu_has_no_request_of_the_old_one(node: Node) -> None:
    """A client stands in for a connection that QEMU still works on. No node here has the NBD driver."""
    await node.volumes.attach(await node.create("raw"), print)
    await node.volumes._stop_keeper(CT)
    attached = node.volumes.attachments()[CT]
    async with attached.server.entrance() as address:
        old, _, _ = await asyncio.to_thread(kernel_nbd._open_export, address, "rootfs")
    with old:
        await attached.relay.end(5.0)
        await attached.mend_connections()
        assert old.recv(1, socket.MSG_DONTWAIT) == b""


async def test_a_qemu_that_is_killed_after_its_relay_is_not_replaced_for_qcow2(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    await node.volumes.attach(await node.create("qcow2"), print)
    attached, asked = node.volumes.attachments()[CT], list[int | None]()
    monkeypatch.setattr(model, "can_reconnect", lambda _, status: asked.append(status) or status == 0)
    async with attached.lock:
        await attached.relay.end(5.0)
        await until(lambda: asked)
        attached.server.process.signal(signal.SIGKILL)
        await attached.server.process.ended.wait()
    assert (await node.volumes.until_lost(CT)).endswith("a process that served them has ended")


async def test_a_container_never_waits_for_a_dead_relay(node: Node) -> None:
    await node.volumes.attach(await node.create("raw"), print)
    psutil.Process(node.volumes.attachments()[CT].record.relay[0]).kill()
    assert "CT 100 has lost its volumes" in await node.volumes.until_lost(CT)  # nbdfuse can't reconnect


async def test_no_other_node_mounts_a_container_whose_configuration_was_moved_to_it(node: Node) -> None:
    await node.create()
    await node.pct("mount")
    await node.services.get(GuestManager).registry.remove(CT, "root@pam")
    await node.store.write(f"nodes/n2/lxc/{CT}.conf", "")
    records = node.services.get(GuestManager)._records
    published = {stray_qemus.KEY: {"n1": encode_records(records.strays())}}
    other = Mock(
        node="n2", membership=Mock(online=("n1", "n2")), published=lambda key: published.get(key, {})
    )
    assert re.search(
        r"CT 100 is mounted on node 'n1'.*'pct unmount 100'", stray_qemus.StrayQemus(other).refusal(CT)
    )
    await node.pct("unmount")
    assert records.strays() == []


async def test_a_trim_frees_a_file_that_a_running_container_has_just_deleted(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    gone = (await node.volumes.attach(await node.create(), print))["rootfs"].path / "gone"
    monkeypatch.setattr(Upkeep, "_running", lambda self: node.volumes.attachment(CT))
    gone.write_bytes(DATA * 8)
    sh("sync", "--file-system", gone)
    before = node.file().stat().st_blocks * 512
    gone.unlink()
    await node.pct("fstrim")
    assert node.file().stat().st_blocks * 512 <= before - 7 * MIB


async def test_a_folder_that_qemu_may_not_enter_is_named(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    config = await node.create("qcow2")
    refusal = QmpRefused(f"Could not open '{node.file()}': Permission denied", "GenericError")

    async def refuse(*_: object) -> None:
        monkeypatch.setattr(node.volumes._node.resources, "identity", lambda vmid: Mock(uid=54321))
        raise refusal

    monkeypatch.setattr(attachment.Server, "add", refuse)
    node.file().parent.chmod(0o700)
    with pytest.raises(GuestError, match=r"CT 100: rootfs: .*uid 54321 may not enter .*; run: chmod"):
        await node.volumes.attach(config, print)
