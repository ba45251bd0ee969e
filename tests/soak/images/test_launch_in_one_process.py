"""Tests ``qm launch`` against a local server with the publishers' layouts, and with real disk images."""

from __future__ import annotations

import asyncio
import hashlib
import random
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import quote

import fake_subvolumes
import fake_zfs
import pytest
from fake_lvm import FakeLvm
from generators.declarations import all_methods
from guests_world import Lines, MemoryStore, Node, qemu_facts
from image_servers import Signer, new_signer
from publishers import DEBIAN, NEWEST, UBUNTU, Publishers, qcow2_of, serving
from stand_ins import Everything
from tenants import Rights

from kvorum.api.declaration import Context, Identity, Work
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.guests.operations.leftovers import Leftovers
from kvorum.guests.operations.vm.images import downloads
from kvorum.guests.operations.vm.images.launch import Launcher
from kvorum.storage.errors import NoSpace
from kvorum.storage.kinds.zfspool import storage as zfspool
from kvorum.storage.model import StorageStatus

METHODS = {f"{method.verb} {method.path}": method for method in all_methods()}
LAUNCH, IMAGES = "/kvorum/nodes/{node}/launch", "/kvorum/nodes/{node}/vm-images"
VM = "/nodes/{node}/qemu/{vmid}"
KEY = quote("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ0h6kQm1cY0xT0tP1c3v9o7xw8s5n1Lr4yqkz2b7D9e me\n", safe="")
CONTENT = random.Random(1).randbytes(3 << 20)


class World:
    """One node whose catalogue leads to the local server."""

    def __init__(self, root: Path, server: Publishers) -> None:
        self.root, self.server, self.store = root, server, MemoryStore("n1")
        self.node = Node("n1", root / "n", self.store, None)
        self.cache = self.node.paths.state / "vm-images"
        self.log = Lines()
        self.warnings: list[str] = []

    async def call(self, name: str, rights: set[tuple[str, str]] | None = None, /, **values: object) -> Any:
        """Calls a method, and runs its task."""
        who, authority = ("root@pam", Everything()) if rights is None else ("anna@pve", Rights(rights))
        ctx = Context(self.node.store, self.node.services, Identity(who), authority)
        method, self.warnings = METHODS[name], ctx.warnings
        result = await method.handler(ctx, method.parameters.model_validate({"node": "n1", **values}))
        if isinstance(result, Work):
            self.log = Lines()
            await result.run(self.log)
        return result

    async def launch(self, rights: set[tuple[str, str]] | None = None, **values: object) -> dict[str, str]:
        work = await self.call(f"POST {LAUNCH}", rights, **{"start": 0, "disk-size": "16M", **values})
        return dict(self.node.manager.registry.config(int(work.id)).settings)

    async def volumes(self, storage: str = "local") -> list[str]:
        return [each.volid.rpartition("/")[2] for each in await self.node.storages.content(storage)]

    async def content(self, vmid: int) -> bytes:
        volume = self.node.manager.registry.config(vmid).disks["scsi0"].volume
        assert volume is not None
        async with self.node.storages.volumes.reading(volume, "a test") as source:
            command = ["qemu-img", "convert", "-f", source.format, source.path, self.root / "seen.raw"]
            await asyncio.to_thread(subprocess.run, command, check=True)
        return (self.root / "seen.raw").read_bytes()

    def cached(self) -> list[str]:
        return sorted(f"{path.parent.name}{path.suffix}" for path in self.cache.glob("*/*"))

    async def assert_nothing_is_made(self) -> None:
        assert not self.store.guests() and await self.volumes() == []
        assert await self.node.services.get(Leftovers).find() == []


@pytest.fixture(scope="module")
def signer(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Signer]:
    with new_signer(tmp_path_factory.mktemp("key") / "images.asc") as made:
        yield made


