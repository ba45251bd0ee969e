"""Parses, edits and renders /etc/network/interfaces without losing a line (interfaces(5)).

Every line belongs to a ``Block``. An edit changes only the lines of the edited interface. A comment belongs
to a stanza if it is directly above the stanza or directly below its options, with no blank line in between.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from kvorum.core.plain_text import indented, line_ending, lines, readable, stripped

_KEYWORDS = (
    "iface", "auto", "mapping", "source", "source-directory", "rename", "template", "no-auto-down",
    "no-scripts", "vlan",
)  # fmt: skip
_STANZA_START = re.compile(rf"(?P<word>{'|'.join(_KEYWORDS)}|allow-\S+)(?:\s+(?P<rest>.*))?", re.DOTALL)
_OPTION = re.compile(r"(?P<key>[A-Za-z][\w.-]*)(?:\s+(?P<value>.*))?", re.DOTALL)
_INDENT = "\t"
_OLD_NAMES = {"slaves": "bond-slaves"}
"""Maps old option names to their current names. The old names predate ifupdown2 and ifenslave 2."""
_REPEATABLE = frozenset({"address", "netmask"})
"""Options that a stanza may repeat, once for each address. An edit changes only the first occurrence."""


class InterfacesError(ValueError):
    """The file can't be changed as requested. The message says why."""


@dataclass(frozen=True, slots=True)
class Block:
    """One stanza of the file. ``word`` is its keyword, such as ``iface`` or ``auto``.

    A block with an empty ``word`` holds the lines before the first stanza. All lines include their newlines.
    """

    word: str
    words: tuple[str, ...]
    """The words after ``word`` in the same line."""
    lines: tuple[str, ...]
    """The lines from the stanza's header to its last option, and any comment directly after that option."""
    above: tuple[str, ...] = ()
    """The comment directly above the stanza."""
    below: tuple[str, ...] = ()
    """The blank lines and free-standing comments between this stanza and the next one."""

    @property
    def iface(self) -> str:
        """The interface's name if this is an ``iface`` stanza, otherwise an empty string."""
        return self.words[0] if self.word == "iface" and self.words else ""

    @property
    def family(self) -> str:
        """The address family of an ``iface`` stanza: ``inet`` or ``inet6``.

        ifupdown2 allows a stanza to omit the family, which then defaults to ``inet``.
        """
        return self.words[1] if len(self.words) > 1 else "inet"

    @property
    def method(self) -> str:
        """The address method of an ``iface`` stanza, such as ``static``, ``manual`` or ``dhcp``."""
        return self.words[2] if len(self.words) > 2 else "manual"

    @property
    def options(self) -> list[tuple[str, str]]:
        """The options in order, with their original spelling. Keys may be repeated."""
        return [
            (match["key"], stripped(match["value"] or ""))
            for line in _logical_lines(self.lines[1:])
            if not _is_comment(line) and (match := _OPTION.fullmatch(stripped(line)))
        ]

    @property
    def comments(self) -> str:
        """The comments within the stanza, without their ``#``."""
        return "".join(f"{stripped(line)[1:]}\n" for line in self.lines[1:] if _is_comment(line))


