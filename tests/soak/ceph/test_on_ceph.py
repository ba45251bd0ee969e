"""Runs guests on a real Ceph cluster, with Kvorum's cluster in one process.

tests/soak/ceph/test_ceph.py has what needs a node: guests' own users, a TPM and saved memory.
"""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import AsyncIterator, Iterator

import pytest
from ceph_cluster import Ceph, running_ceph
from guests_world import qemu_facts
from plain_containers import create, needs_mounts, plain_runner, root_of  # noqa: F401
from three_nodes import TaskFailed, ThreeNodes, running_cluster, until

from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.qemu import block_nodes
from kvorum.storage import Storages
from kvorum.storage.images.protocol import RbdAddress
from kvorum.storage.kinds.rbd import client
from kvorum.storage.problems import find_problems, fragility

pytestmark = pytest.mark.timeout(1200)  # the first test with Ceph builds a Debian root for its daemons
DISK = f"ceph:{1 / 256}"
"""A new disk of 4 MiB."""


@pytest.fixture(scope="module")
def ceph() -> Iterator[Ceph]:
    with running_ceph() as running:
        yield running


@pytest.fixture(scope="module")
def pool(ceph: Ceph) -> str:
    return ceph.new_pool()


@pytest.fixture
async def three_nodes(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[ThreeNodes]:
    """The host's QEMU has the driver for Ceph, which that of the lab's nodes lacks."""
    async with running_cluster(tmp_path_factory.mktemp("c"), await qemu_facts()) as cluster:
        yield cluster


@pytest.fixture
async def cluster(three_nodes: ThreeNodes, ceph: Ceph, pool: str) -> ThreeNodes:
    await asyncio.to_thread(ceph.empty, pool)
    store, entry = three_nodes.store, f"rbd: ceph\n\tmonhost {ceph.address}\n\tpool {pool}\n\tkrbd 0\n"
    await store.write("priv/ceph/ceph.keyring", ceph.keyring)
    await store.write("storage.cfg", f"{store.read('storage.cfg').text}\n{entry}")
    return three_nodes


async def add(cluster: ThreeNodes, name: str, **settings: str) -> None:
    await cluster.call("POST", "/storage", {"type": "rbd", "storage": name, **settings})


def qemu_io(path: object, command: str) -> str:
    done = subprocess.run(["qemu-io", "-f", "raw", "-c", command, str(path)], capture_output=True, text=True)
    return done.stdout + done.stderr


async def read(cluster: ThreeNodes, vmid: int, key: str = "scsi0") -> int:
    async with (
        cluster["n3"].service(Storages).volumes.open(cluster.config(vmid).disks[key].volume, "") as disk
    ):
        return int((await asyncio.to_thread(qemu_io, disk.path, "read -v 64k 1")).split()[1], 16)


async def images(cluster: ThreeNodes, storage: str = "ceph") -> list[str]:
    rows = await cluster.call("GET", f"/nodes/n3/storage/{storage}/content")
    return [row["volid"].partition(":")[2] for row in rows]


async def address(cluster: ThreeNodes, vmid: int) -> RbdAddress:
    """Returns the address with which a guest's QEMU has opened its disk."""
    guest = cluster[cluster.node_of(vmid)].service(GuestManager).require_running(vmid)
    return RbdAddress.of(await block_nodes.current_file(guest.monitor, "scsi0"))


async def test_a_guest_s_life(cluster: ThreeNodes, ceph: Ceph):
    await cluster.create(100, scsi0=DISK, ide2="ceph:cloudinit", start=1)
    vm = cluster.vm(100)
    await cluster.write(100, 7)
    await cluster.run("POST", f"{vm}/snapshot", {"snapname": "one"})
    await cluster.write(100, 8)
    await cluster.run("PUT", f"{vm}/resize", {"disk": "scsi0", "size": "8M"})
    await cluster.run("POST", f"{vm}/clone", {"newid": 101})
    await cluster.run("POST", f"{vm}/clone", {"newid": 102, "snapname": "one"})
    assert [await read(cluster, vmid) for vmid in (100, 101, 102)] == [8, 8, 7]
    assert [key.split("-")[1] for key in ceph.guests_keys()] == ["100", "100"]
    await cluster.run("POST", f"{vm}/migrate", {"target": "n2", "online": 1})
    vm = cluster.vm(100)
    await cluster.write(100, 9)
    await cluster.run("POST", f"{vm}/snapshot", {"snapname": "two"})
    await cluster.run("DELETE", f"{vm}/snapshot/two")
    await cluster.run("POST", f"{vm}/snapshot/one/rollback")
    assert await read(cluster, 100) == 7
    for vmid in (100, 101, 102):
        await cluster.run("DELETE", cluster.vm(vmid))
    assert (await images(cluster), ceph.guests_keys()) == ([], [])
    assert {path.name for path in cluster.root.glob("*/run/qemu/ceph/*/*")} == {"admin.conf"}


async def test_disks_move_in_and_out_and_come_back_from_a_backup(cluster: ThreeNodes):
    await cluster.create(100, scsi0="local:0.004", start=1)
    vm = cluster.vm(100)
    await cluster.write(100, 7)
    await cluster.run("POST", f"{vm}/move_disk", {"disk": "scsi0", "storage": "ceph", "delete": 1})
    assert await read(cluster, 100) == 7
    await cluster.write(100, 8)
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "shared"})
    await cluster.run("POST", f"{vm}/move_disk", {"disk": "scsi0", "storage": "local", "delete": 1})
    assert (cluster.read(100), await images(cluster)) == (8, [])
    [backup] = await cluster.call("GET", "/nodes/n1/storage/shared/content", {"content": "backup"})
    await cluster.run("POST", "/nodes/n2/qemu", {"vmid": 101, "archive": backup["volid"]})
    assert await read(cluster, 101) == 8


