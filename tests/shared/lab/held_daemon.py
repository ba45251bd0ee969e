"""Runs the real pvedaemon, but pauses it at a chosen point of a cluster change.

``held.hold_daemons`` installs this script in a lab node as the daemon's entry point. The test writes the
point's name to /run/walk/point, which is lost at a power cut. The FIFO ``held`` in the same folder tells the
test that the daemon has paused. The FIFO ``go`` resumes the daemon.

Each step of a change has two points. At ``before STEP``, the change's journal lists the step as begun. At
``after STEP``, the step has taken effect, but the journal does not show that yet.
"""

from __future__ import annotations

import runpy
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from kvorum.cluster.config.sync import CorosyncConfiguration
from kvorum.cluster.host import Host
from kvorum.cluster.links.pending_change import FILE
from kvorum.cluster.saga import Journal, State
from kvorum.store import Write
from kvorum.store.ipc.client import StoreClient

CONTROL_DIR = Path("/run/walk")


def reach(point: str) -> None:
    """Pause here if the test chose this point. This blocks the calling thread, even the event loop's."""
    point_file = CONTROL_DIR / "point"
    try:
        if point_file.read_text() != point:
            return
    except FileNotFoundError:
        return
    point_file.unlink()
    (CONTROL_DIR / "held").write_text(point)
    (CONTROL_DIR / "go").read_text()


def add_pause_points(owner: type, name: str, before: str, after: str) -> None:
    """Patch a method so that the daemon can pause before and after it runs."""
    original: Callable[..., Any] = getattr(owner, name)

    def wrapper(self: Any, *args: Any, **kwargs: Any) -> Any:
        reach(before)
        result = original(self, *args, **kwargs)
        reach(after)
        return result

    setattr(owner, name, wrapper)


_save = Journal.save
_reload = CorosyncConfiguration._reload
_transact = StoreClient.transact


def save(self: Journal, kind: str, state: State, notes: Mapping[str, str]) -> None:
    """Call ``Journal.save``, with pause points before and after each step of a change."""
    unfinished = state.begun[len(state.finished) :] if not state.failure else ()
    if not unfinished and not state.failure and state.finished:
        reach(f"after {state.finished[-1]}")
    _save(self, kind, state, notes)
    if unfinished:
        reach(f"before {unfinished[-1]}")


async def transact(self: StoreClient, operations: Any, *args: Any, **kwargs: Any) -> int:
    """Call ``StoreClient.transact``, with pause points before and after a write to corosync.conf."""
    written = {operation.path for operation in operations if isinstance(operation, Write)}
    if "corosync.conf" not in written:
        return await _transact(self, operations, *args, **kwargs)
    relisting = FILE not in written and self.read(FILE) is not None
    event = "it is listed anew" if relisting else "the store has it"
    reach(f"before {event}")
    result = await _transact(self, operations, *args, **kwargs)
    reach(f"after {event}")
    return result


async def reload(self: CorosyncConfiguration) -> None:
    """Call ``_reload``, with pause points before and after it if corosync.conf has a new version.

    ``_reload`` may have nothing to do, because another node may just have triggered the reload.
    """
    new = self._local.trial is not None
    if new:
        reach("before corosync reloads")
    await _reload(self)
    if new:
        reach("after corosync reloads")


if __name__ == "__main__":
    Journal.save = save  # type: ignore[method-assign]
    StoreClient.transact = transact  # type: ignore[method-assign]
    add_pause_points(Host, "write_configuration", "before it is on disk", "after it is on disk")
    CorosyncConfiguration._reload = reload  # type: ignore[method-assign]
    runpy.run_module("kvorum.server.pvedaemon", run_name="__main__", alter_sys=True)
