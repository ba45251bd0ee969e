"""Starts, confirms and cancels a move. Each function makes its whole change in one ``Edit``, without I/O.

So a crash leaves either all of a step or nothing, and a plan is a start that nobody commits.
"""

from __future__ import annotations

import re
import time
from collections.abc import Mapping, Sequence

import msgspec

from kvorum.api.access.objects import Removal
from kvorum.core import plain_text
from kvorum.core.errors import Conflict, ParameterError
from kvorum.network.sdn.host import Host
from kvorum.storage import StorageConfig
from kvorum.storage.config import FILE as STORAGES
from kvorum.store import Edit, File, Write
from kvorum.store.cluster_files import ClusterFiles, RemovedGuest
from kvorum.workflows.pve_import import firewall, guests, hold, jobs, networks, settings, storages, users
from kvorum.workflows.pve_import.archive import Archive
from kvorum.workflows.pve_import.hold import ORIGINS, RECORD, Waiting
from kvorum.workflows.pve_import.plan import Move, Part, Plan

_KEYS = re.compile(
    r"(?:priv/)?(?:authkey|pve-root-ca|pve-www|known_hosts|authorized_keys)[^/]*|corosync\.conf"
    r"|nodes/[^/]+/(?:pve(?:proxy)?-ssl\.\w+|ssh_known_hosts)"
)
_STATE = re.compile(r"ha/(?:manager_status|crm_commands)|nodes/[^/]+/lrm_status|priv/lock/.*|.*\.tmp\.\d+")
"""The files in which the old cluster's services keep their state."""
_RESTORE = "'pvecm config history' has its earlier versions"


def start(
    edit: Edit,
    archive: Archive,
    old: str,
    present: StorageConfig,
    files: ClusterFiles,
    hosts: Mapping[str, Host] | None = None,
) -> Move:
    """Adopt the old node ``old``, and put its guests on hold.

    ``present`` is the cluster's storage.cfg. The networks for guests must suit the nodes in ``hosts``.
    """
    if old not in archive.nodes:
        raise ParameterError({"from": f"the archive has no node '{old}', only: {', '.join(archive.nodes)}"})
    _check_no_other_move(edit, old)
    origins = _origins(edit, archive.nodes)
    move = Move(edit, archive, old, {**origins, old: edit.store.node})
    storages.adopt(move, present)
    before = hold.decode(file) if (file := edit.original(RECORD.format(node=move.node))) else None
    guests.adopt(move, before.guests if before else ())
    settings.adopt(move, files)
    networks.adopt(move, hosts or {})
    firewall.adopt(move, (hosts or {}).get(move.node))
    if is_new := old not in origins:
        move.new.add(f"/nodes/{move.node}")
        edit.write(path := ORIGINS.format(node=move.node), f"{edit.text(path)}{old}\n")
    users.adopt(move)
    move.handled |= {*jobs.FILES}
    if is_new or move.arriving or before:
        waiting = _put_on_hold(move, before or Waiting(old))
        preview = Edit(edit.store)
        for operation in edit.operations:
            if isinstance(operation, Write):
                preview.write(operation.path, operation.data)
        jobs.adopt(_resumed(preview, waiting, move.plan), Part.LATER)
    _name_the_rest(move)
    return move


def confirm(edit: Edit) -> Plan:
    """End the hold on this node's move, and add its jobs and HA's entries."""
    plan, file = Plan(), _end_hold(edit)
    if (waiting := hold.decode(file)) is None:
        plan.add(Part.LEFT_OUT, f"the jobs and HA's entries, because /etc/pve/{file.path} is damaged")
        return plan
    plan.add(Part.ADOPTED, f"guests of {waiting.old}, which are no longer on hold", *sorted(waiting.guests))
    jobs.adopt(_resumed(edit, waiting, plan), Part.ADOPTED)
    return plan


def cancel(edit: Edit, files: ClusterFiles) -> list[str]:
    """Remove the configurations of the guests on hold, and the storages that came with them.

    Changes no volume. Returns the lines that say what is removed.
    """
    store, file = edit.store, _end_hold(edit)
    if (waiting := hold.decode(file)) is None:
        raise Conflict(f"/etc/pve/{file.path} is damaged; {_RESTORE}")
    paths = {vmid: path for vmid, path in store.guests().items() if int(vmid) in waiting.guests}
    for vmid, path in paths.items():
        edit.delete(path)
        files.remove_guest(edit, RemovedGuest(int(vmid), purge=True))
    origins = ORIGINS.format(node=store.node)
    edit.update(origins, "".join(f"{name}\n" for name in edit.text(origins).split() if name != waiting.old))
    return [
        f"removed the guests of {waiting.old}, but not their volumes: {_list(sorted(paths, key=int))}",
        f"removed their storages, but not their data: {_list(_remove_storages(edit, waiting))}",
        "users, their other permissions, mappings, networks and other settings stay",
    ]


def summary(move: Move) -> list[str]:
    """Returns the lines of a move's plan."""
    made = time.strftime("%Y-%m-%d %H:%M", time.localtime(min(max(move.archive.time, 0), 1 << 33)))
    head = f"From node {move.old}, as it was on {made}, to node {move.node}."
    return [plain_text.visible(head), *move.plan.render()]


