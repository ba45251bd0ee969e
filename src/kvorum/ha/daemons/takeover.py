"""Builds the store operations with which the HA manager moves a guest's configuration to another node."""

from __future__ import annotations

from kvorum.core.guest_types import GuestType
from kvorum.guests.model.config.document import Document
from kvorum.guests.model.fit import Verdict
from kvorum.guests.model.registry import fenced_record
from kvorum.ha.manager.round import Lock, Takeover
from kvorum.ha.model import Event, vmid_of
from kvorum.store import File, Operation, Rename, Write


def operations(file: File, takeover: Takeover, verdict: Verdict) -> list[Operation]:
    """Returns the store operations that move a guest's configuration ``file`` to the guest's new node.

    The guest may still be locked, because its node failed in the middle of a task. If that task leaves
    nothing to repair, as with a backup, the lock is removed. Any other lock stays. For example, if a snapshot
    was interrupted, the new node sees the lock and completes or undoes the snapshot. Only then does it start
    the guest.

    ``verdict`` judges the failover to the new node. The guest leaves behind what the verdict lists as lost.
    """
    target = GuestType.of_path(file.path).config_path(takeover.target, vmid_of(takeover.sid))
    result: list[Operation] = [Rename(file.path, target)]
    changed = bool(losses(takeover, verdict))
    document = verdict.config.document if changed else Document.parse(file.text)
    if takeover.lock is Lock.REMOVE:
        document, changed = document.edit({}, frozenset({"lock"})), True
    return [*result, Write.of(target, document.render())] if changed else result


def losses(takeover: Takeover, verdict: Verdict) -> list[Event]:
    """Returns a log event for each thing that the guest leaves behind. On its own node, it loses nothing."""
    lost = verdict.lost if takeover.target != takeover.source else ()
    return [Event("left_behind", {"service": takeover.sid, "loss": str(loss)}) for loss in lost]


def permit(takeover: Takeover) -> Operation:
    """Returns the store operation that lets the guest pass its fenced node's locks on a file server."""
    return fenced_record(vmid_of(takeover.sid), takeover.source, takeover.target)
