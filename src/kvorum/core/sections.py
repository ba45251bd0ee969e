"""Parses and edits section files. A section is a ``type: id`` line and indented ``key value`` lines.

storage.cfg, domains.cfg, replication.cfg, jobs.cfg and ha/*.cfg have this format. A ``SectionFile`` preserves
every line. An edit changes only the lines of the options that it sets or removes. An error in a section is
recorded in ``Section.problems`` and does not affect the other sections. A line may end with a comment (see
``core/comments.py``).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from kvorum.core import comments, property_string
from kvorum.core.errors import ParameterError
from kvorum.core.memo import TextMemo
from kvorum.core.plain_text import (
    indented,
    key_and_value,
    line_ending,
    lines,
    single_line,
    stripped,
    visible,
    with_newlines,
)

_HEADER = re.compile(r"(?P<type>[A-Za-z][A-Za-z0-9_-]*)\s*:(?P<id>.*)", re.DOTALL)
_TYPE = re.compile(r"([A-Za-z][A-Za-z0-9_-]*):\s.*\n?")
_SECRET = re.compile("password|key|token|secret|url|header")
_WORD = re.compile(r"[^\s:]+")
_INDENT = "\t"
_FLAGS = frozenset({
    "all", "autocreate", "case-sensitive", "check-connection", "create-base-path", "create-subdirs",
    "default", "disable", "enable-new", "enabled", "failback", "full", "fuse", "groups-autocreate",
    "groups-overwrite", "invert-match", "is_mountpoint", "krbd", "mkdir", "nocow", "nofailback",
    "nowritecache", "protected", "query-userinfo", "quiet", "remove", "repeat-missed", "restricted",
    "saferemove", "secure", "shared", "skip-cert-verification", "snapshot-as-volume-chain", "sparse",
    "stdexcludes", "strict", "tagged_only", "verify",
})  # fmt: skip
"""The options that mean ``1`` when written without a value. Any other option without a value is unset."""

Settings = Mapping[str, str | Sequence[str]]
"""Maps option keys to their new values. A sequence of values is written as one line per value."""


@dataclass(frozen=True, slots=True)
class Problem:
    """An error in a file: the line number, and a message that does not include the file's name."""

    line: int
    cause: str
    entry: str = field(default="", compare=False)
    """The name of the affected entry in its list, or "" if no list shows that entry."""
    fatal: bool = field(default=False, compare=False)
    """Whether the error leaves the whole entry without effect."""
    missing: tuple[str, str] | None = field(default=None, compare=False)
    """The kind and the name of the object that the line names, if the error is that it does not exist."""

    def __str__(self) -> str:
        return f"line {self.line}: {self.cause}"


@dataclass(frozen=True, slots=True)
class Section:
    """One section of a file."""

    type: str
    id: str
    options: Mapping[str, str]
    """The options by key. If a key is repeated, the first value counts.

    A flag that is written without a value gets the value ``1``. Any other key without a value is left out.
    """
    line: int = field(default=0, compare=False)
    """The line number of the section's header.

    A newly added section gets a higher number than any other section.
    """
    problems: tuple[Problem, ...] = field(default=(), compare=False)
    above: tuple[str, ...] = field(default=(), compare=False, repr=False)
    """The comment lines directly above the section.

    Each line in ``above``, ``body`` and ``below`` includes its newline.
    """
    body: tuple[str, ...] = field(default=(), compare=False, repr=False)
    """The lines from the section's header to its last option."""
    below: tuple[str, ...] = field(default=(), compare=False, repr=False)
    """The blank lines and comments between this section and the next one."""
    offsets: Mapping[str, int] = field(default_factory=dict, compare=False, repr=False)
    """The index in ``body`` of each key's first line."""

    def flag(self, key: str, default: bool = False, *, invalid: bool) -> bool:
        """Returns a boolean option (see ``property_string.flag``)."""
        return property_string.flag(self.options.get(key), default, invalid=invalid)

    def entries(self) -> Iterator[tuple[int, str, str]]:
        """Yields the line number, the key and the value of each option. A value may be empty."""
        return ((self.line + n, key, _value(key, value)) for n, key, value in _options(self.body))

    def line_of(self, key: str) -> int:
        """Returns an option's line number, or the section's first line number if the option is not set."""
        return self.line + self.offsets.get(key, 0)

    def values(self, key: str) -> tuple[str, ...]:
        """Returns all values of a key that may be repeated, in order."""
        values = (_value(key, value) for _, name, value in _options(self.body) if name == key)
        return tuple(value for value in values if value)

    def changed(self, settings: Settings, delete: Collection[str] = ()) -> Section:
        """Returns a copy with some options set and others removed. New options are added at the end.

        Raises ``ParameterError`` for a value that is not a single line.
        """
        pending = {key: _value_list(key, value) for key, value in settings.items()}
        body, insert_at = list(self.body[:1]), 1
        indent = _INDENT
        for line in self.body[1:]:
            key, value = _key_and_value(line)
            if key in delete or (key in pending and not pending[key]):
                continue
            if key in pending:
                new = pending[key].pop(0)
                line = (
                    line
                    if _value(key, value) == new and indented(line)
                    else _with_value(line, key, value, new)
                )
            body.append(line)
            if key:
                insert_at = len(body)
            if key and indented(line):
                indent = line[: len(line) - len(line.lstrip())]
        newline = line_ending(self.body[0])
        new_lines = [
            f"{indent}{key} {value}".rstrip() + newline for key, values in pending.items() for value in values
        ]
        return _section(
            self.line, self.above, _joined([*body[:insert_at], *new_lines, *body[insert_at:]]), self.below
        )

    def rewritten(self, keys: Collection[str], change: Callable[[str], str]) -> Section:
        """Returns the section with ``change`` applied to the values of ``keys``, and the same spacing."""
        body = list(self.body)
        for offset, key, value in _options(self.body):
            if key in keys and value:
                body[offset] = _replaced(body[offset], key, value, change(value))
        return self if tuple(body) == self.body else _section(self.line, self.above, body, self.below)