async def test_the_ways_of_stopped_disks(cluster: ThreeNodes):
    await cluster.create(100, scsi0=DISK, start=1)
    vm = cluster.vm(100)
    await cluster.call("PUT", f"{vm}/config", {"scsi1": DISK})
    await cluster.write(100, 7)
    await cluster.write(100, 5, "scsi1")
    await cluster.run("POST", f"{vm}/status/stop")
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "shared"})
    [backup] = await cluster.call("GET", "/nodes/n1/storage/shared/content", {"content": "backup"})
    await cluster.run("POST", "/nodes/n2/qemu", {"vmid": 101, "archive": backup["volid"], "live-restore": 1})
    await cluster.create(102, scsi0="ceph:0,import-from=ceph:vm-100-disk-0")
    await cluster.create(103, scsi0="local:0,import-from=ceph:vm-100-disk-0")
    await cluster.run("POST", f"{vm}/move_disk", {"disk": "scsi1", "target-vmid": 102})
    await cluster.run("PUT", f"{vm}/resize", {"disk": "scsi0", "size": "8M"})
    for storage in ("local", "ceph"):
        await cluster.run("POST", f"{vm}/move_disk", {"disk": "scsi0", "storage": storage, "delete": 1})
    assert [await read(cluster, vmid) for vmid in (100, 101, 102)] == [7, 7, 7]
    assert (cluster.read(103), await read(cluster, 102, "scsi1")) == (7, 5)


async def test_a_guest_s_key_opens_its_own_disk_and_reads_its_base(cluster: ThreeNodes, ceph: Ceph):
    await cluster.create(100, scsi0=DISK, start=1)
    await cluster.write(100, 7)
    await cluster.run("POST", f"{cluster.vm(100)}/status/stop")
    await cluster.run("POST", f"{cluster.vm(100)}/template")
    await cluster.run("POST", f"{cluster.vm(100)}/clone", {"newid": 101})
    await cluster.create(102, scsi0=DISK)
    await cluster.run("POST", f"{cluster.vm(101)}/status/start")
    own = await address(cluster, 101)
    assert "verification failed" not in (text := qemu_io(own.path, "read -P 7 64k 64k")) and "64 KiB" in text
    await cluster.write(101, 8)
    for other in ("vm-102-disk-0", "base-100-disk-0"):
        assert "not permitted" in qemu_io(str(own.path).replace(own.image, other, 1), "write 0 4k")
    assert ceph.keyring.count(own.conf.read_text().split('key = "')[1].split('"')[0]) == 0
    assert await images(cluster) == ["base-100-disk-0", "base-100-disk-0/vm-101-disk-0", "vm-102-disk-0"]
    with pytest.raises(KvorumError, match="linked clone"):
        await cluster.run("DELETE", cluster.vm(100))


