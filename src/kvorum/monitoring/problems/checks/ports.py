"""Checks that this node can connect to the other nodes: to their API, and to their ports for migrations.

Corosync tests its own links, and ``problems.cluster`` lists their faults. An entry's object is the node with
the closed port. So when all nodes find the same port closed, their entries become one.
"""

from __future__ import annotations

import asyncio
import contextlib

from kvorum.cluster.join.reachability import PORT, PROBE_S
from kvorum.core import clock
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.core.reconciler import until
from kvorum.guests.operations.migration import network
from kvorum.ha import closing
from kvorum.monitoring.problems import report
from kvorum.monitoring.problems.checks.port_listener import Endpoint, endpoints, transfer_networks
from kvorum.notifications import outages
from kvorum.store import Member, Store

AGAIN_S = 1.0
"""The pause before a failed test is repeated, in seconds. A daemon may just be restarting."""
STARTING_KEY = "api-starting"
"""The key of the value that a node publishes until its API first accepts connections."""
START_S, STARTING_TTL_S = 90.0, 15.0

API_PORT_CLOSED = ProblemType(
    "api-port-closed",
    Severity.ERROR,
    values="node address port",
    message="Other nodes can't connect to port {port} of node {node} ({address}), so they can't manage it.",
    remedy="Allow TCP port {port} between the nodes, and check 'systemctl status pveproxy' on {node}.",
    view=View(node="shell"),
    manual="cluster.md",
    note="Only the self-test tries UDP 5413 and 5414, and TCP 3128.",
)
MIGRATION_PORTS_CLOSED = ProblemType(
    "migration-ports-closed",
    Severity.WARNING,
    values="node address first last",
    message="Other nodes can't connect to the migration ports of node {node} ({address}), so live migration "
    "and replication to it fail.",
    remedy="Allow TCP ports {first} to {last} between the nodes.",
    view=View(node="shell"),
    manual="cluster.md",
)
COROSYNC_UNREACHABLE = ProblemType(
    "corosync-unreachable",
    Severity.ERROR,
    values="node",
    message="The address of node {node} answers, but the node does not take part in the cluster.",
    remedy="Allow UDP ports 5405 to 5412 between the nodes, and check 'systemctl status corosync "
    "pve-cluster' on {node}.",
    view=View(datacenter="cluster"),
    manual="troubleshooting.md",
)
MIGRATION_NETWORK_UNUSABLE = ProblemType(
    "migration-network-unusable",
    Severity.WARNING,
    values="node option network count",
    message="Node {node} needs one address in the {option} network {network}, but has {count}.",
    remedy="Give {node} exactly one address in {network}, or change the cluster's option '{option}'.",
    view=View(guest="hardware", node="network"),
    manual="cluster.md",
)


async def check(store: Store, api_port: int = PORT) -> list[Problem]:
    """Returns the ports of other nodes that don't accept a connection from this node."""
    others = [member for member in store.membership.members if member.name != store.node and member.address]
    ready = [member for member in others if not _is_in_transition(store, member.name)]
    results = await asyncio.gather(*(_check_twice(store, member, api_port) for member in ready))
    return [one for problems in results for one in problems if not _is_in_transition(store, one.object.id)]


async def announce_start(store: Store, api_port: int = PORT) -> None:
    """Tell the other nodes not to test this one until pveproxy, which starts after pvedaemon, listens."""

    async def listens() -> bool:
        if await accepts(store.membership.address_of(store.node) or "127.0.0.1", api_port):
            return True
        store.keep_published(STARTING_KEY, b"1", STARTING_TTL_S)
        return False

    with contextlib.suppress(TimeoutError):
        await until(listens, every_s=AGAIN_S, within_s=START_S)
    store.keep_published(STARTING_KEY, None)


def _is_in_transition(store: Store, node: str) -> bool:
    """Returns whether a node is starting or shutting down, so that its ports are rightly closed."""
    announced = any(store.published(key).get(node) for key in (STARTING_KEY, closing.NODE_KEY))
    return announced or _is_starting(store, node)


def _is_starting(store: Store, node: str) -> bool:
    """Returns whether a node has joined, but its daemons don't run yet. It is listed as ``node-silent``."""
    return store.membership.is_online(node) and node not in store.published(report.KEY)


async def _check_twice(store: Store, member: Member, api_port: int) -> list[Problem]:
    if not (first := await _check_node(store, member, api_port)):
        return []
    await clock.sleep(AGAIN_S)
    return [problem for problem in await _check_node(store, member, api_port) if problem in first]


async def _check_node(store: Store, member: Member, api_port: int) -> list[Problem]:
    node, was_online = member.name, store.membership.is_online(member.name)
    tests = endpoints(store, node) if was_online else []
    api_is_open, *are_open = await asyncio.gather(
        accepts(member.address, api_port), *(accepts(test.address, test.port) for test in tests)
    )
    if store.membership.is_online(node) != was_online:
        return []  # the change of the membership starts another run
    if not was_online:
        return (
            [COROSYNC_UNREACHABLE.at(Object.node(node), node=node)]
            if api_is_open and store.membership.is_online(store.node)
            else []
        )
    # Until its daemons run, a node that has rebooted is known by the test ports of its former life.
    if tests != endpoints(store, node) or (not api_is_open and node in outages.starting(store)):
        tests, are_open = [], []
    problems = (
        []
        if api_is_open
        else [API_PORT_CLOSED.at(Object.node(node), node=node, address=member.address, port=api_port)]
    )
    closed = [test for test, is_open in zip(tests, are_open, strict=True) if not is_open]
    return problems + [_migration_closed(node, test) for test in closed]


async def accepts(address: str, port: int) -> bool:
    """Returns whether a TCP port accepts a connection."""
    try:
        async with asyncio.timeout(PROBE_S):
            _, writer = await asyncio.open_connection(address, port)
    except OSError:  # includes TimeoutError
        return False
    writer.close()
    return True


async def check_networks(store: Store) -> list[Problem]:
    """Returns an entry for each network for migrations or replication in which this node has no address."""
    networks = transfer_networks(store) if len(store.membership.members) > 1 else {}
    own = await asyncio.to_thread(network.own_addresses) if networks else []
    counts = {option: len(network.within(cidr, own)) for option, cidr in networks.items()}
    return [_no_address(store.node, option, networks[option], n) for option, n in counts.items() if n != 1]


def _migration_closed(node: str, test: Endpoint) -> Problem:
    return MIGRATION_PORTS_CLOSED.at(
        Object.node(node), node=node, address=test.address, first=test.first_port, last=test.last_port
    )


def _no_address(node: str, option: str, cidr: str, count: int) -> Problem:
    return MIGRATION_NETWORK_UNUSABLE.at(
        Object.node(node), node=node, option=option, network=cidr, count=count
    )
