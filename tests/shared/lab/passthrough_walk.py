"""Runs in a machine with an emulated IOMMU: gives its devices to real guests. See ``test_passthrough.py``."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path

import guests_world
from memory_store import MemoryStore

from kvorum.core.errors import KvorumError
from kvorum.core.recovery import DaemonLog
from kvorum.core.small_files import value_in
from kvorum.guests.lifecycle.vm import usb_watch
from kvorum.guests.lifecycle.vm.attach import attach_all
from kvorum.guests.qemu import inquiry
from kvorum.guests.vm.machine import plug, starter
from kvorum.guests.vm.passthrough import host_devices, sysfs

EDU, NVME, CARD, SPARE_CARD, PAIR = (f"0000:00:{slot}.0" for slot in ("10", "11", "12", "13", "15"))
SLOW_S = 300.0  # an emulated processor is slow
starter.READY_DEADLINE_S = starter.ATTACH_DEADLINE_S = sysfs.DEADLINE_S = host_devices.CHECK_DEADLINE_S = (
    SLOW_S
)
inquiry._DEADLINE_S = plug.UNPLUG_DEADLINE_S = SLOW_S
usb_watch.RETRY_S = 3600.0  # only events may help


def run(*command: str) -> str:
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def folder(address: str) -> Path:
    return Path("/sys/bus/pci/devices", address).resolve()


def driver(address: str) -> str:
    link = folder(address) / "driver"
    return link.readlink().name if link.is_symlink() else ""


def disk_of(address: str) -> str:
    """Returns the disk of an NVMe controller, or "" while the driver is still looking for it."""
    controllers = [path.name for path in folder(address).glob("nvme/nvme*")]
    return next((f"/dev/{name}n1" for name in controllers if Path(f"/dev/{name}n1").exists()), "")


def assemble(disk: str) -> str:
    """Activate a RAID 1 on a disk, and a logical volume on that. Returns the volume's file."""
    run("udevadm", "settle")
    if not Path("/sys/block/md0").exists():
        Path("/sys/module/md_mod/parameters/new_array").write_text("md0")
    md, name = Path("/sys/block/md0/md"), Path(disk).name
    for file, value in (
        *(("metadata_version", "none"), ("level", "raid1"), ("raid_disks", "1")),
        ("new_dev", Path(f"/sys/class/block/{name}/dev").read_text()),
        (f"dev-{name}/offset", "2048"),  # otherwise, udev activates the volume on the bare disk
        *((f"dev-{name}/slot", "0"), ("component_size", "368640"), ("array_state", "active")),
    ):
        (md / file).write_text(value)
    if "nas" not in run("vgs", "--noheadings", "--options", "vg_name", "--devices", "/dev/md0"):
        run("vgcreate", "--yes", "nas", "/dev/md0", "--devices", "/dev/md0")
        run("lvcreate", "--yes", "--size", "320M", "--name", "files", "nas", "--devices", "/dev/md0")
    run("vgchange", "--activate", "y", "nas", "--devices", "/dev/md0")
    return "/dev/mapper/nas-files"


async def until(condition: object) -> None:
    async with asyncio.timeout(SLOW_S):
        while not condition():  # type: ignore[operator]
            await asyncio.sleep(0.1)