@dataclass(frozen=True, slots=True)
class SectionFile:
    """A whole file. It is immutable: an edit returns a new object."""

    sections: tuple[Section, ...] = ()
    """All sections in order, including sections whose name is missing or duplicated."""
    top: tuple[str, ...] = ()
    """The lines above the first section."""
    problems: tuple[Problem, ...] = ()
    """The errors above the first section."""

    @classmethod
    def parse(cls, text: str, types: Collection[str] = (), keys: Collection[str] = ()) -> SectionFile:
        """Parse the text of a file. This never fails.

        An unindented line normally begins a section. A section with an invalid header has no name.

        Two exceptions allow for bad indentation. A line that starts with one of ``types`` always begins a
        section. A line that starts with one of ``keys`` is an option of the section above.

        Without ``types``, they are the types of the file's other sections. Without ``keys``, a flag or a
        line ``key value`` is an option if it directly follows an option or a header.
        """
        all_lines = lines(with_newlines(text))
        seen = () if types else {match[1] for line in all_lines if (match := _TYPE.match(line))}
        top: list[str] = []
        problems: list[Problem] = []
        blocks: list[tuple[int, list[str], list[str], list[str]]] = []
        for number, line in enumerate(all_lines, 1):
            content = stripped(line)
            below = blocks[-1][3] if blocks else top
            if not content or content.startswith("#"):
                below.append(line)
                continue
            word = _WORD.match(content)
            first = word[0] if word else ""
            has_colon = content[len(first) :].lstrip().startswith(":")
            is_option = indented(line) or first in keys
            if not (keys or is_option or has_colon or first in seen):
                is_option = bool(blocks) and not below and (content != first or first in _FLAGS)
            if first.lower() in types or (has_colon and first in seen) or not is_option:
                above = _pop_trailing_comments(below)
                blocks.append((number - len(above), above, [line], []))
            elif blocks:
                blocks[-1][2].extend([*below, line])
                below.clear()
            else:
                top.append(line)
                cause = f"'{_excerpt(content)}' does not belong to a section; write 'TYPE: NAME' above it"
                problems.append(Problem(number, cause))
        sections = (_section(n + len(above), above, body, below) for n, above, body, below in blocks)
        return cls(tuple(sections), tuple(top), tuple(problems))

    def render(self) -> str:
        """Returns the text of the file. Parts that were not edited are unchanged."""
        parts = [*self.top]
        for section in self.sections:
            parts += [*section.above, *section.body, *section.below]
        return "".join(parts)

    def replaced(self, old: Section, new: Section) -> SectionFile:
        """Returns a copy in which ``new`` replaces the section ``old``, which is found by its line number."""
        return replace(
            self, sections=tuple(new if section.line == old.line else section for section in self.sections)
        )

    def without(self, old: Section) -> SectionFile:
        """Returns a copy without this section and the comment directly above it. Other comments stay."""
        sections = list(self.sections)
        index = next(n for n, section in enumerate(sections) if section.line == old.line)
        del sections[index]
        loose_lines = list(old.below)
        while loose_lines and (not stripped(loose_lines[0]) or indented(loose_lines[0])):
            del loose_lines[0]
        before = list(sections[index - 1].below if index else self.top)
        if not loose_lines and index == len(sections):
            while before and not stripped(before[-1]):
                del before[-1]
        below = tuple(before + loose_lines)
        if not index:
            return replace(self, sections=tuple(sections), top=below)
        sections[index - 1] = replace(sections[index - 1], below=below)
        return replace(self, sections=tuple(sections))

    def with_section(self, type: str, id: str, options: Settings) -> SectionFile:
        """Returns a copy with one more section at the end, after a blank line.

        Raises ``ParameterError`` for a value that is not a single line.
        """
        text = self.render()
        newline = line_ending(text)
        blank = "" if not text else newline if text.endswith("\n") else newline * 2
        if text.endswith(("\n\n", "\n\r\n")):
            blank = ""
        pairs = ((key, value) for key, values in options.items() for value in _value_list(key, values))
        new = [
            f"{type}: {id}{newline}",
            *(f"{_INDENT}{key} {value}".rstrip() + newline for key, value in pairs),
        ]
        section = _section(max((existing.line for existing in self.sections), default=0) + 1, (), new, ())
        if not self.sections:
            return replace(self, top=(*self.top, blank), sections=(section,))
        last = self.sections[-1]
        return replace(
            self, sections=(*self.sections[:-1], replace(last, below=(*last.below, blank)), section)
        )


