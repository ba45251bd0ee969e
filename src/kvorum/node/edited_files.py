"""Reports errors in the cluster's configuration files: in the logs, and in the list of problems.

The store accepts a file even if it has errors, so that an administrator's edits are never lost. An invalid
entry does not affect the other entries. Each node logs the errors to its journal, and one node also writes
them to the cluster log. Only its own node checks the file of a node or a guest.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial

from kvorum.core import sections
from kvorum.core.entry_checks import Named
from kvorum.core.plain_text import visible
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.notifications.conditions import is_reporter
from kvorum.store import Store
from kvorum.store.file_checks import FileChecks, shown

log = logging.getLogger(__name__)

_MAX_ERRORS_IN_LOOP = 1000

ENTRY_WITHOUT_EFFECT = ProblemType(
    "entry-without-effect",
    Severity.ERROR,
    values="file line reason",
    message="An entry in {file} can't take effect, because of line {line}: {reason}.",
    remedy="Correct the entry in {file}, or remove it.",
    view=View(guest="summary", storage=True, node="shell"),
    manual="reference/files.md",
)
LINE_WITHOUT_EFFECT = ProblemType(
    "line-without-effect",
    Severity.WARNING,
    values="file line reason",
    message="Line {line} of {file} does not work as it is written: {reason}.",
    remedy="Correct the line in {file}, or remove it.",
    view=View(guest="summary", storage=True, node="shell"),
    manual="reference/files.md",
)
JOB_LACKS_STORAGE = ProblemType(
    "job-lacks-storage",
    Severity.ERROR,
    values="job storage",
    message="Backup job {job} can't write to {storage}, because no storage for backups has that name.",
    remedy="Add the storage again, or give the job another one with 'pvesh set /cluster/backup/{job}'.",
    page_remedy="Add the storage again, or edit the job and choose another place.",
    view=View(datacenter="backups"),
    manual="backup.md",
)


async def watch(store: Store, checks: FileChecks, on_new_error: Callable[[str], None]) -> None:
    """Log the errors in the cluster's files, now and after each change.

    If a change introduces a new error, ``on_new_error`` is also called with its message. To avoid duplicates,
    only the online node with the lowest id does this for the files that all nodes check.
    """
    version = -1
    while version != store.version:  # a change during a slow check would have no event
        version = store.version
        last = dict(await checks.of_this_node())
    for path, problems in last.items():
        for message in (f"{path} {problem}" for problem in shown(problems)):
            log.warning("%s", message)
    async for change in store.watch():
        declared = None if change.directory else checks.find(change.path)
        if declared is None or declared.check is None or not declared.is_checked_here(change.path, store):
            continue
        if declared.defines:  # entries of other files may name what this file defines
            old, last = last, dict(await checks.of_this_node())
            new = last
        else:
            old = {change.path: last.pop(change.path, ())}
            new = {change.path: found} if (found := await checks.problems_soon(change.path)) else {}
            last |= new
        for path, problems in new.items():
            compare = partial(_new_messages, path, before := old.get(path, ()), problems)
            is_long = len(before) + len(problems) > _MAX_ERRORS_IN_LOOP
            for message in await asyncio.to_thread(compare) if is_long else compare():
                log.warning("%s", message)
                if _object(checks, path) != Object.cluster() or is_reporter(store.membership, store.node):
                    on_new_error(message)


async def find_problems(checks: FileChecks) -> list[Problem]:
    """Returns the errors in the files as entries for the list of problems."""
    return [
        _entry(_object(checks, path), path, problem)
        for path, problems in (await checks.of_this_node()).items()
        for problem in shown(problems)
    ]


def _new_messages(path: str, old: Sequence[sections.Problem], now: Sequence[sections.Problem]) -> list[str]:
    """Returns the messages for a file's new errors. An error that has moved to another line is not new."""

    def identity(problem: sections.Problem) -> tuple[str, str]:
        return problem.entry, re.sub(r"\bline \d+", "line", problem.cause)

    known, new = Counter(map(identity, old)), []
    for problem in now:
        known[identity(problem)] -= 1
        if known[identity(problem)] < 0:
            new.append(problem)
    return [f"{path} {problem}" for problem in shown(new)]


def _object(checks: FileChecks, path: str) -> Object:
    declared = checks.find(path)
    parts = declared.parts(path) if declared else {}
    if parts.get("vmid", "").isdecimal():
        return Object.guest(int(parts["vmid"]))
    return Object.node(parts["node"]) if "node" in parts else Object.cluster()


def _entry(object: Object, path: str, problem: sections.Problem) -> Problem:
    file, line, reason = f"/etc/pve/{path}", problem.line, problem.cause.rstrip(".")
    if problem.missing and problem.missing[0] == Named.BACKUP_STORAGE:  # usually a removal, and no edit
        return JOB_LACKS_STORAGE.at(object, job=visible(problem.entry), storage=visible(problem.missing[1]))
    if problem.fatal:
        return ENTRY_WITHOUT_EFFECT.at(object, file=file, line=line, reason=reason)
    return LINE_WITHOUT_EFFECT.at(object, file=file, line=line, reason=reason)
