"""Tests which guests a pause contains, and the repair of those whose shared disk has not outlasted it."""

from __future__ import annotations

import inspect
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from memory_store import MemoryStore

from kvorum.core.paths import Paths
from kvorum.guests.container.running import RunningContainer
from kvorum.guests.container.volumes import devices
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.gate import Kind, Operation
from kvorum.guests.qemu.io_errors import IoError
from kvorum.ha.status.reports import Outage
from kvorum.server import ha_pausable
from kvorum.server.ha_pausable import CannotPause, PausableGuests, ports
from kvorum.storage import Storages
from kvorum.storage.host import mount_table
from kvorum.storage.mounts import Mounts

STORAGES = """\
dir: local\n\tpath /a

dir: san\n\tpath /b\n\tshared 1

iscsi: luns\n\tportal 192.0.2.1\n\ttarget iqn.2005-10.org.example:vms

cephfs: ceph\n\tmonhost 192.0.2.1\n\tpath {root}/ceph

cifs: smb\n\tserver 192.0.2.1\n\tshare vms\n\tpath {root}/smb\n\toptions noatime,{options}

nfs: nfs\n\tserver 192.0.2.1\n\texport /vms\n\tpath {root}/nfs\n\toptions noatime,{options}
"""
ROOT = "rootfs: local:100/vm-100-disk-0.raw\n"
ON_NFS, ON_SMB = (f"scsi0: {storage}:100/vm-100-disk-0.raw" for storage in ("nfs", "smb"))
SHOWN = "rw,hard,proto=tcp,mountport=37005,mountproto=udp,addr=192.0.2.1"


class Node:
    """A node's storages, with a file in place of the kernel's mount table."""

    def __init__(self, root: Path) -> None:
        self.root, self.store = root, MemoryStore("n1")
        self.mounts = Mounts(root / "records", lambda storage: "", root / "mountinfo", lambda *command: "")
        self.storages = Storages(self.store, Paths.under(root), (), self.mounts)

    async def configure(self, options: str) -> None:
        await self.store.write("storage.cfg", STORAGES.format(root=self.root, options=options))

    async def mount(self, options: str = "", shown: str = SHOWN, pnfs: str = "not configured") -> None:
        await self.configure(options)
        (self.root / "mountinfo").write_text("")
        for storage in ("nfs", "smb"):
            self.mounts.ensure(self.storages.get(storage).mount)
        self.show("nfs", "nfs4", shown)
        self.show("smb", "cifs", shown)
        device = f"device 192.0.2.1:/vms mounted on {self.root}/nfs with fstype nfs4 statvers=1.1"
        (self.root / "mountstats").write_text(f"{device}\n\tnfsv4:\tacl=0x3,pnfs={pnfs},lease_time=90\n")

    def show(self, folder: str, type: str, options: str) -> None:
        with (self.root / "mountinfo").open("a") as table:
            table.write(f"1 1 0:40 / {(self.root / folder).resolve()} rw - {type} source {options}\n")

    def ports(self, text: str, folder: str = "qemu-server") -> set[int]:
        return ports(parse_config(100, text, f"nodes/n1/{folder}/100.conf"), self.storages)


@pytest.fixture
async def node(tmp_path: Path) -> Node:
    node = Node(tmp_path)
    await node.mount()
    return node


@pytest.mark.parametrize(
    ("folder", "text"),
    [
        ("qemu-server", "scsi0: local:100/vm-100-disk-0.qcow2\nusb0: host=1-2\n"),
        ("qemu-server", "ide2: san:iso/debian.iso,media=cdrom\nide0: san:100/vm-100-cloudinit.qcow2\n"),
        ("qemu-server", "args: -cpu host,+aes -device virtio-rng-pci\n"),
        ("lxc", ROOT + "mp0: /srv/media,mp=/media,ro=1\ndev0: /dev/null\n"),
        ("lxc", ROOT + "lxc.mount.entry: /dev/net/tun dev/net/tun none bind,create=file\n"),
    ],
)
def test_a_guest_that_writes_only_to_its_node_needs_no_muted_port(node: Node, folder: str, text: str) -> None:
    assert node.ports(text, folder) == set()