class Walk:
    def __init__(self, node: guests_world.Node) -> None:
        self.node = node

    async def start(self, vmid: int, text: str) -> None:
        settings = f"memory: 64; vga: none; kvm: 0; freeze: 1; {text}".replace("; ", "\n")
        await self.node.store.write(f"nodes/n1/qemu-server/{vmid}.conf", f"{settings}\n")
        await self.node.manager.start(vmid)

    async def forget(self, *vmids: int) -> None:
        """Remove the guests' settings, so that the node gets their devices back."""
        for vmid in vmids:
            await self.node.store.write(f"nodes/n1/qemu-server/{vmid}.conf", "")
        await self.node.manager.starter.host_devices.settle()

    async def refused(self, text: str, reason: str) -> None:
        try:
            await self.start(199, text)
        except KvorumError as error:
            assert reason in str(error), str(error)
            print(error, flush=True)
        else:
            raise AssertionError(f"{text} was not refused")
        await self.forget(199)

    async def sees(self, vmid: int, id: str) -> str:
        """Returns the address of the host's function behind one of QEMU's devices."""
        monitor = self.node.manager.require_running(vmid).monitor
        return str(
            await monitor.execute("qom-get", {"path": f"/machine/peripheral/{id}", "property": "host"})
        )

    async def restart_daemon(self) -> None:
        await self.node.manager.detach()
        self.node.rebuild()

    async def what_the_node_needs(self) -> None:
        boot = Path("/sys/class/block/vda/device").resolve().parent.name
        await self.refused(f"hostpci0: {boot}", f"needs PCI device {boot}, because its disk /dev/vda is")
        card = next(folder(CARD).glob("*/net/*")).name
        run("ip", "address", "add", "192.0.2.7/24", "dev", card)
        await self.refused(f"hostpci0: {CARD}", f"{card} has the node's address 192.0.2.7")
        run("ip", "address", "flush", "dev", card)
        run("ip", "link", "add", "vmbr0", "type", "bridge")
        run("ip", "link", "set", card, "master", "vmbr0")
        await self.refused(f"hostpci0: {CARD}", f"{card} belongs to vmbr0")
        run("ip", "link", "delete", "vmbr0")
        await self.refused(f"hostpci0: {SPARE_CARD}; hostpci1: {CARD}", "the node's only network card")
        assert driver(SPARE_CARD) == "virtio-pci", "the first device of the failed start is back"

        edu, nvme = sorted(path.name for path in folder("0000:00:14.0").glob("0000:*.0"))
        await until(lambda: disk_of(nvme))
        run("mkfs.xfs", "-q", "-f", disk := disk_of(nvme))
        run("mount", disk, "/mnt")
        await self.refused(
            f"hostpci0: {edu}", f"with {nvme}, which node 'n1' needs because its disk {disk} is mounted"
        )
        run("umount", "/mnt")
        with subprocess.Popen(["sleep", "600"], stdin=(descriptor := os.open(disk, os.O_RDONLY))) as reader:
            os.close(descriptor)
            await self.refused(f"hostpci0: {nvme}", f"its disk {disk} is open in sleep")
            reader.kill()
        run("vgcreate", "--yes", "data", disk)
        await self.node.store.write("storage.cfg", "lvm: data\n\tvgname data\n\tcontent images\n")
        await self.refused(f"hostpci0: {nvme}", "is part of the volume group data of a storage")
        await self.node.store.write("storage.cfg", "")
        await self.start(100, f"hostpci0: {edu}")
        assert (driver(edu), driver(nvme)) == ("vfio-pci", "vfio-pci"), (
            "an idle member of the group goes along"
        )
        await self.node.manager.stop(100)
        assert (driver(edu), driver(nvme)) == ("vfio-pci", "vfio-pci")
        await self.forget(100)
        assert (driver(edu), driver(nvme)) == ("", "nvme")

    async def life_cycle(self) -> None:
        await self.node.store.write("mapping/pci.cfg", f"disk\n\tmap node=n1,path={NVME},id=1b36:0010\n")
        options = "rombar=0,vendor-id=0x1234,sub-device-id=0x0001"
        await self.start(100, f"machine: q35; hostpci0: mapping=disk,pcie=1; hostpci5: 00:15,{options}")
        assert [await self.sees(100, id) for id in ("hostpci0", "hostpci5.1")] == [NVME, "0000:00:15.1"]
        pid = self.node.manager.require_running(100).process.pid
        status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
        assert status["Uid"].split() == ["70100"] * 4 and int(status["CapEff"], 16) == 0
        assert int(status["VmLck"].split()[0]) >= 63 << 10, status["VmLck"]

        await self.restart_daemon()
        await attach_all(self.node.manager)
        await self.refused(f"hostpci0: {NVME}", "is in use by VM 100")
        os.kill(pid, signal.SIGKILL)
        await until(lambda: self.node.manager.running(100) is None)
        assert Path(f"/dev/vfio/{(folder(NVME) / 'iommu_group').readlink().name}").stat().st_uid == 0
        await self.forget(100)
        assert (driver(NVME), driver(PAIR)) == ("nvme", "") and not [*Path("/dev/vfio").glob("[0-9]*")]

        await self.refused(f"hostpci0: {NVME}; args: -device nothing", "QEMU did not start")
        assert driver(NVME) == "nvme"

        await self.start(100, f"hostpci0: {NVME}")
        pid = self.node.manager.require_running(100).process.pid
        await self.restart_daemon()
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
        await attach_all(self.node.manager)
        await self.forget(100)
        assert driver(NVME) == "nvme"

    async def raid_of_a_guest(self) -> None:
        """The node has activated a RAID and a logical volume on the disk, as udev does at each boot."""
        await until(lambda: disk_of(NVME))
        volume = assemble(disk_of(NVME))
        run("mkfs.xfs", "-q", volume)
        run("mount", volume, "/mnt")
        Path("/mnt/file").write_text("of the guest")
        await self.refused(f"hostpci0: {NVME}", "is mounted at /mnt")
        run("umount", "/mnt")
        await self.start(100, f"hostpci0: {NVME}")
        assert "active" not in Path("/proc/mdstat").read_text() and "nas" not in run("dmsetup", "ls")
        await self.node.manager.stop(100)

        await self.restart_daemon()  # what follows is what a boot does
        await self.node.manager.starter.host_devices.sysfs.bind(NVME, "nvme", "")
        record = self.node.paths.state / "pci-devices.json"
        record.write_text(record.read_text().replace('"boot":"', '"boot":"earlier-'))
        await until(lambda: disk_of(NVME))
        run("mount", assemble(disk_of(NVME)), "/mnt")
        assert Path("/mnt/file").read_text() == "of the guest"
        run("umount", "/mnt")
        await self.node.manager.starter.host_devices.settle()
        assert driver(NVME) == "vfio-pci" and "active" not in Path("/proc/mdstat").read_text()
        await self.forget(100)
        assert driver(NVME) == "nvme"

    async def many_at_once(self) -> None:
        entries = "".join(f"\tmap node=n1,path={address},id=1234:11e8\n" for address in (EDU, PAIR))
        await self.node.store.write("mapping/pci.cfg", f"edu\n{entries}")
        starts = (self.start(vmid, "hostpci0: mapping=edu") for vmid in range(200, 220))
        results = await asyncio.gather(*starts, return_exceptions=True)
        running = [guest.vmid for guest in self.node.manager.all_running()]
        assert sorted([await self.sees(vmid, "hostpci0") for vmid in running]) == [EDU, PAIR], results
        assert sum("no device of PCI mapping 'edu' is free" in str(each) for each in results) == 18
        for vmid in running:
            await self.node.manager.stop(vmid)
        await self.forget(*range(200, 220))
        assert (driver(EDU), driver(PAIR)) == ("", "")


