"""Lists, shows, compares and restores earlier versions of the files in /etc/pve.

A revision is the content that a file had before one change. Each node keeps its own list of revisions for
some days, so a revision's number is only valid on that node. Only root may read a revision, because the files
include keys and passwords. Only root may restore a revision, because an old user.cfg brings back old
permissions.
"""

from __future__ import annotations

import difflib
import logging
import time
from typing import TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Command,
    Context,
    NodeName,
    Parameters,
    Privilege,
    RootOnly,
    Where,
    method,
)
from kvorum.cluster.join.create_join import CONFIGURATION
from kvorum.core.errors import Conflict, ParameterError, PermissionDenied
from kvorum.storage.kinds.pbs.keyring import is_key_file
from kvorum.store import (
    ClusterLog,
    Delete,
    Expect,
    File,
    Operation,
    Revision,
    Write,
    expect_digest,
    is_private,
)

_BASE = "/kvorum/nodes/{node}/history"
_MOUNT = "/etc/pve/"
_LINKS = ("qemu-server", "lxc")
_log = logging.getLogger(__name__)


class HistoryOf(Parameters):
    node: NodeName
    path: str = Field(
        min_length=1, max_length=4096, description="The file's path below /etc/pve, such as storage.cfg."
    )
    limit: int = Field(
        20, ge=1, le=1000, description="The maximum number of revisions. The newest ones are listed."
    )


class OneRevision(Parameters):
    node: NodeName
    revision: int = Field(
        ge=1, description="The revision's number from 'pvecm config history'. Each node has its own numbers."
    )
    path: str = Field(
        min_length=1, max_length=4096, description="The file's path below /etc/pve, such as storage.cfg."
    )


class Restored(OneRevision):
    digest: str | None = Field(
        None, max_length=64, description="Only restore the file if it still has this SHA-1 digest."
    )


class RevisionRow(TypedDict):
    """One revision of a file: its state before a change."""

    revision: int
    until: int
    size: int | None
    """The file's size in bytes, or ``None`` if the file did not exist."""
    node: str
    who: str
    version: int


class Shown(TypedDict):
    """The content of a revision."""

    path: str
    revision: int
    until: int
    content: str


class Compared(TypedDict):
    """The difference between a revision and the present file."""

    path: str
    revision: int
    until: int
    digest: str
    """The current file's digest, or "" if there is no file.

    Pass it to ``restore``, which then fails if the file has changed since this comparison.
    """
    diff: str


@method("GET", _BASE, permission=Privilege("/", "Sys.Audit"), where=Where.NODE, protected=True,
        commands=(Command("pvecm config history", "path", output="config_history"),))  # fmt: skip
async def history(ctx: Context, p: HistoryOf) -> list[RevisionRow]:
    """List this node's history of a file in /etc/pve.

    Each entry is an earlier version, and says who changed the file, when, and on which node.
    """
    path = store_path(p.path, ctx.store.node)
    if is_private(path) and not _is_root(ctx):
        raise PermissionDenied(f"only root@pam can read '{path}' and its history")
    return [
        RevisionRow(
            revision=revision.number,
            until=int(revision.time),
            size=revision.size,
            node=revision.node,
            who=revision.who,
            version=revision.version,
        )
        for revision in await ctx.store.history(path, p.limit)
    ]


@method("GET", f"{_BASE}/{{revision}}", permission=RootOnly(), where=Where.NODE, protected=True,
        commands=(Command("pvecm config show", "path", output="config_content"),))  # fmt: skip
async def show(ctx: Context, p: OneRevision) -> Shown:
    """Get the content that a file in /etc/pve had at an earlier revision."""
    path = store_path(p.path, ctx.store.node)
    revision = await ctx.store.revision(path, p.revision)
    if revision.before is None:
        raise Conflict(
            f"revision {p.revision} of '{path}' has no content, because the file did not exist until "
            f"{_format_time(revision)}"
        )
    return Shown(
        path=path,
        revision=revision.number,
        until=int(revision.time),
        content=_text(revision.before, f"revision {p.revision} of '{path}'"),
    )


@method("GET", f"{_BASE}/{{revision}}/diff", permission=RootOnly(), where=Where.NODE, protected=True,
        commands=(Command("pvecm config diff", "path", output="config_diff"),))  # fmt: skip
