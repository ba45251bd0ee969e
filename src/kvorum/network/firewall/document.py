"""Splits a firewall file into sections and entries, and changes single lines of it. No I/O.

    document = document_of(text, Level.CLUSTER)
    for entry in document.entries(Part.ALIASES): ...
    text = document.appended(Part.ALIASES, "", "office 192.0.2.0/24")

A change returns the new text, in which all other lines are as they were.
"""

from __future__ import annotations

import enum
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence

from kvorum.core import plain_text
from kvorum.core.errors import KvorumError
from kvorum.core.plain_text import stripped
from kvorum.core.sections import Problem
from kvorum.network.firewall import values
from kvorum.network.firewall.large_files import Remembered
from kvorum.network.firewall.model import Record


class Part(enum.StrEnum):
    """The kinds of sections. The values are written in the headers."""

    OPTIONS = "OPTIONS"
    ALIASES = "ALIASES"
    IPSET = "IPSET"
    RULES = "RULES"
    GROUP = "group"


class Level(enum.Enum):
    """The three kinds of files. The values are the sections that each may have."""

    CLUSTER = tuple(Part)
    HOST = (Part.OPTIONS, Part.RULES)
    GUEST = (Part.OPTIONS, Part.ALIASES, Part.IPSET, Part.RULES)


NOUNS = {Part.IPSET: "IPSet", Part.GROUP: "security group"}
"""The words in errors. Clients recognize a missing object by them."""

_HEADER = re.compile(r"\[\s*([A-Za-z]+)(?:\s+([^\s\]]+))?\s*\]")
_OPTION = re.compile(r"[A-Za-z_]{3,}\s*(=|:(?![0-9A-Fa-f]*:))")
_RULE = re.compile(
    r"\|?\s*((IN|OUT|FORWARD)\s+(\w+\s*\(\s*)?(ACCEPT|DROP|REJECT)\b|GROUP\s+[\w-]+(\s|$))", re.I
)


class Entry(Record, frozen=True):
    """A line that is neither empty nor only a comment."""

    line: int
    """The line's number, from 1."""
    content: str
    """For a header: the section's name as it is written."""
    comment: str = ""
    is_stray: bool = False
    """Whether the line is a rule or an option outside its section."""


def missing(beginning: str) -> KvorumError:
    """Returns the error for a missing object. Some clients look for its beginning, and others for its end."""
    return KvorumError(plain_text.visible(f"{beginning}: it does not exist"))


def with_comment(content: str, comment: str) -> str:
    """Returns the line for an entry."""
    return f"{content} # {stripped(comment)}" if stripped(comment) else content


