"""Collects the effects of one event in the store's protocol.

An effect is a request to send a message, write a record to disk, start a timer or report a new status.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from kvorum.store.protocol import messages, stall
from kvorum.store.protocol.entries import Applied, Entries
from kvorum.store.protocol.events import (
    Effect,
    Multicast,
    Persist,
    Record,
    SendDatagram,
    StartTimer,
    Status,
    StatusChanged,
)
from kvorum.store.protocol.messages import Origin, View
from kvorum.store.protocol.wire import Wire

DATAGRAM_BYTES = 32 * 1024
"""The largest frame that is sent as a datagram. UDP allows at most 64 KiB."""


class Outbox:
    """Collects the effects that ``Replica.step`` returns for one event, in order.

    An effect is a request for an action, such as sending a message. The outbox also gives a number to each
    timer, and to each record that is to be written to disk.
    """

    def __init__(self, stalls: stall.StallDetector, wire: Wire) -> None:
        """Create an empty outbox. The outbox reports each disk write to ``stalls``."""
        self.effects: list[Effect] = []
        self.status = Status(False, True, "the store is starting", frozenset())
        self.serial = 0
        """The serial number of the last record."""
        self.timer = 0
        """The number of the most recently started timer. Earlier timers are ignored when they expire."""
        self._stalls = stalls
        self._wire = wire

    def send(self, message: messages.Message) -> None:
        """Send a message by multicast."""
        self.effects.append(Multicast(self._wire.frames(message)))

    def send_datagram(self, to: tuple[int, ...], message: messages.Message) -> bool:
        """Send a message to these members in a datagram, which may be lost.

        A message that is too large for a datagram is multicast instead. Returns whether a datagram was used.
        """
        parts = self._wire.frames(message)
        sent = len(parts) == 1 and len(parts[0]) <= DATAGRAM_BYTES
        self.effects.append(SendDatagram(to, parts[0]) if sent else Multicast(parts))
        return sent

    def persist(
        self,
        entries: Entries,
        applied: Applied,
        *,
        time: float,
        view: View | None = None,
        origins: Mapping[str, Origin] | None = None,
        origin: tuple[str, Origin] | None = None,
        who: str = "",
        node: str = "",
        set_aside: bool = False,
    ) -> None:
        """Write one ``Record`` to disk.

        The record takes its version from ``entries``, and the changed paths from ``applied``. The other
        parameters become its fields of the same names.
        """
        self.serial += 1
        limit = stall.SLOW_SECONDS if origins is None else stall.TRANSFER_SECONDS
        self._stalls.mark_submitted(self.serial, limit)
        record = Record(
            serial=self.serial,
            version=entries.version,
            last_view=entries.last_view,
            view=view,
            changes=applied.changes,
            before=applied.before,
            origins=None if origins is None else dict(origins),
            origin=origin,
            who=who,
            node=node,
            time=time,
            set_aside=set_aside or msgspec.UNSET,
        )
        self.effects.append(Persist(record))

    def set_status(self, status: Status) -> None:
        """Set the status, and report it if it changed."""
        if status != self.status:
            self.status = status
            self.effects.append(StatusChanged(status))

    def start_timer(self, seconds: float) -> None:
        """Start a timer that causes the event ``TimerExpired``. Cancels the previous timer."""
        self.timer += 1
        self.effects.append(StartTimer(self.timer, seconds))

    def stop_timer(self) -> None:
        """Cancel the timer."""
        self.timer += 1
