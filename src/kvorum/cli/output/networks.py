"""Formats the guests' networks and their port forwards."""

from __future__ import annotations

from typing import Any

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.links import columns

_TYPES = {"private": "private", "simple": "simple zone", "vlan": "VLAN", "vxlan": "VXLAN"}


def listing(value: Any, presentation: Presentation) -> str:
    """Returns a paragraph for each network, with a line for each guest."""
    return "\n".join(map(_network, value)) or "There is no network. 'pvecm network create NAME' makes one.\n"


def created(value: Any, presentation: Presentation) -> str:
    return f"{_network(value)}Give a guest's card 'bridge={value['name']}' to connect it.\n"


def forwards(value: Any, presentation: Presentation) -> str:
    if not value:
        return "There is no forward. 'pvecm forward add PORT VMID' makes one.\n"
    rows = [
        [_port(row), row.get("reach", "-"), str(row["vmid"]), row.get("network", "-"), _target(row)]
        for row in value
    ]
    blocked = "".join(f"WARN: {row['blocked']}\n" for row in value if "blocked" in row)
    return columns([["Port", "Address", "Guest", "Network", "Target"], *rows]) + blocked


def forward_added(value: Any, presentation: Presentation) -> str:
    ports = _span(value, "port")
    where = f"{value['reach']}:{ports}" if "reach" in value else f"Port {ports}"
    target = (
        f"{'the same ports' if 'last-port' in value else 'port ' + _span(value)} of guest {value['vmid']}"
    )
    return f"{where} ({value['protocol'].upper()}) now leads to {target}.\n"


def _network(row: Any) -> str:
    facts = [
        _TYPES.get(row["type"], row["type"]) + (f" {row['tag']}" if row["type"] in ("vlan", "vxlan") else "")
    ]
    facts += row["ranges"]
    if row["type"] == "private":
        facts += ["with NAT" if row["nat"] else "without NAT"]
        facts += [f"may reach {' '.join(row['allow'])}"] if row["allow"] else []
        facts += [f"gateway on {row['gateway-node']}"] if "gateway-node" in row else []
        facts += [f"forwards on {row['address']}"] if "address" in row else []
    facts += [f"{row['state']}, not applied yet"] if "state" in row else []
    lines = [
        f"{row['name']}: {', '.join(facts)}",
        *(f"  {row[key]}" for key in ("comment", "trouble") if key in row),
    ]
    if guests := [_guest(row, guest) for guest in row["guests"]]:
        lines += [f"  {line}" for line in columns(guests).splitlines()]
    return "".join(f"{line}\n" for line in lines)


def _guest(network: Any, guest: Any) -> list[str]:
    own = (each for each in network["forwards"] if each.get("address") == guest.get("address"))
    name = f"{guest['hostname']}.{network['domain']}" if guest.get("hostname") and "domain" in network else ""
    label = f"{'CT' if guest['type'] == 'lxc' else 'VM'} {guest['vmid']}"
    ports = ", ".join(f"{_port(each)} -> {_span(each)}" for each in own)
    return [label, guest["node"], guest.get("address", ""), name, ports]


def _port(row: Any) -> str:
    return f"{_span(row, 'port')}/{row['protocol']}"


def _span(row: Any, first: str = "to-port") -> str:
    return f"{row[first]}-{row['last-port']}" if "last-port" in row else str(row[first])


def _target(row: Any) -> str:
    return f"none: {row['trouble']}" if "trouble" in row else f"{row.get('address')}:{_span(row)}"
