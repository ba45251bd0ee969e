"""The API method that returns the last self-test's report. It runs in pveproxy."""

from __future__ import annotations

from typing import NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, Parameters, Privilege, method
from kvorum.workflows.selftest import report, runs


class ReportParameters(Parameters):
    anonymous: Boolean = Field(
        False,
        description="Leave out names, addresses and error messages, and add the hardware, for a bug report.",
    )


class SelfTestRow(TypedDict):
    """One result. ``subject`` is a storage or a bridge. ``code`` and ``values`` say the same as ``text``."""

    check: report.Check
    node: str
    subject: str
    result: report.Result
    code: str
    values: dict[str, str]
    text: str


class SelfTestReport(TypedDict):
    """The last self-test. ``cut`` and ``power`` name a node that the user must now switch off or on."""

    running: bool
    rows: list[SelfTestRow]
    text: str
    started: NotRequired[int]
    cut: NotRequired[str]
    power: NotRequired[str]


@method("GET", "/kvorum/cluster/selftest", permission=Privilege("/", "Sys.Audit"),
        commands=(Command("pvecm selftest-report"),))  # fmt: skip
async def last_report(ctx: Context, p: ReportParameters) -> SelfTestReport:
    """Show the result of the last self-test."""
    running = bool(runs.running_on(ctx.store))
    if (found := report.read(ctx.store)) is None:
        return {"running": running, "rows": [], "text": "No self-test has run yet; run 'pvecm selftest'.\n"}
    found = report.anonymous(found) if p.anonymous else found
    rows = [
        SelfTestRow(
            check=row.check, node=row.node, subject=row.subject, result=row.result, code=row.code,
            values={**row.values, "nodes": ", ".join(row.nodes)}, text=row.text,
        )
        for row in found.rows
    ]  # fmt: skip
    text = report.table(found, is_running=running) + (report.hardware_text(found) if p.anonymous else "")
    answer = SelfTestReport(running=running, rows=rows, text=text, started=found.started)
    if running and found.waits_for:
        answer[found.waits_for] = found.node
    return answer
