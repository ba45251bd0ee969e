"""Runs a change that consists of several steps (a saga), so that the change is either completed or undone.

A plan lists the steps and marks a commit point among them. If a step fails or the daemon dies before the
commit point, all steps that have begun are undone in reverse order. After the commit point, the remaining
steps are retried until they succeed.

A journal on disk records the progress. Invariant: the journal always names each step that may have had an
effect. Steps and their undo actions are idempotent, because either may be interrupted and run again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec

from kvorum.core.connection_errors import describe
from kvorum.core.errors import KvorumError
from kvorum.core.intents import Intent


class SequenceFailed(KvorumError):
    """A step failed before the commit point. The message gives the step, the cause and the undo's result."""


class Unfinished(KvorumError):
    """A step after the commit point or a required undo failed. The journal stays, and the daemon retries."""


@dataclass(frozen=True, slots=True)
class Step[C]:
    """One step of a plan: an action and an optional undo action. The journal records the step's name."""

    name: str
    do: Callable[[C], Awaitable[None]]
    undo: Callable[[C], Awaitable[None]] | None = None
    undo_required: bool = False
    """Whether the earlier steps can be undone only after this one. Other failed undos are just reported."""


@dataclass(frozen=True, slots=True)
class Plan[C]:
    """A sequence of steps whose actions take an object of type ``C``.

    The commit point lies just before the step named in ``commit``. Once a plan has reached that point, it can
    no longer be undone.
    """

    kind: str
    actions: tuple[Step[C], ...]
    commit: str
    """The name of the first step after the commit point. A plan that reaches this step can't be undone."""

    @property
    def steps(self) -> tuple[str, ...]:
        """The names of the steps."""
        return tuple(step.name for step in self.actions)

    def step(self, name: str) -> Step[C]:
        """Returns the step with this name."""
        return next(step for step in self.actions if step.name == name)


@dataclass(frozen=True, slots=True)
class State:
    """The progress of a plan. ``begun`` lists every step that may have had an effect, in order."""

    begun: tuple[str, ...] = ()
    finished: tuple[str, ...] = ()
    undone: tuple[str, ...] = ()
    failure: str = ""

    @property
    def to_undo(self) -> list[str]:
        """The steps that are still to be undone after a failure, in the order in which they began."""
        return [step for step in self.begun if self.failure and step not in self.undone]


@dataclass(frozen=True, slots=True)
class Do:
    """The decision to carry out the step named ``step`` next."""

    step: str


@dataclass(frozen=True, slots=True)
class Undo:
    """The decision to undo the step named ``step`` next."""

    step: str


@dataclass(frozen=True, slots=True)
class Done:
    """The plan has ended: all steps are finished or, if ``failure`` is set, all begun steps are undone."""

    failure: str = ""


type Action = Do | Undo | Done


def decide[C](plan: Plan[C], state: State) -> Action:
    """Returns what a plan does next: carry out a step, undo a step, or end."""
    if state.failure:
        return Undo(state.to_undo[-1]) if state.to_undo else Done(state.failure)
    remaining = [step for step in plan.steps if step not in state.finished]
    return Do(remaining[0]) if remaining else Done()


def committed[C](plan: Plan[C], state: State) -> bool:
    """Returns whether the plan has passed its commit point, and so can no longer be undone."""
    earlier_steps = plan.steps[: plan.steps.index(plan.commit)]
    return not state.failure and all(step in state.finished for step in earlier_steps)


def interrupted[C](plan: Plan[C], state: State, reason: str) -> State:
    """Returns the state in which an interrupted plan resumes.

    A plan that has passed its commit point continues unchanged. Any other plan is marked as failed, so that
    its steps are undone.
    """
    return state if committed(plan, state) or state.failure else replace(state, failure=reason)


class Change(msgspec.Struct, frozen=True):
    """The journal's record of a running plan.

    Never remove or rename a field, because later versions of Kvorum must be able to read the record.
    """

    kind: str
    """The kind of the plan, such as ``create`` or ``join``."""
    state: State
    notes: dict[str, str]
    """The values that the steps record for later steps and for recovery. They may include secret keys."""


class Journal:
    """Records the change in progress, so that it can be finished or undone after a restart of the daemon."""

    def __init__(self, path: Path) -> None:
        self._intent = Intent(path, Change)

    def load(self) -> tuple[str, State, dict[str, str]] | None:
        """Returns (kind, state, notes) of an unfinished plan, or ``None`` if there is no such plan.

        The kind names the plan, such as ``join``. The state is the plan's progress. The notes are values that
        the plan's steps have recorded. Raises ``Unreadable`` if the journal can't be read.
        """
        change = self._intent.read()
        return (change.kind, change.state, change.notes) if change is not None else None

    def has_unfinished(self) -> bool:
        """Returns whether there is an unfinished plan."""
        return self._intent.path.exists()

    def save(self, kind: str, state: State, notes: Mapping[str, str]) -> None:
        """Write the state durably."""
        self._intent.write(Change(kind, state, dict(notes)))

    def clear(self) -> None:
        """Remove the record of the finished plan."""
        self._intent.remove()


async def carry_out[C](
    plan: Plan[C],
    context: C,
    journal: Journal,
    notes: dict[str, str],
    log: Callable[[str], None],
    state: State | None = None,
) -> None:
    """Carry out a plan, starting at ``state``. ``context`` is the object that the steps work on.

    If a step fails before the commit point, the steps that have begun are undone, and ``SequenceFailed`` is
    raised. A cancellation before the commit point also undoes them. If a step fails after the commit point,
    or a required undo fails, ``Unfinished`` is raised, and the journal is kept so that the plan can resume.
    """
    state = state or State()
    cancelled: asyncio.CancelledError | None = None
    undo_error = ""
    while True:
        action = decide(plan, state)
        match action:
            case Do(name):
                if name not in state.begun:
                    state = replace(state, begun=(*state.begun, name))
                journal.save(plan.kind, state, notes)
                log(name)
                try:
                    await plan.step(name).do(context)
                except asyncio.CancelledError as error:
                    if committed(plan, state):
                        raise
                    cancelled, state = error, replace(state, failure=f"{name}: stopped by the user")
                except Exception as error:
                    if committed(plan, state):
                        raise Unfinished(
                            f"{name}: {describe(error)}; this step can't be undone, so the node "
                            "repeats it until it succeeds"
                        ) from error
                    state = replace(state, failure=f"{name}: {describe(error)}")
                else:
                    state = replace(state, finished=(*state.finished, name))
                journal.save(plan.kind, state, notes)
            case Undo(name):
                problem = await _undo(plan.step(name), context, log)
                if problem and plan.step(name).undo_required:
                    raise cancelled or Unfinished(f"{state.failure}; {problem}; the node keeps trying")
                undo_error = problem or undo_error
                state = replace(state, undone=(*state.undone, name))
                journal.save(plan.kind, state, notes)
            case Done(failure):
                journal.clear()
                if cancelled is not None:
                    raise cancelled
                if failure:
                    raise SequenceFailed(f"{failure}; {undo_error or 'all changes were reverted'}")
                return


async def _undo[C](step: Step[C], context: C, log: Callable[[str], None]) -> str:
    """Undo one step. Returns "" on success, else a message. Errors are logged instead of raised."""
    if step.undo is None:
        return ""
    log(f"undo: {step.name}")
    try:
        await asyncio.shield(step.undo(context))
    except Exception as error:
        log(f"undo: {step.name}: {describe(error)}")
        return f"not all changes were reverted: {describe(error)}"
    return ""
