"""Creates events from changes in the store, in the membership, and in the status that nodes publish.

    store     {path, version, gone}   a file of the configuration changed or was removed
    cluster   {name, quorate, ...}    the membership changed
    resource  a new or changed row of /cluster/resources; {id, gone: 1} for a removed one
    task      a new or changed row of /cluster/tasks
    votes     the QDevice's vote has come or gone
    problems  the list of problems has changed

While a client is connected, the rows are compared after each change of a file, the membership or a task.
The nodes' figures change all the time, and are gathered every ``SAMPLE_S`` seconds. After a pause without
clients, the next one gets the rows that have changed since.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Mapping

from kvorum.api.access.files import user_cfg
from kvorum.api.declaration import Services, plain, to_json
from kvorum.api.tasks import cluster_tasks
from kvorum.api.tasks.cluster_tasks import cluster_rows
from kvorum.cluster import planned
from kvorum.cluster.qdevice import vote
from kvorum.core import clock
from kvorum.core.ids import Upid
from kvorum.core.reconciler import Reconciler
from kvorum.monitoring.problems import report
from kvorum.monitoring.problems.findings import all_causes
from kvorum.node.event_data import FileChange, MembershipChange, Removal
from kvorum.node.resource_rows import ResourceRows
from kvorum.server.events.ring import Right, Ring
from kvorum.store import Store

SAMPLE_S = 1.0
SETTLE_S = 0.05
"""Seconds to wait after a change in the cluster, before polling /cluster/resources and /cluster/tasks.

Thanks to this wait, one poll covers a whole burst of changes.
"""

PROBLEMS_S = 2.0
"""The period in which the list of problems is compared. Some entries follow from the time alone."""

_GUEST = re.compile(r"(?:nodes/[^/]+/(?:qemu-server|lxc)|firewall)/(\d+)\.(?:conf|fw)")
_LISTED_FOR_ALL = frozenset({"jobs.cfg", "replication.cfg", "sdn/.running-config", "sdn/forwards.cfg"})
"""The files of which each user can list the entries that concern that user's guests."""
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
        self._resources = dict(self._rows.all())
        self._basic_node_rows: Mapping[str, bytes] = self._rows.bare_nodes()
        self._members = store.membership, planned.awaited(store)
        self._problems = all_causes(store)
        self._problem_watch = Reconciler(
            "events of problems",
            self._compare_problems,
            on=[store.on_published(report.KEY), store.watch_membership],
            every_s=PROBLEMS_S,
            while_=has_listeners,
            pause_s=SAMPLE_S,
        )
        self._tasks: Mapping[str, bytes] = self._task_rows()[0]
        self.rights_changed_at = 0
        """The ring's cursor after the last change of any user's permissions."""

    def request_compare(self) -> None:
        """Trigger a check for changed resources and tasks, for example because a client has connected."""
        self._sampler.wake()
        self._problem_watch.wake()

    async def run(self) -> None:
        """Watch all sources until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch_store())
            group.create_task(self._watch_membership())
            group.create_task(self._watch_votes())
            group.create_task(self._sampler.run())
            group.create_task(self._problem_watch.run())

    async def _watch_store(self) -> None:
        async for change in self._store.watch():
            if change.path == "priv" or change.path.startswith("priv/") or "/priv/" in f"{change.path}/":
                continue
            data: FileChange = {"path": change.path, "version": change.version}
            if change.file is None and not change.directory:
                data["gone"] = 1
            self._ring.add("store", to_json(data), _right_of_file(change.path))
            if change.path == user_cfg.FILE:
                self.rights_changed_at = self._ring.end
            self._on_event()
            self._sampler.wake()

    async def _watch_membership(self) -> None:
        async for _ in self._store.watch_membership():
            self._compare_members()
            self._sampler.wake()

    async def _watch_votes(self) -> None:
        before = dict(self._store.published(vote.KEY))
        async for _ in self._store.watch_published(vote.KEY):
            if (now := dict(self._store.published(vote.KEY))) != before:
                before = now
                self._ring.add("votes", b"{}", _AUDIT)
                self._on_event()

    async def _compare_problems(self) -> None:
        """Tell all users, because a problem that is hidden from a user can put another into that list."""
        if self._has_listeners() and (problems := all_causes(self._store)) != self._problems:
            self._problems = problems
            self._ring.add("problems", b"{}", _ANYBODY)
            self._on_event()

    def _compare_members(self) -> None:
        """Add an event if the membership has changed.

        The nodes' rows come first and in the same batch, so that a page knows which changes are planned.
        """
        members = self._store.membership, planned.awaited(self._store)
        if members == self._members:
            return
        membership, awaited = self._members = members
        data: MembershipChange = {
            "name": membership.cluster,
            "quorate": membership.quorate,
            "reason": membership.reason,
            "online": list(membership.online),
            "offline": [member.name for member in membership.members if not member.online],
        }
        if awaited:
            data["awaits"] = awaited
        self._compare_nodes()
        self._ring.add("cluster", to_json(plain(data)), _AUDIT)
        self._on_event()

    async def _sample(self) -> None:
        if self._has_listeners():
            await clock.sleep(SETTLE_S)
            self._compare()

    def _compare(self) -> None:
        before = self._ring.end
        self._compare_members()
        self._compare_nodes()
        rows = dict(self._rows.all())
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

        Every user may see these events. A node's full row follows each of them, and only users with
        Sys.Audit on the node receive it.
        """
        basic_rows, full_rows = self._rows.bare_nodes(), self._rows.nodes()
        for name, row in basic_rows.items():
            if self._basic_node_rows.get(name) != row:
                id = f"node/{name}"
                self._ring.add("resource", row, _ANYBODY)
                self._ring.add("resource", full_rows[name], _right_of(id))
                self._resources[id] = full_rows[name]
        for name in self._basic_node_rows.keys() - basic_rows.keys():
            self._ring.add("resource", to_json(Removal(id=f"node/{name}", gone=1)), _ANYBODY)
        self._basic_node_rows = basic_rows

    def _task_rows(self) -> tuple[dict[str, bytes], dict[str, Right]]:
        tasks = cluster_rows(self._store)
        rows = {row["upid"]: to_json(plain(row)) for row in reversed(tasks)}
        return rows, {row["upid"]: Right("/", "Sys.Audit", Upid.parse(row["upid"]).user) for row in tasks}


def _right_of_file(path: str) -> Right:
    if guest := _GUEST.fullmatch(path):
        return Right(f"/vms/{guest[1]}", "VM.Audit")
    return _ANYBODY if path in _LISTED_FOR_ALL else _AUDIT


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
