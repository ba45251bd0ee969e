"""Writes files with one record per line, and changes only the lines of changed records.

A parser notes which records each line contains (``KeptLine``). ``merged`` then writes the file with the
current records. Lines without records, such as comments, are preserved.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from kvorum.core.plain_text import ending

K = TypeVar("K")


@dataclass(frozen=True, slots=True)
class KeptLine(Generic[K]):
    """A line as it was read, with its newline."""

    raw: str
    records: Mapping[K, str] = field(default_factory=dict)
    """Maps the key of each record in this line to the record's rendered text when the file was read."""


def merged(
    kept: Sequence[KeptLine[K]],
    records: Mapping[K, str],
    write: Callable[[Iterable[K]], Iterable[str]],
    kind: Callable[[K], str],
) -> str:
    """Returns the text of a file that contains ``records``, reusing the unchanged lines in ``kept``.

    ``records`` maps each record's key to its rendered text. ``write`` renders the records with the given keys
    as lines. ``kind`` returns the kind of a record; a new record is added after the last line of the same
    kind.
    """
    groups: list[list[str]] = []
    last: dict[str, int] = {}
    done: set[K] = set()
    for line in kept:
        if all(records.get(key) == text for key, text in line.records.items()):
            groups.append([line.raw])
        else:
            left = [key for key in line.records if key in records]
            groups.append([f"{text}{ending(line.raw)}" for text in write(left)])
        done.update(line.records)
        last.update({kind(key): len(groups) - 1 for key in line.records})
    new: dict[str, list[K]] = {}
    for key in records:
        if key not in done:
            new.setdefault(kind(key), []).append(key)
    end = ending(kept[0].raw) if kept else "\n"
    for name, keys in new.items():
        if name not in last:
            groups.append([end] if groups else [])
            last[name] = len(groups) - 1
        group = groups[last[name]]
        if group and not group[-1].endswith("\n"):
            group[-1] += end
        group += [f"{text}{end}" for text in write(keys)]
    return "".join(_closed([line for group in groups for line in group], end))


def _closed(lines: list[str], end: str) -> list[str]:
    """Returns the lines with ``end`` appended to each one that lacks a newline, except the last."""
    return [line if line.endswith("\n") else line + end for line in lines[:-1]] + lines[-1:]
