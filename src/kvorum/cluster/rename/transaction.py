"""Renames a node in the store, in one transaction.

The transaction moves the node's folder, replaces the certificate, and updates all references to the node.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence

from kvorum.cluster.join.create_join import CONFIGURATION
from kvorum.cluster.keys.node_files import new_node_certificate
from kvorum.cluster.rename.names import FORMER, FormerName, with_former
from kvorum.core.errors import Conflict
from kvorum.store import Delete, Edit, MakeDirectory, Rename, Store, Write, edit_files
from kvorum.store.cluster_files import ClusterFiles
from kvorum.store.corosync import Configuration


async def rename(
    store: Store, files: ClusterFiles, old: str, new: str, who: str, addresses: Sequence[str], fqdn: str
) -> str:
    """Rename the node. Returns the new text of corosync.conf, or "" if the node is not in a cluster.

    Raises ``Conflict`` if corosync.conf lacks the node, and the errors of ``Store.transact``.
    """
    return await edit_files(store, lambda edit: _rename(edit, files, old, new, who, addresses, fqdn), who=who)


def _rename(
    edit: Edit, files: ClusterFiles, old: str, new: str, who: str, addresses: Sequence[str], fqdn: str
) -> str:
    store, text = edit.store, ""
    if edit.exists(CONFIGURATION):
        config = Configuration.read(edit.text(CONFIGURATION))
        if config.node(old) is None:
            raise Conflict(f"the cluster no longer has a node '{old}'")
        text = config.renamed(old, new).bumped().text
        edit.write(CONFIGURATION, text)
    files.rename_node(edit, old, new)
    edit.write(FORMER, with_former(edit.text(FORMER), FormerName(old, new, int(time.time()), who)))
    pair = new_node_certificate(store, new, addresses, fqdn)
    certificate_files = {"pve-ssl.pem": pair.certificate, "pve-ssl.key": pair.key} if pair else {}
    _move_folder(edit, f"nodes/{old}", f"nodes/{new}", certificate_files)
    edit.add(*(Write(f"nodes/{new}/{name}", data) for name, data in certificate_files.items()))
    lock = f"ha_agent_{old}_lock"
    if lock in store.names("priv/lock"):
        edit.add(Rename(f"priv/lock/{lock}", f"priv/lock/ha_agent_{new}_lock"))
    return text


def _move_folder(edit: Edit, source: str, target: str, replaced: Collection[str] = ()) -> None:
    """Move a folder with all its content, declared or not. The files keep their modification times.

    The files named in ``replaced`` are deleted instead, because the caller writes new ones.
    """
    edit.add(MakeDirectory(target))
    for name in edit.store.names(source):
        path = f"{source}/{name}"
        if edit.store.read(path) is None:
            _move_folder(edit, path, f"{target}/{name}")
        elif name in replaced:
            edit.delete(path)
        elif edit.exists(path):  # also makes the transaction fail if the file changes
            edit.add(Rename(path, f"{target}/{name}"))
    edit.add(Delete(source))
