"""Reads and edits the text of a guest's configuration.

A file begins with its main part, which consists of comments and ``key: value`` lines. The comments hold the
guest's notes. Sections can follow: ``[PENDING]``, ``[special:…]``, and one section for each snapshot, with
the snapshot's name as its title.

``render`` returns exactly the text that was read. It preserves the encoding, the line ends, the order of the
lines, and lines that can't be parsed. An edit touches only the lines of the settings that it changes. New
keys are inserted in alphabetical order.

Parsing never fails. The text is split into lines at each newline. A file without any newline is split at
carriage returns instead. Invisible characters around keys and values are ignored. A key with an empty value
counts as not set. If a key occurs several times, the last value is used. A line may end with a comment
(see ``core/comments.py``), which is not part of the notes.

A container's file may also have raw lines for LXC, such as ``lxc.cap.drop:``. They are no settings: they may
repeat or be empty, their order counts, and no edit changes them.
"""

from __future__ import annotations

import binascii
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from urllib.parse import quote, unquote

from kvorum.core import comments, plain_text
from kvorum.core.guest_errors import GuestConfigError
from kvorum.core.memo import TextMemo

_CR_LINE = re.compile(r"[^\r]*\r|[^\r]+")
_KEY = re.compile(r"[a-zA-Z][a-zA-Z0-9_-]*|machine\.layout")
_DRIVE = re.compile(r"(?:ide|sata|scsi|virtio|efidisk|tpmstate|unused|mp)\d+|cdrom|rootfs|vmstate")
_RAW = re.compile(r"(lxc\.[\w.-]+)\s*[:=]\s*(.*)", re.ASCII | re.DOTALL)
_RAW_PROSE = ("lxc.environment", "lxc.execute.", "lxc.hook.", "lxc.init.")
"""The raw keys whose values are commands or variables, in which a ``#`` begins no comment."""
_TITLE = re.compile(r"\[([^\[\]]*)\]?")
_WHOLE_TITLE = re.compile(r"\[[^\[\]]+\]")
_LONE_PERCENT = re.compile(r"%(?![0-9A-Fa-f]{2})")
_LINES_WITH_NOTES = 3000
"""Notes don't make a file longer than this, because each line costs time. The rest of them share a line."""
_ENCODED = re.compile(
    r"[\x00-\x09\x0b-\x1f%\x7f\x85\u2028\u2029]|(?:(?<=vm)|(?<=base)|(?<=subvol))-(?=\d+-)|(?<=\.scsi)-"
)


@dataclass(frozen=True, slots=True)
class Setting:
    """A setting's value and its line number in the file, counted from 1."""

    value: str
    line: int


@dataclass(frozen=True, slots=True)
class RawLine:
    """A line for LXC, written as ``lxc.KEY: VALUE`` or ``lxc.KEY = VALUE``."""

    line: int
    """The line's number in the file, counted from 1."""
    key: str
    value: str

    @property
    def unquoted(self) -> str:
        """The value as LXC reads it: without a pair of quotes around it."""
        quoted = len(self.value) > 1 and self.value[0] == self.value[-1] and self.value[0] in "\"'"
        return self.value[1:-1] if quoted else self.value


@dataclass(frozen=True)
class Part:
    """The main part of a file, or one section with its title."""

    name: str
    """The section's name; empty for the main part."""
    first_line: int
    """The index of the part's first line in the file, counted from 0."""
    lines: tuple[str, ...]

    @cached_property
    def entries(self) -> tuple[tuple[int, str, str], ...]:
        """The line number (from 1), key and value of each ``key: value`` line. A value may be empty."""
        entries = []
        for number, line in enumerate(self.lines, start=self.first_line + 1):
            if line[0] != "#" and (entry := _entry(line)):
                entries.append((number, *entry))
        return tuple(entries)

    @cached_property
    def settings(self) -> Mapping[str, Setting]:
        """The settings that are in effect, in the file's order."""
        return {key: Setting(value, number) for number, key, value in self.entries if value}

    @cached_property
    def raw_lines(self) -> tuple[RawLine, ...]:
        """The ``lxc.*`` lines. ``unparsed_lines`` has them too."""
        found = []
        for number, line in enumerate(self.lines, start=self.first_line + 1):
            if "lxc." in line and (match := _RAW.fullmatch(plain_text.readable(plain_text.stripped(line)))):
                key, value = match.groups()
                value = value if key.startswith(_RAW_PROSE) else comments.split(key, value)[0]
                found.append(RawLine(number, key, value))
        return tuple(found)

    @cached_property
    def notes(self) -> str:
        """The text of the comments, percent-decoded."""
        notes = (_note(line) for line in self.lines if "#" in line)
        return _decoded(plain_text.readable("".join(f"{note}\n" for note in notes if note is not None)))

    def unparsed_lines(self) -> Iterator[tuple[int, str]]:
        """Returns the numbers and texts of the lines that are not a setting, a comment or a section title."""
        settings = {number for number, _, _ in self.entries}
        for number, line in enumerate(self.lines, start=self.first_line + 1):
            if number in settings:
                continue
            content = plain_text.stripped(line)
            if content and content[0] != "#" and not _WHOLE_TITLE.fullmatch(content):
                yield number, plain_text.readable(content)


