"""The API methods that list the cluster's problems, acknowledge them, and close openings."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Annotated, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    NodeName,
    NoParameters,
    Parameters,
    Privilege,
    TextList,
    method,
)
from kvorum.core.errors import Conflict, KvorumError, NoQuorum, OutcomeUnknown, ParameterError
from kvorum.core.features import TODAYS_FORMS
from kvorum.core.problems import ObjectType, Severity
from kvorum.monitoring.problems import acknowledgements, report
from kvorum.monitoring.problems.causes import Cause, Surroundings, awaited_node, by_cause, risks_data
from kvorum.monitoring.problems.cluster import Entry
from kvorum.monitoring.problems.findings import listed, surroundings
from kvorum.monitoring.problems.runner import Runner
from kvorum.store import Edit, Store, edit_files, openings
from kvorum.store.node_versions import need_feature


class ProblemFilter(Parameters):
    node: Annotated[NodeName | None, Field(description="List only the problems of this node.")] = None


class AcknowledgeParameters(Parameters):
    problem: str = Field(
        max_length=200,
        description="The problem's code, such as no-bridge. If several causes have this code, give the "
        "'group' of one of them.",
    )
    undo: Boolean = Field(False, description="End the acknowledgement instead.")


class AcknowledgedRow(TypedDict):
    """When somebody acknowledged a problem, in Unix seconds. ``user`` needs Sys.Audit on /."""

    time: int
    user: NotRequired[str]


class ObjectRow(TypedDict):
    """The object that has a problem."""

    type: ObjectType
    id: str
    """The name of the node or storage, or the guest's VM id. Empty for the cluster."""


class ReasonRow(TypedDict):
    """The nested code of a problem's reason, with the names and numbers in that reason."""

    code: str
    values: dict[str, str | int]


class ProblemRow(TypedDict):
    """One entry of the list (see ``core.problems.Problem``)."""

    code: str
    severity: Severity
    object: ObjectRow
    nodes: list[str]
    """The nodes on which the problem shows, such as the nodes that can't reach a storage."""
    message: str
    remedy: str
    values: dict[str, str | int]
    reason: NotRequired[ReasonRow]
    group: str
    """The same text for all entries that have one cause."""
    consequence: NotRequired[bool]
    """Set if the entry ends by itself with the other entries of its group."""
    awaits: NotRequired[str]
    """The offline node without which the entry's guest has no fresh replica."""
    risks_data: NotRequired[bool]
    """Set if data may get lost while the problem lasts."""
    acknowledged: NotRequired[AcknowledgedRow]


@method("GET", "/cluster/problems", permission=LoggedIn())
async def list_problems(ctx: Context, p: ProblemFilter) -> list[ProblemRow]:
    """List what needs the administrator in the whole cluster, the most urgent problem first. You see the
    problems of the nodes, guests and storages that you may audit.
    """
    _check_node(ctx.store, p.node)
    return _rows(ctx, ctx.store.published(report.KEY), p.node)


@method(
    "POST",
    "/cluster/problems",
    permission=Privilege("/", "Sys.Audit"),
    protected=True,
    commands=(Command("pvenode problems", output="problems"),),
)
async def check_problems(ctx: Context, p: ProblemFilter) -> list[ProblemRow]:
    """Check this node now, then list what needs the administrator in the whole cluster, with the remedies."""
    _check_node(ctx.store, p.node)
    own = await ctx.service(Runner).fresh_report()
    # A published value returns to its own node only after a round through the cluster.
    return _rows(ctx, {**ctx.store.published(report.KEY), ctx.store.node: own}, p.node)


@method(
    "PUT",
    "/kvorum/cluster/problems/acknowledgement",
    permission=Privilege("/", "Sys.Modify"),
    protected=True,
    commands=(Command("pvenode acknowledge", "problem"),),
)
async def acknowledge(ctx: Context, p: AcknowledgeParameters) -> None:
    """Acknowledge a problem for the whole cluster, so that the web page no longer counts it. The
    acknowledgement ends when the problem ends or gets worse.
    """
    store = ctx.store

    def change(edit: Edit) -> None:
        causes = by_cause(listed(store, store.published(report.KEY), ctx.rights()), surroundings(store))
        known = acknowledgements.parse(edit.text(acknowledgements.FILE))
        cause = _named(p.problem, causes)
        if not p.undo:
            known[cause.id] = acknowledgements.acknowledged(cause, ctx.identity.name, time.time())
        elif known.pop(cause.id, None) is None:
            raise ParameterError({"problem": f"nobody has acknowledged '{p.problem}'"})
        edit.write(acknowledgements.FILE, acknowledgements.render(known))

    await edit_files(store, change, who=ctx.identity.name)


class OpeningRow(TypedDict):
    """A setting that an upgrade or a move has left open."""

    id: str
    setting: str


class Openings(Parameters):
    id: TextList = Field((), description="The ids of the entries. Default: all.")


class KeptOpenings(Parameters):
    id: TextList = Field(description="The ids of the entries.")


_OPENINGS = "/kvorum/cluster/openings"


@method("GET", _OPENINGS, permission=Privilege("/", "Sys.Audit"), protected=True,
        commands=(Command("pvecm openings list"),))  # fmt: skip
