"""Names the guests, port forwards and permissions that depend on a network, a bridge or a guest."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from kvorum.api.access import edits, read_users
from kvorum.api.access.dependents import losses
from kvorum.api.declaration import Context
from kvorum.core.dependents import Dependent, Effect, Subject, SubjectType
from kvorum.core.guest_types import GuestType
from kvorum.host_network.vnets import forwards, stored
from kvorum.host_network.vnets.forwards import Forward
from kvorum.network.sdn import changes
from kvorum.store import Edit, Store


async def find(ctx: Context, subject: Subject) -> Iterable[Dependent]:
    """Returns the dependents among the guests' cards, the forwards, and the permissions on a network."""
    store = ctx.store
    match subject.type:
        case SubjectType.GUEST:
            return [
                _forward(Effect.FORWARD_GOES, each) for each in _forwards(store) if each.vmid == subject.vmid
            ]
        case SubjectType.BRIDGE:
            return _guests(store, Effect.CANNOT_START, subject.id, subject.node)
        case SubjectType.NETWORK:
            named = (each for each in _forwards(store) if each.network == subject.id)
            return [
                *_guests(store, Effect.USES_NETWORK, subject.id, ""),
                *(_forward(Effect.FORWARD_BREAKS, each) for each in named),
                *_permissions(store, subject.id),
            ]
    return ()


def _guests(store: Store, effect: Effect, bridge: str, only_node: str) -> list[Dependent]:
    paths = store.guests()
    return [
        Dependent.guest(effect, GuestType.of_id(paths, vmid), vmid)
        for vmid, node in sorted(changes.users(store).get(bridge, {}).items())
        if only_node in ("", node)
    ]


def _permissions(store: Store, network: str) -> Iterator[Dependent]:
    if (vnet := stored.applied(store).vnets.get(network)) is not None:
        users = read_users(store)
        yield from losses(users, edits.without_rights_on(users, f"/sdn/zones/{vnet.zone}/{network}"))


def _forwards(store: Store) -> Iterator[Forward]:
    entries = forwards.read(forwards.parse_file(Edit(store).text(forwards.FILE)))
    return (forward for _, forward in entries if isinstance(forward, Forward))


def _forward(effect: Effect, forward: Forward) -> Dependent:
    name = forward.id.replace("-", " ", 1).upper()
    return Dependent(effect, name, ((f"/vms/{forward.vmid}", "VM.Audit"),))
