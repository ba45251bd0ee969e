"""Provides the replicated configuration store, and its file system at /etc/pve.

Other packages use the interface ``Store`` (``api.py``). Reads come from a copy in the process's memory, so
they need no ``await``. A change is a transaction on all nodes::

    file = store.read("jobs.cfg")    # None if it does not exist
    await edit_file(store, "jobs.cfg", lambda text: text + job, who=who, digest=p.digest)

``daemon.py`` runs the store as pve-cluster, and ``replica_driver.py`` joins these parts:

- ``protocol/`` orders and replicates the changes. It is a pure state machine.
- ``group/`` connects it to the other nodes.
- ``corosync/`` has the bindings to Corosync, and reads and edits corosync.conf.
- ``disk/`` keeps the store in a journal and a database.
- ``ipc/`` serves the local socket, and has its client.
- ``fuse/`` presents the store at /etc/pve.
- ``tuning/`` has optimisations that change no behaviour.

**How to add.** ``cluster_files.py`` has the steps for a file in /etc/pve. A value that only describes a
node's present state needs no file: publish it with ``store.keep_published``. Before you change the protocol,
read ``docs/design/store.md``; afterwards, run ``make soak-store``. A new module needs a layer in
``pyproject.toml``.
"""

from typing import TYPE_CHECKING

from kvorum.core.first_use import lazy_getattr

if TYPE_CHECKING:
    from kvorum.store.api import (
        VALUE_BYTES,
        Change,
        Delete,
        Expect,
        File,
        MakeDirectory,
        Member,
        Membership,
        Operation,
        Rename,
        Store,
        Touch,
        Write,
        expect_digest,
    )
    from kvorum.store.cluster_log import ClusterLog, Severity, log_entries
    from kvorum.store.edits import Edit, edit_file, edit_files
    from kvorum.store.ipc.client import StoreClient
    from kvorum.store.names import is_private
    from kvorum.store.rename_marker import RENAMING, marker_text
    from kvorum.store.revision import Revision

__all__ = [
    "RENAMING",
    "VALUE_BYTES",
    "Change",
    "ClusterLog",
    "Delete",
    "Edit",
    "Expect",
    "File",
    "MakeDirectory",
    "Member",
    "Membership",
    "Operation",
    "Rename",
    "Revision",
    "Severity",
    "Store",
    "StoreClient",
    "Touch",
    "Write",
    "edit_file",
    "edit_files",
    "expect_digest",
    "is_private",
    "log_entries",
    "marker_text",
]

# ``pvecm status`` needs only ``store.corosync``, and must start fast.
__getattr__ = lazy_getattr(
    __name__,
    {
        "api": "VALUE_BYTES Change Delete Expect File MakeDirectory Member Membership Operation Rename Store "
        "Touch Write expect_digest",
        "cluster_log": "ClusterLog Severity log_entries",
        "edits": "Edit edit_file edit_files",
        "ipc.client": "StoreClient",
        "names": "is_private",
        "rename_marker": "RENAMING marker_text",
        "revision": "Revision",
    },
)
