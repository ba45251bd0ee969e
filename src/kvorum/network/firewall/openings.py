"""Declares the firewall's settings that an upgrade or a move may leave open (see ``store/openings.py``)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from kvorum.guests.model import firewall
from kvorum.guests.model.config.document import Document
from kvorum.host_network.vnets import forwards
from kvorum.network.firewall import edits, stored
from kvorum.network.firewall.chains import is_catch_all, rule_steps
from kvorum.network.firewall.document import Level, Part
from kvorum.network.firewall.model import (
    CLUSTER_FILE,
    LOCAL_NETWORK,
    MANAGEMENT,
    TCP,
    UDP,
    Action,
    Direction,
    Span,
)
from kvorum.network.firewall.parse import parse_cluster, parse_guest, parse_host
from kvorum.network.firewall.stored import CLUSTER, Target
from kvorum.store import Edit, openings
from kvorum.store.openings import Kind

UNCONFIRMED = "unconfirmed"
"""The name of the entry ``GUESTS`` if its ``enable: 0`` stands for rules that await their confirmation."""


def set_options(edit: Edit, target: Target, changes: Mapping[str, str], *delete: str) -> None:
    """Set and remove options of a file."""
    edit.update(target.path, edits.set_options(target.document(edit.text), changes, delete, None))


def _card(edit: Edit, name: str) -> str | None:
    vmid, _, key = name.partition("/")
    if (path := edit.store.guests().get(vmid)) is None:
        return None
    if firewall.card_switch(Document.parse(edit.text(path)).values("").get(key, "")) is not False:
        return None
    return f"{vmid} {key} (firewall=0)" if parse_guest(edit.text(firewall.path(vmid))).options.enable else ""


def _filter_card(edit: Edit, name: str) -> None:
    vmid, _, key = name.partition("/")
    path = edit.store.guests()[vmid]
    edit.update(path, firewall.with_filtered_card(edit.text(path), key))


def _guests(edit: Edit, name: str) -> str | None:
    return "cluster.fw (enable: 0)" if parse_cluster(edit.text(CLUSTER_FILE)).is_off else None


def _filter_guests(edit: Edit, name: str) -> None:
    if name == UNCONFIRMED:
        set_options(edit, CLUSTER, {"enable": "1"})
        edit.write(stored.CONSENT_FILE, stored.AWAITED)
    else:
        set_options(edit, CLUSTER, {}, "enable")


def _node(edit: Edit, node: str) -> str | None:
    if parse_host(edit.text(Target(Level.HOST, node).path)).options.enable:
        return None
    return f"{node}/host.fw (enable: 0)" if stored.filters_nodes(edit.text) else ""


def _filter_node(edit: Edit, node: str) -> None:
    from kvorum.network.firewall.changes import refuse_enabling_errors  # lazy: it imports the loader

    set_options(edit, host := Target(Level.HOST, node), {}, "enable")
    refuse_enabling_errors(edit, host)


def admit_networks(edit: Edit, networks: Sequence[Span], *, as_alias: bool) -> None:
    """Let public networks keep their management access. With ``as_alias``, the first is ``local_network``."""
    for number, network in enumerate(networks):
        document, cidr = CLUSTER.document(edit.text), str(network)
        if as_alias and not number:
            edit.write(CLUSTER_FILE, edits.add_alias(document, LOCAL_NETWORK, cidr, ""))
            openings.record(edit, ALIAS, cidr)
        elif not _member(edit, cidr):
            if not document.headers(Part.IPSET, MANAGEMENT):
                edit.write(CLUSTER_FILE, document.with_section(f"[{Part.IPSET} {MANAGEMENT}]"))
            edit.write(CLUSTER_FILE, CLUSTER.document(edit.text).appended(Part.IPSET, MANAGEMENT, cidr))
            openings.record(edit, MEMBER, cidr)


def _alias(edit: Edit, cidr: str) -> str | None:
    alias = parse_cluster(edit.text(CLUSTER_FILE)).aliases.get(LOCAL_NETWORK)
    return f"{LOCAL_NETWORK} ({cidr})" if alias and str(alias.span) == cidr else None


def _remove_alias(edit: Edit, cidr: str) -> None:
    document = CLUSTER.document(edit.text)
    edit.update(CLUSTER_FILE, edits.replaced(document, edits.alias_lines(document, LOCAL_NETWORK)))


def _member(edit: Edit, cidr: str) -> str | None:
    ipset = parse_cluster(edit.text(CLUSTER_FILE)).ipsets.get(MANAGEMENT)
    is_there = ipset is not None and any(str(each.value) == cidr for each in ipset.members)
    return f"{MANAGEMENT} ({cidr})" if is_there else None


def _remove_member(edit: Edit, cidr: str) -> None:
    document = CLUSTER.document(edit.text)
    edit.update(CLUSTER_FILE, edits.replaced(document, edits.member_lines(document, MANAGEMENT, cidr)))


def keep_forwards_open(edit: Edit) -> None:
    """Accept each forward's ports before the ``IN`` rules that would block it. Those used to spare it."""
    hosts = [Target(Level.HOST, node) for node in edit.store.names("nodes")]
    for forward in forwards.parse(edit.text(forwards.FILE)):
        for target in (*hosts, CLUSTER):
            if (pos := _first_blocking(edit, target, forward)) is not None:
                document = target.document(edit.text)
                edit.write(target.path, document.inserted(document.rules("")[pos], _exception(forward.id)))
                openings.record(edit, FORWARD, forward.id)


