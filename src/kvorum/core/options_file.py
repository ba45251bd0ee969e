"""Parses and edits files of ``key: value`` lines, such as datacenter.cfg and nodes/N/config.

The ``#`` lines at the top of the file are its description, in Markdown. Unprintable characters and ``%`` are
percent-encoded in the description.

An edit changes only the lines of the options that it sets or removes. Unknown keys, the order of the lines,
blank lines and other comments are preserved.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from urllib.parse import quote, unquote

from kvorum.core import comments, plain_text
from kvorum.core.plain_text import line_ending, lines, single_line, stripped, visible
from kvorum.core.sections import Problem


@dataclass(frozen=True, slots=True)
class OptionsFile:
    """The content of an options file. It is immutable: an edit returns a new object."""

    head: tuple[str, ...]
    """The lines of the description, including their newlines."""
    body: tuple[str, ...]
    """All lines after the description, including their newlines."""

    @classmethod
    def parse(cls, text: str) -> OptionsFile:
        """Parse a file's text. Invalid lines are preserved but set no option; ``problems`` lists them."""
        all_lines = lines(plain_text.with_newlines(text))
        count = next((n for n, line in enumerate(all_lines) if not _is_comment(line)), len(all_lines))
        return cls(tuple(all_lines[:count]), tuple(all_lines[count:]))

    @property
    def description(self) -> str:
        """The text of the description, with a newline after each line."""
        texts = (plain_text.split_bom(line)[1].rstrip("\r\n").removeprefix("#") for line in self.head)
        return "".join(f"{unquote(plain_text.readable(line))}\n" for line in texts)

    @property
    def values(self) -> dict[str, str]:
        """The options in the order of the file. If a key is repeated, the last value counts."""
        return {key: value for key, value in map(_option, self.body) if key}

    @property
    def problems(self) -> tuple[Problem, ...]:
        """The problems in the file: lines that are not options, and repeated keys."""
        problems, line_numbers = [], dict[str, int]()
        for number, line in enumerate(self.body, len(self.head) + 1):
            key, value = _option(line)
            if not key and stripped(line) and not stripped(line).startswith("#"):
                cause = f"'{visible(stripped(line))}' is not an option; write 'KEY: VALUE'"
                problems.append(Problem(number, cause))
            elif key and key in line_numbers:
                earlier = line_numbers[key]
                cause = f"'{visible(key)}' is already set in line {earlier}; only the last one takes effect"
                problems.append(Problem(number, cause))
            elif cause := comments.doubt(key, value):
                problems.append(Problem(number, cause))
            line_numbers[key] = number
        return tuple(problems)

    @property
    def line_numbers(self) -> dict[str, int]:
        """The number of the last line that sets each option."""
        return {_option(line)[0]: number for number, line in enumerate(self.body, len(self.head) + 1)}

    def with_description(self, text: str) -> OptionsFile:
        """Returns the same options with another description. An empty text removes the description."""
        new = f"{text.rstrip()}\n" if text.strip() else ""
        if new == self.description:
            return self
        newline = line_ending((*self.head, *self.body, "\n")[0])
        head = tuple(f"#{_encoded(line)}{newline}" for line in new.split("\n")[:-1])
        return OptionsFile(head, (*(plain_text.split_bom(line)[1] for line in self.body[:1]), *self.body[1:]))

    def changed(self, settings: Mapping[str, str], delete: Iterable[str] = ()) -> OptionsFile:
        """Returns a copy with some options set and others removed. New options are added at the end.

        Raises ``ParameterError`` for a value that is not a single line.
        """
        current = self.values
        updates = {
            key: single_line(key, value) for key, value in settings.items() if current.get(key) != value
        }
        deleted, written = set(delete), set[str]()
        body: list[str] = []
        for line in self.body:
            key, _ = _option(line)
            if key in updates:
                if key not in written:
                    body.append(f"{key}: {updates[key]}{line_ending(line)}")
                written.add(key)
            elif not key or key not in deleted:
                body.append(line)
        head, newline = list(self.head), line_ending((*self.head, *self.body, "\n")[0])
        if body and _is_comment(body[0]):
            body.insert(0, newline)  # without a blank line, the comment would become part of the description
        new = [f"{key}: {value}{newline}" for key, value in updates.items() if key not in written]
        last = body or head
        if new and last and not last[-1].endswith("\n"):
            last[-1] += newline
        return OptionsFile(tuple(head), (*body, *new))

    def render(self) -> str:
        """Returns the text of the file."""
        return "".join((*self.head, *self.body))


def _option(line: str) -> tuple[str, str]:
    """Returns the key and value of a line, or two empty strings if it is not an option."""
    key, colon, value = stripped(line).partition(":")
    if not colon or key.startswith("#"):
        return "", ""
    return stripped(key), comments.split(stripped(key), stripped(value))[0]


def _is_comment(line: str) -> bool:
    return plain_text.split_bom(line)[1].startswith("#")


def _encoded(line: str) -> str:
    """Returns one line of the description with its special characters escaped."""
    return "".join(quote(c) if c == "%" or not c.isprintable() else c for c in line)
