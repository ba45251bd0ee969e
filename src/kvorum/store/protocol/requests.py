"""Tracks this node's requests until they are answered. Each request is answered exactly once.

A request is queued, sent to the sequencer, and applied. The sequencer is the node that puts all messages in
order. The answer comes once every member of the group has the request on disk. Requests keep their order.

Each membership change begins a new *view*. This node then resends the requests that the cluster has not
processed yet (see ``Origin``).

There are two counters:

- ``request_number`` counts the requests of one daemon process.
- ``seqno``, the sequence number, counts all members' messages in one view. The sequencer assigns this number.
"""

from __future__ import annotations

import errno
from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from kvorum.store.protocol.events import Answer, Outcome, Request
from kvorum.store.protocol.messages import Change, Origin, Propose

_MAX_ORIGINS = 64
_MAX_FAILED = 1024
BATCH_CHANGES = 64
BATCH_BYTES = 192 * 1024
MAX_IN_FLIGHT = 2
"""The maximum number of messages that this node may have in flight. A message is in flight until every member
has it on disk. Further requests wait, and are sent together in the next message.
"""

LOST_TEXT = "the change was sent but not confirmed in time; check whether it took effect before you try again"

REFUSED_TEXT = (
    "the change was refused, because it conflicts with another change; check the current state and try again"
)


@dataclass(slots=True)
class _Pending:
    request: Request
    request_number: int
    sent: bool = False
    seqno: int | None = None
    """The sequence number of the message that carried the request, or ``None`` until the request is applied
    or refused. The request is answered when all members have acknowledged this number.
    """
    version: int = 0
    """The store's version after this request."""
    refusal: str = ""
    """The reason why the request was refused, or "" if it wasn't.

    A request is refused if it conflicts with an earlier change. The caller learns of the refusal only after
    all members have that earlier change on disk.
    """
    errno: int = errno.EEXIST
    """The errno that the file system returns if the request was refused."""


@dataclass(slots=True)
class InFlightMessage:
    """A message in flight: it carries this node's requests, and not every member has it on disk yet."""

    message: Propose
    multicast: bool = False
    """Whether the message was sent by multicast. A multicast can be lost only if the membership changes."""
    seqno: int | None = None
    """The message's sequence number, or ``None`` until the sequencer has assigned one."""


