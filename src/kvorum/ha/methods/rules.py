"""API methods for HA rules, which restrict where resources run and keep resources together or apart."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Annotated, Literal

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, Fields, Parameters, method, split_list
from kvorum.core.errors import Conflict, ParameterError
from kvorum.core.sections import Section
from kvorum.guests.placement.affinity import group_rule
from kvorum.ha.methods.checks import check_rules
from kvorum.ha.methods.models import (
    AUDIT,
    CHANGE,
    Comment,
    ConfigId,
    NodeList,
    ResourceList,
    Row,
    Update,
    check_guests,
    check_nodes,
    digest,
    edits,
    resolved,
    resource_id,
    row,
    settings,
)
from kvorum.ha.settings.changes import Draft, change, read
from kvorum.ha.settings.config import RULES, members

TROUBLE, GROUP = "kvorum-trouble", "kvorum-group"
_PATH = "/cluster/ha/rules/{rule}"
_SETTINGS_BY_TYPE = {"node-affinity": ("nodes", "strict", "affinity"), "resource-affinity": ("affinity",)}
_REQUIRED = {"node-affinity": {"nodes": "n1:2,n2"}, "resource-affinity": {"affinity": "positive"}}
"""The required settings of each rule type, with example values for error messages."""
_SETTINGS = ("resources", "nodes", "strict", "affinity", "disable", "comment")
_RESOURCES = "The guests that the rule applies to, such as vm:100,ct:200 or 100,200."
_NODES = (
    "For node-affinity rules: the nodes, with optional priorities, such as n1:2,n2. Higher priorities are "
    "preferred."
)
_STRICT = (
    "For node-affinity rules: follow the rule even if no node that it allows is available. The resources "
    "then stay off."
)
_AFFINITY = (
    "For resource-affinity rules: keep the resources on the same node (positive), or on separate nodes "
    "(negative). For node-affinity rules: keep them on the rule's nodes (positive, the default), or off "
    "these nodes (negative)."
)

_Type = Literal["node-affinity", "resource-affinity"]
_Affinity = Literal["positive", "negative"]


class Rules(Parameters):
    resource: str | None = Field(
        None, description="List only the rules that apply to this guest, such as vm:100 or 100."
    )
    type: _Type | None = Field(None, description="List only the rules of this type.")


class RulePath(Parameters):
    rule: str = Field(description="The name of an existing HA rule.")


class Create(Comment):
    rule: ConfigId = Field(
        description="A name for the new rule: a letter, then one or more letters, digits, '-' or '_'."
    )
    type: _Type = Field(
        description=(
            "Whether the rule ties guests to nodes (node-affinity), or keeps guests together or apart "
            "(resource-affinity)."
        )
    )
    resources: ResourceList = Field(description=_RESOURCES)
    nodes: NodeList | None = Field(None, description=_NODES)
    strict: Boolean = Field(False, description=_STRICT)
    affinity: _Affinity | None = Field(None, description=_AFFINITY)
    disable: Boolean | None = Field(None, description="Disable the rule without removing it.")


class Change(Update, RulePath):
    type: _Type = Field(description="The type that the rule already has. It can't be changed.")
    resources: ResourceList | None = Field(None, description=_RESOURCES)
    nodes: NodeList | None = Field(None, description=_NODES)
    strict: Boolean | None = Field(None, description=_STRICT)
    affinity: _Affinity | None = Field(None, description=_AFFINITY)
    disable: Boolean | None = Field(None, description="Disable the rule without removing it.")


RuleRow = Annotated[
    Row,
    Fields(
        {
            "rule": str,
            "type": str,
            "order": int | None,
            "digest": str | None,
            GROUP: str | None,
            TROUBLE: str | None,
        },
        Create,
    ),
]
"""A rule's settings."""


@method("GET", "/cluster/ha/rules", permission=AUDIT,
        commands=(Command("ha-manager rules config"), Command("ha-manager rules list")))  # fmt: skip
async def rules(ctx: Context, p: Rules) -> list[RuleRow]:
    """List the HA rules, which control where guests run. If HA ignores a rule because of a conflict,
    'kvorum-trouble' gives the reason.

    Each HA group that contains guests appears as a node rule. 'kvorum-group' gives the group's name.
    'order' is a rule's position, counted from 1.
    """
    sid = resolved(ctx.store, _resource(p.resource)) if p.resource else ""
    files = read(ctx.store)
    conflicts = dict(files.constraints(ctx.store.membership.nodes).conflicts)
    return [
        _row(section)
        | {"order": order}
        | ({TROUBLE: conflicts[section.id]} if section.id in conflicts else {})
        for order, section in enumerate((*files.rules.file.sections, *_of_groups(files).values()), 1)
        if section.id and p.type in (None, section.type) and (not sid or sid in members(section))
    ]


