"""Tests the API of volumes: uploads, downloads, copies, and protection against path traversal."""

from __future__ import annotations

import asyncio
import hashlib
import io
import lzma
import re
import subprocess
import tarfile
import threading
from pathlib import Path
from unittest.mock import Mock

import pytest
from patient_loop import fast_forward
from skips import needs_qemu
from storage_world import ROOT, File, World

from kvorum.api.declaration import Identity
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.core.ids import VolumeId
from kvorum.storage import StorageError, Storages, prune
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.model import Volume


@pytest.fixture
def world(tmp_path: Path) -> World:
    return World(tmp_path)


UPLOAD = "/nodes/n1/storage/local/upload"


async def test_an_upload_is_a_task_that_ends_with_the_file_in_its_place(world: World) -> None:
    params = {"content": "iso", "filename": "debian.iso", "checksum-algorithm": "sha512"}
    params["checksum"] = hashlib.sha512(b"data").hexdigest()
    await world.call("POST", UPLOAD, params, upload=File(b"data"))
    assert world.tasks.work is not None and world.tasks.work.type == "imgcopy"
    assert not (world.storage_dir / "template/iso/debian.iso").exists()
    await world.run_task()
    assert (world.storage_dir / "template/iso/debian.iso").read_bytes() == b"data"


async def upload(world: World, data: bytes, who: Identity = ROOT, **more: str) -> list[str]:
    await world.call("POST", UPLOAD, {"content": "iso", "filename": "x.iso", **more}, who, File(data))
    return await world.run_task()


async def test_an_upload_replaces_a_file_only_when_it_is_good_and_readers_keep_the_old_one(
    world: World,
) -> None:
    file = world.storage_dir / "template/iso/x.iso"
    await upload(world, b"old")
    with pytest.raises(KvorumError, match="checksum mismatch"):
        await upload(world, b"bad", **{"checksum": "0" * 32, "checksum-algorithm": "md5"})
    with file.open("rb") as reader:
        assert "replaced 'local:iso/x.iso'" in (await upload(world, b"new"))[1]
        assert (reader.read(), file.read_bytes()) == (b"old", b"new")
    assert list(file.parent.iterdir()) == [file]


async def test_without_the_right_to_remove_a_file_only_the_same_content_can_be_uploaded_again(
    world: World,
) -> None:
    file, packer, data = world.storage_dir / "template/iso/x.iso", Identity("packer@pve"), bytes(3 << 20)
    await upload(world, data, packer)
    inode = file.stat().st_ino
    assert "same content" in (await upload(world, data, packer))[1]
    for other in (data[:-1] + b"x", data + b"x", b""):
        with pytest.raises(PermissionDenied, match=r"Datastore\.Allocate\): .* another content"):
            await upload(world, other, packer)
    assert (file.stat().st_ino, file.read_bytes(), list(file.parent.iterdir())) == (inode, data, [file])


@pytest.mark.parametrize("name", ["x.qcow2", "x.ova/disk.vmdk"])
async def test_an_import_fails_if_an_upload_replaces_the_file_that_it_has_checked(
    world: World, name: str
) -> None:
    async def put(data: bytes) -> None:
        archive, entry = io.BytesIO(), tarfile.TarInfo("disk.vmdk")
        entry.size = len(data)
        with tarfile.open(fileobj=archive, mode="w") as tar:
            tar.addfile(entry, io.BytesIO(data))
        await upload(world, archive.getvalue(), content="import", filename=name.partition("/")[0])

    storages, volume = world.services.get(Storages), VolumeId("local", f"import/{name}")
    await put(b"checked")
    async with storages.import_source(volume):
        await put(b"checked")
    with pytest.raises(KvorumError, match="was replaced or removed during its import"):
        async with storages.import_source(volume):
            await put(b"another")
            await put(b"checked")


async def test_a_download_accepts_an_existing_file_only_by_its_checksum(world: World) -> None:
    await upload(world, b"data")
    params = {
        "content": "iso",
        "filename": "x.iso",
        "url": "http://127.0.0.1:0/",
        "checksum-algorithm": "sha1",
    }
    path = "/nodes/n1/storage/local/download-url"
    await world.call("POST", path, {**params, "checksum": hashlib.sha1(b"data").hexdigest().upper()})
    assert "nothing is downloaded" in (await world.run_task())[0]
    await world.call("POST", path, {**params, "checksum": hashlib.sha1(b"other").hexdigest()})
    with pytest.raises(KvorumError, match="already exists with another checksum"):
        await world.run_task()