@pytest.mark.parametrize("has_written", [True, False])
async def test_a_failover_locks_the_old_qemu_out(cluster: ThreeNodes, ceph: Ceph, pool: str, has_written):
    """A program that n1 has left behind stands for its QEMU, which the watchdog has failed to end."""
    await cluster.create(100, scsi0=DISK)
    path = (await cluster.call("GET", "/nodes/n3/storage/ceph/content/vm-100-disk-0"))["path"]
    pipe = asyncio.subprocess.PIPE
    old = await asyncio.create_subprocess_exec(
        "qemu-io", "-f", "raw", "-t", "none", path, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT
    )
    await old.stdout.readuntil(b"qemu-io> ")
    await cluster.manage(100)
    if has_written:
        await cluster.write(100, 7)
    await cluster["n1"].kill()
    await until(lambda: cluster.runs_on(100))
    await cluster.write(100, 8)
    output, _ = await old.communicate(b"write -P 9 64k 64k\n")
    assert b"write failed" in output and await read(cluster, 100) == 8
    [start] = await cluster.tasks(cluster.node_of(100), "qmstart")
    assert start.succeeded


async def test_an_image_that_kvorum_did_not_name_is_left_alone(cluster: ThreeNodes, ceph: Ceph, pool: str):
    """The names are those that ``rbd ls -l`` shows for a pool of Proxmox VE."""
    ceph.python(
        f"io = cluster.open_ioctx({pool!r})\n"
        "for name in ('base-9000-disk-0', 'vm-100-state-old', 'csi-vol-1', 'vm-backup'):\n"
        "    rbd.RBD().create(io, name, 4 << 20)\n"
        "with rbd.Image(io, 'base-9000-disk-0') as base:\n"
        "    base.write(b'\\7', 65536); base.create_snap('__base__'); base.protect_snap('__base__')\n"
        "rbd.RBD().clone(io, 'base-9000-disk-0', '__base__', io, 'vm-100-disk-0')\n"
        "with rbd.Image(io, 'vm-100-disk-0') as disk: disk.create_snap('old')"
    )
    clone = "base-9000-disk-0/vm-100-disk-0"
    assert await images(cluster) == ["base-9000-disk-0", clone, "vm-100-state-old"]
    settings = f"memory: 32\nvga: none\nscsihw: virtio-scsi-pci\nscsi0: ceph:{clone},size=4M\n"
    await cluster.store.write(
        "nodes/n1/qemu-server/100.conf", f"parent: old\n{settings}\n[old]\nsnaptime: 1700000000\n{settings}"
    )
    await cluster.run("POST", f"{cluster.vm(100)}/status/start")
    await cluster.write(100, 8)
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot/old/rollback")
    assert await read(cluster, 100) == 7
    with pytest.raises(KvorumError, match="not a disk in Ceph"):
        await cluster.run("DELETE", "/nodes/n1/storage/ceph/content/csi-vol-1")


async def test_a_user_that_may_create_no_keys_works_and_is_reported(
    cluster: ThreeNodes, ceph: Ceph, pool: str
):
    ceph.python(f"rbd.RBD().namespace_create(cluster.open_ioctx({pool!r}), 'team')")
    caps = ["mon", "profile rbd", "osd", f"profile rbd pool={pool} namespace=team"]
    [user] = ceph.command("auth get-or-create", entity="client.team", caps=caps)
    place = {"monhost": ceph.address, "pool": pool, "namespace": "team"}
    await add(cluster, "team", **place, username="team", keyring=user["key"])
    await cluster.create(100, scsi0=DISK.replace("ceph", "team"))
    await cluster.manage(100)
    await cluster.write(100, 7)
    assert (await address(cluster, 100)).user == "team"
    assert (await images(cluster), await images(cluster, "team")) == ([], ["vm-100-disk-0"])
    storages = cluster["n2"].service(Storages)
    for entry in storages.config().entries:
        await storages.state(entry, 60)
    assert [(each.code, each.object.id) for each in await find_problems("ceph-pools", storages, "n2")] == [
        ("ceph-key-shared", "team")
    ]
    await cluster["n1"].kill()
    await until(lambda: cluster.runs_on(100))
    await cluster.write(100, 8)


