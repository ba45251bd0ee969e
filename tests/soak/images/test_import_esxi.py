"""Tests the storage type ``esxi`` and imports from it, against VMware's simulator."""

from __future__ import annotations

import asyncio
import os
import random
import socket
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import esxi_host
import psutil
import pytest
from driven_clock import hurry
from esxi_host import PASSWORD, Esxi
from imports_world import World
from permits import ANYTHING
from sample_vmware import MIB, descriptor, drive, files_of, scattered, write_disk, write_snapshot, write_vm

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.guests.operations.vm.importing.partial import PartialCopies, PartialCopy, PartialDisk
from kvorum.guests.operations.vm.methods import configuration
from kvorum.guests.vm.vmware import transfer
from kvorum.storage.errors import NoSpace
from kvorum.storage.imports.vmware.sources import open_source
from kvorum.storage.kinds.esxi import host
from kvorum.storage.methods import appliance, storages

pytestmark = pytest.mark.timeout(900)
_EARLIER: list[psutil.Process] = []
ONLY_READS = {"RetrieveServiceContent", "Login", "Logout", "RetrieveProperties"}


@pytest.fixture(scope="module")
def simulator() -> Iterator[Esxi]:
    with esxi_host.running(20) as esxi:
        yield esxi


@pytest.fixture
def esxi(simulator: Esxi) -> Iterator[Esxi]:
    """After each test, this checks that the host has got no request that could change it."""
    simulator.control("reset")
    yield simulator
    requests = set(simulator.control("requests").splitlines())
    assert {request for request in requests if not request.startswith("GET /folder/")} <= ONLY_READS


@pytest.fixture
async def bare(tmp_path: Path) -> AsyncIterator[World]:
    hurry(100)
    world = await World(tmp_path).setup()
    yield world
    await world.store.write("storage.cfg", "")
    await world.node.storages.release_mounts()


@pytest.fixture
async def world(bare: World, esxi: Esxi) -> World:
    _EARLIER[:] = psutil.Process().children()
    await bare.add(esxi.settings)
    return bare


@pytest.fixture
def small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("FIRST_PART_BYTES", "MIN_PART_BYTES", "MAX_PART_BYTES"):
        monkeypatch.setattr(transfer, name, 8 * MIB)


def logged(world: World, text: str) -> asyncio.Event:
    return world.log.wanted.setdefault(text, asyncio.Event())


def workers() -> list[psutil.Process]:
    """Returns the processes that the present test has started. Earlier tests may have left idle workers."""
    return [child for child in psutil.Process().children() if child not in _EARLIER]


async def test_a_host_lists_its_vms_and_is_not_changed_by_an_import(world: World, esxi: Esxi) -> None:
    second_disk = drive("scsi0:1", f"/vmfs/volumes/{esxi.datastore.name}/my data.vmdk")
    contents = write_vm(esxi.vmx(), second_disk), write_disk(esxi.datastore, "my data", seed=2)
    before = files_of(esxi.datastore)
    listed = await world.node.storages.content("esx")
    assert len(listed) == 20 and (listed[0].volid, listed[0].state) == (esxi.volume(), "off")
    await world.run(esxi.volume(), **{"storage-map": "LocalDS_0=other"}, format="raw")
    assert (world.content("scsi0"), world.content("scsi1")) == contents
    assert world.settings()["scsi0"] == "other:100/vm-100-disk-0.raw,discard=on,size=8M"
    assert world.image("scsi0").stat().st_blocks * 512 < 3 * MIB
    with pytest.raises(KvorumError, match="changes nothing on an ESXi host"):
        await world.node.storages.volumes.remove(VolumeId.parse(esxi.volume()), ANYTHING)
    assert files_of(esxi.datastore) == before and not workers()
    assert esxi.control("requests").split().count("Login") == 2  # the storage's test, and the node's session
    assert PASSWORD in world.store.read("priv/storage/esx.pw").text
    assert PASSWORD not in world.store.read("storage.cfg").text + world.log.text


