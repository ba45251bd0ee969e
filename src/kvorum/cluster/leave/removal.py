"""Removes a node from the store. One transaction deletes the node's folder and all mentions of the node."""

from __future__ import annotations

import time
from dataclasses import dataclass

from kvorum.cluster.join.create_join import CONFIGURATION
from kvorum.cluster.keys.certificates import CertificateError, fingerprint
from kvorum.cluster.leave import removed
from kvorum.cluster.leave.removed import Removed
from kvorum.cluster.qdevice.device import mismatch_warning
from kvorum.core.errors import Conflict
from kvorum.core.guest_types import GuestType
from kvorum.store import Delete, Edit, Store, edit_files
from kvorum.store.cluster_files import ClusterFiles, RemovedGuest, RemovedNode
from kvorum.store.corosync import Configuration


@dataclass(frozen=True, slots=True)
class Removal:
    """The result of a node's removal."""

    configuration: Configuration | None
    """The cluster's configuration without the node, or ``None`` if the cluster had no other node."""
    notes: tuple[str, ...]
    """Messages for admins."""


async def remove(
    store: Store, files: ClusterFiles, node: str, who: str, guests: tuple[str, ...] = ()
) -> Removal | None:
    """Remove a node from the store.

    Returns ``None`` if corosync.conf does not list the node. ``guests`` are the guests that are removed with
    the node, as ``qm destroy --purge`` would. Raises ``Conflict`` if the node has gained other guests in the
    meantime. Also raises the errors of ``Store.transact``.
    """
    return await edit_files(store, lambda edit: _remove(edit, files, node, who, guests), who=who)


def _remove(edit: Edit, files: ClusterFiles, node: str, who: str, guests: tuple[str, ...]) -> Removal | None:
    store = edit.store
    old = Configuration.read(edit.text(CONFIGURATION)) if edit.exists(CONFIGURATION) else None

    def label(vmid: str) -> str:
        return GuestType.of_id(store.guests(), vmid).label(vmid)

    new_guests = [vmid for vmid in guests_of(store, node) if vmid not in guests]
    if new_guests and (old is None or len(old.nodes) > 1):
        raise Conflict(
            f"{', '.join(map(label, new_guests))} moved to node '{node}' in the meantime, so nothing was "
            "changed; try again"
        )
    if old is None or (entry := old.node(node)) is None:
        return None
    if len(old.nodes) == 1:
        edit.delete(CONFIGURATION)
        return Removal(None, ())
    new = old.without_node(node).bumped()
    edit.write(CONFIGURATION, new.text)
    certificate = own_fingerprint(store, node)
    gone = RemovedNode(node, frozenset(entry.addresses.values()), bool(certificate), edit)
    files.remove_node(gone)
    # A node whose join never finished can't come back with an old state, and its guests never were the
    # cluster's.
    if gone.joined:
        for vmid in filter(str.isdecimal, guests_of(store, node)):
            files.remove_guest(edit, RemovedGuest(int(vmid), purge=True, with_node=True))
            gone.notes.append(
                f"the configuration of {label(vmid)} was deleted, with its jobs; its backups and replicas "
                "stay"
            )
        record = Removed(node, certificate, int(time.time()), who)
        edit.write(removed.FILE, removed.added(edit.text(removed.FILE) or "[]", record))
    _delete_tree(edit, f"nodes/{node}")
    _delete_tree(edit, f"priv/lock/ha_agent_{node}_lock")
    warning = mismatch_warning(new)
    return Removal(new, (*gone.notes, warning) if warning else tuple(gone.notes))


def guests_of(store: Store, node: str) -> tuple[str, ...]:
    """Returns the vmids whose configurations are in a node's folder."""
    vmids = [
        name.removesuffix(".conf")
        for kind in ("qemu-server", "lxc")
        for name in store.names(f"nodes/{node}/{kind}")
        if name.endswith(".conf")
    ]
    return tuple(sorted(vmids, key=lambda vmid: (len(vmid), vmid)))


def own_fingerprint(store: Store, node: str) -> str:
    """Returns the fingerprint of a node's ``pve-ssl.pem``, or "" if that file is missing or invalid."""
    file = store.read(f"nodes/{node}/pve-ssl.pem")
    try:
        return fingerprint(file.data) if file else ""
    except CertificateError:
        return ""


def _delete_tree(edit: Edit, path: str) -> None:
    """Delete a file, or a directory with all its content, declared or not. The path need not exist."""
    store, (folder, _, name) = edit.store, path.rpartition("/")
    if store.read(path) is not None:
        edit.delete(path)
    elif name in store.names(folder):
        for child in store.names(path):
            _delete_tree(edit, f"{path}/{child}")
        edit.add(Delete(path))
