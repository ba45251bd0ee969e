"""Admits a node that asks to join, and lists it in corosync.conf.

Nodes are admitted one at a time: a second node waits up to ``JOIN_QUEUE_TIMEOUT_S`` for the first to finish
its join. The module ``admission`` decides whether a node may join.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import time
from dataclasses import replace

from kvorum.api.declaration import Context, RootOnly, method
from kvorum.cluster import planned
from kvorum.cluster.admission import Admission, admit
from kvorum.cluster.config.followed import wait_until_applied
from kvorum.cluster.join.create_join import CONFIGURATION, Cluster
from kvorum.cluster.join.guest_import import clashes, read_import, with_storages
from kvorum.cluster.join.join_token import FILE, Tokens
from kvorum.cluster.leave.removal import own_fingerprint
from kvorum.cluster.link_options import addresses
from kvorum.cluster.methods.models import Added, AddNode, configured
from kvorum.cluster.methods.withdrawing import remove_failed_join
from kvorum.cluster.qdevice.device import mismatch_warning
from kvorum.core import clock
from kvorum.core.errors import Conflict, NoQuorum, OutcomeUnknown, ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.core.reconciler import until
from kvorum.guests.model import checks, firewall, waivers
from kvorum.storage import identities
from kvorum.store import Expect, MakeDirectory, Operation, Store, Write

JOIN_QUEUE_TIMEOUT_S = 75.0
"""The maximum time in seconds that a join request waits for earlier joins to end.

This must exceed 60 s, because an earlier join may spend that long waiting for quorum.
"""
WITHDRAW_MINUTES = 60
_ATTEMPTS = 20


def request_of(p: AddNode, source_address: str) -> Admission:
    """Returns the API parameters as an ``Admission``. The node's address defaults to ``source_address``."""
    address = p.new_node_ip or source_address
    return Admission(
        p.node, p.links(), p.nodeid, p.votes, p.force, address, p.apiversion, p.brought, p.withdrawal
    )


@method("POST", "/cluster/config/nodes/{node}", permission=RootOnly(), protected=True)
async def add_node(ctx: Context, p: AddNode) -> Added:
    """Admit a joining node to the cluster. Returns Corosync's key and configuration.

    The joining node makes this call itself during 'pvecm add'.
    """
    return await admit_node(ctx, request_of(p, ctx.identity.address), ctx.identity.name)


async def admit_node(ctx: Context, request: Admission, who: str, secret: str | None = None) -> Added:
    """Add a joining node to corosync.conf. Returns Corosync's key and configuration.

    Waits a limited time for the online nodes to load the new corosync.conf.

    ``secret`` comes from the node's join token, and is ``None`` if the node joins with a password.

    Raises ``Conflict`` with all reasons for a refusal. Also raises ``NoQuorum`` and the errors of
    ``Store.transact``.
    """
    store, cluster = ctx.store, ctx.service(Cluster)
    outcome_unknown, withdrawal = False, secret
    deadline = clock.now() + JOIN_QUEUE_TIMEOUT_S
    for _ in range(_ATTEMPTS):
        if not outcome_unknown and _is_left_over(store, request):
            # An earlier join of this node was interrupted, so remove the node's old entry first.
            await remove_failed_join(cluster, request.node, who)
        await _wait_for_other_joins(store, request.node, deadline)
        if not store.membership.quorate and not outcome_unknown:
            raise NoQuorum(f"no quorum, so no node can be added: {_no_quorum_reason(store, request.node)}")
        file, old = configured(store)
        if old.totem.get("keyfile") == str(cluster.host.next_authkey):
            raise Conflict(
                "corosync's key is being renewed; run 'pvecm keys renew-corosync' to finish the renewal"
            )
        new, refusals = admit(old, request)
        if new is None:
            raise Conflict("\n".join(refusals))
        if new is not old:
            operations: list[Operation] = [Write(CONFIGURATION, new.text.encode())]
            if request.node not in store.names("nodes"):
                operations.append(MakeDirectory(f"nodes/{request.node}/qemu-server"))
            imports, expect = _import_operations(store, request)
            operations += imports
            token_file = store.read(FILE)
            token_text = token_file.text if token_file else "[]"
            tokens, withdrawal = _bind_token(token_text, request, who, secret)
            operations.append(Write(FILE, tokens.text().encode()))
            expect += [Expect.of(file), Expect.as_read(FILE, token_file)]
            await planned.announce_join(store, request.node)
            try:
                await store.transact(operations, expect, who=who)
            except Conflict:
                continue  # another node joined at the same time
            except OutcomeUnknown:
                # Adding the node may have ended quorum before the store confirmed the write. If the write
                # succeeded, the node is already listed, so the next attempt needs ``force``.
                request, outcome_unknown = replace(request, force=True), True
                continue
        lagging = await wait_until_applied(store, new.config_version)
        warnings = (
            [f"corosync on {', '.join(lagging)} does not run the new configuration yet"] if lagging else []
        )
        warnings += [warning] if (warning := mismatch_warning(new)) else []
        key = await asyncio.to_thread(cluster.host.authkey.read_bytes)
        answer = Added(
            corosync_authkey=base64.b64encode(key).decode(), corosync_conf=new.text, warnings=warnings
        )
        return answer if withdrawal is None else {**answer, "withdrawal": withdrawal}
    raise Conflict("corosync.conf was changed during each attempt; try again")