class Requests:
    """The requests of this daemon process that are not answered yet."""

    def __init__(self, origin: str) -> None:
        self.origin = origin
        self._request_number = 0
        self._pending: dict[int, _Pending] = {}
        self._unsent: deque[int] = deque()
        self._in_flight: deque[InFlightMessage] = deque()
        self._after = 0
        """The number of the last request sent since the membership last changed, or 0 if none was sent."""

    def __len__(self) -> int:
        return len(self._pending)

    def add(self, request: Request) -> None:
        """Queue a request."""
        self._request_number += 1
        self._pending[self._request_number] = _Pending(request, self._request_number)
        self._unsent.append(self._request_number)

    def take(self, view: int) -> Iterator[InFlightMessage]:
        """Yields the next messages to send. Each holds a batch of requests, which now count as sent."""
        while self._unsent and len(self._in_flight) < MAX_IN_FLIGHT:
            changes: list[Change] = []
            size = 0
            while self._unsent and len(changes) < BATCH_CHANGES and size < BATCH_BYTES:
                pending = self._pending.get(self._unsent.popleft())
                if pending is not None:
                    changes.append(self._message(pending, view))
                    size += pending.request.size
            if changes:
                flight = InFlightMessage(Propose(tuple(changes), self._after))
                self._after = changes[-1].request_number
                self._in_flight.append(flight)
                yield flight

    def _message(self, pending: _Pending, view: int) -> Change:
        pending.sent = True
        request = pending.request
        return Change(
            view=view,
            origin=self.origin,
            request_number=pending.request_number,
            floor=next(iter(self._pending)),
            operations=request.operations,
            expect=request.expect,
            who=request.who,
            time=request.now,
        )

    def mark_applied(self, request_number: int, version: int, seqno: int) -> None:
        """Record that a request was applied.

        ``version`` is the store's new version. ``seqno`` is the sequence number of the request's message.
        """
        if request_number in self._pending:
            self._pending[request_number].version, self._pending[request_number].seqno = version, seqno

    def mark_refused(self, request_number: int, text: str, error_number: int, seqno: int) -> None:
        """Record that the request ``request_number`` was refused because of a conflict.

        ``text`` is the error message, and ``error_number`` is the errno that the file system returns.
        ``seqno`` is the sequence number of the message that carried the request.
        """
        if (pending := self._pending.get(request_number)) is not None:
            pending.seqno, pending.refusal, pending.errno = seqno, text, error_number

    def mark_sequenced(self, request_number: int, seqno: int) -> None:
        """Record that a message from this node was applied with the sequence number ``seqno``.

        ``request_number`` is the number of the last request in that message.
        """
        for flight in self._in_flight:
            if flight.message.changes[-1].request_number == request_number:
                flight.seqno = seqno

    def answer_up_to(self, seqno: int) -> list[Answer]:
        """Finish the requests that every member has on disk; returns their answers.

        ``seqno`` is the highest sequence number that all members have acknowledged.
        """
        while self._in_flight and self._in_flight[0].seqno is not None and self._in_flight[0].seqno <= seqno:
            self._in_flight.popleft()
        answers: list[Answer] = []
        while self._pending:
            pending = next(iter(self._pending.values()))
            if pending.seqno is None or pending.seqno > seqno:
                break
            del self._pending[pending.request_number]
            request_id = pending.request.id
            if pending.refusal:
                answers.append(
                    Answer(request_id, Outcome.CONFLICT, text=pending.refusal, errno=pending.errno)
                )
            else:
                answers.append(Answer(request_id, Outcome.DONE, version=pending.version))
        return answers

    @property
    def highest_awaited(self) -> int | None:
        """The highest sequence number for which this node awaits acknowledgements, or ``None``."""
        seqnos = [flight.seqno for flight in self._in_flight if flight.seqno is not None]
        seqnos += [pending.seqno for pending in self._pending.values() if pending.seqno is not None]
        return max(seqnos, default=None)

    @property
    def unsequenced(self) -> list[InFlightMessage]:
        """The messages that have not come back from the sequencer with a sequence number yet."""
        return [flight for flight in self._in_flight if flight.seqno is None]

    def cancel(self, request_id: int) -> list[Answer]:
        """Fail a request whose deadline has passed.

        Returns a list with the request's answer, or an empty list if the request was already answered.
        """
        return [
            self._give_up(
                pending,
                "the store had no quorum or was too busy to send the change in time; nothing was changed",
            )
            for pending in list(self._pending.values())
            if pending.request.id == request_id
        ]

    def give_up(self, reason: str) -> list[Answer]:
        """Fail all pending requests, because quorum did not return in time. Returns their answers."""
        return [self._give_up(pending, reason) for pending in list(self._pending.values())]

    def resume(self, origin: Origin | None, version: int) -> None:
        """Continue the pending requests after a membership change.

        ``origin`` says which of this node's requests the cluster has already processed. The others are sent
        again. ``version`` is the store's version at the start of the new view.
        """
        self._unsent.clear()
        self._in_flight.clear()
        self._after = 0
        # Sequence number 0 is the empty history entry that begins each view. The processed requests get this
        # number, so they are answered once all members have that entry on disk.
        for pending in self._pending.values():
            if origin is None or pending.request_number > origin.request_number:
                pending.seqno, pending.refusal = None, ""
                self._unsent.append(pending.request_number)
            elif pending.request_number in origin.failed:
                pending.seqno, pending.refusal = 0, pending.refusal or REFUSED_TEXT
            else:
                pending.seqno, pending.version, pending.refusal = 0, version, ""

    def _give_up(self, pending: _Pending, reason: str) -> Answer:
        del self._pending[pending.request_number]
        if pending.sent:
            return Answer(pending.request.id, Outcome.UNKNOWN, text=LOST_TEXT)
        return Answer(pending.request.id, Outcome.NO_QUORUM, text=reason)


def note_applied(origins: Mapping[str, Origin], change: Change, version: int) -> dict[str, Origin]:
    """Returns a copy of ``origins`` in which ``change`` is recorded as applied at ``version``.

    ``origins`` has one entry for each daemon process that has sent changes. If the copy has more than
    ``_MAX_ORIGINS`` entries, the entry with the lowest version is dropped.
    """
    old = origins.get(change.origin)
    failed = (
        tuple(request_number for request_number in old.failed if request_number >= change.floor)
        if old
        else ()
    )
    result = {**origins, change.origin: Origin(change.request_number, version, failed)}
    if len(result) > _MAX_ORIGINS:
        del result[min(result, key=lambda name: (result[name].version, name))]
    return result


def note_refused(origins: Mapping[str, Origin], change: Change) -> dict[str, Origin]:
    """Returns a copy of ``origins`` in which ``change`` is recorded as refused."""
    old = origins.get(change.origin, Origin(0, 0))
    failed = (
        *(request_number for request_number in old.failed if request_number >= change.floor),
        change.request_number,
    )[-_MAX_FAILED:]
    return {**origins, change.origin: Origin(change.request_number, old.version, failed)}
