"""Declares a copy as the API lists it. This module loads nothing else of replication."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

Origin = Literal["primary", "job", "former-job", "set-aside", "failover", "left"]
Remark = Literal[
    "present", "foreign", "orphaned", "outdated", "neglected", "in-sync", "extra",
    "ahead", "spare", "doubted", "differs", "undone", "failed", "undo",
]  # fmt: skip


class CopyRow(TypedDict):
    """A copy of a VM's disks. ``lacks`` has the keys of missing disks, and the word ``snapshots``.

    ``primary`` marks the VM's present disks, and ``last`` a copy that is deleted only with ``force``.
    ``size`` is roughly the number of bytes that the deletion of an earlier restore point frees. For a last
    state, it is all its data, of which a snapshot shares some with its volume. While the primary's node does
    not answer, ``newest`` marks the best copy to start from.
    For a node that does not answer, ``recorded`` names its replicas and last states.
    """

    copy: NotRequired[str]
    kind: Literal["replica", "restore-point", "last-state", "disks", "unknown", "primary"]
    node: str
    time: NotRequired[int]
    disks: NotRequired[str]
    lacks: NotRequired[str]
    note: NotRequired[str]
    remark: NotRequired[Remark]
    """A code for ``note``."""
    job: NotRequired[str]
    origin: NotRequired[Origin]
    primary: NotRequired[bool]
    last: NotRequired[bool]
    newest: NotRequired[bool]
    size: NotRequired[int]
    recorded: NotRequired[str]
