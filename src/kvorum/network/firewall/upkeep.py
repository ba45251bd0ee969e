"""Undoes a change whose trial has ended, and decides whether an enabled cluster.fw needs a confirmation.

Every node's pvedaemon does both, so neither depends on the node that took the change.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable

from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.core.reconciler import Reconciler, running
from kvorum.network.firewall import stored, trial
from kvorum.network.firewall.changes import end_trial
from kvorum.network.firewall.large_files import in_worker
from kvorum.network.firewall.model import CLUSTER_FILE
from kvorum.network.firewall.stored import AWAITED, CONSENT_FILE, GIVEN
from kvorum.store import Store
from kvorum.store.edits import Edit, edit_files

CHECK = "firewall-consent"
RETRY_S = 1.0
_WHO = "root@pam"

FIREWALL_UNCONFIRMED = ProblemType(
    "firewall-unconfirmed",
    Severity.WARNING,
    message="The nodes are not filtered, although cluster.fw enables that: nobody has confirmed its rules.",
    remedy="Check the rules, then run '{command}'. To leave the nodes unfiltered, write '--delete enable'.",
    page_remedy="Check the rules, then turn the firewall on or off.",
    view=View(datacenter="firewall"),
    manual="firewall.md",
)


class Upkeep:
    """Follows cluster.fw, the consent and the trial. ``on_change`` is called when ``problems`` may differ."""

    def __init__(self, store: Store, warn: Callable[[str], None], on_change: Callable[[], None]) -> None:
        self._store, self._warn, self._on_change = store, warn, on_change
        self._read = stored.reader(store)
        self._saw_it_off = False
        """Whether this daemon has seen a cluster.fw that left the firewall off, and that was not outdated."""

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Do the work while the context is open."""
        await self._look()
        on = [self._store.on_files("firewall"), self._store.watch_membership]
        async with running(Reconciler("firewall's upkeep", self._work, on=on, retry_s=RETRY_S)):
            yield

    async def problems(self) -> list[Problem]:
        """Returns why a firewall that cluster.fw enables is not in force."""
        if not await in_worker(lambda: stored.enables(self._read(CLUSTER_FILE))):
            return []
        if stored.is_armed(self._store) or not self._read(CONSENT_FILE):
            return []
        return [FIREWALL_UNCONFIRMED.at(Object.cluster(), command=stored.CONFIRM)]

    async def _look(self) -> tuple[str, bool]:
        """Returns the text of cluster.fw, and whether it enables the firewall."""
        text, is_quorate = self._read(CLUSTER_FILE), self._store.membership.quorate
        is_on = await in_worker(lambda: stored.enables(text))
        self._saw_it_off |= is_quorate and not is_on
        return text, is_on

    async def _work(self) -> float | None:
        self._on_change()
        if stored.lacks_defaults(self._store):  # the migration at the daemon's start has found no such file
            await edit_files(self._store, stored.note_defaults, who=_WHO)
        await self._undo_if_due()
        text, is_on = await self._look()
        await edit_files(self._store, lambda edit: self._settle_consent(edit, text, is_on), who=_WHO)
        return stored.trial_left_s(self._store)

    async def _undo_if_due(self) -> None:
        pending = trial.decode(self._store.read(trial.FILE))
        if pending is None or stored.trial_left_s(self._store):
            return
        if await end_trial(self._store, pending, keep=False, who=_WHO):
            self._warn(f"undid a change of the firewall by {pending.user}, because nobody confirmed it")

    def _settle_consent(self, edit: Edit, text: str, is_on: bool) -> None:
        """Whoever enables the firewall under this daemon means it. A file found enabled proves nothing."""
        if edit.text(CLUSTER_FILE) != text:
            return  # the change brings another step
        if not is_on:
            if not stored.has_consent(edit.text(CONSENT_FILE)):
                edit.delete(CONSENT_FILE)
        elif not edit.text(CONSENT_FILE):
            edit.write(CONSENT_FILE, GIVEN if self._saw_it_off else AWAITED)