async def test_no_password_goes_to_a_host_with_an_unknown_certificate(bare: World, esxi: Esxi) -> None:
    right = esxi.settings["fingerprint"]
    for changes in ({"fingerprint": ""}, {"fingerprint": "00" * 32, "skip-cert-verification": "1"}):
        with pytest.raises(KvorumError, match=f"was not added.*the fingerprint {right}"):
            await bare.add(esxi.settings | changes)
    assert esxi.control("requests") == ""
    await bare.add(esxi.settings | {"fingerprint": "", "skip-cert-verification": "1"})
    assert await bare.node.storages.content("esx")


async def test_a_wrong_password_is_refused_and_is_not_sent_again(world: World, esxi: Esxi) -> None:
    with pytest.raises(KvorumError, match="refuses the password of 'root'"):
        await storages.update(world.context, storages.UpdateParameters(storage="esx", password="wrong"))
    await world.store.write("priv/storage/esx.pw", "password=outdated\n")
    esxi.control("reset")
    for _ in range(3):
        with pytest.raises(KvorumError, match="refuses the password"):
            await world.node.storages.content("esx")
    assert esxi.control("requests").split().count("Login") == 1


async def test_a_running_vm_is_refused(world: World, esxi: Esxi) -> None:
    write_vm(esxi.vmx(1))
    esxi.power(1, on=True)
    try:
        finding = (await world.plan(esxi.volume(1)))["findings"][0]
        assert finding["type"] == "guest-is-running" and finding["blocks"]
        with pytest.raises(KvorumError, match="Shut it down"):
            await world.run(esxi.volume(1))
    finally:
        esxi.power(1, on=False)
    with pytest.raises(KvorumError, match="has no VM"):
        await world.run(esxi.volume(99))
    assert world.is_empty


