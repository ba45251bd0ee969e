"""Renews this node's certificate when it is due, and reports if that can't work or has failed."""

from __future__ import annotations

import contextlib
import logging
import time
from collections.abc import AsyncIterator, Callable
from functools import partial

from kvorum.api.declaration import ROOT, Work
from kvorum.api.tasks import TaskRunner
from kvorum.api.wiring import Base, Part
from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.problems import Problem
from kvorum.core.reconciler import Reconciler, running
from kvorum.node import node_config
from kvorum.node.acme import accounts, renewal, request
from kvorum.node.acme.authority import DIRECTORY_S, connected
from kvorum.node.acme.certificates import Certificates
from kvorum.node.acme.retry_after import Busy
from kvorum.store import Store

logger = logging.getLogger(__name__)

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
        self._asked, self._ask_at = renewal.DAMAGED, 0.0
        """The certificate that the CA was last asked about, with its advice, and when to ask again."""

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
        if self._certificates.file is None:
            return None
        installed = self._certificates.installed or renewal.DAMAGED
        is_advised = installed.fingerprint == self._asked.fingerprint and self.has_domains()
        return self._asked if is_advised else installed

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

    async def _ask(self) -> None:
        """Fetch the CA's renewal window when that is due. A failure keeps the last advice."""
        installed, now = self._present(), time.time()
        if (
            installed is None
            or not installed.id
            or not self._certificates.last.not_before <= now < installed.ends
        ):
            return
        if (installed is self._asked and clock.now() < self._ask_at) or await self.obstacle():
            return
        pause_s = 0
        try:
            account = accounts.read(self._store, request.settings_of(self._store, self._store.node).account)
            async with connected(self._store, account.directory) as authority:
                call = ("renewal_window", installed.id)
                if window := await authority.call("ask when to renew", *call, deadline_s=DIRECTORY_S):
                    start, end, pause_s = window
                    installed = installed.within(start, end)
        except (KvorumError, OSError) as error:
            logger.info("the certificate's renewal keeps its time: %s", error)
            pause_s = error.retry_s if isinstance(error, Busy) else 0
        self._asked = installed
        self._ask_at = clock.now() + max(pause_s or renewal.ASK_EVERY_S, renewal.SHORTEST_ASK_S)

    async def _renew(self) -> float | None:
        self._on_change()
        await self._ask()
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


def set_up(base: Base, open_port: Callable[[], Part]) -> None:
    """Create the services that order and renew the certificate.

    ``open_port`` lets challenges reach port 80.
    """
    paths, changed = base.paths, partial(base.checks.run_soon, CHECK)
    certificates = Certificates(
        base.store, paths.state / "acme-order.json", paths.run / "acme", changed, open_port
    )
    certificates.recover()
    renewals = Renewals(base.store, base.add(Certificates, certificates), base.tasks, changed)
    base.checks.add(CHECK, renewals.problems, every_s=CHECK_EVERY_S)
    base.run("acme", base.add(Renewals, renewals).running())
