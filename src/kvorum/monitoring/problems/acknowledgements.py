"""Defines the acknowledgements of problems ("I know"), which the whole cluster shares. Does no I/O.

An acknowledgement belongs to one cause, and records how bad each of its entries was. It ends when the problem
ends or gets worse: it spreads to another object or node, its severity rises, or something fills up further.
The consequences of a cause don't count, because they are to be expected.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Set

import msgspec
from msgspec.structs import replace

from kvorum.core import lenient
from kvorum.core.problems import ObjectType, Severity
from kvorum.monitoring.problems.causes import Cause

FILE = "acknowledged-problems.json"
WORSE_PERCENT = 3
"""By how many percentage points something must fill up or wear out to count as worse."""
_SEVERITIES = [severity.value for severity in Severity]


class Known(msgspec.Struct, frozen=True, omit_defaults=True):
    """How bad an entry was on one node. Other versions read this, so only add fields with defaults."""

    severity: str
    node: str = ""
    """The node on which the entry showed."""
    about: str = ""
    """The node that the entry is about, if that is its object."""
    vmid: int = 0
    percent: int = 0

    @property
    def place(self) -> tuple[int, str, str]:
        """What tells the entries of one cause apart. A guest takes its problem along when it moves."""
        return self.vmid, self.about, "" if self.vmid or self.about else self.node

    def covers(self, now: Known) -> bool:
        """Returns whether ``now`` is no worse."""
        was_as_grave = self.severity in _SEVERITIES[: _SEVERITIES.index(now.severity) + 1]
        return was_as_grave and now.percent < self.percent + WORSE_PERCENT


class Acknowledgement(msgspec.Struct, frozen=True):
    """Says who knows about a cause."""

    user: str
    time: int
    """Unix seconds."""
    entries: tuple[Known, ...]

    def covers(self, cause: Cause) -> bool:
        """Returns whether the cause is no worse than it was."""
        by_place: dict[object, list[Known]] = {}
        for known in self.entries:
            by_place.setdefault(known.place, []).append(known)
        return all(any(known.covers(now) for known in by_place.get(now.place, ())) for now in _entries(cause))


Acknowledgements = Mapping[str, Acknowledgement]
"""Maps the id of a cause to its acknowledgement."""


def parse(text: str) -> dict[str, Acknowledgement]:
    """Returns the file's content. A damaged file acknowledges nothing, so that no problem stays hidden."""
    return lenient.from_json(text, dict[str, Acknowledgement]) or {}


def render(acknowledgements: Acknowledgements) -> str:
    """Returns the file's text."""
    return msgspec.json.encode(acknowledgements).decode() + "\n"


def acknowledged(cause: Cause, user: str, now: float) -> Acknowledgement:
    """Returns the acknowledgement of a cause as it is now."""
    return Acknowledgement(user, int(now), tuple(dict.fromkeys(_entries(cause))))


def remaining(
    acknowledgements: Acknowledgements, causes: Iterable[Cause], silent: Set[str]
) -> dict[str, Acknowledgement]:
    """Returns the acknowledgements that still hold, without the entries that have ended.

    ``silent`` are the nodes that report nothing at present. Their problems may well have lasted.
    """
    by_id, kept = {cause.id: cause for cause in causes}, {}
    for id, acknowledgement in acknowledgements.items():
        cause = by_id.get(id, Cause(id))
        present = {now.place for now in _entries(cause)}
        entries = tuple(
            known
            for known in acknowledgement.entries
            if known.place in present or (known.node in silent and not _is_about_silence(id))
        )
        if entries and acknowledgement.covers(cause):
            kept[id] = replace(acknowledgement, entries=entries)
    return kept


def without(text: str, *, vmids: Collection[int] = (), nodes: Collection[str] = ()) -> str:
    """Returns the file's text without the entries of some guests and nodes."""
    before, after = parse(text), {}
    for id, each in before.items():
        others = [k for k in each.entries if k.vmid not in vmids and {k.node, k.about}.isdisjoint(nodes)]
        if others:
            after[id] = replace(each, entries=tuple(others))
    return text if after == before else render(after)


def _is_about_silence(id: str) -> bool:
    """Returns whether the other nodes find a problem themselves, so that its node need not report it."""
    return id.partition(":")[0] in ("node-offline", "node-away", "node-silent")


def _entries(cause: Cause) -> Iterator[Known]:
    for problem, nodes in cause.entries:
        type, id, percent = problem.object.type, problem.object.id, problem.values.get("percent")
        for node in nodes or ("",):
            yield Known(
                problem.severity.value,
                node,
                about=id if type is ObjectType.NODE else "",
                vmid=int(id) if type is ObjectType.GUEST and id.isdecimal() else 0,
                percent=percent if isinstance(percent, int) else 0,
            )
