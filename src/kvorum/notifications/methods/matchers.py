"""API methods that list and change matchers."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import Field

from kvorum.core import sections
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.interface import Boolean, Command, Context, NoParameters, method
from kvorum.notifications import matching
from kvorum.notifications.configuration import MATCHER
from kvorum.notifications.methods.models import (
    MODIFY,
    READ,
    USE,
    Changed,
    Common,
    Lines,
    Named,
    Row,
    each,
    find,
    row,
    settings,
    with_digest,
    write,
)
from kvorum.notifications.notifier import configuration
from kvorum.notifications.wording import BUILT_IN

_PATH = "/cluster/notifications/matchers"


class Matcher(Common):
    match_severity: Annotated[Lines, each(matching.severity_rule)] | None = Field(
        None, alias="match-severity", description="The severities to match, such as 'warning,error'."
    )
    match_field: Annotated[Lines, each(matching.field_rule)] | None = Field(
        None, alias="match-field",
        description="The fields to match, such as 'exact:type=vzdump,fencing' or 'regex:hostname=^n[12]$'.",
    )  # fmt: skip
    match_calendar: Annotated[Lines, each(matching.calendar_rule)] | None = Field(
        None, alias="match-calendar", description="The times to match, such as 'mon-fri 9-17'."
    )
    mode: Literal["all", "any"] | None = Field(None, description="Whether all rules must match, or any.")
    invert_match: Boolean | None = Field(
        None, alias="invert-match", description="Invert the result of the rules."
    )
    target: Lines | None = Field(None, description="Targets that get the notifications.")


class MatcherChange(Changed, Matcher):
    pass


@method("GET", _PATH, permission=USE, protected=True, commands=(Command("pvecm notifications matchers"),))
async def matchers(ctx: Context, p: NoParameters) -> list[Row]:
    """Returns a list of all matchers."""
    entries = configuration(ctx.store).matchers.values()
    return [{**row(matcher), "origin": matcher.origin} for matcher in entries]


@method("GET", f"{_PATH}/{{name}}", permission=READ, protected=True)
async def matcher(ctx: Context, p: Named) -> Row:
    """Return a specific matcher."""
    return with_digest(ctx, row(find(configuration(ctx.store).matchers, p.name, MATCHER)))


@method("POST", _PATH, permission=MODIFY, protected=True)
async def create(ctx: Context, p: Matcher) -> None:
    """Create a new matcher."""
    values, _ = settings(p)
    _check_targets(ctx, p)
    await write(ctx, lambda config: config.created(MATCHER, p.name, values))


@method("PUT", f"{_PATH}/{{name}}", permission=MODIFY, protected=True)
async def change(ctx: Context, p: MatcherChange) -> None:
    """Update existing matcher."""
    values, deleted = settings(p)
    _check_targets(ctx, p)
    old = find(configuration(ctx.store).matchers, p.name, MATCHER)
    await write(ctx, lambda config: config.changed(old, values, deleted), p.digest)


@method("DELETE", f"{_PATH}/{{name}}", permission=MODIFY, protected=True)
async def delete(ctx: Context, p: Named) -> None:
    """Remove matcher."""
    old = find(configuration(ctx.store).matchers, p.name, MATCHER)
    if old.origin == "builtin":
        raise KvorumError(f"matcher '{p.name}' is built in and can't be removed; set 'disable' instead")
    await write(ctx, lambda config: config.without(old))


@method("GET", "/cluster/notifications/matcher-fields", permission=READ)
async def fields(ctx: Context, p: NoParameters) -> list[Row]:
    """Returns known notification metadata fields."""
    return [{"name": name} for name in ("type", "hostname", "job-id")]


@method("GET", "/cluster/notifications/matcher-field-values", permission=READ, protected=True)
async def field_values(ctx: Context, p: NoParameters) -> list[Row]:
    """Returns known notification metadata fields and their known values."""
    rows: list[Row] = [{"field": "type", "value": type} for type in BUILT_IN]
    rows += [{"field": "hostname", "value": member.name} for member in ctx.store.membership.members]
    for path in ("jobs.cfg", "replication.cfg"):
        file = ctx.store.read(path)
        for job in sections.parse(file.text) if file is not None else ():
            comment = {"comment": job.options["comment"]} if "comment" in job.options else {}
            rows.append({"field": "job-id", "value": job.id, **comment})
    return rows


def _check_targets(ctx: Context, p: Matcher) -> None:
    targets = configuration(ctx.store).targets
    if unknown := [name for name in p.target or () if name not in targets]:
        raise ParameterError({"target": f"notification target '{unknown[0]}' does not exist"})