@method("GET", _PATH, permission=AUDIT)
async def rule(ctx: Context, p: RulePath) -> RuleRow:
    """Get an HA rule's type, its guests and its other settings."""
    files = read(ctx.store)
    section = _of_groups(files).get(p.rule) or files.rules.find(p.rule)
    return {**_row(section), "digest": digest(ctx.store, RULES)}


@method(
    "POST", "/cluster/ha/rules", permission=CHANGE, protected=True,
    commands=(Command("ha-manager rules add", "type", "rule"),),
)  # fmt: skip
async def create(ctx: Context, p: Create) -> None:
    """Create an HA rule that ties guests to nodes, or keeps guests together or apart. Refused if it
    contradicts another rule.
    """
    options = _with_prefixes(ctx, settings(p, *_SETTINGS))
    for name, example in _REQUIRED[p.type].items():
        if name not in options:
            raise ParameterError({name: f"a rule of type '{p.type}' needs a value here, such as {example}"})
    _check(ctx, p.type, options)

    def edit(files: Draft) -> None:
        _refuse_group(files, p.rule, "Choose another name for the rule")
        before = replace(files)
        files.rules = files.rules.added(p.type, p.rule, options)
        check_rules(ctx.store, before, files)

    await change(ctx.store, edit, who=ctx.identity.name)


@method(
    "PUT", _PATH, permission=CHANGE, protected=True,
    commands=(Command("ha-manager rules set", "type", "rule"),),
)  # fmt: skip
async def update(ctx: Context, p: Change) -> None:
    """Change an HA rule's guests or other settings. Refused if the rule would then contradict another one."""
    options, delete = edits(p, *_SETTINGS)
    options = _with_prefixes(ctx, options)
    _check(ctx, p.type, options)

    def edit(files: Draft) -> None:
        _refuse_group(files, p.rule, "Change the group with 'ha-manager groupset {}'")
        if (type := files.rules.find(p.rule).type) != p.type:
            raise ParameterError({"type": f"HA rule '{p.rule}' is of type '{type}', which can't be changed"})
        before = replace(files)
        files.rules = files.rules.changed(p.rule, options, delete)
        check_rules(ctx.store, before, files)

    await change(ctx.store, edit, who=ctx.identity.name, path=RULES, digest=p.digest)


@method(
    "DELETE", _PATH, permission=CHANGE, protected=True, commands=(Command("ha-manager rules remove", "rule"),)
)  # fmt: skip
async def delete(ctx: Context, p: RulePath) -> None:
    """Remove an HA rule. Its guests stay under HA."""

    def edit(files: Draft) -> None:
        _refuse_group(files, p.rule, "Take the guests out of it with 'ha-manager set ID --delete group'")
        files.rules = files.rules.removed(p.rule)

    await change(ctx.store, edit, who=ctx.identity.name)


def _of_groups(files: Draft) -> dict[str, Section]:
    """Convert each HA group that contains resources to an equivalent node rule. The keys are rule names."""
    groups = {group_rule(section.id): section for section in files.groups.file.sections}
    sections = {}
    for rule in files.of_groups():
        group = groups[rule.id]
        options = {key: group.options[key] for key in ("comment", "nodes") if key in group.options}
        options |= {"resources": ",".join(sorted(rule.resources)), "strict": str(int(rule.strict))}
        sections[rule.id] = Section("node-affinity", rule.id, {**options, GROUP: group.id})
    return sections


def _refuse_group(files: Draft, rule: str, advice: str) -> None:
    """Raise ``Conflict`` if the rule is really an HA group. Such rules have names like ``ha-group-fast``.

    The error message ends with ``advice``, where ``{}`` stands for the group's name.
    """
    if section := _of_groups(files).get(rule):
        group = section.options[GROUP]
        raise Conflict(f"HA rule '{rule}' is the HA group '{group}'. {advice.format(group)}.")


def _with_prefixes(ctx: Context, options: dict[str, str]) -> dict[str, str]:
    """Returns a rule's settings with a prefix for each bare number in ``resources``."""
    sids = dict.fromkeys(resolved(ctx.store, word) for word in split_list(options.get("resources", "")))
    return options | {"resources": ",".join(sids)} if sids else options


def _check(ctx: Context, type: str, options: Mapping[str, str]) -> None:
    """Check a rule's settings.

    Raises ``ParameterError`` for an unknown node or guest, or for a setting that belongs to another type of
    rule.
    """
    for other, names in _SETTINGS_BY_TYPE.items():
        if foreign := sorted(options.keys() & set(names) - set(_SETTINGS_BY_TYPE.get(type, ()))):
            raise ParameterError(dict.fromkeys(foreign, f"it belongs to rules of type '{other}'"))
    check_nodes(ctx.store, options)
    check_guests(ctx.store, split_list(options.get("resources", "")), "resources")


def _resource(text: str) -> str:
    try:
        return resource_id(text)
    except ValueError as error:
        raise ParameterError({"resource": str(error)}) from None


def _row(section: Section) -> Row:
    return row(section, rule=section.id, type=section.type)
