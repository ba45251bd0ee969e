"""Declares the zones whose public ``peers`` an upgrade has written out (see ``store/openings.py``)."""

from __future__ import annotations

from collections.abc import Callable

from kvorum.core.errors import Conflict
from kvorum.host_network.vnets import config, model, stored
from kvorum.host_network.vnets.config import Kind, Options
from kvorum.network.sdn import changes
from kvorum.store import Edit, openings


def change_zone(edit: Edit, zone: str, change: Callable[[Options], Options]) -> None:
    """Change a zone that is in force, and its pending form. Other pending changes stay pending."""
    running, version = config.decode_running(edit.text(config.RUNNING))
    entries = {**running, Kind.ZONE: {**running[Kind.ZONE], zone: change(running[Kind.ZONE][zone])}}
    edit.write(config.RUNNING, config.encode_running(entries, max(version, edit.store.version) + 1))
    pending = config.read(edit.text)[Kind.ZONE].get(zone)
    if pending is not None and pending.get("peers") == running[Kind.ZONE][zone].get("peers"):
        changes.write_entry(edit, Kind.ZONE, zone, change(pending))


def _describe(edit: Edit, zone: str) -> str | None:
    if (networks := stored.applied(edit.store)).version < 0:
        return ""
    peers = (peer for vnet in networks.vnets.values() if vnet.zone == zone for peer in vnet.peers)
    return f"zone {zone} (peers)" if any(peer.is_global for peer in peers) else None


def _close(edit: Edit, zone: str) -> None:
    """The zone then exists only on its first node, so no guest may use it elsewhere."""
    changes.check_lock(edit, None)
    vnets = [vnet for vnet in model.build(changes.in_force(edit)).vnets.values() if vnet.zone == zone]
    users, members = changes.users(edit.store), sorted(edit.store.membership.members, key=lambda m: m.nodeid)
    for vnet in vnets:
        first = next((each.name for each in members if vnet.is_on(each.name)), "")
        if set(users.get(vnet.name, {}).values()) - {first}:
            raise Conflict(
                f"guests outside of node {first} use network '{vnet.name}'; give it the nodes' addresses on "
                f"an encrypted link with 'pvecm network set {vnet.name} --peers ADDRESSES'"
            )
    change_zone(edit, zone, lambda options: {key: text for key, text in options.items() if key != "peers"})


ZONE = openings.Kind("zone", (config.RUNNING,), _describe, _close)
