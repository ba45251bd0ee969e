"""Writes a reading as requests of the OpenTelemetry Protocol (OTLP), in JSON or protobuf. Does no I/O.

The names and numbers of the fields come from opentelemetry/proto/metrics/v1/metrics.proto. The few messages
are written here, because the generated classes would load a large library into every pvedaemon.
"""

from __future__ import annotations

import contextlib
import functools
import struct
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

import kvorum
from kvorum.core.plain_text import readable
from kvorum.monitoring.metrics.catalog import Figure, Reading

_CUMULATIVE = 2
_LENGTHS_BYTES = 16
"""Room for the lengths of nested messages, which grow with their content."""
_DOUBLE = struct.Struct("<d")

Attributes = Iterable[tuple[str, str]]


class Encoding(ABC):
    """One of the two encodings of OTLP."""

    content_type: str

    @abstractmethod
    def start_of_point(self, attributes: Attributes, time_ns: int) -> bytes:
        """Returns the part of a ``NumberDataPoint`` that all figures of a row share."""

    @abstractmethod
    def point(self, start: bytes, value: float) -> bytes:
        """Returns a ``NumberDataPoint``."""

    @abstractmethod
    def metric(self, figure: Figure, points: Sequence[bytes]) -> bytes:
        """Returns a ``Metric``."""

    @abstractmethod
    def request(self, resource: Attributes, metrics: Sequence[bytes]) -> bytes:
        """Returns an ``ExportMetricsServiceRequest``."""

    @abstractmethod
    def rejected(self, answer: bytes) -> tuple[int, str]:
        """Returns how many points a successful answer rejects, and why. Accepts any bytes."""


class _Json(Encoding):
    content_type = "application/json"

    def start_of_point(self, attributes: Attributes, time_ns: int) -> bytes:
        return b'{"attributes":%b,"timeUnixNano":"%d","asDouble":' % (self._pairs(attributes), time_ns)

    def point(self, start: bytes, value: float) -> bytes:
        return b"%b%r}" % (start, value)

    def metric(self, figure: Figure, points: Sequence[bytes]) -> bytes:
        data: dict[str, object] = {"dataPoints": msgspec.Raw(b"[%b]" % b",".join(points))}
        if figure.is_counter:
            data |= {"aggregationTemporality": _CUMULATIVE, "isMonotonic": True}
        kind = "sum" if figure.is_counter else "gauge"
        head = {"name": figure.otel, "description": figure.help, "unit": figure.unit}
        return msgspec.json.encode({**head, kind: data})

    def request(self, resource: Attributes, metrics: Sequence[bytes]) -> bytes:
        scope = {"scope": {"name": "kvorum"}, "metrics": [msgspec.Raw(metric) for metric in metrics]}
        attributes = {"attributes": msgspec.Raw(self._pairs(resource))}
        return msgspec.json.encode({"resourceMetrics": [{"resource": attributes, "scopeMetrics": [scope]}]})

    def rejected(self, answer: bytes) -> tuple[int, str]:
        try:
            partial = msgspec.json.decode(answer)["partialSuccess"]
            return int(partial["rejectedDataPoints"]), str(partial.get("errorMessage", ""))
        except (msgspec.MsgspecError, LookupError, TypeError, ValueError, RecursionError):
            return 0, ""

    @staticmethod
    def _pairs(attributes: Attributes) -> bytes:
        return msgspec.json.encode([{"key": key, "value": {"stringValue": text}} for key, text in attributes])


class _Protobuf(Encoding):
    content_type = "application/x-protobuf"

    def start_of_point(self, attributes: Attributes, time_ns: int) -> bytes:
        # 0x19 begins time_unix_nano (3), and 0x21 as_double (4). Both have 8 bytes.
        fields = self._pairs(7, attributes) + b"\x19" + struct.pack("<Q", time_ns) + b"\x21"
        return _field(1, fields + bytes(8))[:-8]

    def point(self, start: bytes, value: float) -> bytes:
        return start + _DOUBLE.pack(value)

    def metric(self, figure: Figure, points: Sequence[bytes]) -> bytes:
        texts = (figure.otel, figure.help, figure.unit)
        head = b"".join(_field(number, text.encode()) for number, text in enumerate(texts, 1))
        data = b"".join(points)
        # 0x10 begins aggregation_temporality (2), and 0x18 is_monotonic (3).
        body = _field(7, data + bytes((0x10, _CUMULATIVE, 0x18, 1))) if figure.is_counter else _field(5, data)
        return _field(2, head + body)

    def request(self, resource: Attributes, metrics: Sequence[bytes]) -> bytes:
        scope = _field(1, _field(1, b"kvorum")) + b"".join(metrics)
        return _field(1, _field(1, self._pairs(1, resource)) + _field(2, scope))

    def rejected(self, answer: bytes) -> tuple[int, str]:
        with contextlib.suppress(IndexError):
            if isinstance(partial := _fields(answer).get(1), bytes):
                fields = _fields(partial)
                count, why = fields.get(1), fields.get(2)
                if isinstance(count, int):
                    return count, why.decode(errors="replace") if isinstance(why, bytes) else ""
        return 0, ""

    @staticmethod
    def _pairs(number: int, attributes: Attributes) -> bytes:
        return b"".join([_key_value(number, key, text) for key, text in attributes])


