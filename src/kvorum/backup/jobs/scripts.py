"""Tells all nodes whether this node can run the hook scripts of its backup jobs.

A script is a file outside /etc/pve, which only root on that node can see. So each node publishes what it has
found, and the check of jobs.cfg reads the results of all nodes.
"""

from __future__ import annotations

import asyncio
import functools
import logging
from collections.abc import Callable, Iterator

import msgspec

from kvorum.api.tasks.scheduler import FILE
from kvorum.backup.jobs import backup_jobs, watch
from kvorum.core import lenient
from kvorum.core.entry_checks import Known
from kvorum.core.errors import KvorumError
from kvorum.core.plain_text import readable, visible
from kvorum.core.reconciler import Reconciler
from kvorum.core.sections import Problem, Section
from kvorum.storage.host import programs
from kvorum.store import Store

log = logging.getLogger(__name__)

KEY = "backup-scripts"
EVERY_S = 60.0
DEADLINE_S = 5.0
_IS_EXECUTABLE = 'file=$(command -v -- "$1") && test -f "$file" && test -x "$file"'


class Found(msgspec.Struct, frozen=True):
    """What one node has found for one job."""

    script: str
    runs: bool


def problems(job: Section, known: Known) -> Iterator[Problem]:
    """Yields an error if a node that has guests of the job can't run the job's script."""
    if not (script := readable(job.options.get("script", ""))):
        return
    found = {node: _decoded(data).get(readable(job.id)) for node, data in known.published(KEY).items()}
    runs = {node: each.runs for node, each in found.items() if each is not None and each.script == script}
    if failing := sorted(node for node in runs if not runs[node]):
        yield Problem(job.line_of("script"), _cause(script, failing), fatal=len(failing) == len(runs))


def publisher(store: Store, on_new_error: Callable[[str], None]) -> Reconciler:
    """Returns the reconciler that publishes this node's results. No event tells about a changed script."""
    last: dict[str, Found] = {}

    async def step() -> None:
        nonlocal last
        jobs, before = _local_jobs(store), last
        scripts = {id: job.options["script"] for id, job in jobs.items()}
        runs = {script: await asyncio.to_thread(_can_run, script) for script in set(scripts.values())}
        last = {id: Found(readable(script), runs[script]) for id, script in scripts.items()}
        store.keep_published(KEY, msgspec.json.encode(last) if last else None, 3 * EVERY_S)
        for id, found in last.items():
            if not found.runs and found != before.get(id):
                problem = Problem(jobs[id].line_of("script"), _cause(found.script, [store.node]))
                on_new_error(f"{FILE} {problem}")

    def has_scripts() -> bool:
        return any("script" in job.options for job in backup_jobs(store).values())

    return Reconciler("hook scripts", step, on=[store.on_files(FILE)], every_s=EVERY_S, while_=has_scripts)


def _local_jobs(store: Store) -> dict[str, Section]:
    """Returns the enabled jobs that run a script on this node."""
    return {
        readable(id): job
        for id, job in backup_jobs(store).items()
        if "script" in job.options
        and job.options.get("node", store.node) == store.node
        and watch.local_guests(store, [job])
    }


def _can_run(script: str) -> bool:
    """Asks a process that can be killed, because the script may be on a file server that hangs."""
    try:
        programs.run(("/bin/sh", "-c", _IS_EXECUTABLE, "sh", script), DEADLINE_S)
    except (programs.ProgramFailed, ValueError):
        return False
    except (KvorumError, OSError) as error:  # this says nothing about the script
        log.info("can't check the hook script '%s': %s", script, error)
    return True


def _cause(script: str, nodes: list[str]) -> str:
    return visible(
        f"script: '{script}' is no executable file on {', '.join(nodes)}, so the job fails there; "
        "copy the script there, and run chmod +x"
    )


@functools.lru_cache(maxsize=64)
def _decoded(data: bytes) -> dict[str, Found]:
    return lenient.from_json(data, dict[str, Found]) or {}
