"""Plans a container's network files, in the format of the program that the container uses. Does no I/O.

Only the addresses that the configuration names are ours. With ``ip=manual``, or without ``ip``, the
container's own files decide, and what we wrote earlier is taken back.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvorum.container.inside.files import Files, Plan
from kvorum.container.inside.network import ifupdown, network_manager, networkd
from kvorum.container.inside.network.model import Family, Interface
from kvorum.container.inside.system import SYSTEMD, UNITS
from kvorum.core.resolver import Resolver

__all__ = ["READ", "SEEN", "Family", "Interface", "manager", "plan_network"]

_IFUP = ("/sbin/ifup", "/usr/sbin/ifup", "/bin/ifup")
_NETWORKD = ("/usr/lib/systemd/systemd-networkd", "/lib/systemd/systemd-networkd")
_NETWORKING = tuple(
    f"{UNITS}/{each}.target.wants/networking.service" for each in ("multi-user", "network-online")
)
_NETWORK_MANAGER = (
    f"{UNITS}/multi-user.target.wants/NetworkManager.service",
    "/etc/runlevels/default/networkmanager",
)
READ = (*ifupdown.READ, *networkd.READ, *network_manager.READ)
SEEN = (*_IFUP, *_NETWORKD, *_NETWORKING, *_NETWORK_MANAGER, *ifupdown.SEEN, *networkd.SEEN)


def manager(files: Files, interfaces: Sequence[Interface]) -> str:
    """Returns the program that sets up the container's network, or nothing if it has none that we know.

    Templates often have several. An enabled one that has settings for a card goes first.
    """
    is_enabled = not files.has(*SYSTEMD) or any(path in files.entries for path in _NETWORKING)
    has_ifupdown = files.has(*_IFUP) and is_enabled
    if has_ifupdown and ifupdown.names(files) & {each.name for each in interfaces}:
        return "ifupdown"
    if any(path in files.entries for path in _NETWORK_MANAGER):
        return "NetworkManager"
    if files.has(*_NETWORKD) and (networkd.has_settings(files) or not has_ifupdown):
        return "networkd"
    return "ifupdown" if has_ifupdown else ""


def plan_network(plan: Plan, interfaces: Sequence[Interface], resolver: Resolver) -> None:
    """Write the addresses of the container's cards."""
    ours = [each for each in interfaces if each.families]
    match manager(plan.files, interfaces):
        case "ifupdown":
            ifupdown.plan_files(plan, ours)
        case "networkd":
            networkd.plan_files(plan, ours)
        case "NetworkManager":
            network_manager.plan_files(plan, ours, resolver)
        case _ if ours:
            plan.warnings.append(
                f"{ours[0].name} gets no address, because the container has none of ifupdown, "
                "systemd-networkd and NetworkManager. Install one of them, or add host-managed=1 to the card."
            )
