"""Describes what a container has at some paths, and the changes to make there. Does no I/O.

A text has one character for each byte of the file (Latin-1), so a file in any encoding keeps its bytes.
"""

from __future__ import annotations

import fnmatch
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

BEGIN, END = "# --- BEGIN PVE ---", "# --- END PVE ---"
"""The comments around our lines. Containers that come from Proxmox VE have them already."""


@dataclass(frozen=True, slots=True)
class Entry:
    """A file, folder or link."""

    exists: bool = True
    """Whether something is there after following links."""
    link: str = ""
    text: str = ""
    is_cut: bool = False
    """Whether the file is longer than ``text``."""


@dataclass(frozen=True, slots=True)
class Change:
    """Writes a file, makes a link, or else removes a file or an empty folder."""

    path: str
    text: str | None = None
    link: str = ""
    mode: int = 0o644
    """The mode of a new file. With 0o600, an existing file also becomes private."""
    follows_link: bool = True
    """Whether the text goes to the target of a link at ``path``, instead of replacing the link."""


@dataclass(frozen=True, slots=True)
class Files:
    """The entries that were found, by path."""

    entries: Mapping[str, Entry]

    def has(self, *paths: str) -> bool:
        """Returns whether one of the paths leads to something."""
        return any(path in self.entries and self.entries[path].exists for path in paths)

    def text(self, path: str) -> str:
        """Returns a file's text; an empty one if there is no such file."""
        return self.entries[path].text if path in self.entries else ""

    def matching(self, pattern: str) -> list[str]:
        return sorted(path for path in self.entries if fnmatch.fnmatchcase(path, pattern))


@dataclass(slots=True)
class Plan:
    """Collects the changes to ``files`` that make a difference, and warnings for the user."""

    files: Files
    changes: list[Change] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def write(self, path: str, text: str, mode: int = 0o644, *, follows_link: bool = True) -> None:
        old = self.files.entries.get(path)
        if old and old.is_cut:
            self.warnings.append(f"{path} in the container stays as it is, because it is too large.")
        elif not old or old.text != text or (old.link and not follows_link):
            self.changes.append(Change(path, text, mode=mode, follows_link=follows_link))

    def link(self, path: str, target: str) -> None:
        if self.files.entries.get(path, Entry()).link != target:
            self.changes.append(Change(path, link=target))

    def remove(self, path: str) -> None:
        if path in self.files.entries:
            self.changes.append(Change(path))


def lines_of(text: str) -> list[str]:
    """Split a text into lines. ``str.splitlines`` would also split inside characters of UTF-8."""
    line_end = r"\r?\n" if "\n" in text else "\r"
    return re.split(line_end, text.removeprefix("\xef\xbb\xbf").rstrip("\r\n")) if text.strip() else []


def text_of(lines: Iterable[str]) -> str:
    return "".join(f"{line}\n" for line in lines)


def around_ours(lines: list[str]) -> tuple[list[str], list[str] | None]:
    """Returns the lines before our block, and those after it. Without a block, the latter are ``None``."""
    marks = [line.strip() for line in lines]
    if BEGIN not in marks:
        return lines, None
    begin = marks.index(BEGIN)
    if END not in marks[begin:]:  # somebody has edited the block, so its lines are theirs
        return lines[:begin] + lines[begin + 1 :], None
    return lines[:begin], lines[marks.index(END, begin) + 1 :]


def with_ours(lines: list[str], ours: list[str]) -> list[str]:
    """Returns the lines with our block, which is at first at their end. An empty block is left out."""
    before, after = around_ours(lines)
    return [*before, *([BEGIN, *ours, END] if ours else ()), *(after or ())]
