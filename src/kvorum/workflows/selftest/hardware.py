"""Describes a server for a public report: models and drivers, but no serial number, name or address."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path

from kvorum.core.small_files import text_in, value_in


def describe(root: Path = Path("/")) -> dict[str, str]:
    """Returns a line for each part that the kernel below ``root`` knows. The call blocks."""

    def dmi(*names: str) -> str:
        return " ".join(value_in(root / "sys/class/dmi/id" / name) for name in names).strip()

    mode = "UEFI" if (root / "sys/firmware/efi").exists() else "legacy boot"
    processors = re.findall(r"^model name\s*: (.+)", text_in(root / "proc/cpuinfo"), re.MULTILINE)
    memory = re.search(r"^MemTotal:\s*(\d+) kB", text_in(root / "proc/meminfo"), re.MULTILINE)
    parts = {
        "server": dmi("sys_vendor", "product_name"),
        "board": dmi("board_vendor", "board_name"),
        "firmware": f"{dmi('bios_version', 'bios_date')} ({mode})".strip(),
        "processors": _counted(processors),
        "memory": f"{int(memory[1]) / 2**20:.1f} GiB" if memory else "",
        "disks": _counted(_disks(root)),
        "cards": _counted(path.resolve().name for path in root.glob("sys/class/net/*/device/driver")),
        "watchdogs": _counted(map(value_in, root.glob("sys/class/watchdog/*/identity"))),
        "kernel": value_in(root / "proc/sys/kernel/osrelease"),
    }
    return {name: " ".join(text.split()) for name, text in parts.items() if text}


def _disks(root: Path) -> Iterator[str]:
    for device in root.glob("sys/block/*/device"):
        if value_in(device.parent / "hidden") == "1":  # a path to an NVMe disk that is listed itself
            continue
        # The model of a remote disk is often a name that its owner has chosen.
        model = _remote_kind(device) or value_in(device / "model") or "unnamed"
        sectors = value_in(device.parent / "size")
        if sectors.isdecimal() and int(sectors):
            yield f"{model} ({int(sectors) * 512 / 1e9:.0f} GB)"


def _remote_kind(device: Path) -> str:
    """Returns the protocol of a disk in another server, and nothing for a local disk."""
    parts = device.resolve().parts
    if any(part.startswith("session") for part in parts):
        return "iSCSI"
    if any(part.startswith("rport-") for part in parts):
        return "Fibre Channel"
    transports = {value_in(path) for path in (device / "transport", *device.glob("nvme*/transport"))}
    return "NVMe over Fabrics" if transports - {"", "pcie"} else ""


def _counted(names: Iterable[str]) -> str:
    counts = sorted(Counter(names).items())
    return ", ".join(name if count == 1 else f"{count} x {name}" for name, count in counts)