def parse(text: str, parser: Callable[[str], SectionFile] = SectionFile.parse) -> tuple[Section, ...]:
    """Returns the sections that have a name, in order. Of two with one type and name, the first counts."""
    first: dict[tuple[str, str], Section] = {}
    for section in parser(text).sections:
        first.setdefault((section.type, section.id), section)
    return tuple(section for section in first.values() if section.id)


def duplicate_problem(section: Section, first: int) -> Problem:
    """Returns the ``Problem`` that reports a duplicate section.

    ``first`` is the line number of the section's first definition.
    """
    cause = f"'{visible(section.id)}' is defined twice; only the definition in line {first} takes effect"
    return Problem(section.line, cause)


def _section(line: int, above: Iterable[str], body: list[str], below: Iterable[str]) -> Section:
    header = _HEADER.fullmatch(stripped(body[0]))
    type, id = (header["type"], comments.split("", stripped(header["id"]))[0]) if header else ("", "")
    errors = []
    if not id:
        cause = f"'{_excerpt(body[0])}' does not start a section; write '{type or 'TYPE'}: NAME'"
        errors.append(Problem(line, cause))
    options: dict[str, str] = {}
    offsets: dict[str, int] = {}
    for offset, key, value in _options(body):
        if not indented(body[offset]):
            cause = f"'{_excerpt(body[offset])}' is not indented; add a tab before it"
            errors.append(Problem(line + offset, cause))
        elif key in options:
            errors.append(
                Problem(line + offset, f"key '{visible(key)}' is set twice in '{id}'; remove one of them")
            )
        options.setdefault(key, _value(key, value))
        offsets.setdefault(key, offset)
    options = {key: value for key, value in options.items() if value}
    return Section(type, id, options, line, tuple(errors), tuple(above), tuple(body), tuple(below), offsets)


def _excerpt(line: str) -> str:
    """Returns a line for a message, without the value if that may be a secret."""
    key = re.split(r"[\s=:]", stripped(line))[0]
    return visible(key if _SECRET.search(key.lower()) else stripped(line))


def _value_list(key: str, value: str | Sequence[str]) -> list[str]:
    """Returns a key's values as a list. Refuses what would be read as a new line or as a comment."""
    values = [single_line(key, text) for text in ([value] if isinstance(value, str) else value)]
    if any(comments.split(key, text)[1] for text in values):
        raise ParameterError({key: "a '#' at the start of a word would begin a comment; leave it out"})
    return values


def _options(body: Iterable[str]) -> Iterable[tuple[int, str, str]]:
    """Yields (line offset within the section, key, value) for each option."""
    for offset, line in enumerate(body):
        if offset and (option := _key_and_value(line))[0]:
            yield offset, *option


def _read_option(line: str) -> tuple[str, str]:
    """Returns a line's key and value, or an empty key for a blank line or a comment."""
    if _is_blank_or_comment(line):
        return "", ""
    key, written = key_and_value(line)
    return key, comments.split(key, written)[0]


# Each new job makes all nodes read the whole file again, and most of its lines are alike.
_key_and_value = TextMemo(_read_option).of


def _value(key: str, written: str) -> str:
    return written or ("1" if key in _FLAGS else "")


def _is_blank_or_comment(line: str) -> bool:
    content = stripped(line)
    return not content or content.startswith("#")


def _with_value(line: str, key: str, old: str, new: str) -> str:
    """Replace the value in an option's line. An indented line with a value keeps its spacing and comment."""
    if not old or not indented(line):
        return f"{_INDENT}{key} {new}".rstrip() + line_ending(line)
    start = line.index(old, line.index(key) + len(key))
    return line[:start] + new + comments.split(*key_and_value(line))[1] + line_ending(line)


def _replaced(line: str, key: str, old: str, new: str) -> str:
    """Replace the value in an option's line, and keep everything around it."""
    start = line.index(old, line.index(key) + len(key))
    return line[:start] + new + line[start + len(old) :]


def _joined(body: list[str]) -> list[str]:
    """Returns the lines, after making sure that each one except the last ends with a newline."""
    return [
        line if line.endswith("\n") or index == len(body) - 1 else f"{line}\n"
        for index, line in enumerate(body)
    ]


def _pop_trailing_comments(below: list[str]) -> list[str]:
    """Remove the comment lines at the end of ``below``, and return them: they belong to the next section."""
    start = len(below)
    while start and stripped(below[start - 1]) and not indented(below[start - 1]):
        start -= 1
    above = below[start:]
    del below[start:]
    return above
