"""The API methods of port forwards. Their changes take effect at once."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    AllOf,
    Command,
    Context,
    LoggedIn,
    NoParameters,
    Parameters,
    Privilege,
    Vmid,
    method,
)
from kvorum.core.error_codes import Cause, CodedWarning, causes_of
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.guests.model import addresses
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import Registry
from kvorum.host_network.vnets import config, forwards, ipam, stored, values
from kvorum.host_network.vnets.forwards import FILE, Forward
from kvorum.host_network.vnets.ipam import Leases
from kvorum.host_network.vnets.model import Networks
from kvorum.network.firewall import needs
from kvorum.network.sdn import changes, checks
from kvorum.network.sdn.methods.types import ALLOCATE, Name, Port, Ports, may_see
from kvorum.store import Edit, Store, edit_files

_PATH = "/kvorum/cluster/forwards"
_MAY_ADD = AllOf((ALLOCATE, Privilege("/vms/{vmid}", "VM.Config.Network")))


class Named(Parameters):
    port: Ports = Field(description="The port on the nodes' addresses, or a range such as 10000-10100.")
    protocol: Literal["tcp", "udp"] = Field("tcp", description="The protocol.")


class Creation(Named):
    vmid: Vmid = Field(description="The VM or the container.")
    to_port: Port | None = Field(
        None, alias="to-port", description="The guest's port, if it is another one. Not for a range."
    )
    network: Name | None = Field(None, description="The network, if the guest is in several private ones.")


ForwardRow = TypedDict(
    "ForwardRow",
    {
        "port": int,
        "last-port": NotRequired[int],
        "protocol": str,
        "vmid": int,
        "to-port": int,
        "network": NotRequired[str],
        "address": NotRequired[str],
        "reach": NotRequired[str],
        "trouble": NotRequired[str],
        "blocked": NotRequired[str],
        "blocked-cause": NotRequired[Cause],
    },
)


@method(
    "GET",
    _PATH,
    permission=LoggedIn(),
    protected=True,
    commands=(Command("pvecm forward list", output="forwards"),),
)
async def list_forwards(ctx: Context, p: NoParameters) -> list[ForwardRow]:
    """List the port forwards to the guests that you may see.

    'address' is the guest's. 'reach' is the best one for clients: the network's own, or its gateway's node's.
    A range goes from 'port' to 'last-port'. 'blocked' names the firewall's rule that stops all clients.
    """
    found = _visible(ctx)
    warnings, rows = await _blocked(ctx, found), _rows(ctx.store, found)
    for forward, row in zip(found, rows, strict=True):
        if warning := warnings.get(forward):
            row["blocked"], row["blocked-cause"] = str(warning), warning.cause
    return rows


async def _blocked(ctx: Context, found: Sequence[Forward]) -> dict[Forward, CodedWarning]:
    if not found:
        return {}
    from kvorum.network.firewall.blocked import blocks  # lazy: pveproxy does not need the loader

    return {each: block.warning(each) for each, block in (await blocks(ctx, found)).items()}


def _new(p: Creation) -> Forward:
    try:
        return forwards.new(p.protocol, values.ports(p.port), p.vmid, p.to_port, p.network or "")
    except ValueError as error:
        raise ParameterError({"to-port": str(error)}) from None


class ForwardPreview(TypedDict):
    warnings: list[str]
    warning_causes: dict[str, Cause]


@method("GET", "/kvorum/cluster/forward-preview", permission=_MAY_ADD, protected=True)
async def preview_forward(ctx: Context, p: Creation) -> ForwardPreview:
    """Get the warning for a new port forward that the firewall would block."""
    warnings = (await _blocked(ctx, [_new(p)])).values()
    return {"warnings": [*map(str, warnings)], "warning_causes": causes_of(warnings)}


@method(
    "POST",
    _PATH,
    permission=_MAY_ADD,
    protected=True,
    commands=(Command("pvecm forward add", "port", "vmid", output="new forward"),),
)
async def add_forward(ctx: Context, p: Creation) -> ForwardRow:
    """Forward a port or a range of ports of all nodes to a guest in a private network, wherever it runs."""
    store, new = ctx.store, _new(p)
    corosync_ports = needs.named(store.node, [Edit(store).text("corosync.conf")], "", "", "").udp_ports
    refusals = [new.refusal(stored.applied(store))]
    refusals += [checks.taken_port(new, store.node, [("udp", port) for port in corosync_ports])]
    refusals += [
        checks.taken_port(new, node, host.listeners) for node, host in (await changes.survey(ctx)).items()
    ]
    for refusal in filter(None, refusals):
        raise ParameterError({"port": refusal})

    def change(edit: Edit) -> None:
        registry, file = Registry(store), forwards.parse_file(edit.text(FILE))
        if (guest := registry.find_file(p.vmid)) is None:
            raise ParameterError({"vmid": f"there is no guest {p.vmid}"})
        edit.original(guest.path)
        if new.target(stored.applied(store), stored.leases_in(edit.original(ipam.FILE))) is None:
            where = f"the private network '{p.network}'" if p.network else "a private network"
            raise ParameterError(
                {"vmid": f"{registry.label(p.vmid)} has no address in {where}; give it a card there"}
            )
        if refusal := new.clash(forwards.parse(edit.text(FILE))):
            raise ParameterError({"port": refusal})
        if new.id in config.sections(file):
            raise ParameterError(
                {"port": f"/etc/pve/{FILE} has a faulty entry '{new.id}'; remove that forward"}
            )
        if len(file.sections) >= forwards.MAX_FORWARDS:
            raise KvorumError(f"a cluster can have at most {forwards.MAX_FORWARDS} forwards; remove one")
        options = {
            "guest": str(p.vmid),
            "to-port": str(new.to_port),
            **({"network": p.network} if p.network else {}),
        }
        edit.write(FILE, file.with_section(forwards.TYPE, new.id, options).render())

    await edit_files(store, change, who=ctx.identity.name)
    await changes.until_forwarded(ctx)
    with contextlib.suppress(KvorumError, ValueError):  # a faulty configuration has its own problem
        _warn_of_route(ctx, new)
    ctx.warnings.extend((await _blocked(ctx, [new])).values())
    return _rows(store, [new])[0]


def _warn_of_route(ctx: Context, forward: Forward) -> None:
    """Warns if the guest would answer through another card. Without a way out, it answers the gateway."""
    store = ctx.store
    file = Registry(store).find_file(forward.vmid)
    target = forward.target(stored.applied(store), stored.readable_leases(store))
    if file is None or target is None or not (vnet := target[0]).has_way_out:
        return
    guest = parse_config(forward.vmid, file.text, file.path)
    if card := addresses.other_way_out(store, guest, vnet.name):
        ctx.warnings.append(
            f"{guest.label} can't answer the forward's clients, because its default route is on {card}; "
            f"move that route to its card in '{vnet.name}'"
        )


@method(
    "DELETE",
    f"{_PATH}/{{port}}",
    permission=ALLOCATE,
    protected=True,
    commands=(Command("pvecm forward remove", "port"),),
)
async def remove_forward(ctx: Context, p: Named) -> None:
    """Remove a port forward. Its open connections end."""
    from kvorum.network.firewall.openings import (
        remove_exception,  # lazy: pveproxy does not need the rules' parser
    )

    def change(edit: Edit) -> None:
        file = forwards.parse_file(edit.text(FILE))
        if (section := config.sections(file).get(f"{p.protocol}-{p.port}")) is None:
            ports, hint = values.ports(p.port), "see 'pvecm forward list'"
            for each in (each for each in forwards.parse(edit.text(FILE)) if each.meets(p.protocol, ports)):
                hint = f"name all ports of the forward that has one of them: {values.span(each.ports)}"
            other = "udp" if p.protocol == "tcp" else "tcp"
            if f"{other}-{p.port}" in config.sections(file):
                hint = f"for the other one, add '--protocol {other}'"
            raise KvorumError(f"a forward of {forwards.label(p.protocol, ports)} does not exist; {hint}")
        edit.write(FILE, file.without(section).render())
        remove_exception(edit, section.id)  # it would now open the nodes' own port

    await edit_files(ctx.store, change, who=ctx.identity.name)
    await changes.until_forwarded(ctx)


def forward_rows(ctx: Context) -> list[ForwardRow]:
    """Returns the forwards that the caller may see, sorted by port."""
    return _rows(ctx.store, _visible(ctx))


def _visible(ctx: Context) -> list[Forward]:
    is_allowed, sees_all = ctx.rights(), may_see(ctx, "")
    found = sorted(stored.forwards(ctx.store), key=lambda each: (each.port, each.protocol))
    return [each for each in found if sees_all or is_allowed(f"/vms/{each.vmid}", "VM.Audit")]


def _rows(store: Store, found: Iterable[Forward]) -> list[ForwardRow]:
    networks, leases = stored.applied(store), stored.readable_leases(store)
    outside = {name: each.outside for each in stored.reports(store).values() for name in each.serving}
    return [_row(each, networks, leases, outside) for each in found]


def _row(forward: Forward, networks: Networks, leases: Leases, outside: Mapping[str, str]) -> ForwardRow:
    """``outside`` has the address of each network's gateway's node."""
    row: ForwardRow = {
        "port": forward.port,
        "protocol": forward.protocol,
        "vmid": forward.vmid,
        "to-port": forward.to_port,
    }
    if forward.count > 1:
        row["last-port"] = forward.ports[-1]
    target = forward.target(networks, leases)
    if trouble := forward.trouble(networks, has_target=bool(target)):
        row["trouble"] = trouble
    if target:
        vnet, lease = target
        row["network"], row["address"] = vnet.name, str(lease.address)
        if reach := vnet.address or outside.get(vnet.name):
            row["reach"] = str(reach)
    return row
