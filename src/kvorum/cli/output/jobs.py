"""The output formats of ``pvesr``, snapshot jobs and the notifications' status. Scripts parse this output."""

from __future__ import annotations

import datetime
import sys
import time
from typing import Any

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.formats import encode
from kvorum.cli.output.links import columns
from kvorum.cli.output.timeline import replica_word

_LIST = "%-20s %-20s %10s %5s %8s\n"
_COPY = "%-26s %-13s %-10s %18s  %-17s  %s\n"
_ORIGINS = {
    "primary": "the guest's disks",
    "job": "replication job",
    "former-job": "former job",
    "set-aside": "set aside",
    "failover": "before a failover",
    "left": "left on the node",
}
_TARGET = "%-20s %-12s %-8s %6s %20s  %s\n"
_STATUS = "%-10s %-10s %-20s %20s %20s %10s %10s %s\n"


def replications(value: object, presentation: Presentation) -> str:
    """``pvesr list``: one line per replication job, sorted by VM id."""
    text = _LIST % ("JobID", "Target", "Schedule", "Rate", "Enabled") if presentation.header else ""
    for row in _by_guest(value):
        enabled = "no" if row.get("disable") else "yes"
        text += _LIST % (
            row.get("id"), f"local/{row.get('target')}", row.get("schedule") or "*/15",
            row.get("rate") or "-", enabled,
        )  # fmt: skip
    return text


def snapshot_jobs(value: Any, presentation: Presentation) -> str:
    """``pvecm snapshot-job list``: one line per job."""
    if not value:
        return "There is no snapshot job. 'pvecm snapshot-job add auto --all 1' makes one.\n"
    rows = [["Job", "Guests", "Schedule", "Keeps", "Snapshots", "Next run"]]
    for job in value:
        guests = f"pool {job['pool']}" if "pool" in job else job.get("vmid", "all")
        guests += f" but {job['exclude']}" if "exclude" in job else ""
        next_run = "never" if job["enabled"] else "disabled"
        if "next-run" in job:
            next_run = time.strftime("%Y-%m-%d %H:%M", time.localtime(job["next-run"]))
        schedule, rules = job.get("schedule", "-"), job.get("prune-snapshots", "-")
        rows.append([job["id"], guests, schedule, rules, str(job["snapshots"]), next_run])
    return columns(rows)


def pretty(value: object, presentation: Presentation) -> str:
    """``pvesr read``: the job as formatted JSON."""
    return encode(value, "json-pretty")


def replication_status(value: object, presentation: Presentation) -> str:
    """``pvesr status``: the last result of each job on this node.

    Scripts compare the last column with ``OK``. So only a terminal or ``--verbose`` shows more.
    """
    for_people = presentation.verbose or sys.stdout.isatty()
    head = ("JobID", "Enabled", "Target", "LastSync", "NextSync", "Duration", "FailCount", "State")
    text = _STATUS % head if presentation.header else ""
    for row in _by_guest(value):
        state = "SYNCING" if row.get("pid") else str(row.get("error") or "OK")
        if for_people and "catching_up" in row:  # the error is from the target's absence
            state, row = f"catching up, {row['catching_up']} %", {**row, "replica_text": ""}
        if for_people and (seconds := row.get("remaining")):
            state += f", {row.get('phase')}, {datetime.timedelta(seconds=int(str(seconds)))} left"
        if for_people and (replica := str(row.get("replica_text", ""))) and "replica is" not in state:
            if state == row.get("error"):
                replica = replica.partition(f"; job {row.get('id')} fails: ")[0]
            state += f" ({replica})"
        text += _STATUS % (
            row.get("id"), "No" if row.get("disable") else "Yes", f"local/{row.get('target')}",
            _timestamp(row.get("last_sync")), _timestamp(row.get("next_sync"), "pending"),
            row.get("duration") or "-", row.get("fail_count") or 0, state,
        )  # fmt: skip
    return text


def copies(value: object, presentation: Presentation) -> str:
    """``pvesr copies``: one line per copy of a VM, the newest first. The lines without an id come last."""
    text = _COPY % ("ID", "Kind", "Node", "Age", "Origin", "Remarks") if presentation.header else ""
    for row in value if isinstance(value, list) else []:
        at = row.get("time")
        age = datetime.timedelta(seconds=max(0, int(time.time()) - int(at))) if at else "-"
        remarks = [f"{key} {row[key]}" for key in ("job", "lacks") if row.get(key)] + [row.get("note")]
        remarks += [f"has {', '.join(row['recorded'].split())}"] if row.get("recorded") else []
        remarks += ["the newest known state" * bool(row.get("newest"))]
        if row["kind"] == "last-state" and row.get("size"):
            remarks.append(f"takes up to {row['size'] / (1 << 20):.1f} MiB")
        remarks += ["may be all that is left" * bool(row.get("last"))]
        origin, said = _ORIGINS.get(row.get("origin"), "-"), "; ".join(filter(None, remarks))
        line = _COPY % (row.get("copy", "-"), _kind(row), row["node"], age, origin, said)
        text += line.rstrip() + "\n"
    return text


def _kind(row: dict[str, Any]) -> str:
    if row.get("primary"):
        return "present disks"
    return "unknown" if row["kind"] == "unknown" else replica_word(row["kind"], row.get("origin"))


def notification_status(value: object, presentation: Presentation) -> str:
    """``pvecm notifications status``: one line per target and node."""
    text = _TARGET % ("Target", "Node", "State", "Queued", "LastSuccess", "LastError") * presentation.header
    for row in value if isinstance(value, list) else []:
        error = f"{_timestamp(row.get('last-error-time'))} {row.get('last-error', '')}".rstrip()
        success = _timestamp(row.get("last-success"))
        text += _TARGET % (row["target"], row.get("node", "-"), row["state"], row["queued"], success, error)
    return text


def _timestamp(value: object, default: str = "-") -> str:
    return (
        time.strftime("%Y-%m-%d_%H:%M:%S", time.localtime(value))
        if isinstance(value, int) and value
        else default
    )


def _by_guest(value: object) -> list[dict[str, object]]:
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    return sorted(rows, key=lambda row: (int(row.get("guest") or 0), int(row.get("jobnum") or 0)))
