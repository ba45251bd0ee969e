"""Takes single files from each kind of source. In place of libguestfs, each disk of a VM is one file."""

from __future__ import annotations

import base64
import contextlib
import io
import os
import secrets
import shutil
import zipfile
from pathlib import Path
from types import SimpleNamespace

import pytest
from backup_server import backup_server
from plain_containers import cluster, create, needs_mounts, plain_runner, root_of  # noqa: F401
from sample_archives import write_archive
from three_nodes import ThreeNodes, until

from kvorum.api.declaration import Identity, Streamed
from kvorum.core import programs
from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.core.recovery import DaemonLog
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.replication.copies.last_state import LastStates
from kvorum.server.peers import form_fields
from kvorum.workflows.file_restore import extraction, readers
from kvorum.workflows.file_restore.reader.mounted import MountedTree
from kvorum.workflows.file_restore.reader.protocol import OpenContainer
from kvorum.workflows.file_restore.reader.server import Server

pytestmark = needs_mounts
LIST = "/kvorum/nodes/{}/file-restore/list"


@pytest.fixture
def nodes(cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch) -> ThreeNodes:  # noqa: F811
    @contextlib.asynccontextmanager
    async def of_disks(self, socket, keys, others=()):
        async with readers.new_folder(self.scratch) as folder:
            for key in keys:
                disk = f"nbd+unix:///drive-{key}?socket={socket}"
                assert not (await programs.run(["qemu-img", "convert", disk, folder / key], None)).errors
            server = Server(lambda request: MountedTree(bytes(folder)))
            server.answer(OpenContainer([]))

            async def ask(request):
                return server.answer(request)

            yield SimpleNamespace(ask=ask)

    monkeypatch.setattr(readers.Readers, "of_disks", of_disks)
    monkeypatch.setattr(readers, "RECIPE", cluster.root)
    return cluster


async def extracted(nodes: ThreeNodes, source: str, path: str) -> Path:
    """Extracts on n3, which holds none of the sources."""
    folder = nodes.root / f"out-{secrets.token_hex(4)}"
    await nodes.run(
        "POST", "/kvorum/nodes/n3/extract-files", {"archive": source, "path": path, "folder": folder}
    )
    return folder / "files" / path[1:]


async def download(
    nodes: ThreeNodes, node: str, path: str, user: str = "root@pam", **source: object
) -> Streamed:
    daemon = nodes[node].daemon
    await (match := daemon.router.match("GET", f"/kvorum/nodes/{node}/file-restore/download")).load()
    fields = form_fields({**source, "filepath": base64.b64encode(path.encode()).decode()})
    return await daemon.caller.call(match, Identity(user), fields)


async def content(file: Streamed) -> bytes:
    with contextlib.closing(file):
        return b"".join([piece async for piece in file.pieces])


async def ids(nodes: ThreeNodes, vmid: int, kind: str) -> list[str]:
    entries = (await nodes.call("GET", f"/kvorum/guests/{vmid}/timeline"))["entries"]
    return [each["id"] for each in entries if each["kind"] == kind]


def archive(nodes: ThreeNodes, day: int, compress: str = "zst") -> str:
    name = f"vzdump-qemu-100-2026_01_0{day}-00_00_00.vma.{compress}"
    disks = {"drive-scsi0": bytes([day]) * (3 << 20)}
    write_archive(nodes.root / "shared/dump" / name, "memory: 32\n", disks, compress=compress)
    return f"shared:backup/{name}"


async def test_a_download_from_each_source_notices_each_lost_right(nodes: ThreeNodes) -> None:
    await nodes.create(100, scsi0="local:0.004,format=qcow2")
    await nodes.run("POST", f"{nodes.vm(100)}/snapshot", {"snapname": "one"})
    await nodes.replicate(100, "n2")
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", "compress": "zstd"})
    (backup,) = await nodes.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    (point,) = await ids(nodes, 100, "restore-point")
    await nodes.call("POST", "/access/users", {"userid": "ann@pve"})
    grants = [
        {"path": path, "roles": role, "users": "ann@pve"}
        for path, role in (("/vms/100", "PVEVMUser"), ("/storage/local", "PVEDatastoreUser"))
    ]
    for grant in grants:
        await nodes.call("PUT", "/access/acl", grant)
    for node, source in (
        ("n1", {"volume": backup["volid"]}),
        ("n1", {"vmid": 100, "snapshot": "one"}),
        ("n2", {"vmid": 100, "copy": point}),
    ):
        with contextlib.closing(await download(nodes, node, "/scsi0", "ann@pve", **source)) as file:
            for grant in grants:
                await nodes.call("PUT", "/access/acl", grant | {"delete": 1})
                with pytest.raises(PermissionDenied, match=grant["path"]):
                    await file.check_rights()
                await nodes.call("PUT", "/access/acl", grant)
                await file.check_rights()