async def test_a_wrong_checksum_fails_the_task(world: World) -> None:
    params = {"content": "iso", "filename": "x.iso", "checksum-algorithm": "md5", "checksum": "0" * 32}
    await world.call("POST", UPLOAD, params, upload=File(b"data"))
    with pytest.raises(KvorumError, match="checksum mismatch"):
        await world.run_task()
    assert list((world.storage_dir / "template/iso").iterdir()) == []


@pytest.mark.parametrize(
    ("params", "parameter"),
    [
        ({"content": "images", "filename": "x.iso"}, "content"),
        ({"content": "iso", "filename": "x.exe"}, "filename"),
        ({"content": "iso", "filename": "x.iso", "checksum": "00"}, "checksum-algorithm"),
        ({"content": "iso", "filename": "x.iso", "checksum-algorithm": "md5"}, "checksum"),
        ({"content": "iso", "filename": "x.iso", "tmpfilename": "/etc/shadow"}, "tmpfilename"),
    ],
)
async def test_a_wrong_upload_is_named(world: World, params: dict[str, str], parameter: str) -> None:
    with pytest.raises(ParameterError) as caught:
        await world.call("POST", UPLOAD, params, upload=File(b"data"))
    assert parameter in caught.value.errors


ESCAPING_NAMES = [
    "local:../../etc/passwd", "local:iso/../../../etc/passwd", "local:iso/..", "local:100/../../etc/passwd",
    "local:iso%2F..%2F..%2Fetc%2Fpasswd", "..%2F..%2Fetc%2Fpasswd", "local:/etc/passwd",
    "local:iso//etc/passwd",
    "local:iso/.%2e/x", "local:iso/x%00.iso",
]  # fmt: skip


@pytest.mark.parametrize("verb", ["GET", "PUT", "DELETE", "POST"])
@pytest.mark.parametrize("volume", ESCAPING_NAMES)
async def test_no_volume_name_leads_out_of_its_storage(world: World, verb: str, volume: str) -> None:
    params = {"PUT": {"notes": "n"}, "POST": {"target": "local:100/vm-100-disk-0.raw"}}.get(verb, {})
    with pytest.raises(KvorumError) as caught:
        await world.call(verb, f"/nodes/n1/storage/local/content/{volume}", params)
        await world.run_task()
    assert "passwd" in str(caught.value) or "volume" in str(caught.value) or caught.value.code in (400, 501)


@pytest.mark.parametrize("target", ["local:../x.raw", "local:100/../../x.raw", "/etc/x.raw", "local:x.raw"])
@needs_qemu
async def test_no_copy_leads_out_of_its_storage(world: World, target: str) -> None:
    await world.services.get(Storages).get("local").allocate(100, 1 << 20, "raw")
    with pytest.raises(KvorumError):
        await world.call(
            "POST", "/nodes/n1/storage/local/content/local:100/vm-100-disk-0.raw", {"target": target}
        )


@needs_qemu
async def test_a_disk_is_copied_by_root_alone(world: World) -> None:
    volume = await world.services.get(Storages).get("local").allocate(100, 1 << 20, "raw")
    (world.storage_dir / "images" / volume.name).write_bytes(b"x" * (1 << 20))
    path = f"/nodes/n1/storage/local/content/{volume}"
    params = {"target": "200/vm-200-disk-3.qcow2"}
    with pytest.raises(PermissionDenied):
        await world.call("POST", path, params, Identity("user@pve"))
    await world.call("POST", path, params)
    await world.run_task()
    rows = await world.services.get(Storages).content("local", 200)
    assert [(row.volid, row.size) for row in rows] == [("local:200/vm-200-disk-3.qcow2", 1 << 20)]


