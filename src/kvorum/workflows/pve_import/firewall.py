"""Adopts the firewall's files of the old cluster and of the old node. Guests bring their own."""

from __future__ import annotations

from kvorum.guests.model import firewall
from kvorum.host_network.bridge import has_public_address
from kvorum.network.firewall import joining, stored, values
from kvorum.network.firewall.model import CLUSTER_FILE, HOST_FILE, LOCAL_NETWORK
from kvorum.network.firewall.openings import admit_networks, set_options
from kvorum.network.firewall.parse import parse_cluster, parse_guest
from kvorum.network.sdn.host import Host
from kvorum.workflows.pve_import.plan import Move, Part


def adopt(move: Move, host: Host | None = None) -> None:
    """Copy the files that are missing here. No rule filters a node without a confirmation.

    With this node's ``host``, a public network keeps the access that it had on the old server.
    """
    edit, plan = move.edit, move.plan
    is_on = stored.filters_nodes(edit.text)
    old_host, new_host = (HOST_FILE.format(node=node) for node in (move.old, move.node))
    for old, new in ((CLUSTER_FILE, CLUSTER_FILE), (old_host, new_host)):
        move.handled.add(old)
        if not move.text(old).strip():
            continue
        if move.text(old) == edit.text(new):
            plan.add(Part.PRESENT, "firewall rules", new)
        elif not is_on and move.copy(old, new):
            plan.add(Part.ADOPTED, "firewall rules", new)
            if new == CLUSTER_FILE:
                _fit_cluster(move, host)
        else:
            plan.add(Part.LEFT_OUT, "firewall rules, because this cluster has its own", old)
            # A guest's rule that names a missing group would drop all its packets.
            if new == CLUSTER_FILE and joining.add_names(edit, move.archive.text(old)):
                plan.add(
                    Part.ADOPTED, "the firewall's aliases, IP sets and groups that this cluster lacks", new
                )


def with_old_filters(move: Move, vmid: int, config: str, *, was_on: bool) -> str:
    """Returns a guest's configuration in which only those cards are filtered that its old cluster filtered.

    ``was_on`` is that cluster's switch. Ours can't stand for it, because it would open the guests here too.
    """
    if not parse_guest(move.archive.text(firewall.path(vmid))).options.enable:
        return config
    return firewall.leave_unfiltered(move.edit, vmid, config, all_cards=not was_on)


def _fit_cluster(move: Move, host: Host | None) -> None:
    edit = move.edit
    cluster = parse_cluster(edit.text(CLUSTER_FILE))
    stored.note_defaults(edit)
    own = (parse_guest(firewall.read(edit.store, vmid)) for vmid in edit.store.guests())
    if cluster.is_off and any(each.options.enable for each in own):
        set_options(edit, stored.CLUSTER, {}, "enable")  # the guests that are here stay filtered
    if not cluster.options.enable:
        return
    edit.write(stored.CONSENT_FILE, stored.AWAITED)
    move.plan.add(
        Part.NOTE, f"the nodes stay unfiltered until you check their rules and run '{stored.CONFIRM}'"
    )
    links = [each for _, each in host.addresses() if str(each.ip) == host.tunnel] if host else []
    is_shared = any(has_public_address([each.ip]) and each.network.num_addresses > 1 for each in links)
    if is_shared and LOCAL_NETWORK not in cluster.aliases:
        admit_networks(edit, [values.network(str(links[0].network))], as_alias=True)
