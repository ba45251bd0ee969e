"""Writes out what missing values in the firewall's settings meant in Kvorum 0.6 and earlier.

A card without ``firewall`` looks the same under both meanings, so ``stored.DEFAULTS_FILE`` says which one
counts. The old one counts until the last node is upgraded, because a guest must not change its filter by
changing its node. Both releases read alike what these steps write.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable, Iterator
from functools import partial

from kvorum.core.guest_types import DEFAULTS_FILE, OLD_DEFAULTS, TODAYS_DEFAULTS
from kvorum.store import Edit, Store, openings

FILES = ("firewall", "nodes")
CLUSTER_FILE = "firewall/cluster.fw"
_FILTER_NODES = re.compile(r"(?mi)^[ \t]*filter[-_]nodes[ \t]*[:= ][ \t]*[\"']?(\w*).*\n?")

Change = Callable[[Edit], None]


def changes(store: Store) -> Iterator[Change]:
    """Yields the changes that are needed: each guest's, and last the cluster's."""
    edit = Edit(store)
    if _FILTER_NODES.search(edit.text(CLUSTER_FILE)):
        yield _replace_filter_nodes
    names = [name for name in store.names("firewall") if name.endswith(".fw")]
    if not names or edit.text(DEFAULTS_FILE) == TODAYS_DEFAULTS:
        return
    vmids = sorted(store.guests().keys() & {name.removesuffix(".fw") for name in names})
    for_guests: list[Change] = [partial(_keep_guest, vmid) for vmid in vmids]
    for change in (*for_guests, _keep_cluster):
        change(preview := Edit(store))
        if preview.operations:
            yield change


def last_changes(store: Store) -> Iterator[Change]:
    """Yields the change after which missing values have today's meaning."""
    if Edit(store).text(DEFAULTS_FILE) == OLD_DEFAULTS:
        yield lambda edit: edit.update(DEFAULTS_FILE, TODAYS_DEFAULTS)


def _replace_filter_nodes(edit: Edit) -> None:
    """``filter_nodes: 0`` was the ``enable`` of each node without its own."""
    from kvorum.core.property_string import NO
    from kvorum.network.firewall import options, stored
    from kvorum.network.firewall.document import Level
    from kvorum.network.firewall.openings import NODE, set_options

    values = _FILTER_NODES.findall(text := edit.text(CLUSTER_FILE))
    edit.update(CLUSTER_FILE, _FILTER_NODES.sub("", text))
    if not values or values[-1].lower() not in NO or not stored.enables(edit.text(CLUSTER_FILE)):
        return
    for node in sorted({edit.store.node, *edit.store.membership.nodes}):
        host = stored.Target(Level.HOST, node)
        if "enable" not in options.read(host.document(edit.text))[0]:
            set_options(edit, host, {"enable": "0"})
            openings.record(edit, NODE, node)


def _keep_guest(vmid: str, edit: Edit) -> None:
    """A card needed ``firewall=1``, and DHCP needed ``dhcp: 1``."""
    from kvorum.guests.model import firewall
    from kvorum.network.firewall import options, stored
    from kvorum.network.firewall.document import Level
    from kvorum.network.firewall.openings import set_options

    if edit.text(DEFAULTS_FILE) == TODAYS_DEFAULTS or not _is_switched_on(edit, vmid):
        return
    path, guest = edit.store.guests()[vmid], stored.Target(Level.GUEST, vmid)
    edit.update(path, firewall.leave_unfiltered(edit, vmid, edit.text(path)))
    # A guest that is unfiltered today gets its address, and must keep it when its filter begins.
    is_filtered = stored.filters_nodes(edit.text) and firewall.names_filtered_card(edit.text(path))
    if is_filtered and "dhcp" not in options.read(guest.document(edit.text))[0]:
        set_options(edit, guest, {"dhcp": "0"})


def _is_switched_on(edit: Edit, vmid: str) -> bool:
    from kvorum.network.firewall.parse import parse_guest

    return vmid in edit.store.guests() and parse_guest(edit.text(f"firewall/{vmid}.fw")).options.enable


def _keep_cluster(edit: Edit) -> None:
    """Guests needed the cluster's confirmed ``enable: 1``, and ``local_network`` was a whole subnet."""
    from kvorum.guests.model import firewall
    from kvorum.network.firewall import stored
    from kvorum.network.firewall.openings import GUESTS, UNCONFIRMED, keep_forwards_open, set_options
    from kvorum.network.firewall.parse import parse_cluster

    if (defaults := edit.text(DEFAULTS_FILE)) == TODAYS_DEFAULTS:
        return
    edit.update(DEFAULTS_FILE, OLD_DEFAULTS)
    if stored.filters_nodes(edit.text):
        _keep_local_network(edit)
        if not defaults:  # later rules are meant to block
            keep_forwards_open(edit)
        return
    cluster = parse_cluster(edit.text(CLUSTER_FILE))
    is_being_confirmed = cluster.options.enable and defaults and not edit.text(stored.CONSENT_FILE)
    if cluster.is_off or is_being_confirmed:
        return
    guests = edit.store.guests().items()
    if any(_is_switched_on(edit, id) and firewall.names_filtered_card(edit.text(at)) for id, at in guests):
        set_options(edit, stored.CLUSTER, {"enable": "0"})
        openings.record(edit, GUESTS, UNCONFIRMED if cluster.options.enable else "")


def _keep_local_network(edit: Edit) -> None:
    """Each node admitted the subnets of its own links. The other nodes' are taken to be of the same size."""
    from kvorum.network.firewall import needs, values
    from kvorum.network.firewall.model import LOCAL_NETWORK
    from kvorum.network.firewall.openings import admit_networks
    from kvorum.network.firewall.parse import parse_cluster

    if LOCAL_NETWORK in parse_cluster(edit.text(CLUSTER_FILE)).aliases:
        return
    store = edit.store
    named = needs.named(store.node, [edit.text("corosync.conf")], "", "", "")
    host = needs.Host.read(None)
    links = host.links(named.own) or host.links(host.routed)
    if not (public := [each for each in links if host.is_public(each) and each.network.num_addresses > 1]):
        return
    former = [each.network for each in links]
    for address in (each for text in sorted(named.peers) if (each := _address(text))):
        like = next((each.network for each in public if each.version == address.version), None)
        if like and address.is_global:
            former.append(ipaddress.ip_network((address, like.prefixlen), strict=False))
    networks = [values.network(str(each)) for each in dict.fromkeys(former) if each.is_global]
    admit_networks(edit, networks, as_alias=len(set(former)) == 1)  # an alias has only one network


def _address(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None
