"""Explains why this node is cut off from its cluster: the node was removed, or has lost its address.

The module asks neither Corosync nor the daemons, so it also works while they are stopped.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Collection

from kvorum.core.paths import Paths
from kvorum.corosync import Configuration, DocumentError
from kvorum.store.group.membership import REMOVED


def removal(paths: Paths) -> str:
    """Returns the message about this node's removal from its cluster, or "" if it was not removed."""
    try:
        return paths.database.with_name(REMOVED).read_text().strip()
    except (OSError, UnicodeDecodeError):
        return ""


def missing_address(paths: Paths, node: str) -> str:
    """Returns a message if this node no longer has one of its addresses from corosync.conf, else ""."""
    from kvorum.cluster.node_files import local_addresses

    try:
        configuration = Configuration.read((paths.corosync / "corosync.conf").read_text())
    except (OSError, UnicodeDecodeError, DocumentError):
        return ""
    return missing_address_message(configuration, node, local_addresses())


def missing_address_message(configuration: Configuration, node: str, here: Collection[str]) -> str:
    """Returns a message if one of the node's addresses in corosync.conf is not in ``here``, else "". Does no
    I/O.

    ``here`` contains the addresses of the node's interfaces. Host names in corosync.conf are skipped, because
    Corosync checks them.
    """
    listed = configuration.node(node)
    if listed is None:
        return ""
    known = {address for one in configuration.nodes for address in one.addresses.values()}
    links = [link for link, address in listed.addresses.items() if _is_ip(address) and address not in here]
    lost = [listed.addresses[link] for link in links]
    if not lost:
        return ""
    others = sorted(set(here) - known)
    has = f"{', '.join(others)} {'is' if len(others) == 1 else 'are'}" if others else "no other one is"
    what = f"address {lost[0]} is" if len(lost) == 1 else f"addresses {' and '.join(lost)} are"
    options = " ".join(f"--link{link} ADDRESS" for link in links)
    return (
        f"This node's {what} on no interface ({has}). If only this node has a new address, run 'pvecm "
        f"link set {node} {options}' on another node. If all nodes have new addresses, write them "
        "to /etc/corosync/corosync.conf on every node, increase config_version there, then run "
        "'systemctl restart corosync' on all of them. The cluster then adopts this version."
    )


def manual_edit_advice(paths: Paths, runs: int) -> str:
    """Returns advice for the admin if Corosync runs a newer corosync.conf than the store has, else "".

    ``runs`` is the config_version that Corosync runs on this node.
    """
    try:
        stored = Configuration.read((paths.etc_pve / "corosync.conf").read_text()).config_version
    except (OSError, UnicodeDecodeError, DocumentError):
        return ""
    if runs <= stored:
        return ""
    return (
        f"Corosync on this node runs version {runs} of corosync.conf, but /etc/pve has version {stored}. "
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
