"""Changes the networks' files, and puts changes into force.

A change is checked against all online nodes before it is written, so a refusal leaves nothing behind.
"""

from __future__ import annotations

import asyncio
import contextlib
import hmac
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from ipaddress import IPv4Address

import msgspec

from kvorum.api.access import objects
from kvorum.api.declaration import Context, Peers
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.reconciler import until
from kvorum.guests.model.registry import owners
from kvorum.host_network.vnets import config, forwards, ipam, model, stored
from kvorum.host_network.vnets.config import Entries, Kind, Options
from kvorum.host_network.vnets.model import Networks
from kvorum.host_network.vnets.values import IPV6_MTU
from kvorum.network.firewall import needs
from kvorum.network.firewall.changes import users_of_vnet
from kvorum.network.sdn import checks
from kvorum.network.sdn.host import Host, is_ipv4
from kvorum.store import Edit, Store, edit_files

LOCK = "sdn/.lock"
SURVEY = "/kvorum/nodes/{node}/sdn/survey"
SET_UP_S = 20.0
"""How long a change waits for the nodes to set it up."""
_CARD = re.compile(r"^net\d+:.*?[\s,]bridge=([-_.\w]+)", re.MULTILINE)
_SNAPSHOT = re.compile(r"^\[(?!(?i:pending)\])[^\n]*\n(?:(?!\[)[^\n]*\n?)*", re.MULTILINE)

Change = Callable[[Edit, Mapping[str, Host]], Entries]
"""Returns the entries that are to be in force. It gets each online node's own network."""


def check_lock(edit: Edit, token: str | None) -> None:
    """Raise ``Conflict`` if another caller has locked the networks."""
    if (held := edit.text(LOCK).strip()) and not hmac.compare_digest(held.encode(), (token or "").encode()):
        raise Conflict(
            "another client has locked the networks; wait for it, or run "
            "'pvesh delete /cluster/sdn/lock --force 1'"
        )


def in_force(edit: Edit) -> Entries:
    """Returns the entries that are applied. Raises ``KvorumError`` if their file is damaged."""
    try:
        return config.decode_running(edit.text(config.RUNNING))[0]
    except ValueError as error:
        raise KvorumError(str(error)) from None


def write_entry(edit: Edit, kind: Kind, id: str, options: Options | None) -> None:
    """Add, change or remove an entry in its file. The change is pending."""
    edit.update(kind.file, config.with_entry(kind, edit.text(kind.file), id, options))


@contextlib.contextmanager
def checked(edit: Edit) -> Iterator[None]:
    """Raise ``KvorumError`` if the block adds an error to the files."""
    before = model.build(config.read(edit.text)).errors
    yield
    for error in model.build(config.read(edit.text)).errors:
        if error not in before:
            raise KvorumError(error)


def users(store: Store) -> dict[str, dict[int, str]]:
    """Returns the guests that have a card on each bridge, now or pending, with their nodes."""
    found: dict[str, dict[int, str]] = {}
    paths = store.guests()
    for vmid, node in owners(paths).items():
        text = file.text if (file := store.read(paths[str(vmid)])) else ""
        for bridge in _CARD.findall(_SNAPSHOT.sub("", text)):
            found.setdefault(bridge, {})[vmid] = node
    return found


def check_unused(ctx: Context, name: str, vmids: list[int], where: str = "") -> None:
    if vmids:
        raise KvorumError(
            f"network '{name}' is in use{where} by {objects.named_guests(ctx, vmids)}; give the cards "
            "another network first"
        )


async def survey(ctx: Context, address: IPv4Address | None = None) -> dict[str, Host]:
    """Returns the own network of each online node. ``address`` is the one for ``Host.is_answered``."""
    peers, store = ctx.service(Peers), ctx.store

    async def ask(node: str) -> Host:
        answer = await peers.call(
            node, "GET", SURVEY.format(node=node), {"address": str(address)} if address else {}
        )
        return msgspec.json.decode(str(answer), type=Host)

    nodes = sorted({store.node, *store.membership.online})
    return dict(zip(nodes, await asyncio.gather(*map(ask, nodes)), strict=True))


async def apply(ctx: Context, change: Change) -> Networks:
    """Put entries into force, and return the networks. Raises ``KvorumError``."""
    store = ctx.store
    hosts = _with_servers(store, await survey(ctx))
    planned = change(Edit(store), hosts)
    await _check_addresses(ctx, model.build(planned))

    def write(edit: Edit) -> tuple[Networks, list[objects.Removal]]:
        edit.original(config.RUNNING)
        before, entries = stored.applied(store), change(edit, hosts)
        after = model.build(entries, max(before.version, store.version) + 1)
        for refusal in checks.refusals(before, after, hosts):
            raise KvorumError(refusal)
        _check_users(ctx, before, after)
        for name in sorted(before.vnets.keys() - after.vnets.keys()):
            for path in users_of_vnet(edit, name):
                raise KvorumError(
                    f"a firewall rule in /etc/pve/{path} names network '{name}'; remove it first"
                )
        _drop_leases(ctx, edit, before, after)
        removals = [objects.Removal(path) for path in sorted(_paths(edit) - _acl_paths(entries))]
        for removal in removals:
            removal.apply(edit)
        edit.write(config.RUNNING, config.encode_running(entries, after.version))
        return after, removals

    networks, removals = await edit_files(store, write, who=ctx.identity.name)
    for removal in removals:
        removal.warn(ctx)
    return networks


