"""Builds the component ``sleep``, whose triggers are in ``components.py``."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from functools import partial

from kvorum.api.declaration import ROOT
from kvorum.core import programs
from kvorum.core.problems import Severity
from kvorum.core.reconciler import running
from kvorum.core.small_files import value_in
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.ha.closing import Closing
from kvorum.monitoring.problems import notices, report
from kvorum.monitoring.verdict import backup_lists
from kvorum.node.services import ServiceControl
from kvorum.node.sleep.alarms import Alarms
from kvorum.node.sleep.own_absence import Host, OwnAbsence
from kvorum.node.sleep.waker import Waker
from kvorum.node.updates.apt import Apt
from kvorum.notifications.conditions import Conditions
from kvorum.server.activation import Base, Components, Part

_ZPOOL_S = 15.0


def build(base: Base) -> Part:
    """Create the services for this node's planned absences, and for the waking of other nodes."""
    add, get = base.services.add, base.services.get
    alarms = Alarms(base.machine.root, installed=base.machine.installed)
    host = Host(alarms, get(ServiceControl), get(Closing), base.paths.run / "leaving")
    note = partial(base.cluster_log.note, ROOT)
    own = add(OwnAbsence, OwnAbsence(get(GuestManager), base.tasks, base.peers, host, _Features(base), note))
    return running(own.reconciler, add(Waker, Waker(base.store, get(Closing))).reconciler)


class _Features:
    """Implements ``own_absence.Features`` without activating a component."""

    def __init__(self, base: Base) -> None:
        self._base, self._store, self._components = base, base.store, base.services.get(Components)

    def owed_to(self, node: str) -> str:
        get = self._base.services.get
        if self._components.is_needed("ha") or "replication" in self._components.active:
            from kvorum.replication.jobs.runner import Runner

            if jobs := get(Runner).owed_to(node):
                return f"replication job {jobs[0]} has not caught up"
        if "twins" in self._components.active:
            from kvorum.backup.places.debts import Twins

            if get(Twins).owes(node):
                return f"it lacks backups from {self._store.node}"
        return ""

    async def replicate(self, job: str) -> None:
        from kvorum.replication.jobs.runner import Runner

        await self._base.services.get(Runner).run(job, lambda line: None, announced=True)

    async def work_without_task(self) -> str:
        if "restores" in self._components.active:
            from kvorum.backup.restore.remote import Exports

            if self._base.services.get(Exports).is_in_use:
                return "another node reads one of its backups"
        is_installing = await asyncio.to_thread(Apt(self._base.machine.root).is_installing)
        return "apt or dpkg installs packages" if is_installing else ""

    def backups(self) -> Mapping[str, Mapping[int, int]]:
        lists = backup_lists.decode(backup_lists.published(self._store)).get(self._store.node, {})
        return {
            storage: {
                entry.vmid: entry.time
                for entry in sorted(each.entries, key=lambda entry: entry.time)
                if not (entry.has_failed or entry.unreadable)
            }
            for storage, each in lists.items()
            if each.entries
        }

    def may_have_problems(self) -> bool:
        node = self._store.node
        problems = report.decode(node, self._store.published(report.KEY).get(node, b""))
        if problems is None:
            return True
        reported = self._base.services.get(Conditions).reported(notices.EVENT)
        # HA's forecast about the other nodes only follows from this node's sleep.
        own = (
            each
            for each in problems
            if each.severity is not Severity.NOTICE and each.code != "ha-no-majority"
        )
        return any(notices.is_news(each, reported) for each in own)

    def is_updating(self) -> bool:
        if not self._components.is_needed("rolling"):
            return False
        from kvorum.workflows.rolling_update import stored

        return (record := stored.read_usable(self._store)) is not None and not record.is_over

    async def is_scrubbing(self) -> bool:
        root = self._base.machine.root
        actions = await asyncio.to_thread(lambda: [*map(value_in, root.glob("sys/block/*/md/sync_action"))])
        if any(action not in ("idle", "frozen") for action in actions):
            return True
        with contextlib.suppress(OSError):
            if (root / "sys/module/zfs").exists():
                return " in progress since " in (await programs.run(["zpool", "status"], _ZPOOL_S)).output
        return False