def write_chain(esxi: Esxi, formats: list[str], *, in_order: bool = False) -> tuple[bytes, int]:
    """Write a VM with snapshots. Returns its disk's content, and the size of its files."""
    content = write_vm(esxi.vmx(), drive("scsi0:0", f"disk-{len(formats):06}.vmdk"), mib=40, every=2)
    for number, format in enumerate(formats, 1):
        writes = scattered(len(content), 32 * MIB // len(formats), 64 << 10, number)
        writes = sorted(writes) if in_order else writes
        content = write_snapshot(esxi.vmx().parent, content, format, writes, number)
    files = ["disk-flat.vmdk", *(f"disk-{number + 1:06}-delta.vmdk" for number in range(len(formats)))]
    return content, sum(esxi.vmx().with_name(name).stat().st_size for name in files)


@pytest.mark.usefixtures("small_parts")
@pytest.mark.parametrize(
    ("formats", "in_order"),
    [
        (["SESPARSE"], False),
        (["VMFSSPARSE", "SESPARSE", "VMFSSPARSE"], False),
        (["VMFSSPARSE"], False),
        (["VMFSSPARSE"], True),
        (["SESPARSE"], True),
    ],
)
async def test_each_file_of_a_vm_with_snapshots_is_read_once(
    world: World, esxi: Esxi, formats: list[str], in_order: bool
) -> None:
    content, file_bytes = write_chain(esxi, formats, in_order=in_order)
    await world.run(esxi.volume(), format="qcow2")
    is_complete = world.content() == content
    assert is_complete and not workers() and world.log.fractions == sorted(world.log.fractions)
    assert int(esxi.control("sent")) < 1.05 * file_bytes


@pytest.mark.usefixtures("small_parts")
async def test_an_import_continues_in_the_middle_of_a_snapshot(
    world: World, esxi: Esxi, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transfer, "PATIENCE_S", 0.0)
    content, file_bytes = write_chain(esxi, ["SESPARSE", "SESPARSE"])
    esxi.control(f"cut?{52 * MIB}")
    with pytest.raises(KvorumError, match="does not answer on port"):
        await world.run(esxi.volume(), format="raw")
    assert (await world.interrupted())[0]["done"] == 48 * MIB
    esxi.control("reset")
    await world.run(esxi.volume(), format="raw")
    is_complete = world.content() == content
    assert is_complete and int(esxi.control("sent")) < file_bytes - 47 * MIB


async def test_a_copy_that_was_begun_in_the_disks_order_is_completed(world: World, esxi: Esxi) -> None:
    """An interrupted import may have left such copies. Their start has the snapshots' data already."""
    content, _ = write_chain(esxi, ["SESPARSE"])
    name = "vm-100-import-0123456789ab"
    volume = await world.node.storages.get("local").allocate(100, len(content), "raw", name)
    with (world.root / "local/images" / volume.name).open("r+b") as file:
        file.write(content[: 16 * MIB])
    disk = (await (await open_source(esxi.volume(), world.node.storages.get)).vm()).disks["scsi0:0"]
    part = PartialDisk(volume=str(volume), size=len(content), done=16 * MIB)
    with world.node.services.get(PartialCopies).holding(esxi.volume()) as intent:
        stamps, disks = {"scsi0:0": disk.stamp}, {"scsi0:0": part}
        intent.write(PartialCopy(source=esxi.volume(), vmid=100, stamps=stamps, disks=disks))
    await world.run(esxi.volume(), format="raw")
    is_complete = world.content() == content
    assert is_complete and world.images() == ["vm-100-disk-0.raw"]


async def test_an_unreadable_snapshot_is_refused_before_its_base_is_copied(world: World, esxi: Esxi) -> None:
    write_snapshot(esxi.vmx().parent, write_vm(esxi.vmx(), drive("scsi0:0", "disk-000001.vmdk")), "SESPARSE")
    with esxi.vmx().with_name("disk-000001-delta.vmdk").open("r+b") as file:
        os.pwrite(file.fileno(), b"\1", 536)
    with pytest.raises(KvorumError, match="VMware has not closed it"):
        await world.run(esxi.volume())
    assert world.is_empty and int(esxi.control("sent")) < MIB


async def test_a_disk_of_several_files_is_imported_from_a_host(world: World, esxi: Esxi) -> None:
    write_vm(esxi.vmx())
    folder, data = esxi.vmx().parent, random.Random(1).randbytes(3 * MIB)
    (folder / "one.vmdk").write_bytes(data)
    subprocess.run(
        ["qemu-img", "convert", "-f", "raw", "-O", "vmdk", "one.vmdk", "two.vmdk"], cwd=folder, check=True
    )
    extents = 'RW 4000 FLAT "one.vmdk" 7\nRW 6144 SPARSE "two.vmdk"\nRW 8 FLAT "one.vmdk" 0'
    (folder / "disk.vmdk").write_text(descriptor(extents))
    await world.run(esxi.volume(), format="raw")
    is_complete = world.content() == data[7 * 512 : 4007 * 512] + data + data[:4096]
    assert is_complete


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a small file system")
async def test_a_full_target_is_emptied_again(world: World, esxi: Esxi) -> None:
    write_vm(esxi.vmx(), every=1)
    (world.root / "other").mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=3m", "full", world.root / "other"], check=True)
    try:
        with pytest.raises(NoSpace, match=r"is full|not enough space"):
            await world.run(esxi.volume(), storage="other")
        assert world.is_empty and not workers()
    finally:
        subprocess.run(["umount", world.root / "other"], check=True)


async def test_a_client_creates_the_vm_from_the_metadata(world: World, esxi: Esxi) -> None:
    content = write_vm(esxi.vmx())
    request = appliance.MetadataParameters(node="n1", storage="esx", volume=esxi.volume())
    found = await appliance.metadata(world.context, request)
    disk = f"local:0,import-from={found['disks']['scsi0']}"
    values = {"node": "n1", "vmid": 100, **found["create-args"], "scsi0": disk}
    work = await configuration.create(world.context, configuration.CreateParameters.model_validate(values))
    await work.run(world.log)
    assert world.content() == content


@pytest.mark.usefixtures("small_parts")
@pytest.mark.parametrize("meanwhile", ["nothing", *(x for x in ("changed", "started"))])
async def test_a_transfer_waits_for_a_host_that_reboots(world: World, esxi: Esxi, meanwhile: str) -> None:
    content = write_vm(esxi.vmx(), mib=24, every=1)
    esxi.control(f"cut?{20 * MIB}")
    task = asyncio.create_task(world.run(esxi.volume()))
    await logged(world, "the import waits").wait()
    if meanwhile == "changed":
        write_disk(esxi.vmx().parent, mib=24, seed=2)
    esxi.power(0, on=meanwhile == "started")
    sent = int(esxi.control("sent"))
    esxi.control("reboot")
    if meanwhile == "nothing":
        await task
        assert world.content() == content and int(esxi.control("sent")) - sent < 24 * MIB
    else:
        with pytest.raises(KvorumError, match="was started or changed during the import"):
            await task
        esxi.power(0, on=False)
        assert world.is_empty


@pytest.mark.usefixtures("small_parts")
async def test_the_next_import_continues_after_the_host_has_stayed_away(
    world: World, esxi: Esxi, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(transfer, "PATIENCE_S", 0.0)
    content = write_vm(esxi.vmx(), mib=32, every=1)
    esxi.control(f"cut?{28 * MIB}")
    with pytest.raises(KvorumError, match="does not answer on port"):
        await world.run(esxi.volume())
    (kept,) = await world.interrupted()
    assert world.node.manager.registry.vmids() == [] and kept["done"] >= 8 * MIB and not workers()
    esxi.control("reset")
    await world.run(esxi.volume())
    assert world.content() == content and int(esxi.control("sent")) < 33 * MIB - kept["done"]


async def test_a_disk_on_a_missing_datastore_is_refused(world: World, esxi: Esxi) -> None:
    write_vm(esxi.vmx(), drive("scsi0:1", "/vmfs/volumes/5669422e/a/a.vmdk"))
    with pytest.raises(KvorumError, match="has no datastore '5669422e'"):
        await world.plan(esxi.volume())


async def test_a_stop_ends_the_workers(world: World, esxi: Esxi) -> None:
    write_vm(esxi.vmx(), mib=32, every=1)
    task = asyncio.create_task(world.run(esxi.volume(), bwlimit=64))
    while int(esxi.control("sent")) < MIB:
        await asyncio.sleep(0.05)
    with pytest.raises(KvorumError, match="is being imported already"):
        await world.run(esxi.volume(), 101)
    assert 0 < max(worker.memory_info().rss for worker in workers()) < 150 * MIB
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled() and world.is_empty and not workers()


async def test_twenty_vms_are_imported_at_once(world: World, esxi: Esxi) -> None:
    count = 20
    contents = [write_vm(esxi.vmx(number), mib=4, seed=number) for number in range(count)]
    await asyncio.gather(*(world.run(esxi.volume(number), 100 + number) for number in range(count)))
    assert [world.content(vmid=100 + number) for number in range(count)] == contents
    assert esxi.control("requests").split().count("Login") == 2


async def test_a_silent_host_delays_nothing_else(bare: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host, "FIRST_ANSWER_S", 0.05)
    with socket.create_server(("127.0.0.1", 0), backlog=100) as silent:
        entry = f"esxi: esx\n\tserver 127.0.0.1\n\tport {silent.getsockname()[1]}\n\tusername root\n"
        await bare.store.write("storage.cfg", entry + "\n" + bare.store.read("storage.cfg").text)
        await bare.store.write("priv/storage/esx.pw", "password=a\n")
        plans = [asyncio.create_task(bare.plan("esx:ha-datacenter/a/b.vmx")) for _ in range(50)]
        rows = await storages.node_index(bare.context, storages.NodeParameters(node="n1"))
        assert "has not answered yet" in str(rows[0]["error"]) and rows[1]["active"]
        content = write_vm(bare.root / "web/web.vmx")
        await bare.run(bare.root / "web/web.vmx")
        assert bare.content() == content and not any(plan.done() for plan in plans)
    for failure in await asyncio.gather(*plans, return_exceptions=True):
        assert "does not answer" in str(failure)