async def test_a_vms_snapshot_and_restore_point_are_read_and_held(nodes: ThreeNodes) -> None:
    await nodes.create(100, scsi0="local:0.004,format=qcow2", start=1)
    await nodes.write(100, 1)
    await nodes.run("POST", f"{nodes.vm(100)}/snapshot", {"snapname": "one"})
    await nodes.write(100, 2)
    await nodes.replicate(100, "n2")
    await nodes.write(100, 3)
    (point,) = await ids(nodes, 100, "restore-point")
    for id, byte in {"one": 1, point: 2}.items():
        assert (await extracted(nodes, f"100:{id}", "/scsi0")).read_bytes()[64 << 10] == byte
    assert (await nodes.call("GET", "/kvorum/file-restore/list", {"archive": f"100:{point}"}))[0]["leaf"]

    await nodes.call("POST", "/access/users", {"userid": "ann@pve"})
    asked = {"n1": {"snapshot": "one"}, "n2": {"copy": point}}
    for path, role in {"/vms/100": "PVEVMUser", "/storage/local": "PVEDatastoreUser", "": ""}.items():
        for node, source in asked.items():
            with pytest.raises(PermissionDenied, match=path) if path else contextlib.nullcontext():
                await nodes.call(
                    "GET", LIST.format(node), {"vmid": 100, "filepath": "/", **source}, user="ann@pve"
                )
        if path:
            await nodes.call("PUT", "/access/acl", {"path": path, "users": "ann@pve", "roles": role})

    await nodes.call("PUT", "/cluster/replication/100-0", {"points": 1})
    await nodes.run_replication(100)
    deletions = {"n2": ("/kvorum/copies/100", {"copy": point}), "n1": (f"{nodes.vm(100)}/snapshot/one", {})}
    for node, deletion in deletions.items():
        file = await download(nodes, node, "/scsi0", vmid=100, **asked[node])
        with pytest.raises(KvorumError, match="being read"):
            await nodes.run("DELETE", *deletion)
        assert len(await content(file)) == file.size
        await nodes.run("DELETE", *deletion)
        await until(lambda node=node: not list(nodes[node].paths.run.glob("files/*")))


async def test_a_failover_ends_a_download_and_leaves_a_last_state_to_read(nodes: ThreeNodes) -> None:
    await nodes.create(100, scsi0="local:0.004,format=qcow2", start=1)
    await nodes.replicate(100, "n2")
    await nodes.write(100, 7)
    (point,) = await ids(nodes, 100, "restore-point")
    file = await download(nodes, "n2", "/scsi0", vmid=100, copy=point)
    await nodes["n1"].kill()
    await nodes.run("POST", "/kvorum/copies/100/recover", {"copy": point, "source-is-off": 1, "start": 0})
    with pytest.raises(KvorumError, match="another operation needs the disks"):
        await content(file)
    await nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await nodes["n1"].boot()
    await nodes["n1"].service(LastStates).secure(100)
    (last,) = await ids(nodes, 100, "last-state")
    file = await download(nodes, "n1", "/scsi0", vmid=100, copy=last)  # reads the old disk itself
    await nodes.call("PUT", "/cluster/replication/100-0", {"disable": 0})
    await nodes.run_replication(100)
    with pytest.raises(KvorumError, match="another operation needs the disks"):
        await content(file)
    assert (await extracted(nodes, f"100:{last}", "/scsi0")).read_bytes()[64 << 10] == 7
    with (
        contextlib.closing(await download(nodes, "n1", "/scsi0", vmid=100, copy=last)),
        pytest.raises(KvorumError, match="being read"),
    ):
        await nodes["n1"].service(LastStates).remove(100, DaemonLog(), insist=True)


async def test_no_node_removes_a_backup_that_is_being_read(nodes: ThreeNodes) -> None:
    old, _ = archive(nodes, 1), archive(nodes, 2)
    storage, asked = "/nodes/n2/storage/shared", {"volume": old, "filepath": "/"}
    (row,) = await nodes.call("GET", "/nodes/n1/storage/shared/file-restore/list", asked)
    assert (base64.b64decode(row["filepath"]), row["type"], row["size"]) == (b"/scsi0", "f", 3 << 20)
    with pytest.raises(PermissionDenied):
        await nodes.call("GET", LIST.format("n1"), asked, user="ann@pve")
    pruning = await nodes.run("DELETE", f"{storage}/prunebackups", {"prune-backups": "keep-last=1"})
    assert "being read" in pruning.log
    file = await download(nodes, "n1", "/scsi0", volume=old)
    with pytest.raises(KvorumError, match="node 'n1' is reading files from it"):
        await nodes.run("DELETE", f"{storage}/content/{old}")
    assert await content(file) == b"\1" * (3 << 20)
    await nodes.run("DELETE", f"{storage}/content/{old}")
    with pytest.raises(KvorumError, match="No such file"):
        await nodes.call("GET", LIST.format("n1"), asked)


