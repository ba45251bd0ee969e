"""Finds the guests that have the MAC addresses which an import is about to keep."""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.api.declaration import Context
from kvorum.core import clock
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.config import Nic


async def same_macs(ctx: Context, vmid: int, cards: Mapping[str, Nic]) -> list[str]:
    """Returns a sentence for each card whose address another guest has, if the caller may see that guest."""
    macs = {key: card.mac for key, card in cards.items() if card.mac}
    sentences: list[str] = []
    for other, path in sorted(ctx.store.guests().items()) if macs else ():
        await clock.pass_turn()  # there may be thousands of guests
        file, label = ctx.store.read(path), GuestType.of_path(path).label(other)
        if other != str(vmid) and file and ctx.allowed(f"/vms/{other}", "VM.Audit"):
            sentences += [
                f"{key}: {label} has the same MAC address {mac}; run only one, or use --unique"
                for key, mac in macs.items()
                if mac.lower() in file.text.lower()
            ]
    return sentences
