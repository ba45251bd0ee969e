"""Adopts the firewall's files of the old cluster and of the old node. Guests bring their own."""

from __future__ import annotations

from kvorum.firewall import stored
from kvorum.firewall.model import CLUSTER_FILE, HOST_FILE
from kvorum.moving.plan import Move, Part


def adopt(move: Move) -> None:
    """Copy the files that are missing here. No rule of theirs takes effect without a confirmation."""
    edit, plan = move.edit, move.plan
    is_on = stored.enables(edit.text(CLUSTER_FILE)) and stored.has_consent(edit.text(stored.CONSENT_FILE))
    old_host, new_host = (HOST_FILE.format(node=node) for node in (move.old, move.node))
    for old, new in ((CLUSTER_FILE, CLUSTER_FILE), (old_host, new_host)):
        move.handled.add(old)
        if not move.text(old).strip():
            continue
        if move.text(old) == edit.text(new):
            plan.add(Part.PRESENT, "firewall rules", new)
        elif not is_on and move.copy(old, new):
            plan.add(Part.ADOPTED, "firewall rules", new)
            if new == CLUSTER_FILE and stored.enables(edit.text(new)):
                edit.write(stored.CONSENT_FILE, stored.AWAITED)
                plan.add(
                    Part.NOTE, f"the firewall stays off until you check its rules and run '{stored.CONFIRM}'"
                )
        else:
            plan.add(Part.LEFT_OUT, "firewall rules, because this cluster has its own", old)
