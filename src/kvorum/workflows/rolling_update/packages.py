"""Gives the cluster's update what it needs of one node's updates (``node.updates``)."""

from __future__ import annotations

import time

from msgspec.structs import replace

from kvorum.api.tasks import TaskRunner
from kvorum.core.errors import KvorumError
from kvorum.node.updates.package_file import NAME, PackageFile
from kvorum.node.updates.plan import Plan
from kvorum.node.updates.service import Updates
from kvorum.workflows.rolling_update.facts import Packages, state_of_lists


class NodePackages:
    """This node's packages. The methods raise ``KvorumError``."""

    def __init__(self, updates: Updates, tasks: TaskRunner) -> None:
        self._updates, self._tasks = updates, tasks

    async def state(self) -> Packages:
        """Returns what is pending."""
        last, reboot = await self._updates.installer.last(), await self._updates.reboot()
        refreshed = await self._updates.refresher.last()
        age_s = time.time() - refreshed.succeeded if refreshed.succeeded else None
        lists = state_of_lists(age_s, has_failed=bool(refreshed.error))
        known = Packages(reboot_needed=bool(reboot.reasons), lists=lists)
        if file := await self._updates.package_files.waiting():
            known = replace(known, file_version=file.version, file_sha256=file.sha256)
        if last is not None and last.status == "running":
            return replace(known, unfinished=True)
        failed = last is not None and last.status == "failed"
        known = replace(known, unfinished=failed, boot_obstacle=reboot.obstacle)
        try:
            plan = (await self._updates.available.pending()).plan
        except KvorumError as error:
            # An installation first completes what an earlier one has left, which may be apt's complaint.
            return replace(known, refusal="" if failed else str(error))
        refusal = await self._updates.refusal(plan) or await self._unused(file, plan)
        return replace(
            known, updates=len(plan.changes), reboot_likely=bool(plan.reboot_packages), refusal=refusal
        )

    async def _unused(self, file: PackageFile | None, plan: Plan) -> str:
        """Returns the sentence about a package file that apt would not install, or ""."""
        files = self._updates.package_files
        if file is None or (await files.installed())[0] == file.version:  # dpkg has yet to complete it
            return ""
        chosen = next((change.new for change in plan.changes if change.name == NAME), "")
        if chosen == file.version:
            return ""
        cause = (
            f"apt prefers Kvorum {chosen} from a repository to the package file's {file.version}; remove"
            if chosen
            else f"apt keeps Kvorum {file.version} back, for a hold, a pin or a missing dependency; see "
            f"'apt-get --simulate install {files.path(file)}' there, or remove"
        )
        return f"{cause} the file with 'pvecm upgrade forget'"

    async def boot_obstacle(self) -> str:
        """Returns why the node must not reboot, or ""."""
        return (await self._updates.reboot()).obstacle

    async def is_installing(self) -> bool:
        """Returns whether an installation is running."""
        last = await self._updates.installer.last()
        return last is not None and last.status == "running"

    async def last_installation(self) -> str:
        """Returns the UPID of the running or the last installation, or ""."""
        last = await self._updates.installer.last()
        return last.upid if last is not None else ""

    def refresh(self, user: str) -> str:
        """Start to refresh the lists of packages, and return the task's UPID."""
        return self._tasks.start(self._updates.refresh_work(notify=False, quiet=True), user)

    def install(self, user: str) -> str:
        """Start to install the updates, and return the task's UPID."""
        return self._tasks.start(self._updates.install_work(), user)
