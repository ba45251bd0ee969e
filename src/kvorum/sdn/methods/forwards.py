"""The API methods of port forwards. Their changes take effect at once."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.features import NETWORKS
from kvorum.firewall import needs
from kvorum.guests.registry import Registry
from kvorum.interface import (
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
from kvorum.network.vnets import config, forwards, ipam, stored
from kvorum.network.vnets.forwards import FILE, Forward
from kvorum.sdn import changes, checks
from kvorum.sdn.methods.types import ALLOCATE, Name, Port, may_see
from kvorum.store import Edit, Store, edit_files
from kvorum.store.node_versions import need_feature

_PATH = "/kvorum/cluster/forwards"


class Named(Parameters):
    port: Port = Field(description="The port on the nodes' addresses.")
    protocol: Literal["tcp", "udp"] = Field("tcp", description="The protocol.")


class Creation(Named):
    vmid: Vmid = Field(description="The VM or the container.")
    to_port: Port | None = Field(None, alias="to-port", description="The guest's port, if it is another one.")
    network: Name | None = Field(None, description="The network, if the guest is in several private ones.")


ForwardRow = TypedDict(
    "ForwardRow",
    {
        "port": int,
        "protocol": str,
        "vmid": int,
        "to-port": int,
        "network": NotRequired[str],
        "address": NotRequired[str],
        "reach": NotRequired[str],
        "trouble": NotRequired[str],
    },
)


@method("GET", _PATH, permission=LoggedIn(), commands=(Command("pvecm forward list", output="forwards"),))
async def list_forwards(ctx: Context, p: NoParameters) -> list[ForwardRow]:
    """List the port forwards to the guests that you may see.

    'address' is the guest's. 'reach' is the best one for clients: the network's own, or its gateway's node's.
    """
    return forward_rows(ctx)


@method(
    "POST",
    _PATH,
    permission=AllOf((ALLOCATE, Privilege("/vms/{vmid}", "VM.Config.Network"))),
    protected=True,
    commands=(Command("pvecm forward add", "port", "vmid", output="new forward"),),
)
async def add_forward(ctx: Context, p: Creation) -> ForwardRow:
    """Forward a port of all nodes to a guest in a private network. The forward follows the guest."""
    store = ctx.store
    await need_feature(store, NETWORKS)
    new = Forward(p.protocol, p.port, p.vmid, p.to_port or p.port, p.network or "")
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
        if present := config.sections(file).get(new.id):
            raise ParameterError(
                {
                    "port": f"{p.protocol.upper()} port {p.port} is forwarded to guest "
                    f"{present.options.get('guest')}; remove that forward, or choose another port"
                }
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
    return _row(store, new, "", stored.reports(store))


@method(
    "DELETE",
    f"{_PATH}/{{port}}",
    permission=ALLOCATE,
    protected=True,
    commands=(Command("pvecm forward remove", "port"),),
)
async def remove_forward(ctx: Context, p: Named) -> None:
    """Remove a port forward. Its open connections end."""

    def change(edit: Edit) -> None:
        file = forwards.parse_file(edit.text(FILE))
        if (section := config.sections(file).get(f"{p.protocol}-{p.port}")) is None:
            other = "udp" if p.protocol == "tcp" else "tcp"
            has_other = f"{other}-{p.port}" in config.sections(file)
            hint = f"for the other one, add '--protocol {other}'" if has_other else "see 'pvecm forward list'"
            raise KvorumError(f"a forward of {p.protocol.upper()} port {p.port} does not exist; {hint}")
        edit.write(FILE, file.without(section).render())

    await edit_files(ctx.store, change, who=ctx.identity.name)
    await changes.until_forwarded(ctx)


def forward_rows(ctx: Context) -> list[ForwardRow]:
    """Returns the forwards that the caller may see, sorted by port."""
    is_allowed, troubles = ctx.rights(), stored.forward_troubles(ctx.store)
    found = sorted(stored.forwards(ctx.store), key=lambda each: (each.port, each.protocol))
    sees_all, reports = may_see(ctx, ""), stored.reports(ctx.store)
    return [
        _row(ctx.store, e, troubles.get(e.id, ""), reports)
        for e in found
        if sees_all or is_allowed(f"/vms/{e.vmid}", "VM.Audit")
    ]


def _row(store: Store, forward: Forward, trouble: str, reports: Mapping[str, stored.Report]) -> ForwardRow:
    row: ForwardRow = {
        "port": forward.port,
        "protocol": forward.protocol,
        "vmid": forward.vmid,
        "to-port": forward.to_port,
    }
    if trouble:
        row["trouble"] = trouble
    if target := forward.target(stored.applied(store), stored.readable_leases(store)):
        vnet, lease = target
        row["network"], row["address"] = vnet.name, str(lease.address)
        nodes = (each.outside for each in reports.values() if vnet.name in each.serving)
        if reach := vnet.address or next(nodes, ""):
            row["reach"] = str(reach)
    return row
