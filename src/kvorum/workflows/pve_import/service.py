"""Sets up the hold on the guests that an import from Proxmox VE has not released yet."""

from __future__ import annotations

from kvorum.api.wiring import Base
from kvorum.guests.model.gate import Participants, Turn
from kvorum.storage.claims import Claimants, Holder
from kvorum.workflows.pve_import.hold import CHECK, Hold


def set_up(base: Base) -> None:
    """Give the hold its say in operations and removals."""
    hold = base.add(Hold, Hold(base.store))
    base.get(Participants).add(Turn.NODE, hold)
    base.get(Claimants).add(Holder.FORMER, hold)
    base.checks.add(CHECK, hold.problems)
