"""Keeps this node in step with the networks in force, and publishes its ``Report``.

    async with loader.running():        # sets the networks up, and then follows the store and the kernel
        await loader.admit(port)        # before a guest's card is connected

What the loader has set up works on without pvedaemon.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import logging
import socket
import zlib
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from ipaddress import IPv4Address

import msgspec

from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.findings import Finding, Reason
from kvorum.core.guest_errors import GuestError
from kvorum.core.memo import Memo
from kvorum.core.reconciler import Reconciler, Signal, once, running
from kvorum.host_network import kernel as links
from kvorum.host_network import rtnetlink
from kvorum.host_network.vnets import forwards, stored
from kvorum.host_network.vnets.ipam import Leases
from kvorum.host_network.vnets.model import Networks
from kvorum.host_network.vnets.stored import Report
from kvorum.host_network.vnets.values import Address
from kvorum.network.firewall import needs, netfilter
from kvorum.network.sdn import checks, host, kernel, plan
from kvorum.network.sdn.dnsmasq import Servers
from kvorum.network.sdn.election import Election
from kvorum.network.sdn.host import Host
from kvorum.network.sdn.kernel import Kernel
from kvorum.network.sdn.links import occupied
from kvorum.network.sdn.plan import Plan
from kvorum.store import Edit, Store

log = logging.getLogger(__name__)

LOOK_S, RETRY_S = 60.0, 5.0
"""How often the loader looks at what has no event, such as port 53: usually, and after a failure."""
REPEAT_S = 1.0
"""When an announcement is repeated. The former gateway may have sent frames after the first one."""

NOT_SET_UP = Reason(
    "network-not-set-up",
    "network '{network}' can't be set up on node {node} ({error})",
    "see 'journalctl -u pvedaemon' there",
)
WITHDRAWN = Reason(
    "network-withdrawn",
    "network '{network}' is no longer in force",
    "apply it with 'pvesh set /cluster/sdn', or make it again",
)
NOT_IN_ZONE = Reason(
    "network-not-on-node", "node {node} lacks network '{network}'", "add the node to the zone '{zone}'"
)
NOT_APPLIED = Reason(
    "network-not-applied", "network '{network}' is not applied yet", "run 'pvesh set /cluster/sdn'"
)


class NetworkLoader:
    """This node's networks. Without a ``system``, as under ``kvorum serve``, it only reports."""

    def __init__(
        self,
        store: Store,
        system: tuple[Kernel, Servers] | None,
        election: Election,
        on_change: Callable[[], None],
    ) -> None:
        """``on_change`` is called when this node may have other bridges."""
        self._store, self._system, self._election, self._on_change = store, system, election, on_change
        self._lock = asyncio.Lock()
        self._reports: dict[str, Report] = {}
        """The last report of each node. A node's daemon may be down while its other services run."""
        self._named = Memo[str, needs.Named](lambda text: needs.named(store.node, [text], "", "", ""))
        self._resolved: dict[str, str] = {}
        self._announced: object = None
        self._repeat_at: float | None = None
        self._unusable: dict[str, Finding] = {}
        self._faults: dict[str, Finding] = {}
        self._is_failing = False
        self._listeners: tuple[float, object, set[tuple[str, int]]] = (0.0, None, set())
        """When, and for which forwards, the node's open ports were read."""
        on = [store.on_files("sdn/", "corosync.conf"), store.watch_membership, store.on_published(stored.KEY)]
        on.append(election.changed.watch)
        # Listening may load a module of the kernel, and a host with Docker has many such events.
        for source in (kernel.changes, netfilter.changes) if system else ():
            on.append(once(lambda: store.names("sdn"), source, on=[store.on_files("sdn/")]))
        self._reconciler = Reconciler("networks", self._follow, on=on, pause_s=0.05)
        self.changed = Signal()
        self.report = Report()
        self.findings: dict[str, Finding] = {}
        """The worst that ``report`` tells of each vnet."""
        self.plan = Plan()

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Follow the networks while the context is open. They are up when it is entered."""
        with contextlib.suppress(KvorumError, OSError):  # the reconciler tries again, and logs the error
            await self.sync()
        async with running(self._reconciler), self._election.running(lambda: self.report):
            yield

    async def sync(self) -> None:
        """Bring the node up to date. ``report`` tells the result."""
        await asyncio.shield(self._sync())  # a cancelled start must not leave the kernel's state unknown

    def unusable(self) -> dict[str, Finding]:
        """See ``Filtering.refusals``."""
        return self._unusable

    async def admit(self, key: str, bridge: str) -> None:
        """Wait until a card's network is up. Raises ``GuestError`` if this node can't offer it."""
        if bridge not in stored.named(self._store) and bridge not in self.plan.kept:
            return
        is_current = (
            self.report.version == stored.applied(self._store).version and bridge in self.plan.bridges
        )
        if not (is_current and bridge not in self._unusable and rtnetlink.index_of(bridge)):
            await self.sync()
        if refusal := self._unusable.get(bridge):
            raise GuestError(f"{key}: {refusal}")

    async def survey(self) -> Host:
        """Returns this node's own network."""
        return (await self._look())[0] if self._system else Host()

    async def _follow(self) -> float | None:
        await self.sync()
        if not self.report.version:
            return None
        repeat_s = LOOK_S if self._repeat_at is None else max(0.0, self._repeat_at - clock.now())
        return min(repeat_s, RETRY_S if self._is_failing else LOOK_S)

    async def _sync(self) -> None:
        async with self._lock:
            store, before = self._store, (self.report, self._unusable)
            networks = stored.applied(store)
            # A joining node's store is empty until it has the others' copy.
            if networks.version > 0 or (networks.version == 0 and store.membership.quorate):
                await self._load(networks)
            self._unusable = self._find_unusable(networks)
            data = zlib.compress(msgspec.msgpack.encode(self.report)) if self.report.version else None
            store.keep_published(stored.KEY, data)
            if before != (self.report, self._unusable):
                self.changed.notify()
                self._on_change()
            if self.report.version and not before[0].version:
                self._reconciler.wake()  # it needs a timer now

    async def _load(self, networks: Networks) -> None:
        store, node, system = self._store, self._store.node, self._system
        if not networks.vnets and not (system and system[0].is_used):
            self.report, self.plan = Report(), Plan()
            self.findings, self._faults = {}, {}
            return
        own, present, link_networks = await self._look() if system else (Host(), [], ())
        here = [vnet for vnet in networks.vnets.values() if vnet.is_on(node) and system]
        tunnels = self._tunnels(self._reports | stored.reports(store) | {node: Report(tunnel=own.tunnel)})
        faults = {
            each.name: found
            for each in here
            if (found := checks.fault(each, node, own) or checks.exposed(each, node, tunnels))
        }
        troubles = {each.name: found for each in here if (found := checks.trouble(each, node, own))}
        report = Report(
            networks.version if networks.vnets else 0,
            tuple(str(address) for _, address in own.addresses() if address.version == 4)[:500],
            link_networks,
            own.tunnel,
            own.outside,
            own.has_way_out,
            forwards=file.version if (file := store.read(forwards.FILE)) else 0,
            faults=checks.texts(faults),
            troubles=checks.texts(troubles),
            overlapping=tuple(each.name for each in here if checks.overlap(each, node, own)),
            taken=await self._taken(networks),
        )
        leases = None
        with contextlib.suppress(KvorumError):  # it is in the list of problems
            leases = stored.leases(store)
        cluster = self._cluster(networks, report, present)
        made = (networks, leases or Leases(), stored.forwards(store), cluster, own)
        self.plan = await asyncio.to_thread(plan.make, *made)
        failed, failures = await self._set_up(*system, present, leases) if system else ({}, {})
        faults |= {
            name: NOT_SET_UP.found(network=name, node=node, error=text) for name, text in failed.items()
        }
        serving = tuple(each.vnet.name for each in self.plan.gateways if each.vnet.name not in failed)
        self.report = msgspec.structs.replace(
            report, faults=checks.texts(faults), failures=checks.texts(failures), serving=serving
        )
        self.findings = checks.stranded(networks, node, self.report) | troubles | failures | faults
        self._faults = faults
        self._is_failing = bool(failed or failures or report.troubles)

    async def _taken(self, networks: Networks) -> tuple[str, ...]:
        """Returns ``Report.taken``. Reading all sockets takes time, so the list is kept for a while."""
        if not (self._system and (wanted := stored.forwards(self._store))):
            return ()
        if clock.now() > self._listeners[0] + LOOK_S / 2 or wanted is not self._listeners[1]:
            self._listeners = clock.now(), wanted, set(await asyncio.to_thread(host.listeners, networks))
        return tuple(f"{each.protocol}-{port}" for each in wanted for port in each.among(self._listeners[2]))

    async def _set_up(
        self, system: Kernel, servers: Servers, present: list[links.Link], leases: Leases | None
    ) -> tuple[dict[str, str], dict[str, Finding]]:
        """Returns the kernel's reason for each vnet that could not be set up, and ``Report.failures``."""
        try:
            failed = await asyncio.to_thread(system.load, self.plan, present)
        except (KvorumError, OSError) as error:
            failed = dict.fromkeys(self.plan.bridges, str(error))
            if not failed:
                raise
        for name in failed.keys() - self.report.faults.keys():
            log.error("network '%s' can't be set up: %s", name, failed[name])
        await self._announce(system)
        indexes = {name: index for name in self.plan.bridges if (index := rtnetlink.index_of(name))}
        return failed, await servers.follow(self.plan, leases, indexes)

    async def _announce(self, system: Kernel) -> None:
        """Announces the gateways whenever another node's bridge may have learned a wrong place."""
        serving = {node: report.serving for node, report in stored.reports(self._store).items()}
        gateways = [(each.vnet.name, each.peers) for each in self.plan.gateways]
        state = (gateways, self.plan.moving, self._store.membership.version, serving, self._election.heard)
        if state != self._announced:
            self._announced, self._repeat_at = state, clock.now() + REPEAT_S
            self._reconciler.wake()
        elif self._repeat_at is not None and clock.now() >= self._repeat_at:
            self._repeat_at = None
        else:
            return
        await asyncio.to_thread(system.announce, self.plan)

    def _cluster(self, networks: Networks, report: Report, present: list[links.Link]) -> plan.Cluster:
        store, members = self._store, {each.name: each.address for each in self._store.membership.members}
        known = self._reports | stored.reports(store) | self._election.reports | {store.node: report}
        self._reports = {node: each for node, each in known.items() if node in members or node == store.node}
        macs = {link.name: link.mac for link in present}
        serving = [each.name for each in networks.private if macs.get(each.name) == each.gateway_mac]
        held = [IPv4Address(address) for link in present for address in link.moving]
        named = self._named.of(Edit(store).text("corosync.conf"))
        return plan.Cluster(
            store.node,
            self._reports,
            self._tunnels(self._reports),
            stored.nodes(self._reports, named.peers),
            self._election.gateways(networks, serving),
            self._election.contested(networks, held),
            occupied(present),
        )

    def _tunnels(self, reports: Mapping[str, Report]) -> dict[str, Address]:
        membership = self._store.membership
        members = sorted(membership.members if membership.cluster else (), key=lambda each: each.nodeid)
        return plan.tunnels({each.name: each.address for each in members}, reports)

    async def _look(self) -> tuple[Host, list[links.Link], tuple[str, ...]]:
        """Returns the node's own network, all its interfaces, and the networks of its Corosync links."""
        names = self._named.of(Edit(self._store).text("corosync.conf")).own
        addresses = [await self._address(name) for name in names]

        def read() -> tuple[Host, list[links.Link]]:
            present = links.read()
            return host.read(present, next(iter(addresses), "")), present

        found, present = await asyncio.to_thread(read)
        own = (each for _, each in found.addresses() if each.version == 4 and str(each.ip) in addresses)
        return found, present, tuple(str(each.network) for each in own)

    async def _address(self, name: str) -> str:
        """Returns the address of a link in corosync.conf, or "". Corosync, too, resolves a name only once."""
        with contextlib.suppress(ValueError):
            return str(ipaddress.ip_address(name))
        if name not in self._resolved:
            with contextlib.suppress(OSError, ValueError):
                async with asyncio.timeout(1):
                    answers = await asyncio.get_running_loop().getaddrinfo(name, None, type=socket.SOCK_DGRAM)
                self._resolved[name] = str(min(answers, key=lambda each: each[0] != socket.AF_INET6)[4][0])
        return self._resolved.get(name, "")

    def _find_unusable(self, networks: Networks) -> dict[str, Finding]:
        node = self._store.node
        found = {name: WITHDRAWN.found(network=name) for name in self.plan.kept}
        for name in stored.named(self._store):
            vnet = networks.vnets.get(name)
            if vnet and not vnet.refusal:
                if not vnet.is_on(node):
                    found[name] = NOT_IN_ZONE.found(node=node, network=name, zone=vnet.zone)
            elif rtnetlink.index_of(name):
                continue  # the administrator may have made a bridge by hand in place of such a network
            elif vnet:
                found[name] = Finding.in_plain(vnet.refusal).after(
                    f"network '{name}' has no effect, because "
                )
            else:
                found[name] = NOT_APPLIED.found(network=name)
        return found | self._faults