def _first_blocking(edit: Edit, target: Target, forward: forwards.Forward) -> int | None:
    """Returns the position of a file's first ``IN`` rule that stops any client of a forward."""
    own = target.resolved(edit.text)
    for step in rule_steps("", own.rules, Direction.IN, stored.cluster(edit.text), {}):
        if step.action is Action.ACCEPT or is_catch_all(step):
            continue
        if (service := step.service) is None:
            return step.origin.pos
        protocol = {TCP: "tcp", UDP: "udp"}.get(service.protocol, "")
        named = service.dest_ports or ((0, 65535),)
        if any(forward.meets(protocol, range(low, high + 1)) for low, high in named):
            return step.origin.pos
    return None


def _exception(id: str) -> str:
    """Returns the rule that keeps the forward with an id such as ``tcp-8080`` open.

    A forward takes only IPv4. Without its source, the rule would open the node's own port for IPv6.
    """
    protocol, _, ports = id.partition("-")
    service = f"-p {protocol} -dport {ports.replace('-', ':')}"
    return f"IN ACCEPT -source 0.0.0.0/0 {service} # keeps the forward open"


def _files_with_exception(edit: Edit, id: str) -> list[str]:
    targets = (CLUSTER, *(Target(Level.HOST, node) for node in edit.store.names("nodes")))
    return [each.path for each in targets if _exception(id) in edit.text(each.path).splitlines()]


def _forward(edit: Edit, id: str) -> str | None:
    return f"forward {id} (IN ACCEPT)" if _files_with_exception(edit, id) else None


def remove_exception(edit: Edit, id: str) -> None:
    """Remove the rules with which the upgrade has kept a forward open."""
    for path in _files_with_exception(edit, id):
        lines = edit.text(path).splitlines(keepends=True)
        edit.update(path, "".join(line for line in lines if line.rstrip("\r\n") != _exception(id)))


CARD = Kind(openings.CARD, ("firewall", "nodes"), _card, _filter_card)
GUESTS = Kind("guests", ("firewall",), _guests, _filter_guests)
NODE = Kind(openings.NODE, ("firewall", "nodes"), _node, _filter_node)
ALIAS = Kind("local-network", ("firewall",), _alias, _remove_alias)
MEMBER = Kind("management", ("firewall",), _member, _remove_member)
FORWARD = Kind("forward", ("firewall", "nodes"), _forward, remove_exception)
KINDS = (CARD, GUESTS, NODE, ALIAS, MEMBER, FORWARD)
