"""Moves the gateways in the store, and finds them without quorum. ``gateways.py`` has the decisions."""

from __future__ import annotations

import asyncio
import contextlib
import math
from collections.abc import Callable, Collection
from contextlib import AbstractAsyncContextManager
from ipaddress import IPv4Address

import msgspec

from kvorum.api.declaration import ROOT, Peers
from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.own_interfaces import interface_near
from kvorum.core.reconciler import Reconciler, Signal, running
from kvorum.ha.manager import status_file
from kvorum.ha.status.guest_states import GuestStates
from kvorum.host_network.vnets import stored
from kvorum.host_network.vnets.model import Networks
from kvorum.host_network.vnets.stored import GATEWAYS, Gateway, Report
from kvorum.network.sdn import arp, gateways
from kvorum.network.sdn.gateways import View
from kvorum.store import Edit, Store, edit_files

VIEW = "/kvorum/nodes/{node}/sdn/view"
ASK_S, ANSWER_S = 2.0, 1.0
"""How often a node without quorum asks the others, and how long it waits for them."""
LINGER_S, KNOCK_S = 20.0, 0.3
"""How long a gateway stays on a node that has left the store but answers, and how soon it must answer."""
_API_PORT = 8006
SILENT_ROUNDS = 2
"""How many questions in a row a node that has answered before must miss, to count as gone."""


