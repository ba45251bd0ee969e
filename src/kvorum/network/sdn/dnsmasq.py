"""Runs one dnsmasq for each vnet whose gateway this node is, in a unit that outlives pvedaemon.

dnsmasq keeps no leases. It knows each card's address from the store, so any node gives the same answers.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.findings import Finding, Reason
from kvorum.core.small_files import text_in
from kvorum.host_network.vnets import values
from kvorum.host_network.vnets.ipam import Lease, Leases
from kvorum.network.sdn.plan import Bridge, Plan

if TYPE_CHECKING:
    from kvorum.core.systemd import Systemd

FOLDER = Path("/run/kvorum-dns")
"""Has a folder for each vnet. The unit names it too."""
SETTINGS, CARDS, NAMES = "dnsmasq.conf", "cards", "names"
LEASE = "1h"
_DEADLINE_S = 15.0
_REMEMBER_S = 300.0
DOES_NOT_START = Reason(
    "network-dnsmasq-fails", "dnsmasq can't start for network '{network}'", "see 'journalctl -u {unit}'"
)
"""How long a failure keeps the gateway from coming back to this node."""

Files = Mapping[str, str]


def unit(vnet: str) -> str:
    return f"kvorum-dns@{vnet}.service"


def files(bridge: Bridge, leases: Sequence[Lease], folder: Path = FOLDER) -> Files:
    """Returns the texts of a vnet's files. Does no I/O.

    Names stand only in a hosts file. Beside a card, dnsmasq would take 'ignore' or '5m' for an option.
    """
    own = [each for each in leases if each.address.version == 4]
    named = ((each.address, values.label(each.hostname)) for each in own)
    return {
        SETTINGS: "".join(f"{line}\n" for line in _settings(bridge, folder / bridge.vnet.name)),
        CARDS: "".join(f"{each.mac},{each.address}\n" for each in own if each.mac),
        NAMES: "".join(f"{address} {name}.{bridge.vnet.domain} {name}\n" for address, name in named if name),
    }


def _settings(bridge: Bridge, folder: Path) -> Iterator[str]:
    vnet = bridge.vnet
    # An IPv6 address may not be usable yet.
    yield "bind-interfaces" if vnet.routed == vnet.served or vnet.is_private else "bind-dynamic"
    yield from (f"interface={vnet.name}", "except-interface=lo", "no-hosts", f"addn-hosts={folder / NAMES}")
    yield from ("domain-needed", "bogus-priv", "cache-size=1000")
    yield from [f"local=/{vnet.domain}/"] if vnet.domain.endswith(".internal") else ()
    yield from ["no-resolv"] if vnet.is_private and not vnet.has_nat else ()  # DNS would be a way out
    yield from (
        f"dhcp-hostsfile={folder / CARDS}",
        "leasefile-ro",
        "dhcp-authoritative",
        "dhcp-lease-max=65536",
    )
    yield from ("dhcp-ignore-names", "dhcp-ignore-clid", "quiet-dhcp", "no-ping")
    yield from (f"dhcp-option-force=option:mtu,{bridge.mtu}", f"dhcp-option=option:domain-name,{vnet.domain}")
    yield f"dhcp-option=option:domain-search,{vnet.domain}"
    for number, subnet in enumerate(vnet.served):
        yield f"dhcp-range=set:s{number},{subnet.network[0]},static,{subnet.network.netmask},{LEASE}"
        yield f"dhcp-option=tag:s{number},option:router" + (f",{subnet.gateway}" if vnet.has_way_out else "")
        yield f"dhcp-option=tag:s{number},option:dns-server,{subnet.name_server}"


class Servers:
    """This node's instances of dnsmasq."""

    def __init__(self, systemd: Systemd, folder: Path = FOLDER) -> None:
        self._systemd, self._folder = systemd, folder
        self._loaded: dict[str, tuple[Files, int]] = {}
        """The files that each running instance has read, and the index of its bridge."""
        self._is_known = False
        self._failed_at: dict[str, float] = {}

    async def follow(
        self, plan: Plan, leases: Leases | None, indexes: Mapping[str, int]
    ) -> dict[str, Finding]:
        """Start, reload and stop the instances. Returns a sentence for each that could not run lately.

        Without ``leases``, the instances keep the cards that they have. ``indexes`` has the usable bridges.
        """
        wanted = {b.vnet.name: b for b in plan.gateways if b.vnet.has_dnsmasq and b.vnet.name in indexes}
        if not self._is_known:
            found = await asyncio.to_thread(self._found)
            self._loaded, self._is_known = (
                {name: (each, indexes.get(name, 0)) for name, each in found.items()},
                True,
            )
        for name in self._loaded.keys() - wanted.keys():
            await self._systemd.stop(unit(name), timeout=_DEADLINE_S)
            await self._systemd.reset_failed(unit(name))
            await asyncio.to_thread(shutil.rmtree, self._folder / name, ignore_errors=True)
            del self._loaded[name]
        for name, bridge in wanted.items():
            new = dict(files(bridge, (leases or Leases()).of(bridge.vnet), self._folder))
            if leases is None and name in self._loaded:
                new = {**new, **self._loaded[name][0], SETTINGS: new[SETTINGS]}
            try:
                await self._run(name, new, indexes[name])
                self._failed_at.pop(name, None)
            except (KvorumError, OSError):
                self._loaded[name] = ({}, 0)
                self._failed_at[name] = clock.now()
        oldest = clock.now() - _REMEMBER_S
        self._failed_at = {
            name: at for name, at in self._failed_at.items() if at > oldest and name in indexes
        }
        return {name: DOES_NOT_START.found(network=name, unit=unit(name)) for name in self._failed_at}

    async def _run(self, name: str, new: Files, index: int) -> None:
        old, old_index = self._loaded.get(name, ({}, 0))
        is_active = await self._systemd.active_state(unit(name)) == "active"
        if is_active and (old, old_index) == (new, index):
            return
        await asyncio.to_thread(self._write, self._folder / name, new)
        # dnsmasq would keep a removed card's address from its next owner until the lease ends.
        has_all_cards = set(old.get(CARDS, "").split()) <= set(new[CARDS].split())
        if is_active and has_all_cards and (old.get(SETTINGS), old_index) == (new[SETTINGS], index):
            await self._systemd.reload(unit(name), timeout=_DEADLINE_S)
        else:
            await self._systemd.restart(unit(name), timeout=_DEADLINE_S)
        self._loaded[name] = (new, index)

    def _write(self, folder: Path, texts: Files) -> None:
        for each in (self._folder, folder):
            each.mkdir(exist_ok=True)
            each.chmod(0o755)
        for name, text in texts.items():
            draft = folder / f"{name}.new"
            draft.write_text(text)
            draft.chmod(0o644)
            draft.replace(folder / name)

    def _found(self) -> dict[str, Files]:
        """Returns the files that an earlier daemon has written."""
        with contextlib.suppress(FileNotFoundError):
            folders = list(self._folder.iterdir())
            return {f.name: {n: text_in(f / n) for n in (SETTINGS, CARDS, NAMES)} for f in folders}
        return {}
