"""Tests storages on a real NFS server and a real SMB server. The servers and clients run in one VM."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from lab_tools.vm import Vm

pytestmark = pytest.mark.timeout(600)
NFS_SERVER = """
modprobe -a nfsd nfs nfsv4 sch_netem
mkdir -p /srv/nas /var/lib/nfs/v4recovery
mount -t tmpfs nas /srv/nas
mount -t nfsd nfsd /proc/fs/nfsd
touch /etc/exports /var/lib/nfs/etab /var/lib/nfs/rmtab
exportfs -o rw,no_root_squash,fsid=0 127.0.0.0/8:/srv/nas
rpc.mountd --no-nfs-version 3 </dev/null >/dev/null 2>&1
rpc.nfsd --no-nfs-version 3 --no-udp 2
echo 1 >/proc/fs/nfsd/v4_end_grace  # there is nobody to wait for
"""
SMB_SERVER = """
modprobe -a cifs ksmbd sch_netem
mkdir -p /srv/share /etc/ksmbd
mount -t tmpfs share /srv/share
printf '[global]\\n[Data]\\npath = /srv/share\\nread only = no\\n' >/etc/ksmbd/ksmbd.conf
for start in "ksmbd.adduser --add --password=to,my=cat root" ksmbd.mountd; do
    $start </dev/null >/tmp/ksmbd.log 2>&1 || { cat /tmp/ksmbd.log; exit 1; }
done
"""
CONFIG = """
nfs: nas
	server 127.0.0.1
	export /
	options vers=4.2,timeo=10
	content images,backup

cifs: share
	server 127.0.0.1
	share Data
	username root
	options echo_interval=3
	content images,backup
"""
CYCLE = """
import asyncio, json, subprocess, sys
from pathlib import Path
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.storage import Storages
from kvorum.storage.kinds.network import directory
from memory_store import MemoryStore
from permits import ANYTHING

name, config = sys.argv[1:]
DEADLINE_S = directory.CHECK_DEADLINE_S = 100.0  # an emulated processor is slow
MIB = 1 << 20

def network(change):
    subprocess.run(["tc", "qdisc", change, "dev", "lo", "root", "netem", "loss", "100%"], check=True)

async def error_of(work):
    try:
        await work
    except KvorumError as error:
        return str(error)

async def main():
    store = MemoryStore("vm")
    await store.write("storage.cfg", config)
    await store.write("priv/storage/share.pw", "password=to,my=cat\\n")
    storages = Storages(store, Paths.under(Path("/tmp/node")), ())
    entry = storages.config().get(name)
    for _ in range(20):  # the kernel's SMB server begins to listen a moment after its daemon
        report = {"first": (await storages.state(entry, DEADLINE_S)).error}
        if not report["first"]:
            break
        await asyncio.sleep(1)
    if report["first"]:
        sys.exit(report["first"])
    kind = storages.get(name)
    volume = await kind.allocate(100, 4 * MIB, "qcow2")
    await kind.snapshot(volume, "before")
    report["files"] = [str(path) for path in Path("/srv", name).rglob("*.qcow2")]
    network("add")
    try:
        report["silent"] = (await storages.state(entry, DEADLINE_S)).error
        report["list"] = await error_of(storages.content(name))
        report["allocate"] = await error_of(kind.allocate(100, MIB))
    finally:
        network("delete")
    while (await storages.state(entry, DEADLINE_S)).error:
        await asyncio.sleep(0.1)
    report["size"] = await kind.size(volume)
    report["freed"] = await kind.free(volume, ANYTHING)
    await store.write("storage.cfg", "dir: local\\n\\tpath /tmp\\n")
    await storages.release_mounts()
    while f" /mnt/pve/{name} " in Path("/proc/self/mountinfo").read_text():
        await asyncio.sleep(0.1)
        await storages.release_mounts()
    print(json.dumps(report))

asyncio.run(main())
"""
OUTAGE = """
import asyncio, mmap, os, subprocess, sys, time
from pathlib import Path
from kvorum.core.paths import Paths
from kvorum.storage import Storages
from kvorum.storage.kinds.network import directory
from memory_store import MemoryStore

name, config = sys.argv[1:]
directory.CHECK_DEADLINE_S = 100.0  # an emulated processor is slow
# With echo_interval=3, SMB gives up after about 20 s.
CUT = "sleep 3; tc qdisc add dev lo root netem loss 100%; sleep 45; tc qdisc delete dev lo root; sleep 3"

async def disk():
    store = MemoryStore("vm")
    await store.write("storage.cfg", config)
    await store.write("priv/storage/share.pw", "password=to,my=cat\\n")
    kind = Storages(store, Paths.under(Path("/tmp/node")), ()).get(name)
    return kind.path(await kind.allocate(101, 1 << 20, "raw")), kind.capabilities.waits

def failure(descriptor, block):
    try:
        os.pwrite(descriptor, block, 0)
        os.fdatasync(descriptor)
        os.preadv(descriptor, [block], 4096)
    except OSError as error:
        return error.strerror

