"""The API methods for a node's packages."""

from __future__ import annotations

import asyncio
import hashlib
import os
from typing import Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, RootOnly, Where, Work, method
from kvorum.core.errors import KvorumError
from kvorum.node import installed
from kvorum.node.methods.models import AUDIT, MODIFY, NodePath, Row
from kvorum.node.updates import repositories
from kvorum.node.updates.available import UpdateRow
from kvorum.node.updates.plan import Plan
from kvorum.node.updates.problems import still_failed
from kvorum.node.updates.refresh import Refreshed
from kvorum.node.updates.repositories import FileType, Repository
from kvorum.node.updates.restarts import Reboot
from kvorum.node.updates.service import Updates


class Refresh(NodePath):
    notify: Boolean = Field(False, description="Send a notification if there are updates not yet announced.")
    quiet: Boolean = Field(False, description="Log only warnings, errors and the result.")


class Changelog(NodePath):
    name: str = Field(pattern=r"^[a-z0-9][-+.a-z0-9:]+$", max_length=200, description="The package's name.")
    version: str | None = Field(
        None,
        pattern=r"^[0-9][-+.~:A-Za-z0-9]*$",
        max_length=200,
        description="The package's version. The default is the version that would be installed.",
    )


class RefreshStatus(TypedDict):
    """When the lists were last refreshed, and the error if the last attempt has failed."""

    attempted: NotRequired[int]
    succeeded: NotRequired[int]
    error: NotRequired[str]


PendingStatus = TypedDict(
    "PendingStatus",
    {
        "count": int,
        "removals": list[str],
        "kept-back": list[str],
        "reboot-likely": bool,
        "refusal": NotRequired[str],
    },
)


class InstallationStatus(TypedDict):
    """The running or the last installation. ``message`` is the sentence about its result."""

    upid: str
    status: Literal["running", "ok", "failed"]
    message: NotRequired[str]
    endtime: NotRequired[int]


RebootStatus = TypedDict(
    "RebootStatus",
    {
        "needed": bool,
        "reasons": list[str],
        "running-kernel": str,
        "newer-kernel": NotRequired[str],
        "packages": list[str],
        "obstacle": NotRequired[str],
    },
)
UpdateStatus = TypedDict(
    "UpdateStatus",
    {
        "refresh": RefreshStatus,
        "pending": NotRequired[PendingStatus],
        "error": NotRequired[str],
        "installation": NotRequired[InstallationStatus],
        "reboot": RebootStatus,
        "old-qemu": list[int],
    },
)


RepositoryFile = TypedDict(
    "RepositoryFile",
    {"path": str, "file-type": FileType, "digest": list[int], "repositories": list[Repository]},
)


class RepositoryError(TypedDict):
    """A file that can't be parsed."""

    path: str
    error: str


class RepositoryInfo(TypedDict):
    """A remark about one repository. ``index`` is its position in its file."""

    path: str
    index: str
    kind: str
    message: str


class StandardRepository(TypedDict):
    """A repository that a product offers for its own packages."""

    handle: str
    name: str


Repositories = TypedDict(
    "Repositories",
    {
        "digest": str,
        "files": list[RepositoryFile],
        "errors": list[RepositoryError],
        "infos": list[RepositoryInfo],
        "standard-repos": list[StandardRepository],
    },
)


@method("GET", "/nodes/{node}/apt/repositories", permission=AUDIT, where=Where.NODE, protected=True)
async def repository_list(ctx: Context, p: NodePath) -> Repositories:
    """List the repositories in a node's /etc/apt, including the disabled ones.

    'infos' warns of Proxmox's repositories. 'standard-repos' is always empty.
    """
    files = await asyncio.to_thread(repositories.read, ctx.service(Updates).apt.root)
    warning = f"This is a repository of Proxmox. {repositories.PROXMOX_WARNING}"
    return {
        "digest": hashlib.sha256(b"".join(os.fsencode(f.path) + f.digest for f in files)).hexdigest(),
        "files": [
            {"path": f.path, "file-type": f.type, "digest": [*f.digest], "repositories": [*f.repositories]}
            for f in files
            if not f.error
        ],
        "errors": [{"path": file.path, "error": file.error} for file in files if file.error],
        "infos": [
            {"path": file.path, "index": str(index), "kind": "warning", "message": warning}
            for file in files
            for index in file.of_proxmox
        ],
        "standard-repos": [],
    }


@method("GET", "/nodes/{node}/apt/versions", permission=AUDIT, where=Where.NODE)
async def version_list(ctx: Context, p: NodePath) -> list[Row]:
    """List the installed versions of Kvorum, Corosync, QEMU, systemd and ifupdown on a node."""
    try:
        return await asyncio.to_thread(installed.rows)
    except OSError as error:
        raise KvorumError(f"can't read the list of installed packages: {error}") from error