async def test_a_disk_s_key_is_kept_and_its_rights_are_corrected(cluster: ThreeNodes, ceph: Ceph):
    await cluster.create(100, scsi0=DISK)
    pool = cluster["n1"].service(Storages).get("ceph").client
    first = await pool.call("grant", "vm-100-disk-0", 100)
    [user] = ceph.command("auth get", entity=f"client.{first['user']}")
    ceph.command("auth caps", entity=user["entity"], caps=["mon", "allow r"])
    assert await pool.call("grant", "vm-100-disk-0", 100) == first
    assert ceph.command("auth get", entity=user["entity"]) == [user]


async def test_a_guest_that_gets_no_readable_key_runs_and_is_reported(cluster: ThreeNodes):
    """Debian's Ceph knows only one type of key, so the worker's answer is made up."""
    call, storages = client.Client.call, cluster["n1"].service(Storages)

    async def refusing(self: client.Client, operation: str, *arguments: object, **options):
        return (
            {"lacks": "type"} if operation == "grant" else await call(self, operation, *arguments, **options)
        )

    cluster.patch.setattr(client.Client, "call", refusing)
    await cluster.create(100, scsi0=DISK, start=1)
    await cluster.write(100, 7)
    await storages.state(storages.get("ceph").entry, 60)
    [problem] = await find_problems("ceph-pools", storages, "n1")
    assert (problem.code, problem.values["guests"]) == ("ceph-key-type", "100")
    await cluster.run("POST", f"{cluster.vm(100)}/status/stop")
    assert await find_problems("ceph-pools", storages, "n1") == [] and await read(cluster, 100) == 7


async def test_the_manual_s_user_makes_keys_and_uses_a_data_pool(cluster: ThreeNodes, ceph: Ceph, pool: str):
    data = ceph.new_pool()
    rights = f"profile rbd pool={pool}, profile rbd pool={data}"
    caps = ["mon", "profile rbd, allow service auth rwx", "osd", rights]
    [user] = ceph.command("auth get-or-create", entity="client.nodes", caps=caps)
    place = {"monhost": ceph.address, "pool": pool, "data-pool": data}
    await add(cluster, "own", **place, username="nodes", keyring=user["key"])
    await cluster.create(100, scsi0=DISK.replace("ceph", "own"), start=1)
    await cluster.write(100, 7)
    assert [f"client.{(await address(cluster, 100)).user}"] == ceph.guests_keys()
    assert ceph.python(
        f"result = sum('rbd_data' in o.key for o in cluster.open_ioctx({data!r}).list_objects())"
    )
    await cluster.run("POST", f"{cluster.vm(100)}/status/stop")
    await cluster.run("DELETE", cluster.vm(100))
    assert ceph.guests_keys() == []
    ceph.command("osd pool create", pool="forbidden", pg_num=1, autoscale_mode="off")
    for name, reason in (("forbidden", "may not use the data pool 'forbidden'"), ("nope", "no pool 'nope'")):
        await cluster.call("PUT", "/storage/own", {"data-pool": name})
        with pytest.raises(KvorumError, match=reason):
            await cluster.create(100, scsi0=DISK.replace("ceph", "own"))


async def test_a_second_entry_for_the_pool_does_not_free_a_guest_s_disk(
    cluster: ThreeNodes, ceph: Ceph, pool: str
):
    caps = ["mon", "profile rbd", "osd", "profile rbd"]
    [user] = ceph.command("auth get-or-create", entity="client.second", caps=caps)
    place = {"monhost": f"{ceph.address}:6789 {ceph.address}:1", "pool": pool}
    await add(cluster, "alias", **place, username="second", keyring=user["key"])
    await cluster.create(100, scsi0=DISK)
    await cluster.run("POST", "/kvorum/nodes/n1/rescan")
    assert not cluster.config(100).unused
    with pytest.raises(KvorumError, match="VM 100"):
        await cluster.run("DELETE", "/nodes/n1/storage/alias/content/vm-100-disk-0")


async def test_the_monitors_of_a_storage_come_only_from_where_its_folder_is_named(cluster: ThreeNodes):
    await cluster.store.write("priv/ceph/other.conf", "[global]\nmon_host = 127.0.0.1:1\n")
    with pytest.raises(KvorumError, match="set 'monhost'"):
        await add(cluster, "other", keyring="unread")


