"""Sets up the guests' networks on this node."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from kvorum.api.wiring import Base, Phase, together
from kvorum.core.guest_types import GuestType
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.host_network.links.filter import CardFilters, Filtering, Port
from kvorum.host_network.vnets import config, stored
from kvorum.network.sdn import problems, tunnel_check
from kvorum.network.sdn.dnsmasq import Servers
from kvorum.network.sdn.election import Election
from kvorum.network.sdn.kernel import Kernel
from kvorum.network.sdn.leases import Follower
from kvorum.network.sdn.loader import NetworkLoader


def set_up(base: Base) -> None:
    """Create the loader, and let it admit the guests' cards. The firewall needs their leases afterwards."""
    store, systemd, manager = base.store, base.host.systemd, base.get(GuestManager)
    cards = base.get(CardFilters)
    election = base.add(Election, Election(store, base.peers, base.note, bool(systemd)))
    system = (Kernel(base.paths.run / "sdn"), Servers(systemd)) if systemd else None
    loader = base.add(NetworkLoader, NetworkLoader(store, system, election, cards.changed.notify))
    follower = base.add(Follower, Follower(manager))
    cards.add(_Cards(loader, follower))

    guests = store.on_files("sdn/", *(each.config_folder(store.node) for each in GuestType))
    find = partial(problems.find, loader, follower, manager.registry)
    base.checks.add(problems.CHECK, find, on=[loader.changed.watch, follower.changed.watch, guests])
    if system:
        base.checks.add(
            tunnel_check.CHECK,
            tunnel_check.TunnelCheck(store, loader).problems,
            on=[store.on_files(config.RUNNING)],
            every_s=tunnel_check.EVERY_S,
            while_=lambda: stored.applied(store).vnets,
        )
    base.run("networks", together(loader.running(), follower.running()), Phase.NETWORKS)


class _Cards:
    """Implements ``CardRules``: a card needs its network, and an address in it."""

    def __init__(self, loader: NetworkLoader, follower: Follower) -> None:
        self._loader, self._follower = loader, follower

    def filtering(self) -> Filtering:
        refusals = self._loader.unusable()
        return Filtering(unusable={name: str(each) for name, each in refusals.items()}, refusals=refusals)

    async def admit(self, port: Port) -> None:
        if port.nic.bridge:
            await self._loader.admit(port.key, port.nic.bridge)
            await self._follower.admit(port)

    async def hand_over(self, vmid: int, target: str, warn: Callable[[str], None]) -> None:
        """A network keeps nothing of a guest's connections."""
