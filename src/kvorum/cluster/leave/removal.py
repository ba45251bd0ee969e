"""Removes a node from the store. One transaction deletes the node's folder and all mentions of the node."""

from __future__ import annotations

import time
from dataclasses import dataclass

from kvorum.access.edits import remove_guest
from kvorum.access.files import user_cfg
from kvorum.cluster import join_token
from kvorum.cluster.certificates import CertificateError, fingerprint
from kvorum.cluster.create_join import CONFIGURATION
from kvorum.cluster.join_token import Tokens
from kvorum.cluster.leave import removed
from kvorum.cluster.leave.node_references import FILES, Names, cleaned
from kvorum.cluster.leave.removed import Removed
from kvorum.cluster.links import pending_change
from kvorum.cluster.qdevice.device import mismatch_warning
from kvorum.core.errors import Conflict
from kvorum.corosync import Configuration
from kvorum.replication import failover
from kvorum.storage import StorageConfig
from kvorum.storage.config import FILE as STORAGES
from kvorum.storage.passwords import SECRETS, drop_passwords, password_of
from kvorum.store import Delete, Expect, Operation, Store, Write

_ATTEMPTS = 5


@dataclass(frozen=True, slots=True)
class Removal:
    """The transaction that removes a node: its operations, its preconditions, and messages for admins."""

    configuration: Configuration | None
    """The cluster's configuration without the node, or ``None`` if the cluster had no other node."""
    operations: tuple[Operation, ...]
    expect: tuple[Expect, ...]
    notes: tuple[str, ...]


def draft(store: Store, node: str, who: str, now: float) -> Removal | None:
    """Returns the transaction that removes a node, or ``None`` if corosync.conf does not list the node."""
    file = store.read(CONFIGURATION)
    if file is None:
        return None
    old = Configuration.read(file.text)
    entry = old.node(node)
    if entry is None:
        return None
    new = old.without_node(node).bumped() if len(old.nodes) > 1 else None
    operations: list[Operation] = [Write(CONFIGURATION, new.text.encode()) if new else Delete(CONFIGURATION)]
    expect = [Expect.of(file)]
    notes: list[str] = []
    names = Names(node, frozenset(entry.addresses.values()))
    for path in FILES if new else ():
        other_file = store.read(path)
        if other_file is None:
            continue
        text, messages = cleaned(path, other_file.text, names)
        if path == user_cfg.FILE and own_fingerprint(store, node):
            text = _without_permissions(text, guests_of(store, node))
        if text != other_file.text:
            operations.append(Write.of(path, text))
            expect.append(Expect.of(other_file))
            notes += messages
            if path == STORAGES:
                operations += _drop_secrets(store, other_file.text, text, notes)
    if new is not None:
        operations += _record_removal(store, node, who, now, expect)
        operations += _drop_tokens(store, node, expect)
        operations += _cancel_readdress(store, node, expect)
        operations += _drop_records(store, node, expect)
        operations += _delete_tree(store, f"nodes/{node}")
        lock = f"priv/lock/ha_agent_{node}_lock"
        if lock.rpartition("/")[2] in store.names("priv/lock"):
            operations.append(Delete(lock))
    if new is not None and (warning := mismatch_warning(new)):
        notes.append(warning)
    return Removal(new, tuple(operations), tuple(expect), tuple(notes))


async def remove(store: Store, node: str, who: str, guests: tuple[str, ...] = ()) -> Removal | None:
    """Remove a node from the store, and retry after a concurrent change.

    Returns ``None`` if corosync.conf does not list the node. ``guests`` are the guests that are removed with
    the node. Raises ``Conflict`` if the node has gained other guests in the meantime. Also raises the errors
    of ``Store.transact``.
    """
    for attempt in range(_ATTEMPTS):
        if new_guests := [vmid for vmid in guests_of(store, node) if vmid not in guests]:
            config_file = store.read(CONFIGURATION)
            if config_file is None or len(Configuration.read(config_file.text).nodes) > 1:
                raise Conflict(
                    f"VM {', '.join(new_guests)} moved to node '{node}' in the meantime, so "
                    "nothing was changed; try again"
                )
        removal = draft(store, node, who, time.time())
        if removal is None:
            return None
        try:
            await store.transact(removal.operations, removal.expect, who=who)
        except Conflict:
            if attempt == _ATTEMPTS - 1:
                raise
        else:
            return removal
    return None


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


