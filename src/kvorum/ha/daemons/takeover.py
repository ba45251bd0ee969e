"""Builds the store operations with which the HA manager moves a guest's configuration to another node."""

from __future__ import annotations

from kvorum.guests.config.document import Document
from kvorum.guests.lifecycle.stale_locks import fenced_record
from kvorum.guests.registry import config_path
from kvorum.ha.model import vmid_of
from kvorum.ha.round import Lock, Takeover
from kvorum.store import File, Operation, Rename, Write


def operations(file: File, takeover: Takeover) -> list[Operation]:
    """Returns the store operations that move a guest's configuration ``file`` to the guest's new node.

    The guest may still be locked, because its node failed in the middle of a task. If that task leaves
    nothing to repair, as with a backup, the lock is removed. Any other lock stays. For example, if a snapshot
    was interrupted, the new node sees the lock and completes or undoes the snapshot. Only then does it start
    the guest.
    """
    target = config_path(takeover.target, vmid_of(takeover.sid))
    result: list[Operation] = [Rename(file.path, target)]
    if takeover.lock is Lock.REMOVE:
        unlocked = Document.parse(file.text).edit({}, frozenset({"lock"}))
        result.append(Write.of(target, unlocked.render()))
    return result


def permit(takeover: Takeover) -> Operation:
    """Returns the store operation that lets the guest pass its fenced node's locks on a file server."""
    return fenced_record(vmid_of(takeover.sid), takeover.source, takeover.target)
