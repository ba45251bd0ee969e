"""Finds out what the server has, and runs programs. Writes to no disk."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

from installer import plan
from installer.plan import GROUP, Card, Disk, InstallError, Network

KEYBOARD = Path("/etc/default/keyboard")
DHCP_S = 15
_NET = Path("/sys/class/net")
_ARPHRD_ETHER = 1
_NET_ADDR_PERM = 0
_COLUMNS = "NAME,TYPE,SIZE,MODEL,SERIAL,TRAN,RO,FSTYPE,LABEL,MOUNTPOINT"


class Machine:
    """The server on which the installer runs. Its methods raise ``InstallError`` or ``OSError``."""

    def layouts(self) -> dict[str, str]:
        return plan.latin_layouts(Path("/usr/share/X11/xkb/rules/base.lst").read_text())

    def use_layout(self, layout: str) -> None:
        old = KEYBOARD.read_text()
        if (new := re.sub(r"(?m)^XKBLAYOUT=.*", f'XKBLAYOUT="{layout}"', old)) != old:
            KEYBOARD.write_text(new)
            run("setupcon", "--force", "--keyboard-only")

    def zones(self) -> dict[str, str]:
        return plan.time_zones(Path("/usr/share/zoneinfo/zone.tab").read_text())

    def disks(self) -> list[Disk]:
        tree = json.loads(run("lsblk", "--json", "--bytes", "--output", _COLUMNS))
        return plan.usable_disks(tree["blockdevices"])

    def group_members(self) -> list[str]:
        """Returns the devices of earlier installations' volume groups."""
        selection = ("--select", f"vg_name={GROUP}")
        return run("pvs", "--readonly", "--noheadings", "-o", "pv_name", *selection).split()

    def cards(self) -> list[Card]:
        """Returns the wired cards, and switches them on, because a link takes seconds to appear."""
        found, permanent = [], []
        for folder in sorted(device.parent for device in _NET.glob("*/device")):
            if (folder / "phy80211").exists():
                continue
            found.append(Card(folder.name, (folder / "address").read_text().strip()))
            if _can_be_pinned(folder):
                permanent.append(found[-1].mac)
            subprocess.run(["ip", "link", "set", folder.name, "up"], capture_output=True, check=False)
        return plan.pinned_cards(found, permanent)

    def has_link(self, card: Card) -> bool:
        return (_NET / card.name / "operstate").read_text().strip() == "up"

    def offer(self, card: Card) -> Network:
        """Returns what a DHCP server offers, which may be nothing. The card gets no address."""
        # dhcpcd's own limit does not end a test, and its helpers must end with it.
        limit = ("timeout", "--kill-after=2", str(DHCP_S))
        argv = (*limit, "dhcpcd", "--test", "--ipv4only", "--noipv4ll", "--noarp", "--nodelay", card.name)
        done = subprocess.run(argv, input="", capture_output=True, text=True, errors="replace", check=False)
        return plan.offered_network(card, done.stdout)


def _can_be_pinned(card: Path) -> bool:
    """Returns whether a card is plain Ethernet, as ``Type=ether`` wants it, with a permanent MAC address."""
    kind, assignment, event = ((card / name).read_text() for name in ("type", "addr_assign_type", "uevent"))
    return int(kind) == _ARPHRD_ETHER and int(assignment) == _NET_ADDR_PERM and "DEVTYPE=" not in event


def run(*argv: str | Path, text: str = "") -> str:
    """Returns a program's output. ``text`` is its input. Raises ``InstallError``."""
    done = subprocess.run(argv, input=text, capture_output=True, text=True, errors="replace", check=False)
    if done.returncode:
        raise failure(argv, done.stdout + done.stderr)
    return done.stdout


def failure(argv: Sequence[str | Path], output: str) -> InstallError:
    """Returns the error for a failed program, with the end of its output."""
    end = "\n".join(output.splitlines()[-8:])
    return InstallError(f"'{' '.join(map(str, argv))}' has failed:\n{end}")
