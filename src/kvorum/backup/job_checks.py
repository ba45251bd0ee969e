"""Finds the errors in jobs.cfg, and reports the jobs in vzdump.cron, which Kvorum does not run. No I/O."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from kvorum.api.access.checks import SYNC_JOB
from kvorum.api.declaration.file_entries import keys_of
from kvorum.api.tasks.scheduler import GUARDS
from kvorum.backup import snapshot_jobs
from kvorum.backup.jobs import JOB_TYPE, coverage, scripts, settings
from kvorum.backup.methods.jobs import JobId, JobParameters
from kvorum.backup.methods.options import CHOOSE_GUESTS, BackupParameters
from kvorum.backup.methods.snapshot_jobs import JobSettings
from kvorum.backup.options import AUTO
from kvorum.core.calendar_event import CalendarEvent
from kvorum.core.entry_checks import SCHEDULE, EntryType, Key, Known, Named, check_sections, missing, words
from kvorum.core.plain_text import lines, stripped, visible
from kvorum.core.sections import Problem, Section
from kvorum.store import restore_marker

CRON_FILE = "vzdump.cron"
_MAXFILES = "'maxfiles' has no effect in this file; write 'prune-backups keep-last={}' instead"
_DAYS = ("sun", "mon", "tue", "wed", "thu", "fri", "sat", "sun")


def _whole(job: Section, known: Known) -> Iterator[Problem]:
    options = job.options
    if "schedule" not in options:
        example = " ".join(options[key] for key in ("dow", "starttime") if key in options) or "sat 02:00"
        cause = f"the job has no 'schedule', so it never runs; write 'schedule {example}'"
        yield Problem(job.line, visible(cause), fatal=True)
    yield from _guests(job, known)
    if "maxfiles" in options:
        yield Problem(job.line_of("maxfiles"), visible(_MAXFILES.format(options["maxfiles"])))
    storages = dict.fromkeys(("second-storage", "offsite-storage"), Named.BACKUP_STORAGE)
    for key, kind in {"second-node": Named.NODE, **storages}.items():
        if options.get(key, AUTO) != AUTO:  # the job still makes the first copy
            yield from missing(job.line_of(key), key, kind, [options[key]], known)
    yield from scripts.problems(job, known)


def _guests(job: Section, known: Known) -> Iterator[Problem]:
    if coverage.selections(job.options) != 1:
        yield Problem(job.line, CHOOSE_GUESTS, fatal=True)
    for key in ("vmid", "exclude"):  # the job still serves the other guests
        vmids = filter(str.isdecimal, words(job.options.get(key, "")))
        if not known.text(restore_marker.RECORD):  # a job keeps the guests that are yet to come back
            yield from missing(job.line_of(key), key, Named.GUEST, vmids, known)


def _job_type() -> EntryType:
    # A run validates all options of vzdump, and does not start if one is invalid.
    keys = keys_of(JobParameters) | keys_of(BackupParameters, vital=True)
    for key, kind in (("node", Named.NODE), ("pool", Named.POOL), ("storage", Named.BACKUP_STORAGE)):
        keys[key] = replace(keys[key], names=kind)
    keys["enabled"] = replace(keys["enabled"], vital=True)
    keys["mailto"] = replace(keys["mailto"], vital=False)  # a run leaves out an invalid address
    keys["exclude-path"] = Key(repeated=True)
    keys["schedule"] = SCHEDULE
    keys |= {name: Key(partial(settings.check, name)) for name in settings.TUNING}
    return EntryType(keys, _whole, keys_of(JobId)["id"].parse)


def _snapshot_job_type() -> EntryType:
    keys = keys_of(JobSettings, vital=True)
    name = keys.pop("id").parse
    keys["pool"] = replace(keys["pool"], names=Named.POOL)
    keys["schedule"] = replace(SCHEDULE, required=True)
    keys[snapshot_jobs.RULES_KEY] = replace(keys[snapshot_jobs.RULES_KEY], required=True)
    keys["comment"] = Key()
    return EntryType(keys, _guests, name)


_TYPES = {JOB_TYPE: _job_type(), snapshot_jobs.JOB_TYPE: _snapshot_job_type(), "realm-sync": SYNC_JOB}


def problems(text: str, known: Known) -> list[Problem]:
    """Returns the errors in jobs.cfg."""
    return check_sections(GUARDS.parse(text), _TYPES, known)


def cron_problems(text: str, known: Known) -> Iterator[Problem]:
    """Yields each job of vzdump.cron, with the command that creates it in jobs.cfg."""
    for number, line in enumerate(map(stripped, lines(text)), 1):
        if line and not line.startswith("#") and not re.match(r"\w+\s*=", line):
            cause = f"Kvorum does not run this file; create the job with: {_command(line)}"
            yield Problem(number, visible(f"{cause}; then delete the line"), fatal=True)


def _command(line: str) -> str:
    """Converts a line such as ``0 2 * * 6 root vzdump 100 --storage nas`` to a command."""
    try:
        parts = shlex.split(line[:4096], comments=True)
    except ValueError:
        parts = []
    start = next((n for n, word in enumerate(parts) if word.rpartition("/")[2] == "vzdump"), len(parts))
    arguments = parts[start + 1 :]
    arguments = arguments[
        : next((n for n, word in enumerate(arguments) if re.match(r"\d?[>|&;]", word)), None)
    ]
    count = next((n for n, word in enumerate(arguments) if word.startswith("-")), len(arguments))
    guests = ["--vmid", ",".join(arguments[:count])] if count else []
    schedule = _schedule(parts[: start - 1]) or "SCHEDULE"
    return shlex.join(
        ["pvesh", "create", "/cluster/backup", "--schedule", schedule, *guests, *arguments[count:]]
    )


def _schedule(fields: list[str]) -> str:
    """Converts cron's five fields to a calendar event. Returns "" if no event means the same."""
    if len(fields) != 5 or any("/" in field and not field.startswith("*/") for field in fields):
        return ""
    minute, hour, day, month, weekdays = (field.replace("-", "..") for field in fields)
    # Given both kinds of days, cron runs on either, and a calendar event only on days that match both.
    if ("*" not in (day, weekdays)) or "/" in day + month + weekdays:
        return ""
    weekdays = re.sub("[0-7]", lambda digit: _DAYS[int(digit[0])], weekdays)
    date = "" if day == month == "*" else f"*-{month}-{day}"
    time = f"{hour.zfill(2) if hour.isdigit() else hour}:{minute.zfill(2) if minute.isdigit() else minute}"
    schedule = " ".join(filter(None, (weekdays.strip("*"), date, time)))
    try:
        CalendarEvent.parse(schedule)
    except ValueError:
        return ""
    return schedule
