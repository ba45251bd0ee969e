"""Finds the traffic that must always pass on this node: to its peers, and to the servers that it uses."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import re
import socket
import time
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from kvorum.api.access.files import domains_cfg
from kvorum.cluster.join import join_token
from kvorum.core import netlink
from kvorum.core.background import start_task
from kvorum.core.errors import KvorumError
from kvorum.core.memo import Memo
from kvorum.core.own_interfaces import own_interfaces
from kvorum.core.resolver import Resolver
from kvorum.core.small_files import text_in
from kvorum.core.transfer_ports import KERNELS_RANGE
from kvorum.guests.operations.migration.transport import cluster_transport
from kvorum.ha.settings import config as ha_config
from kvorum.host_network.bridge import has_public_address
from kvorum.host_network.vnets import stored as networks
from kvorum.network.firewall import vnets
from kvorum.network.firewall.chains import Needs, ports
from kvorum.network.firewall.model import TCP, UDP, LocalNetwork, Service, Span
from kvorum.network.firewall.steps import single
from kvorum.network.firewall.values import merged, network
from kvorum.storage import config as storage_config
from kvorum.storage.kinds.rbd.settings import monitors
from kvorum.store import Edit, Store
from kvorum.store.corosync import Configuration, DocumentError

RESOLVE_EVERY_S = 60.0
RESOLVE_WAIT_S = 0.5
"""How long new rules wait for the addresses of a new host name."""
FILES = ("corosync.conf", storage_config.FILE, ha_config.FENCING, domains_cfg.FILE, join_token.FILE)
RELAY_KEY = "firewall-relay"
"""A node publishes this key while it filters the connections of port forwards."""

_CEPH = ports(TCP, 3300, 6789, (6800, 7568))
_ISCSI = ports(TCP, 3260)
_HTTPS = ports(TCP, 443)
_HOST = re.compile(r"(?:[^@/]*@)?(?:\[(?P<six>[^]]+)\]|(?P<other>[^:/]+))(?::(?P<port>\d{1,5})(?!\w))?")
_FENCE_HOSTS = ("ip", "ipaddr", "auth_url", "auth-url")
_REALM_HOSTS = ("server1", "server2", "issuer-url")
_OWN_NAME = ipaddress.ip_address("127.0.1.1")
"""The address that Debian's /etc/hosts may give to the node's own name."""
_RESOLVERS = (Path("/etc/resolv.conf"), Path("/run/systemd/resolve/resolv.conf"))

Interface = ipaddress.IPv4Interface | ipaddress.IPv6Interface


@dataclass(slots=True)
class Named:
    """What the cluster's files name. A host is an address or a name."""

    peers: set[str] = field(default_factory=set)
    own: list[str] = field(default_factory=list)
    """This node's addresses on Corosync's links, in their order."""
    servers: set[str] = field(default_factory=set)
    services: list[Service] = field(default_factory=list)
    udp_ports: set[int] = field(default_factory=set)


def named(
    node: str, corosync_texts: Iterable[str], storage_text: str, fence_text: str, realm_text: str
) -> Named:
    """Returns the hosts and ports in corosync.conf, storage.cfg, ha/fence.cfg and domains.cfg. No I/O."""
    found = Named()
    for text in filter(None, corosync_texts):
        with contextlib.suppress(DocumentError):
            _add_cluster(found, node, Configuration.read(text))
    with contextlib.suppress(KvorumError):
        for entry in storage_config.StorageConfig.parse(storage_text).entries:
            _add_storage(found, entry.type, entry.options)
    for device in ha_config.fence_devices(
        ha_config.HaFile.parse(ha_config.FENCING, fence_text)
    ).entries.values():
        hosts = [_host(device.options[key])[0] for key in _FENCE_HOSTS if key in device.options]
        found.servers.update(hosts)
        found.services += [] if hosts else [_HTTPS]  # the agent of a cloud knows the addresses itself
    for realm in domains_cfg.RealmConfig.parse(realm_text).realms.values():
        found.servers.update(_host(realm.options[key])[0] for key in _REALM_HOSTS if realm.options.get(key))
    return found


def _add_cluster(found: Named, node: str, configuration: Configuration) -> None:
    for each in configuration.nodes:
        addresses = [address for _, address in sorted(each.addresses.items())]
        if each.name == node:
            found.own += addresses
        else:
            found.peers.update(addresses)
    if configuration.device is not None:
        found.servers.add(configuration.device.host)
    for section in configuration.totem.sections("interface"):
        if (port := section.get("mcastport") or "").isdecimal() and 0 < int(port) < 1 << 16:
            found.udp_ports.add(int(port))