class UsbWalk(Walk):
    """The machine's own QEMU plugs and unplugs the devices, through a monitor on a serial port."""

    def __init__(self, node: guests_world.Node) -> None:
        super().__init__(node)
        ports = Path("/sys/class/virtio-ports").iterdir()
        (port,) = (each.name for each in ports if value_in(each / "name") == "monitor")
        self._monitor = os.open(f"/dev/{port}", os.O_RDWR)
        self._watch = asyncio.create_task(usb_watch.UsbWatch(node.manager).run())

    async def plug(self, driver: str) -> None:
        os.write(self._monitor, f"device_add {driver},id=stick,bus=usb.0,port=1\n".encode())
        await until(self.node.manager.starter.host_devices.sysfs.usb_ids)

    async def unplug(self) -> None:
        os.write(self._monitor, b"device_del stick\n")
        await until(lambda: not self.node.manager.starter.host_devices.sysfs.usb_ids())

    async def shows(self, vmid: int, product: str) -> None:
        """Wait until the only device of a guest has this name. An empty name waits for an empty port."""
        guest = self.node.manager.require_running(vmid)
        async with asyncio.timeout(SLOW_S):
            while True:
                listed = await guest.monitor.execute("human-monitor-command", {"command-line": "info usb"})
                if (
                    (product in listed and not guest.lacks)
                    if product
                    else ("QEMU" not in listed and guest.lacks)
                ):
                    break
                await asyncio.sleep(0.2)
        print(vmid, listed.strip(), guest.lacks, flush=True)

    async def come_and_go(self) -> None:
        await self.plug("usb-tablet")
        ((port, ids),) = self.node.manager.starter.host_devices.sysfs.usb_ids().items()
        await self.unplug()
        await self.node.store.write("mapping/usb.cfg", f"it\n\tmap node=n1,id={ids}\n")
        for vmid, value in ((100, f"host={ids}"), (101, "mapping=it"), (102, f"host={port}")):
            await self.start(vmid, f"usb0: {value}")
        for _ in range(2):
            await self.plug("usb-tablet")
            await self.shows(100, "Tablet")
            await until(lambda: "in use" in str(self.node.manager.require_running(102).lacks))
            await self.shows(101, "")
            await self.unplug()
            await self.shows(100, "")
        await self.plug("usb-tablet")
        await self.shows(100, "Tablet")
        for vmid in (100, 101):
            await self.node.manager.stop(vmid)
            await self.shows(vmid + 1, "Tablet")

        self._watch.cancel()
        await self.restart_daemon()
        await self.unplug()
        await self.plug("usb-wacom-tablet")  # other ids on the same port
        await attach_all(self.node.manager)
        self._watch = asyncio.create_task(usb_watch.UsbWatch(self.node.manager).run())
        await self.shows(102, "Wacom")

    async def hibernate(self) -> None:
        """Saved memory loads with and without the device, whether the guest had it or not."""
        for change, product in (
            (self.unplug, ""),
            (partial(self.plug, "usb-tablet"), "Tablet"),
            (None, "Tablet"),
        ):
            await self.node.manager.resume(102)
            await self.node.hibernator.suspend(102, who="root@pam", log=DaemonLog())
            if change is not None:
                await change()
            await self.node.manager.start(102)
            await self.shows(102, product)


async def main() -> None:
    root = Path(f"/run/node-{os.getpid()}")
    root.mkdir()
    (root / "host").symlink_to("/")
    node = guests_world.Node(
        "n1", root, MemoryStore("n1"), await guests_world.qemu_facts(), guests_world.OwnUids
    )
    if sys.argv[1] == "usb":
        usb_walk = UsbWalk(node)
        await usb_walk.come_and_go()
        await usb_walk.hibernate()
        print("done")
        return
    walk = Walk(node)
    await walk.what_the_node_needs()
    await walk.life_cycle()
    await walk.raid_of_a_guest()
    await walk.many_at_once()
    print("done")


if __name__ == "__main__":
    asyncio.run(main())
