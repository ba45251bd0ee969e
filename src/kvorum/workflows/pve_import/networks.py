"""Adopts the old cluster's zones, vnets, subnets and addresses, and applies what was in force there.

What was pending stays pending. So does a network that a node here can't take.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any

from kvorum.core.errors import ParameterError
from kvorum.host_network.vnets import config, ipam, model
from kvorum.host_network.vnets.config import Entries, Kind, Options
from kvorum.network.sdn import changes, checks
from kvorum.network.sdn.host import Host
from kvorum.workflows.pve_import.archive import Archive
from kvorum.workflows.pve_import.cluster_files import KEPT, VNET_RULES
from kvorum.workflows.pve_import.plan import Move, Part, joined

_OLD_LEASES = "priv/ipam.db"
_STATE = ("sdn/.lock", "sdn/mac-cache.json", "priv/macs.db")
_INTERFACES = "/etc/network/interfaces.d/sdn"
_APPLY = "'pvesh set /cluster/sdn'"
_PARENTS = {Kind.VNET: Kind.ZONE, Kind.SUBNET: Kind.VNET}

_Entries = dict[Kind, dict[str, Options]]


def has_vnets(archive: Archive) -> bool:
    """Returns whether ``adopt`` needs to know the nodes' own networks."""
    return bool(archive.text(Kind.VNET.file).strip())


def adopt(move: Move, hosts: Mapping[str, Host]) -> None:
    """Add the entries whose names are free. ``hosts`` has the online nodes' own networks."""
    move.handled |= {*_STATE, ipam.FILE, _OLD_LEASES}
    _keep_files(move)
    old, was_applied = config.read(move.text), _old_running(move)
    if not any(old.values()):
        return
    taken = _add_entries(move, old)
    wanted = {
        kind: {id: _localized(move, each) for id, each in was_applied[kind].items() if id in taken[kind]}
        for kind in Kind
    }
    for kind in Kind:
        for id in sorted(taken[kind]):
            if _sorted(old[kind][id]) != _sorted(was_applied[kind].get(id, {})):
                move.plan.add(Part.NOTE, f"these changes of SDN were pending, and wait for {_APPLY}", id)
            elif id in wanted[kind]:
                wanted[kind][id] = _localized(move, old[kind][id])
    _apply(move, wanted, hosts)
    _add_leases(move, taken[Kind.SUBNET])
    if _INTERFACES in move.archive.others:
        move.plan.add(Part.NOTE, f"don't copy {_INTERFACES}: Kvorum makes the vnets' interfaces itself")


def _keep_files(move: Move) -> None:
    for path, (target, lack) in KEPT.items():
        text = move.text(path)
        if any(line.strip() and not line.startswith("pve:") for line in text.splitlines()):
            move.copy(path, target)
            move.plan.add(Part.NOTE, f"Kvorum has no {lack}, so /etc/pve/{target} has no effect")
    for name in config.read(move.archive.text)[Kind.VNET]:
        if move.text(path := VNET_RULES.format(name=name)).strip():
            move.copy(path)
            move.plan.add(
                Part.NOTE, "these vnets' firewall rules have no effect; give them to the guests", name
            )


def _old_running(move: Move) -> Entries:
    """Reads Proxmox VE's copy of the applied entries, whose values may be numbers, lists and sets."""

    def text(key: str, value: Any) -> str:
        if isinstance(value, list):
            return ("\n" if key == config.RANGES else ",").join(text(key, each) for each in value)
        if isinstance(value, dict):
            return ",".join(f"{k}={v}" if key == config.RANGES else k for k, v in value.items())
        return str(int(value) if isinstance(value, bool) else value)

    def options(fields: Mapping[str, Any]) -> Options:
        texts = {key: text(key, value) for key, value in fields.items() if value is not None}
        return {**texts, "type": texts["type"]}

    try:
        data = json.loads(move.text(config.RUNNING) or "{}")
        found = {kind: (data.get(f"{kind}s") or {}).get("ids", {}) for kind in Kind}
        return {kind: {id: options(each) for id, each in ids.items()} for kind, ids in found.items()}
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError):
        move.plan.add(Part.NOTE, f"the old {config.RUNNING} can't be read, so no network is applied")
        return config.NOTHING


def _sorted(options: Options) -> dict[str, object]:
    """Returns options in a form in which the order of a list does not count."""
    return {key: sorted(value.replace(",", " ").split()) for key, value in options.items()}


def _localized(move: Move, options: Options) -> Options:
    if "nodes" not in options:
        return options
    return {**options, "nodes": ",".join(move.node_list(options["nodes"])) or move.node}


def _is_same(here: Options, old: Options) -> bool:
    return _sorted({**here, "nodes": ""}) == _sorted({**old, "nodes": ""})


def _with_nodes(here: Options, old: Options) -> Options:
    """Returns a zone that is on the nodes of both. Each old node adds itself when it moves in."""
    if "nodes" not in here or "nodes" not in old:
        return here
    return {**here, "nodes": joined(here["nodes"], old["nodes"].split(","))}


