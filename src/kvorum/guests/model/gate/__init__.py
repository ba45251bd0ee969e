"""The gate that every operation on a guest passes, whoever asks for it.

    operation = Operation(Kind.RESIZE, vmid, Origin.USER)
    gate.check(operation)             # in the API method, so that a refusal needs no task
    async with gate.hold(operation):  # in the task
        ...

``kinds`` declares the operations and their rules. ``gate`` enforces the rules.
"""

from kvorum.guests.model.gate.gate import Gate, Participant, Participants, Turn, locked
from kvorum.guests.model.gate.kinds import BACKUP_LOCK, Kind, Operation, Origin

__all__ = [
    "BACKUP_LOCK",
    "Gate",
    "Kind",
    "Operation",
    "Origin",
    "Participant",
    "Participants",
    "Turn",
    "locked",
]