@dataclass(frozen=True)
class Document:
    """One configuration file. It is immutable; edits return a new one."""

    lines: tuple[str, ...]
    """The file's lines with their line ends, decoded like the store's ``File.text``."""
    file: str = ""
    """The file's name for error messages."""
    bom: str = ""
    """The byte-order mark at the start of the file; empty if there is none."""

    @classmethod
    def parse(cls, text: str, file: str = "") -> Document:
        """Create a document from a file's text. Never raises."""
        mark, rest = plain_text.split_bom(text)
        split = _CR_LINE.findall if "\r" in rest and "\n" not in rest else plain_text.lines
        return cls(tuple(split(rest)), file, mark)

    def render(self) -> str:
        """Returns the file's text."""
        return self.bom + "".join(self.lines)

    def location(self, line: int) -> str:
        """Returns a line's location for an error message, such as ``100.conf line 3``."""
        return f"{self.file} line {line}" if self.file else f"line {line}"

    @cached_property
    def parts(self) -> tuple[Part, ...]:
        """The main part, then the sections in the file's order."""
        titles = [index for index, line in enumerate(self.lines) if "[" in line and _title(line) is not None]
        starts = [0, *titles]
        return tuple(
            Part((_title(self.lines[first]) or "") if number else "", first, self.lines[first:end])
            for number, (first, end) in enumerate(zip(starts, [*titles, len(self.lines)], strict=True))
        )

    def settings(self, section: str = "") -> dict[str, Setting]:
        """Returns the settings of the main part, or of a section, in the file's order."""
        return {key: setting for part in self.parts_named(section) for key, setting in part.settings.items()}

    def values(self, section: str) -> dict[str, str]:
        """Returns the values of a section's settings, as they are written."""
        return {key: value for part in self.parts_named(section) for _, key, value in part.entries if value}

    def raw_lines(self, section: str = "") -> tuple[RawLine, ...]:
        """Returns the ``lxc.*`` lines of the main part, or of a section, in the file's order."""
        return tuple(line for part in self.parts_named(section) for line in part.raw_lines)

    def with_raw_lines_of(self, section: str) -> Document:
        """Move the ``lxc.*`` lines of a section to the end of the main part."""
        moved = [raw.line - 1 for raw in self.raw_lines(section)]
        if not moved:
            return self
        gone = set(moved)
        lines = [line for index, line in enumerate(self.lines) if index not in gone]
        for position, index in enumerate(moved, start=_last_text(self.parts[0].lines)):
            self._insert(lines, position, self.lines[index].rstrip("\r\n"))
        return replace(self, lines=tuple(lines))

    def with_raw_lines(self, raw: Sequence[RawLine], section: str = "") -> Document:
        """Replace the ``lxc.*`` lines of the main part, or of an existing section."""
        present = self.raw_lines(section)
        if [(each.key, each.value) for each in present] == [(each.key, each.value) for each in raw]:
            return self
        old = {each.line - 1 for each in present}
        rest = replace(self, lines=tuple(line for index, line in enumerate(self.lines) if index not in old))
        part, lines = rest.parts_named(section)[-1], list(rest.lines)
        for position, each in enumerate(raw, start=part.first_line + _last_text(part.lines)):
            self._insert(lines, position, f"{each.key}: {each.value}".rstrip())
        return replace(self, lines=tuple(lines))

    @property
    def sections(self) -> tuple[str, ...]:
        """The names of the sections, in the file's order, each once."""
        return tuple(dict.fromkeys(part.name for part in self.parts[1:]))

    @property
    def description(self) -> str:
        """The notes of the guest."""
        return self.parts[0].notes

    def section_description(self, section: str) -> str:
        """Returns the notes of a section."""
        return "".join(part.notes for part in self.parts_named(section))

    def edit(self, changes: Mapping[str, str], delete: frozenset[str] = frozenset()) -> Document:
        """Set and delete settings of the main part. The key ``description`` changes the guest's notes."""
        lines = list(self.parts[0].lines)
        rest = self.lines[len(lines) :]
        if "description" in changes or "description" in delete:
            lines = self._with_notes(lines, changes.get("description", ""), 0)
            delete = delete | {"description"}  # some programs store the notes in a "description:" line
        settings = {key: value for key, value in changes.items() if key != "description"}
        lines = _updated([line for line in lines if _key(line) not in delete], settings)
        keys, later = [_key(line) or "" for line in lines], 0
        for key in sorted(settings.keys() - keys):
            while later < len(keys) and keys[later] <= key:
                later += 1
            position = later if later < len(keys) else _last_text(lines)
            self._insert(lines, position, _setting(key, settings[key]))
            keys.insert(position, key)
        return replace(self, lines=(*lines, *rest))

    def with_section(self, name: str, settings: Mapping[str, str], description: str = "") -> Document:
        """Replace the settings and the notes of a section. If both are empty, remove the section.

        A missing section is added. The order of the sections is ``[PENDING]``, then ``[special:…]``, then the
        snapshots by name.
        """
        parts = self.parts_named(name)
        if not settings and not description:
            return self._without(name) if parts else self
        if not parts:
            return self._with_new_section(name, settings, description)
        if len(parts) > 1:
            return self._without(name)._with_new_section(name, settings, description)
        lines = list(parts[0].lines)
        if parts[0].notes != description and parts[0].notes != f"{description}\n":
            lines = self._with_notes(lines, description, 1)
        lines = _updated([line for line in lines if (key := _key(line)) is None or key in settings], settings)
        keys = list(map(_key, lines))
        position = max((index + 1 for index, line in enumerate(lines) if _note(line) is not None), default=1)
        for key, value in settings.items():
            if key not in keys:
                self._insert(lines, position, _setting(key, value))
                keys.insert(position, key)
            position = 1 + keys.index(key)
        first = parts[0].first_line
        return replace(self, lines=(*self.lines[:first], *lines, *self.lines[first + len(parts[0].lines) :]))

    def with_values(self, sections: Mapping[str, Mapping[str, str]]) -> Document:
        """Change existing settings in many sections at once. An empty value deletes its setting."""
        lines: list[str] = []
        for part in self.parts:
            if values := sections.get(part.name):
                lines += _updated([line for line in part.lines if values.get(_key(line) or "") != ""], values)
            else:
                lines += part.lines
        return replace(self, lines=tuple(lines))

    @cached_property
    def _by_name(self) -> Mapping[str, list[Part]]:
        by_name: dict[str, list[Part]] = {}
        for part in self.parts:
            by_name.setdefault(part.name, []).append(part)
        return by_name

    def parts_named(self, section: str) -> Sequence[Part]:
        """Returns the main part, or the sections with this name."""
        return self._by_name.get(section, ())

    def _with_new_section(self, name: str, settings: Mapping[str, str], description: str) -> Document:
        lines = list(self.lines)
        later_sections = [part.first_line for part in self.parts[1:] if _rank(part.name) > _rank(name)]
        position = later_sections[0] if later_sections else len(lines)
        text = [
            f"[{name}]",
            *_comment(description, len(lines)),
            *(_setting(key, value) for key, value in settings.items()),
        ]
        text = [*text, ""] if later_sections else ["", *text] if lines else text
        for offset, line in enumerate(text):
            self._insert(lines, position + offset, line)
        return replace(self, lines=tuple(lines))

    def _without(self, name: str) -> Document:
        lines: list[str] = []
        for part in self.parts:
            if part.name != name:
                lines += part.lines
            elif part is self.parts[-1] and lines and not lines[-1].strip():
                del lines[-1]  # the blank line that was inserted before the section
        return replace(self, lines=tuple(lines))

    def _with_notes(self, lines: Sequence[str], text: str, position: int) -> list[str]:
        rest = [line for line in lines if _note(line) is None]
        for offset, line in enumerate(_comment(text, len(self.lines) - len(lines) + len(rest))):
            self._insert(rest, position + offset, line)
        return rest

    def _insert(self, lines: list[str], position: int, text: str) -> None:
        """Insert a line, using the same line end as the file.

        If the previous line has no line end, add one.
        """
        end = next((line_end for line in self.lines[:1] if (line_end := _line_end(line))), "\n")
        if position and not lines[position - 1].endswith(end[-1]):
            lines[position - 1] = lines[position - 1].rstrip("\r") + end
        lines.insert(position, text + end)


