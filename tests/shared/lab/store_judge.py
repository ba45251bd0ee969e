"""Checks that the store kept its guarantees during a fault test. Does no I/O.

The writers (``store_writer.py``) report the store's answer to each write. ``judge`` compares these answers
with the nodes' final contents, and returns one message for each broken guarantee.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

import store_linearizable as checker

NO_EFFECT = ("refused", "conflict")
_MAX_STATES = 100_000
"""The maximum number of states that the linearizability checker explores for one file."""


@dataclass(frozen=True, slots=True)
class Operation:
    """A writer's request and its outcome. Times are seconds on the host's monotonic clock."""

    id: str
    kind: str
    """The kind of write.

    ``own`` creates a file that no other writer uses, and ``rename`` renames such a file. ``register``
    overwrites a file unconditionally. ``swap`` and ``append`` change a shared file by compare-and-swap.
    """
    path: str
    sha: str
    start: float
    value: str | None = None
    expected: str | None = None
    source: str = ""
    end: float | None = None
    outcome: str = "unknown"
    """``done``, ``refused``, ``conflict`` or ``unknown``.

    It stays ``unknown`` if the writer reports no end.
    """
    version: int = 0
    """The store version in the answer, or 0. The write took effect at this version or an earlier one."""
    text: str = ""


@dataclass(frozen=True, slots=True)
class Contents:
    """The contents of one node's store: the test folder ``chaos`` in /etc/pve, and the whole database."""

    mounted: Mapping[str, str]
    """The SHA-256 of each file as read through /etc/pve, by path."""
    stored: Mapping[str, tuple[str, int]]
    """The SHA-256 and version of each file in the database, by path."""
    texts: Mapping[str, str] = field(default_factory=dict)
    """The content of the shared files."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """The violations found, and counts of what was checked."""

    findings: tuple[str, ...]
    counts: Mapping[str, int]


def operations(lines: Iterable[str]) -> tuple[list[Operation], list[str]]:
    """Parses the writers' output. Returns the operations, and a message for each duplicate answer."""
    by_id: dict[str, Operation] = {}
    findings = []
    for line in lines:
        report = json.loads(line)
        if "start" in report:
            by_id[report["id"]] = Operation(**report)
        elif by_id[report["id"]].end is not None:
            findings.append(f"{report['id']} was answered twice: {line}")
        else:
            by_id[report["id"]] = replace(by_id[report["id"]], **report)
    return list(by_id.values()), findings


def disagreements(nodes: Mapping[str, Contents]) -> list[str]:
    """Returns a message for each file that differs between the nodes.

    Also reports files that differ between a node's /etc/pve and its database.
    """
    findings = []
    (first, reference), *others = nodes.items()
    for name, node in others:
        for path in _differing(reference.stored, node.stored):
            findings.append(
                f"'{path}' is {reference.stored.get(path)} on {first}, {node.stored.get(path)} on {name}"
            )
    for name, node in nodes.items():
        stored = {path: sha for path, (sha, _) in node.stored.items() if path.startswith("chaos/")}
        for path in _differing(stored, node.mounted):
            mounted = node.mounted.get(path)
            findings.append(f"'{path}' is {stored.get(path)} in {name}'s database, {mounted} in its /etc/pve")
    return findings


def judge(operations_sent: Sequence[Operation], contents: Contents) -> Verdict:
    """Checks every answer against ``contents``, on which all nodes agree."""
    by_kind = defaultdict(list)
    for op in operations_sent:
        by_kind[op.kind].append(op)
    findings = _judge_files(by_kind["own"], by_kind["rename"], contents)
    findings += _judge_lines(by_kind["append"], contents)
    register_findings, counts = _judge_registers(by_kind["register"] + by_kind["swap"], contents)
    counts.update(f"{op.kind} {op.outcome}" for op in operations_sent)
    return Verdict((*findings, *register_findings), counts)


