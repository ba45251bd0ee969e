"""Runs the real pvedaemon, but pauses it at the point of a cluster change that a test has chosen.

``held.hold_daemons`` installs this script in a lab node as the daemon's entry point. /run/walk/point names
the point and is lost at a power cut. The FIFO ``held`` next to it tells the test that the point is reached;
the FIFO ``go`` resumes the daemon.

Each step has two points: ``before STEP`` (the journal lists it as begun) and ``after STEP`` (it has taken
effect, but the journal does not show that yet).
"""

from __future__ import annotations

import runpy
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from kvorum.cluster.config_sync import CorosyncConfiguration
from kvorum.cluster.host import Host
from kvorum.cluster.links.pending_change import FILE
from kvorum.cluster.saga import Journal, State
from kvorum.store import Write
from kvorum.store.ipc.client import StoreClient

PLACE = Path("/run/walk")


def reach(point: str) -> None:
    """Blocks the caller, the event loop or a thread, if the test chose this point."""
    asked = PLACE / "point"
    try:
        if asked.read_text() != point:
            return
    except FileNotFoundError:
        return
    asked.unlink()
    (PLACE / "held").write_text(point)
    (PLACE / "go").read_text()


def around(owner: type, name: str, before: str, after: str) -> None:
    """Patches a method to reach one point before it runs and one after."""
    done: Callable[..., Any] = getattr(owner, name)

    def held(self: Any, *args: Any, **named: Any) -> Any:
        reach(before)
        answer = done(self, *args, **named)
        reach(after)
        return answer

    setattr(owner, name, held)


_save = Journal.save
_reload = CorosyncConfiguration._reload
_transact = StoreClient.transact


def save(self: Journal, kind: str, state: State, notes: Mapping[str, str]) -> None:
    """Wraps ``Journal.save`` with the points of the current step."""
    doing = state.begun[len(state.finished) :] if not state.failure else ()
    if not doing and not state.failure and state.finished:
        reach(f"after {state.finished[-1]}")
    _save(self, kind, state, notes)
    if doing:
        reach(f"before {doing[-1]}")


async def transact(self: StoreClient, operations: Any, *args: Any, **named: Any) -> int:
    """Wraps ``StoreClient.transact`` with the points of a write to corosync.conf."""
    written = {one.path for one in operations if isinstance(one, Write)}
    if "corosync.conf" not in written:
        return await _transact(self, operations, *args, **named)
    anew = FILE not in written and self.read(FILE) is not None
    what = "it is listed anew" if anew else "the store has it"
    reach(f"before {what}")
    answer = await _transact(self, operations, *args, **named)
    reach(f"after {what}")
    return answer


async def reload(self: CorosyncConfiguration) -> None:
    """Wraps ``_reload`` with the points of a new version. It need not reload if another node just did."""
    new = self._trial is not None
    if new:
        reach("before corosync reloads")
    await _reload(self)
    if new:
        reach("after corosync reloads")


if __name__ == "__main__":
    Journal.save = save  # type: ignore[method-assign]
    StoreClient.transact = transact  # type: ignore[method-assign]
    around(Host, "write_configuration", "before it is on disk", "after it is on disk")
    CorosyncConfiguration._reload = reload  # type: ignore[method-assign]
    runpy.run_module("kvorum.server.pvedaemon", run_name="__main__", alter_sys=True)