def _import_operations(store: Store, request: Admission) -> tuple[list[Operation], list[Expect]]:
    """Returns the store operations that import the joining node's guests and storages.

    Also returns the transaction's precondition: storage.cfg must not have changed. Raises ``Conflict`` if a
    guest or storage clashes with one that the cluster already has.
    """
    try:
        imported = read_import(request.guest_import)
    except ValueError as error:
        raise ParameterError({"brought": str(error)}) from None
    if not imported.configurations and not imported.storages:
        return [], []
    file = store.read("storage.cfg")
    refusals = clashes(imported, guest_paths(store), request.node)
    text, storage_refusals = with_storages(file.text if file else "", imported, request.node)
    if refusals := refusals + storage_refusals:
        raise Conflict("\n".join(refusals))
    operations: list[Operation] = [
        Write.of(type.config_path(request.node, int(vmid)), configuration)
        for type, guests in ((GuestType.VM, imported.guests), (GuestType.CONTAINER, imported.containers))
        for vmid, configuration in guests.items()
    ]
    operations += [Write.of(identities.path(int(vmid)), each) for vmid, each in imported.identities.items()]
    for vmid in imported.configurations:
        operations += firewall.giving(store, vmid, imported.rules.get(vmid, ""))
        token = imported.identities.get(vmid, identities.ORIGINAL).partition("\n")[0]
        if waived := imported.waivers.get(vmid):
            operations.append(waivers.giving(int(vmid), token, waived.split()))
        if check := checks.parse(imported.checks.get(vmid, "")):
            operations.append(checks.giving(int(vmid), token, check))
    if file is None or text != file.text:
        operations.append(Write.of("storage.cfg", text))
    return operations, [Expect.as_read("storage.cfg", file)]


def guest_paths(store: Store) -> dict[str, str]:
    """Returns the configuration path of each guest in the cluster, by vmid."""
    return {
        name.removesuffix(".conf"): f"nodes/{node}/{kind}/{name}"
        for node in store.names("nodes")
        for kind in ("qemu-server", "lxc")
        for name in store.names(f"nodes/{node}/{kind}")
        if name.endswith(".conf")
    }


def _bind_token(text: str, request: Admission, who: str, secret: str | None) -> tuple[Tokens, str]:
    """Mark the joining node's token as used. Returns the updated list of tokens, and that token's secret.

    ``text`` is the content of the token file. If ``secret`` is ``None``, a new token is created for the node.
    """
    tokens, now, node = Tokens.read(text), time.time(), request.node
    if secret is not None:
        return tokens.bind_to_node(tokens.check(secret, now, node), node, now), secret
    # The node joins with a password, but needs a token to withdraw a failed join.
    tokens, record, new_secret = tokens.with_new_token(who, WITHDRAW_MINUTES, now, request.withdrawal)
    return tokens.without_node(node).bind_to_node(record, node, now), new_secret


def _is_left_over(store: Store, request: Admission) -> bool:
    """Returns whether corosync.conf still lists the joining node from an earlier join that never finished."""
    if request.force:
        return False
    entry = configured(store)[1].node(request.node)
    requested = addresses(request.links) or ({0: request.address} if request.address else {})
    online = store.membership.is_online(request.node)
    return (
        entry is not None
        and not online
        and dict(entry.addresses) == requested
        and not own_fingerprint(store, request.node)
    )


def _joining_nodes(store: Store, excluded: str) -> list[str]:
    """Returns the nodes that are still joining, except the node ``excluded``.

    A node is still joining if corosync.conf lists it and it has no certificate yet.
    """
    nodes = configured(store)[1].nodes
    return [n.name for n in nodes if n.name != excluded and not own_fingerprint(store, n.name)]


async def _wait_for_other_joins(store: Store, node: str, deadline: float) -> None:
    """Wait until no other node is joining, or until the clock reaches ``deadline``."""
    on = [store.on_files("corosync.conf", "nodes/")]
    with contextlib.suppress(TimeoutError):
        await until(lambda: not _joining_nodes(store, node), on=on, within_s=deadline - clock.now())


def _no_quorum_reason(store: Store, node: str) -> str:
    joining = ", ".join(f"'{name}'" for name in _joining_nodes(store, node))
    if not joining:
        return store.membership.reason
    return f"node {joining} was added but has not joined; repeat the join there, or run 'pvecm delnode' here"