@pytest.fixture(scope="module")
def small(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    return qcow2_of(b"small", tmp_path_factory.mktemp("image"))


@pytest.fixture(scope="module")
def large(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    return qcow2_of(CONTENT, tmp_path_factory.mktemp("image"))


@pytest.fixture
async def world(
    tmp_path_factory: pytest.TempPathFactory, signer: Signer, small: bytes
) -> AsyncIterator[World]:
    async with serving(signer) as server:
        server.publish(small)
        world = World(tmp_path_factory.mktemp("l"), server)
        await world.store.write("storage.cfg", f"dir: local\n\tpath {world.root}/vz\n\tcontent images\n")
        await world.store.write("vm-images.cfg", server.catalogue)
        yield world
        await world.node.close()


@pytest.mark.parametrize("image", NEWEST)
async def test_each_publishers_layout_leads_to_its_newest_image(world: World, image: str) -> None:
    settings = await world.launch(image=image)
    assert world.server.requests[-1][0].removeprefix("objects/") == NEWEST[image]
    assert (await world.content(100)).rstrip(b"\0") == b"small"
    assert ("no signature was checked" in world.log.text) == ("ubuntu" not in image)
    assert settings["name"] == f"{image}-100"
    assert settings.get("ciuser") == (None if image == "haos" else image.partition("-")[0])
    assert ("efidisk0" in settings, "scsi1" in settings) == (image == "haos", image != "haos")
    assert world.cached() == [f"{image}.image", f"{image}.json"]


async def test_the_vm_starts_and_takes_a_snapshot_and_the_next_one_needs_no_download(world: World) -> None:
    world.node.manager.starter.facts = await qemu_facts()
    settings = await world.launch(name="web", sshkeys=KEY, memory=32, start=1, ipconfig0="ip=192.0.2.7/24")
    assert (
        world.log.lines[-1]
        == "VM 100 will have the address 192.0.2.7 when it has booted: ssh debian@192.0.2.7"
    )
    assert world.log.warnings == [] and world.node.manager.qemu(100) is not None
    assert settings["scsi0"].endswith("/100/vm-100-disk-0.qcow2,discard=on,iothread=1,size=16M")
    assert (settings["sshkeys"], settings["cores"], settings["boot"]) == (KEY, "1", "order=scsi0")
    await world.call(f"POST {VM}/snapshot", vmid=100, snapname="first")
    assert [row["way"] for row in (await world.call(f"GET {LAUNCH}"))["reached"]] == ["ssh debian@192.0.2.7"]
    assert (await world.call(f"GET {LAUNCH}", set()))["reached"] == []

    world.server.requests.clear()
    await world.launch(memory=32, start=1)
    assert world.server.requests == [] and "copying" not in world.log.text
    no_key, no_address = world.log.warnings
    assert "nobody can log in to VM 101" in no_key and "the address of VM 101 is unknown" in no_address


@pytest.mark.parametrize("kind", ["dir", "btrfs", "lvmthin", "lvm", "zfspool"])
async def test_vms_share_a_base_that_goes_when_nobody_needs_it(
    world: World, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    place = f"path {world.root}/s\n\tshared 1" if kind == "dir" else f"path {world.root}/s"
    if kind == "zfspool":
        fake_zfs.install(world.root / "zfs", monkeypatch, "tank")
        monkeypatch.setattr(zfspool, "CONTROL_DEVICE", world.root / "none")
        place = f"pool tank\n\tmountpoint {world.root}/zfs/tank"
    elif kind.startswith("lvm"):
        FakeLvm(world.root / "lvm", monkeypatch).add_group("pve", pool="data", extent=1 << 20)
        place = "vgname pve\n\tthinpool data" if kind == "lvmthin" else "vgname pve"
    fake_subvolumes.install(monkeypatch)
    await world.store.write("storage.cfg", f"{kind}: st\n\t{place}\n\tcontent images\n")

    async def bases() -> int:
        return sum("-99-image-debian-" in name for name in await world.volumes("st"))

    await asyncio.gather(world.launch(), world.launch())
    assert [path for path, _ in world.server.requests].count(DEBIAN) == 1
    assert await bases() == (kind != "lvm") and len(await world.volumes("st")) == 4 + await bases()
    assert await world.node.services.get(Leftovers).find() == []
    await world.call(f"DELETE {VM}", vmid=100)
    await world.call(f"DELETE {IMAGES}/{{image}}", image="debian")
    assert world.cached() == [] and ("keeping" in world.log.text) == (kind in ("dir", "zfspool"))
    assert await world.content(101) == b"small".ljust(16 << 20, b"\0")
    await world.call(f"DELETE {VM}", vmid=101)
    await world.call(f"DELETE {IMAGES}/{{image}}", image="debian")
    assert await world.volumes("st") == []


async def test_a_full_copy_needs_no_base_and_is_never_smaller_than_its_image(world: World) -> None:
    settings = await world.launch(full=1, **{"disk-size": "1M"})
    assert settings["scsi0"] == "local:100/vm-100-disk-0.qcow2,discard=on,iothread=1,size=8M"
    await world.call(f"POST {VM}/template", vmid=100)


async def test_a_newer_version_replaces_the_download_and_the_unused_base(
    world: World, large: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.launch()
    await world.launch(refresh=1)
    assert "is still the newest" in world.log.text
    await world.call(f"DELETE {VM}", vmid=100)
    await world.call(f"DELETE {VM}", vmid=101)
    world.server.publish(large)
    monkeypatch.setattr(downloads, "FRESH_S", 0)
    await world.launch()
    assert (await world.content(100)).startswith(CONTENT)
    assert world.cached() == ["debian.image", "debian.json"]
    assert sum(name.startswith("base-") for name in await world.volumes()) == 1

    world.server.files.clear()
    await world.launch(sshkeys=KEY)
    assert "may be outdated" in world.log.warnings[0]
    with pytest.raises(KvorumError, match="SHA512SUMS' answered 404"):
        await world.launch(refresh=1)


async def test_the_cache_drops_the_image_that_was_unused_for_longest(
    world: World, small: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(downloads, "MAX_CACHE_BYTES", 2.5 * len(small))
    for image in ("debian", "rocky", "debian", "fedora"):
        await world.launch(image=image)
    rows = await world.call(f"GET {IMAGES}")
    assert [row["image"] for row in rows if row["cached"]] == ["debian", "fedora"]
    assert (await world.content(101)).startswith(b"small")


@pytest.mark.parametrize("then", ["goes on", "has no ranges", "is damaged", "is too long", "is stopped"])
async def test_a_download_that_breaks_off_makes_nothing_and_the_next_one_ends_it(
    world: World, large: bytes, then: str
) -> None:
    server, server.cut_at, server.release = world.server, 5 << 19, asyncio.Event()
    server.publish(large)
    task = asyncio.create_task(world.launch())
    while sum(path.stat().st_size for path in world.cache.glob("*/*.part")) < 1 << 20:
        assert not task.done()
        await asyncio.sleep(0.01)  # no event tells about a written file
    if then == "is stopped":
        task.cancel()
    server.release.set()
    (error,) = await asyncio.gather(task, return_exceptions=True)
    assert task.cancelled() or str(error).endswith("; launch again to go on with the download")
    await world.assert_nothing_is_made()

    (part,) = world.cache.glob("*/*.part")
    size, server.has_ranges = part.stat().st_size, then != "has no ranges"
    if then in ("is damaged", "is too long"):
        part.write_bytes(b"x" * (size := size if then == "is damaged" else len(large) + 1))
    server.requests.clear()
    await world.launch()
    ranges = [wanted for path, wanted in server.requests if path == DEBIAN]
    assert ranges == [f"bytes={size}-", *[""] * (then in ("is damaged", "is too long"))]
    assert (await world.content(100)).startswith(CONTENT)


@pytest.mark.parametrize(
    ("image", "path", "content", "message"),
    [
        ("debian", DEBIAN, b"other", "does not have the published sha512 checksum, so it was removed"),
        (
            "debian",
            DEBIAN.replace("debian-13-genericcloud-amd64.qcow2", "SHA512SUMS"),
            b"<html>",
            "no checksum",
        ),
        ("ubuntu", f"{UBUNTU.rpartition('/')[0]}/SHA256SUMS", b"other", "is not signed by the key"),
        ("ubuntu", f"{UBUNTU.rpartition('/')[0]}/SHA256SUMS.gpg", b"other", "is not signed by the key"),
        ("fedora", "fedoraproject.org/releases.json", b"[[", "lists no file like 'Fedora-Cloud"),
        ("fedora", "fedoraproject.org/releases.json", b'[1, {"link": 2}]', "lists no file like"),
    ],
)
async def test_a_wrong_file_makes_nothing_and_the_next_try_works(
    world: World, small: bytes, image: str, path: str, content: bytes, message: str
) -> None:
    world.server.files[path] = content
    with pytest.raises(KvorumError, match=message):
        await world.launch(image=image)
    await world.assert_nothing_is_made()
    assert world.cached() == []
    world.server.publish(small)
    await world.launch(image=image)


async def test_an_own_entry_can_sign_the_image_itself_and_must_be_a_disk(world: World, small: bytes) -> None:
    server = world.server

    async def offer(content: bytes, signed: bytes) -> None:
        server.files |= {"own.img": content, "own.img.asc": server.signer.sign(signed)}
        lines = (
            "image: own", f"url {server.url}/own.img", f"checksum {hashlib.sha256(content).hexdigest()}",
            "image-signature {file}.asc", f"key {server.signer.public}", "disk virtio0", "set memory=4096",
        )  # fmt: skip
        await world.store.write("vm-images.cfg", "\n\t".join(lines))

    for content, signed, message in (
        (small, b"other", "is not signed"),
        (b"text", b"text", "not a disk image"),
    ):
        await offer(content, signed)
        with pytest.raises(KvorumError, match=rf"own\.img' .*{message}"):
            await world.launch(image="own")
        assert world.cached() == []
    await offer(small, small)
    settings = await world.launch(image="own")
    assert (settings["boot"], settings["memory"]) == ("order=virtio0", "4096")


async def test_a_server_that_only_the_proxy_reaches(world: World) -> None:
    server = world.server
    await world.store.write("vm-images.cfg", server.catalogue.replace(server.url, "http://127.0.0.1:1"))
    with pytest.raises(KvorumError, match=r"can't be downloaded: .*or set 'http_proxy' in datacenter\.cfg$"):
        await world.launch()
    await world.store.write("datacenter.cfg", "http_proxy: http://anna:SECRET@127.0.0.1:1\n")
    with pytest.raises(KvorumError, match="and the proxy that 'http_proxy'") as raised:
        await world.launch()
    assert "SECRET" not in str(raised.value)
    await world.assert_nothing_is_made()
    await world.store.write("datacenter.cfg", f"http_proxy: {server.url}\n")
    await world.launch()


@pytest.mark.parametrize(("full", "kept"), [("vm-images", []), ("vz", ["debian.image", "debian.json"])])
async def test_a_full_disk_makes_nothing_and_the_next_try_works(
    world: World, full: str, kept: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def status(folder: Path) -> StorageStatus:
        return StorageStatus(total=1 << 30, used=0, avail=1 << (20 if full in folder.parts else 30))

    with monkeypatch.context() as patch, pytest.raises(NoSpace, match="not enough space"):
        patch.setattr(StorageStatus, "of", status)
        await world.launch()
    await world.assert_nothing_is_made()
    assert world.cached() == kept
    await world.launch()


async def test_a_crash_before_a_base_is_finished_is_mended_by_the_next_launch(world: World) -> None:
    await world.launch()
    await world.call(f"DELETE {VM}", vmid=100)
    (base,) = (world.root / "vz/images/99").iterdir()
    base.rename(base.with_name(base.name.replace("base-", "vm-")))
    (world.cache / "debian/0.unpacking").write_bytes(b"half")
    await world.launch()
    assert "copying" not in world.log.text and [*base.parent.iterdir()] == [base]
    assert world.cached() == ["debian.image", "debian.json"]


async def test_a_launch_needs_the_rights_of_a_create_and_of_a_download(world: World) -> None:
    download = ("/storage/local", "Datastore.AllocateTemplate")
    create = {
        ("/vms/200", "VM.Allocate"),
        ("/storage/local", "Datastore.AllocateSpace"),
        ("/sdn/zones/localnetwork/vmbr0", "SDN.Use"),
    }
    for missing in (*create, download):
        with pytest.raises(PermissionDenied, match=missing[1]):
            await world.launch({*create, download} - {missing}, vmid=200, storage="local")
    assert world.server.requests == []
    offered = await world.call(f"GET {LAUNCH}", set())
    assert (offered["storage"], offered["bridge"]) == ("", "")
    await world.launch()
    with pytest.raises(PermissionDenied, match=download[1]):
        await world.launch(create, vmid=200, refresh=1)
    await world.launch(create, vmid=200)
    await world.store.write("vm-images.cfg", world.server.catalogue + "\tset args=-S\n")
    with pytest.raises(PermissionDenied, match="args"):
        await world.launch({*create, download, ("/vms/201", "VM.Allocate")}, vmid=201, image="haos")


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"image": "debain"}, "there is no image 'debain'; choose one of: debian, ubuntu"),
        ({"name": "my server"}, "name: "),
        ({"sshkeys": "no%20key"}, "sshkeys: "),
        ({"image": "haos", "sshkeys": KEY}, "Home Assistant OS has no cloud-init"),
        ({"disk-size": "40"}, "write the whole size with its unit"),
        ({"pool": "none"}, "pool 'none' does not exist"),
    ],
)
async def test_bad_input_is_refused_before_any_download(
    world: World, values: dict[str, object], message: str
) -> None:
    with pytest.raises(ParameterError, match=message):
        await world.launch(**values)
    assert world.server.requests == []
    await world.assert_nothing_is_made()


async def test_a_storage_gives_discard_to_new_and_imported_disks_only_if_it_says_so(world: World) -> None:
    image = world.root / "i.qcow2"
    image.write_bytes(world.server.files[DEBIAN])

    async def disks(vmid: int) -> list[str]:
        new = {"scsi0": "local:0.001", "scsi1": f"local:0,import-from={image}"}
        others = {"scsi2": "local:0.001,discard=ignore", "scsi3": "local:cloudinit", "efidisk0": "local:1"}
        await world.call("POST /nodes/{node}/qemu", vmid=vmid, **new, **others)
        for target in ({"target-disk": "scsi4"}, {}):
            values = {"source": str(image), "storage": "local", **target}
            await world.call(f"POST /kvorum{VM}/import-disk", vmid=vmid, **values)
        await world.call(f"PUT {VM}/config", vmid=vmid, scsi5=registry.config(vmid).settings["unused0"])
        found = registry.config(vmid).disks.items()
        return sorted(f"{key}{Path(disk.file).suffix}" for key, disk in found if "discard=on" in str(disk))

    registry = world.node.manager.registry
    assert await disks(100) == [] and ".qcow2" not in registry.file(100).text
    text = f"dir: local\n\tpath {world.root}/vz\n\tcontent images\n\tformat qcow2\n\tdiscard 1\n"
    await world.store.write("storage.cfg", text)
    assert await disks(101) == ["scsi0.qcow2", "scsi1.qcow2", "scsi4.qcow2", "scsi5.qcow2"]


async def test_a_truncated_image_with_a_right_checksum_is_not_cached(world: World, large: bytes) -> None:
    world.server.publish(large[: len(large) // 2])
    with pytest.raises(KvorumError, match=r"'http://.* has only \d+ of at least"):
        await world.launch()
    assert world.cached() == []
    await world.assert_nothing_is_made()


async def test_a_missing_bridge_is_a_warning_for_a_vm_that_does_not_start(world: World, monkeypatch) -> None:
    monkeypatch.setattr(type(world.node.manager.starter.resources), "bridges", lambda self: {"vmbr0"})
    assert "bridge=vmbr9" in (await world.launch(bridge="vmbr9"))["net0"]
    assert "has no bridge 'vmbr9'" in world.warnings[0]
    await world.launch()
    assert world.warnings == []


async def test_a_pool_that_is_deleted_during_a_launch_costs_a_sentence(world: World, monkeypatch) -> None:
    async def delete_pool(*arguments: Any) -> None:
        await world.store.write("user.cfg", "")
        await create(*arguments)

    create = Launcher._create
    await world.store.write("user.cfg", "pool:web::::\n")
    monkeypatch.setattr(Launcher, "_create", delete_pool)
    with pytest.raises(KvorumError, match="guest 100 exists, but its pool 'web' was deleted"):
        await world.launch(pool="web")
    assert "lock" not in world.node.manager.registry.config(100).settings