class Election:
    """Knows the gateway of each private network."""

    def __init__(self, store: Store, peers: Peers, note: Callable[[str], None], knocks: bool) -> None:
        """``note`` writes a line to the cluster's log. ``knocks`` is false unless the nodes are real ones."""
        self._knocks = knocks
        self._left_at: dict[str, float] = {}
        """When each gateway's node has left the store."""
        self._lingering: frozenset[str] = frozenset()
        """Those of them whose kernels still answer, as during a restart of pve-cluster."""
        self._store, self._peers, self._note = store, peers, note
        self._states = GuestStates(store)
        self._report: Callable[[], Report] = Report
        self._views: dict[str, View] | None = None
        """What the other nodes have answered since this one lost quorum."""
        self._missed: dict[str, int] = {}
        self._free: frozenset[IPv4Address] = frozenset()
        self.changed = Signal()

    def running(self, report: Callable[[], Report]) -> AbstractAsyncContextManager[None]:
        """Take part while the context is open. ``report`` returns this node's own."""
        store, self._report = self._store, report
        on = [
            store.on_files("sdn/", status_file.FILE),
            store.watch_membership,
            store.on_published(stored.KEY),
        ]
        return running(Reconciler("gateways", self._step, on=on, retry_s=ASK_S))

    @property
    def heard(self) -> list[str]:
        """The nodes that answer this one while it has no quorum."""
        return sorted(self._views or ())

    @property
    def reports(self) -> dict[str, Report]:
        """The reports of those nodes."""
        return {node: view.report for node, view in (self._views or {}).items()}

    def view(self) -> View:
        return View(
            self._store.membership.quorate, stored.gateways(self._store.read(GATEWAYS)), self._report()
        )

    def gateways(self, networks: Networks, serving: Collection[str]) -> dict[str, str]:
        """Returns the node that is each network's gateway now. ``serving`` are those in the kernel here."""
        store, own = self._store, self.view()
        chosen = {name: gateway.node for name, gateway in own.chosen.items()}
        if own.is_quorate:
            known = {node: each.serving for node, each in stored.reports(store).items()} | {
                store.node: serving
            }
            names = (each.name for each in networks.private)
            return {
                name: gateways.acting(name, chosen.get(name, ""), self._online(), known) for name in names
            }
        if self._views is None:  # nothing changes until the others have had time to answer
            others = {name: node for name, node in chosen.items() if node != store.node}
            return others | dict.fromkeys(serving, store.node)
        views, online = {**self._views, store.node: own}, self._online()
        return {each.name: gateways.without_quorum(each, views, online) for each in networks.private}

    def contested(self, networks: Networks, held: Collection[IPv4Address]) -> set[IPv4Address]:
        """Returns the moving addresses that this node must not have, because another part may use them."""
        addresses = {each.address for each in networks.private if each.address}
        if self._store.membership.quorate:
            return set()
        return addresses - (set(held) if self._views is None else self._free)

    async def _step(self) -> float | None:
        networks = stored.applied(self._store)
        if not self._store.membership.quorate:
            if networks.private:
                await asyncio.gather(self._ask(networks), self._find_lingering())
                self.changed.notify()
            return ASK_S if networks.private else None
        self._views, self._missed = None, {}
        await self._find_lingering()
        for line in await edit_files(self._store, self._move, who=ROOT):
            self._note(line)
        return KNOCK_S if self._lingering else None

    def _online(self) -> set[str]:
        return {*self._store.membership.online, *self._lingering}

    async def _find_lingering(self) -> None:
        membership, now = self._store.membership, clock.now()
        holders = {each.node for each in stored.gateways(self._store.read(GATEWAYS)).values()}
        absent = holders - {*membership.online, self._store.node} if self._knocks else set()
        self._left_at = {node: self._left_at.get(node, now) for node in absent}
        recent = [node for node, at in self._left_at.items() if now < at + LINGER_S]
        answers = await asyncio.gather(*(_is_up(membership.address_of(node)) for node in recent))
        self._lingering = frozenset(node for node, is_up in zip(recent, answers, strict=True) if is_up)
        self._left_at |= dict.fromkeys(
            set(recent) - self._lingering, -math.inf
        )  # it may come back without state

    def _move(self, edit: Edit) -> list[str]:
        """Writes this node's name for the networks whose gateway it should become."""
        store, lines = self._store, []
        networks, before = stored.applied(store), stored.gateways(edit.original(GATEWAYS))
        if networks.version <= 0:
            return []
        reports, chosen = stored.reports(store), {}
        for vnet in networks.private:
            old = before.get(vnet.name, Gateway("", 0))
            is_known = not (self._knocks and old.node) or old.node in (*self._online(), *self._left_at)
            new = gateways.successor(vnet, old.node, self._online(), reports, self._states.in_maintenance())
            is_mine = is_known and new == store.node != old.node and reports[new].version == networks.version
            chosen[vnet.name] = Gateway(new, old.term + 1) if is_mine else old
            if is_mine and old.node:
                lines.append(f"the gateway of network '{vnet.name}' has moved from {old.node} to {new}")
        if (chosen := {name: each for name, each in chosen.items() if each.node}) != before:
            edit.write(GATEWAYS, msgspec.json.encode(chosen) + b"\n")
        return lines

    async def _ask(self, networks: Networks) -> None:
        store, views = self._store, dict(self._views or {})

        async def ask(node: str) -> None:
            self._missed[node] = self._missed.get(node, 0) + 1
            with contextlib.suppress(KvorumError, msgspec.MsgspecError, TypeError):
                answer = await self._peers.call(node, "GET", VIEW.format(node=node), timeout=ANSWER_S)
                views[node], self._missed[node] = msgspec.json.decode(str(answer), type=View), 0
            if self._missed[node] >= SILENT_ROUNDS:
                views.pop(node, None)

        def is_free(address: IPv4Address) -> bool:
            return bool(link := interface_near(address)) and arp.is_answered(link, address) is False

        addresses = [each.address for each in networks.private if each.address]
        probes = asyncio.gather(*(asyncio.to_thread(is_free, address) for address in addresses))
        await asyncio.gather(probes, *(ask(node) for node in store.membership.nodes if node != store.node))
        free = frozenset(address for address, is_so in zip(addresses, probes.result(), strict=True) if is_so)
        self._views, self._free = views, free


async def _is_up(address: str) -> bool:
    """Returns whether a node's kernel answers on the API's port."""
    try:
        async with asyncio.timeout(KNOCK_S):
            (await asyncio.open_connection(address, _API_PORT))[1].close()
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return True
