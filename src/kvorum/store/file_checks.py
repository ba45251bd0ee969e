"""Runs the ``check`` of declared files against the rest of the store, and caches the results.

    for problem in FileChecks(store, files).problems("jobs.cfg"):
        log.warning("jobs.cfg %s", problem)

A result is reused until the file changes, or until one of the check's questions gets another answer. So an
error also appears and vanishes when a node, a guest or another file changes.
"""

from __future__ import annotations

import datetime
import functools
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import cast

from kvorum.core.entry_checks import Named
from kvorum.core.memo import MemoEach
from kvorum.core.plain_text import lines, readable, stripped
from kvorum.core.sections import Problem
from kvorum.store.api import File, Store
from kvorum.store.cluster_files import ClusterFile, ClusterFiles

SHOWN = 20
"""The most errors of one file that are logged or listed."""


def shown(problems: Sequence[Problem]) -> list[Problem]:
    """Returns the first ``SHOWN`` problems, and one more that counts the rest."""
    rest = problems[SHOWN:]
    count = [Problem(first.line, f"{len(rest)} more errors follow, from this line on") for first in rest[:1]]
    return [*problems[:SHOWN], *count]


class _Questions:
    """Implements ``Known``, and records each question with its answer."""

    def __init__(self, path: str, store: Store, names: Callable[[Named], Collection[str]]) -> None:
        self.path, self._store, self._names = path, store, names
        self._asked: dict[Hashable, tuple[Callable[[], object], object]] = {}

    def names(self, kind: Named) -> Collection[str]:
        return self._ask(("names", kind), lambda: self._names(kind))

    def text(self, path: str) -> str:
        file = self._ask(("file", path), lambda: self._store.read(path))
        return file.text if file else ""

    def published(self, key: str) -> Mapping[str, bytes]:
        return self._ask(("published", key), lambda: dict(self._store.published(key)))

    def today(self) -> datetime.date:
        return self._ask("today", datetime.date.today)

    def are_current(self) -> bool:
        """Returns whether all questions still have the same answers."""
        return all(find() == answer for find, answer in self._asked.values())

    def _ask[T](self, question: Hashable, find: Callable[[], T]) -> T:
        if question not in self._asked:
            self._asked[question] = find, find()
        return cast(T, self._asked[question][1])


@dataclass(frozen=True, slots=True)
class _Result:
    file: File
    questions: _Questions
    problems: tuple[Problem, ...]


class FileChecks:
    """Finds the errors in the files that people edit."""

    def __init__(self, store: Store, files: ClusterFiles) -> None:
        self.files, self._store = files, store
        self._results: dict[str, _Result] = {}
        self._definer = functools.cache(files.definer)
        self._defined: MemoEach[Named, File | None, frozenset[str]] = MemoEach(
            lambda kind, file: frozenset(self._definer(kind).defines[kind](file.text if file else None))
        )

    def find(self, path: str) -> ClusterFile | None:
        """Returns the declaration of a file that has a check."""
        return self.files.find_checked(path, self._store)

    def problems(self, path: str) -> tuple[Problem, ...]:
        """Returns the errors in a file, in the order of their lines. A missing file has none."""
        if due := self._due(path):
            self._results[path] = self._check(*due)
        return self._known(path)

    async def problems_soon(self, path: str) -> tuple[Problem, ...]:
        """Like ``problems``, but a slow check leaves the event loop free."""
        if due := self._due(path):
            check = functools.partial(self._check, *due)
            self._results[path] = await run(check) if (run := due[0].run) else check()
        return self._known(path)

    def _known(self, path: str) -> tuple[Problem, ...]:
        return result.problems if (result := self._results.get(path)) else ()

    def _due(self, path: str) -> tuple[ClusterFile, File] | None:
        file, last = self._store.read(path), self._results.get(path)
        if last is not None and last.file == file and last.questions.are_current():
            return None
        if file is None or (declared := self.find(path)) is None or declared.check is None:
            self._results.pop(path, None)
            return None
        return declared, file

    def _check(self, declared: ClusterFile, file: File) -> _Result:
        assert declared.check is not None
        questions, text = _Questions(file.path, self._store, self._names), file.text
        found = [
            Problem(number, "a carriage return does not end a line; save the file with newlines")
            for number, line in enumerate(lines(text) if "\r" in text else (), 1)
            if "\r" in stripped(line)
        ]
        found += (replace(each, cause=readable(each.cause)) for each in declared.check(text, questions))
        return _Result(file, questions, tuple(sorted(found, key=lambda each: each.line)))

    def without_effect(self, path: str) -> set[str]:
        """Returns the names of a file's entries that an error leaves without effect."""
        return {problem.entry for problem in self.problems(path) if problem.fatal}

    async def of_this_node(self) -> Mapping[str, tuple[Problem, ...]]:
        """Returns the errors by path, in the cluster's files and those of this node and its guests."""
        paths = self.files.checked_paths(self._store)
        for path in self._results.keys() - set(paths):
            del self._results[path]
        return {path: problems for path in paths if (problems := await self.problems_soon(path))}

    def _names(self, kind: Named) -> Collection[str]:
        if kind is Named.NODE:
            return frozenset((self._store.node, *self._store.membership.nodes))
        if kind is Named.GUEST:
            return frozenset(
                path.rpartition("/")[2].partition(".")[0] for path in self._store.guests().values()
            )
        return self._defined.of(kind, self._store.read(self._definer(kind).path))
