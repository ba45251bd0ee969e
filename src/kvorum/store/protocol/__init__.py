"""The store's replication protocol as a pure state machine.

``Replica.step`` takes one event and returns the effects to carry out. It does no I/O, reads no clock and uses
no random numbers, so it is tested by simulation. A replica holds these parts:

- ``ViewChange`` agrees with the other members on a view, and on whether it may write.
- ``Replication`` carries out the changes of one view. ``Sequencer`` gives them one order, and ``Entries``
  applies them to the tree.
- ``Requests`` tracks this node's requests until they are answered.
- ``Claims`` asks for leases.
- ``Withdrawal`` takes this node out of the group while it would slow down the others.

All of them use ``MemberState``, whose ``Outbox`` collects the effects.
"""

from kvorum.store.protocol.entries import Stored
from kvorum.store.protocol.events import (
    Answer,
    BallotChanged,
    Cancel,
    Changed,
    Claim,
    Clock,
    DatagramReceived,
    Deliver,
    DiskRefused,
    DiskSynced,
    Effect,
    Event,
    LeaseTaken,
    Leave,
    Left,
    MembersChanged,
    Moved,
    Multicast,
    Note,
    Outcome,
    Persist,
    Published,
    PublishLocal,
    Record,
    Rejoin,
    Request,
    RequestOverdue,
    SendDatagram,
    SetPeers,
    StartTimer,
    Status,
    StatusChanged,
    TimerExpired,
    Withdraw,
)
from kvorum.store.protocol.messages import Ballot, Lease, Origin, View
from kvorum.store.protocol.replica import Replica
from kvorum.store.protocol.stall import PAUSE_SECONDS
from kvorum.store.protocol.wire import Wire

__all__ = [
    "PAUSE_SECONDS",
    "Answer",
    "Ballot",
    "BallotChanged",
    "Cancel",
    "Changed",
    "Claim",
    "Clock",
    "DatagramReceived",
    "Deliver",
    "DiskRefused",
    "DiskSynced",
    "Effect",
    "Event",
    "Lease",
    "LeaseTaken",
    "Leave",
    "Left",
    "MembersChanged",
    "Moved",
    "Multicast",
    "Note",
    "Origin",
    "Outcome",
    "Persist",
    "PublishLocal",
    "Published",
    "Record",
    "Rejoin",
    "Replica",
    "Request",
    "RequestOverdue",
    "SendDatagram",
    "SetPeers",
    "StartTimer",
    "Status",
    "StatusChanged",
    "Stored",
    "TimerExpired",
    "View",
    "Wire",
    "Withdraw",
]
