"""Reports errors in the cluster's configuration files as soon as a file is written.

The store accepts a file even if it has errors, so that an administrator's edits are never lost. An invalid
entry does not affect the other entries. Each node logs the errors to its journal, and one node also writes
them to the cluster log.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from kvorum.core.plain_text import lines, readable, stripped
from kvorum.notifications.conditions import is_reporter
from kvorum.store import File, Store
from kvorum.store.cluster_files import ClusterFiles

log = logging.getLogger(__name__)


def problems(files: ClusterFiles, path: str, text: str) -> tuple[str, ...]:
    """Returns a message for each error in a file. Each message names the file and the line."""
    declared = files.find(path)
    if declared is None or declared.check is None:
        return ()
    line_numbers = (n for n, line in enumerate(lines(text), 1) if "\r" in stripped(line))
    line_errors = [
        f"line {n}: a carriage return does not end a line; save the file with newlines" for n in line_numbers
    ]
    return tuple(readable(f"{path} {problem}") for problem in (*line_errors, *declared.check(text)))


async def watch(store: Store, files: ClusterFiles, on_new_error: Callable[[str], None]) -> None:
    """Log the errors in the cluster's files, now and after each change.

    If a change introduces a new error, ``on_new_error`` is also called with its message. To avoid duplicates,
    only the online node with the lowest id calls ``on_new_error``.
    """
    last_problems = {
        path: _file_problems(files, path, store.read(path)) for path in files.checked_paths(store)
    }
    for messages in last_problems.values():
        for message in messages:
            log.warning("%s", message)
    async for change in store.watch():
        if change.directory:
            continue
        old, new = last_problems.get(change.path, ()), _file_problems(files, change.path, change.file)
        if new or old:
            last_problems[change.path] = new
        for message in new:
            if message not in old:
                log.warning("%s", message)
                if is_reporter(store.membership, store.node):
                    on_new_error(message)


def _file_problems(files: ClusterFiles, path: str, file: File | None) -> tuple[str, ...]:
    return problems(files, path, file.text) if file is not None else ()
