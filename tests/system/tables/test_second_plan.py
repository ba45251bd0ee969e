"""Replays Terraform's providers of bpg and Telmate: create, read, change and read again.

After each change, the next plan must be empty: the provider decodes the answer, and finds what it has sent.
"""

from __future__ import annotations

import asyncio
import re
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import pytest
from api_objects import Client, Values
from api_schema import template_of
from container_files import make_tree
from go_types import type_faults
from plain_containers import cluster, image, needs_mounts, plain_runner  # noqa: F401  # fixtures
from three_nodes import ThreeNodes

pytestmark = pytest.mark.timeout(300)

QEMU, LXC, NETWORK = "/nodes/n1/qemu", "/nodes/n1/lxc", "/nodes/n1/network"
NOT_READ = {"vmid", "ostemplate", "storage", "start", "pool", "delete", "cipassword", "digest"}
"""The parameters that a provider doesn't compare with the answer."""
WITH_PARTS = re.compile(r"(scsi|ide|efidisk|net|mp|ipconfig)\d+|agent|cpu|vga|rootfs|features|startup")
CHOSEN = {"", "file", "volume", "size", "format", "import-from", "hwaddr", "model", "virtio", "type"}
"""The parts that the server chooses or writes in another form, such as a new disk's name."""
COMPUTED = {"digest", "lxc", "meta", "smbios1", "vmgenid", "boot", "ostype"}
"""The settings of a guest that a provider takes from the server, unless the user names them."""


def parts(text: str) -> dict[str, str]:
    """Returns a property string's parts. The one without a name has the key ""."""
    return {part.rpartition("=")[0]: part.rpartition("=")[2] for part in text.split(",") if part}


def comparable(key: str, value: object) -> object:
    """Returns a setting as a provider holds it. A switch that is off equals one that is missing."""
    if key == "tags":
        return sorted(str(value).split(";"))
    if WITH_PARTS.fullmatch(key):
        own = parts(str(value))
        if key in ("agent", "cpu", "vga"):  # the first part may lose its name
            return sorted(own.values())
        return {name: part for name, part in own.items() if name not in CHOSEN and part != "0"}
    return str(value)


@dataclass
class Provider:
    """Sends a provider's requests, and keeps what each resource should be."""

    client: Client

    async def read(self, path: str) -> Any:
        answer = await self.client.call("GET", path)
        assert not list(type_faults("GET", str(template_of("GET", path)), answer))
        return answer

    async def plan(self, guest: str, wanted: Values) -> dict[str, tuple[object, object]]:
        """Returns the settings of a guest that an apply would change, each as wanted and as found."""
        found = await self.read(f"{guest}/config")
        await self.read(f"{guest}/status/current")
        keys = {*wanted, *(key for key in found if key not in COMPUTED)} - NOT_READ
        pairs = {
            key: (comparable(key, wanted.get(key, "")), comparable(key, found.get(key, "")))
            for key in keys
            if not key.startswith(("kvorum-", "machine."))  # Go skips what it doesn't know
        }
        return {key: pair for key, pair in pairs.items() if pair[0] != pair[1]}

    async def manage(self, guest: str, created: Values, *changes: Values) -> None:
        """Creates a guest and changes it. Like the providers, an update names each disk by its volume."""
        await self.client.call("POST", guest.rpartition("/")[0], created)
        wanted = dict(created)
        assert await self.plan(guest, wanted) == {}
        for change in changes:
            found = await self.read(f"{guest}/config")
            volumes = {key: str(value).split(",")[0] for key, value in found.items()}
            change = {key: str(value).format_map(volumes) for key, value in change.items()}
            await self.client.call("PUT", f"{guest}/config", change)
            deleted = change.get("delete", "").split(",")
            wanted = {key: value for key, value in (wanted | change).items() if key not in deleted}
            assert await self.plan(guest, wanted) == {}


@pytest.fixture
async def provider(cluster: ThreeNodes) -> Provider:  # noqa: F811
    await cluster.call("PUT", "/storage/local", {"content": "images,rootdir,import,iso"})
    return Provider(Client(cluster))


