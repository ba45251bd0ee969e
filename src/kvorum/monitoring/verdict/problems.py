"""Turns the verdicts about backups into entries of the list of problems."""

from __future__ import annotations

from dataclasses import replace

from kvorum.backup.jobs.overdue import BackupState, Failure
from kvorum.core.problems import Case, Object, Problem, ProblemType, Severity, Trait, View
from kvorum.guests.model.registry import owners
from kvorum.monitoring.verdict.codes import Code, Level
from kvorum.monitoring.verdict.verdict import Statement, Verdict
from kvorum.monitoring.verdict.verdict_reader import Verdicts
from kvorum.store import Store

CHECK = "backups"

BACKUP_FAILED = ProblemType(
    "backup-failed",
    Severity.ERROR,
    values="vmid job reason upid",
    message="The last backup of {guest} failed: {reason}.{of_job}",
    remedy="Mend the cause, and back the {noun} up again.{of_log}",
    page_message="The last backup of {guest} failed: {reason}.",
    page_remedy="Mend the cause, and back it up again.",
    button="protect",
    view=View(guest="timeline", datacenter="backups"),
    cases={
        "job": Case(
            page_message="Job {job} has failed to back up {guest}: {reason}.",
            page_remedy="Mend the cause, and run the job again.",
            button="",
            view=View(datacenter="backups"),
        ),
    },
    traits=Trait.RISKS_DATA,
    manual="backup.md",
)
BACKUP_OVERDUE = ProblemType(
    "backup-overdue",
    Severity.WARNING,
    values="vmid job",
    message="{guest} has no recent backup, although it has a backup job.{of_job}",
    remedy="Back the {noun} up now, and check that its node is on at the job's time.",
    page_message="{guest} has no recent backup, although it has a backup job.",
    button="protect",
    view=View(guest="timeline", datacenter="backups"),
    cases={
        "job": Case(
            page_message="Job {job} has no recent backup of {guest}.",
            button="",
            view=View(datacenter="backups"),
        ),
    },
    traits=Trait.RISKS_DATA,
    manual="backup.md",
)
BACKUP_MISSING = ProblemType(
    "backup-missing",
    Severity.ERROR,
    values="vmid job",
    message="No backup of {guest} is left, although it has a backup job.{of_job}",
    remedy="Back the {noun} up now, and find out what has removed its backups.",
    page_message="No backup of {guest} is left, although it has a backup job.",
    button="protect",
    view=View(guest="timeline", datacenter="backups"),
    cases={
        "job": Case(
            page_message="No backup of {guest} by job {job} is left.",
            button="",
            view=View(datacenter="backups"),
        ),
    },
    traits=Trait.RISKS_DATA,
    manual="backup.md",
)
BACKUP_TEST_FAILED = ProblemType(
    "backup-test-failed",
    Severity.ERROR,
    values="vmid job cause",
    message="The newest backup of {guest} has failed its restore test.{of_job}",
    remedy="Back the {noun} up again, and test the new backup.",
    page_message="The newest backup of {guest} has failed its restore test.",
    view=View(guest="timeline", datacenter="backups"),
    cases={
        "damaged": Case(
            message="The newest backup of {guest} is damaged.{of_job}",
            remedy="Back the {noun} up again. On a restic storage, run 'pvesm repair STORAGE' first.",
            page_message="The newest backup of {guest} is damaged.",
            page_remedy="Back it up again. Repair a restic storage first.",
        ),
        "job": Case(page_message="The newest backup of {guest} by job {job} has failed its restore test."),
    },
    traits=Trait.RISKS_DATA,
    manual="backup.md",
)


async def find_problems(store: Store, verdicts: Verdicts) -> list[Problem]:
    """Returns a problem for each guest of this node whose backup is broken."""
    local = [vmid for vmid, node in owners(store.guests()).items() if node == store.node]
    return [
        _problem(verdict, verdict.backup[0])
        for verdict in verdicts.of_backups(local).values()
        if verdict.backup_level is Level.BROKEN
    ]


def _failure_of(record: BackupState, job: str | None) -> Failure:
    """Returns why a job, or else the guest's last backup, has failed. Nodes with 0.6 record no reason."""
    failure = record.jobs.get(job or "", record).failure
    return failure if isinstance(failure, Failure) else Failure("the log of its task has the cause")


def _problem(verdict: Verdict, finding: Statement) -> Problem:
    vmid, noun = verdict.facts.vmid, verdict.type.noun
    declared = {
        Code.BACKUP_FAILED: BACKUP_FAILED,
        Code.BACKUP_OVERDUE: BACKUP_OVERDUE,
        Code.BACKUP_MISSING: BACKUP_MISSING,
        Code.BACKUP_TEST_FAILED: BACKUP_TEST_FAILED,
    }[finding.code]
    # The guest's other backups may be fine, so the entry says which job has the fault.
    of_job = "" if finding.job is None else f" This concerns job '{finding.job}'."
    cause = "damaged" if finding.cause == "damaged" else None
    failure = _failure_of(verdict.facts.record, finding.job)
    problem = declared.at(
        Object.guest(vmid),
        vmid=vmid,
        guest=f"{noun} {vmid}",
        noun=noun,
        job=finding.job,
        of_job=of_job,
        cause=cause,
        reason=failure.reason.rstrip("."),
        upid=failure.upid or None,
        of_log=failure.upid and f" The log has the details: pvenode task log '{failure.upid}'",
    )
    return replace(problem, reason=failure.cause) if declared is BACKUP_FAILED else problem
