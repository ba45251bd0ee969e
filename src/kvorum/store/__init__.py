"""Provides the replicated configuration store, and its file system at /etc/pve."""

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
