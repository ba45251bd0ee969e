"""Declares the files in /etc/pve/sdn."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial

import msgspec

from kvorum.core.entry_checks import EntryType, Key, Known, check_sections
from kvorum.core.plain_text import visible
from kvorum.core.sections import Problem, Section
from kvorum.host_network.vnets import config, forwards, ipam, model, stored
from kvorum.host_network.vnets.config import Kind
from kvorum.network.sdn.changes import LOCK
from kvorum.store.cluster_files import (
    ClusterFile,
    Listed,
    NodeOptions,
    RemovedGuest,
    RemovedNode,
    change_sections,
    rename_in_json,
)

_NODES = NodeOptions(
    ("nodes",),
    "the zone '{id}' was only for node '{node}', and is on no node now",
    partial(config.parse, Kind.ZONE),
    orphan=lambda zone: zone,
)


def _check(kind: Kind, text: str, known: Known) -> Iterable[Problem]:
    file = config.parse(kind, text)
    # An apply reports the zones that Kvorum lacks. Their options are not known here.
    any_keys = {key: Key() for section in file.sections for _, key, _ in section.entries()}
    types = {type: EntryType(config.KEYS.get(type, any_keys)) for type in config.TYPES[kind]}
    found = [replace(each, fatal=False) for each in check_sections(file, types, known)]
    errors = model.build(config.read(lambda path: text if path == kind.file else known.text(path))).errors
    for id, section in config.sections(file).items():
        start = visible(f"{kind} '{id}': ")
        if all(each.entry != id for each in found):
            causes = (error.removeprefix(start) for error in errors if error.startswith(start))
            found += (Problem(section.line, cause, id) for cause in causes)
    return sorted(found, key=lambda each: each.line)


def _check_forwards(text: str, known: Known) -> Iterable[Problem]:
    file = forwards.parse_file(text)
    found = check_sections(file, {forwards.TYPE: EntryType(forwards.KEYS)}, known)
    told = {each.entry or each.line for each in found if each.fatal}
    for section, error in forwards.read(file):
        if isinstance(error, ValueError) and told.isdisjoint((section.id, section.line)):
            found.append(Problem(section.line, visible(str(error)), section.id, fatal=True))
    return sorted(found, key=lambda each: each.line)


def _in_force(text: str, change: Callable[[str], str]) -> str:
    """Changes the applied zones as ``change`` does their file, so that nothing becomes pending."""
    try:
        entries, version = config.decode_running(text)
    except ValueError:
        return text
    zones = ""
    for id, options in entries[Kind.ZONE].items():
        zones = config.with_entry(Kind.ZONE, zones, id, options)
    if (changed := change(zones)) == zones:
        return text
    return config.encode_running(
        {**entries, Kind.ZONE: config.read(lambda _: changed)[Kind.ZONE]}, version + 1
    )


def _without_leases(text: str, guest: RemovedGuest) -> str:
    with contextlib.suppress(ValueError):
        leases = ipam.Leases.parse(text)
        if own := [each for each in leases.all if each.vmid == guest.vmid]:
            return leases.changed(own).render()
    return text


def _without_forwards(text: str, guest: RemovedGuest) -> str:
    def change(section: Section) -> Section | None:
        return None if section.options.get("guest", "").lstrip("0") == str(guest.vmid) else section

    return change_sections(text, change, forwards.parse_file)


def _without_gateways(text: str, node: RemovedNode) -> str:
    before = stored.gateways(node.edit.original(stored.GATEWAYS))
    after = {name: gateway for name, gateway in before.items() if gateway.node != node.name}
    return text if after == before else msgspec.json.encode(after).decode() + "\n"


def _without_node(text: str, node: RemovedNode) -> str:
    return _in_force(text, lambda zones: _NODES.remove(zones, replace(node, notes=[])))


FILES = (
    ClusterFile(
        Kind.ZONE.file,
        check=partial(_check, Kind.ZONE),
        lists=(Listed("/cluster/sdn/zones", "zone"),),
        report=str,
        rename_node=_NODES.rename,
        remove_node=_NODES.remove,
    ),
    ClusterFile(
        Kind.VNET.file,
        check=partial(_check, Kind.VNET),
        lists=(Listed("/cluster/sdn/vnets", "vnet"),),
        report=str,
    ),
    ClusterFile(Kind.SUBNET.file, check=partial(_check, Kind.SUBNET), report=str),
    ClusterFile(
        config.RUNNING,
        report=str,
        rename_node=lambda text, old, new: _in_force(text, lambda zones: _NODES.rename(zones, old, new)),
        remove_node=_without_node,
    ),
    ClusterFile(forwards.FILE, check=_check_forwards, report=str, remove_guest=_without_forwards),
    ClusterFile(ipam.FILE, remove_guest=_without_leases),
    ClusterFile(
        stored.GATEWAYS,
        report=str,
        rename_node=partial(rename_in_json, fields=["node"]),
        remove_node=_without_gateways,
    ),
    ClusterFile(LOCK),
)
