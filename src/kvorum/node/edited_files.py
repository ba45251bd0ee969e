"""Reports errors in the cluster's configuration files as soon as a file is written.

The store accepts a file even if it has errors, so that an administrator's edits are never lost. An invalid
entry does not affect the other entries. Each node logs the errors to its journal, and one node also writes
them to the cluster log.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping
from functools import partial

from kvorum.access.files import domains_cfg, user_cfg
from kvorum.access.files.user_cfg import UserConfig
from kvorum.core import sections
from kvorum.core.options_file import OptionsFile
from kvorum.core.plain_text import lines, readable, stripped
from kvorum.ha import config as ha_config
from kvorum.ha.config import FENCING, GROUPS, RESOURCES, RULES
from kvorum.node import datacenter, node_config
from kvorum.notifications import matching
from kvorum.notifications.conditions import is_reporter
from kvorum.storage import StorageConfig, StorageError
from kvorum.store import File, Store

log = logging.getLogger(__name__)


def _storage_problems(text: str) -> Iterable[object]:
    try:
        return [message.removeprefix("storage.cfg ") for message in StorageConfig.parse(text).problems]
    except StorageError as error:
        return [
            (f"{str(error).removeprefix('storage.cfg ')}; no storage can be used until the file is corrected")
        ]


_CHECKS: Mapping[str, Callable[[str], Iterable[object]]] = {
    "storage.cfg": _storage_problems,
    user_cfg.FILE: lambda text: UserConfig.parse(text).problems,
    datacenter.FILE: datacenter.problems,
    "notifications.cfg": matching.problems,
    **dict.fromkeys((domains_cfg.FILE, "jobs.cfg", "replication.cfg"), sections.problems),
    **{path: partial(ha_config.problems, path) for path in (RESOURCES, GROUPS, RULES, FENCING)},
}


def problems(path: str, text: str) -> tuple[str, ...]:
    """Returns a message for each error in a file. Each message names the file and the line."""
    check = _CHECKS.get(path)
    if check is None and path.startswith("nodes/") and path == node_config.path(path.split("/")[1]):
        check = _option_problems
    if check is None:
        return ()
    line_numbers = (n for n, line in enumerate(lines(text), 1) if "\r" in stripped(line))
    line_errors = [
        f"line {n}: a carriage return does not end a line; save the file with newlines" for n in line_numbers
    ]
    return tuple(readable(f"{path} {problem}") for problem in (*line_errors, *check(text)))


async def watch(store: Store, on_new_error: Callable[[str], None]) -> None:
    """Log the errors in the cluster's files, now and after each change.

    If a change introduces a new error, ``on_new_error`` is also called with its message. To avoid duplicates,
    only the online node with the lowest id calls ``on_new_error``.
    """
    last_problems = {path: _file_problems(path, store.read(path)) for path in _CHECKS}
    for messages in last_problems.values():
        for message in messages:
            log.warning("%s", message)
    async for change in store.watch():
        if change.directory:
            continue
        old, new = last_problems.get(change.path, ()), _file_problems(change.path, change.file)
        if new or old:
            last_problems[change.path] = new
        for message in new:
            if message not in old:
                log.warning("%s", message)
                if is_reporter(store.membership, store.node):
                    on_new_error(message)


def _file_problems(path: str, file: File | None) -> tuple[str, ...]:
    return problems(path, file.text) if file is not None else ()


def _option_problems(text: str) -> Iterable[object]:
    return OptionsFile.parse(text).problems
