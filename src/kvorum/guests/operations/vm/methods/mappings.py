"""API methods for mappings, which give one name to a PCI device, a USB device or a directory of each node.

The three kinds have the same five methods, which ``_declare`` creates.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Annotated, Any, Literal, NotRequired, TypedDict

from pydantic import AfterValidator, BeforeValidator, Field

from kvorum.api.access import objects
from kvorum.api.declaration import (
    Boolean,
    Context,
    LoggedIn,
    NodeName,
    Parameters,
    Privilege,
    TextList,
    method,
)
from kvorum.api.declaration.result_schema import Marked
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.core.sections import Section, SectionFile
from kvorum.guests.model.obstacles import Mapped
from kvorum.guests.model.vm_config.hardware import MAPPING_NAME, mapping_name
from kvorum.guests.operations.mapping_users import guests_using
from kvorum.guests.placement import offers
from kvorum.guests.vm.passthrough import mappings, removed
from kvorum.guests.vm.passthrough.host_devices import HostDevices
from kvorum.guests.vm.passthrough.mappings import Entry, Kind, ResourceMapping
from kvorum.guests.vm.passthrough.model import no_entry
from kvorum.store import Edit, edit_files

_ANY_RIGHT = ("Mapping.Audit", "Mapping.Modify", "Mapping.Use")
_MAP = (
    "The entries, one for each node. PCI: node=NODE,path=ADDRESS,id=VENDOR:DEVICE, optionally with "
    "subsystem-id and iommugroup; a node may have several, and a VM gets the first free one. USB: "
    "node=NODE,id=VENDOR:PRODUCT, optionally with path=BUS-PORT. Directory: node=NODE,path=PATH."
)
Entries = Annotated[
    tuple[str, ...], BeforeValidator(lambda value: (value,) if isinstance(value, str) else value)
]


class Listing(Parameters):
    check_node: NodeName | None = Field(
        None, alias="check-node", description="Also say what keeps each mapping from working on this node."
    )


class Named(Parameters):
    id: Annotated[str, AfterValidator(mapping_name)] = Field(
        max_length=128,
        json_schema_extra={"pattern": f"^{MAPPING_NAME}$"},
        description="The mapping's name: a letter, then letters, digits, '-' or '_'.",
    )


class Described(Named):
    description: str | None = Field(None, max_length=4096, description="A one-line note about the mapping.")


class Create(Described):
    map: Entries = Field(description=_MAP)
    force: Boolean = Field(
        False, description="Give the new mapping to the VMs that still name a removed mapping of this name."
    )


class Change(Described):
    map: Entries | None = Field(None, description=f"{_MAP} They replace all earlier entries.")
    delete: TextList = Field((), description="The names of the settings to remove, separated by commas.")
    digest: str | None = Field(
        None, max_length=64, description="Refuse the change if the file no longer has this SHA-1 digest."
    )


class PciFlags(Parameters):
    mdev: Boolean | None = Field(
        None, description="Give VMs only mediated devices, such as virtual GPUs, and never the whole device."
    )
    live_migration_capable: Boolean | None = Field(
        None,
        alias="live-migration-capable",
        description="Has no effect: a VM with a PCI device can't migrate while it runs.",
    )


class CreatePci(Create, PciFlags):
    pass


class ChangePci(Change, PciFlags):
    pass


class Check(TypedDict):
    """Something that keeps a mapping, or one of its entries, from working on a node."""

    severity: Literal["warning", "error"]
    message: str


class NodeState(TypedDict):
    """A mapping on one node. ``users`` lists the VMs with its PCI devices that the caller may see."""

    checks: list[Check]
    users: list[int]


MappingRow = TypedDict(
    "MappingRow",
    {
        "id": str,
        "map": list[str],
        "description": NotRequired[str],
        "mdev": NotRequired[bool],
        "live-migration-capable": NotRequired[bool],
        "digest": str,
        "checks": NotRequired[list[Check]],
        "error": NotRequired[list[Check]],
        "kvorum-nodes": NotRequired[dict[str, NodeState]],
    },
)
"""A mapping. With ``check-node``, it has ``checks``, and a USB mapping has the same list as ``error`` too."""


def _file(ctx: Context, kind: Kind) -> tuple[dict[str, Section], str]:
    file = ctx.store.read(kind.file)
    return mappings.sections(mappings.parse(file.text if file else "")), file.digest if file else ""


def _row(kind: Kind, section: Section, digest: str) -> MappingRow:
    row: MappingRow = {"id": section.id, "map": [*section.values("map")], "digest": digest}
    if "description" in section.options:
        row["description"] = section.options["description"]
    if kind is Kind.PCI and "mdev" in section.options:
        row["mdev"] = section.flag("mdev", invalid=True)
    if kind is Kind.PCI and "live-migration-capable" in section.options:
        row["live-migration-capable"] = section.flag("live-migration-capable", invalid=False)
    return row


def _state(
    ctx: Context, mapping: ResourceMapping, node: str, offered: Mapping[str, Mapped] | None
) -> NodeState:
    state = (offered or {}).get(mapping.kind.id(mapping.name))
    if state is not None and mapping.on(node):
        severity: Literal["warning", "error"] = "warning" if state.works else "error"
        return {
            "checks": [{"severity": severity, "message": str(obstacle)} for obstacle in state.obstacles],
            "users": [vmid for vmid in state.users if ctx.allowed(f"/vms/{vmid}", "VM.Audit")],
        }
    if not mapping.on(node):
        message = str(no_entry(mapping.kind.noun, mapping.name, node))
    else:
        message = f"node '{node}' has not reported on this mapping; check that it is online"
    return {"checks": [{"severity": "warning", "message": message}], "users": []}


async def _list(kind: Kind, ctx: Context, p: Listing) -> list[Marked[MappingRow]]:
    (sections, digest), host = _file(ctx, kind), ctx.service(HostDevices)
    known, rows = host.mappings(kind), []
    offered = {node: offer.mappings for node, offer in offers.read(ctx.store).items()}
    if sections:
        offered[ctx.store.node] = await host.offered()
    for name, section in sorted(sections.items()):
        if not any(ctx.allowed(f"/mapping/{kind}/{name}", right) for right in _ANY_RIGHT):
            continue
        mapping, row = known[name], _row(kind, section, digest)
        nodes = sorted({entry.node for entry in mapping.entries})
        row["kvorum-nodes"] = {node: _state(ctx, mapping, node, offered.get(node)) for node in nodes}
        if p.check_node:
            row["checks"] = _state(ctx, mapping, p.check_node, offered.get(p.check_node))["checks"]
        if kind is Kind.USB:
            row["error"] = row.get("checks", [])
        row.setdefault("description", "")
        rows.append(row)
    return rows


async def _get(kind: Kind, ctx: Context, p: Named) -> Marked[MappingRow]:
    sections, digest = _file(ctx, kind)
    return _row(kind, _find(kind, sections, p.id), digest)


async def _create(kind: Kind, ctx: Context, p: Create) -> None:
    settings = {key: value for key, value in _settings(kind, ctx, p).items() if value}

    def change(file: SectionFile, edit: Edit) -> SectionFile:
        if p.id in mappings.sections(file):
            raise Conflict(f"{kind.noun} '{p.id}' already exists; choose another name")
        if (
            removed.take(edit, kind.id(p.id))
            and not p.force
            and (vmids := guests_using(ctx.store, kind, p.id))
        ):
            raise Conflict(
                f"the removed {kind.noun} '{p.id}' is still named by {objects.named_guests(ctx, vmids)}; "
                "remove it from these VMs or choose another name, or set 'force' to give them the new mapping"
            )
        return file.with_section(mappings.TYPE, p.id, settings)

    await _edit(kind, ctx, change)
    objects.warn_of_existing(ctx, f"/mapping/{kind.id(p.id)}")
    if vmids := guests_using(ctx.store, kind, p.id):
        guests = objects.named_guests(ctx, vmids)
        ctx.warnings.append(f"{kind.noun} '{p.id}' is named by {guests}; they get the new mapping")


async def _change(kind: Kind, ctx: Context, p: Change) -> None:
    given, removable = _settings(kind, ctx, p), ("description", "map", *kind.flags)
    settings = {key: value for key, value in given.items() if value}
    for key in p.delete:
        if key not in removable:
            raise ParameterError({"delete": f"'{key}' is not a setting; choose from {', '.join(removable)}"})
        if key in settings:
            raise ParameterError({"delete": f"can't delete '{key}' and set it at the same time"})

    def change(file: SectionFile, edit: Edit) -> SectionFile:
        section = _find(kind, mappings.sections(file), p.id)
        return file.replaced(section, section.changed(settings, {*p.delete, *(given.keys() - settings)}))

    await _edit(kind, ctx, change, p.digest)


async def _delete(kind: Kind, ctx: Context, p: Named) -> None:
    removal = objects.Removal(f"/mapping/{kind.id(p.id)}")

    def change(file: SectionFile, edit: Edit) -> SectionFile:
        removal.apply(edit)
        if guests_using(ctx.store, kind, p.id):
            removed.note(edit, kind.id(p.id))
        return file.without(_find(kind, mappings.sections(file), p.id))

    await _edit(kind, ctx, change)
    removal.warn(ctx)


def _find(kind: Kind, sections: Mapping[str, Section], name: str) -> Section:
    if name not in sections:
        raise KvorumError(
            f"{kind.noun} '{name}' does not exist; list them with 'pvesh get /cluster/mapping/{kind}'"
        )
    return sections[name]


def _settings(kind: Kind, ctx: Context, p: Create | Change) -> dict[str, str | tuple[str, ...]]:
    """Returns the given settings as they are written to the file. Raises ``ParameterError``."""
    given = p.model_dump(by_alias=True, exclude_none=True)
    settings: dict[str, str | tuple[str, ...]] = {
        key: str(int(given[key])) for key in kind.flags if key in given
    }
    if p.map is not None:
        settings = {"map": (texts := tuple(filter(None, map(str.strip, p.map)))), **settings}
        try:
            entries = [Entry.parse(kind, text) for text in texts]
        except ValueError as error:
            raise ParameterError({"map": str(error)}) from None
        for message in mappings.repeated(kind, entries).values():
            raise ParameterError({"map": message})
        nodes = {ctx.store.node, *ctx.store.membership.nodes}
        for node in sorted({entry.node for entry in entries} - nodes):
            raise ParameterError(
                {"map": f"there is no node '{node}'; choose from {', '.join(sorted(nodes))}"}
            )
    if p.description is not None:
        settings["description"] = p.description.strip()
    return settings


async def _edit(
    kind: Kind, ctx: Context, change: Callable[[SectionFile, Edit], SectionFile], digest: str | None = None
) -> None:
    def change_file(edit: Edit) -> None:
        edit.check_digest(kind.file, digest)
        edit.write(kind.file, mappings.render(change(mappings.parse(edit.text(kind.file)), edit)))

    await edit_files(ctx.store, change_file, who=ctx.identity.name)
    ctx.services.checks.run_soon("devices")


def _declare(kind: Kind) -> None:
    path, rights, is_pci = f"/cluster/mapping/{kind}", f"/mapping/{kind}", kind is Kind.PCI
    one, own = f"{path}/{{id}}", f"{rights}/{{id}}"
    what = {Kind.PCI: "PCI device", Kind.USB: "USB device", Kind.DIRECTORY: "directory"}[kind]
    for verb, where, permission, function, parameters, result, summary in (
        ("GET", path, LoggedIn(), _list, Listing, list[Marked[MappingRow]],
         f"List the {kind.noun}s that the caller may see, use or change, with their state on each node."),
        ("GET", one, Privilege(own, *_ANY_RIGHT, any_of=True), _get, Named, Marked[MappingRow],
         f"Get the entries and the other settings of a {kind.noun}."),
        ("POST", path, Privilege(rights, "Mapping.Modify"), _create, CreatePci if is_pci else Create, None,
         f"Create a {kind.noun}, which gives one name to a {what} on each node."),
        ("PUT", one, Privilege(own, "Mapping.Modify"), _change, ChangePci if is_pci else Change, None,
         f"Change a {kind.noun}. A running VM keeps its {what} until it stops."),
        ("DELETE", one, Privilege(rights, "Mapping.Modify"), _delete, Named, None,
         f"Remove a {kind.noun} and the permissions on it. The VMs that use it then can't start."),
    ):  # fmt: skip
        handler = _for_kind(kind, function)
        handler.__doc__ = summary
        handler.__annotations__ |= {"p": parameters, "return": result}
        affects = Affects(SubjectType.MAPPING, kind.id("{id}")) if verb == "DELETE" else None
        method(verb, where, permission=permission, protected=True, affects=affects)(handler)


def _for_kind(
    kind: Kind, function: Callable[..., Awaitable[Any]]
) -> Callable[[Context, Any], Awaitable[Any]]:
    async def handler(ctx: Context, p: Any) -> Any:
        return await function(kind, ctx, p)

    return handler


for _kind in Kind:
    _declare(_kind)