def _updated(lines: Sequence[str], settings: Mapping[str, str]) -> list[str]:
    """Returns the lines with new values for the ``settings`` that they have. Each keeps its last line."""
    result, seen = [], set()
    for line in reversed(lines):
        key, value = _entry(line) or ("", "")
        if key not in settings:
            result.append(line)
        elif key not in seen:
            seen.add(key)
            text = _setting(key, settings[key])
            result.append(line if value == settings[key] else text + _line_end(line))
    return result[::-1]


def _read_entry(line: str) -> tuple[str, str] | None:
    """Returns the key and the value of a ``key: value`` line, or ``None`` for any other line."""
    key, colon, value = line.partition(":")
    key = plain_text.stripped(key)
    if not colon or not _KEY.fullmatch(key):
        return None
    value = plain_text.readable(plain_text.stripped(value))
    if "#" not in value:
        return key, value
    # A drive begins with the name of a file, which may contain " #".
    file, comma, rest = value.partition(",") if _DRIVE.fullmatch(key) else ("", "", value)
    return key, file + comma + comments.split(key, rest)[0]


_entry = TextMemo(_read_entry).of


def _key(line: str) -> str | None:
    entry = _entry(line)
    return entry[0] if entry else None


def _note(line: str) -> str | None:
    """Returns the text after the ``#`` of a comment line, or ``None`` for any other line."""
    before, sign, text = line.partition("#")
    return text.rstrip("\r\n") if sign and not (before and plain_text.stripped(before)) else None


