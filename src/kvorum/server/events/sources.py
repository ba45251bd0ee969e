"""Creates events from changes in the store, in the membership, and in the status that nodes publish.

    store     {path, version, gone}   a file of the configuration changed or was removed
    cluster   {name, quorate, ...}    the membership changed
    resource  a new or changed row of /cluster/resources; {id, gone: 1} for a removed one
    task      a new or changed row of /cluster/tasks

While a client is connected, the rows are compared after each change of a file, the membership or a task.
The nodes' figures change all the time, and are gathered every ``SAMPLE_S`` seconds. After a pause without
clients, the next one gets the rows that have changed since.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping

from kvorum.core import clock
from kvorum.core.ids import Upid
from kvorum.core.reconciler import Reconciler
from kvorum.interface import Services, plain, to_json
from kvorum.node.event_data import FileChange, MembershipChange, Removal
from kvorum.node.resource_rows import ResourceRows
from kvorum.server.events.ring import Right, Ring
from kvorum.store import Store
from kvorum.tasks import cluster_tasks
from kvorum.tasks.cluster_tasks import cluster_rows

SAMPLE_S = 1.0
SETTLE_S = 0.05
"""Seconds to wait after a change in the cluster, before polling /cluster/resources and /cluster/tasks.

Thanks to this wait, one poll covers a whole burst of changes.
"""

_GUEST = re.compile(r"nodes/[^/]+/(?:qemu-server|lxc)/(\d+)\.(?:conf|fw)")
_AUDIT = Right("/", "Sys.Audit")
_ANYBODY = Right("", "")


class Sources:
    """Watches the cluster for changes, and adds an event to ``ring`` for each of them.

    ``on_event`` is called after new events were added. ``has_listeners`` returns whether any client is
    connected.
    """

    def __init__(
        self,
        store: Store,
        services: Services,
        ring: Ring,
        on_event: Callable[[], None],
        has_listeners: Callable[[], bool],
    ) -> None:
        self._store = store
        self._rows = services.get(ResourceRows)
        self._ring = ring
        self._on_event = on_event
        self._has_listeners = has_listeners
        on = [store.on_published(cluster_tasks.KEY)]
        self._sampler = Reconciler("events", self._sample, on=on, every_s=SAMPLE_S, while_=has_listeners)
        self._resources: Mapping[str, bytes] = dict(self._rows.all())
        self._basic_node_rows: Mapping[str, bytes] = self._rows.bare_nodes()
        self._tasks: Mapping[str, bytes] = self._task_rows()[0]

    def request_compare(self) -> None:
        """Trigger a check for changed resources and tasks, for example because a client has connected."""
        self._sampler.wake()

    async def run(self) -> None:
        """Watch all sources until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch_store())
            group.create_task(self._watch_membership())
            group.create_task(self._sampler.run())

    async def _watch_store(self) -> None:
        async for change in self._store.watch():
            if change.path == "priv" or change.path.startswith("priv/") or "/priv/" in f"{change.path}/":
                continue
            data: FileChange = {"path": change.path, "version": change.version}
            if change.file is None and not change.directory:
                data["gone"] = 1
            guest = _GUEST.fullmatch(change.path)
            right = Right(f"/vms/{guest[1]}", "VM.Audit") if guest else _AUDIT
            self._ring.add("store", to_json(data), right)
            self._on_event()
            self._sampler.wake()

    async def _watch_membership(self) -> None:
        before = self._store.membership
        async for membership in self._store.watch_membership():
            if membership == before:
                continue
            before = membership
            data: MembershipChange = {
                "name": membership.cluster,
                "quorate": membership.quorate,
                "reason": membership.reason,
                "online": list(membership.online),
                "offline": [member.name for member in membership.members if not member.online],
            }
            self._ring.add("cluster", to_json(plain(data)), _AUDIT)
            self._on_event()
            self._sampler.wake()

    async def _sample(self) -> None:
        if self._has_listeners():
            await clock.sleep(SETTLE_S)
            self._compare()

    def _compare(self) -> None:
        before = self._ring.end
        rows = dict(self._rows.all())
        self._compare_nodes()
        for name, row in rows.items():
            if self._resources.get(name) != row:
                self._ring.add("resource", row, _right_of(name))
        for name in self._resources.keys() - rows.keys():
            self._ring.add("resource", to_json(Removal(id=name, gone=1)), _right_of(name))
        self._resources = rows
        rows, rights = self._task_rows()
        for name, row in rows.items():
            if self._tasks.get(name) != row:
                self._ring.add("task", row, rights[name])
        self._tasks = rows
        if self._ring.end != before:
            self._on_event()

    def _compare_nodes(self) -> None:
        """Add an event for each node whose name or status has changed.

        Every user may see these events. The events with a node's full data come from ``_compare``, and only
        users with Sys.Audit on the node receive them.
        """
        basic_rows = self._rows.bare_nodes()
        for name, row in basic_rows.items():
            if self._basic_node_rows.get(name) != row:
                self._ring.add("resource", row, _ANYBODY)
        for name in self._basic_node_rows.keys() - basic_rows.keys():
            self._ring.add("resource", to_json(Removal(id=f"node/{name}", gone=1)), _ANYBODY)
        self._basic_node_rows = basic_rows

    def _task_rows(self) -> tuple[dict[str, bytes], dict[str, Right]]:
        tasks = cluster_rows(self._store)
        rows = {row["upid"]: to_json(plain(row)) for row in reversed(tasks)}
        return rows, {row["upid"]: Right("/", "Sys.Audit", Upid.parse(row["upid"]).user) for row in tasks}


def _right_of(name: str) -> Right:
    """Returns the right needed to see the resource with this id, such as ``qemu/100``."""
    kind, _, rest = name.partition("/")
    match kind:
        case "qemu" | "lxc":
            return Right(f"/vms/{rest}", "VM.Audit")
        case "storage":
            path = f"/storage/{rest.partition('/')[2]}"
            return Right(path, "Datastore.Audit", alternative="Datastore.AllocateSpace")
        case _:
            return Right(f"/nodes/{rest}", "Sys.Audit")
