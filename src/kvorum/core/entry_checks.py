"""Checks the entries of a hand-edited file against their declared keys and the rest of the cluster. No I/O.

    JOB = EntryType({"schedule": Key(CalendarEvent.parse, required=True), "node": Key(names=Named.NODE)})
    problems = check_sections(SectionFile.parse(text), {"vzdump": JOB}, known)

``store/cluster_files.py`` says where the problems are shown. The work grows linearly with the file.
"""

from __future__ import annotations

import datetime
import difflib
import enum
import functools
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Protocol

from kvorum.core import comments, property_string
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.memo import TextMemo
from kvorum.core.plain_text import lines, stripped, visible
from kvorum.core.sections import Problem, Section, SectionFile, Settings, duplicate_problem

SUGGESTIONS = 20
"""How many unknown names in one file are compared with the known names. Each comparison is slow."""
_STEM = 7
"""Words that share this many first letters are near misses, such as ``protected`` and ``protection``."""


class Named(enum.StrEnum):
    """The kinds of objects that an entry can name. The values appear in messages."""

    NODE = "node"
    GUEST = "VM"
    STORAGE = "storage"
    BACKUP_STORAGE = "storage for backups"
    POOL = "pool"
    USER = "user"
    GROUP = "group"
    REALM = "realm"
    PCI_MAPPING = "PCI mapping"
    USB_MAPPING = "USB mapping"
    DIRECTORY_MAPPING = "directory mapping"
    HA_GROUP = "HA group"
    HA_RESOURCE = "HA resource"
    TARGET = "target"


class Known(Protocol):
    """Answers a check's questions about the rest of the cluster."""

    path: str
    """The file that is being checked."""

    def names(self, kind: Named) -> Collection[str]:
        """Returns the names of all objects of one kind."""

    def text(self, path: str) -> str:
        """Returns the text of another file in /etc/pve, or "" if it does not exist."""

    def published(self, key: str) -> Mapping[str, bytes]:
        """Returns what each node has published about itself (see ``Store.publish``)."""

    def today(self) -> datetime.date:
        """Returns the date in the node's time zone."""


def words(text: str) -> list[str]:
    """Returns the items of a list, which are separated by commas, semicolons or blanks."""
    return re.findall(r"[^,;\s]+", text)


def one_of(*choices: str) -> Callable[[str], str]:
    """Returns a ``Key.parse`` that accepts only these words."""

    def parse(text: str) -> str:
        if text not in choices:
            raise ValueError(f"'{text}' is not one of {', '.join(choices)}")
        return text

    return parse


def ignoring_case(parse: Callable[[str], object]) -> Callable[[str], object]:
    """Returns a ``Key.parse`` that also accepts capital letters."""
    return lambda text: parse(text.lower())


@dataclass(frozen=True, slots=True)
class Key:
    """Declares an option of an entry."""

    parse: Callable[[str], object] = str
    """Raises ``ValueError`` with a sentence for an invalid value."""
    names: Named | None = None
    """The kind of object that the value names."""
    required: bool = False
    vital: bool = False
    """Whether a wrong value leaves the whole entry without effect. A required key is always vital."""
    repeated: bool = False
    doubt: Callable[[str], object] = str
    """Raises ``ValueError`` for a valid value that has another effect than it seems to have."""


FLAG = Key(property_string.boolean)
SCHEDULE = Key(CalendarEvent.parse, vital=True, doubt=CalendarEvent.checked)


@dataclass(frozen=True, slots=True)
class EntryType:
    """Declares a type of section."""

    keys: Mapping[str, Key] = field(default_factory=dict)
    whole: Callable[[Section, Known], Iterable[Problem]] = lambda section, known: ()
    """Returns the errors that concern several options, or the entry's name."""
    name: Callable[[str], object] = str
    """Raises ``ValueError`` for a name that the API refuses. Such an entry works, but can't be changed."""