async def diff(ctx: Context, p: OneRevision) -> Compared:
    """Get a unified diff from an earlier revision of a file in /etc/pve to its present content."""
    path = store_path(p.path, ctx.store.node)
    revision, current = await ctx.store.revision(path, p.revision), ctx.store.read(path)
    old = _text(revision.before or b"", f"revision {p.revision} of '{path}'")
    new = _text(current.data if current else b"", f"'{path}'")
    lines = difflib.unified_diff(
        old.splitlines(),
        new.splitlines(),
        f"{path} (revision {p.revision})" if revision.before is not None else "/dev/null",
        f"{path} (now)" if current else "/dev/null",
        f"until {_format_time(revision)}",
        f"digest {current.digest}" if current else "",
        lineterm="",
    )
    return Compared(
        path=path,
        revision=revision.number,
        until=int(revision.time),
        digest=current.digest if current else "",
        diff="".join(f"{line}\n" for line in lines),
    )


@method("POST", f"{_BASE}/{{revision}}/restore", permission=RootOnly(), where=Where.NODE, protected=True,
        commands=(Command("pvecm config restore", "path", output="text"),))  # fmt: skip
async def restore(ctx: Context, p: Restored) -> str:
    """Restore a file in /etc/pve to an earlier revision. If the file did not exist then, it is removed. The
    call fails if somebody changes the file at the same time. corosync.conf can't be restored.
    """
    path, who = store_path(p.path, ctx.store.node), ctx.identity.name
    if path == CONFIGURATION:
        raise Conflict(
            f"'{path}' can't be restored, because its config_version must increase; show the revision "
            f"with 'pvecm config show {path} --revision {p.revision}', and edit the present file"
        )
    current = ctx.store.read(path)
    expect = Expect(path, None) if current is None else Expect.of(current)
    if p.digest is not None:
        expect = expect_digest(current, path, p.digest)
    revision = await ctx.store.revision(path, p.revision)
    if same(revision, current):
        return f"'{path}' is the same as it was until {_format_time(revision)}; nothing was changed"
    if current is not None and current.data and is_key_file(path):
        raise Conflict(
            f"'{path}' has an encryption key, which backups may need; to use an earlier key, save it with "
            f"'pvecm config show {path} --revision {p.revision}', and run 'pvesm set STORAGE "
            "--encryption-key FILE'"
        )
    operation: Operation = Delete(path) if revision.before is None else Write(path, revision.before)
    await ctx.store.transact(
        [operation], [expect], who=f"{who} (pvecm config restore, revision {p.revision})"
    )
    _log.info("%s restored revision %d of '%s'", who, p.revision, path)
    ctx.service(ClusterLog).note(who, f"restored revision {p.revision} of '{path}' (pvecm config restore)")
    if revision.before is None:
        return f"'{path}' was removed, because it did not exist until {_format_time(revision)}"
    return (
        f"'{path}' ({len(revision.before)} bytes) was restored to what it was until {_format_time(revision)}"
    )


def store_path(text: str, node: str) -> str:
    """Returns the store path for a path that a user has typed.

    A leading ``/etc/pve/`` is optional. The symlinks ``local``, ``qemu-server`` and ``lxc`` are resolved to
    the folders of ``node``. Raises ``ParameterError`` if the path is empty.
    """
    path = text.removeprefix(_MOUNT).strip("/")
    first, _, rest = path.partition("/")
    if first == "local" and rest:
        path = f"nodes/{node}/{rest}"
    elif first in _LINKS and rest:
        path = f"nodes/{node}/{path}"
    if not path:
        raise ParameterError({"path": f"'{text}' is not a file in /etc/pve; write for example storage.cfg"})
    return path


def same(revision: Revision, current: File | None) -> bool:
    """Returns whether the file now has the content of the revision."""
    return revision.before == (current.data if current is not None else None)


def _is_root(ctx: Context) -> bool:
    return ctx.identity.user == "root@pam" and ctx.identity.token is None and ctx.identity.node is None


def _format_time(revision: Revision) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(revision.time))


def _text(data: bytes, label: str) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise Conflict(
            f"{label} is not a text ({len(data)} bytes) and can't be shown, but it can be restored"
        ) from None