async def test_a_full_pool_can_be_emptied(cluster: ThreeNodes, ceph: Ceph):
    pool = ceph.new_pool()
    await add(cluster, "full", monhost=ceph.address, pool=pool, keyring=ceph.keyring)
    await cluster.create(100, scsi0=DISK.replace("ceph", "full"))
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot", {"snapname": "one"})
    await asyncio.to_thread(
        ceph.python,
        f"command('osd pool set-quota', pool={pool!r}, field='max_objects', val='1')\nimport time\n"
        f"while not any('full' in each['flags_names'] for each in command('osd dump')['pools']):\n"
        "    time.sleep(0.2)",
    )
    with pytest.raises(TaskFailed, match="is full"):
        await cluster.run("POST", f"{cluster.vm(100)}/status/start")
    await cluster.run("DELETE", f"{cluster.vm(100)}/snapshot/one")
    await cluster.run("DELETE", cluster.vm(100))
    assert await images(cluster, "full") == []


async def test_a_stalled_pool_of_others_does_not_keep_a_guest_from_starting(cluster: ThreeNodes, ceph: Ceph):
    await cluster.create(100, scsi0=DISK)
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot", {"snapname": "one"})
    ceph.command("osd pool create", pool="stalled", pg_num=1, autoscale_mode="off", size=3)
    try:
        ceph.command("osd pool set", pool="stalled", var="min_size", val="2")
        await cluster.run("POST", f"{cluster.vm(100)}/status/start")
        await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2", "online": 1})
    finally:
        ceph.command("osd pool rm", pool="stalled", pool2="stalled", yes_i_really_really_mean_it=True)
    assert cluster.runs_on(100) == "n2"


async def test_wrong_settings_are_refused_with_their_reason(
    cluster: ThreeNodes, ceph: Ceph, pool: str, monkeypatch
):
    monkeypatch.setattr(client, "CONNECT_DEADLINE_S", 3)
    caps = ["mon", "profile rbd", "osd", "profile rbd pool=other"]
    [blind] = ceph.command("auth get-or-create", entity="client.blind", caps=caps)
    right = {"monhost": ceph.address, "pool": pool, "keyring": ceph.keyring}
    for wrong, reason in (
        ({"keyring": blind["key"]}, "refuses the key of client.admin"),
        ({"keyring": blind["key"], "username": "blind"}, "client.blind may not use pool"),
        ({"keyring": ""}, "set 'keyring'"),
        ({"pool": "nope"}, "has no pool 'nope'"),
        ({"data-pool": "nope"}, "pool 'nope'"),
        ({"namespace": "nope"}, "has no namespace 'nope'"),
        ({"monhost": f"{ceph.address}:1"}, "no Ceph monitor answers"),
    ):
        with pytest.raises(KvorumError, match=reason):
            await add(cluster, "wrong", **right | wrong)
    assert "wrong" not in cluster.store.read("storage.cfg").text
    assert cluster.store.read("priv/ceph/wrong.keyring") is None


@pytest.mark.parametrize("daemon", ["ceph-mon", "ceph-osd"])
async def test_a_silent_cluster_hangs_nothing(cluster: ThreeNodes, ceph: Ceph, daemon: str, monkeypatch):
    await cluster.create(100, scsi0=DISK, start=1)
    await cluster.create(101, scsi0=DISK)
    await cluster.write(100, 7)
    with ceph.frozen(daemon), monkeypatch.context() as patch:
        patch.setattr(client, "CONNECT_DEADLINE_S", 1)
        patch.setattr(client, "TIMEOUTS", dict.fromkeys(client.TIMEOUTS, "1"))
        with pytest.raises(TaskFailed, match=r"no Ceph monitor answers|does not answer"):
            await cluster.run("POST", f"{cluster.vm(101)}/status/start")
        assert not (await cluster.call("GET", "/nodes/n1/storage/ceph/status"))["active"]
        assert (await cluster.call("GET", f"{cluster.vm(100)}/status/current"))["status"] == "running"
    await cluster.write(100, 8)
    await cluster.run("POST", f"{cluster.vm(101)}/status/start")
    assert await read(cluster, 100) == 8


