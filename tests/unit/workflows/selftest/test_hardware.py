"""Tests the description of a server in the public report."""

from pathlib import Path

import pytest

from kvorum.workflows.selftest import hardware, report

FILES = {
    "sys/class/dmi/id/sys_vendor": "Example Inc.\n",
    "sys/class/dmi/id/product_name": "Mini  720\n",
    "sys/class/dmi/id/product_serial": "SECRET\n",
    "sys/class/dmi/id/bios_version": "1.2\n",
    "sys/firmware/efi/systab": "",
    "proc/cpuinfo": "model name\t: Core 5\nflags\t: vmx\n\nmodel name\t: Core 5\n",
    "proc/meminfo": "MemTotal:       16252928 kB\n",
    "sys/block/nvme0n1/size": "1000215216\n",
    "sys/block/nvme0n1/device/model": "Fast 512   \n",
    "sys/block/nvme0n1/device/serial": "SECRET\n",
    "sys/block/nvme0c0n1/hidden": "1\n",
    "sys/block/nvme0c0n1/size": "1000215216\n",
    "sys/block/nvme0c0n1/device/model": "Fast 512   \n",
    "sys/block/sda/size": "20971520\n",
    "sys/devices/host2/session1/lun0/model": "SECRET\n",
    "sys/block/sr0/size": "0\n",
    "sys/block/sr0/device/model": "DVD\n",
    "sys/block/loop0/size": "8\n",
    "sys/class/net/secret0/device/address": "SECRET\n",
    "sys/bus/pci/drivers/e1000e/bind": "",
    "sys/class/watchdog/watchdog0/identity": "iTCO_wdt\n",
}


def test_a_server_is_described_without_anything_that_names_it(tmp_path: Path) -> None:
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "sys/block/sda/device").symlink_to(tmp_path / "sys/devices/host2/session1/lun0")
    (tmp_path / "sys/class/net/secret0/device/driver").symlink_to(tmp_path / "sys/bus/pci/drivers/e1000e")
    assert hardware.describe(tmp_path) == {
        "server": "Example Inc. Mini 720",
        "firmware": "1.2 (UEFI)",
        "processors": "2 x Core 5",
        "memory": "15.5 GiB",
        "disks": "Fast 512 (512 GB), iSCSI (11 GB)",
        "cards": "e1000e",
        "watchdogs": "iTCO_wdt",
    }


def test_the_public_report_gives_a_nodes_hardware_the_alias_of_its_rows() -> None:
    rows = [report.Place("kvm", node).row("kvm", qemu="10") for node in ("secret-b", "secret-a")]
    parts = {"secret-a": {"board": "A"}, "secret-b": {"board": "B"}}
    public = report.anonymous(report.Report("0.7.0", 0, 1, rows, {}, hardware=parts))
    assert [row.node for row in public.rows] == ["node1", "node2"]
    assert (
        " ".join(report.hardware_text(public).split())
        == "Hardware of node1 board B Hardware of node2 board A"
    )


@pytest.mark.parametrize(
    ("device", "transport", "shown"),
    [
        ("host2/rport-2:0-1/lun0", {}, "Fibre Channel"),
        ("virtual/nvme-fabrics/ctl/nvme1", {"transport": "tcp"}, "NVMe over Fabrics"),
        ("virtual/nvme-subsystem/nvme-subsys1", {"nvme1/transport": "rdma"}, "NVMe over Fabrics"),
        ("virtual/nvme-subsystem/nvme-subsys0", {"nvme0/transport": "pcie"}, "Model"),
        ("pci0000:00/nvme/nvme0", {"transport": "pcie"}, "Model"),
    ],
)
def test_only_a_local_disk_shows_its_model(tmp_path, device, transport, shown):
    folder = tmp_path / "sys/devices" / device
    for name, text in {"model": "Model", **transport}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    (tmp_path / "sys/block/disk").mkdir(parents=True)
    (tmp_path / "sys/block/disk/size").write_text("20971520")
    (tmp_path / "sys/block/disk/device").symlink_to(folder)
    assert hardware.describe(tmp_path)["disks"] == f"{shown} (11 GB)"


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="each report numbers its storages anew")
def test_a_storage_keeps_its_alias_when_another_is_added() -> None:
    def alias_of_nas(*storages: str) -> str:
        rows = [report.Place("run", "n1", name).row("ran", ms=len(name)) for name in sorted(storages)]
        public = report.anonymous(report.Report("0.7.0", 0, 1, rows, dict.fromkeys(storages, "dir")))
        return next(row.subject for row in public.rows if row.values["ms"] == "3")

    assert alias_of_nas("nas") == alias_of_nas("nas", "attic")