async def test_a_download_comes_in_as_a_task(world: World) -> None:
    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\nConnection: close\r\n\r\ndata")
        await writer.drain()
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/x.iso"
        params = {"content": "iso", "filename": "x.iso", "url": url}
        await world.call("POST", "/nodes/n1/storage/local/download-url", params)
        lines = await world.run_task()
    assert (world.storage_dir / "template/iso/x.iso").read_bytes() == b"data" and lines[-1].endswith(
        "finished: 4 bytes"
    )
    with pytest.raises(KvorumError, match=r"'local:iso/x\.iso' already exists"):
        await world.call("POST", "/nodes/n1/storage/local/download-url", params)


async def test_a_download_is_decompressed_and_has_the_checksum_of_what_was_sent(world: World) -> None:
    body, path = lzma.compress(b"data"), "/nodes/n1/storage/local/download-url"

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
        await writer.drain()
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/x.iso.xz"
        checksum = {"checksum": hashlib.sha256(body).hexdigest(), "checksum-algorithm": "sha256"}
        params = {"content": "iso", "filename": "x.iso", "url": url, **checksum}
        with pytest.raises(KvorumError, match="'lzo' is not one of gz, bz2, xz, zst"):
            await world.call("POST", path, {**params, "compression": "lzo"})
        await world.call("POST", path, {**params, "compression": "gz"})
        with pytest.raises(KvorumError, match="can't be decompressed as 'gz'"):
            await world.run_task()
        assert not list((world.storage_dir / "template/iso").iterdir())
        await world.call("POST", path, {**params, "compression": "xz"})
        await world.run_task()
    assert (world.storage_dir / "template/iso/x.iso").read_bytes() == b"data"


@pytest.mark.parametrize("options", [("-b", "{secret}", "-F", "raw"), ("-o", "data_file={secret}")])
@needs_qemu
async def test_an_image_that_reaches_beyond_its_storage_is_not_copied(
    world: World, tmp_path: Path, options: tuple[str, ...]
) -> None:
    """A guest controls its image's content, and a qcow2 header can refer to any file on the host."""
    secret = tmp_path / "secret"
    secret.write_bytes(b"the host's own".ljust(1 << 20, b"."))
    image = world.storage_dir / "images/100/vm-100-disk-0.qcow2"
    image.parent.mkdir(parents=True)
    arguments = [option.format(secret=secret) for option in options]
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", *arguments, image, "1M"], check=True)
    volume = "/nodes/n1/storage/local/content/local:100/vm-100-disk-0.qcow2"
    await world.call("POST", volume, {"target": "200/vm-200-disk-0.raw"})
    with pytest.raises(StorageError, match=re.escape(str(secret))):
        await world.run_task()
    assert not (world.storage_dir / "images/200").exists()


async def test_a_volumes_path_is_returned_even_if_the_file_is_missing(world: World) -> None:
    api_path = "/kvorum/nodes/n1/volume-path"
    result = await world.call("GET", api_path, {"volume": "local:100/vm-100-disk-0.qcow2"})
    assert result == str(world.storage_dir / "images/100/vm-100-disk-0.qcow2")
    assert await world.call("GET", api_path, {"volume": "local:iso/a.iso"}) == str(
        world.storage_dir / "template/iso/a.iso"
    )
    with pytest.raises(ParameterError, match="volume"):
        await world.call("GET", api_path, {"volume": "/etc/passwd"})
    with pytest.raises(StorageError, match="storage 'nowhere' does not exist"):
        await world.call("GET", api_path, {"volume": "nowhere:100/a.raw"})


async def test_several_types_of_content_are_listed_and_an_unknown_one_is_named(world: World) -> None:
    for folder, name in (("template/iso", "a.iso"), ("snippets", "b.yaml"), ("import", "c.qcow2")):
        (world.storage_dir / folder).mkdir(parents=True)
        (world.storage_dir / folder / name).touch()
    api_path = "/nodes/n1/storage/local/content"
    for types in ("iso,import", "iso; import", "import iso"):
        volumes = await world.call("GET", api_path, {"content": types})
        assert isinstance(volumes, list) and {volume.content for volume in volumes} == {"iso", "import"}
    for path in (api_path, "/nodes/n1/storage"):
        with pytest.raises(ParameterError, match="content") as caught:
            await world.call("GET", path, {"content": "ISO"})
        assert "'ISO' is not a type of content; allowed: images" in caught.value.errors["content"]


