"""API methods for what rules refer to: aliases, IP sets and security groups."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import AfterValidator, Field

from kvorum.api.declaration import Boolean, LoggedIn, NoParameters, Parameters, SchemaPattern
from kvorum.api.declaration.formats import IP_ADDRESS
from kvorum.core.plain_text import key_and_value, listed
from kvorum.host_network.vnets.stored import applied, readable_leases
from kvorum.network.firewall import edits, rows, stored, values, vnet_sets
from kvorum.network.firewall.changes import broken_by, follow_rename, refuse_breaking
from kvorum.network.firewall.document import Document, Part
from kvorum.network.firewall.methods.places import (
    CLUSTER,
    WITH_NAMES,
    Call,
    EntryName,
    GroupName,
    GroupPath,
    WithComment,
    WithDigest,
    at,
)
from kvorum.network.firewall.parse import member_fields
from kvorum.network.firewall.resolve import Names
from kvorum.network.firewall.rows import AliasRow, GroupRow, MemberRow, ReferenceRow, SetRow
from kvorum.store.edits import Edit

_NETWORK = f"(?:{IP_ADDRESS})(?:/(?:[1-9]?[0-9]|1[01][0-9]|12[0-8]))?"


def _network(text: str) -> str:
    values.network(text)
    return text


class AliasPath(Parameters):
    name: EntryName = Field(description="The alias' name.")


class NewAlias(WithComment, AliasPath):
    cidr: Annotated[str, AfterValidator(_network), SchemaPattern(_NETWORK)] = Field(
        description="An IP address or a network."
    )


class ChangedAlias(WithDigest, NewAlias):
    rename: EntryName | None = Field(None, description="A new name. The rules that use the alias follow.")


class RemovedAlias(WithDigest, AliasPath):
    pass


class SetPath(Parameters):
    name: EntryName = Field(description="The IP set's name.")


class NewSet(WithDigest, WithComment, SetPath):
    rename: EntryName | None = Field(
        None, description="An existing IP set, which gets 'name' and 'comment'. The rules that use it follow."
    )


class RemovedSet(SetPath):
    force: Boolean = Field(
        False, description="Also remove the members. This is refused while an enabled rule uses the set."
    )


class MemberPath(SetPath):
    cidr: str = Field(max_length=128, description="An IP address, a network or an alias.")


class NewMember(WithComment, MemberPath):
    nomatch: Boolean = Field(False, description="Exclude these addresses from a larger member.")


class ChangedMember(WithDigest, NewMember):
    pass


class RemovedMember(WithDigest, MemberPath):
    pass


class NewGroup(WithDigest, WithComment, GroupPath):
    rename: GroupName | None = Field(
        None, description="An existing group, which gets 'group' and 'comment'. The rules that use it follow."
    )


class ReferenceFilter(Parameters):
    type: Literal["alias", "ipset"] | None = Field(None, description="List only this type.")


@at(WITH_NAMES, "GET", "/refs")
def list_references(call: Call, p: ReferenceFilter) -> list[ReferenceRow]:
    """List the IP sets and aliases that the firewall rules of {owner} may use."""
    files = dict.fromkeys((stored.CLUSTER, call.target))
    found = [row for file in files for row in rows.references(file.document(call.read))]
    for name, comment in vnet_sets.offered(applied(call.ctx.store), readable_leases(call.ctx.store)):
        if call.may_see(name.lower()):
            found.append(
                ReferenceRow(type="ipset", name=name, ref=f"+sdn/{name}", scope="sdn", comment=comment)
            )
    return [row for row in found if p.type in (None, row["type"])]


@at(WITH_NAMES, "GET", "/aliases")
def list_aliases(call: Call, p: NoParameters) -> list[AliasRow]:
    """List the firewall's aliases of {owner}."""
    return rows.aliases(call.document, call.target.resolved(call.read).problems)


@at(WITH_NAMES, "GET", "/aliases/{name}")
def get_alias(call: Call, p: AliasPath) -> AliasRow:
    """Get an alias of {owner}."""
    index = (file := call.document).entries(Part.ALIASES).index(edits.alias_lines(file, p.name)[0])
    return rows.aliases(file, call.target.resolved(call.read).problems)[index]


@at(WITH_NAMES, "POST", "/aliases")
async def create_alias(call: Call, p: NewAlias) -> None:
    """Add an alias for an address or a network to {owner}."""
    await call.change(
        lambda file, _: edits.add_alias(file, p.name, p.cidr, p.comment or ""),
        lambda edit: refuse_breaking(edit, call.target, p.name),
    )


@at(WITH_NAMES, "PUT", "/aliases/{name}")
async def change_alias(call: Call, p: ChangedAlias) -> None:
    """Replace the address and the comment of an alias of {owner}."""

    def new_text(file: Document, names: Names) -> str:
        old = edits.alias_lines(file, p.name, p.digest)
        name = p.rename or key_and_value(old[0].content)[0]
        return edits.change_alias(file, old, name, p.cidr, p.comment or "")

    def then(edit: Edit) -> None:
        follow_rename(edit, call.target, Part.ALIASES, p.name, p.rename or p.name)
        refuse_breaking(edit, call.target, p.name)

    await call.change(new_text, then)


