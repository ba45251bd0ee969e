"""Decides the order of a migration's steps, and what to undo if one fails. Does no I/O.

The decisive step is the commit, a store transaction that moves the guest's configuration to the target. It
succeeds only if the configuration is unchanged since the source locked it (compare-and-set). The function
``step`` preserves these invariants after every failure:

1. The target resumes the guest only after the store has acknowledged the commit.
2. The source resumes the guest only if the commit has certainly not happened and never will.
3. If the source doesn't know whether the commit succeeded, it does nothing else until it knows, however long
   that takes. To find out, it sends a second transaction that requires the same version of the configuration.
   Only one of the two transactions can succeed.
4. After the commit, nothing is undone, because the guest belongs to the target.
"""

from __future__ import annotations

import enum
from collections.abc import Sequence
from dataclasses import dataclass, replace


class Do(enum.Enum):
    """The steps of a migration. Each value is the step's description in the task log."""

    CHECK = "checking the guest"
    LOCK = "locking the configuration"
    SERVE = "preparing the replica on this node"
    PREPARE = "preparing the target"
    SNAPSHOTS = "copying the snapshots"
    MIRROR = "copying the disks while the guest runs"
    COPY = "copying the disks"
    SEND = "sending the memory"
    FINISH_DISKS = "sending the last changes of the disks"
    FINISH_MEMORY = "sending the last of the memory"
    COMMIT = "moving the configuration to the target"
    SETTLE = "checking whether the configuration was moved"
    TURN = "turning the disks on this node into the replica"
    RESUME_TARGET = "resuming the guest on the target"
    START = "starting the container on the target"
    STOP_SOURCE = "ending the guest's process on this node"
    FREE_DISKS = "removing the disks on this node"
    # steps that undo others
    CANCEL_MEMORY = "cancelling the transfer of the memory"
    CANCEL_DISKS = "cancelling the copies of the disks"
    ABORT_TARGET = "cleaning up on the target"
    RESUME_SOURCE = "resuming the guest on this node"
    UNSERVE = "removing the prepared replica"
    UNLOCK = "unlocking the configuration"


class Outcome(enum.Enum):
    """How a step ended."""

    DONE = "done"
    FAILED = "failed"
    """The step has failed. If it had any effect, the matching undo step reverts that effect."""
    UNKNOWN = "unknown"
    """The step may or may not have taken effect. Only ``COMMIT`` and ``SETTLE`` can have this outcome."""


_UNDO: dict[Do, tuple[Do, ...]] = {
    Do.LOCK: (Do.UNLOCK,),
    Do.SERVE: (Do.UNSERVE,),
    Do.PREPARE: (Do.ABORT_TARGET,),
    Do.MIRROR: (Do.CANCEL_DISKS,),
    Do.SEND: (Do.CANCEL_MEMORY, Do.RESUME_SOURCE),
}
_UNDO_ORDER = (Do.CANCEL_MEMORY, Do.CANCEL_DISKS, Do.ABORT_TARGET, Do.RESUME_SOURCE, Do.UNSERVE, Do.UNLOCK)


@dataclass(frozen=True, slots=True)
class State:
    """The progress of a migration. The first step in ``remaining`` is the current one."""

    remaining: tuple[Do, ...]
    attempted: tuple[Do, ...] = ()
    committed: bool = False
    undoing: bool = False
    reason: str = ""
    """Why the migration is being undone."""

    @property
    def current(self) -> Do | None:
        """The current step; ``None`` at the end."""
        return self.remaining[0] if self.remaining else None


def begin(
    *, online: bool, local_disks: bool, snapshots: bool = False, in_sync: bool = False, starts: bool = False
) -> State:
    """Returns the initial state, with the steps of one migration.

    ``in_sync`` is for a ``copies.Turn``, and ``starts`` for a container that was shut down for the migration.
    """
    steps: list[Do] = [Do.CHECK, Do.LOCK]
    if online:
        steps.append(Do.PREPARE)
        # With local disks, QEMU pauses the memory transfer near its end, until the disks are fully copied.
        steps += [Do.MIRROR, Do.SEND, Do.FINISH_DISKS, Do.FINISH_MEMORY] if local_disks else [Do.SEND]
        steps += [Do.COMMIT, Do.RESUME_TARGET]
        # The source's QEMU must exit before its local disks are removed. If there are no local disks,
        # ``departure`` ends QEMU in the background.
        steps += [Do.STOP_SOURCE] if local_disks else []
    else:
        steps += [Do.PREPARE, Do.COPY, Do.COMMIT, Do.RESUME_TARGET] if local_disks else [Do.COMMIT]
    steps += [Do.START] if starts else []
    steps += [Do.FREE_DISKS] if local_disks else []
    if snapshots:
        steps.insert(steps.index(Do.PREPARE) + 1, Do.SNAPSHOTS)
    if in_sync:
        steps.insert(steps.index(Do.PREPARE), Do.SERVE)
        steps.insert(steps.index(Do.RESUME_TARGET), Do.TURN)
    return State(tuple(steps))


def step(state: State, outcome: Outcome, reason: str = "") -> State:
    """Returns the state after the current step has ended."""
    current = state.current
    assert current is not None, "a migration that has ended has no step"
    assert outcome is not Outcome.UNKNOWN or current in (Do.COMMIT, Do.SETTLE), current
    attempted = (*state.attempted, current)
    remaining = state.remaining[1:]
    if state.undoing or state.committed:
        return replace(state, remaining=remaining, attempted=attempted)
    if current is Do.COMMIT and outcome is Outcome.UNKNOWN:
        return replace(state, remaining=(Do.SETTLE, *remaining), attempted=attempted, reason=reason)
    if current is Do.SETTLE and outcome is Outcome.UNKNOWN:
        return state
    if outcome is Outcome.DONE:
        return replace(
            state, remaining=remaining, attempted=attempted, committed=current in (Do.COMMIT, Do.SETTLE)
        )
    return State(_undo_steps(attempted), attempted, False, True, reason or state.reason)


def _undo_steps(attempted: Sequence[Do]) -> tuple[Do, ...]:
    """Returns the steps that undo the steps in ``attempted``.

    Their order preserves the invariants that are listed in the module's docstring.
    """
    needed = {undo for action in attempted for undo in _UNDO.get(action, ())}
    return tuple(action for action in _UNDO_ORDER if action in needed)