def _list(names: Sequence[str]) -> str:
    return ", ".join(names) or "none"


def _origins(edit: Edit, old_nodes: Sequence[str]) -> dict[str, str]:
    """Maps each old node that has moved in to its node here."""
    return {
        old: node
        for node in edit.store.names("nodes")
        for old in edit.text(ORIGINS.format(node=node)).split()
        if old in old_nodes
    }


def _check_no_other_move(edit: Edit, old: str) -> None:
    """One move waits at a time, because the jobs of one could name the guests that another has on hold."""
    for node in sorted({*edit.store.names("nodes"), edit.store.node}):
        if (file := edit.original(RECORD.format(node=node))) is None:
            continue
        if (waiting := hold.decode(file)) is None:
            raise Conflict(f"/etc/pve/{file.path} is damaged; {_RESTORE}")
        if (node, waiting.old) != (edit.store.node, old):
            raise Conflict(
                f"the move of '{waiting.old}' into node '{node}' is not finished; run 'pvenode move-in "
                "confirm' or 'pvenode move-in cancel' there first"
            )


def _put_on_hold(move: Move, before: Waiting) -> Waiting:
    held = before.guests | move.arriving
    waiting = msgspec.structs.replace(
        before,
        guests=held,
        present=frozenset(move.present - held),
        absent=frozenset({vmid for vmid, _, _ in guests.old_guests(move)} - held - move.present),
        volumes=before.volumes | guests.used_volumes(move),
        nodes=tuple(move.archive.nodes),
        storages=move.storages,
        added_storages=before.added_storages
        | {id for id in move.storages.values() if f"/storage/{id}" in move.new},
        files={
            path: plain_text.readable(move.text(path)) for path in jobs.FILES if path in move.archive.store
        },
    )
    move.edit.write(RECORD.format(node=move.node), hold.encode(waiting))
    return waiting


def _resumed(edit: Edit, waiting: Waiting, plan: Plan) -> Move:
    """Returns the move that a record describes."""
    archive = Archive(waiting.old, 0, {path: text.encode() for path, text in waiting.files.items()}, {})
    nodes = {**_origins(edit, waiting.nodes), waiting.old: edit.store.node}
    return Move(
        edit, archive, waiting.old, nodes, plan, waiting.storages, {*waiting.guests}, {*waiting.present}
    )


def _end_hold(edit: Edit) -> File:
    """Delete this node's record, and return it."""
    path = RECORD.format(node=edit.store.node)
    if (file := edit.original(path)) is None:
        others = [node for node in edit.store.names("nodes") if edit.exists(RECORD.format(node=node))]
        hint = f"; run the command on {' or '.join(others)}" if others else ""
        raise Conflict(f"no move into node '{edit.store.node}' waits for its confirmation{hint}")
    edit.delete(path)
    return file


def _remove_storages(edit: Edit, waiting: Waiting) -> list[str]:
    """Remove the storages that a move has added, unless other guests or nodes have begun to use them."""
    texts = [edit.text(path) for path in (*edit.store.guests().values(), *jobs.FILES)]
    config, removed = StorageConfig.parse(edit.text(STORAGES)), []
    for entry in config.entries:
        is_named = any(re.search(rf"(?<![\w.-]){re.escape(entry.id)}(?![\w.-])", text) for text in texts)
        if entry.id in waiting.added_storages and not is_named and entry.nodes <= {edit.store.node}:
            config = config.remove(entry.id)
            removed.append(entry.id)
            Removal(f"/storage/{entry.id}").apply(edit)
            for template in storages.SECRET_FILES:
                edit.delete(template.format(name=entry.id))
    if removed:
        edit.write(STORAGES, config.render())
    return removed


def _name_the_rest(move: Move) -> None:
    """Add every old file that no step has dealt with to the plan."""
    plan, archive = move.plan, move.archive
    plan.add(Part.LEFT_OUT, "the old cluster's members, keys and certificates, and root's password")
    for path in sorted(archive.store.keys() - move.handled):
        is_elsewhere = path.startswith("nodes/") and not path.startswith(f"nodes/{move.old}/")
        if path.startswith(f"nodes/{move.old}/pveproxy-ssl."):
            plan.add(Part.LEFT_OUT, "the web page's own certificate ('pvenode cert set' installs it)")
        elif path.endswith(".fw") and not is_elsewhere:
            plan.add(Part.LEFT_OUT, "the firewall rules of guests and vnets that are left out", path)
        elif archive.store[path].strip() and not (
            is_elsewhere or _KEYS.fullmatch(path) or _STATE.fullmatch(path)
        ):
            plan.add(Part.LEFT_OUT, "other files of /etc/pve", path)
    plan.add(
        Part.LEFT_OUT, "the system's files, such as the network, fstab and vzdump.conf; the archive has them"
    )
    if not archive.is_private:
        plan.add(Part.NOTE, "other users can read the archive, which holds passwords; run 'chmod 600' on it")
