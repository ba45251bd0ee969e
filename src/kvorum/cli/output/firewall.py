"""Prints the firewall's status and its decisions."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, cast

from kvorum.cli.arguments import Presentation

_REASONS = {
    "policy": "no rule matches, so the policy decides",
    "management": "the sender is in the IP set 'management' or in local_network",
    "blacklist": "the sender is in the IP set 'blacklist'",
    "macfilter": "the MAC address is not the card's",
    "ipfilter": "the card's IP filter lacks the sender's address",
    "dhcp": "DHCP passes",
    "ndp": "neighbour discovery passes",
    "radv": "the option 'radv' decides about router advertisements",
    "cluster": "the cluster's own traffic always passes",
    "joining": "a node must be able to join",
    "server": "storages, fence devices, login servers and the QDevice are always reachable",
    "network": "a guests' network always gets VXLAN, and DHCP, DNS and ping on its gateway",
    "acme": "port 80 is open while a certificate is being ordered",
    "loopback": "a node always reaches itself",
    "control": "IGMP and ICMP's errors always pass",
    "private-node": "a private network's guests reach a node only for DHCP, DNS and ping "
    "on the gateway's address",
    "private-closed": "a private network reaches no other private network, and only the "
    "private addresses that it allows",
    "private-no-way-out": "the private network has no way out",
    "forwarded": "no rule blocks the forward",
    "private-inbound": "only its own guests, its gateway's node and port forwards reach a private network",
    "private-source": "the sender's address is not one of its private network",
    "private-ipv6": "IPv6 neither leaves nor enters a private network",
    "vxlan-peers": "a node takes VXLAN only from the network's peers",
    "off-cluster": "the cluster's firewall is off",
    "off-node": "the node's firewall is off",
    "off-guest": "the guest's firewall is off",
    "off-card": "the card has firewall=0",
    "no-rules": "nothing filters this direction",
}


def decision(answer: Mapping[str, Any]) -> str:
    """Returns one sentence for an answer of the method ``explain``."""
    by = answer["by"]
    reason = _REASONS.get(by["why"], by["why"])
    if "pos" in by:
        owner = {"host": "node"}.get(by["file"], by["file"])
        reason = f"rule {by['pos']} of the {owner}"
        reason += f", rule {by['group-pos']} of its group '{by['group']}'" if "group" in by else ""
        reason += f" ({by['text']})" if "text" in by else ""
        reason += " can't be read, so it blocks" if by["why"] == "broken-rule" else ""
    text = f"{answer['action']}: {reason}"
    if names := [f"--{name}" for name in answer["depends-on"]]:
        text += f"; an earlier rule depends on {' and '.join(names)}"
    if not answer["enforced"]:
        text += "; but the rules are not in force there"
    if forward := answer.get("forward"):
        place = f"{forward['address']}:{forward['port']}"
        text += f"; the port is forwarded to guest {forward['vmid']} at {place}"
    return text


def status(answer: object, presentation: Presentation) -> str:
    """Format ``pve-firewall status``. Scripts read its first line."""
    row = cast("Mapping[str, Any]", answer)
    service = "stopped" if row["stopped"] or row["state"] == "unavailable" else "running"
    is_behind = row["state"] == "failed" or row["outdated-files"] or "refused-guests" in row
    pending = " (pending changes)" if is_behind else ""
    lines = [f"Status: {'disabled' if row['state'] == 'off' else 'enabled'}/{service}{pending}"]
    lines += ["Only guests are filtered, and not the node itself."] if row.get("guests-only") else []
    lines += [f"The newest rules can't be loaded: {row['error']}"] if "error" in row else []
    lines += [f"{path} has an error, so its last good version counts." for path in row["outdated-files"]]
    lines += [
        f"{path} has an error and no last good version, so a rule that can't be read may block traffic."
        for path in row.get("strict-files", ())
    ]
    lines += [
        f"Guest {vmid} runs unfiltered: the kernel can't filter it." for vmid in row["unfiltered-guests"]
    ]
    for each in row.get("refused-guests", ()):
        effect = "has no network" if each["blocked"] else "keeps its earlier rules"
        lines.append(f"Guest {each['vmid']} {effect}, because its rules can't be loaded: {each['cause']}")
    return "\n".join(lines)
