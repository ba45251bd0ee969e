"""Tests which guests a pause contains."""

from __future__ import annotations

import pytest

from kvorum.guests.configs import parse_config
from kvorum.server.ha_pausable import CannotPause, ports
from kvorum.storage import StorageConfig

STORAGES = StorageConfig.parse("dir: local\n\tpath /a\n\ndir: san\n\tpath /b\n\tshared 1\n").entries
ROOT = "rootfs: local:100/vm-100-disk-0.raw\n"


def ports_of(folder: str, text: str) -> set[int]:
    config = parse_config(100, text, f"nodes/n1/{folder}/100.conf")
    return ports(config, {entry.id: entry for entry in STORAGES})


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
def test_a_guest_that_writes_only_to_its_node_needs_no_muted_port(folder: str, text: str) -> None:
    assert ports_of(folder, text) == set()


@pytest.mark.parametrize(
    ("folder", "text", "cause"),
    [
        ("qemu-server", "scsi0: san:100/vm-100-disk-0.qcow2\n", "storage 'san'"),
        ("qemu-server", "efidisk0: san:100/vm-100-disk-0.qcow2\n", "storage 'san'"),
        ("qemu-server", "scsi0: removed:100/vm-100-disk-0.qcow2\n", "storage 'removed'"),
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
def test_a_guest_that_reaches_further_cannot_be_paused(folder: str, text: str, cause: str) -> None:
    with pytest.raises(CannotPause, match=cause):
        ports_of(folder, text)
