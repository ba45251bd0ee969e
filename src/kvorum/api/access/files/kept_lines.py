"""Writes line-based configuration files, and rewrites only the lines whose records have changed.

A record is one item in a file, such as a user or an ACL entry. The file's parser keeps each line as a
``KeptLine``, together with the records in that line. To build the new text, the function ``merged`` compares
these old records with the current ones. Lines without records, such as comments, are preserved.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from kvorum.core.plain_text import line_ending


@dataclass(frozen=True, slots=True)
class KeptLine[K]:
    """A line as it was read, with its newline."""

    raw: str
    records: Mapping[K, str] = field(default_factory=dict)
    """Maps the key of each record in this line to the record's value when the file was read."""


def merged[K](
    source: Sequence[KeptLine[K]],
    records: Mapping[K, str],
    render_lines: Callable[[Iterable[K]], Iterable[str]],
    kind_of: Callable[[K], str],
) -> str:
    """Returns the text of a file that contains ``records``, reusing the unchanged lines in ``source``.

    A new record is added after the last line of the same kind.

    - ``records`` maps each record's key to its current value. The value serves only to detect a change.
    - ``render_lines(keys)`` returns the lines to write for these records.
    - ``kind_of(key)`` returns a record's kind, such as "user".
    """
    groups: list[list[str]] = []
    last_group: dict[str, int] = {}
    seen: set[K] = set()
    for line in source:
        if all(records.get(key) == text for key, text in line.records.items()):
            groups.append([line.raw])
        else:
            remaining = [key for key in line.records if key in records]
            groups.append([f"{text}{line_ending(line.raw)}" for text in render_lines(remaining)])
        seen.update(line.records)
        last_group.update({kind_of(key): len(groups) - 1 for key in line.records})
    new: dict[str, list[K]] = {}
    for key in records:
        if key not in seen:
            new.setdefault(kind_of(key), []).append(key)
    newline = line_ending(source[0].raw) if source else "\n"
    for kind, keys in new.items():
        if kind not in last_group:
            groups.append([newline] if groups else [])
            last_group[kind] = len(groups) - 1
        group = groups[last_group[kind]]
        if group and not group[-1].endswith("\n"):
            group[-1] += newline
        group += [f"{text}{newline}" for text in render_lines(keys)]
    return "".join(_with_line_endings([line for group in groups for line in group], newline))


def _with_line_endings(lines: list[str], newline: str) -> list[str]:
    """Append the line ending ``newline`` to each line that lacks one. The last line is left unchanged."""
    return [line if line.endswith("\n") else line + newline for line in lines[:-1]] + lines[-1:]
