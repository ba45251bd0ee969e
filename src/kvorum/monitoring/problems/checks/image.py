"""Checks a node that was installed from Kvorum's image for what the image of 0.6 has left out.

Each entry follows from the node's present files, so it ends with its remedy.
"""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from pathlib import Path

from kvorum.core.problems import Object, Problem, ProblemType, Severity, View

EVERY_S = 300
_SHIFTING_NAME = re.compile(r"en(P\d+)?p[1-9]\w*")
"""Matches a name with the number of a PCI bus (systemd.net-naming-scheme(7)). Bus 0 keeps its number."""
_DEFAULT_AREA_SECTORS = 2048
"""Where the data begins after LVM's default metadata area."""
_FIRMWARE = {
    "firmware-intel-graphics": ("i915", "xe"),
    "firmware-amd-graphics": ("amdgpu", "radeon"),
    "firmware-intel-misc": ("ice",),
    "firmware-misc-nonfree": ("tg3", "cxgb4"),
}
"""The drivers that load firmware from each package."""

CARD_NOT_PINNED = ProblemType(
    "card-not-pinned",
    Severity.WARNING,
    values="node name command",
    message="A further NVMe disk or PCIe card can rename the network card {name} of node {node}, which then "
    "loses its network.",
    remedy="Tie the name to the card. Run on {node}: {command}",
    view=View(node="shell"),
    manual="install.md",
)
NO_UEFI_LOADER = ProblemType(
    "no-uefi-loader",
    Severity.NOTICE,
    values="node",
    message="Node {node} boots only in legacy mode, so not after its firmware has changed to UEFI.",
    remedy="Run '/usr/share/kvorum/add-uefi-loader' on {node}.",
    view=View(node="shell"),
    manual="install.md",
    note="An older UEFI also needs the disk's boot flag removed: `sfdisk --activate DISK -`.",
)
FIRMWARE_MISSING = ProblemType(
    "firmware-missing",
    Severity.NOTICE,
    values="node command",
    message="Node {node} lacks the firmware for its graphics or network card.",
    remedy="Run '{command}' on {node}, and reboot it.",
    view=View(node="shell"),
    manual="install.md",
)
SYSTEM_IN_COMMON_GROUP = ProblemType(
    "system-in-common-group",
    Severity.NOTICE,
    values="node",
    message="Node {node} may boot the wrong system, or none, while it has the disk of another server that "
    "was installed from the image.",
    remedy="Attach such a disk only while {node} runs, and rename its volume group before a reboot. Then "
    "acknowledge this entry, or install {node} anew from today's image.",
    view=View(node="shell"),
    manual="lost-cluster.md",
)
SMALL_METADATA_AREA = ProblemType(
    "small-metadata-area",
    Severity.NOTICE,
    values="node",
    message="The volume group kvorum on node {node} has room for only about 1,400 disks and snapshots.",
    remedy="If {node} needs more, install it anew from today's image. Otherwise acknowledge this entry: "
    "another one warns before the room ends.",
    view=View(node="shell"),
    manual="install.md",
)


async def check(node: str, root: Path) -> list[Problem]:
    """Returns the problems of the node whose files are below ``root``."""
    return await asyncio.to_thread(lambda: list(_problems(node, root)))


def _problems(node: str, root: Path) -> Iterator[Problem]:
    at = Object.node(node)
    cards = _unpinned_cards(root)
    if name := next((each for each in cards if _is_at_risk(root / "sys/class/net" / each)), ""):
        yield CARD_NOT_PINNED.at(at, node=node, name=name, command=_pinning(cards))
    if (root / "boot/grub/i386-pc").exists() and not (root / "boot/efi/EFI").exists():
        yield NO_UEFI_LOADER.at(at, node=node)
    if packages := _missing_firmware(root):
        yield FIRMWARE_MISSING.at(at, node=node, command=f"apt update && apt install {' '.join(packages)}")
    if re.search(r"(?m)^/dev/mapper/kvorum-root\s+/\s", _text(root / "etc/fstab")):
        yield SYSTEM_IN_COMMON_GROUP.at(at, node=node)
    # LVM's copy of the metadata answers without a command that could wait for a disk.
    starts = re.findall(r"pe_start = (\d+)", _text(root / "etc/lvm/backup/kvorum"))
    if starts and max(map(int, starts)) <= _DEFAULT_AREA_SECTORS:
        yield SMALL_METADATA_AREA.at(at, node=node)


def _unpinned_cards(root: Path) -> dict[str, str]:
    """Returns the permanent MAC address of each card that it identifies, and that no .link file names."""
    links = "".join(map(_text, (root / "etc/systemd/network").glob("*.link"))).lower()
    macs = {card.name: _permanent_mac(card) for card in sorted((root / "sys/class/net").glob("en*"))}
    counts = Counter(macs.values())
    return {name: mac for name, mac in macs.items() if mac and counts[mac] == 1 and mac not in links}


def _permanent_mac(card: Path) -> str:
    if "." in card.name:  # a VLAN has its card's address
        return ""
    own_mac = _text(card / "address") if _text(card / "addr_assign_type") == "0" else ""
    return _text(card / "bonding_slave/perm_hwaddr") or own_mac


def _is_at_risk(card: Path) -> bool:
    is_in_use = _text(card / "operstate") == "up" or (card / "master").exists()
    return is_in_use and bool(_SHIFTING_NAME.fullmatch(card.name))


def _pinning(cards: Mapping[str, str]) -> str:
    """Returns the command that ties each card's name to its MAC address.

    It includes the unused cards. After a shift, one of them could take a pinned name first, also as an
    alternative name. For the same reason it updates the initrd, which names the cards first.
    """
    # A loop keeps the command for a server with many cards within the length of a problem's text.
    pairs = " ".join(f"{name} {mac}" for name, mac in cards.items())
    return (
        rf"printf '%s %s\n' {pairs} | while read name mac; do "
        r"printf '[Match]\nPermanentMACAddress=%s\nType=ether\n[Link]\nName=%s\n' $mac $name "
        ">/etc/systemd/network/10-$name.link; done && update-initramfs -u -k all"
    )


def _missing_firmware(root: Path) -> list[str]:
    return [
        package
        for package, drivers in _FIRMWARE.items()
        if any((root / "sys/module" / driver).exists() for driver in drivers)
        and not (root / f"var/lib/dpkg/info/{package}.md5sums").exists()
    ]


def _text(path: Path) -> str:
    try:
        return path.read_text(errors="replace").strip()
    except OSError:
        return ""
