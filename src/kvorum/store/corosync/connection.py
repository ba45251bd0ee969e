"""Shares a daemon's connection to Corosync among its threads::

    with connected(Cmap) as cmap:  # in a thread, because it blocks while Corosync is frozen
        version = cmap.text("totem.config_version")

Corosync needs a handle for each of its services. Inside of ``kept``, each is opened at its first use, and
again after Corosync's restart. Elsewhere, as in a command, a handle ends with its block. A handle takes
megabytes of shared memory, so rare calls such as a reload open their own.

Corosync's library has no time limit. So the first call to a Corosync that hangs waits until it recovers, and
only the later calls give up.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator
from typing import cast

from kvorum.core.errors import DeadlineExceeded
from kvorum.store.corosync.errors import CorosyncGone
from kvorum.store.corosync.handle import Handle

SILENCE_S = 20.0
"""How long a call waits for an earlier one. While its members change, Corosync holds calls for seconds."""
_lock = threading.RLock()
_handles: dict[object, Handle] = {}
_keepers: list[None] = []
"""One entry for each daemon in this process."""


@contextlib.contextmanager
def connected[H: Handle](open_handle: Callable[[], H]) -> Iterator[H]:
    """Yields the handle of ``open_handle``, after running its callbacks. Raises ``CorosyncError``.

    Raises ``DeadlineExceeded`` if Corosync hangs, because callers take a ``CorosyncError`` for a stopped one.
    """
    if not _keepers:
        with open_handle() as own:
            yield own
        return
    if not _lock.acquire(timeout=SILENCE_S):
        raise DeadlineExceeded(
            "corosync on this node does not answer; check that each node reaches every other node"
        )
    try:
        if (handle := _handles.get(open_handle)) is not None:
            with contextlib.suppress(CorosyncGone):
                handle.dispatch()  # closes the handle if its Corosync has ended
        if handle is None or handle.closed:
            handle = _handles[open_handle] = open_handle()
        yield cast(H, handle)
    finally:
        _lock.release()


@contextlib.contextmanager
def kept() -> Iterator[None]:
    """Keep the handles open while the context is open."""
    _keepers.append(None)
    try:
        yield
    finally:
        _keepers.pop()
        if not _keepers and _lock.acquire(blocking=False):  # a thread may wait for a frozen Corosync
            while _handles:
                _handles.popitem()[1].close()
            _lock.release()
