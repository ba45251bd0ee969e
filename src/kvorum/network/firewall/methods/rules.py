"""API methods for the rules of the cluster, of security groups, of nodes and of guests."""

from __future__ import annotations

from typing import Literal, TypedDict

from pydantic import Field

from kvorum.api.declaration import Context, LoggedIn, NoParameters, Parameters, TextList, method
from kvorum.network.firewall import edits, rows
from kvorum.network.firewall.document import Document
from kvorum.network.firewall.macros import MACROS
from kvorum.network.firewall.methods.places import (
    CLUSTER,
    GROUP,
    GUESTS,
    HOST,
    Call,
    WithComment,
    WithDigest,
    at,
)
from kvorum.network.firewall.model import LogLevel
from kvorum.network.firewall.resolve import Names
from kvorum.network.firewall.rows import RuleRow, SingleRule
from kvorum.network.firewall.rule_lines import FLAGS

_PLACES = (CLUSTER, GROUP, HOST, *GUESTS)
_Type = Literal["in", "out", "forward", "group"]
_TYPE = "The direction, or 'group' for the rules of a security group."
_ACTION = "ACCEPT, DROP or REJECT, or the name of the security group."
_ADDRESSES = "addresses, networks, ranges and aliases, separated by commas, or '+' and an IP set."
_PORTS = "ports, ranges such as 80:85 and names from /etc/services, separated by commas."


class RuleFields(WithComment, WithDigest):
    enable: int | None = Field(None, ge=0, description="Whether the rule is in force. A new rule is.")
    macro: str | None = Field(None, max_length=128, description="A macro, which sets protocols and ports.")
    iface: str | None = Field(None, max_length=20, description="A node's interface, or a card such as net0.")
    source: str | None = Field(None, max_length=512, description=f"The source: {_ADDRESSES}")
    dest: str | None = Field(None, max_length=512, description=f"The destination: {_ADDRESSES}")
    proto: str | None = Field(None, max_length=40, description="The IP protocol, as a name or a number.")
    sport: str | None = Field(None, max_length=512, description=f"The source {_PORTS}")
    dport: str | None = Field(None, max_length=512, description=f"The destination {_PORTS}")
    icmp_type: str | None = Field(
        None, alias="icmp-type", max_length=40, description="The ICMP type, such as echo-request."
    )
    log: LogLevel | None = Field(None, description="The level at which matching packets are logged.")

    def fields(self) -> dict[str, str]:
        """Returns the given fields of the rule, by their names in the API."""
        given = self.model_dump(by_alias=True, exclude_none=True)
        fields = {
            key: str(given[key]) for key in ("type", "action", "macro", "comment", *FLAGS) if key in given
        }
        return fields if self.enable is None else {**fields, "enable": str(min(self.enable, 1))}


class NewRule(RuleFields):
    type: _Type = Field(description=_TYPE)
    action: str = Field(min_length=2, max_length=20, description=_ACTION)
    pos: int = Field(
        0, ge=0, description="Is ignored, as in Proxmox VE: use 'kvorum-pos'. pvesh sends it as 'kvorum-pos'."
    )
    exact_pos: int | None = Field(
        None, alias="kvorum-pos", ge=0, description="The new rule's position. Default: 0, which is the top."
    )


class Position(Parameters):
    pos: int = Field(ge=0, description="The rule's position. The first rule has 0.")


class ChangedRule(RuleFields, Position):
    type: _Type | None = Field(None, description=_TYPE)
    action: str | None = Field(None, min_length=2, max_length=20, description=_ACTION)
    moveto: int | None = Field(
        None, ge=0, description="Move the rule above the one at this position. All fields are then ignored."
    )
    delete: TextList = Field((), description="The fields to remove.")


class RemovedRule(WithDigest, Position):
    pass


class MacroRow(TypedDict):
    """A macro, with its protocols and ports in ``definition``."""

    macro: str
    descr: str
    definition: str


@at(_PLACES, "GET", "/rules")
def list_rules(call: Call, p: NoParameters) -> list[RuleRow]:
    """List the firewall rules of {owner}."""
    return rows.rules(call.document, call.group, call.target.names(call.read))


@at(_PLACES, "GET", "/rules/{pos}")
def get_rule(call: Call, p: Position) -> SingleRule:
    """Get a firewall rule of {owner}."""
    edits.rule_at(document := call.document, call.group, p.pos)
    row = rows.rules(document, call.group, call.target.names(call.read))[p.pos]
    return {**row, "pos": str(p.pos)}


@at(_PLACES, "POST", "/rules")
async def create_rule(call: Call, p: NewRule) -> None:
    """Add a firewall rule to {owner}."""
    fields = {"enable": "1", **p.fields()}
    pos = p.exact_pos or 0  # Ansible sends 'pos', but expects the rule on top, and moves it from there
    await call.change(lambda file, names: edits.add_rule(file, call.group, names, fields, pos, p.digest))
    if p.exact_pos is None and p.pos:
        call.ctx.warnings.append("the new rule is on top, because 'pos' is ignored; use 'kvorum-pos'")


@at(_PLACES, "PUT", "/rules/{pos}")
async def change_rule(call: Call, p: ChangedRule) -> None:
    """Change or move a firewall rule of {owner}."""

    def new_text(file: Document, names: Names) -> str:
        if p.moveto is not None:
            return edits.move_rule(file, call.group, p.pos, p.moveto, p.digest)
        entry = edits.rule_at(file, call.group, p.pos, p.digest)
        return edits.change_rule(file, call.group, names, entry, p.fields(), p.delete)

    await call.change(new_text)


@at(_PLACES, "DELETE", "/rules/{pos}")
async def remove_rule(call: Call, p: RemovedRule) -> None:
    """Remove a firewall rule of {owner}."""
    await call.change(
        lambda file, _: edits.replaced(file, [edits.rule_at(file, call.group, p.pos, p.digest)])
    )


@method("GET", "/cluster/firewall/macros", permission=LoggedIn())
async def list_macros(ctx: Context, p: NoParameters) -> list[MacroRow]:
    """List the macros that firewall rules may use."""
    return [MacroRow(macro=m.name, descr=m.description, definition=m.definition) for m in MACROS.values()]
