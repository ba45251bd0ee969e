"""Ends the sessions of users: all their existing tickets become invalid, on every node.

The file ``sessions.json`` records when each user's sessions were ended, in Unix seconds. Tickets issued
before that time are refused. An entry is kept until all those tickets have expired. For example:

    {"joe@pve": 1764309600}
"""

from __future__ import annotations

import json
from collections.abc import Mapping

from kvorum.api.access.signing import CLOCK_TOLERANCE_S, Clock, wall_clock
from kvorum.api.access.tickets import TICKET_LIFETIME_S
from kvorum.core import lenient
from kvorum.store import (
    Edit,
    File,
    Store,
    edit_files,
)

FILE = "sessions.json"


def read(file: File | None) -> Mapping[str, int]:
    """Returns the Unix time at which each user's sessions were ended. An invalid file counts as empty."""
    return {} if file is None else lenient.from_json(file.data, dict[str, int]) or {}


async def end_sessions(store: Store, *users: str, who: str, clock: Clock = wall_clock) -> None:
    """Invalidate all tickets issued to ``users`` so far. Raises the same errors as ``Store.transact``."""

    def change(edit: Edit) -> None:
        file, now = edit.original(FILE), int(clock())
        oldest = now - TICKET_LIFETIME_S - 2 * CLOCK_TOLERANCE_S
        entries = {name: ended_at for name, ended_at in read(file).items() if ended_at > oldest}
        for user in users:
            # A node whose clock is slightly ahead may have recorded a later time. Lowering that time would
            # make ended tickets valid again.
            if not now < entries.get(user, 0) <= now + CLOCK_TOLERANCE_S:
                entries[user] = now
        edit.write(FILE, json.dumps(entries, indent=1, sort_keys=True) + "\n")

    await edit_files(store, change, who=who)