def _title(line: str) -> str | None:
    """Returns the section's name if the line starts with ``[``, or ``None`` for any other line."""
    match = _TITLE.match(plain_text.stripped(line))
    return plain_text.stripped(match[1]) or "?" if match else None


def _line_end(line: str) -> str:
    """Returns the newline and carriage return characters at the end of a line; empty if there are none."""
    return line[len(line.rstrip("\r\n")) :] if line.endswith(("\n", "\r")) else ""


def _setting(key: str, value: str) -> str:
    if "\n" in value or "\r" in value:
        raise GuestConfigError(f"key '{key}': the value must be a single line")
    line = f"{key}: {value}"
    if "#" in value and (entry := _entry(line)) and entry[1].count("#") != value.count("#"):
        raise GuestConfigError(f"key '{key}': a '#' at the start of a word would begin a comment")
    return line


def _rank(section: str) -> tuple[bool, bool, str]:
    """Returns the sort key of a section."""
    return section != "PENDING", ":" not in section, section


def _last_text(lines: Sequence[str]) -> int:
    """Returns the index after the last line that is not blank."""
    return next((index for index in range(len(lines), 0, -1) if lines[index - 1].strip()), 0)


def _decoded(text: str) -> str:
    """Like ``unquote``, which takes a step in Python for each escape. Quoted-printable is decoded in C."""
    if "%" not in text or _LONE_PERCENT.search(text):
        return unquote(text)
    return binascii.a2b_qp(text.replace("=", "=3D").replace("%", "=").encode()).decode(errors="replace")


def _comment(text: str, other_lines: int) -> list[str]:
    """Convert the description of a guest or a section to comment lines.

    Only ``%``, ASCII control characters and other characters that could end a line are percent-encoded. So
    is a dash in a disk's name, because a comment that names a disk keeps it from being removed.
    """
    text = _ENCODED.sub(lambda match: quote(match[0]).replace("-", "%2D"), text)
    lines = text.removesuffix("\n").split("\n", max(0, _LINES_WITH_NOTES - other_lines - 1)) if text else []
    return ["#" + line.replace("\n", "%0A") for line in lines]
