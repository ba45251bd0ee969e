"""Plans a container's network files, in the format of the program that the container uses. Does no I/O.

Only the addresses that the configuration names are ours. With ``ip=manual``, or without ``ip``, the
container's own files decide, and what we wrote earlier is taken back.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvorum.core.resolver import Resolver
from kvorum.guests.container.inside.files import Files, Plan
from kvorum.guests.container.inside.network import ifcfg, ifupdown, network_manager, networkd, uci
from kvorum.guests.container.inside.network.model import Family, Interface
from kvorum.guests.container.inside.system import SYSTEMD, UNITS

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
READ = (*ifupdown.READ, *networkd.READ, *network_manager.READ, *ifcfg.READ, *uci.READ)
SEEN = (
    *_IFUP,
    *_NETWORKD,
    *_NETWORKING,
    *_NETWORK_MANAGER,
    *ifupdown.SEEN,
    *networkd.SEEN,
    *ifcfg.SEEN,
    *uci.SEEN,
)


def manager(files: Files, interfaces: Sequence[Interface]) -> str:
    """Returns the program that sets up the container's network, or nothing if it has none that we know.

    Templates often have several. An enabled one that has settings for a card goes first.
    """
    if files.has(*uci.SEEN):
        return "uci"
    is_enabled = not files.has(*SYSTEMD) or any(path in files.entries for path in _NETWORKING)
    has_ifupdown = files.has(*_IFUP) and is_enabled
    if has_ifupdown and ifupdown.names(files) & {each.name for each in interfaces}:
        return "ifupdown"
    if any(path in files.entries for path in _NETWORK_MANAGER):
        return "NetworkManager"
    if files.has(*ifcfg.SEEN) and not (files.has(*_NETWORKD) and networkd.has_settings(files)):
        return "ifcfg"
    if files.has(*_NETWORKD) and (networkd.has_settings(files) or not has_ifupdown):
        return "networkd"
    return "ifupdown" if has_ifupdown else ""


def plan_network(
    plan: Plan, interfaces: Sequence[Interface], resolver: Resolver, hostname: str, *, is_nixos: bool
) -> None:
    """Write the addresses of the container's cards."""
    ours = [each for each in interfaces if each.families]
    fixed = [each.name for each in ours if any(family.is_static for family in each.families)]
    match "nixos" if is_nixos else manager(plan.files, interfaces):
        case "nixos":
            networkd.plan_nixos(plan, ours, resolver)
        case "ifcfg":
            ifcfg.plan_files(plan, ours, hostname)
        case "uci":
            uci.plan_files(plan, ours)
        case "ifupdown":
            ifupdown.plan_files(plan, ours)
        case "networkd":
            networkd.plan_files(plan, ours)
        case "NetworkManager":
            network_manager.plan_files(plan, ours, resolver)
        case _ if fixed:  # templates use DHCP by themselves
            plan.warnings.append(
                f"{fixed[0]} gets no address from its settings, because Kvorum does not know the container's "
                "network program. Add host-managed=1 to the card."
            )
