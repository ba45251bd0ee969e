"""Finds the changes to corosync.conf that a running Corosync ignores. Does no I/O.

Even if Corosync ignores a change, it reports a successful reload and adopts the new ``config_version``. At
most, it logs "Modified entry 'totem.transport' in corosync.conf cannot be changed at run-time". The ignored
change takes effect later, when a node restarts, and may then cut that node off from the cluster.

The tables below were made by trying each key of corosync.conf(5) and votequorum(5).
``tests/soak/corosync/test_corosync_keys.py`` checks them against the installed Corosync.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Mapping

from kvorum.store.corosync.configuration import Configuration, ConfiguredNode
from kvorum.store.corosync.document import Section

AT_START: Mapping[str, str] = {
    "quorum.allow_downscale": "0",
    "quorum.auto_tie_breaker": "0",
    "quorum.auto_tie_breaker_node": "lowest",
    "quorum.last_man_standing": "0",
    "quorum.last_man_standing_window": "10000",
    "quorum.provider": "",
    "quorum.wait_for_all": "0",
    "system.allow_knet_handle_fallback": "no",
    "system.move_to_root_cgroup": "auto",
    "system.priority": "",
    "system.qb_ipc_type": "native",
    "system.sched_rr": "yes",
    "system.state_dir": "/var/lib/corosync",
    "totem.ip_version": "ipv6-4",
    "totem.link_mode": "passive",
    "totem.netmtu": "",
    "totem.rrp_mode": "",
    "totem.threads": "",
    "totem.transport": "knet",
    "totem.version": "2",
}
"""The settings that take effect only when Corosync starts. The values are the defaults."""
LINK_AT_START: Mapping[str, str] = {"knet_transport": "udp", "mcastport": ""}
"""The settings in a link's ``interface`` section that take effect only when Corosync starts."""
LINK_AT_START_UDP: Mapping[str, str] = {
    "bindnetaddr": "",
    "broadcast": "no",
    "mcastaddr": "",
    "ttl": "1",
}
"""The link settings that the transports ``udp`` and ``udpu`` add to ``LINK_AT_START``.

They too take effect only when Corosync starts. The values are the defaults.
"""
FIRST_PORT = 5405


def ignored_changes(old: Configuration, new: Configuration) -> list[str]:
    """Returns the changes that a running Corosync ignores, such as "totem.netmtu ('' to '1400')"."""
    changes = []
    for key, default in AT_START.items():
        name, _, setting = key.partition(".")
        old_value, new_value = (
            _value(config.document.merged_section(name), setting, default) for config in (old, new)
        )
        if old_value != new_value:
            changes.append(f"{key} ('{old_value}' to '{new_value}')")
    transport = _value(old.document.merged_section("totem"), "transport", "knet")
    keys = LINK_AT_START if transport == "knet" else {**LINK_AT_START, **LINK_AT_START_UDP}
    for link in sorted(set(old.links) & set(new.links)):
        before, after = old.link_options(link), new.link_options(link)
        for setting, default in keys.items():
            fallback = str(FIRST_PORT + link) if setting == "mcastport" else default
            old_value, new_value = before.get(setting) or fallback, after.get(setting) or fallback
            if old_value != new_value:
                changes.append(f"{setting} of link {link} ('{old_value}' to '{new_value}')")
    return changes


def changed_addresses(old: Configuration, new: Configuration) -> Iterator[tuple[ConfiguredNode, int, str]]:
    """Yields (old node, link, new address) for each node address that differs between ``old`` and ``new``.

    A running Corosync refuses to change an address. Only IP addresses are compared. Host names are left for
    Corosync to check, because a new name may resolve to the same address.
    """
    new_nodes = {node.nodeid: node for node in new.nodes}
    for node in old.nodes:
        if (new_node := new_nodes.get(node.nodeid)) is None:
            continue
        for link, address in node.addresses.items():
            old_ip, new_ip = _ip(address), _ip(new_node.addresses.get(link, ""))
            if old_ip is not None and new_ip is not None and old_ip != new_ip:
                yield node, link, new_node.addresses[link]


def _value(section: Section | None, key: str, default: str) -> str:
    return (section.get(key) if section is not None else None) or default


def _ip(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None