async def test_an_empty_setting_of_a_storage_is_not_set_and_removes_one(world: World) -> None:
    params = {
        "storage": "usb",
        "type": "dir",
        "path": "/mnt/usb",
        "disable": "1",
        "nodes": "",
        "format": "",
        "prune-backups": "",
    }
    await world.call("POST", "/storage", params)
    row = await world.call("GET", "/storage/usb")
    assert isinstance(row, dict) and not {"nodes", "format", "prune-backups"} & row.keys()
    await world.call("PUT", "/storage/usb", {"nodes": "n1", "content": "iso"})
    await world.call("PUT", "/storage/usb", {"nodes": ""})
    row = await world.call("GET", "/storage/usb")
    assert isinstance(row, dict) and "nodes" not in row and row["content"] == "iso"
    with pytest.raises(ParameterError) as caught:
        await world.call("PUT", "/storage/usb", {"shared": ""})
    assert "send delete=shared" in caught.value.errors["shared"]


@pytest.mark.parametrize(("suffix", "format"), [("raw", "qcow2"), ("qcow2", "raw")])
async def test_a_name_that_contradicts_the_format_is_refused(world: World, suffix: str, format: str) -> None:
    params = {"vmid": "100", "filename": f"vm-100-disk-0.{suffix}", "size": "1M", "format": format}
    with pytest.raises(ParameterError) as caught:
        await world.call("POST", "/nodes/n1/storage/local/content", params)
    assert f"end it with '.{format}'" in caught.value.errors["filename"]


async def test_parallel_callers_share_a_listing_that_begins_after_their_calls(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    storages, may_end, calls = world.services.get(Storages), threading.Event(), []

    def listing(self: DirectoryStorage, vmid: int, content: object) -> list[object]:
        calls.append(vmid)
        volume = Volume(volid="local:disk", content="images", format="raw", size=len(calls), vmid=vmid)
        may_end.wait(10)
        return [volume]

    monkeypatch.setattr(DirectoryStorage, "list_blocking", listing)
    tasks = [asyncio.create_task(storages.content("local", 100)) for _ in range(100)]
    await asyncio.sleep(0)
    tasks.pop(1).cancel()
    may_end.set()
    assert [listed[0].size for listed in await asyncio.gather(*tasks)] == [1, *[2] * 98]
    assert (await storages.content("local", 100))[0].size == 3

    may_end.clear()
    fast_forward(200)
    errors = await asyncio.gather(*(storages.content("local", 100) for _ in range(9)), return_exceptions=True)
    may_end.set()
    assert all("did not answer" in str(each) for each in errors)
    assert len(calls) == 4


async def test_a_guests_listing_parses_no_names_of_other_guests(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    storages = world.services.get(Storages)
    folder = storages.get("local").file(VolumeId("local", "backup/any")).parent
    folder.mkdir(parents=True, exist_ok=True)
    for vmid in (*range(100, 150), 1100):
        (folder / f"vzdump-qemu-{vmid}-2026_03_13-21_00_04.vma").touch()
    monkeypatch.setattr(prune, "parse_backup_name", parse := Mock(wraps=prune.parse_backup_name))
    assert [each.vmid for each in await storages.content("local", 100, ("backup",))] == [100]
    assert parse.call_count == 2


async def test_listings_of_a_hung_storage_use_one_thread_and_return_nothing_outdated(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    storages, recovered, calls = world.services.get(Storages), threading.Event(), []

    def listing(self: DirectoryStorage, vmid: int, content: object) -> list[object]:
        calls.append(vmid)
        recovered.wait(10)
        return [Volume(volid="local:disk", content="images", format="raw", size=0, vmid=vmid)]

    monkeypatch.setattr(DirectoryStorage, "list_blocking", listing)
    fast_forward(200)
    for vmid in (100, 100, 101):
        with pytest.raises(StorageError, match="did not answer"):
            await storages.content("local", vmid)
    fast_forward(1)
    recovered.set()
    listings = await asyncio.gather(*(storages.content("local", vmid) for vmid in (102, 103)))
    results = [[volume.vmid for volume in listing] for listing in listings]
    assert results == [[102], [103]] and sorted(calls) == [100, 102, 103]
