"""Defines what the steps of a move share: the names on both sides, and the plan that the user reads."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum
from urllib.parse import unquote

from kvorum.core.entry_checks import words
from kvorum.core.plain_text import visible
from kvorum.core.sections import Section, SectionFile
from kvorum.store import Edit
from kvorum.workflows.pve_import.archive import Archive

SUFFIX = "-moved"
"""What an old name gets if the cluster uses it for something else."""


class Part(Enum):
    """The parts of a plan, with their headings."""

    ADOPTED = "Adopted"
    LATER = "Added by 'pvenode move-in confirm'"
    PRESENT = "Already here"
    LEFT_OUT = "Left out"
    NOTE = "Note"


class Plan:
    """Collects the lines of a plan. Names with the same label share a line."""

    def __init__(self, headings: Mapping[Part, str] | None = None) -> None:
        self._headings = headings or {}
        self._lines: dict[Part, dict[str, list[str]]] = {part: {} for part in Part}

    def add(self, part: Part, label: str, *names: object) -> None:
        """Add a sentence, or names to the list ``label``."""
        self._lines[part].setdefault(label, []).extend(map(str, names))

    def lines(self, part: Part) -> list[str]:
        """Returns the lines of one part."""
        return [
            visible(f"{label}: {', '.join(dict.fromkeys(names))}" if names else label)
            for label, names in self._lines[part].items()
        ]

    def render(self) -> Iterator[str]:
        """Yields the text's lines."""
        for part in Part:
            if lines := self.lines(part):
                yield from (f"{self._headings.get(part, part.value)}:", *(f"  - {line}" for line in lines))


@dataclass(slots=True)
class Move:
    """One old node's move into this node. The steps fill in its fields."""

    edit: Edit
    archive: Archive
    old: str
    """The old node's name."""
    nodes: Mapping[str, str]
    """Maps each old node that has moved in, including this one, to its node here."""
    plan: Plan = field(default_factory=Plan)
    storages: dict[str, str] = field(default_factory=dict)
    """Maps each old storage that this node has to its id here."""
    arriving: set[int] = field(default_factory=set)
    """The VMs and containers that this move adds."""
    present: set[int] = field(default_factory=set)
    """The old cluster's guests that an earlier move has added."""
    new: set[str] = field(default_factory=set)
    """The ACL paths of the storages, mappings and pools that this move adds."""
    handled: set[str] = field(default_factory=set)
    """The archive's files that a step has dealt with. The plan names the others."""

    @property
    def node(self) -> str:
        """This node's name."""
        return self.edit.store.node

    @property
    def has_other_guests(self) -> bool:
        """Whether the cluster has guests that are not from the old one."""
        return not {*map(int, self.edit.store.guests())} <= self.arriving | self.present

    def text(self, path: str) -> str:
        """Returns the text of an old file, which the plan then does not name as left out."""
        self.handled.add(path)
        return self.archive.text(path)

    def copy(self, path: str, target: str = "") -> bool:
        """Copy an old file, unless the cluster has one. Returns whether it was copied."""
        self.handled.add(path)
        if path not in self.archive.store or self.edit.exists(target or path):
            return False
        self.edit.write(target or path, self.archive.store[path])
        return True

    def copy_secret(self, template: str, old: str, new: str) -> None:
        """Give a new entry the old one's secret. A former entry of that name may have left another."""
        self.edit.delete(template.format(name=new))
        self.copy(template.format(name=old), template.format(name=new))

    def sections(self, path: str, parse: Callable[[str], SectionFile]) -> list[Section]:
        """Returns the entries of an old file. The plan names lines that belong to no entry in effect."""
        file, found = parse(self.text(path)), dict[tuple[str, str], Section]()
        for section in file.sections:
            if not section.id or found.setdefault((section.type, section.id), section) is not section:
                self.plan.add(
                    Part.LEFT_OUT, f"unreadable or repeated entries of {path}, in line", section.line
                )
        for problem in file.problems:
            self.plan.add(Part.LEFT_OUT, f"unreadable or repeated entries of {path}, in line", problem.line)
        return [section.rewritten(("comment",), _decoded) for section in found.values()]

    def append(self, path: str, section: Section, id: str = "") -> None:
        """Add an old entry at the end of a file, with its comments. ``id`` renames it."""
        text = self.edit.text(path)
        gap = "" if not text else "\n" if text.endswith("\n") else "\n\n"
        body = "".join((*section.above, f"{section.type}: {id or section.id}\n", *section.body[1:]))
        self.edit.write(path, f"{text}{gap}{body.rstrip()}\n")

    def node_list(self, text: str) -> list[str]:
        """Returns the nodes of an old list such as ``a:2,b`` that have moved in, by their names here."""
        items = (word.partition(":") for word in words(text))
        found = {self.nodes[name]: colon + rest for name, colon, rest in items if name in self.nodes}
        return [name + priority for name, priority in found.items()]

    def with_storages(self, value: str) -> str:
        """Returns a setting's value, in whose volume ids the storages have their ids here."""
        return re.sub(
            r"(?<![^\s,=])([A-Za-z][\w.-]*)(?=:[\w.-])", lambda id: self.storages.get(id[1], id[1]), value
        )


def _decoded(comment: str) -> str:
    """Returns a percent-encoded comment as one line of plain text, which is how Kvorum stores an entry's."""
    try:
        text = re.sub(r"[\r\n\t]+", " ", unquote(comment, errors="strict")).strip()
    except UnicodeError:
        return comment
    return text if text and text.isprintable() else comment


def free_name(name: str, is_free: Callable[[str], bool]) -> str:
    """Returns the first of ``NAME``, ``NAME-moved``, ``NAME-moved2`` and so on that ``is_free`` accepts."""
    count, candidate = 1, name
    while not is_free(candidate):
        candidate = f"{name}{SUFFIX}{count if count > 1 else ''}"
        count += 1
    return candidate


def renamed(old: str, new: str) -> str:
    """Returns an entry's name for the plan."""
    return old if old == new else f"{old} (as {new})"


def joined(present: str, more: Iterable[str], name: Callable[[str], str] = str) -> str:
    """Returns a list with those items of ``more`` whose ``name`` it lacks."""
    new = [word for word in more if name(word) not in map(name, words(present))]
    return ",".join((*words(present), *new)) if new else present
