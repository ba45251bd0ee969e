"""Parses, edits and renders the text of corosync.conf (corosync.conf(5)) without losing anything.

A document is a tree of sections, entries (``key: value``) and notes (comments, blank lines). Each item keeps
its original text, so parts that were not edited are rendered byte for byte. Added lines are indented by two
spaces per level. All objects are immutable, so an edit returns a new document.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace

from kvorum.core.errors import KvorumError
from kvorum.core.plain_text import BYTE_ORDER_MARK, lines, visible

_INDENT = "  "
_KEY = re.compile(r"[a-zA-Z0-9_./-]+")
_LINE_BYTES = 510
"""The maximum length of a line in bytes, including comments.

Corosync refuses a longer line with the error "Line too long".
"""
_MIN_TOP_LEVEL_KEY_LENGTH = 3
"""The minimum length of a top-level key in corosync.conf. Corosync refuses shorter ones."""
_BLANKS = " \t\r\n\f\v"
"""The characters that Corosync treats as whitespace.

Other Unicode spaces, such as U+00A0, can make a line invalid.
"""


class DocumentError(KvorumError):
    """corosync.conf is invalid. The message names the line and what is allowed there."""


@dataclass(frozen=True, slots=True)
class Note:
    """A comment or a blank line, exactly as it appears in the file."""

    raw: str


@dataclass(frozen=True, slots=True)
class Entry:
    """A ``key: value`` entry. ``raw`` is its original line, or ``None`` if the entry is new."""

    key: str
    value: str
    raw: str | None = field(default=None, compare=False)
    line: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Section:
    """A ``name { … }`` block.

    ``opening`` and ``closing`` are the original lines with the braces. Both are ``None`` in a new section.
    """

    name: str
    items: tuple[Item, ...] = ()
    opening: str | None = field(default=None, compare=False)
    closing: str | None = field(default=None, compare=False)
    line: int = field(default=0, compare=False)

    @classmethod
    def of(cls, name: str, values: dict[str, str], *sections: Section) -> Section:
        """Returns a new section with an entry for each of ``values``, followed by the given subsections."""
        return cls(name, (*(_entry(key, value) for key, value in values.items()), *sections))

    def get(self, key: str) -> str | None:
        """Returns the value of a key. If the key is repeated, the last value wins, as it does in Corosync."""
        entry = self.entry(key)
        return entry.value if entry else None

    def entry(self, key: str) -> Entry | None:
        """Returns the entry of a key, or the last one if the key is repeated."""
        entries = [item for item in self.items if isinstance(item, Entry) and item.key == key]
        return entries[-1] if entries else None

    def values(self) -> dict[str, str]:
        """Returns a dict of this section's keys and values, in the order of the file."""
        return {item.key: item.value for item in self.items if isinstance(item, Entry)}

    def sections(self, name: str) -> tuple[Section, ...]:
        """Returns all direct subsections called ``name``."""
        return tuple(item for item in self.items if isinstance(item, Section) and item.name == name)

    def section(self, name: str) -> Section | None:
        """Returns the last direct subsection called ``name``, or ``None`` if there is none."""
        sections = self.sections(name)
        return sections[-1] if sections else None

    def set(self, key: str, value: str) -> Section:
        """Returns a copy with this key set. A new key is added after the last entry."""
        new, old = _entry(key, value), self.entry(key)
        if old is not None:
            if old.value == value:
                return self
            return replace(self, items=tuple(new if item is old else item for item in self.items))
        last = max((i for i, item in enumerate(self.items) if isinstance(item, Entry)), default=-1)
        return replace(self, items=(*self.items[: last + 1], new, *self.items[last + 1 :]))

    def section_for_key(self, name: str, key: str) -> Section | None:
        """Returns the subsection called ``name`` in which an edit of ``key`` takes effect.

        Corosync merges sections of the same name, and uses the last value of a repeated key. So the result is
        the last subsection of this name that contains the key. If none contains the key, the result is simply
        the last subsection of this name. Returns ``None`` if no subsection has this name.
        """
        sections = self.sections(name)
        candidates = [section for section in sections if section.entry(key) is not None] or list(sections)
        return candidates[-1] if candidates else None

    def merged_section(self, name: str) -> Section | None:
        """Returns all subsections with this name merged into one, which is how Corosync reads them."""
        sections = self.sections(name)
        if len(sections) < 2:
            return sections[0] if sections else None
        return replace(sections[0], items=tuple(item for section in sections for item in section.items))

    def unset(self, key: str) -> Section:
        """Returns a copy without this key."""
        items = tuple(item for item in self.items if not (isinstance(item, Entry) and item.key == key))
        return replace(self, items=items)

    def with_section(self, new: Section, *, instead_of: Section | None = None) -> Section:
        """Returns a copy in which the subsection ``new`` replaces ``instead_of``.

        Without ``instead_of``, the new subsection is added at the end.
        """
        if instead_of is not None:
            return replace(self, items=tuple(new if item is instead_of else item for item in self.items))
        return replace(self, items=(*self.items, new))

    def without_section(self, old: Section) -> Section:
        """Returns a copy without the subsection ``old``."""
        return replace(self, items=tuple(item for item in self.items if item is not old))


