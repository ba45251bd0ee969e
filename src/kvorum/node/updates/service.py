"""Joins the parts of this package for the API, and refreshes the package lists once a day."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

from kvorum.api.declaration import TaskLog, Work
from kvorum.api.tasks import TaskRunner
from kvorum.core import clock, property_string
from kvorum.core.errors import KvorumError
from kvorum.core.plain_text import listed
from kvorum.core.reconciler import Reconciler, running
from kvorum.core.task_lines import result
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.node.updates import refresh, restarts, space
from kvorum.node.updates.apt import Apt
from kvorum.node.updates.available import Available
from kvorum.node.updates.files import Files
from kvorum.node.updates.installer import Installer
from kvorum.node.updates.package_file import PackageFiles
from kvorum.node.updates.plan import Plan
from kvorum.notifications.model import Event
from kvorum.store import Store
from kvorum.store.options import cluster_option

CHECK_EVERY_S = 3600.0
REFRESH_AFTER_S = 23.5 * 3600
"""The age at which the lists are refreshed. It is less than a day, so that the hour stays the same."""


class Updates:
    """The updates of this node. ``on_change`` is called after each refresh and each installation."""

    def __init__(
        self,
        store: Store,
        apt: Apt,
        folder: Path,
        guests: GuestManager,
        notify: Callable[[Event], Awaitable[None]],
        on_change: Callable[[], None],
        *,
        installed: bool,
    ) -> None:
        self._store = store
        self._guests = guests
        self._notify = notify
        self._on_change = on_change
        self.manages_packages = installed or not apt.is_host
        self.apt = apt
        self.package_files = PackageFiles(apt, folder / "package")
        self.available = Available(apt, self.package_files)
        self.refresher = refresh.Refresher(apt, folder / "refresh.json", self.proxy)
        self.installer = Installer(
            apt, Files(folder), self.package_files, self.proxy, self._after_installation
        )

    def proxy(self) -> str:
        """Returns the cluster's HTTP proxy. A proxy in apt's own settings comes first."""
        return cluster_option(self._store, "http_proxy")

    def refresh_work(self, *, notify: bool, quiet: bool) -> Work:
        """Returns the task that refreshes the package lists."""
        self.require_own_host()
        self.installer.refuse_if_running()

        async def run(log: TaskLog) -> None:
            error = await self.refresher.refresh(log, quiet=quiet)
            self._on_change()
            try:
                plan = (await self.available.pending()).plan
            except KvorumError as failure:
                raise KvorumError(error or str(failure)) from None
            if notify and self._wants_announcements():  # also if only some repositories have answered
                await self.refresher.announce(plan.changes, lambda: self._notify(self._event(plan)))
            if error:
                raise KvorumError(error)
            log.line(result(f"Updates available: {len(plan.changes)}"))

        return Work(refresh.TASK, "", run)

    def install_work(self) -> Work:
        """Returns the task that installs all updates."""
        self.require_own_host()
        return self.installer.work()

    async def refusal(self, plan: Plan) -> str:
        """Returns why an installation would refuse a plan now, or an empty text."""
        return await asyncio.to_thread(space.refusal, self.apt.root, plan)

    async def reboot(self) -> restarts.Reboot:
        """Returns whether the node needs a reboot."""
        return await asyncio.to_thread(restarts.reboot, self.apt.root)

    async def guests_with_old_qemu(self) -> list[int]:
        """Returns the running guests that need a restart or a migration to use the installed QEMU."""
        pids = {guest.vmid: guest.record.pid for guest in self._guests.all_qemus()}
        return await asyncio.to_thread(restarts.with_old_qemu, pids)

    @contextlib.asynccontextmanager
    async def running(self, tasks: TaskRunner) -> AsyncIterator[None]:
        """Refresh the lists daily while the context is open."""
        first_at = clock.now() + CHECK_EVERY_S  # the first hour after a start stays free

        async def refresh_if_old() -> float | None:
            if not self.manages_packages:
                return None
            age_s = abs(time.time() - (await self.refresher.last()).attempted)
            if clock.now() >= first_at and age_s >= REFRESH_AFTER_S:
                with contextlib.suppress(KvorumError):  # an installation is running; try in an hour
                    await tasks.wait(tasks.start(self.refresh_work(notify=True, quiet=True), "root@pam"))
            return CHECK_EVERY_S

        async with running(Reconciler("refresh of the package lists", refresh_if_old)):
            yield

    async def _after_installation(self, log: TaskLog) -> None:
        await self.package_files.clean_up(may_expire=False)
        if self.apt.is_host:
            try:
                await self._guests.starter.check_qemu()
            except KvorumError as error:
                log.warn(f"guests may not start: {error}")
        reboot = await self.reboot()
        if reboot.obstacle:
            log.warn(f"don't reboot the node yet: {reboot.obstacle}")
        elif reboot.reasons:
            log.line(f"The node needs a reboot: {', and '.join(reboot.reasons)}.")
        if vmids := await self.guests_with_old_qemu():
            log.line(
                f"These VMs use the old QEMU until they restart or migrate: {listed(map(str, vmids), 50)}."
            )
        self._on_change()

    def require_own_host(self) -> None:
        """Raise ``KvorumError`` if the host's packages are not Kvorum's to change."""
        if not self.manages_packages:
            raise KvorumError("'kvorum serve' does not manage the packages of its host; use apt there")

    def _wants_announcements(self) -> bool:
        try:
            return (
                property_string.parse(cluster_option(self._store, "notify")).get("package-updates") != "never"
            )
        except ValueError:  # the list of problems shows the mistake
            return True

    def _event(self, plan: Plan) -> Event:
        updates = [{"package": c.name, "old-version": c.old, "version": c.new} for c in plan.changes]
        data = {"updates": updates, "reboot": bool(plan.reboot_packages)}
        return Event("package-updates", "info", {"hostname": self._store.node}, data)
