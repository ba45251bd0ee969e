"""Explains why this node is cut off from its cluster.

For example, the node was removed from the cluster, or corosync.conf lists an IP address that the node no
longer has.

The module asks neither Corosync nor the daemons, so it also works while they are stopped.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection

from kvorum.core.paths import Paths
from kvorum.store import corosync


def removal(paths: Paths) -> str:
    """Returns the message about this node's removal from its cluster, or "" if it was not removed."""
    try:
        return paths.removal_marker.read_text().strip()
    except (OSError, UnicodeDecodeError):
        return ""


def missing_address(paths: Paths, node: str) -> str:
    """Returns a message if this node no longer has one of its addresses from corosync.conf, else ""."""
    from kvorum.cluster.keys.node_files import local_addresses

    try:
        configuration = corosync.Configuration.read((paths.corosync / "corosync.conf").read_text())
    except (OSError, UnicodeDecodeError, corosync.DocumentError):
        return ""
    return missing_address_message(configuration, node, local_addresses())


def missing_address_message(
    configuration: corosync.Configuration, node: str, local_ips: Collection[str]
) -> str:
    """Returns a message if corosync.conf lists an IP address for ``node`` that is not in ``local_ips``.

    Otherwise returns "". Host names are skipped, because Corosync checks them. Does no I/O.
    """
    entry = configuration.node(node)
    if entry is None:
        return ""
    configured = {address for member in configuration.nodes for address in member.addresses.values()}
    links = [
        link for link, address in entry.addresses.items() if _is_ip(address) and address not in local_ips
    ]
    missing = [entry.addresses[link] for link in links]
    if not missing:
        return ""
    unused = sorted(set(local_ips) - configured)
    unused_text = (
        f"{', '.join(unused)} {'is' if len(unused) == 1 else 'are'}" if unused else "no other one is"
    )
    subject = f"address {missing[0]} is" if len(missing) == 1 else f"addresses {' and '.join(missing)} are"
    options = " ".join(f"--link{link} ADDRESS" for link in links)
    return (
        f"This node's {subject} on no interface ({unused_text}). If only this node has a new address, "
        f"run 'pvecm link set {node} {options}' on another node. If all nodes have new addresses, write them "
        "to /etc/corosync/corosync.conf on every node, increase config_version there, then run "
        "'systemctl restart corosync' on all of them. The cluster then adopts this version."
    )


def manual_edit_advice(paths: Paths, running_version: int) -> str:
    """Returns advice for the admin if Corosync runs a newer corosync.conf than the store has, else "".

    ``running_version`` is the config_version that Corosync runs on this node.
    """
    try:
        text = (paths.etc_pve / "corosync.conf").read_text()
        if text.count("config_version") == 1 and f"config_version: {running_version}\n" in text:
            return ""  # the usual case, for which ``pvecm status`` need not load the parser
        stored = corosync.Configuration.read(text).config_version
    except (OSError, UnicodeDecodeError, corosync.DocumentError):
        return ""
    if running_version <= stored:
        return ""
    return (
        f"Corosync on this node runs version {running_version} of corosync.conf, but /etc/pve has "
        f"version {stored}. "
        "To keep the version of this node, copy its /etc/corosync/corosync.conf to every other node and "
        "restart corosync there. To keep the version of the cluster, copy /etc/pve/corosync.conf to "
        "/etc/corosync and restart corosync here."
    )


def _is_ip(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True
