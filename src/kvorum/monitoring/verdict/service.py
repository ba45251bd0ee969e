"""Sets up the verdicts on each guest's protection, and the problems that follow from them."""

from __future__ import annotations

from functools import partial

from kvorum.api.wiring import Base
from kvorum.core.guest_types import GuestType
from kvorum.core.reconciler import TICK_S, running
from kvorum.ha.outlook.prospects import Prospects
from kvorum.monitoring.verdict import gap_record, gaps, overdue_notices, problems, unpruned
from kvorum.monitoring.verdict.backup_lister import BackupLister
from kvorum.monitoring.verdict.verdict_reader import Verdicts
from kvorum.notifications.conditions import Conditions
from kvorum.storage import Storages


def set_up(base: Base) -> None:
    """Create ``Verdicts``, and list the backups that they rest on."""
    store, checks = base.store, base.checks
    lister = BackupLister(store, base.get(Storages), partial(checks.run_soon, problems.CHECK))
    checks.add(unpruned.CHECK, lister.problems, on=[lister.listed.watch, store.on_files("jobs.cfg")])
    base.run("lists of backups", lister.running())

    verdicts = base.add(Verdicts, Verdicts(store, base.get(Prospects)))
    checks.add(
        problems.CHECK,
        partial(problems.find_problems, store, verdicts),
        on=[store.on_files("jobs.cfg", "vzdump.cron", "backup-state.json")],
        every_s=TICK_S,
        while_=lambda: store.read("jobs.cfg"),
    )
    overdue_notices.register(base.get(Conditions), store, verdicts)

    watch = base.add(gaps.Gaps, gaps.Gaps(store, verdicts))
    files = gap_record.FILE, "waivers", "jobs.cfg", "replication.cfg", "ha/resources.cfg"
    changes = store.on_files(*files, *(each.config_folder(store.node) for each in GuestType))
    checks.add(gaps.CHECK, watch.problems, on=[changes], every_s=6 * TICK_S)
    base.run("protection gaps", running(watch.reconciler))
