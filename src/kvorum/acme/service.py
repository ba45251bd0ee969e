"""Renews this node's certificate when it is due, and reports if that can't work or has failed."""

from __future__ import annotations

import contextlib
import time
from collections.abc import AsyncIterator, Callable

from kvorum.acme import accounts, renewal, request
from kvorum.acme.certificates import Certificates
from kvorum.core.errors import KvorumError
from kvorum.core.problems import Problem
from kvorum.core.reconciler import Reconciler, running
from kvorum.interface import ROOT, Work
from kvorum.node import node_config
from kvorum.store import Store
from kvorum.tasks import TaskRunner

CHECK, CHECK_EVERY_S = "certificate", 300.0
RENEW_TASK = "acmerenew"
LONGEST_SLEEP_S = 600.0
"""The node looks again after this time, because its clock, its quorum or its packages may have changed."""


class Renewals:
    """Watches this node's certificate. ``on_change`` is called when one of the files has changed."""

    def __init__(
        self, store: Store, certificates: Certificates, tasks: TaskRunner, on_change: Callable[[], None]
    ) -> None:
        self._store, self._certificates, self._tasks, self._on_change = store, certificates, tasks, on_change

    async def obstacle(self) -> str:
        """Returns why the node's settings allow no order, or "" if they do."""
        try:
            await request.collect(self._store)
        except KvorumError as error:
            return str(error)
        return ""

    def has_domains(self) -> bool:
        """Returns whether the administrator wants this node to order certificates."""
        try:
            return bool(request.settings_of(self._store, self._store.node).domains)
        except KvorumError:
            return True

    def _present(self) -> renewal.Installed | None:
        return (self._certificates.installed or renewal.DAMAGED) if self._certificates.file else None

    def next_try(self) -> int | None:
        """Returns the time of the next automatic order. A node's first certificate is never automatic."""
        installed = self._present()
        if installed is None or not self.has_domains():
            return None
        return renewal.next_try(installed, self._certificates.last, time.time())

    async def problems(self) -> list[Problem]:
        """The check for the list of problems."""
        if (installed := self._present()) is None:
            return []
        has_domains, obstacle = self.has_domains(), await self.obstacle()
        node, last = self._store.node, self._certificates.last
        found = renewal.problem(
            node, installed, last, time.time(), has_domains=has_domains, obstacle=obstacle
        )
        return [found] if found else []

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Renew the certificate while the context is open."""
        node = self._store.node
        prefixes = (self._certificates.path, node_config.path(node), f"{accounts.FOLDER}/")
        on = [self._store.on_files(*prefixes)]
        async with running(Reconciler("renewal of the certificate", self._renew, on=on)):
            yield

    async def _renew(self) -> float | None:
        self._on_change()
        if (when := self.next_try()) is None:
            return None
        if when > (now := time.time()):
            return min(LONGEST_SLEEP_S, when - now)
        if not await self.obstacle():
            with contextlib.suppress(KvorumError):  # there is no quorum, or a user's order runs
                self._certificates.check_ready()
                work = Work(RENEW_TASK, "", lambda log: self._certificates.order(log, ROOT))
                await self._tasks.wait(self._tasks.start(work, ROOT))
        return LONGEST_SLEEP_S