class Document:
    """The lines of one file. Sections of the same kind and name count as one."""

    def __init__(self, text: str, level: Level) -> None:
        self.level = level
        self._bom, rest = plain_text.split_bom(text)
        self._lines = tuple(plain_text.lines(plain_text.with_newlines(rest)))
        self._headers = defaultdict[tuple[Part, str], list[Entry]](list)
        self._entries = defaultdict[tuple[Part, str], list[Entry]](list)
        self.problems: list[Problem] = []
        """The headers that can't be read, and the lines that belong to no section."""
        section: tuple[Part, str] | None = None
        for number, line in enumerate(self._lines, 1):
            content, _, comment = line.partition("#")
            content, comment = stripped(content), comment and stripped(comment)
            if section and content[:1].isdigit():  # neither a rule nor an option; most lines of a large file
                self._entries[section].append(Entry(number, content, comment))
            elif content.startswith("["):
                section = self._header(Entry(number, content, comment))
            elif content:
                self._entry(section, Entry(number, content, comment))

    def entries(self, part: Part, name: str = "") -> Sequence[Entry]:
        """Returns the entries of a section. The case of ``name`` does not count."""
        return self._entries.get((part, name.lower()), ())

    def section(self, part: Part, name: str) -> Sequence[Entry]:
        """Returns the entries of an IP set or a group. Raises ``KvorumError`` if it does not exist."""
        if not self.headers(part, name):
            raise missing(f"no such {NOUNS[part]} '{name}'")
        return self.entries(part, name)

    def rules(self, group: str) -> Sequence[Entry]:
        """Returns the rules of a group, like ``section``. With "", returns the file's own rules."""
        return self.section(Part.GROUP, group) if group else self.entries(Part.RULES)

    def headers(self, part: Part, name: str = "") -> Sequence[Entry]:
        """Returns the headers of a section. There are none if the section does not exist."""
        return self._headers.get((part, name.lower()), ())

    def named(self, part: Part) -> dict[str, Entry]:
        """Returns the first header of each IP set or group, by its name in lower case."""
        return {name: headers[0] for (each, name), headers in self._headers.items() if each is part}

    def written(self, entry: Entry) -> str:
        """Returns an entry's whole line, without its ending."""
        return self._lines[entry.line - 1].rstrip("\r\n")

    def changed(self, lines: Mapping[int, Sequence[str]]) -> str:
        """Returns the text in which each numbered line is replaced with none, one or more lines."""
        ending = plain_text.line_ending("".join(self._lines[:1]))
        return self._bom + "".join(
            "".join(new + ending for new in lines[number]) if number in lines else line
            for number, line in enumerate(self._lines, 1)
        )

    def inserted(self, before: Entry, line: str) -> str:
        """Returns the text with a line above an entry, and above the comments directly over that entry."""
        number = before.line
        while number > 1 and stripped(self._lines[number - 2]).startswith("#"):
            number -= 1
        return self.changed({number: [line, self.written(Entry(number, ""))]})

    def appended(self, part: Part, name: str, *lines: str) -> str:
        """Returns the text with lines at the end of a section. A missing section is created."""
        own = [each for each in self.entries(part, name) if not each.is_stray]
        last = max((*own, *self.headers(part, name)), key=lambda each: each.line, default=None)
        if last is None:
            return self.with_section(f"[{part}]", "", *lines)
        return self.changed({last.line: [self.written(last), *lines]})

    def with_section(self, *lines: str) -> str:
        """Returns the text with a new section at its end."""
        if not self._lines:
            return self._bom + "".join(f"{line}\n" for line in lines)
        last = self.written(Entry(len(self._lines), ""))
        return self.changed({len(self._lines): [last, *([""] if stripped(last) else []), *lines]})

    def _header(self, entry: Entry) -> tuple[Part, str] | None:
        word, name = match.groups("") if (match := _HEADER.fullmatch(entry.content)) else ("", "")
        part = next((each for each in self.level.value if each.lower() == word.lower()), None)
        try:
            if part is None or bool(name) != (part in (Part.IPSET, Part.GROUP)):
                known = (f"[{p}{' NAME' * (p in (Part.IPSET, Part.GROUP))}]" for p in self.level.value)
                raise ValueError(f"'{entry.content}' is not one of the sections {', '.join(known)}")
            key = part, name and values.name(name)
        except ValueError as error:
            self.problems.append(Problem(entry.line, plain_text.visible(str(error)), fatal=True))
            return None
        self._headers[key].append(Entry(entry.line, name, entry.comment))
        return key

    def _entry(self, section: tuple[Part, str] | None, entry: Entry) -> None:
        part = section[0] if section else None
        stray = Entry(entry.line, entry.content, entry.comment, is_stray=True)
        if part not in (Part.RULES, Part.GROUP) and _RULE.match(entry.content):
            self._entries[Part.RULES, ""].append(stray)
        elif part is not Part.OPTIONS and _OPTION.match(entry.content):
            self._entries[Part.OPTIONS, ""].append(stray)
        elif section is not None:
            self._entries[section].append(entry)
        elif not self.problems:  # below a wrong header, that header is the cause
            cause = "the line is in no section; write a header such as [RULES] above it"
            self.problems.append(Problem(entry.line, cause, fatal=True))


document_of = Remembered(Document)
