"""Changes the network cards of a running container, and leases the addresses of host-managed cards.

The node's own ``ip`` and DHCP client enter the container's network namespace. No program of the container is
run.
"""

from __future__ import annotations

import json
import os
from typing import Any, NotRequired, TypedDict

from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import until
from kvorum.core.small_files import text_in
from kvorum.guests.container.lxc.compiler import static_addresses
from kvorum.guests.container.lxc.files import Files
from kvorum.guests.container.lxc.unit import Unit, run
from kvorum.guests.model.container_config import Card, ContainerConfig
from kvorum.guests.model.running import LogLine
from kvorum.host_network.links import veth
from kvorum.host_network.links.filter import CardFilter, Port, changing

LEASE_S = 10.0
"""How long an application waits for its addresses."""
_DHCP_SCRIPT = """\
#!/bin/sh
case "$1" in
deconfig) ip -4 address flush dev "$interface" ;;
bound | renew)
    ip -4 -o address show dev "$interface" | grep -qF " $ip/" || ip -4 address flush dev "$interface"
    ip -4 address replace "$ip/${mask:-24}" broadcast + dev "$interface"
    [ -z "$router" ] || ip -4 route replace default via "${router%% *}" dev "$interface" onlink
    [ ! -w LEASED ] || echo "$interface" >>LEASED
    ;;
esac
"""

Address = TypedDict("Address", {"ip-address": str, "ip-address-type": str, "prefix": str})
Interface = TypedDict(
    "Interface",
    {
        "name": str,
        "hwaddr": str,
        "hardware-address": str,
        "inet": NotRequired[str],
        "inet6": NotRequired[str],
        "ip-addresses": list[Address],
    },
)


def port(vmid: int, key: str, card: Card) -> Port:
    """Returns a container's card for the firewall."""
    addresses = tuple(address.partition("/")[0] for _, address, _ in static_addresses(card))
    return Port(veth.host_end(vmid, key), vmid, key, card.nic, addresses)


async def create(card_filter: CardFilter, vmid: int, key: str, card: Card, log_line: LogLine) -> None:
    """Create a card's veth pair on the node. Raises ``GuestError``."""
    await card_filter.admit(port(vmid, key, card))
    _warn_if(await veth.create(vmid, key, card.nic), key, log_line)


def needs_lease(card: Card) -> bool:
    """Returns whether the node runs a DHCP client for a card."""
    return card.host_managed and card.ip == "dhcp"


def _warn_if(one_way: bool, key: str, log_line: LogLine) -> None:
    if one_way:
        log_line(f"WARN: {key}: the rate only limits what the container receives: the kernel lacks 'police'")


class Cards:
    """The cards of a container whose first process has this ``pid``. The methods raise ``KvorumError``."""

    def __init__(
        self, unit: Unit, files: Files, config: ContainerConfig, pid: int, card_filter: CardFilter
    ) -> None:
        self._card_filter = card_filter
        self._unit = unit
        self._files = files
        self._config = config
        self._pid = pid

    async def lease(self, key: str, card: Card) -> None:
        """Start a DHCP client if the card is host-managed and asks for one."""
        if not needs_lease(card):
            return
        files, config = self._files, self._config
        files.write(files.dhcp_script, _DHCP_SCRIPT.replace("LEASED", str(files.leased)), 0o755)
        enter = ("/usr/bin/nsenter", "--target", str(self._pid), "--net", *(["--user"] * bool(config.id_map)))
        client = ("udhcpc", "-f", "-A", "5", "-i", card.name, "-x", f"hostname:{config.hostname}")
        command = (*enter, "busybox", *client, "-s", str(files.dhcp_script))
        await self._unit.start_beside(key, f"DHCP for {key} of {config.label}", command)

    async def lease_all(self, log_line: LogLine) -> None:
        """Start the DHCP clients, and wait for the addresses of the connected cards, up to ``LEASE_S``."""
        leased, cards = self._files.leased, self._config.cards
        wanted = {
            key: c.name for key, c in cards.items() if needs_lease(c) and c.bridge and not c.nic.link_down
        }

        def lacking() -> list[str]:
            names = text_in(leased).split()
            return [key for key, name in wanted.items() if name not in names]

        self._files.write(leased, "")
        os.chown(leased, self._config.id_map.outside("u", 0) or 0, -1)
        try:
            for key, card in cards.items():
                await self.lease(key, card)
            await until(lambda: not lacking(), every_s=0.05, within_s=LEASE_S)
        except TimeoutError:
            log_line(
                f"WARN: {', '.join(lacking())}: no DHCP server has answered within {LEASE_S:g} s, so the "
                "program starts without an address; the node keeps asking"
            )
        finally:
            leased.unlink(missing_ok=True)

    async def change(self, key: str, old: Card | None, new: Card | None, log_line: LogLine) -> bool:
        """Add, change or remove a card. Returns false if that needs the container's next boot."""
        if old and new and _inside(old) == _inside(new):
            vmid = self._config.vmid
            async with changing(self._card_filter, port(vmid, key, old), port(vmid, key, new)):
                _warn_if(await veth.change(vmid, key, old.nic, new.nic), key, log_line)
            return True
        if any(card and _needs_client_inside(card) for card in (old if new else None, new)):
            return False
        try:
            await self._replace(key, new, log_line)
        except KvorumError:
            await self._replace(key, old, log_line)
            raise
        return True

    async def _replace(self, key: str, card: Card | None, log_line: LogLine) -> None:
        vmid = self._config.vmid
        await self._unit.stop_beside(key)
        await veth.remove(vmid, key)
        if card is None:
            return
        await create(self._card_filter, vmid, key, card, log_line)
        await run("ip", "link", "set", "dev", veth.guest_end(vmid, key), "netns", str(self._pid))
        await self._ip("link", "set", "dev", veth.guest_end(vmid, key), "name", card.name, "up")
        for version, address, gateway in static_addresses(card):
            await self._ip("address", "replace", address, "dev", card.name)
            if gateway:
                route = ("default", "via", gateway, "dev", card.name, "onlink")
                await self._ip(f"-{version}", "route", "replace", *route)
        await self.lease(key, card)

    async def interfaces(self) -> list[Interface]:
        """Returns the interfaces inside the container, with their addresses."""
        return [
            _interface(link) for link in json.loads(await self._ip("-json", "address", "show"), strict=False)
        ]

    async def _ip(self, *words: str) -> str:
        return await run("nsenter", "--target", str(self._pid), "--net", "ip", *words)


def _inside(card: Card) -> tuple[object, ...]:
    return card.name, card.mac, card.mtu, card.inside


def _needs_client_inside(card: Card) -> bool:
    return not card.host_managed and "dhcp" in (card.ip, card.ip6)


def _interface(link: dict[str, Any]) -> Interface:
    mac, addresses = link.get("address", ""), [entry for entry in link["addr_info"] if "local" in entry]
    interface: Interface = {
        "name": link["ifname"],
        "hwaddr": mac,
        "hardware-address": mac,
        "ip-addresses": [],
    }
    for entry in addresses:
        family, address, prefix = entry["family"], entry["local"], str(entry["prefixlen"])
        interface["ip-addresses"].append({"ip-address": address, "ip-address-type": family, "prefix": prefix})
        if family == "inet":
            interface.setdefault("inet", f"{address}/{prefix}")
        elif family == "inet6":
            interface.setdefault("inet6", f"{address}/{prefix}")
    return interface
