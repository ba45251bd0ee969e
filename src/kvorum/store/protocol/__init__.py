"""Implements the store's replication protocol as a pure state machine.

Each node runs one ``Replica``. ``Replica.step`` takes one event and returns the effects to carry out. It does
no I/O, reads no clock and uses no random numbers, so it is tested by simulation. A replica holds these parts:

- ``ViewChange`` agrees with the other members on a view, and on whether they may write. A view is a numbered
  set of members.
- ``Replication`` carries out the changes of one view. Its ``Sequencer`` numbers and sends the messages, and
  ``Entries`` applies the changes to the store's file tree.
- ``Requests`` tracks this node's requests until they are answered.
- ``Claims`` asks for leases.
- ``Withdrawal`` ends a slow node's membership temporarily, so that the other members need not wait.

All parts share one ``MemberState``, whose ``Outbox`` collects the effects.

The protocol uses four counters:

- The ``request_number`` counts the requests of one daemon process.
- The sequence number (``seqno``) counts the messages that the sequencer has ordered in one view. One message
  can carry several requests.
- The ``version`` counts the entries in the store's history. The history gets one entry for each applied
  request, and an empty entry at the start of each view.
- The serial number (``serial``) counts the atomic updates (``Record``) that one daemon process writes to
  disk.
"""
