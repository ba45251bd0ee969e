"""The API methods for ACME plugins, and for the DNS providers that they can use."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Mapping
from typing import Annotated, Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    Fields,
    LoggedIn,
    NoParameters,
    Parameters,
    Privilege,
    TextList,
    method,
    split_list,
)
from kvorum.api.declaration.result_schema import TROUBLE
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.core.sections import Section, SectionFile
from kvorum.core.stored_secrets import require_again
from kvorum.node.acme import plugins, providers, request
from kvorum.node.acme.methods.models import Name
from kvorum.node.acme.plugins import DNS, FILE, KEYS
from kvorum.node.acme_domains import STANDALONE
from kvorum.store import Edit, edit_files

_PATH, _MODIFY = "/cluster/acme/plugins", Privilege("/", "Sys.Modify")
Type = Literal["dns", "standalone"]


class Filter(Parameters):
    type: Type | None = Field(None, description="List only the plugins of this type.")


class Named(Parameters):
    id: Name = Field(description="The plugin's name.")


class Settings(Parameters):
    api: str | None = Field(
        None,
        pattern=f"^{plugins.API}$",
        description="The DNS provider, by acme.sh's name for it, such as 'cf'.",
    )
    data: str | None = Field(
        None,
        max_length=1 << 16,
        description="The provider's settings as lines of NAME=value, in base64 or plain. The command takes a "
        "file with these lines. Only root@pam can read them again.",
    )
    validation_delay: int | None = Field(
        None,
        alias="validation-delay",
        ge=0,
        le=plugins.LONGEST_DELAY_S,
        description="The seconds between adding the DNS record and its validation. Default: 30.",
    )
    nodes: str | None = Field(
        None, max_length=4096, description="The nodes that may use the plugin. Default: all."
    )
    disable: Boolean | None = Field(None, description="Switch the plugin off.")


class Creation(Named, Settings):
    type: Type = Field(description="'dns' adds a DNS record, and 'standalone' answers on port 80.")


class Change(Named, Settings):
    delete: TextList = Field((), description="The names of the settings to remove, separated by commas.")
    digest: str | None = Field(
        None, max_length=64, description="Refuse the change if plugins.cfg no longer has this digest."
    )


PluginRow = Annotated[
    dict[str, object],
    Fields(
        {"plugin": str, "type": Type, "digest": str | None, "kvorum-settings": list[str] | None}, Settings
    ),
    TROUBLE,
]
"""A plugin. ``kvorum-settings`` has the names in its ``data``."""


class FieldSchema(TypedDict):
    """A setting of a DNS provider."""

    description: str
    type: str


class ProviderSchema(TypedDict):
    """A DNS provider's name and its settings."""

    name: NotRequired[str]
    description: NotRequired[str]
    fields: NotRequired[dict[str, FieldSchema]]


class Challenge(TypedDict):
    """A way to validate a domain. The ``id`` of a DNS provider is a plugin's ``api``."""

    id: str
    name: str
    type: str
    schema: ProviderSchema


@method("GET", "/cluster/acme/challenge-schema", permission=LoggedIn())
async def challenge_schema(ctx: Context, p: NoParameters) -> list[Challenge]:
    """List the DNS providers of this node's acme.sh, with their settings."""
    rows = [Challenge(id=STANDALONE, name="HTTP", type=STANDALONE, schema={})]
    for each in (await asyncio.to_thread(providers.installed)).values():
        fields = {name: FieldSchema(description=text, type="string") for name, text in each.fields.items()}
        schema = ProviderSchema(name=each.title, description=each.description, fields=fields)
        rows.append(Challenge(id=each.id, name=each.title, type=DNS, schema=schema))
    return rows


@method(
    "GET",
    _PATH,
    permission=_MODIFY,
    protected=True,
    commands=(Command("pvenode acme plugin list", output="acme plugins"),),
)
async def list_plugins(ctx: Context, p: Filter) -> list[PluginRow]:
    """List the ACME plugins."""
    sections = plugins.entries(_file(Edit(ctx.store)))
    return [_row(ctx, sections[id]) for id in sorted(sections) if p.type in (None, sections[id].type)]


@method(
    "GET",
    f"{_PATH}/{{id}}",
    permission=_MODIFY,
    protected=True,
    commands=(Command("pvenode acme plugin config", "id"),),
)
async def read_plugin(ctx: Context, p: Named) -> PluginRow:
    """Get the settings of an ACME plugin."""
    return _row(ctx, plugins.find(_file(Edit(ctx.store)), p.id))


@method(
    "POST",
    _PATH,
    permission=_MODIFY,
    protected=True,
    commands=(Command("pvenode acme plugin add", "type", "id"),),
)
async def add_plugin(ctx: Context, p: Creation) -> None:
    """Add an ACME plugin, with which nodes prove that they control their domains."""
    values = _values(ctx, p, p.type)

    def change(edit: Edit) -> SectionFile:
        file = _file(edit)
        if p.id == STANDALONE or any(section.id == p.id for section in file.sections):
            raise Conflict(f"the ACME plugin '{p.id}' already exists")
        return file.with_section(p.type, p.id, {key: value for key, value in values.items() if value})

    await _save(ctx, p, change)