def _add_storage(found: Named, type: str, options: Mapping[str, str]) -> None:
    texts = [options.get("server", ""), options.get("portal", "")]
    with contextlib.suppress(ValueError):
        texts += monitors(options.get("monhost", ""))
    found.servers.update(_host(text)[0] for text in texts if text)
    # The servers of these kinds name further ones.
    found.services += {"cephfs": [_CEPH], "rbd": [_CEPH], "iscsi": [_ISCSI]}.get(type, [])
    kind, _, address = options.get("repository", "").partition(":")
    if kind in ("sftp", "rest", "s3"):
        host, port = _host(address)
        found.servers.add(host)
        if kind == "s3" and _span(host) is None:  # such a name has other addresses every minute
            found.services.append(ports(TCP, port or (80 if address.startswith("http:") else 443)))


def _host(text: str) -> tuple[str, int]:
    """Returns the host and the port (0 for none) in an address or a URL."""
    match = None if _span(text) else _HOST.match(text.split("//", 1)[-1])
    if match is None:
        return text, 0
    return match["six"] or match["other"], min(int(match["port"] or 0), 0xFFFF)


def _span(host: str) -> Span | None:
    try:
        return single(ipaddress.ip_address(host.partition("%")[0]))
    except ValueError:
        return None


@dataclass(frozen=True, slots=True)
class Host:
    """What this node's own system says."""

    interfaces: tuple[Interface, ...]
    routed: tuple[str, ...]
    """The addresses from which this node reaches its gateways."""
    corosync_text: str
    name_servers: tuple[str, ...]
    port_range: tuple[int, int]

    @classmethod
    def read(cls, corosync_folder: Path | None) -> Host:
        """Ask the system. This call blocks."""
        servers = [server for path in _RESOLVERS for server in Resolver.parse(text_in(path)).servers]
        first, last = map(int, text_in(KERNELS_RANGE).split() or Needs().transfer_ports)
        corosync_text = text_in(corosync_folder / "corosync.conf") if corosync_folder else ""
        return cls(tuple(own_interfaces()), tuple(_routed()), corosync_text, tuple(servers), (first, last))

    def links(self, addresses: Iterable[str]) -> list[Interface]:
        """Returns the interfaces that have these addresses, in their order."""
        spans = filter(None, map(_span, addresses))
        return [each for span in spans for each in self.interfaces if each.ip in span]

    def is_public(self, link: Interface) -> bool:
        """Returns whether a link's network is one of the internet, where a provider has other customers."""
        ways_out = [link.ip, *(each.ip for each in self.links(self.routed))]
        return link.ip.is_global and has_public_address(ways_out)


def address_changes() -> AsyncIterator[None]:
    """Yields whenever an address of this node changes. This is a reconciler's source."""
    return netlink.events(netlink.ROUTE, 0x110)  # RTMGRP_IPV4_IFADDR, RTMGRP_IPV6_IFADDR: rtnetlink(7)


def _routed() -> Iterator[str]:
    for family, far_away in ((socket.AF_INET, "203.0.113.1"), (socket.AF_INET6, "2001:db8:ffff::1")):
        with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((far_away, 9))  # this only looks the route up, and sends nothing
            yield probe.getsockname()[0]


@dataclass(frozen=True, slots=True)
class Surroundings:
    """The result of ``Surveyor.survey``."""

    needs: Needs
    local_network: LocalNetwork
    addresses: tuple[str, ...]
    """This node's addresses."""