@dataclass(frozen=True, slots=True)
class Guard:
    """Declares a key that switches an entry off or protects something. A near miss counts as this key."""

    key: str
    values: str = ""
    """A pattern for the values with which a near miss counts, in any case. A flag has none, and takes all."""
    opposite: str = ""
    """The key with which other files say the opposite of this flag."""

    def value_in(self, word: str, value: str) -> str:
        """Returns the value that the line ``word value`` gives to this key, or "" if it means another key."""
        if is_near_miss(word, self.key):
            if self.values:
                return value if re.fullmatch(self.values, value, re.IGNORECASE) else ""
            return value or "1"
        if not (self.opposite and is_near_miss(word, self.opposite)):
            return ""
        if value.lower() in property_string.NO:
            return "1"
        return "0" if value.lower() in ("", *property_string.YES) else value


ENABLED, DISABLE = Guard("enabled", opposite="disable"), Guard("disable", opposite="enabled")
BOOLEAN = "|".join(sorted(property_string.YES | property_string.NO))
"""The ``Guard.values`` of a flag for which an unreadable value would stop the whole entry."""


def is_near_miss(word: str, key: str) -> bool:
    """Returns whether a word is ``key`` apart from its case, its quotes, one typing error or its ending."""
    word, key = word.strip("\"'").lower().replace("_", "-"), key.replace("_", "-")
    if word == key or (len(key) >= _STEM and word[:_STEM] == key[:_STEM]):
        return True
    if abs(len(word) - len(key)) > 1:
        return False
    same = next((n for n, pair in enumerate(zip(word, key, strict=False)) if pair[0] != pair[1]), len(key))
    word, key = word[min(same, len(word)) :], key[min(same, len(word)) :]
    return word[1:] in (key, key[1:]) or word == key[1:] or word == key[1::-1] + key[2:]


@dataclass(frozen=True)
class Guards:
    """Reads a section file so that ``enable 0`` stops a job, and ``TFA type=oath`` demands a second factor.

    Ignoring such a line would do the opposite of what it says. A line with the correct key always wins. All
    readers of the file and its check must use ``parse``, and all edits ``changed``.
    """

    by_type: Mapping[str, tuple[Guard, ...]]

    def parse(self, text: str, parse: Callable[[str], SectionFile] = SectionFile.parse) -> SectionFile:
        """Parse a file. The near misses appear in ``Section.options``, and the text stays as it is."""
        file = parse(text)
        if strays := set(self._strays(file)):
            written = lines(file.render())
            file = parse("".join("\t" * (n in strays) + line for n, line in enumerate(written, 1)))
            bodies = (
                tuple(written[each.line - 1 : each.line - 1 + len(each.body)]) for each in file.sections
            )
            restored = (replace(each, body=body) for each, body in zip(file.sections, bodies, strict=True))
            file = replace(file, sections=tuple(restored))
        return replace(file, sections=tuple(map(self._as_meant, file.sections)))

    def changed(self, section: Section, settings: Settings, delete: Collection[str] = ()) -> Section:
        """Like ``Section.changed``, but also removes the near misses of the keys that it sets or removes."""
        mistyped = (
            name for _, name, key, _ in self._near_misses(section) if key in settings or key in delete
        )
        return section.changed(settings, {*delete, *mistyped})

    def _as_meant(self, section: Section) -> Section:
        options, offsets = dict(section.options), dict(section.offsets)
        for number, name, key, value in self._near_misses(section):
            if key not in options or offsets[key] == number - section.line:
                options.pop(name, None)
                options[key], offsets[key] = value, number - section.line
        return section if options == section.options else replace(section, options=options, offsets=offsets)

    def _near_misses(self, section: Section) -> Iterator[tuple[int, str, str, str]]:
        """Yields the line number, the written key, and the key and the value that were meant."""
        for number, name, written in section.entries():
            key, value = self._meant(section.type, f"{name} {written}")
            if key and (key != name or written.startswith(("=", ":"))):
                yield number, name, key, value

    @functools.cached_property
    def _meant(self) -> Callable[[str, str], tuple[str, str]]:
        return TextMemo(self._meaning).of

    def _meaning(self, type: str, line: str) -> tuple[str, str]:
        word, value = (*re.split(r"[\s=:]+", stripped(line), maxsplit=1), "")[:2]
        meanings = ((guard.key, guard.value_in(word, value)) for guard in self.by_type.get(type, ()))
        return next((meaning for meaning in meanings if meaning[1]), ("", ""))

    def _strays(self, file: SectionFile) -> Iterator[int]:
        """Yields the numbers of lines such as an unindented ``tfa: type=oath``, which look like headers."""
        type = ""
        for section in file.sections:
            if self._meant(type, comments.split("", section.body[0])[0])[0]:
                yield section.line
            else:
                type = section.type
            if not all(map(stripped, section.below)):  # a blank line ends the entry
                type = ""