def _add_entries(move: Move, old: Entries) -> dict[Kind, set[str]]:
    """Writes the three files. Returns the old entries that the cluster has afterwards."""
    edit, plan, taken = move.edit, move.plan, {kind: set[str]() for kind in Kind}
    pending, running = config.read(edit.text), changes.in_force(edit)
    for kind in Kind:
        for id, original in old[kind].items():
            options, here = _localized(move, original), pending[kind].get(id) or running[kind].get(id)
            if (parent := _PARENTS.get(kind)) and options.get(parent) not in taken[parent]:
                plan.add(Part.LEFT_OUT, f"{kind}s whose {parent} is left out", id)
            elif "nodes" in original and not move.node_list(original["nodes"]):
                plan.add(Part.LEFT_OUT, "zones of other nodes, which come with these", id)
            elif here and not _is_same(here, options):
                plan.add(Part.LEFT_OUT, f"{kind}s whose names have other settings here", id)
            elif _write(move, kind, id, here, _with_nodes(here, options) if here else options):
                taken[kind].add(id)
                plan.add(Part.PRESENT if here else Part.ADOPTED, f"{kind}s", id)
                if not here and kind is not Kind.SUBNET:
                    move.new.add(f"/sdn/zones/{f'{options[parent]}/' if parent else ''}{id}")
    for id in (old[Kind.VNET].keys() - taken[Kind.VNET]) & (pending[Kind.VNET].keys() | running[Kind.VNET]):
        plan.add(Part.NOTE, "guests with these bridges join this cluster's networks of the same names", id)
    return taken


def _write(move: Move, kind: Kind, id: str, here: Options | None, options: Options) -> bool:
    try:
        if options != here:
            changes.check_lock(move.edit, None)
            changes.write_entry(move.edit, kind, id, options)
    except ParameterError:
        move.plan.add(Part.LEFT_OUT, f"{kind}s with invalid characters", id)
        return False
    return True


def _apply(move: Move, wanted: Entries, hosts: Mapping[str, Host]) -> None:
    edit, present = move.edit, changes.in_force(move.edit)
    before = model.build(present)

    def refusal(entries: Entries) -> str:
        found = checks.refusals(before, model.build(entries), hosts)
        return next((each for each in found if each not in before.errors), "")

    if refusal(entries := _merged(present, wanted)):
        entries = _merged(present, config.NOTHING)
        for name, part in _parts(wanted):
            if cause := refusal(more := _merged(entries, part)):
                move.plan.add(Part.NOTE, f"'{name}' stays pending: {cause}. Then run {_APPLY}")
            else:
                entries = more
    if entries == present:
        return
    version = max(config.decode_running(edit.text(config.RUNNING))[1], edit.store.version) + 1
    edit.write(config.RUNNING, config.encode_running(entries, version))
    after = model.build(entries)
    for note in (each for each in after.notes if each not in before.notes):
        move.plan.add(Part.NOTE, note)
    for vnet in (each for name, each in after.vnets.items() if name not in before.vnets and each.peers):
        if move.node in hosts and not checks.tunnel_end(vnet, hosts[move.node]):
            move.plan.add(Part.NOTE, "add this node's address to the 'peers' of these zones", vnet.zone)


def _parts(wanted: Entries) -> Iterator[tuple[str, Entries]]:
    """Yields each zone without a vnet, and each vnet with its zone and its subnets."""
    zones, vnets = wanted[Kind.ZONE], wanted[Kind.VNET]
    for id in zones.keys() - {each.get("zone") for each in vnets.values()}:
        yield id, {**config.NOTHING, Kind.ZONE: {id: zones[id]}}
    for name, vnet in vnets.items():
        zone = {id: each for id, each in zones.items() if id == vnet.get("zone")}
        subnets = {id: each for id, each in wanted[Kind.SUBNET].items() if each.get("vnet") == name}
        yield name, {Kind.ZONE: zone, Kind.VNET: {name: vnet}, Kind.SUBNET: subnets}


def _merged(present: Entries, more: Entries) -> _Entries:
    merged = {kind: dict(present[kind]) for kind in Kind}
    for kind in Kind:
        for id, options in more[kind].items():
            merged[kind][id] = _with_nodes(merged[kind][id], options) if id in merged[kind] else options
    return merged


def _add_leases(move: Move, subnets: set[str]) -> None:
    """The guests of other old nodes keep their addresses too, unless their ids belong to others here."""
    try:
        old = ipam.Leases.parse(move.text(ipam.FILE) or move.text(_OLD_LEASES))
        here = ipam.Leases.parse(move.edit.text(ipam.FILE))
    except ValueError:
        move.plan.add(Part.LEFT_OUT, "the guests' addresses, because their file is damaged here or there")
        return
    places, new = {(each.zone, each.subnet, each.address): each for each in here.all}, []
    for lease in old.all:
        is_wanted = lease.vmid in move.arriving or str(lease.vmid) not in move.edit.store.guests()
        if not is_wanted or f"{lease.zone}-{lease.subnet.replace('/', '-')}" not in subnets:
            continue
        if (other := places.get((lease.zone, lease.subnet, lease.address))) is None:
            new.append(lease)
        elif (other.vmid, other.mac) != (lease.vmid, lease.mac):
            move.plan.add(Part.LEFT_OUT, "addresses that other guests have here", lease.address)
    if new:
        move.edit.write(ipam.FILE, here.changed((), new).render())
        move.plan.add(Part.ADOPTED, f"addresses in the networks ({len(new)})")
