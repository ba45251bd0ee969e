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

from kvorum.cluster.config_sync import CorosyncConfiguration
from kvorum.cluster.host import Host
from kvorum.cluster.links.pending_change import FILE
from kvorum.cluster.saga import Journal, State
from kvorum.store import Write
from kvorum.store.ipc.client import StoreClient

PLACE = Path("/run/walk")


def reach(point: str) -> None:
    """Pause here if the test chose this point. This blocks the calling thread, even the event loop's."""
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
    """Patch a method so that the daemon can pause before and after it runs."""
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
    """Call ``Journal.save``, with pause points before and after each step of a change."""
    doing = state.begun[len(state.finished) :] if not state.failure else ()
    if not doing and not state.failure and state.finished:
        reach(f"after {state.finished[-1]}")
    _save(self, kind, state, notes)
    if doing:
        reach(f"before {doing[-1]}")


async def transact(self: StoreClient, operations: Any, *args: Any, **named: Any) -> int:
    """Call ``StoreClient.transact``, with pause points before and after a write to corosync.conf."""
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
    around(Host, "write_configuration", "before it is on disk", "after it is on disk")
    CorosyncConfiguration._reload = reload  # type: ignore[method-assign]
    runpy.run_module("kvorum.server.pvedaemon", run_name="__main__", alter_sys=True)
