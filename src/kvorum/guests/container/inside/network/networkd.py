"""Edits the files of systemd-networkd (systemd.network(5)), also in containers with netplan.

A card's file is NAME.network, as in the templates. Our settings are a block at its end.
"""

from __future__ import annotations

from collections.abc import Sequence

from kvorum.core.resolver import Resolver
from kvorum.guests.container.inside.files import BEGIN, END, Files, Plan, around_ours, lines_of, text_of
from kvorum.guests.container.inside.network.model import Interface
from kvorum.guests.container.inside.system import UNITS

_FOLDER = "/etc/systemd/network"
_NETPLAN = "/etc/netplan/*.yaml"
_SERVICE = "systemd-networkd.service"
_ENABLED = f"{UNITS}/multi-user.target.wants/{_SERVICE}"
_IGNORED = f"{_FOLDER}/.pve-ignore.*"
_FIRST = f"{_FOLDER}/10-kvorum-"
READ = (f"{_FOLDER}/*.network",)
SEEN = (_NETPLAN, _ENABLED, _IGNORED, f"/usr/lib/systemd/system/{_SERVICE}")


def has_settings(files: Files) -> bool:
    return bool(files.matching(_NETPLAN) or (_ENABLED in files.entries and files.matching(READ[0])))


def plan_files(plan: Plan, interfaces: Sequence[Interface]) -> None:
    files = plan.files
    if _plan_cards(plan, interfaces) and _ENABLED not in files.entries:
        plan.link(_ENABLED, f"{'/usr' if files.has(SEEN[-1]) else ''}/lib/systemd/system/{_SERVICE}")


def plan_nixos(plan: Plan, interfaces: Sequence[Interface], resolver: Resolver) -> None:
    """Like ``plan_files``. NixOS enables its own units, and makes resolv.conf from networkd's servers.

    At its boot, linuxcontainers.org's template adds 50-eth0.network with DHCP. A link that sorts before that
    file lets a fixed address win.
    """
    names = [*(f"DNS={each}" for each in resolver.servers), *(f"Domains={each}" for each in resolver.domains)]
    links = {
        f"{_FIRST}{each.name}.network": f"{each.name}.network"
        for each in _plan_cards(plan, interfaces, names)
        if any(family.is_static for family in each.families)
    }
    for path in sorted({*plan.files.matching(f"{_FIRST}*")} - links.keys()):
        plan.remove(path)
    for path, target in links.items():
        plan.link(path, target)


def _plan_cards(plan: Plan, interfaces: Sequence[Interface], more: Sequence[str] = ()) -> list[Interface]:
    """Write the cards' files, with ``more`` lines for [Network]. Returns the cards that are ours."""
    files = plan.files
    wanted = {f"{_FOLDER}/{each.name}.network": each for each in interfaces}
    for path in files.matching(READ[0]):
        before, after = around_ours(lines_of(files.text(path)))
        if path not in wanted and after is not None and not path.startswith(_FIRST):
            name = path.removeprefix(f"{_FOLDER}/").removesuffix(".network")
            if [line for line in (*before, *after) if line.strip()] == _match(name):
                plan.remove(path)
            else:
                plan.write(path, text_of([*before, *(["[Network]", *after] if after else ())]))
            if _netplans(name) in files.entries and files.entries[_netplans(name)].link == "/dev/null":
                plan.remove(_netplans(name))
    ours = {
        path: each for path, each in wanted.items() if not files.has(f"{_IGNORED[:-1]}{each.name}.network")
    }
    for path, interface in ours.items():
        plan.write(path, network_file(files.text(path), interface, more), follows_link=False)
        if files.matching(_NETPLAN):  # networkd would take netplan's file, because its name sorts first
            plan.link(_netplans(interface.name), "/dev/null")
    return list(ours.values())


def _netplans(name: str) -> str:
    return f"{_FOLDER}/10-netplan-{name}.network"


def _match(name: str) -> list[str]:
    return ["[Match]", f"Name={name}"]


def network_file(old: str, interface: Interface, more: Sequence[str] = ()) -> str:
    """Returns a card's file. When it first gets our block, it loses the addresses that the block replaces."""
    before, after = around_ours(lines_of(old))
    if after is None:
        before = _without_addresses(before, interface) or _match(interface.name)
    routes, network = [], []
    for family in interface.families:
        if family.is_static:
            network.append(f"Address={family.address}")
        if family.has_distant_gateway:
            routes += ["[Route]", f"Gateway={family.gateway}", "GatewayOnLink=yes"]
        elif family.gateway and family.is_static:
            network.append(f"Gateway={family.gateway}")
    dynamic = [f"ipv{each.version}" for each in interface.families if each.address == "dhcp"]
    if dynamic or interface.family(4):
        network.append(f"DHCP={'yes' if len(dynamic) == 2 else ''.join(dynamic) or 'no'}")
    if (six := interface.family(6)) and (six.gateway or not six.is_static):
        network.append(f"IPv6AcceptRA={'no' if six.is_static else 'yes'}")
    # A DHCP server's reservations go by the MAC address. [Network] is last, for lines that people append.
    client = ["[DHCPv4]", "ClientIdentifier=mac"] if "ipv4" in dynamic else []
    return text_of([*before, BEGIN, *client, *routes, "[Network]", *network, *more, END, *(after or ())])


def _without_addresses(lines: list[str], interface: Interface) -> list[str]:
    """Drop the addresses and default routes of the families that the card's settings name."""
    sections: list[list[str]] = [[]]
    for line in lines:
        if line.lstrip().startswith("["):
            sections.append([])
        sections[-1].append(line)

    def is_replaced(line: str) -> bool:
        key, _, value = line.partition("=")
        return key.strip() in ("Address", "Gateway") and bool(interface.family(6 if ":" in value else 4))

    kept = []
    for section in filter(None, sections):
        title = section[0].strip()
        is_default_route = title == "[Route]" and not any("Destination" in line for line in section)
        if title == "[Network]":
            kept += [line for line in section if not is_replaced(line)]
        elif not ((title == "[Address]" or is_default_route) and any(map(is_replaced, section))):
            kept += section
    return kept