type Item = Note | Entry | Section


def parse(text: str) -> Section:
    """Parse corosync.conf and return the root of its tree, which is a section without a name.

    Raises ``DocumentError`` with the line number if a brace is unmatched, or if a line is invalid or too long
    for Corosync.
    """
    stack: list[tuple[str, str, int, list[Item]]] = [("", "", 0, [])]
    for number, raw in enumerate(lines(text.removeprefix(BYTE_ORDER_MARK)), 1):
        line = raw.strip(_BLANKS)
        if (size := len(raw.removesuffix("\n").encode(errors="surrogateescape"))) > _LINE_BYTES:
            raise _error(number, f"the line has {size} bytes, but corosync only reads {_LINE_BYTES}")
        if not line or line.startswith("#"):
            stack[-1][3].append(Note(raw))
        elif "{" in line:
            name, _, rest = line.partition("{")
            name = name.strip(_BLANKS)
            if rest.strip() or not _KEY.fullmatch(name):
                raise _error(number, f"'{line}' does not open a section; write only 'name {{'")
            stack.append((name, raw, number, []))
        elif ":" in line:
            stack[-1][3].append(_parse_entry(line, raw, number, inside=len(stack) > 1))
        elif line == "}":
            if len(stack) == 1:
                raise _error(number, "'}' closes a section, but none is open")
            name, opening, opened_at, items = stack.pop()
            stack[-1][3].append(Section(name, tuple(items), opening, raw, opened_at))
        else:
            raise _error(number, f"'{line}' is neither 'key: value' nor a section's 'name {{' or '}}'")
    if len(stack) > 1:
        raise _error(stack[-1][2], f"the section '{stack[-1][0]}' is never closed; add a '}}'")
    return Section("", tuple(stack[0][3]))


def render(root: Section) -> str:
    """Returns the text of the document. Parts that were not edited are unchanged."""
    parts: list[str] = []
    _render_items(root, 0, parts)
    return "".join(parts)


def integer(section: Section, key: str, default: int | None = None) -> int:
    """Returns a key's value as a non-negative integer, or ``default`` if the key is missing.

    Without a default, the key is required. Raises ``DocumentError`` for an invalid value or a missing
    required key.
    """
    entry = section.entry(key)
    if entry is None:
        if default is None:
            raise _error(section.line, f"'{key}' is missing in section '{section.name}'")
        return default
    digits = entry.value.removeprefix("+")
    if not (digits.isascii() and digits.isdigit()):
        raise _error(entry.line, f"{key}: '{entry.value}' is not a whole number")
    return int(digits)


def error_at(item: Entry | Section, text: str) -> DocumentError:
    """Returns a ``DocumentError`` for an item. It includes the line number if the item came from a file."""
    return _error(item.line, text)


def _parse_entry(line: str, raw: str, number: int, *, inside: bool) -> Entry:
    key, _, value = line.partition(":")
    key = key.strip(_BLANKS)
    if not inside and len(key) < _MIN_TOP_LEVEL_KEY_LENGTH:
        raise _error(number, f"'{line}' is outside of any section")
    if not _KEY.fullmatch(key):
        raise _error(number, f"'{key}' is not a key; use letters, digits, '_', '-', '.'")
    return Entry(key, value.strip(_BLANKS), raw, number)


def _entry(key: str, value: str) -> Entry:
    if not _KEY.fullmatch(key) or value != value.strip() or any(c in value for c in "\n\r{") or not value:
        raise DocumentError(
            f"'{key}: {value}' is not possible in corosync.conf: a value can't be empty "
            "or contain line breaks or '{'"
        )
    return Entry(key, value)


def _render_items(section: Section, depth: int, parts: list[str]) -> None:
    for item in section.items:
        if parts and not parts[-1].endswith("\n"):
            parts.append("\n")
        match item:
            case Note(raw):
                parts.append(raw)
            case Entry():
                parts.append(
                    item.raw if item.raw is not None else f"{_INDENT * depth}{item.key}: {item.value}\n"
                )
            case Section():
                default_opening = f"{_INDENT * depth}{item.name} {{\n"
                parts.append(item.opening if item.opening is not None else default_opening)
                _render_items(item, depth + 1, parts)
                if not parts[-1].endswith("\n"):
                    parts.append("\n")
                parts.append(item.closing if item.closing is not None else f"{_INDENT * depth}}}\n")


def _error(line: int, text: str) -> DocumentError:
    message = visible(text)
    return DocumentError(f"corosync.conf line {line}: {message}" if line else f"corosync.conf: {message}")
