"""Tells a node that wants to sleep what its features still have to do."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping

from kvorum.api.wiring import Base
from kvorum.backup.places.debts import Twins
from kvorum.backup.restore.remote import Exports
from kvorum.core import programs
from kvorum.core.problems import Severity
from kvorum.core.small_files import value_in
from kvorum.monitoring.problems import notices, report
from kvorum.monitoring.verdict import backup_lists
from kvorum.node.updates.apt import Apt
from kvorum.notifications.conditions import Conditions
from kvorum.replication.jobs.runner import Runner
from kvorum.workflows.rolling_update import stored

_ZPOOL_S = 15.0


class SleepFeatures:
    """Implements ``own_absence.Features``."""

    def __init__(self, base: Base) -> None:
        self._base, self._store = base, base.store

    def owed_to(self, node: str) -> str:
        if jobs := self._base.get(Runner).owed_to(node):
            return f"replication job {jobs[0]} has not caught up"
        if self._base.get(Twins).owes(node):
            return f"it lacks backups from {self._store.node}"
        return ""

    async def replicate(self, job: str) -> None:
        await self._base.get(Runner).run(job, lambda line: None, announced=True)

    async def work_without_task(self) -> str:
        if self._base.get(Exports).is_in_use:
            return "another node reads one of its backups"
        is_installing = await asyncio.to_thread(Apt(self._base.host.root).is_installing)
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
        reported = self._base.get(Conditions).reported(notices.EVENT)
        # HA's forecast about the other nodes only follows from this node's sleep.
        own = (
            each
            for each in problems
            if each.severity is not Severity.NOTICE and each.code != "ha-no-majority"
        )
        return any(notices.is_news(each, reported) for each in own)

    def is_updating(self) -> bool:
        return (record := stored.read_usable(self._store)) is not None and not record.is_over

    async def is_scrubbing(self) -> bool:
        root = self._base.host.root
        actions = await asyncio.to_thread(lambda: [*map(value_in, root.glob("sys/block/*/md/sync_action"))])
        if any(action not in ("idle", "frozen") for action in actions):
            return True
        with contextlib.suppress(OSError):
            if (root / "sys/module/zfs").exists():
                return " in progress since " in (await programs.run(["zpool", "status"], _ZPOOL_S)).output
        return False