JSON, PROTOBUF = _Json(), _Protobuf()


def _field(number: int, content: bytes) -> bytes:
    """Returns a length-delimited field with a number below 16."""
    head, length = [number << 3 | 2], len(content)
    while length > 0x7F:
        head.append(length & 0x7F | 0x80)
        length >>= 7
    return bytes((*head, length)) + content


@functools.lru_cache(maxsize=4096)
def _key_value(number: int, key: str, text: str) -> bytes:
    return _field(number, _field(1, key.encode()) + _field(2, _field(1, text.encode())))


def _fields(message: bytes) -> dict[int, int | bytes]:
    """Returns a message's leading integers and strings. Raises ``IndexError`` if it is cut."""
    fields, at = dict[int, int | bytes](), 0
    while at < len(message) and message[at] & 7 in (0, 2):
        key, at = _varint(message, at)
        value, at = _varint(message, at)
        fields[key >> 3] = message[at : at + value] if key & 7 else value
        at += value if key & 7 else 0
    return fields


def _varint(data: bytes, at: int) -> tuple[int, int]:
    value = 0
    for n, byte in enumerate(data[at : at + 10]):
        value |= (byte & 0x7F) << 7 * n
        if byte < 0x80:
            return value, at + n + 1
    raise IndexError("the number has no end")


def requests(reading: Reading, encoding: Encoding, attributes: Mapping[str, str], limit: int) -> list[bytes]:
    """Returns the bodies for a reading. Each has at most ``limit`` bytes, or else only one point.

    ``attributes`` are added to those of the resource, and replace them.
    """
    resource = {
        "service.name": "proxmox-ve",  # dashboards select their data by this name
        "service.version": kvorum.__version__,
        "service.instance.id": reading.node,
        "proxmox.node": reading.node,
        **({"proxmox.cluster": reading.cluster} if reading.cluster else {}),
        **attributes,
    }.items()
    room = limit - len(encoding.request(resource, ())) - _LENGTHS_BYTES
    bodies, metrics, left = list[bytes](), list[bytes](), room
    for figure, points in _points(reading, encoding):
        overhead = len(encoding.metric(figure, ())) + _LENGTHS_BYTES
        first, left = 0, left - overhead
        for n, point in enumerate(points):
            if left <= len(point) and (metrics or n > first):
                metrics += [encoding.metric(figure, points[first:n])] if n > first else []
                bodies.append(encoding.request(resource, metrics))
                metrics, first, left = [], n, room - overhead
            left -= len(point) + 1
        metrics.append(encoding.metric(figure, points[first:]))
    return [*bodies, encoding.request(resource, metrics)]


def _points(reading: Reading, encoding: Encoding) -> Iterator[tuple[Figure, list[bytes]]]:
    """Yields each figure that has points."""
    origin = (("proxmox_node", reading.node), ("proxmox_cluster", readable(reading.cluster)))
    for group, rows in reading.tables:
        columns = [(column, figure) for column, figure in enumerate(group.figures) if figure.otel]
        names, starts = [label.name for label in group.labels], []
        for labels, _ in rows if columns else ():
            pairs = (*zip(names, map(readable, labels), strict=True), *origin)
            starts.append(encoding.start_of_point([pair for pair in pairs if pair[1]], reading.time * 10**9))
        for column, figure in columns:
            points = [
                encoding.point(start, value)
                for start, (_, values) in zip(starts, rows, strict=True)
                if (value := values[column]) is not None and not isinstance(value, str)
            ]
            if points:
                yield figure, points