async def download(provider: Provider) -> str:
    """bpg replaces the file, and every VM that is made of it, if its size is not the URL's length."""
    image = provider.client.cluster.root / "cloud.qcow2"
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", image, "8M"], check=True)
    data = image.read_bytes()

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        body = b"" if (await reader.readuntil(b"\r\n\r\n")).startswith(b"HEAD") else data
        writer.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n" % len(data) + body)
        writer.close()
        await writer.wait_closed()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/cloud.qcow2"
        wanted = {"url": url, "content": "import", "filename": "cloud.qcow2"}
        await provider.client.call("POST", "/nodes/n1/storage/local/download-url", wanted)
    (file,) = await provider.read("/nodes/n1/storage/local/content")
    assert file["size"] == len(data)
    return str(file["volid"])


async def interface_plan(provider: Provider, wanted: Values) -> Mapping[str, object]:
    """bpg finds an interface in the list, and compares these fields. Its comment is trimmed."""
    (found,) = [row for row in await provider.read(NETWORK) if row["iface"] == wanted["iface"]]
    keys = ("cidr", "cidr6", "gateway", "mtu", "comments", "bridge_ports", "vlan-id", "vlan-raw-device")
    return {
        key: found.get(key) for key in keys if str(found.get(key, "")).strip() != str(wanted.get(key, ""))
    }


async def test_the_second_plan_of_vms_and_interfaces_is_empty(provider: Provider) -> None:
    call = provider.client.call
    disk = "aio=io_uring,backup=1,cache=none,discard=ignore,iothread=0,replicate=1,ssd=0"
    by_bpg = {
        "vmid": 100, "name": "web", "description": "x", "tags": "b;a", "acpi": 1, "bios": "ovmf",
        "agent": "enabled=1,fstrim_cloned_disks=0,type=virtio", "balloon": 0, "cores": 1, "sockets": 1,
        "cpu": "cputype=qemu64", "cpulimit": 1, "cpuunits": 100, "keyboard": "en-us", "memory": 64, "numa": 0,
        "onboot": 1, "ostype": "l26", "protection": 0, "scsihw": "virtio-scsi-pci", "tablet": 1,
        "template": 0, "startup": "order=1,up=5,down=5", "net0": "model=virtio,bridge=vmbr0,firewall=0",
        "scsi0": f"file=local:0,import-from={await download(provider)},{disk}",
        "efidisk0": "file=local:1,format=raw,efitype=4m,pre-enrolled-keys=0",
        "ide2": "file=local:cloudinit,media=cdrom", "ciuser": "ann", "cipassword": "secret-word",
        "ipconfig0": "gw=192.0.2.1,ip=192.0.2.5/24", "nameserver": "192.0.2.1 192.0.2.2",
        "sshkeys": "ssh-ed25519%20AAAAC3NzaC1lZDI1NTE5AAAAIA%20ann",
    }  # fmt: skip
    change = {"description": "one\n\ntwo", "memory": 96, "scsi0": f"file={{scsi0}},{disk}"}
    await provider.manage(f"{QEMU}/100", by_bpg, change, {"delete": "description,startup,cpulimit"})

    await call("POST", f"{QEMU}/100/template")
    for vmid, full in ((101, 1), (102, 0)):
        await call("POST", f"{QEMU}/100/clone", {"newid": vmid, "full": full, "description": "y"})
        before = await provider.read(f"{QEMU}/{vmid}/config")
        await call("POST", f"{QEMU}/{vmid}/move_disk", {"disk": "efidisk0", "storage": "local", "delete": 1})
        await call("PUT", f"{QEMU}/{vmid}/resize", {"disk": "scsi0", "size": "8M"})
        assert await provider.read(f"{QEMU}/{vmid}/config") == before and before["description"] == "y"
    assert [row["vmid"] for row in await provider.read(QEMU) if "template" in row] == [100]

    by_telmate = {
        "vmid": 110, "name": "db", "description": "Managed by Terraform.", "agent": "0", "balloon": 0,
        "bios": "seabios", "cores": 1, "sockets": 1, "cpu": "host", "hotplug": "network,disk,usb", "kvm": 1,
        "memory": 64, "numa": 0, "protection": 0, "scsihw": "lsi", "tablet": 1,
        "scsi0": "local:0.001,format=raw,replicate=0", "net0": "virtio,bridge=vmbr0,tag=5",
    }  # fmt: skip
    await provider.manage(f"{QEMU}/110", by_telmate, {"cores": 2, "scsi0": "{scsi0},backup=0,discard=on"})

    bridge = {"iface": "vmbr7", "type": "bridge", "autostart": 1, "cidr6": "2001:db8::7/64", "comments": "x"}
    vlan = {"iface": "vlan7", "type": "vlan", "vlan-id": 7, "vlan-raw-device": "vmbr7"}
    for wanted in (bridge, vlan):
        path = f"{NETWORK}/{wanted['iface']}"
        await call("POST", NETWORK, wanted)
        assert await interface_plan(provider, wanted) == {}
        await call("PUT", path, {**wanted, "mtu": 1400})
        assert await interface_plan(provider, {**wanted, "mtu": 1400}) == {}
        await call("PUT", path, {**wanted, "delete": "mtu"})
        assert await interface_plan(provider, wanted) == {}
    assert not [row for row in await provider.read(NETWORK) if "mtu" in row and row.get("exists")]