async def test_twenty_guests_start_and_fail_over_at_once(cluster: ThreeNodes):
    vmids = range(100, 120)
    await asyncio.gather(*(cluster.create(vmid, scsi0=DISK) for vmid in vmids))
    await asyncio.gather(*map(cluster.manage, vmids))
    await asyncio.gather(*(cluster.write(vmid, vmid) for vmid in vmids))
    await cluster["n1"].kill()
    await until(lambda: all(map(cluster.runs_on, vmids)))
    assert [await read(cluster, vmid) for vmid in vmids] == list(vmids)
    await asyncio.gather(*(cluster.write(vmid, 1) for vmid in vmids))
    starts = [*await cluster.tasks("n2", "qmstart"), *await cluster.tasks("n3", "qmstart")]
    assert [task.succeeded for task in starts] == [True] * 20


async def test_a_plain_user_sees_that_ceph_can_spare_no_server(cluster: ThreeNodes, ceph: Ceph, pool: str):
    caps = ["mon", "profile rbd", "osd", f"profile rbd pool={pool}"]
    [user] = ceph.command("auth get-or-create", entity="client.plain", caps=caps)
    await cluster.call("DELETE", "/storage/ceph")
    await add(cluster, "plain", monhost=ceph.address, pool=pool, username="plain", keyring=user["key"])
    storages = cluster["n1"].service(Storages)
    assert await fragility(storages, "n1") == ""
    ceph.command("osd set", key="noup")
    try:
        ceph.command("osd down", ids=["0"])
        assert "storage 'plain' reports OSD_DOWN (1 osds down)" in await fragility(storages, "n1")
    finally:
        ceph.command("osd unset", key="noup")


async def test_a_running_guest_s_thin_disk_stays_thin(cluster: ThreeNodes):
    async def data_bytes(vmid: int) -> int:
        volume = cluster.config(vmid).disks["scsi0"].volume
        return await cluster["n3"].service(Storages).volumes.data_bytes(volume, 256 << 20)

    await cluster.create(100, scsi0="local:0.25", start=1)
    await cluster.create(102, scsi0="local:0.25", start=1)
    for vmid in (100, 102):
        await cluster.write(vmid, 7)
    await cluster.run("POST", f"{cluster.vm(100)}/move_disk", {"disk": "scsi0", "storage": "ceph"})
    await cluster.run("POST", f"{cluster.vm(100)}/clone", {"newid": 101})
    migration = {"target": "n2", "online": 1, "with-local-disks": 1, "targetstorage": "ceph"}
    await cluster.run("POST", f"{cluster.vm(102)}/migrate", migration)
    for vmid in (100, 101, 102):
        assert await read(cluster, vmid) == 7 and 0 < await data_bytes(vmid) <= 8 << 20


@needs_mounts
@pytest.mark.usefixtures("plain_runner")
async def test_a_running_container_is_copied_migrates_and_fails_over(cluster: ThreeNodes):
    async def note(vmid: int) -> str:
        await cluster.run("POST", f"/nodes/n1/lxc/{vmid}/status/start")
        return (root_of(cluster, "n1", vmid) / "note").read_text()

    ct = "/nodes/n1/lxc/200"
    await cluster.call("PUT", "/storage/ceph", {"content": "rootdir"})
    await create(cluster, storage="ceph", start=1)
    (root_of(cluster, "n1") / "note").write_text("old")
    await cluster.run("POST", f"{ct}/snapshot", {"snapname": "one"})
    (root_of(cluster, "n1") / "note").write_text("new")
    await cluster.run("POST", f"{ct}/clone", {"newid": 201})
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 200, "storage": "local"})
    [backup] = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    await cluster.run("POST", "/nodes/n1/lxc", {"vmid": 202, "ostemplate": backup["volid"], "restore": 1})
    await cluster.run("POST", f"{ct}/snapshot/one/rollback")
    assert [await note(vmid) for vmid in (200, 201, 202)] == ["old", "new", "new"]

    await cluster.run("POST", "/nodes/n1/lxc/201/status/stop")
    await cluster.call("POST", "/nodes/n1/lxc/201/template")
    await cluster.run("POST", "/nodes/n1/lxc/201/clone", {"newid": 203})
    assert await note(203) == "new"

    await cluster.run("POST", f"{ct}/migrate", {"target": "n2", "restart": 1})
    await cluster.manage(200)
    await cluster["n2"].kill()
    await until(lambda: cluster.runs_on(200))
    assert (root_of(cluster, cluster.runs_on(200)) / "note").read_text() == "old"