@method(
    "GET",
    "/nodes/{node}/apt/update",
    permission=MODIFY,
    where=Where.NODE,
    protected=True,
    commands=(Command("pvenode updates list"),),
)
async def update_list(ctx: Context, p: NodePath) -> list[UpdateRow]:
    """List the packages that 'apt-get dist-upgrade' would upgrade or newly install on a node.

    This call does not refresh apt's package lists.
    """
    updates = ctx.service(Updates)
    if (last := await updates.installer.last()) is not None and await still_failed(last, updates.apt):
        ctx.warnings.append(
            "The last installation has failed and is unfinished; 'pvenode updates status' says why, and "
            "'pvenode updates install' tries to complete it."
        )
    return (await updates.available.pending()).rows


@method(
    "POST",
    "/nodes/{node}/apt/update",
    permission=MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvenode updates refresh"), Command("pveupdate", fixed={"notify": "1"})),
)
async def refresh(ctx: Context, p: Refresh) -> Work:
    """Refresh a node's package lists, as 'apt-get update' does.

    The task fails if any repository fails. The lists of the other repositories are still refreshed.
    """
    return ctx.service(Updates).refresh_work(notify=p.notify, quiet=p.quiet)


@method(
    "GET",
    "/nodes/{node}/apt/changelog",
    permission=MODIFY,
    where=Where.NODE,
    protected=True,
    commands=(Command("pvenode updates changelog", "name", output="text"),),
)
async def changelog(ctx: Context, p: Changelog) -> str:
    """Get the changelog of a package. apt downloads it if the version is not installed."""
    updates = ctx.service(Updates)
    package = f"{p.name}={p.version}" if p.version else p.name
    # Without this option, apt takes an unknown name for a regular expression.
    argv = ["apt-get", "-qq", "-o", "APT::Cmd::Pattern-Only=true", "changelog", "--", package]
    try:
        return await updates.apt.ask(argv, updates.proxy())
    except KvorumError as error:
        raise KvorumError(f"can't get the changelog of '{package}': {error}") from None


@method(
    "POST",
    "/kvorum/nodes/{node}/updates",
    permission=RootOnly(),
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvenode updates install"), Command("pveupgrade")),
)
async def install(ctx: Context, p: NodePath) -> Work:
    """Install all updates on a node, as 'apt full-upgrade' does, and keep changed configuration files.

    This call neither refreshes the package lists nor reboots. The task fails if a package that the node needs
    would be removed, or if a file system lacks the space. It removes unused kernels. It goes on while
    pvedaemon restarts, and can be stopped only until dpkg begins.
    """
    return ctx.service(Updates).install_work()


@method(
    "GET",
    "/kvorum/nodes/{node}/updates",
    permission=AUDIT,
    where=Where.NODE,
    protected=True,
    commands=(Command("pvenode updates status"),),
)
async def update_status(ctx: Context, p: NodePath) -> UpdateStatus:
    """Get the state of a node's updates: last refresh, pending updates, last installation, needed restarts.

    'pending' is missing during an installation, and if apt fails; 'error' then says why. 'old-qemu' lists the
    running VMs that need a restart or a migration to use the installed QEMU, as far as you may see them.
    'obstacle' in 'reboot' says what the newest kernel lacks.
    """
    updates = ctx.service(Updates)
    last = await updates.installer.last()  # first, so that the rest is not older than its end
    vmids = [vmid for vmid in await updates.guests_with_old_qemu() if ctx.allowed(f"/vms/{vmid}", "VM.Audit")]
    status: UpdateStatus = {
        "refresh": _refresh_status(await updates.refresher.last()),
        "reboot": _reboot_status(await updates.reboot()),
        "old-qemu": vmids,
    }
    if last is not None:
        status["installation"] = {"upid": last.upid, "status": last.status}
        if last.status == "running":
            return status
        status["installation"]["message"], status["installation"]["endtime"] = last.message, last.endtime
    try:
        plan = (await updates.available.pending()).plan
        status["pending"] = _pending_status(plan, await updates.refusal(plan))
    except KvorumError as error:
        status["error"] = str(error)
    return status


def _refresh_status(last: Refreshed) -> RefreshStatus:
    status = RefreshStatus()
    if last.attempted:
        status["attempted"] = last.attempted
    if last.succeeded:
        status["succeeded"] = last.succeeded
    if last.error:
        status["error"] = last.error
    return status


def _pending_status(plan: Plan, refusal: str) -> PendingStatus:
    status: PendingStatus = {
        "count": len(plan.changes),
        "removals": list(plan.removals),
        "kept-back": list(plan.kept_back),
        "reboot-likely": bool(plan.reboot_packages),
    }
    if refusal:
        status["refusal"] = refusal
    return status


def _reboot_status(reboot: Reboot) -> RebootStatus:
    status: RebootStatus = {
        "needed": bool(reboot.reasons),
        "reasons": reboot.reasons,
        "running-kernel": reboot.running_kernel,
        "packages": list(reboot.packages),
    }
    if reboot.newer_kernel:
        status["newer-kernel"] = reboot.newer_kernel
    if reboot.obstacle:
        status["obstacle"] = reboot.obstacle
    return status
