"""Records since when each guest's protection has had its gaps. Does no I/O.

The record is in the store, so neither a migration nor a restart begins a gap's day anew.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from kvorum.core import lenient
from kvorum.monitoring.verdict.codes import Level

FILE = "protection-gaps.json"
LASTING_S = 24 * 3600

Record = Mapping[int, Mapping[str, int]]
"""Maps a guest's id and a part of its verdict, such as ``backup``, to the gap's beginning in Unix seconds."""


def parse(text: str) -> Record:
    """Returns the file's content. If it is damaged, each gap's day begins anew."""
    return lenient.from_json(text, dict[int, dict[str, int]]) or {}


def render(record: Record) -> str:
    """Returns the file's text."""
    return msgspec.json.encode(record).decode() + "\n"


def noted(record: Record, levels: Mapping[int, Mapping[str, Level]], now: float) -> Record:
    """Returns the record after a look at some guests. ``levels`` has the level of each part of a verdict."""
    after = dict(record)
    for vmid, parts in levels.items():
        known = record.get(vmid, {})
        # A fault or a silent storage may hide a gap, so they end none.
        after[vmid] = {
            part: min(known.get(part, int(now)), int(now))
            for part, level in parts.items()
            if level is Level.GAP or (part in known and level in (Level.UNKNOWN, Level.BROKEN))
        }
    return {vmid: parts for vmid, parts in after.items() if parts}


def lasting(record: Record, vmid: int, now: float) -> set[str]:
    """Returns the parts in which a guest has had a gap for a day."""
    return {part for part, since in record.get(vmid, {}).items() if now - since >= LASTING_S}