@method(
    "PUT",
    f"{_PATH}/{{id}}",
    permission=_MODIFY,
    protected=True,
    commands=(Command("pvenode acme plugin set", "id"),),
)
async def change_plugin(ctx: Context, p: Change) -> None:
    """Change an ACME plugin. New 'data' replaces all of the provider's settings."""

    def change(edit: Edit) -> SectionFile:
        edit.check_digest(FILE, p.digest)
        file = _file(edit)
        if p.id == STANDALONE and p.id not in plugins.written(file):
            file = file.with_section(STANDALONE, STANDALONE, {})
        before = plugins.find(file, p.id)
        given = _values(ctx, p, before.type)
        values = {key: value for key, value in given.items() if value}
        if both := values.keys() & set(p.delete):
            raise ParameterError(dict.fromkeys(both, "can't be set and deleted at the same time"))
        after = plugins.GUARDS.changed(before, values, {*p.delete, *(given.keys() - values.keys())})
        kept = ["data"] if "data" in after.options and "data" not in values else []
        old, new = ({"api": each.options.get("api")} for each in (before, after))
        require_again(old, new, kept, by_root=ctx.identity.is_root)
        return file.replaced(before, after)

    await _save(ctx, p, change)


@method(
    "DELETE",
    f"{_PATH}/{{id}}",
    permission=_MODIFY,
    protected=True,
    commands=(Command("pvenode acme plugin remove", "id"),),
    affects=Affects(SubjectType.ACME_PLUGIN, "{id}"),
)
async def remove_plugin(ctx: Context, p: Named) -> None:
    """Remove an ACME plugin and its provider's settings."""

    def change(edit: Edit) -> None:
        file = _file(edit)
        if p.id == STANDALONE:
            raise KvorumError(f"the plugin '{STANDALONE}' is built in; you can only disable it")
        edit.write(FILE, file.without(plugins.find(file, p.id)).render())

    await edit_files(ctx.store, change, who=ctx.identity.name)
    for node, settings in request.valid_settings(ctx.store).items():
        if any(domain.plugin == p.id for domain in settings.domains):
            ctx.warnings.append(f"Node {node} can't renew its certificate before it has another plugin.")


def _file(edit: Edit) -> SectionFile:
    return plugins.parse(edit.text(FILE))


def _row(ctx: Context, section: Section) -> dict[str, object]:
    row: dict[str, object] = {"plugin": section.id, "type": section.type}
    for key in section.options.keys() & KEYS[section.type]:
        with contextlib.suppress(ValueError):
            row[key] = KEYS[section.type][key].parse(section.options[key])
    if isinstance(settings := row.pop("data", None), dict):
        row["kvorum-settings"] = list(settings)
        if ctx.identity.is_root:
            row["data"] = plugins.decoded(section.options["data"])
    if "disable" in section.options:
        row["disable"] = plugins.is_disabled(section)
    return {**row, "digest": file.digest} if (file := ctx.store.read(FILE)) else row


def _values(ctx: Context, p: Settings, type: str) -> dict[str, str]:
    """Returns the given settings as the file stores them. An empty one is to be removed."""
    given = p.model_dump(by_alias=True, exclude_none=True, include=set(Settings.model_fields))
    values = {key: str(int(value) if isinstance(value, bool) else value) for key, value in given.items()}
    errors = dict.fromkeys(values.keys() - KEYS[type], f"a plugin of the type {type} has no such setting")
    if p.data:
        try:
            values["data"] = plugins.encoded(p.data)
        except ValueError as error:
            errors["data"] = str(error)
    if p.nodes:
        values["nodes"] = ",".join(nodes := split_list(p.nodes))
        if unknown := set(nodes) - {ctx.store.node, *ctx.store.membership.nodes}:
            errors["nodes"] = f"there is no node '{min(unknown)}'"
    if errors:
        raise ParameterError(dict(sorted(errors.items())))
    return values


async def _save(ctx: Context, p: Creation | Change, change: Callable[[Edit], SectionFile]) -> None:
    installed = await asyncio.to_thread(providers.installed)

    def write(edit: Edit) -> Section:
        edit.write(FILE, change(edit).render())
        section = plugins.find(_file(edit), p.id)
        if section.type == DNS and "api" not in section.options:
            raise ParameterError({"api": "a DNS plugin needs a provider, such as 'cf'"})
        if p.api or p.data:
            _check_provider(section.options, installed)
        return section

    if (await edit_files(ctx.store, write, who=ctx.identity.name)).type == DNS and not installed:
        ctx.warnings.append(f"Run '{providers.INSTALL}' on each node that uses this plugin.")


def _check_provider(options: Mapping[str, str], installed: Mapping[str, providers.Provider]) -> None:
    """Without acme.sh, most of this waits for the order. Only the nodes that use a plugin need it."""
    if installed or options["api"] in providers.EVALUATING:
        try:
            provider = providers.find(options["api"], installed)
            refusal = provider.refusal(plugins.settings_of(options.get("data", "")))
        except KvorumError as error:
            raise ParameterError({"api": str(error)}) from None
        except ValueError as error:
            refusal = str(error)
        if refusal:
            raise ParameterError({"data": refusal})
