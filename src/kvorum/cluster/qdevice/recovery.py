"""Finishes or undoes an interrupted setup or removal of the QDevice."""

from __future__ import annotations

from kvorum.cluster.qdevice.certificate import Request, Signed
from kvorum.cluster.qdevice.changer import Changer, Log
from kvorum.cluster.qdevice.removal import REMOVE, RemovalSteps
from kvorum.cluster.qdevice.setup import SETUP, SetupSteps
from kvorum.cluster.qdevice.store_changes import (
    wait_quorate,
)
from kvorum.cluster.saga import Plan, State, carry_out, interrupted
from kvorum.core.errors import KvorumError


async def recover(changer: Changer, log: Log) -> None:
    """Finish or undo an incomplete change of the QDevice, if there is one.

    A change can remain incomplete when a step fails or pvedaemon exits.
    """
    async with changer.change_lock:
        unfinished = changer.journal.load()
        if unfinished is None:
            return
        kind, state, notes = unfinished
        await wait_quorate(changer.store)
        if kind == SETUP.kind:
            await _resume(SETUP, SetupSteps(changer, notes, _NoHost(), log), state)
        else:
            await _resume(REMOVE, RemovalSteps(changer, notes, log), state)


async def _resume[S: (SetupSteps, RemovalSteps)](plan: Plan[S], steps: S, state: State) -> None:
    state = interrupted(
        plan, state, f"the {plan.kind} of the QDevice was interrupted, because pvedaemon ended"
    )
    action = "undoing it" if state.failure else "continuing it"
    steps.log(f"found an unfinished {plan.kind} of the QDevice; {action}")
    await carry_out(plan, steps, steps.changer.journal, steps.notes, steps.log, state)


class _NoHost:
    """Stands in for QNetd's host during recovery, when the SSH connection is gone. Every call fails."""

    async def prepare(self) -> None:
        raise KvorumError("the setup was interrupted before QNetd was ready")

    async def sign(self, request: Request) -> Signed:
        raise KvorumError("the setup was interrupted before QNetd signed the certificate")
