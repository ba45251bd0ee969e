"""API methods that copy a file between the node and a running container."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path

from pydantic import Field

from kvorum.api.declaration import Command, Context, RootOnly, TaskLog, Where, Work, method
from kvorum.core.guest_types import GuestType
from kvorum.guests.container.inside import transfer
from kvorum.guests.lifecycle.container_runner import ContainerRunner
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.parameters import ContainerPath

_BASE = "/kvorum/nodes/{node}/lxc/{vmid}"
_ACCOUNT = r"^(?:[0-9]{1,9}|[A-Za-z_][A-Za-z0-9_.@$-]*)$"


class FileParameters(ContainerPath):
    file: str = Field(pattern=r"^/[^\x00]*$", description="The file's path on the node.")
    path: str = Field(pattern=r"^[^\x00]+$", description="The file's path in the container.")
    user: str | None = Field(None, pattern=_ACCOUNT, description="The copy's owner: a name or a number.")
    group: str | None = Field(None, pattern=_ACCOUNT, description="The copy's group: a name or a number.")
    perms: str | None = Field(
        None,
        pattern=r"^(?:0x[0-9A-Fa-f]{1,3}|0?[0-7]{1,4})$",
        description="The copy's mode in octal, or with 0x in hexadecimal. A new file gets 644 by default.",
    )

    @property
    def access(self) -> transfer.Access:
        mode = None if self.perms is None else int(self.perms, 16 if "x" in self.perms else 8)
        return transfer.Access(self.user or "", self.group or "", mode)


@method("POST", f"{_BASE}/push", permission=RootOnly(), where=Where.NODE, protected=True, task=True,
        commands=(Command("pct push", "vmid", "file", "path"),))  # fmt: skip
async def push(ctx: Context, p: FileParameters) -> Work:
    """Copy a file from the node into a running container. The owner and the group are the container's."""
    ctx.service(GuestManager).gate.check_not_paused(p.vmid)
    return _work(ctx, "push_file", p.vmid, lambda pid: transfer.push(pid, Path(p.file), p.path, p.access))


@method("POST", f"{_BASE}/pull", permission=RootOnly(), where=Where.NODE, protected=True, task=True,
        commands=(Command("pct pull", "vmid", "path", "file"),))  # fmt: skip
async def pull(ctx: Context, p: FileParameters) -> Work:
    """Copy a file from a running container to the node. The owner and the group are the node's."""
    return _work(ctx, "pull_file", p.vmid, lambda pid: transfer.pull(pid, p.path, Path(p.file), p.access))


def _work(ctx: Context, type: str, vmid: int, copy: Callable[[int], Awaitable[None]]) -> Work:
    # The file is local, so the command does not follow its container. This error names the right node.
    ctx.service(GuestManager).check_known(vmid, GuestType.CONTAINER)
    runner = ctx.service(ContainerRunner)
    runner.require(vmid)

    async def run(log: TaskLog) -> None:
        await copy(runner.require(vmid).pid)

    return Work(type, str(vmid), run)
