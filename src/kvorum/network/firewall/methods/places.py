"""Declares one function as an API method of the cluster, of nodes, of VMs and of containers.

    @at(ALL, "GET", "/rules")
    def list_rules(call: Call, p: NoParameters) -> list[RuleRow]:
        '''List the firewall rules of {owner}.'''

A function for GET is not async, and runs in a thread.
Every node answers from its copy of the store, so a node's rules can be mended while that node is unreachable.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Annotated, Any, get_origin

from pydantic import AfterValidator, Field, create_model

from kvorum.api.declaration import (
    Context,
    Encoded,
    NodeName,
    NoParameters,
    Parameters,
    Privilege,
    Requirement,
    method,
)
from kvorum.api.declaration.signature import read_signature
from kvorum.core import plain_text
from kvorum.core.errors import check_node
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations.parameters import ContainerPath, VmPath
from kvorum.host_network.vnets.stored import applied
from kvorum.network.firewall import changes, stored, values, vnet_sets
from kvorum.network.firewall.document import Document, Level
from kvorum.network.firewall.large_files import in_worker, queue
from kvorum.network.firewall.resolve import Names
from kvorum.network.firewall.stored import Target
from kvorum.store.edits import Edit

EntryName = Annotated[str, Field(pattern=f"^{values.NAME}$", max_length=values.NAME_LENGTH)]
GroupName = Annotated[str, Field(pattern=f"^{values.NAME}$", max_length=values.GROUP_NAME_LENGTH)]
Comment = Annotated[
    str, Field(max_length=4096), AfterValidator(lambda t: plain_text.single_line("comment", t))
]


class WithDigest(Parameters):
    digest: str | None = Field(
        None, max_length=64, description="Refuse the change if the list no longer has this digest."
    )


class WithComment(Parameters):
    comment: Comment | None = Field(None, description="A comment.")


class _Guarded(Parameters):
    guard: changes.Guard | None = Field(
        None,
        alias="kvorum-guard",
        description="'check' refuses a change that would cut the caller's access to the node. 'undo' makes "
        "the change, and undoes it after 60 s unless POST /kvorum/firewall/trial confirms it.",
    )


class _NodePath(Parameters):
    node: NodeName


class GroupPath(Parameters):
    group: GroupName = Field(description="The security group's name.")


@dataclass(frozen=True, slots=True)
class Place:
    """A part of the API's tree that stands for one kind of file."""

    owner: str
    level: Level
    path: str
    parameters: type[Parameters]
    read: Requirement
    write: Requirement
    type: GuestType = GuestType.VM


_ROOT = Privilege("/", "Sys.Audit"), Privilege("/", "Sys.Modify")
_NODE = Privilege("/nodes/{node}", "Sys.Audit"), Privilege("/nodes/{node}", "Sys.Modify")
_GUEST = Privilege("/vms/{vmid}", "VM.Audit"), Privilege("/vms/{vmid}", "VM.Config.Network")
_SEEING = ("SDN.Audit", "SDN.Allocate", "SDN.Use")
CLUSTER = Place("the cluster", Level.CLUSTER, "/cluster/firewall", NoParameters, *_ROOT)
GROUP = Place("a security group", Level.CLUSTER, "/cluster/firewall/groups/{group}", GroupPath, *_ROOT)
HOST = Place("a node", Level.HOST, "/nodes/{node}/firewall", _NodePath, *_NODE)
GUESTS = (
    Place("a VM", Level.GUEST, "/nodes/{node}/qemu/{vmid}/firewall", VmPath, *_GUEST),
    Place(
        "a container",
        Level.GUEST,
        "/nodes/{node}/lxc/{vmid}/firewall",
        ContainerPath,
        *_GUEST,
        GuestType.CONTAINER,
    ),
)
WITH_NAMES = (CLUSTER, *GUESTS)
"""The places that have aliases and IP sets."""