def _without_permissions(text: str, guests: tuple[str, ...]) -> str:
    """Returns user.cfg without the guests' permissions and pool memberships.

    Later guests with the same ids would otherwise inherit them.
    """
    before = after = user_cfg.UserConfig.parse(text)
    for vmid in filter(str.isdecimal, guests):
        after = remove_guest(after, int(vmid))
    return text if after is before else after.render()


def _drop_secrets(store: Store, before: str, after: str, notes: list[str]) -> list[Operation]:
    """Returns the operations that delete the secrets of removed storages.

    ``before`` and ``after`` are the old and the new text of storage.cfg. The password of a restic repository
    is kept, because the backups can't be read without it.
    """
    remaining = {entry.id for entry in StorageConfig.parse(after).entries}
    operations: list[Operation] = []
    for entry in StorageConfig.parse(before).entries:
        if entry.id in remaining:
            continue
        secrets = list(SECRETS)
        if entry.kind.encrypted and password_of(store, entry.id):
            secrets.remove("password")
            notes.append(
                f"the password of storage '{entry.id}' stays in /etc/pve/priv/storage, because its backups "
                "can't be read without it; remove it when you no longer need them"
            )
        operations += drop_passwords(store, entry.id, *secrets)
    return operations


def _drop_records(store: Store, node: str, expect: list[Expect]) -> list[Operation]:
    """Returns the operations that delete the node's fencing record and its guests' failover records."""
    paths = (f"ha/fence/{node}", *(f"{failover.FOLDER}/{vmid}" for vmid in guests_of(store, node)))
    files = [file for path in paths if (file := store.read(path)) is not None]
    expect += map(Expect.of, files)
    return [Delete(file.path) for file in files]


def _record_removal(store: Store, node: str, who: str, now: float, expect: list[Expect]) -> list[Operation]:
    node_fingerprint = own_fingerprint(store, node)
    if not node_fingerprint:
        return []  # the node's join never finished, so it can't come back with an old state
    file = store.read(removed.FILE)
    expect.append(Expect.as_read(removed.FILE, file))
    text = removed.added(file.text if file else "[]", Removed(node, node_fingerprint, int(now), who))
    return [Write(removed.FILE, text.encode())]


def _drop_tokens(store: Store, node: str, expect: list[Expect]) -> list[Operation]:
    """Returns the operations that delete the node's join tokens.

    An old token could otherwise be used to withdraw the join of a later node with the same name.
    """
    file = store.read(join_token.FILE)
    # A node without a certificate never finished joining. It keeps its token, so that it can try again.
    if file is None or not own_fingerprint(store, node):
        return []
    before = Tokens.read(file.text)
    after = before.without_node(node)
    if after == before:
        return []
    expect.append(Expect.of(file))
    return [Write(join_token.FILE, after.text().encode())]


def _cancel_readdress(store: Store, node: str, expect: list[Expect]) -> list[Operation]:
    """Returns the operations that cancel a pending change of the node's address on link 0.

    That change would otherwise add the node to corosync.conf again.
    """
    file = store.read(pending_change.FILE)
    try:
        removed_node = (
            pending_change.PendingLinkChange.read(file.text).change.removed_node if file is not None else ""
        )
    except ValueError:
        return []
    if file is None or removed_node != node:
        return []
    expect.append(Expect.of(file))
    return [Delete(pending_change.FILE)]


def _delete_tree(store: Store, path: str) -> list[Operation]:
    """Returns the operations that delete a directory and everything in it, the deepest first."""
    operations: list[Operation] = []
    for name in store.names(path):
        child = f"{path}/{name}"
        operations += [Delete(child)] if store.read(child) is not None else _delete_tree(store, child)
    if path.rpartition("/")[2] in store.names(path.rpartition("/")[0]):
        operations.append(Delete(path))
    return operations
