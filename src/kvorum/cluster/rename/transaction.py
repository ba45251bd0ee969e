"""Renames a node in the store, in one transaction.

The transaction moves the node's folder, replaces the certificate, and updates all references to the node.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass

from kvorum.cluster.create_join import CONFIGURATION
from kvorum.cluster.node_files import new_node_certificate
from kvorum.cluster.rename.names import FILES, FORMER, FormerName, renamed, with_former
from kvorum.core.errors import Conflict
from kvorum.corosync import Configuration
from kvorum.replication import failover
from kvorum.store import Delete, Expect, MakeDirectory, Operation, Rename, Store, Write

_ATTEMPTS = 5


@dataclass(frozen=True, slots=True)
class Draft:
    """The transaction that renames a node: its operations and its preconditions."""

    configuration: str
    """The new text of corosync.conf, or "" if the node is not in a cluster."""
    operations: tuple[Operation, ...]
    expect: tuple[Expect, ...]


def draft(
    store: Store, old: str, new: str, who: str, now: float, addresses: Sequence[str], fqdn: str
) -> Draft:
    """Returns the transaction that renames a node. Raises ``Conflict`` if corosync.conf lacks the node."""
    operations: list[Operation] = []
    expect: list[Expect] = []
    file, text = store.read(CONFIGURATION), ""
    if file is not None:
        config = Configuration.read(file.text)
        if config.node(old) is None:
            raise Conflict(f"the cluster no longer has a node '{old}'")
        text = config.renamed(old, new).bumped().text
        operations.append(Write(CONFIGURATION, text.encode()))
        expect.append(Expect.of(file))
    for path in (*FILES, *(f"{failover.FOLDER}/{vmid}" for vmid in store.names(failover.FOLDER))):
        other_file = store.read(path)
        if other_file is None:
            continue
        changed = renamed(path, other_file.text, old, new)
        if changed != other_file.text:
            operations.append(Write.of(path, changed))
            expect.append(Expect.of(other_file))
    former = store.read(FORMER)
    former_text = with_former(former.text if former else "[]", FormerName(old, new, int(now), who))
    operations.append(Write(FORMER, former_text.encode()))
    expect.append(Expect.as_read(FORMER, former))
    pair = new_node_certificate(store, new, addresses, fqdn)
    certificate_files = {"pve-ssl.pem": pair.certificate, "pve-ssl.key": pair.key} if pair else {}
    operations += _move_folder(store, f"nodes/{old}", f"nodes/{new}", certificate_files, expect)
    operations += [Write(f"nodes/{new}/{name}", data) for name, data in certificate_files.items()]
    if (fence_record := store.read(f"ha/fence/{old}")) is not None:
        operations.append(Rename(fence_record.path, f"ha/fence/{new}"))
        expect.append(Expect.of(fence_record))
    lock = f"ha_agent_{old}_lock"
    if lock in store.names("priv/lock"):
        operations.append(Rename(f"priv/lock/{lock}", f"priv/lock/ha_agent_{new}_lock"))
    return Draft(text, tuple(operations), tuple(expect))


async def rename(store: Store, old: str, new: str, who: str, addresses: Sequence[str], fqdn: str) -> Draft:
    """Rename the node, and retry if the store changes. Raises the errors of ``Store.transact``."""
    for _ in range(_ATTEMPTS - 1):
        transaction = draft(store, old, new, who, time.time(), addresses, fqdn)
        try:
            await store.transact(transaction.operations, transaction.expect, who=who)
        except Conflict:
            continue
        return transaction
    transaction = draft(store, old, new, who, time.time(), addresses, fqdn)
    await store.transact(transaction.operations, transaction.expect, who=who)
    return transaction


def _move_folder(
    store: Store, source: str, target: str, replaced: dict[str, bytes], expect: list[Expect]
) -> list[Operation]:
    """Returns the operations that move a folder's content. The files keep their modification times.

    The files named in ``replaced`` are deleted instead, because the caller writes new ones. For each moved
    file, a precondition is appended to ``expect``.
    """
    operations: list[Operation] = [MakeDirectory(target)]
    for name in store.names(source):
        file = store.read(f"{source}/{name}")
        if file is None:
            operations += _move_folder(store, f"{source}/{name}", f"{target}/{name}", {}, expect)
        elif name in replaced:
            operations.append(Delete(file.path))
        else:
            operations.append(Rename(file.path, f"{target}/{name}"))
            expect.append(Expect.of(file))
    return [*operations, Delete(source)]
