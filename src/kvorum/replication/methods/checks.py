"""Finds the errors in replication.cfg. Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from kvorum.api.declaration.file_entries import keys_of
from kvorum.core.entry_checks import SCHEDULE, EntryType, Key, Known, Named, check_sections, missing
from kvorum.core.guest_types import GuestType
from kvorum.core.plain_text import visible
from kvorum.core.sections import Problem, Section
from kvorum.replication.methods.job_list import CreateParameters
from kvorum.replication.records.config import GUARDS, NO_BOOT_TEST, NO_SYNC, SYNC

_ID = re.compile(r"[0-9]{1,99}-[0-9]+")


def _whole(job: Section, known: Known) -> Iterator[Problem]:
    if not _ID.fullmatch(job.id):
        cause = f"'{job.id}' is not a job's id; write the VM's id and a number, such as 100-0"
        yield Problem(job.line, visible(cause), fatal=True)
    elif "remove_job" not in job.options:  # such a job outlives its guest
        for problem in missing(job.line, job.id, Named.GUEST, [job.id.partition("-")[0]], known):
            yield replace(problem, fatal=True)
        yield from _own_node(job, known)
        yield from _only_for_vms(job, known)


def _own_node(job: Section, known: Known) -> Iterator[Problem]:
    """A guest may have moved to its job's target. The job is then reversed, if ``source`` says how."""
    vmid, target = int(job.id.partition("-")[0]), job.options.get("target", "")
    is_reversible = job.options.get("source", target) != target
    for type in GuestType if not is_reversible and target in known.names(Named.NODE) else ():
        if known.text(type.config_path(target, vmid)):
            cause = f"target: {type.label(vmid)} is on node '{target}' itself; choose another node"
            yield Problem(job.line_of("target"), cause, fatal=True)


def _only_for_vms(job: Section, known: Known) -> Iterator[Problem]:
    vmid, is_sync = int(job.id.partition("-")[0]), job.options.get("mode") == SYNC
    causes = {"mode": NO_SYNC} if is_sync else {}
    causes |= {"boot-test": NO_BOOT_TEST} if "boot-test" in job.options else {}
    paths = (GuestType.CONTAINER.config_path(node, vmid) for node in known.names(Named.NODE))
    if causes and any(map(known.text, paths)):
        yield from (Problem(job.line_of(key), f"{key}: {cause}") for key, cause in causes.items())


def _job_type() -> EntryType:
    keys = keys_of(CreateParameters, ("id", "type"))
    keys["target"] = Key(names=Named.NODE, required=True)
    keys["source"] = Key(names=Named.NODE)
    keys["schedule"] = SCHEDULE
    keys["disable"] = replace(keys["disable"], vital=True)
    return EntryType(keys, _whole)


_TYPES = {"local": _job_type()}


def problems(text: str, known: Known) -> list[Problem]:
    """Returns the errors in replication.cfg."""
    file = GUARDS.parse(text)
    # The lists show every section with a valid id, whatever its type.
    listed = {section.line: section.id for section in file.sections if _ID.fullmatch(section.id)}
    return [
        replace(
            problem, entry=problem.entry if _ID.fullmatch(problem.entry) else listed.get(problem.line, "")
        )
        for problem in check_sections(file, _TYPES, known)
    ]