class Speller:
    """Suggests known names for unknown ones, at most ``SUGGESTIONS`` times."""

    def __init__(self) -> None:
        self._left = SUGGESTIONS

    def similar(self, word: str, known: Collection[str]) -> str:
        """Returns the known name that is most like ``word``, or "". Of equal ones, the first counts."""
        self._left -= 1
        if self._left < 0:
            return ""
        word = word[:40].lower()
        close = sorted(difflib.get_close_matches(word, known))  # difflib alone prefers server2 to server1
        return max(close, key=lambda name: difflib.SequenceMatcher(None, name, word).ratio(), default="")

    def advice(self, word: str, known: Collection[str]) -> str:
        """Returns the end of a message about an unknown name."""
        if similar := self.similar(word, known):
            return f"write '{similar}'"
        return f"known: {', '.join(known)}" if len(known) <= 10 else "remove it"


def missing(line: int, key: str, kind: Named, names: Iterable[str], known: Known) -> Iterator[Problem]:
    """Yields a problem for each of ``names`` that does not exist."""
    for name in names:
        if name not in known.names(kind):
            yield Problem(line, visible(f"{key}: there is no {kind} '{name}'"), missing=(kind, name))


def check_sections(file: SectionFile, types: Mapping[str, EntryType], known: Known) -> list[Problem]:
    """Returns all errors in a section file, in the order of their lines."""
    problems, first_lines, speller = list(file.problems), dict[str, int](), Speller()
    for section in file.sections:
        if not section.id:
            problems.append(replace(section.problems[0], fatal=True))
        elif (type := types.get(section.type)) is None:
            cause = f"'{section.type}' is not a type of entry; {speller.advice(section.type, types)}"
            problems.append(Problem(section.line, visible(cause), fatal=True))
        elif (first := first_lines.setdefault(section.id, section.line)) != section.line:
            problems.append(replace(duplicate_problem(section, first), entry=section.id))
        else:
            found = (*_options(section, type, known, speller), *type.whole(section, known))
            found += tuple(_name(section, type))
            problems += (replace(each, entry=section.id) for each in (*found, *check_layout(section)))
    return sorted(problems, key=lambda problem: problem.line)


def check_layout(section: Section) -> Iterator[Problem]:
    """Yields the lines that probably don't mean what they seem to."""
    for number, key, value in section.entries():
        if (cause := comments.doubt(key, value)) and not _is_corrected(section, number, key, value):
            yield Problem(number, cause)


