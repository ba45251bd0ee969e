"""The API methods that apply, discard and lock the pending changes of zones, vnets and subnets."""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import TypedDict

from pydantic import Field

from kvorum.api.declaration import Boolean, Context, NoParameters, Parameters, TaskLog, Work, method
from kvorum.core.errors import Conflict, KvorumError
from kvorum.host_network.vnets import config, stored
from kvorum.host_network.vnets.config import Entries, Kind
from kvorum.network.sdn import changes
from kvorum.network.sdn.changes import LOCK
from kvorum.network.sdn.host import Host
from kvorum.network.sdn.methods.types import ALLOCATE, AUDIT, Locked
from kvorum.store import Edit, edit_files
from kvorum.store.file_checks import FileChecks


class Finish(Locked):
    release_lock: Boolean = Field(True, alias="release-lock", description="Release the lock after a success.")


class Lock(Parameters):
    allow_pending: Boolean = Field(
        False, alias="allow-pending", description="Lock even if changes are pending."
    )


class Unlock(Locked):
    force: Boolean = Field(False, description="Release another client's lock.")


class Subpath(TypedDict):
    id: str


@method("GET", "/cluster/sdn", permission=AUDIT)
async def sdn_index(ctx: Context, p: NoParameters) -> list[Subpath]:
    """List the subpaths for the guests' networks (software-defined networking, SDN)."""
    return [Subpath(id=name) for name in ("vnets", "zones", "controllers", "ipams", "dns")]


@method("PUT", "/cluster/sdn", permission=ALLOCATE, protected=True, task=True)
async def apply(ctx: Context, p: Finish) -> Work:
    """Put the pending changes of zones, vnets and subnets into force on all nodes.

    If a node can't take a change, nothing is applied. Unchanged networks are not interrupted.
    """
    own = replace(ctx, warnings=[])

    def change(edit: Edit, hosts: Mapping[str, Host]) -> Entries:
        _finish(edit, p)
        for error in _typing_errors(edit, ctx.service(FileChecks)):
            raise KvorumError(error)
        return config.read(edit.text)

    before = stored.applied(ctx.store)
    # Clients go on at once, and take the lock again. So only the wait for the nodes is left to the task.
    networks = await changes.apply(own, change)

    async def run(log: TaskLog) -> None:
        faults = await changes.until_set_up(own)
        files = (name for name in ctx.store.names("sdn/firewall") if name.endswith(".fw"))
        rules = [
            f"/etc/pve/sdn/firewall/{name} has no effect: give its rules to the guests" for name in files
        ]
        for text in (*networks.notes, *rules, *changes.mtu_notes(ctx.store, before, networks), *own.warnings):
            log.warn(text)
        for fault in faults.values():
            raise KvorumError(fault)

    return Work("reloadnetworkall", "", run, result="The networks are up to date on all online nodes.")


@method("POST", "/cluster/sdn/rollback", permission=ALLOCATE, protected=True)
async def rollback(ctx: Context, p: Finish) -> None:
    """Discard the pending changes of zones, vnets and subnets. The files' history keeps them."""

    def change(edit: Edit) -> None:
        _finish(edit, p)
        running, pending = changes.in_force(edit), config.read(edit.text)
        for kind in Kind:
            edit.update(kind.file, config.without_unreadable(kind, edit.text(kind.file)))
            for id in sorted(running[kind].keys() | pending[kind].keys()):
                if running[kind].get(id) != pending[kind].get(id):
                    changes.write_entry(edit, kind, id, running[kind].get(id))

    await edit_files(ctx.store, change, who=ctx.identity.name)


@method("POST", "/cluster/sdn/lock", permission=ALLOCATE, protected=True)
async def lock(ctx: Context, p: Lock) -> str:
    """Lock the networks' settings, and get the token that further changes need."""
    token = secrets.token_hex(16)

    def change(edit: Edit) -> None:
        changes.check_lock(edit, None)
        if not p.allow_pending and config.read(edit.text) != changes.in_force(edit):
            raise Conflict(
                "the networks have pending changes; apply or discard them, or pass 'allow-pending'"
            )
        edit.write(LOCK, f"{token}\n")

    await edit_files(ctx.store, change, who=ctx.identity.name)
    return token


@method("DELETE", "/cluster/sdn/lock", permission=ALLOCATE, protected=True)
async def unlock(ctx: Context, p: Unlock) -> None:
    """Release the lock of the networks' settings. Pending changes stay."""

    def change(edit: Edit) -> None:
        if not p.force:
            changes.check_lock(edit, p.lock_token)
        edit.delete(LOCK)

    await edit_files(ctx.store, change, who=ctx.identity.name)


def _typing_errors(edit: Edit, checks: FileChecks) -> Iterator[str]:
    """Yields those of the files' errors that are about a line that is ignored, but was meant to count."""
    for kind in Kind:
        lines = config.mistyped_lines(kind, edit.text(kind.file))
        found = checks.problems(kind.file) if lines else ()
        yield from (f"/etc/pve/{kind.file}, {each}" for each in found if each.line in lines)


def _finish(edit: Edit, p: Finish) -> None:
    changes.check_lock(edit, p.lock_token)
    if p.release_lock:
        edit.delete(LOCK)