def _judge_files(
    creations: Sequence[Operation], renames: Sequence[Operation], contents: Contents
) -> list[str]:
    findings = []
    rename_of = {op.source: op for op in renames}
    written = {op.path for op in (*creations, *renames)}
    for path in contents.stored:
        if path.startswith("chaos/own/") and path not in written:
            findings.append(f"'{path}' is there and nobody wrote it")
    for op in creations:
        rename = rename_of.get(op.path)
        paths = [op.path, *([rename.path] if rename else [])]
        stored = {path: contents.stored[path] for path in paths if path in contents.stored}
        for path, (sha, _) in stored.items():
            if sha != op.sha:
                findings.append(f"'{path}' is not what {op.id} wrote: {op}")
        if op.outcome in NO_EFFECT and stored:
            findings.append(f"'{op.path}' was answered '{op.text}' ({op.outcome}) and is there: {op}")
        if op.outcome == "done":
            findings += _judge_acknowledged(op, rename, stored)
    return findings


def _judge_acknowledged(
    op: Operation, rename: Operation | None, stored: Mapping[str, tuple[str, int]]
) -> list[str]:
    if len(stored) != 1:
        what = "is lost" if not stored else "is there under both its names"
        return [f"'{op.path}' was acknowledged and {what}: {op}, {rename}"]
    [(path, (_, version))] = stored.items()
    if op.version and version > op.version:
        return [f"'{path}' was acknowledged at version {op.version} and written again at {version}: {op}"]
    if rename is not None and rename.outcome != "unknown":
        expected = rename.path if rename.outcome == "done" else op.path
        if path != expected:
            return [
                f"the rename of '{op.path}' was answered '{rename.outcome}' and it is at '{path}': {rename}"
            ]
    return []


def _judge_lines(appends: Sequence[Operation], contents: Contents) -> list[str]:
    """Returns the violations in files to which the writers appended lines.

    Each acknowledged line must appear exactly once, in real-time order. A refused line must not appear.
    """
    findings = []
    by_path = defaultdict(dict)
    for op in appends:
        by_path[op.path][op.value] = op
    for path, by_value in by_path.items():
        lines = contents.texts.get(path, "").split()
        for value, op in by_value.items():
            count = lines.count(value or "")
            if count > 1 or (count == 0 and op.outcome == "done") or (count and op.outcome in NO_EFFECT):
                findings.append(f"'{path}' has the line of {op.id} {count} times: {op}")
        if foreign := [line for line in lines if line not in by_value]:
            findings.append(f"'{path}' has lines that nobody wrote: {foreign[:5]}")
            continue
        for number, later in enumerate(lines):
            for earlier in lines[:number]:
                end = by_value[later].end
                if end is not None and by_value[later].outcome == "done" and end < by_value[earlier].start:
                    findings.append(
                        f"'{path}' has {later} after {earlier}, which began when {later} had ended"
                    )
    return findings


def _judge_registers(
    operations_sent: Sequence[Operation], contents: Contents
) -> tuple[list[str], Counter[str]]:
    findings, counts = [], Counter[str]()
    by_path = defaultdict(list)
    for op in operations_sent:
        if op.outcome not in NO_EFFECT:
            by_path[op.path].append(op)
    for path, history in by_path.items():
        final = contents.texts.get(path)
        try:
            if checker.linearizable([_as_checked(op) for op in history], final, _MAX_STATES):
                counts["shared files decided"] += 1
            else:
                listing = "\n  ".join(str(op) for op in sorted(history, key=lambda op: op.start))
                findings.append(f"'{path}' is not linearizable; it holds {final!r}:\n  {listing}")
        except checker.Undecided:
            counts["shared files undecided"] += 1
    return findings, counts


def _as_checked(op: Operation) -> checker.Operation:
    """Convert an operation for the linearizability checker.

    The caller leaves out refused operations and conflicts. A conflict only shows that the file's version
    differed, which says nothing about its value.
    """
    kind = "swap" if op.kind == "swap" else "write"
    return checker.Operation(
        kind,
        op.start,
        op.end if op.outcome == "done" else None,
        op.value,
        op.expected,
    )


def _differing(left: Mapping[str, object], right: Mapping[str, object]) -> list[str]:
    return sorted(path for path in {*left, *right} if left.get(path) != right.get(path))