@dataclass(frozen=True, slots=True)
class Interfaces:
    """The parsed content of /etc/network/interfaces. It is immutable: an edit returns a new object."""

    blocks: tuple[Block, ...]
    _stanzas: Mapping[str, tuple[Block, ...]] = field(init=False, compare=False, repr=False)
    _automatic: frozenset[str] = field(init=False, compare=False, repr=False)

    def __post_init__(self) -> None:
        stanzas: dict[str, list[Block]] = {}
        for block in self.blocks:
            if block.iface:
                stanzas.setdefault(block.iface, []).append(block)
        automatic = (block.words for block in self.blocks if block.word in ("auto", "allow-auto"))
        object.__setattr__(self, "_stanzas", {name: tuple(blocks) for name, blocks in stanzas.items()})
        object.__setattr__(self, "_automatic", frozenset(word for words in automatic for word in words))

    @classmethod
    def parse(cls, text: str) -> Interfaces:
        """Parse the text. This never fails, and lines that are not understood are preserved."""
        blocks: list[Block] = []
        current: list[str] = []
        word, words, above = "", (), []  # type: tuple[str, tuple[str, ...], list[str]]
        continued = False
        for line in lines(text):
            match = None if continued else _STANZA_START.fullmatch(stripped(line).rstrip("\\"))
            if match:
                next_above = _pop_trailing_comments(current)
                blocks.append(_block(word, words, above, current))
                word, words = match["word"], tuple((match["rest"] or "").split())
                above, current = next_above, []
            current.append(line)
            continued = _is_continued(line)
        blocks.append(_block(word, words, above, current))
        return cls(tuple(block for block in blocks if block.lines or block.below))

    def render(self) -> str:
        """Returns the text of the file. Parts that were not edited are unchanged byte for byte."""
        return "".join(line for b in self.blocks for line in (*b.above, *b.lines, *b.below))

    def names(self) -> tuple[str, ...]:
        """Returns the interfaces that have a stanza, in the order of the file."""
        return tuple(self._stanzas)

    def stanzas(self, name: str) -> tuple[Block, ...]:
        """Returns the ``iface`` stanzas of an interface, usually one per address family."""
        return self._stanzas.get(name, ())

    def automatic(self, name: str) -> bool:
        """Returns whether the interface is started at boot."""
        return name in self._automatic

    def automatic_names(self) -> tuple[str, ...]:
        """Returns the interfaces that are started at boot, in the order of their ``auto`` lines."""
        return tuple(name for b in self.blocks if b.word in ("auto", "allow-auto") for name in b.words)

    def hotplug(self, name: str) -> bool:
        """Returns whether the interface is started when its device appears."""
        return any(block.word == "allow-hotplug" and name in block.words for block in self.blocks)

    def sources(self) -> tuple[str, ...]:
        """Returns the paths in the ``source`` and ``source-directory`` lines, without reading those files."""
        return tuple(
            " ".join(block.words) for block in self.blocks if block.word in ("source", "source-directory")
        )

    def without(self, name: str) -> Interfaces:
        """Remove an interface's stanzas and its entry in ``auto``.

        Raises ``InterfacesError`` if the interface has no stanza.
        """
        if not self.stanzas(name):
            raise InterfacesError(
                f"interface '{name}' is not configured in /etc/network/interfaces: it does not exist there"
            )
        return self.without_start(name)._drop(self.stanzas(name))

    def with_automatic(self, name: str, automatic: bool) -> Interfaces:
        """Returns a copy with the interface's autostart at boot turned on or off."""
        if automatic == self.automatic(name):
            return self
        if not automatic:
            return self.without_start(name)
        index = next((n for n, block in enumerate(self.blocks) if block.iface == name), len(self.blocks))
        blocks = list(self.blocks)
        above: tuple[str, ...] = ()
        if index < len(blocks):
            above, blocks[index] = blocks[index].above, replace(blocks[index], above=())
        new = Block("auto", (name,), (f"auto {name}{self._line_ending()}",), above)
        return Interfaces((*blocks[:index], new, *blocks[index:]))

    def with_stanza(
        self,
        name: str,
        family: str,
        method: str,
        settings: Mapping[str, str],
        delete: Iterable[str] = (),
        comments: str | None = None,
    ) -> Interfaces:
        """Create or change an interface's stanza for one address family.

        An interface may have several stanzas of the same family. An existing option is changed in the stanza
        that contains it, and new options are added to the first stanza. Option names match in either spelling
        (``bridge-ports`` or ``bridge_ports``). If ``comments`` is given, it replaces the existing comments.
        """
        stanzas = [block for block in self.stanzas(name) if block.family == family]
        if not stanzas:
            return self._with_new_stanza(name, family, method, settings, comments)
        if comments == "".join(readable(block.comments) for block in stanzas):
            comments = None
        remaining, deleted_keys = (
            {key_of(key): (key, value) for key, value in settings.items()},
            set(map(key_of, delete)),
        )
        changed: dict[int, Block] = {}
        for block in reversed(stanzas):
            existing_keys = {key_of(key) for key, _ in block.options}
            is_first = block is stanzas[0]
            block_settings = {
                key: remaining.pop(key)
                for key in list(remaining)
                if is_first or (key in existing_keys and key not in _REPEATABLE)
            }
            block_deletions = deleted_keys if is_first else deleted_keys - _REPEATABLE
            block_comments = comments if is_first or comments is None else ""
            new_method = method if is_first or method != "static" else block.method
            new = _changed_stanza(block, new_method, block_settings, block_deletions, block_comments)
            changed[id(block)] = new if block is self.blocks[-1] else _add_blank_line_if_needed(new)
        return Interfaces(tuple(changed.get(id(block), block) for block in self.blocks))

    def with_command(self, name: str, key: str, command: str) -> Interfaces:
        """Returns a copy in which an interface's first stanza has one more command, such as ``up``."""
        first = self.stanzas(name)[0]
        new = _changed_stanza(first, first.method, {"": (key, command)}, (), None)  # "" replaces no option
        return Interfaces(tuple(new if block is first else block for block in self.blocks))

    def without_stanza(self, name: str, family: str) -> Interfaces:
        """Returns a copy without the interface's stanza for the given address family."""
        return self._drop([block for block in self.stanzas(name) if block.family == family])

    def _with_new_stanza(
        self, name: str, family: str, method: str, settings: Mapping[str, str], comments: str | None
    ) -> Interfaces:
        """Add a new stanza, preceded by a blank line.

        It goes after the interface's last stanza, or at the end of the file if the interface has none.
        """
        newline = self._line_ending()
        blocks = list(self.blocks)
        positions = [number for number, block in enumerate(blocks, 1) if block.iface == name]
        index = positions[-1] if positions else len(blocks)
        below: tuple[str, ...] = ()
        if index:
            previous = blocks[index - 1]
            if positions:
                below = previous.below or (newline,)
                previous = replace(previous, below=())
            text = [*previous.lines, *previous.below]
            if not text[-1].endswith("\n"):
                text[-1] += newline
            if stripped(text[-1]):
                text.append(newline)
            count = len(previous.lines)
            blocks[index - 1] = replace(previous, lines=tuple(text[:count]), below=tuple(text[count:]))
        empty = Block(
            "iface", (name, family, method), (f"iface {name} {family} {method}{newline}",), (), below
        )
        options = {key_of(key): (key, value) for key, value in settings.items()}
        new = _changed_stanza(empty, method, options, frozenset(), comments)
        return Interfaces((*blocks[:index], new, *blocks[index:]))

    def _drop(self, removed: Iterable[Block]) -> Interfaces:
        """Remove blocks and their own comments. Free-standing comments after a block are preserved."""
        ids = {id(block) for block in removed}
        remaining: list[Block] = []
        for block in self.blocks:
            if id(block) not in ids:
                remaining.append(block)
                continue
            trailing = list(block.below)
            while trailing and not stripped(trailing[0]):
                del trailing[0]
            if trailing and remaining:
                remaining[-1] = replace(remaining[-1], below=(*remaining[-1].below, *trailing))
            elif trailing:
                remaining.append(Block("", (), (), (), tuple(trailing)))
        if remaining and id(self.blocks[-1]) in ids:
            below = list(remaining[-1].below)
            while below and not stripped(below[-1]):  # blank lines that preceded the removed block
                del below[-1]
            remaining[-1] = replace(remaining[-1], below=tuple(below))
        return Interfaces(tuple(remaining))

    def without_start(self, name: str) -> Interfaces:
        """Returns a copy in which no ``auto`` or ``allow-`` line names the interface."""
        blocks, empty_blocks = [], []
        for block in self.blocks:
            if block.word.startswith(("auto", "allow-")) and name in block.words:
                other_names = tuple(word for word in block.words if word != name)
                if not other_names:
                    empty_blocks.append(block)
                else:
                    header = f"{block.word} {' '.join(other_names)}{line_ending(block.lines[0])}"
                    block = replace(block, words=other_names, lines=(header, *block.lines[1:]))
            blocks.append(block)
        return Interfaces(tuple(blocks))._drop(empty_blocks)

    def _line_ending(self) -> str:
        """Returns the line ending of the file."""
        first = next((line for block in self.blocks for line in (*block.lines, *block.below)), "\n")
        return line_ending(first)