async def list_openings(ctx: Context, p: NoParameters) -> list[OpeningRow]:
    """List the settings that an upgrade or a move has left open, so that nothing was cut off."""
    return [OpeningRow(id=id, setting=text) for id, text in _chosen_openings(ctx.store, ()).items()]


@method("POST", _OPENINGS, permission=Privilege("/", "Sys.Modify"), protected=True,
        commands=(Command("pvecm openings close", "id..."),))  # fmt: skip
async def close_openings(ctx: Context, p: Openings) -> None:
    """Give the settings that an upgrade or a move has left open today's defaults.

    An entry stays if closing it would lock you out. The call closes the others, and then fails.
    """
    from kvorum.monitoring.problems.openings import close
    from kvorum.network.firewall.lockout import Judge  # lazy: most clusters never need the firewall's code
    from kvorum.network.firewall.stored import CLUSTER, reader

    store, refusals = ctx.store, []
    if not (chosen := _chosen_openings(store, p.id)):
        return
    await need_feature(store, TODAYS_FORMS)
    judge = await Judge.of(ctx, CLUSTER)

    def change(id: str, edit: Edit) -> None:
        close(edit, id)
        if judge is not None:
            judge.check(reader(store), edit.text)

    for id, setting in chosen.items():
        try:
            await edit_files(store, partial(change, id), who=ctx.identity.name)
        except (NoQuorum, OutcomeUnknown):
            raise
        except KvorumError as error:
            refusals.append(f"{setting} stays open: {error}")
    if refusals:
        raise Conflict("\n".join(refusals))


@method("DELETE", _OPENINGS, permission=Privilege("/", "Sys.Modify"), protected=True,
        commands=(Command("pvecm openings keep", "id..."),))  # fmt: skip
async def keep_openings(ctx: Context, p: KeptOpenings) -> None:
    """Leave settings open on purpose. They are no longer listed, and nothing closes them."""
    chosen = _chosen_openings(ctx.store, p.id) if p.id else {}
    await edit_files(ctx.store, lambda edit: openings.forget(edit, *chosen), who=ctx.identity.name)


def _chosen_openings(store: Store, ids: Sequence[str]) -> dict[str, str]:
    """Returns the open entries with these ids, or all without ids. Raises ``ParameterError``."""
    from kvorum.monitoring.problems.openings import listed

    found = listed(Edit(store))
    if unknown := [id for id in ids if id not in found]:
        raise ParameterError({"id": f"'{unknown[0]}' is not open; 'pvecm openings list' has the ids"})
    return {id: found[id] for id in ids or found}


def _named(name: str, causes: Sequence[Cause]) -> Cause:
    """Returns the one cause that has this id or code. Raises ``ParameterError``."""
    found = [cause for cause in causes if cause.entries and name in (cause.id, cause.id.partition(":")[0])]
    if len(found) == 1:
        return found[0]
    if found:
        choices = "; ".join(f"{cause.id} ({cause.entries[0].problem.message})" for cause in found)
        raise ParameterError({"problem": f"several problems have the code '{name}'; use one of: {choices}"})
    for cause in causes:
        if any(each.problem.code == name for each in cause.consequences):
            raise ParameterError({"problem": f"'{name}' only follows from {cause.id}; use that instead"})
    raise ParameterError({"problem": f"there is no problem '{name}' now; 'pvenode problems' lists the codes"})


def _check_node(store: Store, node: str | None) -> None:
    nodes = sorted({store.node, *store.membership.nodes})
    if node is not None and node not in nodes:
        raise ParameterError({"node": f"there is no node '{node}'; use one of: {', '.join(nodes)}"})


def _rows(ctx: Context, reports: Mapping[str, bytes], only_node: str | None) -> list[ProblemRow]:
    store, around = ctx.store, surroundings(ctx.store)
    findings = listed(store, reports, ctx.rights(), only_node)
    known = acknowledgements.parse(Edit(store).text(acknowledgements.FILE))
    rows: dict[Entry, ProblemRow] = {}
    for cause in by_cause(findings, around):
        # A user who sees only consequences can't tell what was acknowledged.
        acknowledgement = known.get(cause.id) if cause.entries else None
        seen = None
        if acknowledgement is not None and acknowledgement.covers(cause):
            seen = AcknowledgedRow(time=acknowledgement.time)
            if ctx.allowed("/", "Sys.Audit"):
                seen["user"] = acknowledgement.user
        for finding in (*cause.entries, *cause.consequences):
            rows[finding] = _row(finding, cause.id, around)
            if seen is not None:
                rows[finding]["acknowledged"] = seen
        for finding in cause.consequences:
            rows[finding]["consequence"] = True
    return [rows[finding] for finding in findings]


def _row(finding: Entry, group: str, around: Surroundings) -> ProblemRow:
    problem = finding.problem
    row = ProblemRow(
        code=problem.code,
        severity=problem.severity,
        object=ObjectRow(type=problem.object.type, id=problem.object.id),
        nodes=list(finding.nodes),
        message=problem.message,
        remedy=problem.remedy,
        values=dict(problem.values),
        group=group,
    )
    if problem.reason:
        row["reason"] = problem.reason
    if node := awaited_node(problem, around):
        row["awaits"] = node
    if risks_data(problem):
        row["risks_data"] = True
    return row
