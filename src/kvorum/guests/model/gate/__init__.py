"""The gate that every operation on a guest passes, whoever asks for it.

    operation = Operation(Kind.RESIZE, vmid, Origin.USER)
    gate.check(operation)             # in the API method, so that a refusal needs no task
    async with gate.hold(operation):  # in the task
        ...

``kinds`` declares the operations and their rules. ``gate`` enforces the rules.

**How to add an operation on a guest**

1. Add a ``Kind`` with its ``Rules`` to ``kinds.py``. By default, both types of guests have the operation, and
   only users ask for it. It needs quorum and the guest's disks, on the node with their primary. Every lock
   and every backup keeps it out.
2. Call ``gate.check`` in the API method, and do the task's work inside ``gate.hold``. Don't check quorum, the
   lock or HA yourself. To start the guest afterwards, call ``power.start``.
3. If an error is not specific to this node, say so: ``raise GuestError(...).meaning(Failure.NEVER)``.
4. Add a way to run the operation to ``tests/system/tables/test_operations.py``. If it touches a VM's disks,
   add a story to ``test_busy_guest.py`` beside it. Both tests fail until you do.
5. If the operation gives settings or volumes to a guest, add its check to
   ``guests/operations/rights/requests.py``, and call ``check_rights`` in the API method.
   ``tests/unit/guests/operations/test_rights_table.py`` fails until you have decided.

A feature that must refuse or take over operations implements ``Participant``. Its ``set_up`` adds that to
``base.get(Participants)``, with its ``Turn``.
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