async def test_a_failed_extraction_leaves_nothing(nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch) -> None:
    async def refused(source: str, path: str, words: str) -> None:
        with pytest.raises(KvorumError, match=words):
            await extracted(nodes, source, path)
        assert not list(nodes.root.glob("out-*"))

    await refused("100", "/a", "no backup of VM 100 was found; check the VMID")
    await refused(archive(nodes, 1, "gz"), "/a", "only be read as a whole")
    await refused(volume := archive(nodes, 2), "/a", "'/a' does not exist")
    free, usage = iter([1 << 40, 1 << 40, 0]), shutil.disk_usage("/")
    filling = SimpleNamespace(disk_usage=lambda path: usage._replace(free=next(free)))
    monkeypatch.setattr(extraction, "shutil", filling)
    await refused(volume, "/scsi0", "don't fit")
    monkeypatch.setattr(readers, "RECIPE", nodes.root / "none")
    await refused(archive(nodes, 3), "/a", "apt install --no-install-recommends libguestfs0t64")


async def test_a_containers_files_come_from_its_snapshot_replica_and_archive(nodes: ThreeNodes) -> None:
    await create(nodes, rootfs="local:0.03125,format=qcow2", start=1)
    odd = os.fsdecode(b"gr\xfcn")
    (etc := root_of(nodes, "n1") / "etc").joinpath(odd).write_text("odd")
    (etc / "node").symlink_to(nodes.root)
    os.chown(etc / odd, 33, 33)
    await nodes.run("POST", "/nodes/n1/lxc/200/snapshot", {"snapname": "one"})
    await nodes.replicate(200, "n2")
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 200, "storage": "local", "compress": "zstd"})
    (etc / odd).unlink()
    for source in ("200:one", f"200:{(await ids(nodes, 200, 'restore-point'))[0]}", "200"):
        copy = await extracted(nodes, source, "/") / "etc" / odd
        assert (copy.read_text(), copy.stat().st_uid) == ("odd", 33)
        with pytest.raises(KvorumError, match="does not exist"):
            await extracted(nodes, source, "/etc/node/plain.tar")
    data = await content(await download(nodes, "n1", "/etc", vmid=200, snapshot="one"))
    assert zipfile.ZipFile(io.BytesIO(data)).read("etc/grün") == b"odd"
    assert await content(await download(nodes, "n1", "/etc", vmid=200, snapshot="one", tar=1))


async def test_no_reader_keeps_the_disks_of_a_guest_that_moves(nodes: ThreeNodes) -> None:
    await nodes.create(100, scsi0="local:0.004,format=qcow2")
    await nodes.run("POST", f"{nodes.vm(100)}/snapshot", {"snapname": "one"})
    async with nodes["n1"].service(GuestManager).gate.hold(Operation(Kind.MOVE_DISK, 100, Origin.USER)):
        with pytest.raises(KvorumError, match=r"busy \(move disk\)"):
            await download(nodes, "n1", "/scsi0", vmid=100, snapshot="one")


async def test_a_migration_to_a_replica_ends_its_reading(nodes: ThreeNodes) -> None:
    await nodes.create(100, scsi0="local:0.004,format=qcow2")
    await nodes.replicate(100, "n2")
    (point,) = await ids(nodes, 100, "restore-point")
    file = await download(nodes, "n2", "/scsi0", vmid=100, copy=point)
    await nodes.run("POST", f"{nodes.vm(100)}/migrate", {"target": "n2"})
    await nodes.run_replication(100)
    with pytest.raises(KvorumError, match="another operation needs the disks"):
        await content(file)


@pytest.mark.parametrize("reader", ["n1", "n2"])
async def test_a_job_prunes_no_open_backup_and_no_open_twin(nodes: ThreeNodes, reader: str) -> None:
    async def back_up() -> list[str]:
        job = {"vmid": 100, "storage": "local", "prune-backups": "keep-last=1"}
        task = await nodes.run("POST", "/nodes/n1/vzdump", job | second)
        assert task.status == "OK", task.log
        rows = await nodes.call("GET", f"/nodes/{reader}/storage/local/content", {"content": "backup"})
        return sorted(row["volid"] for row in rows)

    second = {"second-node": "n2"} if reader == "n2" else {}
    await nodes.create(100, scsi0="local:0.004")
    (opened,) = await back_up()
    await nodes.call("GET", LIST.format(reader), {"volume": opened, "filepath": "/"})
    _, middle = await back_up()
    kept, newest = await back_up()
    assert kept == opened and newest != middle


async def test_a_vms_file_comes_from_the_backup_server(nodes: ThreeNodes, tmp_path: Path) -> None:
    with backup_server(tmp_path / "server") as server:
        await nodes.call("POST", "/storage", server.settings())
        await nodes.create(100, scsi0="local:0.02", start=1)
        await nodes.write(100, 7)
        await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "pbs"})
        copy = await extracted(nodes, "100", "/scsi0")
    assert copy.read_bytes()[64 << 10] == 7
    assert copy.stat().st_blocks * 512 < copy.stat().st_size // 2