def _options(section: Section, type: EntryType, known: Known, speller: Speller) -> Iterator[Problem]:
    repeated = {
        number for number, key, _ in section.entries() if key in type.keys and type.keys[key].repeated
    }
    yield from (
        each for each in section.problems if not (each.line in repeated and "set twice" in each.cause)
    )
    corrected = corrections(section)
    for number, written, text in section.entries():
        name, value = written, text
        if number in corrected:
            _, name, value = corrected[number]
            yield Problem(number, read_as(written, name, value))
        if (key := type.keys.get(name)) is None:
            yield Problem(number, unknown_key(name, type.keys, speller))
        elif not value:
            yield from () if key.required or _is_valid(key, "") else (Problem(number, no_value(name)),)
        elif key.repeated or number == section.line_of(name):
            for problem in _value(number, name, value, key, known):
                yield replace(problem, fatal=key.vital or key.required)
            yield from _doubts(number, name, value, key) if key.doubt is not str else ()
            if key.parse == CalendarEvent.parse and _has_ended(section, value, known):
                cause = f"{name}: no day from today on matches '{value}', so the job never runs"
                yield Problem(number, visible(cause), fatal=True)
    for name, key in type.keys.items():
        if key.required and name not in section.options:
            yield Problem(section.line, f"{name}: it is missing or empty", fatal=True)


def corrections(section: Section) -> dict[int, tuple[str, str, str]]:
    """Returns the near misses that ``Guards`` has followed, by line: written key, meant key, value."""
    meant = {section.line_of(name): (name, value) for name, value in section.options.items()}
    return {
        number: (written, *meant[number])
        for number, written, text in section.entries()
        if meant.get(number, (written, text)) != (written, text)
    }


def _is_corrected(section: Section, line: int, key: str, value: str) -> bool:
    """Returns whether ``Guards`` has read a line such as ``enabled = 0`` without its ``=``."""
    return line == section.line_of(key) and section.options.get(key, value) != value


def _name(section: Section, type: EntryType) -> Iterator[Problem]:
    try:
        type.name(section.id)
    except ValueError as error:
        cause = f"the API and the commands refuse the name '{section.id}' ({error}); rename the entry here"
        yield Problem(section.line, visible(cause))


def _is_valid(key: Key, value: str) -> bool:
    try:
        key.parse(value)
    except ValueError:
        return False
    return bool(value) or key.names is None


def _has_ended(job: Section, schedule: str, known: Known) -> bool:
    """Returns whether a job is enabled, but its valid schedule has no further run."""
    is_enabled = job.flag("enabled", True, invalid=False) and not job.flag("disable", invalid=True)
    is_valid = _is_valid(SCHEDULE, schedule)
    return is_enabled and is_valid and not CalendarEvent.parse(schedule).occurs_from(known.today())


def _doubts(line: int, name: str, value: str, key: Key) -> Iterator[Problem]:
    try:
        if _is_valid(key, value):  # an invalid value is reported already
            key.doubt(value)
    except ValueError as error:
        yield Problem(line, visible(f"{name}: {error}"))


def no_value(key: str) -> str:
    """Returns the message for a known key that stands alone on its line."""
    return f"{key}: it has no value, so it is ignored; add the value, or remove the line"


def read_as(written: str, key: str, value: str) -> str:
    """Returns the message for a near miss of a ``Guard``. Only a flag's value is certainly not secret."""
    line = f"{key} {value if re.fullmatch(BOOLEAN, value.lower()) else '…'}"
    return visible(f"'{re.sub('(?<=[=:]).*', '', written)}' is read as '{line}'; write it that way")


def unknown_key(name: str, keys: Collection[str], speller: Speller) -> str:
    """Returns the message for an unknown key. It leaves out the value, which may be a secret."""
    word = re.split("[=:]", name)[0]
    if word != name and word in keys:
        return f"'{word}' is ignored; write a blank between the key and its value"
    return visible(f"{word}: it is unknown and ignored; {speller.advice(word, keys)}")


def _value(line: int, name: str, value: str, key: Key, known: Known) -> Iterator[Problem]:
    try:
        key.parse(value)
    except ValueError as error:
        yield Problem(line, visible(f"{name}: {error}"))
    else:
        if key.names is not None:
            yield from missing(line, name, key.names, [value], known)