class Surveyor:
    """Finds this node's ``Needs``. It remembers addresses, for when a node or a name server is down."""

    def __init__(self, store: Store, corosync_folder: Path) -> None:
        self._store, self._corosync_folder = store, corosync_folder
        self._named: Memo[tuple[str, tuple[str, str], str, str, str], Named] = Memo(
            lambda texts: named(*texts)
        )
        self._resolved_at: dict[str, float] = {}
        self._lookups: set[asyncio.Task[None]] = set()
        self.vnets = vnets.NOTHING
        """The guests' networks at the last survey."""
        self.node_addresses: dict[str, tuple[str, ...]] = {}
        self.host_addresses: dict[str, tuple[str, ...]] = {}

    @property
    def awaits_names(self) -> bool:
        """Whether a host name is being looked up, or has no address yet."""
        return bool(self._lookups or self._resolved_at.keys() - self.host_addresses.keys())

    async def survey(self, published: Mapping[str, tuple[str, ...]]) -> Surroundings:
        """``published`` has the addresses that the nodes announce now."""
        store, host = self._store, await asyncio.to_thread(Host.read, self._corosync_folder)
        text = Edit(store).text
        corosync_texts = (text("corosync.conf"), host.corosync_text)
        found = self._named.of(
            (
                store.node,
                corosync_texts,
                text(storage_config.FILE),
                text(ha_config.FENCING),
                text(domains_cfg.FILE),
            )
        )
        names = {name for name in (*found.peers, *found.own, *found.servers) if name and _span(name) is None}
        await self._resolve(names)
        own = (
            self._spans(found.own) or self._spans(host.routed) or [single(i.ip) for i in host.interfaces[:1]]
        )
        links = host.links(map(str, own))
        public = [each for each in links if host.is_public(each)]
        local_network = LocalNetwork(tuple(network(str(each.network)) for each in links[:1]))
        if links[:1] == public[:1] != []:
            local_network = LocalNetwork(merged([*own, *self._spans(found.peers)]), local_network.spans[0])
        tokens = join_token.Tokens.read(text(join_token.FILE)).rows
        first, last = Needs().cluster_ports[0]
        other_ports = [(port, port) for port in found.udp_ports if not first <= port <= last]
        servers = merged(self._spans(found.servers))
        served = [_CEPH] if _CEPH in found.services else []  # no file names the nodes that have OSDs
        addresses = [_OWN_NAME, *(interface.ip for interface in host.interfaces)]
        if any(address in span for address in addresses for span in servers):
            served += [Service(TCP), Service(UDP)]  # NFS chooses some of its ports freely
        self.vnets = self.vnets.updated(store)
        peers = merged([*self._spans(found.peers), *self._further_peers(published)])
        gateways = vnets.gateways(self.vnets.networks, store.node)
        forwards = tuple(filter(None, map(self.vnets.forwarded, networks.forwards(store))))
        relayed = (each for node in store.published(RELAY_KEY) for each in self.node_addresses.get(node, ()))
        asks_names = names or any(each.has_dnsmasq for each in gateways)
        needs = Needs(
            peers=peers,
            cluster_ports=tuple(sorted([(first, last), *other_ports])),
            transfer_ports=host.port_range,
            networks=merged(network(str(each.network)) for each in links if each not in public),
            public_networks=merged(network(str(each.network)) for each in public),
            servers=servers,
            name_servers=merged(self._spans(host.name_servers) if asks_names else ()),
            services=tuple(dict.fromkeys(found.services)),
            served=tuple(served),
            is_joining=any(not token.used and token.expires > time.time() for token in tokens),
            tunnels=vnets.tunnels(self.vnets.networks, store.node, peers),
            gateways=gateways,
            forwards=forwards,
            relays=merged(self._spans(relayed)) if forwards else (),
        )
        return Surroundings(needs, local_network, tuple(str(i.ip) for i in host.interfaces))

    def _further_peers(self, published: Mapping[str, tuple[str, ...]]) -> list[Span]:
        """Returns the other nodes' addresses outside of Corosync's links, such as those for migrations."""
        store, known = self._store, {**self.node_addresses, **published}
        nodes = set(store.membership.nodes or known) - {store.node}  # a stopped Corosync lists no member
        self.node_addresses = {node: addresses for node, addresses in known.items() if node in nodes}
        if store.membership.cluster is None and store.read("corosync.conf") is None:
            self.node_addresses = {}
        spans = self._spans(address for addresses in self.node_addresses.values() for address in addresses)
        if (
            set(store.membership.online) - {store.node} - known.keys()
        ):  # for the seconds until it has answered
            for option in ("migration", "replication"):
                with contextlib.suppress(KvorumError, KeyError, ValueError):
                    spans.append(network(cluster_transport(store, option)["network"]))
        return spans

    def _spans(self, hosts: Iterable[str]) -> list[Span]:
        addresses = (address for host in hosts for address in self.host_addresses.get(host, (host,)))
        return [span for span in map(_span, addresses) if span]

    async def _resolve(self, names: set[str]) -> None:
        self.host_addresses = {name: found for name, found in self.host_addresses.items() if name in names}
        self._resolved_at = {name: at for name, at in self._resolved_at.items() if name in names}
        now, new = time.monotonic(), []
        for name in names:
            period_s = RESOLVE_EVERY_S if name in self.host_addresses else RESOLVE_EVERY_S / 10
            if name not in self._resolved_at or now > self._resolved_at[name] + period_s:
                task = start_task(self._look_up(name), keep_in=self._lookups)
                new += [] if name in self._resolved_at or name in self.host_addresses else [task]
                self._resolved_at[name] = now
        if new:
            await asyncio.wait(new, timeout=RESOLVE_WAIT_S)

    async def _look_up(self, name: str) -> None:
        with contextlib.suppress(OSError, ValueError):
            answers = await asyncio.get_running_loop().getaddrinfo(name, None, type=socket.SOCK_STREAM)
            self.host_addresses[name] = tuple(sorted({str(answer[4][0]) for answer in answers}))