@dataclass(frozen=True, slots=True)
class Call:
    """A request, with the file that it is about."""

    ctx: Context
    target: Target
    group: str
    """The security group whose rules are meant, or ""."""
    guard: changes.Guard | None

    @property
    def read(self) -> stored.Reader:
        """The reader of the stored files."""
        return stored.reader(self.ctx.store)

    @property
    def document(self) -> Document:
        """The stored file."""
        return self.target.document(self.read)

    def may_see(self, vnet_set: str) -> bool:
        """Returns whether the caller may see the network or the guest that an IP set in ``sdn`` is about."""
        if vmid := vnet_sets.guest_of(vnet_set):
            return self.ctx.allowed(f"/vms/{vmid}", "VM.Audit")
        return all(
            any(self.ctx.allowed(f"/sdn/zones/{vnet.zone}/{vnet.name}", each) for each in _SEEING)
            for vnet in vnet_sets.vnets_of(vnet_set, applied(self.ctx.store))
        )

    def _usable_sets(self, read: stored.Reader) -> vnet_sets.Lookup:
        """A rule would tell the addresses of a hidden set. One that the file has already may stay."""
        sets = vnet_sets.lookup(read)

        def look_up(name: str) -> vnet_sets.Contents | None:
            is_usable = self.may_see(name) or name in vnet_sets.in_rules(read(self.target.path))
            return sets(name) if is_usable else None

        return look_up

    async def change(
        self, new_text: Callable[[Document, Names], str], then: Callable[[Edit], None] = lambda edit: None
    ) -> None:
        """Replace the file's text. ``then`` may check the edit, or add to it."""

        def make(edit: Edit) -> None:
            names = self.target.names(edit.text, self._usable_sets(edit.text))
            edit.update(self.target.path, new_text(self.target.document(edit.text), names))
            then(edit)

        await changes.change(self.ctx, self.target, make, self.guard)


def at[F: Callable[..., Any]](
    places: Iterable[Place], verb: str, suffix: str, permission: Requirement | None = None
) -> Callable[[F], F]:
    """Returns a decorator that declares a function ``(call: Call, p: SomeParameters)`` at each place."""

    def declare(function: F) -> F:
        for place in places:
            _declare(place, verb, suffix, permission, function)
        return function

    return declare


def _declare(
    place: Place,
    verb: str,
    suffix: str,
    permission: Requirement | None,
    function: Callable[..., Any],
) -> None:
    own, result = read_signature(function)
    is_list = get_origin(result) is list
    guarded = _Guarded if verb != "GET" and place.level is not Level.GUEST else NoParameters
    bases = tuple(
        dict.fromkeys(each for each in (guarded, own, place.parameters) if each is not NoParameters)
    )
    model = create_model(own.__name__, __base__=bases) if bases[1:] else (*bases, NoParameters)[0]

    async def handle(ctx: Context, p: Any) -> object:
        group = p.group if place is GROUP else ""
        if verb == "GET":
            call = Call(ctx, _target(ctx, place, p), group, None)
            async with queue("user", ctx.identity.name):
                return await in_worker(
                    lambda: Encoded.each(function(call, p)) if is_list else function(call, p)
                )
        target = _target(ctx, place, p)
        async with queue(ctx.store.node, target.path):  # changes at the same time would repeat their work
            return await function(
                Call(ctx, target.with_dependents(ctx.store), group, getattr(p, "guard", None)), p
            )

    handle.__doc__ = (function.__doc__ or "").format(owner=place.owner)
    handle.__annotations__ |= {"p": model, "return": result}
    path = place.path + (suffix.removeprefix("/rules") if place is GROUP else suffix)
    needs = permission or (place.read if verb == "GET" else place.write)
    method(verb, path, permission=needs, protected=verb != "GET")(handle)


def _target(ctx: Context, place: Place, p: Any) -> Target:
    if place.level is Level.CLUSTER:
        return stored.CLUSTER
    node = ctx.store.node if p.node == "localhost" else p.node
    check_node(node, ctx.store.membership.nodes or (ctx.store.node,))
    if place.level is Level.HOST:
        return Target(Level.HOST, node)
    if (registry := Registry(ctx.store)).owner(p.vmid) is None:
        registry.file(p.vmid, place.type)  # raises the usual error
    return Target(Level.GUEST, str(p.vmid))
