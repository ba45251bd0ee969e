"""Provides the replicated configuration store, and its file system at /etc/pve."""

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