def key_of(option: str) -> str:
    """Returns an option's normalized name: in lower case, with dashes, and with old names replaced."""
    normalized = option.replace("_", "-").lower()
    return _OLD_NAMES.get(normalized, normalized)


def _block(word: str, words: tuple[str, ...], above: list[str], raw_lines: list[str]) -> Block:
    """Returns the ``Block`` for one stanza.

    ``raw_lines`` starts with the stanza's header. It is split after the stanza's last option and any comment
    directly below that option. The first part becomes ``Block.lines``, and the rest becomes ``Block.below``.
    """
    last = max(
        (n for n, line in enumerate(raw_lines, 1) if stripped(line) and not _is_comment(line)), default=0
    )
    if word:
        while last < len(raw_lines) and stripped(raw_lines[last]):
            last += 1
    return Block(word, words, tuple(raw_lines[:last]), tuple(above), tuple(raw_lines[last:]))


def _pop_trailing_comments(raw_lines: list[str]) -> list[str]:
    """Remove and return the comment lines at the end of ``raw_lines``. They belong to the next stanza."""
    index = len(raw_lines)
    while index and _is_comment(raw_lines[index - 1]) and not indented(raw_lines[index - 1]):
        index -= 1
    if index and _is_continued(raw_lines[index - 1]):
        index = len(raw_lines)
    above = raw_lines[index:]
    del raw_lines[index:]
    return above


