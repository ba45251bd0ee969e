"""Shuts the whole cluster down: the guests in reverse start order, the last replication runs, the nodes.

The task changes no setting. It publishes a value that pauses HA on all nodes (``ha.closing``). If the task
fails or its node dies, the value expires, and HA starts its guests again.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Mapping
from enum import StrEnum

from kvorum.api.declaration import Peers, TaskLog
from kvorum.api.tasks import OK
from kvorum.api.tasks.remote import ASK_TIMEOUT_S, wait_for_task
from kvorum.core import clock
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import named
from kvorum.core.reconciler import until
from kvorum.guests.lifecycle.start_order import backwards
from kvorum.guests.model.config.values import Startup
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import config_file, containers, owners
from kvorum.guests.model.status.statistics import read_records
from kvorum.ha import closing
from kvorum.replication.records.config import jobs
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.store import Store, absences

STEP_PATH = "/kvorum/nodes/{node}/shutdown-step"
OFF_PATH = "/kvorum/nodes/{node}/shutdown-step/off"
OFF_S = 180.0
"""How long the task waits for the other nodes to leave the cluster, before its own node goes off."""
TIE_S = 1.0
"""How long the task waits to see whether another node has begun at the same moment."""


class Step(StrEnum):
    """A node's part in the shutdown. Each runs as a task on that node."""

    BEGIN = "begin"
    GUESTS = "guests"
    FINISH = "finish"
    """Shuts the remaining guests down, and replicates."""


class ClusterShutdown:
    """One run of the task."""

    def __init__(self, store: Store, peers: Peers, user: str, timeout_s: int) -> None:
        """``timeout_s`` is the time limit for a guest whose ``startup`` setting has no ``down`` value."""
        self._store, self._peers = store, peers
        self._parameters = {"user": user, "timeout": timeout_s}
        self._nodes: list[str] = []
        """The nodes that take part."""

    async def run(self, log: TaskLog) -> None:
        """Shut the cluster down, or wait for the node that already does so. Raises ``KvorumError``."""
        store = self._store
        if closing.cluster_closers(store):
            await self._follow(log)
            return
        try:
            await store.publish(closing.CLUSTER_KEY, closing.BUSY, closing.TTL_S)
            await clock.sleep(TIE_S)
            if min([store.node, *closing.cluster_closers(store)]) == store.node:
                store.keep_published(closing.CLUSTER_KEY, closing.BUSY, closing.TTL_S)
                await self._stop_guests(log)
                await self._switch_off(log)
                with contextlib.suppress(KvorumError):  # from now on, the value expires
                    await store.publish(closing.CLUSTER_KEY, closing.BUSY, closing.TTL_S)
                return
        except BaseException:
            log.line("The shutdown ends here. HA starts its guests again; other guests stay off.")
            await self._withdraw()
            raise
        await self._withdraw()
        await self._follow(log)

    async def _withdraw(self) -> None:
        with contextlib.suppress(KvorumError):
            await self._store.publish(closing.CLUSTER_KEY, closing.NOTHING, closing.TTL_S)

    async def _follow(self, log: TaskLog) -> None:
        """Wait until another task shuts this node down."""
        store = self._store
        log.line("Another task is already shutting the cluster down; waiting for it.")

        def goes_off() -> bool:
            return bool(store.published(closing.NODE_KEY).get(store.node))

        on = [store.on_published(closing.NODE_KEY), store.on_published(closing.CLUSTER_KEY)]
        await until(lambda: goes_off() or not closing.cluster_closers(store), on=on)
        if not goes_off():
            raise KvorumError("The other task has ended without shutting this node down; try again.")

    async def _stop_guests(self, log: TaskLog) -> None:
        store = self._store
        self._nodes = sorted(store.membership.online)
        for node in sorted(absences.lost(store)):
            text = f"Node '{node}' is offline. If it still runs, shut it down yourself."
            log.warn(CodedWarning(text, ErrorCode.NODE_NOT_SHUT_DOWN.cause(node=node)))
        log.progress(0.0, "cancelling backups")
        await self._on_nodes(Step.BEGIN, {node: [] for node in self._nodes}, log)
        nodes, container_ids = owners(store.guests()), containers(store.guests())
        running = {
            guest.vmid: _startup(store, node, guest.vmid)
            for node, guests in read_records(store).items()
            for guest in guests
            if guest.status != "stopped" and node in self._nodes and nodes.get(guest.vmid) == node
        }
        done = 0
        for group in backwards(running):
            text = f"shutting down {named(group.vmids, container_ids)}"
            log.line(text)
            log.progress(0.8 * done / len(running), text)
            by_node: dict[str, list[int]] = {}
            for vmid in group.vmids:
                by_node.setdefault(nodes[vmid], []).append(vmid)
            await self._on_nodes(Step.GUESTS, by_node, log)
            done += len(group.vmids)
        log.line("replicating once more")
        log.progress(0.8, "replicating once more")
        await self._on_nodes(Step.FINISH, {node: [] for node in self._nodes}, log)
        reader = FreshnessReader(store)
        for job in jobs(store).values():
            state = reader.of_job(job) if nodes.get(job.vmid) in self._nodes else None
            if state is not None and not state.loses_nothing:
                log.warn(
                    f"The replica of {state.label} on node '{job.target}' is not up to date, so only node "
                    f"'{nodes[job.vmid]}' has all of the {state.type.noun}'s data."
                )

    async def _on_nodes(self, step: Step, vmids: Mapping[str, list[int]], log: TaskLog) -> None:
        """Run a step on the nodes in ``vmids`` at the same time."""

        async def run(node: str) -> None:
            request = {**self._parameters, "step": str(step), "vms": ",".join(map(str, vmids[node]))}
            path = STEP_PATH.format(node=node)
            upid = str(await self._peers.call(node, "POST", path, request, timeout=ASK_TIMEOUT_S))
            if (status := await wait_for_task(self._peers, node, upid)) != OK:
                raise KvorumError(f"{status}; see the task {upid}")

        await _each(vmids, run, log)

    async def _switch_off(self, log: TaskLog) -> None:
        store, going = self._store, set[str]()

        async def switch_off(node: str) -> None:
            await self._peers.call(node, "POST", OFF_PATH.format(node=node), timeout=ASK_TIMEOUT_S)
            log.line(f"node '{node}' is shutting down")
            going.add(node)

        log.progress(0.9, "shutting the nodes down")
        await _each((node for node in self._nodes if node != store.node), switch_off, log)
        try:
            await until(
                lambda: going.isdisjoint(store.membership.online), on=[store.watch_membership], within_s=OFF_S
            )
        except TimeoutError:
            log.warn(f"These nodes are still on: {', '.join(sorted(going & set(store.membership.online)))}")
        await switch_off(store.node)


async def _each(nodes: Iterable[str], action: Callable[[str], Awaitable[None]], log: TaskLog) -> None:
    """Run ``action`` for all nodes at once. A failure is a warning, because a battery may be running out."""

    async def run(node: str) -> None:
        try:
            await action(node)
        except KvorumError as error:
            log.warn(f"node '{node}': {error}")

    await asyncio.gather(*map(run, nodes))


def _startup(store: Store, node: str, vmid: int) -> Startup:
    file = config_file(store, node, vmid)
    with contextlib.suppress(KvorumError):
        return (parse_config(vmid, file.text, file.path) if file else parse_config(vmid, "")).startup
    return Startup(None, None, None)
