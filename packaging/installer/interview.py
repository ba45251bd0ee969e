"""Asks for the keyboard, the time zone, the disk and the address. Each dialog leads back to the last one."""

from __future__ import annotations

import textwrap
from collections.abc import Callable
from dataclasses import replace

from installer import plan
from installer.machine import DHCP_S, Machine
from installer.plan import Disk, InstallError, Network, Plan
from installer.screen import TEXT_WIDTH, Back, Screen

_MAX_CONTENTS = 5
"""The partitions that the last dialog has room for."""


class Interview:
    """Keeps the answers, so that a dialog proposes them again after a step back or a failure."""

    def __init__(self, screen: Screen, machine: Machine) -> None:
        self._screen, self._machine = screen, machine
        self._cards = machine.cards()
        self._layout, self._region, self._zone = "us", "", ""
        self._disk: Disk | None = None
        self._network: Network | None = None
        self._uses_dhcp = False

    def run(self) -> Plan:
        """Returns the plan once the user has typed ``erase``. Raises ``Back`` from the first dialog."""
        steps: list[tuple[Callable[[], None], Callable[[], object]]] = [
            (self._ask_keyboard, lambda: True),
            (self._ask_region, lambda: True),
            (self._ask_city, lambda: self._region != "UTC"),
            (self._ask_disk, lambda: True),
            (self._ask_card, lambda: True),
            (self._ask_address, lambda: self._network),
            (self._ask_gateway, lambda: self._network and not self._uses_dhcp),
            (self._ask_dns, lambda: self._network and not self._uses_dhcp),
            (self._ask_consent, lambda: True),
        ]
        position, shown = 0, list[int]()
        while position < len(steps):
            ask, applies = steps[position]
            try:
                if applies():
                    ask()
                    shown.append(position)
                position += 1
            except Back:
                if not shown:
                    raise
                position = shown.pop()
            except InstallError as error:
                self._screen.tell("Try again", str(error))
        return self._plan()

    def _plan(self) -> Plan:
        assert self._disk
        network = Network(self._network.card) if self._network and self._uses_dhcp else self._network
        return Plan(self._disk, self._cards, network, self._zone)

    def _ask_keyboard(self) -> None:
        text = (
            "This installs Debian 13 with Kvorum on one disk. Nothing changes before you type 'erase'.\n\n"
            "Choose your keyboard. A letter jumps through the list."
        )
        self._layout = self._screen.choose("Keyboard", text, self._machine.layouts(), self._layout, "Shell")
        self._machine.use_layout(self._layout)

    def _ask_region(self) -> None:
        zones = self._machine.zones()
        self._zone = self._zone or plan.likely_zone(self._layout, zones)
        regions = {region: region for region in (*sorted({zone.split("/")[0] for zone in zones}), "UTC")}
        default = self._zone.split("/")[0]
        self._region = self._screen.choose("Time zone", "Choose the server's region.", regions, default)
        if self._region == "UTC":
            self._zone = "UTC"

    def _ask_city(self) -> None:
        prefix = f"{self._region}/"
        cities = {
            zone: zone.removeprefix(prefix).replace("_", " ")
            for zone in sorted(self._machine.zones())
            if zone.startswith(prefix)
        }
        self._zone = self._screen.choose("Time zone", "Choose a city in its time zone.", cities, self._zone)

    def _ask_disk(self) -> None:
        while not (disks := {disk.name: disk for disk in self._machine.disks()}):
            text = "This server has no disk of 32 GB or more. Set its controller to AHCI, not RAID."
            self._screen.confirm("Disk", text, "Search again", "Back")
        # A disk's further lines have keys of their own, and choose the same disk.
        items = {
            f"{name} {number}": line
            for name, disk in disks.items()
            for number, line in enumerate(_described(disk, len(disk.contents)))
        }
        default = f"{self._disk.name} 0" if self._disk else ""
        text = "Choose the disk to ERASE. It needs 32 GB or more."
        disk = disks[self._screen.choose("Disk", text, items, default).split()[0]]
        plan.check_no_twin(disk, self._machine.group_members())
        self._disk = disk

    def _ask_card(self) -> None:
        self._cards = self._machine.cards()
        if not (cards := {card.name: card for card in self._cards}):
            self._network = None
            text = "No wired network card was found. The server gets no address."
            self._screen.confirm("Network", text, "Go on", "Back")
            return
        plugged = [name for name, card in cards.items() if self._machine.has_link(card)]
        items = {
            name: f"{card.installed_name}: {card.mac}, {'connected' if name in plugged else 'no link'}"
            for name, card in cards.items()
        }
        default = self._network.card.name if self._network else next(iter(plugged), "")
        card = cards[self._screen.choose("Network", "Choose the network card.", items, default)]
        if self._network and self._network.card == card and self._network.address:
            return
        text = f"Asking DHCP for an address, for up to {DHCP_S} seconds"
        with self._screen.progress("Network", text):
            self._network = self._machine.offer(card)

    def _ask_address(self) -> None:
        assert self._network
        known = self._network
        text = (
            "Type the server's fixed address, such as 192.168.1.10/24, or dhcp. A cluster depends on an "
            "address that never changes, so reserve it for this card in your router.\n\n"
            f"The card's MAC address is {known.card.mac}."
        )
        if known.address is None and not self._uses_dhcp:
            text += " No DHCP server has offered an address."
        address = self._ask(
            text,
            lambda answer: None if answer.lower() == "dhcp" else plan.fixed_address(answer),
            "dhcp" if self._uses_dhcp else known.address,
        )
        self._uses_dhcp = address is None
        if address is not None:
            is_same_network = known.address is not None and known.address.network == address.network
            self._network = (
                replace(known, address=address) if is_same_network else Network(known.card, address)
            )

    def _ask_gateway(self) -> None:
        assert self._network and self._network.address
        address = self._network.address
        default = self._network.gateway or address.network[1]
        gateway = self._ask(
            "Type the gateway's address.", lambda text: plan.gateway_of(address, text), default
        )
        self._network = replace(self._network, gateway=gateway)

    def _ask_dns(self) -> None:
        assert self._network
        default = self._network.dns or self._network.gateway
        dns = self._ask("Type the DNS server's address.", plan.ip_address, default)
        self._network = replace(self._network, dns=dns)

    def _ask[T](self, text: str, check: Callable[[str], T], default: object) -> T:
        """Asks until the answer fits. A refused answer stays in the field, to be corrected."""
        answer = str(default or "")
        while True:
            answer = self._screen.ask("Network", text, answer)
            try:
                return check(answer)
            except InstallError as error:
                self._screen.tell("Try again", str(error))

    def _ask_consent(self) -> None:
        chosen = self._plan()
        lines = (
            f"Network: {chosen.network or 'none'}",
            f"Time zone: {chosen.zone}",
            f"The system and its backups get {chosen.disk.root_gib} GiB, and the guests get the rest.",
            "",
            "ALL DATA ON THIS DISK WILL BE LOST:",
            *_described(chosen.disk, _MAX_CONTENTS),
            "",
            "Type 'erase' to install.",
        )
        if self._screen.ask("Install", "\n".join(lines)).lower() != "erase":
            raise InstallError("Nothing was changed. Type 'erase' to install, or go back.")
        if chosen.disk not in self._machine.disks():
            raise InstallError(
                f"{chosen.disk.name} is no longer the disk that was shown. Go back to the disks."
            )


def _described(disk: Disk, limit: int) -> list[str]:
    """Returns the disk's title, and at most ``limit`` lines about what it holds."""
    contents = list(disk.contents)
    if len(contents) > limit:
        contents[limit - 1 :] = [f"{len(contents) - limit + 1} more partitions"]
    lines = [f"  HOLDS {each}"[:TEXT_WIDTH] for each in contents]
    title = textwrap.wrap(disk.title, TEXT_WIDTH, subsequent_indent="  ", max_lines=2)
    return [*title, *(lines or ["  no partition or file system was found"])]