@at(WITH_NAMES, "DELETE", "/aliases/{name}")
async def remove_alias(call: Call, p: RemovedAlias) -> None:
    """Remove an alias of {owner}, unless an enabled rule or an IP set uses it."""
    await call.change(
        lambda file, _: edits.replaced(file, edits.alias_lines(file, p.name, p.digest)),
        lambda edit: refuse_breaking(edit, call.target, p.name),
    )


async def _write_header(call: Call, part: Part, name: str, p: NewSet | NewGroup) -> None:
    await call.change(
        lambda file, _: edits.write_header(file, part, name, p.rename, p.comment, p.digest),
        lambda edit: follow_rename(edit, call.target, part, p.rename or name, name),
    )


async def _remove_section(call: Call, part: Part, name: str, *, force: bool = False) -> None:
    await call.change(
        lambda file, _: edits.remove_section(file, part, name, force=force),
        lambda edit: refuse_breaking(edit, call.target, name),
    )


@at(WITH_NAMES, "GET", "/ipset")
def list_sets(call: Call, p: NoParameters) -> list[SetRow]:
    """List the firewall's IP sets of {owner}."""
    return rows.ipsets(call.document)


@at(WITH_NAMES, "POST", "/ipset")
async def create_set(call: Call, p: NewSet) -> None:
    """Add an IP set to {owner}, or rename one."""
    await _write_header(call, Part.IPSET, p.name, p)


@at(WITH_NAMES, "DELETE", "/ipset/{name}")
async def remove_set(call: Call, p: RemovedSet) -> None:
    """Remove an IP set of {owner}."""
    if p.force:
        await _remove_section(call, Part.IPSET, p.name, force=True)
        return
    # Terraform changes a set by emptying, removing and creating it. A refusal would leave the set empty,
    # and a DROP rule without its set blocks everything.
    users: list[str] = []

    def keep_if_used(edit: Edit) -> None:
        users[:] = [path for path, _ in broken_by(edit, call.target, p.name)]
        if users:
            edit.update(call.target.path, edits.with_placeholder(call.target.document(edit.text), p.name))

    await call.change(lambda file, _: edits.remove_section(file, Part.IPSET, p.name), keep_if_used)
    if users:
        call.ctx.warnings.append(
            f"rules in {listed(users)} still use the IP set '{p.name}', so an empty one stays in its "
            "place; create the set again, or change these rules and remove it"
        )


@at(WITH_NAMES, "GET", "/ipset/{name}")
def list_members(call: Call, p: SetPath) -> list[MemberRow]:
    """List the members of an IP set of {owner}."""
    return rows.members(call.document, p.name, call.target.resolved(call.read).problems)


@at(WITH_NAMES, "GET", "/ipset/{name}/{cidr}")
def get_member(call: Call, p: MemberPath) -> MemberRow:
    """Get a member of an IP set of {owner}."""
    entry = edits.member_lines(file := call.document, p.name, p.cidr)[0]
    index = file.entries(Part.IPSET, p.name).index(entry)
    return rows.members(file, p.name, call.target.resolved(call.read).problems)[index]


@at(WITH_NAMES, "POST", "/ipset/{name}")
async def create_member(call: Call, p: NewMember) -> None:
    """Add an address, a network or an alias to an IP set of {owner}."""

    def new_text(file: Document, names: Names) -> str:
        return edits.add_member(
            file, p.name, p.cidr, edits.member_line(names, p.cidr, p.nomatch, p.comment or "")
        )

    await call.change(new_text)


@at(WITH_NAMES, "PUT", "/ipset/{name}/{cidr}")
async def change_member(call: Call, p: ChangedMember) -> None:
    """Replace 'nomatch' and the comment of a member of an IP set of {owner}."""

    def new_text(file: Document, names: Names) -> str:
        old = edits.member_lines(file, p.name, p.cidr, p.digest)
        line = edits.member_line(names, member_fields(old[0].content)[0], p.nomatch, p.comment or "")
        return edits.replaced(file, old, line)

    await call.change(new_text)


@at(WITH_NAMES, "DELETE", "/ipset/{name}/{cidr}")
async def remove_member(call: Call, p: RemovedMember) -> None:
    """Remove a member from an IP set of {owner}."""
    await call.change(
        lambda file, _: edits.replaced(file, edits.member_lines(file, p.name, p.cidr, p.digest))
    )


@at([CLUSTER], "GET", "/groups", LoggedIn())
def list_groups(call: Call, p: NoParameters) -> list[GroupRow]:
    """List the firewall's security groups."""
    return rows.groups(call.document)


@at([CLUSTER], "POST", "/groups")
async def create_group(call: Call, p: NewGroup) -> None:
    """Add a security group, or rename one."""
    await _write_header(call, Part.GROUP, p.group, p)


@at([CLUSTER], "DELETE", "/groups/{group}")
async def remove_group(call: Call, p: GroupPath) -> None:
    """Remove an empty security group, unless an enabled rule uses it."""
    await _remove_section(call, Part.GROUP, p.group)
