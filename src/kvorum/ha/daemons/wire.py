"""Encodes heartbeats. Fields may only be appended, so that all versions of Kvorum understand each other."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from kvorum.ha.fencing.heartbeat import Beat, Going, Incarnation, Report


class WireBeat(msgspec.Struct, frozen=True, array_like=True):
    """A ``Beat`` in plain types."""

    node: str
    incarnation: tuple[int, int] = msgspec.field(name="life")
    """The sender's ``Incarnation``, as (boot number, start number)."""
    number: int
    echoes: Mapping[str, tuple[int, int, int]]
    """For each peer, the latest heartbeat that the sender confirms.

    Three numbers identify such a heartbeat. The first two are the peer's boot number and start number (see
    ``Incarnation``). The third is the heartbeat's ``number``.
    """
    reports: Mapping[str, tuple[float, float, int, float]]
    ballot: int = 0
    idle: bool = False
    fenced: float = 0.0
    reset_in_s: Mapping[str, float] = msgspec.field(default_factory=dict, name="certain")
    """For each peer, the seconds after which the peer's watchdog is certain to have reset the peer.

    This assumes that the peer gets no more echoes (confirmations of its heartbeats). See
    ``Report.reset_in_s``.
    """
    going: int = 0
    spares: Mapping[str, tuple[int, int]] = msgspec.field(default_factory=dict)
    misses_datagrams: bool = False


def packed(beat: Beat) -> WireBeat:
    """Convert a ``Beat`` to a ``WireBeat``, which can be serialized."""
    return WireBeat(
        beat.node,
        (beat.incarnation.boot, beat.incarnation.start),
        beat.number,
        {
            node: (incarnation.boot, incarnation.start, number)
            for node, (incarnation, number) in beat.echoes.items()
        },
        {
            node: (
                round(report.silent_s, 3),
                round(report.echo_age_s, 3),
                report.record,
                round(report.idle, 3),
            )
            for node, report in beat.reports.items()
        },
        beat.ballot,
        beat.idle,
        beat.fenced,
        {node: round(report.reset_in_s, 3) for node, report in beat.reports.items()},
        int(beat.going),
        {node: (incarnation.boot, incarnation.start) for node, incarnation in beat.spares.items()},
        beat.misses_datagrams,
    )


def unpacked(beat: WireBeat) -> Beat:
    """Convert a ``WireBeat`` back to a ``Beat``."""
    return Beat(
        beat.node,
        Incarnation(*beat.incarnation),
        beat.number,
        {node: (Incarnation(boot, start), number) for node, (boot, start, number) in beat.echoes.items()},
        {node: Report(*report, beat.reset_in_s[node]) for node, report in beat.reports.items()},
        beat.ballot,
        beat.idle,
        beat.fenced,
        Going(beat.going) if beat.going in list(Going) else Going.NODE,
        {node: Incarnation(*incarnation) for node, incarnation in beat.spares.items()},
        beat.misses_datagrams,
    )


def encode(beat: Beat) -> bytes:
    """Returns a heartbeat as it is sent to other nodes."""
    return msgspec.msgpack.encode(packed(beat))


def decode(data: bytes) -> Beat | None:
    """Decode a heartbeat. Returns ``None`` if the data is invalid."""
    try:
        return unpacked(msgspec.msgpack.decode(data, type=WireBeat))
    except (msgspec.MsgspecError, TypeError, KeyError):
        return None
