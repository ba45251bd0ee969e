"""Edits the ifcfg files of Red Hat's network-scripts and of SUSE's wicked (ifcfg(5), ifroute(5)).

The last assignment in such a file counts, so our settings are a block at its end.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from kvorum.guests.container.inside.files import Plan, lines_of, text_of, with_ours
from kvorum.guests.container.inside.network.model import Interface

_RED_HAT, _SUSE = "/etc/sysconfig/network-scripts", "/etc/sysconfig/network"
READ = (f"{_RED_HAT}/ifcfg-*", f"{_RED_HAT}/route*", f"{_SUSE}/ifcfg-*", f"{_SUSE}/ifroute-*")
_WICKED = "/usr/sbin/wicked"
SEEN = (f"{_RED_HAT}/ifup-eth", _WICKED)


def plan_files(plan: Plan, interfaces: Sequence[Interface], hostname: str) -> None:
    files, wanted = plan.files, dict[str, list[str]]()
    for each in interfaces:
        wanted.update(_suse(each) if files.has(_WICKED) else _red_hat(each, hostname))
    for path in dict.fromkeys((*(path for pattern in READ for path in files.matching(pattern)), *wanted)):
        old, ours = lines_of(files.text(path)), wanted.get(path, [])
        gateways = {":" in line for line in ours if line.startswith("default ")}
        kept = [line for line in old if not (line.startswith("default ") and (":" in line) in gateways)]
        if (new := with_ours(kept, ours)) == old:
            continue
        if new:
            plan.write(path, text_of(new))
        else:
            plan.remove(path)


def _red_hat(interface: Interface, hostname: str) -> Iterator[tuple[str, list[str]]]:
    name = interface.name
    keys = {"DEVICE": name, "ONBOOT": "yes", "DHCP_HOSTNAME": hostname}
    for family in interface.families:
        address, gateway = (family.address, family.gateway) if family.is_static else ("", "")
        if family.has_distant_gateway:
            routes = [f"{gateway} dev {name}", f"default via {gateway} dev {name}"]
            yield f"{_RED_HAT}/route{'6' if family.version == 6 else ''}-{name}", routes
            gateway = ""
        if family.version == 4:
            ip, _, prefix = address.partition("/")
            keys["BOOTPROTO"] = "none" if address else "dhcp"
            keys |= {"IPADDR": ip, "PREFIX": prefix, "NETMASK": "", "GATEWAY": gateway}
        else:
            keys |= {
                "IPV6INIT": "yes",
                "IPV6ADDR": address,
                "IPV6_DEFAULTGW": gateway and f"{gateway}%{name}",
            }
            keys["IPV6_AUTOCONF"] = "no" if address and family.gateway else "yes"
            keys["DHCPV6C"] = "yes" if family.address == "dhcp" else "no"
    yield f"{_RED_HAT}/ifcfg-{name}", _assignments(keys)


def _suse(interface: Interface) -> Iterator[tuple[str, list[str]]]:
    name, routes = interface.name, []
    dynamic = [f"dhcp{each.version}" for each in interface.families if each.address == "dhcp"]
    keys = {"STARTMODE": "auto"}
    if dynamic or interface.family(4):
        keys["BOOTPROTO"] = "dhcp" if len(dynamic) == 2 else "".join(dynamic) or "static"
    for family in interface.families:
        keys["IPADDR" if family.version == 4 else "IPADDR_6"] = family.address if family.is_static else ""
        if family.has_distant_gateway:
            routes.append(f"{family.gateway}/{32 if family.version == 4 else 128} - - {name}")
        if family.is_static and family.gateway:
            routes.append(f"default {family.gateway} - {name}")
    yield f"{_SUSE}/ifcfg-{name}", _assignments(keys)
    yield f"{_SUSE}/ifroute-{name}", routes


def _assignments(keys: Mapping[str, str]) -> list[str]:
    return [f"{key}='{value}'" for key, value in keys.items()]