async def test_the_second_plan_of_a_backup_job_is_empty(provider: Provider) -> None:
    wanted = {
        "id": "night",
        "schedule": "2099-1-1",
        "storage": "shared",
        "mode": "snapshot",
        "all": 1,
        "enabled": 1,
    }
    await provider.client.call("POST", "/cluster/backup", wanted)
    found = await provider.read("/cluster/backup/night")
    unknown = {"settings", "kvorum-defaults"}  # Go skips what it doesn't know
    assert {key: found[key] for key in found.keys() - unknown - {"type", "digest", "next-run"}} == wanted


@needs_mounts
async def test_the_second_plan_of_containers_is_empty(provider: Provider) -> None:
    root = provider.client.cluster.root
    folder = make_tree(root / "plain", {"etc/first": "1"})
    subprocess.run(["tar", "-cf", root / "plain.tar", "-C", folder, "."], check=True)
    common = {
        "ostemplate": str(root / "plain.tar"), "storage": "local", "start": 0, "arch": "amd64",
        "cmode": "tty", "console": 1, "cpuunits": 1024, "hostname": "web", "memory": 64, "swap": 0,
        "onboot": 0, "protection": 0, "tty": 2, "unprivileged": 1,
    }  # fmt: skip
    by_telmate = {
        **common, "vmid": 200, "cpulimit": 0, "features": "", "tags": "", "rootfs": "local:0.03125",
        "net0": "name=eth0,bridge=vmbr0,ip=dhcp",
    }  # fmt: skip
    again = {key: value for key, value in by_telmate.items() if key not in {*NOT_READ, "unprivileged"}}
    change = {**again, "cpulimit": 2, "features": "nesting=1", "rootfs": "{rootfs}"}
    await provider.manage(f"{LXC}/200", by_telmate, change)
    assert (await provider.read(f"{LXC}/200/config"))["cpulimit"] == "2"

    # bpg adds a line end to a container's notes.
    by_bpg = {
        **common, "vmid": 201, "cores": 1, "description": "x\n", "tags": "a;b", "ostype": "unmanaged",
        "features": "fuse=0,keyctl=0,nesting=1", "startup": "down=5,order=1,up=5",
        "net0": "bridge=vmbr0,firewall=0,ip=192.0.2.5/24,gw=192.0.2.1,name=eth0",
        "rootfs": "acl=0,quota=0,replicate=0,volume=local:0.03125",
    }  # fmt: skip
    await provider.manage(f"{LXC}/201", by_bpg, {"description": "y\n", "cpulimit": 1.5, "delete": "startup"})


def application(provider: Provider, unprivileged: int) -> Values:
    return {
        "vmid": 200, "ostemplate": image(provider.client.cluster, 1), "rootfs": "volume=local:0.03125",
        "arch": "amd64", "cmode": "tty", "hostname": "web", "memory": 64, "unprivileged": unprivileged,
        "swap": 0,
    }  # fmt: skip


@needs_mounts
async def test_the_second_plan_of_an_application_is_empty(provider: Provider) -> None:
    await provider.manage(f"{LXC}/200", application(provider, 1), {"env": "A=1"}, {"delete": "env"})


@needs_mounts
async def test_a_privileged_applications_resource_must_name_the_images_values(provider: Provider) -> None:
    """The node's programs get these variables too, so they must not come from the container's own files."""
    by_bpg = application(provider, 0)
    await provider.client.call("POST", LXC, by_bpg)
    planned = await provider.plan(f"{LXC}/200", by_bpg)
    assert planned.keys() == {"entrypoint", "env"}
    named = {key: found for key, (_, found) in planned.items()}
    await provider.manage(f"{LXC}/201", {**by_bpg, **named, "vmid": 201}, {"memory": 96})