path, waits = asyncio.run(disk())
outage = subprocess.Popen(["sh", "-ec", CUT])  # a later child would wait as it closes the open file
descriptor, block, has_failed = os.open(path, os.O_RDWR | os.O_DIRECT), mmap.mmap(-1, 4096), False
while outage.poll() is None:
    has_failed |= bool(failure(descriptor, block))
assert outage.returncode == 0 and has_failed != waits
deadline = time.monotonic() + 120
while error := failure(descriptor, block):  # a paused VM repeats its request on the same file
    assert time.monotonic() < deadline, error
print("done")
"""
IMPORT = """
import asyncio, os, subprocess, sys
from pathlib import Path
from kvorum.storage.images import inspection, operations

inspection.INFO_TIMEOUT_S = 200.0  # an emulated processor is slow
folder, data = Path(sys.argv[1]), os.urandom(1 << 20)
Path("/tmp/data.raw").write_bytes(data)
subprocess.run(["qemu-img", "convert", "-O", "qcow2", "/tmp/data.raw", folder / "source.qcow2"], check=True)
subprocess.run(["truncate", "-s", "1M", "/tmp/device.raw"], check=True)
device = subprocess.check_output(["losetup", "--find", "--show", "/tmp/device.raw"], text=True).strip()
volume = Path("/dev", folder.name)
volume.symlink_to(device)  # like a logical volume

async def main():
    source = folder / "source.qcow2"
    for target in (volume, folder / "target.raw"):
        info = await inspection.check_importable(source, raw=True)
        options = ["-n"] if target.exists() else []
        await operations.convert(source, info.format, [*options, "-O", "raw", str(target)])
        assert target.read_bytes() == data
        source = target
    print("done")

asyncio.run(main())
"""


@pytest.fixture(scope="module")
def nfs_server(boot_real_kernel: Callable[[], Vm]) -> Vm:
    machine = boot_real_kernel()
    machine.shell(NFS_SERVER)
    return machine


@pytest.fixture(scope="module")
def smb_server(boot_real_kernel: Callable[[], Vm]) -> Vm:
    machine = boot_real_kernel()
    machine.shell(SMB_SERVER)
    return machine


def check_cycle(machine: Vm, name: str) -> None:
    """Uses a storage, disconnects and reconnects its server, and removes the storage."""
    report: dict[str, Any] = json.loads(machine.python(CYCLE, name, CONFIG, timeout_s=300.0))
    print(report)
    assert report["files"] == [f"/srv/{name}/images/100/vm-100-disk-0.qcow2"]
    for step in ("silent", "list", "allocate"):
        assert f"'{name}' does not answer; check the server '127.0.0.1'" in report[step]
    assert report["size"] == 4 << 20 and report["freed"]


def test_an_nfs_storage_is_inactive_without_its_server_and_recovers(nfs_server: Vm) -> None:
    check_cycle(nfs_server, "nas")


def test_an_smb_storage_is_inactive_without_its_server_and_recovers(smb_server: Vm) -> None:
    check_cycle(smb_server, "share")


@pytest.mark.parametrize(("server", "name"), [("nfs_server", "nas"), ("smb_server", "share")])
def test_requests_wait_for_a_server_or_can_be_repeated_when_it_is_back(
    request: pytest.FixtureRequest, server: str, name: str
) -> None:
    machine: Vm = request.getfixturevalue(server)
    assert "done" in machine.python(OUTAGE, name, CONFIG, timeout_s=400.0)


def test_a_mount_hangs_while_its_server_is_gone_and_recovers(nfs_server: Vm) -> None:
    nfs_server.shell("mkdir -p /mnt/nas; mount -t nfs -o vers=4.2,hard,timeo=10 127.0.0.1:/ /mnt/nas")
    nfs_server.run("tee", "/mnt/nas/disk", input="of a guest")
    assert nfs_server.run("cat", "/srv/nas/disk").stdout == "of a guest"

    nfs_server.shell("tc qdisc add dev lo root netem loss 100%")
    hanging = nfs_server.run(
        "timeout", "--signal=KILL", "3", "stat", "--file-system", "/mnt/nas", check=False
    )
    assert hanging.returncode and not hanging.stdout

    nfs_server.shell("tc qdisc delete dev lo root")
    assert "nfs" in nfs_server.run("stat", "--file-system", "/mnt/nas").stdout


@pytest.mark.parametrize(
    ("server", "mount"),
    [
        ("nfs_server", "-t nfs -o vers=4.2 127.0.0.1:/"),
        ("smb_server", "-t cifs -o username=root //127.0.0.1/Data"),
    ],
    ids=["nfs", "smb"],
)
def test_a_sandboxed_import_reads_and_writes_file_servers_and_devices(
    request: pytest.FixtureRequest, server: str, mount: str
) -> None:
    machine: Vm = request.getfixturevalue(server)
    folder = f"/mnt/{server}"
    machine.shell(f"modprobe loop; mkdir {folder}; PASSWD='to,my=cat' mount {mount} {folder}")
    assert "done" in machine.python(IMPORT, folder, timeout_s=500.0)
