"""Puts a plan into this node's kernel, in an order that never leaves a private network open."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import AsyncIterator, Iterable, Sequence
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from kvorum.core import netlink
from kvorum.core.errors import KvorumError
from kvorum.core.findings import Finding
from kvorum.host_network import rtnetlink
from kvorum.host_network.kernel import Link, tunnel_peers
from kvorum.network.firewall import netfilter
from kvorum.network.firewall.kernel import run_nft
from kvorum.network.sdn import arp, connections, hairpin, links, rules
from kvorum.network.sdn.plan import Plan, Translation

log = logging.getLogger(__name__)

_EVENTS = 0x1 | 0x10 | 0x40 | 1 << 23
"""RTMGRP_LINK, RTMGRP_IPV4_IFADDR, RTMGRP_IPV4_ROUTE and RTNLGRP_IPV4_NETCONF: rtnetlink(7)."""


def changes() -> AsyncIterator[None]:
    """Yields whenever an interface, an address, a route or forwarding changes."""
    return netlink.events(netlink.ROUTE, _EVENTS)


class Kernel:
    """This node's devices and rules for the networks. The methods block."""

    def __init__(self, folder: Path) -> None:
        """``folder`` has a file while the kernel may have anything, so that the next daemon cleans up."""
        self._record = folder / "forwarding"
        self._forwarding = links.Forwarding(self._record)
        self._loaded: dict[str, tuple[str, object]] = {}
        """Each table's last script, and what tells that nobody has changed the table."""
        self._translations: tuple[Translation, ...] = ()

    @property
    def is_used(self) -> bool:
        return self._record.exists()

    def load(self, plan: Plan, present: Sequence[Link]) -> dict[str, str]:
        """Bring the kernel up to date, and return why each vnet that lacks something does.

        Raises ``KvorumError`` or ``OSError`` if the rules can't be loaded. No device is made then.
        """
        if not self.is_used:
            self._record.parent.mkdir(parents=True, exist_ok=True)
            self._record.touch()
        own = [link for link in present if not (link.is_vnet or link.loopback) and rules.can_name(link.name)]
        addressed = (link.name for link in own if any(each.interface.version == 4 for each in link.addresses))
        guarded = self._forwarding.guarded(addressed) if plan.routes else set()
        self._forwarding.stop_others(guarded)
        links.remove_others(plan, present)
        self._load_rules(rules.TABLE, rules.script(plan, guarded))
        by_name, failures = {link.name: link for link in present}, {}
        peers = tunnel_peers() if any(each.peers for each in plan.bridges.values()) else {}
        for name, bridge in plan.bridges.items():
            try:
                links.set_up(bridge, by_name, peers)
            except (KvorumError, OSError) as error:
                failures[name] = getattr(error, "strerror", "") or Finding.in_plain(str(error)).message
        self._forwarding.start(
            guarded, {each.vnet.name for each in plan.gateways if each.vnet.served} - failures.keys()
        )
        links.add_moving(plan, by_name)
        self._load_hairpin(plan, (each.name for each in own if each.kind == "bridge" and each.addresses))
        self._forget_connections(plan, present)
        if plan.is_empty:
            self._record.unlink()
        return failures

    def announce(self, plan: Plan) -> None:
        """Tell the other nodes' bridges and the neighbours that the gateways and their addresses are here."""
        for bridge in (each for each in plan.gateways if each.vnet.is_private):
            for subnet in bridge.vnet.served:
                arp.announce(bridge.vnet.name, IPv4Address(subnet.gateway))
        for address, interface in plan.moving.items():
            arp.announce(interface, address)

    def _load_rules(self, table: str, script: str) -> None:
        if self._loaded.get(table) != (script, _fingerprint(table)):
            run_nft("--file", "-", script=script)
            self._loaded[table] = script, _fingerprint(table)

    def _load_hairpin(self, plan: Plan, own_bridges: Iterable[str]) -> None:
        """A kernel without the module br_netfilter needs no such rules. A failure stops nothing else."""
        gateways = (each.vnet.name for each in plan.gateways if each.vnet.is_private)
        names = (*own_bridges, *gateways) if (links.SETTINGS / "bridge").exists() else ()
        script = hairpin.script(plan, {name: index for name in names if (index := rtnetlink.index_of(name))})
        try:
            self._load_rules(hairpin.TABLE, script)
        except KvorumError as error:
            self._loaded[hairpin.TABLE] = script, _fingerprint(hairpin.TABLE)
            log.warning("guests may not reach the forwards of their own network: %s", error)

    def _forget_connections(self, plan: Plan, before: Sequence[Link]) -> None:
        now, then = set(plan.translations), set(self._translations)
        new, old = (
            dict(item for e in some for item in e.targets().items()) for some in (now - then, then - now)
        )
        changed = {key: new.get(key) for key in new.keys() | old.keys() if new.get(key) != old.get(key)}
        macs = {link.name: link.mac for link in before}
        moved = (
            each.vnet for each in plan.bridges.values() if macs.get(each.vnet.name, each.mac) != each.mac
        )
        ranges = [IPv4Network(subnet.network) for vnet in moved for subnet in vnet.served]
        if changed or ranges:
            with contextlib.suppress(OSError):  # the kernel lacks nf_conntrack_netlink
                connections.forget_stale(changed, plan.entrances, ranges)
        self._translations = plan.translations


def _fingerprint(table: str) -> object:
    return netfilter.table_handle(*table.split()), netfilter.rule_count(table)
