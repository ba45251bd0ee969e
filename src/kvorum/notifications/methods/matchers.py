"""API methods that list and change matchers, which choose where each notification is sent."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, Fields, NoParameters, method
from kvorum.api.declaration.result_schema import Marked
from kvorum.core import sections
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.notifications import matching
from kvorum.notifications.configuration import MATCHER, Configuration, Origin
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
from kvorum.notifications.model import FIELDS
from kvorum.notifications.notifier import configuration
from kvorum.notifications.wording import BUILT_IN

_PATH = "/cluster/notifications/matchers"


class Matcher(Common):
    match_severity: Annotated[Lines, each(matching.severity_rule)] | None = Field(
        None,
        alias="match-severity",
        description=(
            "Rules that each match a notification with one of the listed severities, such as 'warning,error'."
        ),
    )
    match_field: Annotated[Lines, each(matching.field_rule)] | None = Field(
        None, alias="match-field",
        description=(
            "Rules that each test a field of the notification, such as 'exact:type=vzdump,fencing' or "
            "'regex:hostname=^n[12]$'."
        ),
    )  # fmt: skip
    match_calendar: Annotated[Lines, each(matching.calendar_rule)] | None = Field(
        None,
        alias="match-calendar",
        description="Rules that each match the local time of the event, such as 'mon-fri 9-17'.",
    )
    mode: Literal["all", "any"] | None = Field(
        None, description="Whether all rules must match (the default), or any one is enough."
    )
    invert_match: Boolean | None = Field(
        None,
        alias="invert-match",
        description="Choose exactly those notifications that the rules don't match.",
    )
    target: Lines | None = Field(
        None, description="The names of the targets that get the matching notifications."
    )


class MatcherChange(Changed, Matcher):
    pass


MatcherRow = Annotated[
    dict[str, object], Fields({"name": str, "origin": Origin | None, "digest": str | None}, Matcher)
]
"""A matcher's settings. The list has ``origin``, and a single matcher has ``digest``."""


@method("GET", _PATH, permission=USE, protected=True, commands=(Command("pvecm notifications matchers"),))
async def matchers(ctx: Context, p: NoParameters) -> list[Marked[MatcherRow]]:
    """List the matchers, whose rules decide which targets get a notification."""
    entries = configuration(ctx.store).matchers.values()
    return [{**row(matcher), "origin": matcher.origin} for matcher in entries]


@method("GET", f"{_PATH}/{{name}}", permission=READ, protected=True)
async def matcher(ctx: Context, p: Named) -> Marked[MatcherRow]:
    """Get a matcher's rules and targets."""
    return with_digest(ctx, row(find(configuration(ctx.store).matchers, p.name, MATCHER)))


@method("POST", _PATH, permission=MODIFY, protected=True)
async def create(ctx: Context, p: Matcher) -> None:
    """Create a matcher, which selects notifications by rules and sends them to targets.
    A matcher without rules selects every notification.
    """
    values, _ = settings(p)

    def edit(config: Configuration) -> Configuration:
        _check_targets(ctx, p)
        return config.created(MATCHER, p.name, values)

    await write(ctx, edit)
    ctx.warnings.extend(filter(None, map(matching.idle_rule, p.match_field or ())))


@method("PUT", f"{_PATH}/{{name}}", permission=MODIFY, protected=True)
async def change(ctx: Context, p: MatcherChange) -> None:
    """Change a matcher's rules, targets or other settings."""
    values, deleted = settings(p)

    def edit(config: Configuration) -> Configuration:
        _check_targets(ctx, p)
        return config.changed(find(config.matchers, p.name, MATCHER), values, deleted)

    await write(ctx, edit, p.digest)
    ctx.warnings.extend(filter(None, map(matching.idle_rule, p.match_field or ())))


@method("DELETE", f"{_PATH}/{{name}}", permission=MODIFY, protected=True)
async def delete(ctx: Context, p: Named) -> None:
    """Delete a matcher. A built-in matcher is reset to its defaults instead.
    The call fails for an unmodified built-in matcher, but you can disable that matcher.
    """

    def edit(config: Configuration) -> Configuration:
        old = find(config.matchers, p.name, MATCHER)
        if old.origin == "builtin":
            raise KvorumError(f"matcher '{p.name}' is built in and can't be removed; set 'disable' instead")
        return config.without(old)

    await write(ctx, edit)


@method("GET", "/cluster/notifications/matcher-fields", permission=READ)
async def fields(ctx: Context, p: NoParameters) -> list[Row]:
    """List the fields of a notification that a 'match-field' rule can test."""
    return [{"name": name} for name in FIELDS]


@method("GET", "/cluster/notifications/matcher-field-values", permission=READ, protected=True)
async def field_values(ctx: Context, p: NoParameters) -> list[Row]:
    """List the values for 'match-field' rules: the types of events, the nodes and the job IDs."""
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
