"""The commands of ``pve-firewall`` that are more than one API call. ``stop`` and ``start`` need no daemon."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterator, Mapping
from typing import Any

from kvorum.cli.client import Client, quote
from kvorum.cli.failures import CommandFailure, DaemonSilent, UsageFailure
from kvorum.cli.main import local_node
from kvorum.cli.output.firewall import decision
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths, node_paths
from kvorum.network.firewall.kernel import Kernel

_RELOAD_S = 60.0


def _kernel() -> Kernel:
    if os.geteuid() != 0 or node_paths() != Paths.system():
        raise CommandFailure("only root on an installed node can stop and start the firewall")
    return Kernel(Paths.system())


def _call(verb: str, path: str, parameters: Mapping[str, str] | None = None) -> Any:
    return Client(node_paths().daemon_socket, _RELOAD_S).call(verb, path, parameters)


def _own(name: str) -> str:
    return f"/kvorum/nodes/{quote(local_node())}/firewall/{name}"


def stop() -> str:
    """Remove all rules from this node."""
    _kernel().stop()
    return "The firewall is stopped on this node, also after a reboot. 'pve-firewall start' ends that."


def start(debug: str = "", *, is_unit: bool = False) -> str:
    """End a stop, and have pvedaemon load the rules anew."""
    _kernel().start(is_unit=is_unit)
    try:
        status = _call("POST", _own("reload"))
    except DaemonSilent:
        return "The node has its last saved rules. pvedaemon loads the others when it runs."
    if status["state"] == "failed":
        raise CommandFailure(f"the rules can't be loaded: {status['error']}")
    return ""


def localnet() -> str:
    """Returns the networks and the addresses that may always reach this node."""
    status = _call("GET", _own("status"))
    lines = [
        f"local hostname: {local_node()}",
        f"network auto detect: {', '.join(status['networks']) or 'none'}",
        f"using local_network: {status.get('local-network', 'none')}",
        f"other nodes: {', '.join(status['peers']) or 'none'}",
        f"storages, fence devices, login servers and QDevice: {', '.join(status['servers']) or 'none'}",
    ]
    return "\n".join(lines)


def simulate(to: str = "host", protocol: str = "tcp", verbose: str = "", **options: str) -> str:
    """Returns the decision of each firewall on a packet's way, and the result."""
    ends = (("out", options.pop("from", "outside")), ("in", to))
    interface = options.pop("iface", "")
    if interface and all(zone != "host" for _, zone in ends):
        raise CommandFailure("--iface needs the zone 'host'; name a guest's card as in vm100/net1")
    sides = [(direction, zone, *_side(zone, interface)) for direction, zone in ends if zone != "outside"]
    steps: list[tuple[str, Any]] = []
    given = {name.replace("_", "-"): value for name, value in options.items()} | {"proto": protocol}

    def ask(direction: str, path: str, iface: str) -> Any:
        question = given | {"direction": direction} | ({"iface": iface} if iface else {})
        return _call("GET", f"{path}/firewall/explain", question)

    # A private network decides by addresses, and each end knows only its own.
    seeks_guest = len(sides) == 2 and not to.startswith("host") and "dest" not in given
    if seeks_guest and (address := ask("in", *sides[1][2:]).get("address")):
        given["dest"] = address
    for direction, zone, path, iface in sides:
        answer = ask(direction, path, iface)
        if direction == "out" and "address" in answer:
            if seeks_guest and "dest" not in given:
                raise CommandFailure(f"{zone} is in a private network; give the address of {to} in --dest")
            given.setdefault("source", answer["address"])
        if node := answer.get("forwarding-node"):
            zone, answer = f"node {node}", ask(direction, f"/kvorum/nodes/{quote(node)}", "")
        if "forward" in answer:
            steps.append((f"{direction.upper()} of {zone}", answer))
            steps += _behind_forward(answer, given)
            break
        steps.append((f"{direction.upper()} of {zone}", answer))
        if answer["action"] != "ACCEPT":
            break
    lines = [f"{place}: {decision(answer)}" for place, answer in steps]
    return "\n".join([*lines, f"ACTION: {steps[-1][1]['action'] if steps else 'ACCEPT'}"])


def _behind_forward(answer: Any, given: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
    """Yields the later places on a port forward's way with their answers, until one stops the packet."""
    forward = answer["forward"]
    question = {key: value for key, value in given.items() if key not in ("source", "dest")}

    def ask(path: str, source: str, **translated: str) -> Any:
        sender = {"source": forward[source]} if source in forward else {}
        return _call("GET", f"{path}/firewall/explain", question | sender | translated | {"direction": "in"})

    if answer["action"] == "ACCEPT" and (node := forward.get("gateway-node")):
        answer = ask(f"/kvorum/nodes/{quote(node)}", "gateway-source")
        yield f"IN of the gateway {node}", {key: value for key, value in answer.items() if key != "forward"}
    if answer["action"] == "ACCEPT":
        path = _side(f"vm{forward['vmid']}", "")[0]
        zone = f"{'ct' if '/lxc/' in path else 'vm'}{forward['vmid']}"
        yield f"IN of {zone}", ask(path, "source", dest=forward["address"], dport=str(forward["port"]))


def _side(zone: str, node_interface: str) -> tuple[str, str]:
    """Returns the API's path and the interface for a zone such as ``host`` or ``vm100/net1``."""
    if (match := re.fullmatch(r"(?:host|(vm|ct)([0-9]+))(?:/(\S+))?", zone)) is None:
        raise UsageFailure(f"400 '{zone}' is not a zone; write outside, host, vm100, ct101 or vm100/net1")
    if not match[1]:
        return f"/kvorum/nodes/{quote(local_node())}", match[3] or node_interface
    for row in _call("GET", "/cluster/resources", {"type": "vm"}):
        if row["vmid"] == int(match[2]):
            return f"/kvorum/nodes/{quote(row['node'])}/{row['type']}/{row['vmid']}", match[3] or ""
    raise CommandFailure(f"no node has a guest {match[2]}")


if __name__ == "__main__":  # pve-firewall.service
    try:
        start(is_unit=True)
    except (KvorumError, CommandFailure) as failure:
        sys.exit(str(failure))
