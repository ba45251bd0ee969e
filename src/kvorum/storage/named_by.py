"""Warns of the guests whose configurations or snapshots have volumes of a storage."""

from __future__ import annotations

import re

from kvorum.access import objects
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.interface import Context


def warnings(ctx: Context, storage: str, effect: str) -> list[str]:
    """Returns a warning that ends with ``effect``, if there are such guests."""
    volume = re.compile(rf"^\w+:(?:.*[ ,=])?{re.escape(storage)}:\S", re.MULTILINE)
    files = ((vmid, ctx.store.read(path)) for vmid, path in ctx.store.guests().items())
    vmids = sorted(int(vmid) for vmid, file in files if file is not None and volume.search(file.text))
    return [f"storage '{storage}' is named by {objects.named_guests(ctx, vmids)}; {effect}"] if vmids else []


def removal_warnings(ctx: Context, storage: str) -> list[str]:
    """Returns the warning for the storage's removal."""
    texts = warnings(ctx, storage, "they would use a later storage with this name")
    return [CodedWarning(text, ErrorCode.STORAGE_HAS_GUESTS.cause(storage=storage)) for text in texts]