def _add_blank_line_if_needed(block: Block) -> Block:
    """Add a blank line below a stanza if its last comment would otherwise belong to the next stanza."""
    if block.below or not _pop_trailing_comments(list(block.lines)):
        return block
    return replace(block, below=(line_ending(block.lines[0]),))


def _is_comment(line: str) -> bool:
    return stripped(line).startswith("#")


def _is_continued(line: str) -> bool:
    return line.rstrip("\r\n").endswith("\\")


def _logical_lines(raw_lines: Iterable[str]) -> Iterable[str]:
    """Yields logical lines. A line that ends with a backslash is joined with the next one."""
    pending = ""
    for line in raw_lines:
        if _is_continued(line):
            pending += line.rstrip("\r\n")[:-1] + " "
            continue
        yield pending + line
        pending = ""
    if pending:
        yield pending


def _changed_stanza(
    block: Block,
    method: str,
    settings: Mapping[str, tuple[str, str]],
    delete: Iterable[str],
    comments: str | None,
) -> Block:
    """Returns an edited copy of a stanza.

    ``settings`` holds the options to add or change, such as ``{"bridge-ports": ("bridge_ports", "eth0")}``.
    Each key is an option's name as ``key_of`` normalizes it. Each pair holds the spelling to use if the
    option is new, and the option's value. ``delete`` holds the normalized names of the options to remove.
    """
    newline = line_ending(block.lines[0])
    remaining, deleted_keys, seen_keys = dict(settings), set(delete) - settings.keys(), set[str]()
    words, header = (block.words[0], block.family, method), block.lines[0]
    if method != block.method:
        header = f"iface {' '.join(words)}{newline}"
    new_lines: list[str] = [header]
    for physical_lines in _physical_line_groups(block.lines[1:]):
        logical_line = "".join(_logical_lines(physical_lines))
        if _is_comment(logical_line):
            new_lines += physical_lines if comments is None else []
            continue
        match = _OPTION.fullmatch(stripped(logical_line))
        key = key_of(match["key"]) if match else ""
        if match and key in remaining:
            value = remaining.pop(key)[1]
            is_unchanged = _normalized_value(value) == _normalized_value(match["value"] or "")
            new_lines += physical_lines if is_unchanged else [f"{_INDENT}{match['key']} {value}{newline}"]
            seen_keys.add(key)
        elif (
            match
            and (key in deleted_keys or key in settings)
            and not (key in _REPEATABLE and key in seen_keys)
        ):
            seen_keys.add(key)
        else:
            new_lines += physical_lines
    new_lines += [f"{_INDENT}{key} {value}{newline}" for key, value in remaining.values()]
    new_lines += [f"#{line}{newline}" for line in (comments or "").removesuffix("\n").split("\n") if comments]
    terminated = [line if line.endswith("\n") else line + newline for line in new_lines[:-1]]
    last = (
        new_lines[-1]
        if new_lines[-1].endswith("\n") or len(new_lines) == len(block.lines)
        else new_lines[-1] + newline
    )
    return replace(block, words=words if method != block.method else block.words, lines=(*terminated, last))


def _normalized_value(value: str) -> list[str]:
    """Normalize an option's value for comparison: split it into words, and map booleans to ``1`` or ``0``."""
    words = value.split()
    if len(words) == 1 and words[0].lower() in ("1", "yes", "on", "true"):
        return ["1"]
    return ["0"] if len(words) == 1 and words[0].lower() in ("0", "no", "off", "false") else words


def _physical_line_groups(raw_lines: Iterable[str]) -> Iterable[list[str]]:
    """Yields a list for each logical line: its first physical line and any continuation lines."""
    group: list[str] = []
    for line in raw_lines:
        group.append(line)
        if not _is_continued(line):
            yield group
            group = []
    if group:
        yield group