@pytest.mark.parametrize(
    ("folder", "text", "cause"),
    [
        ("qemu-server", "scsi0: san:100/vm-100-disk-0.qcow2\n", "storage 'san'"),
        ("qemu-server", "efidisk0: san:100/vm-100-disk-0.qcow2\n", "storage 'san'"),
        ("qemu-server", "scsi0: removed:100/vm-100-disk-0.qcow2\n", "storage 'removed'"),
        ("qemu-server", "scsi0: luns:0.0.1.scsi-36001405\n", "storage 'luns': it has the type iscsi"),
        ("qemu-server", "scsi0: ceph:100/vm-100-disk-0.raw\n", "storage 'ceph'"),
        ("qemu-server", f"{ON_NFS},cache=unsafe\n", "might not notice"),
        ("qemu-server", f"{ON_SMB},cache=writeback\n", "might not notice"),
        ("qemu-server", f"{ON_SMB},werror=report\n", "might not notice"),
        ("qemu-server", "efidisk0: smb:100/vm-100-disk-0.raw\n", "might not notice"),
        ("qemu-server", "tpmstate0: smb:100/vm-100-disk-0.raw\n", "might not notice"),
        ("lxc", "rootfs: smb:100/vm-100-disk-0.raw\n", "might not notice"),
        ("qemu-server", "scsi1: /dev/disk/by-id/wwn-1\n", "'scsi1'"),
        ("qemu-server", "hostpci0: mapping=card\n", "'hostpci0'"),
        ("qemu-server", "virtiofs0: media\n", "'virtiofs0'"),
        ("qemu-server", "args: -drive file=/mnt/nas/x\n", "'args'"),
        ("qemu-server", "args: -device vfio-pci,host=01:00.0\n", "'args'"),
        ("qemu-server", "hookscript: local:snippets/address.sh\n", "'hookscript'"),
        ("lxc", ROOT + "mp0: san:100/vm-100-disk-1.raw,mp=/data\n", "storage 'san'"),
        ("lxc", ROOT + "mp0: /mnt/nas,mp=/data,shared=1\n", "'mp0'"),
        ("lxc", ROOT + "lxc.mount.entry: /mnt/nas data none bind\n", "'lxc.mount.entry'"),
        ("lxc", ROOT + "lxc.net.1.type: macvlan\n", "'lxc.net.1.type'"),
    ],
)
def test_a_guest_that_reaches_further_cannot_be_paused(
    node: Node, folder: str, text: str, cause: str
) -> None:
    with pytest.raises(CannotPause, match=cause):
        node.ports(text, folder)


def test_a_guest_on_file_servers_needs_their_ports_muted(node: Node) -> None:
    assert node.ports(f"{ON_NFS},cache=writeback") == {2049}
    assert node.ports(ROOT + "mp0: nfs:100/vm-100-disk-1.raw,mp=/data", "lxc") == {2049}
    assert node.ports(f"{ON_SMB}\nefidisk0: nfs:100/vm-100-disk-1.raw") == {139, 445, 2049}


@pytest.mark.parametrize(
    ("disk", "option"),
    [
        *(
            (ON_NFS, each)
            for each in ("vers=3", "nconnect=4", "proto=tcp6", "port=0", "port=2049", "softreval")
        ),
        *((ON_SMB, each) for each in ("port=139", "nomultichannel", "max_channels=1")),
    ],
)
async def test_an_option_that_keeps_the_way_is_no_obstacle(node: Node, disk: str, option: str) -> None:
    await node.mount(option)
    assert node.ports(disk)


@pytest.mark.parametrize("source", ["the kernel", "the last mount", "the next mount"])
@pytest.mark.parametrize(
    ("disk", "option"),
    [
        *((ON_NFS, each) for each in ("proto=udp", "proto=rdma6", "rdma", "port=20490", "soft", "softerr")),
        *((ON_SMB, each) for each in ("port=4455", "rdma", "multichannel", "max_channels=12")),
    ],
)
async def test_an_option_that_changes_the_way_is_an_obstacle(
    node: Node, disk: str, option: str, source: str
) -> None:
    await node.mount(option * (source == "the last mount"), f"{SHOWN},{option * (source == 'the kernel')}")
    await node.configure(option * (source == "the next mount"))
    with pytest.raises(CannotPause, match=f"it is mounted with {option}[.]"):
        node.ports(disk)


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        (lambda node: node.mount(pnfs="LAYOUT_FLEX_FILES"), "mounted with pnfs"),
        (lambda node: node.mount(shown="proto=tcp,addr=127.0.0.1"), "this node is its server"),
        (lambda node: node.show("nfs/images", "ext4", "rw"), "nfs/images' is another file system"),
        (lambda node: node.show("nfs/images", "nfs4", "port=2050"), "mounted with port=2050"),
        (lambda node: (node.root / "mountinfo").write_text(""), "Kvorum has not mounted it"),
        (lambda node: (node.root / "records/nfs.json").unlink(), "Kvorum has not mounted it"),
    ],
)
async def test_a_mount_whose_way_is_in_doubt_is_an_obstacle(node: Node, change, cause: str) -> None:
    if inspect.isawaitable(result := change(node)):
        await result
    with pytest.raises(CannotPause, match=cause):
        node.ports(ON_NFS)


async def test_a_mount_behind_a_symbolic_link_is_found(tmp_path: Path) -> None:
    (real := tmp_path / "real").mkdir()
    (link := tmp_path / "link").symlink_to(real)
    node = Node(link)
    await node.mount()
    assert node.ports(ON_NFS) == {2049}
    node.show("nfs/images", "ext4", "rw")
    with pytest.raises(CannotPause, match="another file system"):
        node.ports(ON_NFS)


def test_a_mount_whose_name_only_begins_alike_is_no_obstacle(node: Node) -> None:
    node.show("nfs2", "ext4", "rw")
    assert node.ports(ON_NFS) == {2049}


def test_the_mount_table_is_parsed_only_when_it_has_changed(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mount_table, "Mounted", parsed := Mock(wraps=mount_table.Mounted))
    for _ in range(3):
        node.ports(ON_NFS)
        node.ports(ON_SMB)
    assert parsed.call_count == 2


