"""Defines the report in which a node publishes its problems. Does no I/O.

A report is MessagePack, compressed with zlib. Newer versions may add fields, severities and object types, so
the decoder accepts what it does not know.
"""

from __future__ import annotations

import functools
import zlib
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from kvorum.core.error_codes import Cause
from kvorum.core.plain_text import readable
from kvorum.core.problems import Object, ObjectType, Problem, ProblemType, Severity, Trait, View
from kvorum.store.api import VALUE_BYTES

KEY = "problems"
"""The key under which each node publishes its report in the store."""
MAX_PROBLEMS = 500
"""The most entries that one node publishes."""
MAX_TEXT = 1000
"""The most characters in a message, a remedy or a value."""
_MAX_DECODED_BYTES = 2 << 20
_SEVERITIES = {severity: rank for rank, severity in enumerate(Severity)}
_TYPES = {kind: rank for rank, kind in enumerate(ObjectType)}

REPORT_TOO_LONG = ProblemType(
    "report-too-long",
    Severity.WARNING,
    values="node count",
    message="Node {node} has more problems than it can report; it leaves out {count}.",
    remedy="Mend the listed problems of this node. The others then appear.",
    view=View(guest="summary", node="summary"),
    traits=Trait.HINDERS_FAILOVER,
    manual="troubleshooting.md",
    note="A node reports at most 500 entries.",
)


class _Entry(msgspec.Struct, frozen=True, omit_defaults=True):
    """A problem as it is published. Nodes of other versions read this, so only add fields with defaults."""

    code: str
    severity: str
    type: str
    id: str
    message: str
    remedy: str
    values: dict[str, str | int]
    reason: Cause | None = None


class _Report(msgspec.Struct, frozen=True):
    problems: list[_Entry]


def urgency(problem: Problem) -> tuple[int, int, int, str, str, str]:
    """Returns the sort key of the list: by severity, then cluster, nodes, storages and guests."""
    kind, id = problem.object.type, problem.object.id
    length = len(id) if kind is ObjectType.GUEST else 0  # sorts VM 999 before VM 1000
    return _SEVERITIES[problem.severity], _TYPES[kind], length, id, problem.code, problem.message


def encode(node: str, problems: Iterable[Problem]) -> bytes:
    """Returns a node's report. If the problems don't fit, one entry counts the least urgent ones."""
    ordered = sorted(dict.fromkeys(problems), key=urgency)
    count = min(len(ordered), MAX_PROBLEMS)
    while True:
        kept = [*ordered[:count], *_left_out(node, ordered[count:])]
        packed = msgspec.msgpack.encode(_Report([_entry(problem) for problem in kept]))
        if len(packed) <= _MAX_DECODED_BYTES and len(data := zlib.compress(packed)) <= VALUE_BYTES:
            return data
        count //= 2


@functools.lru_cache(maxsize=64)  # a report rarely changes, and every request reads those of all nodes
def decode(node: str, data: bytes) -> tuple[Problem, ...] | None:
    """Returns the problems in a node's report, or ``None`` if the report can't be read."""
    try:
        packed = zlib.decompressobj().decompress(data, _MAX_DECODED_BYTES)
        return tuple(_problem(node, entry) for entry in msgspec.msgpack.decode(packed, type=_Report).problems)
    except (zlib.error, msgspec.MsgspecError, ValueError):
        return None


def _left_out(node: str, rest: Sequence[Problem]) -> list[Problem]:
    if not rest:
        return []
    return [REPORT_TOO_LONG.at(Object.node(node), rest[0].severity, node=node, count=len(rest))]


def _entry(problem: Problem) -> _Entry:
    return _Entry(
        problem.code,
        problem.severity.value,
        problem.object.type.value,
        _text(problem.object.id),
        _text(problem.message),
        _text(problem.remedy),
        _values(problem.values),
        Cause(code=reason["code"], values=_values(reason["values"])) if (reason := problem.reason) else None,
    )


def _values(values: Mapping[str, object]) -> dict[str, str | int]:
    return {name: _value(value) for name, value in values.items()}


def _value(value: object) -> str | int:
    """Returns a whole number of at most 64 bits as it is, and any other value as text."""
    return int(value) if isinstance(value, int) and abs(value) < 2**63 else _text(value)


def _text(value: object) -> str:
    """Returns a value as one line of valid UTF-8, cut to ``MAX_TEXT`` characters."""
    text = " ".join(readable(str(value)).splitlines())
    return text if len(text) <= MAX_TEXT else text[: MAX_TEXT - 1] + "…"


def _problem(node: str, entry: _Entry) -> Problem:
    """Converts a published entry. An unknown type of object is shown as a problem of the reporting node."""
    severity = Severity(entry.severity) if entry.severity in _SEVERITIES else Severity.WARNING
    object = Object(ObjectType(entry.type), entry.id) if entry.type in _TYPES else Object.node(node)
    return Problem(entry.code, severity, object, entry.message, entry.remedy, entry.values, entry.reason)
