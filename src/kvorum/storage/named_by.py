"""Warns of the guests whose configurations or snapshots have volumes of a storage."""

from __future__ import annotations

import re

from kvorum.api.access import objects
from kvorum.api.declaration import Context

COPIES = ("replica", "last-state")


def warnings(ctx: Context, storage: str, effect: str) -> list[str]:
    """Returns a warning that ends with ``effect``, if there are such guests."""
    volume = re.compile(rf"^\w+:(?:.*[ ,=])?{re.escape(storage)}:\S", re.MULTILINE)
    files = ((vmid, ctx.store.read(path)) for vmid, path in ctx.store.guests().items())
    vmids = sorted(int(vmid) for vmid, file in files if file is not None and volume.search(file.text))
    return [f"storage '{storage}' is named by {objects.named_guests(ctx, vmids)}; {effect}"] if vmids else []
