"""Sends one notification about each guest whose backup is overdue."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence

from kvorum.backup.jobs import watch
from kvorum.backup.jobs.overdue import overdue_at
from kvorum.core.guest_types import GuestType, common_noun
from kvorum.monitoring.verdict.codes import Code
from kvorum.monitoring.verdict.verdict import Verdict
from kvorum.monitoring.verdict.verdict_reader import Verdicts
from kvorum.notifications import Event
from kvorum.notifications.conditions import Conditions
from kvorum.store import Store

EVENT = "backup-overdue"
_GRAVER = (Code.BACKUP_FAILED, Code.BACKUP_MISSING)
"""A verdict has these codes whether or not the backup is also overdue."""


class OverdueGuests:
    """Decides which guests are reported. Does no I/O."""

    def __init__(self) -> None:
        self._late: dict[str, Verdict] = {}

    def step(self, verdicts: Mapping[int, Verdict], reported: Collection[str], now: float) -> Collection[str]:
        """Returns the ids that count as reported from now on. The new ones need an ``event``."""
        reported = set(reported)
        self._late = {
            key: verdict
            for vmid, verdict in verdicts.items()
            for key in [str(vmid)]
            if _is_overdue(verdict, now) or (key in reported and self._may_last(key, verdict))
        }
        return self._late.keys()

    def _may_last(self, key: str, verdict: Verdict) -> bool:
        """A storage that is silent for a while does not end it. Only another backup does."""
        is_same = self._late.get(key, verdict).facts.record.last_success == verdict.facts.record.last_success
        is_hidden = verdict.backup[0].code in (*_GRAVER, Code.BACKUP_UNKNOWN)
        return is_same and is_hidden and bool(verdict.facts.jobs)

    def event(self, keys: Sequence[str]) -> Event:
        """Returns the event for some ids of the last ``step``."""
        noun = common_noun(keys, {key for key in keys if self._late[key].type is GuestType.CONTAINER})
        return Event(EVENT, "warning", {}, {"guests": [_row(self._late[key]) for key in keys], "noun": noun})


def _is_overdue(verdict: Verdict, now: float) -> bool:
    if (code := verdict.backup[0].code) not in _GRAVER:
        return code is Code.BACKUP_OVERDUE
    record = verdict.facts.record
    last = max(record.last_success, record.covered_since)
    return any(now > overdue_at(job.event, last) for job in verdict.facts.jobs)


def _row(verdict: Verdict) -> dict[str, object]:
    facts, newest = verdict.facts, verdict.newest_backup
    last = time.strftime("%Y-%m-%d %H:%M", time.localtime(newest)) if newest else ""
    return {
        "vmid": facts.vmid,
        "name": facts.layout.name,
        "node": facts.node,
        "last": last,
        "guest": verdict.type.label(facts.vmid),
    }


def register(conditions: Conditions, store: Store, verdicts: Verdicts) -> None:
    """Send the notifications of the type ``backup-overdue``."""
    guests = OverdueGuests()

    async def find(reported: Collection[str], now: float) -> Collection[str]:
        await watch.record_coverage(store, now)
        return guests.step(await verdicts.of_all_backups(), reported, now)

    conditions.add(EVENT, find, guests.event)
