"""Moves a guest's configuration to another node, as part of the manager's transaction."""

from __future__ import annotations

from kvorum.guests.config.document import Document
from kvorum.guests.registry import config_path
from kvorum.ha.model import vmid_of
from kvorum.ha.round import Lock, Takeover
from kvorum.store import File, Operation, Rename, Write


def operations(file: File, what: Takeover) -> list[Operation]:
    """Returns the operations that move the configuration in ``file``.

    The lock is removed if its operation ended with the lost node. Other locks stay: the new node completes or
    undoes their operation before it starts the guest.
    """
    target = config_path(what.target, vmid_of(what.sid))
    found: list[Operation] = [Rename(file.path, target)]
    if what.lock is Lock.REMOVE:
        unlocked = Document.parse(file.text).edit({}, frozenset({"lock"}))
        found.append(Write.of(target, unlocked.render()))
    return found
