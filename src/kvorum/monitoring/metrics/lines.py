"""Writes a reading in InfluxDB's line protocol and in Graphite's plain text. Does no I/O."""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable, Iterator
from urllib.parse import quote

from kvorum.core.guest_types import GuestType
from kvorum.core.plain_text import readable
from kvorum.monitoring.metrics.catalog import GUESTS, Group, Reading

_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_AMBIGUOUS_BACKSLASH = re.compile(r"\\(?=[\\ ,=]|\Z)")
_TAG_ESCAPES = str.maketrans({" ": r"\ ", ",": r"\,", "=": r"\="})
_CACHED_NAMES = 4096


def _containers(reading: Reading) -> set[str]:
    guests = (labels for group, rows in reading.tables if group is GUESTS for labels, _ in rows)
    return {vmid for _, vmid, *rest in guests if rest[-1] == GuestType.CONTAINER.api}


def _object(group: Group, labels: tuple[str, ...], containers: set[str]) -> str:
    """Dashboards tell containers from VMs by the object. A guest's second label is its id."""
    is_container = group.object == GUESTS.object and labels[1] in containers
    return GuestType.CONTAINER.api if is_container else group.object


def influx(reading: Reading, *, repeats_tags: bool = True) -> Iterator[bytes]:
    """Yields a line for each row. Every number is a float, because a field must keep its type for ever.

    Without ``repeats_tags``, a field that has the name of a tag is left out. InfluxDB 3 refuses such a field.
    """
    end, containers = f" {reading.time}000000000\n", _containers(reading)
    for group, rows in reading.tables:
        tags = [f",{label.tag}=" if label.tag else "" for label in group.labels]
        names = [figure.field for figure in group.figures]
        omitted = () if repeats_tags else {label.tag for label in group.labels if label.tag}
        for labels, values in rows if group.measurement else ():
            fields = ",".join(
                f"{name}={_quoted(value) if isinstance(value, str) else value}"
                for name, value in zip(names, values, strict=True)
                if value is not None and name not in omitted
            )
            if fields:
                start = f"{group.measurement},object={_object(group, labels, containers)}"
                texts = (tag + _tag(text) for tag, text in zip(tags, labels, strict=True) if tag and text)
                yield f"{start}{''.join(texts)} {fields}{end}".encode()


@functools.lru_cache(maxsize=_CACHED_NAMES)
def _tag(text: str) -> str:
    """Escapes a tag's value.

    The protocol has no escape for a line break, which becomes a blank. Servers disagree about a backslash at
    the end, or before a character that is escaped. Such a backslash becomes a slash.
    """
    return _AMBIGUOUS_BACKSLASH.sub("/", _CONTROL.sub(" ", readable(text))).translate(_TAG_ESCAPES)


@functools.lru_cache(maxsize=16)
def _quoted(text: str) -> str:
    escaped = _CONTROL.sub(" ", readable(text)).replace("\\", "\\\\").replace('"', '\\"')
    return f'"{escaped}"'


def graphite(reading: Reading, prefix: str) -> Iterator[bytes]:
    """Yields a line for each number."""
    end, containers = f" {reading.time}\n", _containers(reading)
    for group, rows in reading.tables:
        label_names = [label.name for label in group.labels]
        for labels, values in rows if group.path else ():
            path = group.path.format_map(dict(zip(label_names, map(_segment, labels), strict=True)))
            path = path.replace(group.object, _object(group, labels, containers), 1)
            for figure, value in zip(group.figures, values, strict=True):
                if value is not None and not isinstance(value, str):
                    yield f"{prefix}.{path}.{figure.field} {value}{end}".encode()


@functools.lru_cache(maxsize=_CACHED_NAMES)
def _segment(text: str) -> str:
    """Returns a name as one part of a path. It is escaped as in a URL, so two names never share a path."""
    return quote(readable(text), safe="").replace(".", "%2E").replace("~", "%7E") or "-"


def packed(lines: Iterable[bytes], limit: int) -> list[bytes]:
    """Joins whole lines to packets of at most ``limit`` bytes. A longer line gets a packet of its own."""
    packets, packet, size = list[bytes](), list[bytes](), 0
    for line in lines:
        if packet and size + len(line) > limit:
            packets.append(b"".join(packet))
            packet, size = [], 0
        packet.append(line)
        size += len(line)
    return [*packets, b"".join(packet)] if packet else packets