async def until_set_up(ctx: Context) -> dict[str, str]:
    """Wait for the online nodes, and return a sentence for each vnet that one of them could not set up."""
    store = ctx.store

    def late() -> list[str]:
        networks, reports = stored.applied(store), stored.reports(store)
        if not networks.vnets:
            return sorted(reports)
        online = sorted({store.node, *store.membership.online})
        return [node for node in online if node not in reports or reports[node].version < networks.version]

    def has_gateways() -> bool:
        reports = stored.reports(store)
        settled = {
            name for each in reports.values() for name in (*each.serving, *each.faults, *each.overlapping)
        }
        needed = (
            each for each in stored.applied(store).private if each.routed and any(map(each.is_on, reports))
        )
        return all(vnet.name in settled for vnet in needed)

    try:
        on = [store.on_published(stored.KEY), store.watch_membership]
        await until(lambda: not late() and has_gateways(), on=on, within_s=SET_UP_S)
    except TimeoutError:
        who = ", ".join(late()) or "the gateway's node"
        ctx.warnings.append(f"{who} did not confirm the change within {SET_UP_S:g} s; see 'pvenode problems'")
    reports = stored.reports(store).values()
    return {name: text for each in reports for name, text in (each.failures | each.faults).items()}


async def until_forwarded(ctx: Context) -> None:
    """Wait until the online nodes have the present forwards."""
    store = ctx.store
    version = file.version if (file := store.read(forwards.FILE)) else 0
    with contextlib.suppress(TimeoutError):  # a node with a problem catches up later
        await until(
            lambda: all(each.forwards >= version for each in stored.reports(store).values()),
            on=[store.on_published(stored.KEY)],
            within_s=SET_UP_S / 4,
        )


def _with_servers(store: Store, hosts: Mapping[str, Host]) -> dict[str, Host]:
    """Adds the cluster's servers to what the nodes need. They may be behind the default route."""
    corosync, storages, fences, realms = map(Edit(store).text, needs.FILES[:4])
    named = needs.named(store.node, [corosync], storages, fences, realms)
    guests = {str(each.address) for each in stored.readable_leases(store).all}

    def described(addresses: Iterable[str], what: str) -> dict[str, str]:
        return {f"{each}/32": what for each in addresses if is_ipv4(each) and each not in guests}

    servers = described(named.peers | named.servers, "a server in the settings")
    return {
        node: msgspec.structs.replace(
            host, destinations=host.destinations | described(host.name_servers, "a name server") | servers
        )
        for node, host in hosts.items()
    }


async def _check_addresses(ctx: Context, after: Networks) -> None:
    known = {each.address for each in stored.applied(ctx.store).private}
    for vnet in (each for each in after.private if each.address and each.address not in known):
        if any(host.is_answered for host in (await survey(ctx, vnet.address)).values()):
            raise KvorumError(
                f"a machine has the address {vnet.address}; give network '{vnet.name}' a free one"
            ).because(ErrorCode.ADDRESS_IN_USE, address=str(vnet.address))


def _check_users(ctx: Context, before: Networks, after: Networks) -> None:
    changed = [vnet for vnet in before.vnets.values() if vnet != after.vnets.get(vnet.name)]
    guests = users(ctx.store) if changed else {}
    for vnet in changed:
        new = after.vnets.get(vnet.name)
        own = guests.get(vnet.name, {}).items()
        losing = [vmid for vmid, node in own if vnet.is_on(node) and not (new and new.is_on(node))]
        check_unused(
            ctx, vnet.name, losing, " on a node that would lose it" if new and not new.refusal else ""
        )


def _drop_leases(ctx: Context, edit: Edit, before: Networks, after: Networks) -> None:
    """Removes the leases of the subnets that go. A card that gets an address meanwhile repeats the change."""
    file, guests = edit.original(ipam.FILE), ctx.store.guests()
    kept = {(vnet.name, each.id) for vnet in after.vnets.values() for each in vnet.subnets}
    for vnet in before.vnets.values():
        for subnet in (each for each in vnet.subnets if (vnet.name, each.id) not in kept):
            leases = ipam.Leases.parse(edit.text(ipam.FILE)) if stored.leases_in(file).all else ipam.Leases()
            gone = [each for each in leases.of(vnet) if each.subnet == str(subnet.network)]
            if vnet.has_dhcp and vnet.name in after.vnets:
                check_unused(ctx, vnet.name, sorted({e.vmid for e in gone if str(e.vmid) in guests}))
            if gone:
                edit.write(ipam.FILE, leases.changed(gone).render())


def _paths(edit: Edit) -> set[str]:
    with contextlib.suppress(KvorumError):
        return _acl_paths(in_force(edit))
    return set()


def _acl_paths(entries: Entries) -> set[str]:
    zones = {f"/sdn/zones/{zone}" for zone in entries[Kind.ZONE]}
    return zones | {f"/sdn/zones/{each.get('zone')}/{name}" for name, each in entries[Kind.VNET].items()}


def mtu_notes(store: Store, before: Networks, after: Networks) -> list[str]:
    """Returns a sentence for each network with guests whose MTU has changed, or that has lost IPv6."""
    had = {name for name, vnet in before.vnets.items() if 0 < vnet.mtu < IPV6_MTU}
    small = [
        f"guests in '{name}' have no IPv6, because its MTU {vnet.mtu} is below {IPV6_MTU}"
        for name, vnet in after.vnets.items()
        if 0 < vnet.mtu < IPV6_MTU and name not in had
    ]
    names = [name for name, vnet in after.vnets.items() if vnet.mtu != before.vnets.get(name, vnet).mtu]
    used = users(store) if names else {}
    return small + [
        f"running guests get the new MTU of '{name}' at their next start" for name in names if name in used
    ]