OUTAGE = Outage(lost_at=1000, ended_at=1300)


def error(key: str = "scsi0", at: float = 1301.0, *, is_full: bool = False) -> IoError:
    return IoError(key=key, volume="", cause="write failed", at=at, is_full=is_full)


class Resumed:
    """VM 100 after ``OUTAGE``. scsi0 is shared, and scsi1 is local."""

    def __init__(self, node: Node) -> None:
        text = f"{ON_NFS}\nscsi1: local:100/vm-100-disk-1.raw\n"
        self.vm = Mock(vmid=100, status="running", io_error=None, passed_error=None)
        self.vm.config = parse_config(100, text, "nodes/n1/qemu-server/100.conf")
        self.vm.record.running_since = 900.0
        self.vm.refresh = AsyncMock(side_effect=lambda: self.vm.status)
        node.storages.status = AsyncMock()
        stop, resume = (AsyncMock(side_effect=partial(Operation, kind)) for kind in (Kind.STOP, Kind.RESUME))
        self.manager = Mock(storages=node.storages, stop=stop, resume=resume)
        self.manager.running.return_value = self.manager.vm.return_value = self.vm
        self.manager.gate.pause_of.return_value = ""
        self.volumes = Mock()
        self.guests = PausableGuests(self.manager, self.volumes, Paths.under(node.root))

    async def repairs(self) -> tuple[int, int]:
        """Repairs once. Returns how often the guest has been resumed and stopped."""
        await self.guests.repair(100, OUTAGE)
        return self.manager.resume.await_count, self.manager.stop.await_count


@pytest.fixture
def resumed(node: Node) -> Resumed:
    return Resumed(node)


async def test_a_vm_that_has_got_an_error_is_stopped_once_its_storage_answers(resumed: Resumed) -> None:
    assert await resumed.repairs() == (0, 0)
    resumed.vm.passed_error = error()
    resumed.manager.storages.status.side_effect = [None, object()]
    assert await resumed.repairs() == (0, 0)
    assert await resumed.repairs() == (0, 1)


async def test_a_vm_that_an_error_has_paused_is_resumed_and_stopped_only_if_that_does_not_help(
    resumed: Resumed,
) -> None:
    resumed.vm.io_error, resumed.vm.status = error(), "io-error"
    assert [await resumed.repairs() for _ in range(6)] == [(1, 0), (2, 0), (3, 0), (4, 0), (5, 0), (5, 1)]


@pytest.mark.parametrize(
    "change",
    [
        lambda it: setattr(it.vm, "passed_error", error("scsi1")),
        lambda it: setattr(it.vm, "passed_error", error(at=999.0)),
        lambda it: setattr(it.vm, "passed_error", error(at=9000.0)),
        lambda it: it.vm.configure_mock(io_error=error(is_full=True), passed_error=None, status="io-error"),
        lambda it: it.vm.configure_mock(io_error=error(), passed_error=None),
        lambda it: setattr(it.vm.record, "running_since", 1305.0),
        lambda it: setattr(it.manager.gate.pause_of, "return_value", "paused by HA"),
    ],
    ids=[
        "a local disk",
        "an old error",
        "hours later",
        "a full storage",
        "a late report",
        "restarted",
        "paused again",
    ],
)
async def test_an_error_that_the_pause_has_not_left_stops_no_vm(resumed: Resumed, change) -> None:
    resumed.vm.passed_error = error()
    change(resumed)
    assert await resumed.repairs() == (0, 0)


async def test_a_container_whose_shared_volume_has_errors_is_stopped(
    resumed: Resumed, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = parse_config(100, ROOT + "mp0: nfs:100/vm-100-disk-1.raw,mp=/data\n", "nodes/n1/lxc/100.conf")
    container = Mock(RunningContainer, vmid=100, config=config, running_since=900.0)
    resumed.manager.running.return_value, resumed.manager.vm.return_value = container, None
    entries = [SimpleNamespace(key=key, device=key, volume="", read_only=False) for key in ("rootfs", "mp0")]
    resumed.volumes.in_use.return_value.record.entries = entries
    errors = {"rootfs": 1, "mp0": 0}
    monkeypatch.setattr(devices, "error_count", errors.get)
    assert await resumed.repairs() == (0, 0)
    errors["mp0"] = 1
    assert await resumed.repairs() == (0, 0), "the outage was long ago"
    monkeypatch.setattr(ha_pausable, "time", SimpleNamespace(time=lambda: OUTAGE.ended_at + 60))
    assert await resumed.repairs() == (0, 1)


async def test_a_link_that_flaps_gets_its_vm_resumed_after_each_pause(resumed: Resumed) -> None:
    resumed.vm.io_error, resumed.vm.status = error(), "io-error"
    for number in range(8):
        await resumed.guests.repair(100, Outage(OUTAGE.ended_at + 10 * number, OUTAGE.ended_at + 100))
    assert (resumed.manager.resume.await_count, resumed.manager.stop.await_count) == (8, 0)
