"""Closes network connections inside QEMU, so that nothing waits for a peer that is gone.

The QMP commands ``yank`` and ``query-yank`` run out-of-band, so they work even while QEMU's main loop is
blocked by a write to the peer (see QEMU's QMP reference). They need an existing QMP connection, because a
blocked QEMU doesn't accept a new one.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection

from kvorum.core.guest_errors import QmpError
from kvorum.guests.qemu.qmp import Monitor

YANK_DEADLINE_S = 3.0


async def yank_connections(
    monitor: Monitor, nodes: Collection[str] = (), *, prefixes: tuple[str, ...] = (), migration: bool = False
) -> None:
    """Close the network connections of the given block nodes, and of those that begin with ``prefixes``.

    If ``migration`` is true, also closes the connection of the running migration. Errors are ignored, because
    the caller cancels the block job or migration afterwards anyway.
    """
    with contextlib.suppress(QmpError):
        for instance in await monitor.execute("query-yank", oob=True, deadline_s=YANK_DEADLINE_S):
            node = instance.get("node-name", "")
            selected = migration if instance["type"] == "migration" else node in nodes
            if selected or node.startswith(prefixes):
                with contextlib.suppress(QmpError):
                    arguments = {"instances": [instance]}
                    await monitor.execute("yank", arguments, oob=True, deadline_s=YANK_DEADLINE_S)
