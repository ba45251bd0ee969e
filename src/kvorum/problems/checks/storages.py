"""Checks that this node's storages answer, and that the node has the packages that they need."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

from kvorum.core.errors import KvorumError
from kvorum.core.problems import Object, Problem, Severity
from kvorum.problems.checks import programs
from kvorum.storage import Storages, statistics
from kvorum.store import Store


async def check(storages: Storages, node: str) -> list[Problem]:
    """Returns the problems of the storages that are enabled on this node."""
    try:
        entries = [entry for entry in storages.config().entries if entry.available_on(node)]
    except KvorumError as error:
        return [_unreadable(str(error))]
    missing = await programs.missing(name for entry in entries for name in entry.kind.needed_programs(entry))
    problems, complete = [], []
    for entry in entries:
        if packages := [
            package for name, package in entry.kind.needed_programs(entry).items() if name in missing
        ]:
            problems.append(_lacks_packages(entry.id, " ".join(packages)))
        else:
            complete.append(entry)
    states = await asyncio.gather(*map(storages.state, complete))
    return problems + [_unavailable(state.entry.id, state.error) for state in states if state.error]


async def failures(store: Store) -> AsyncIterator[None]:
    """Yields whenever this node publishes other storages as unavailable than before."""
    before: list[str] = []
    async for _ in store.watch_published(statistics.KEY):
        records = statistics.read_records(store, store.node).get(store.node, ())
        if (failed := [record.storage for record in records if not record.available]) != before:
            before = failed
            yield


def _unreadable(reason: str) -> Problem:
    reason = reason.rstrip(".")
    return Problem(
        code="storage-config-invalid",
        severity=Severity.ERROR,
        object=Object.cluster(),
        message=f"No storage can be used, because their configuration is invalid: {reason}.",
        remedy="Correct /etc/pve/storage.cfg. 'pvecm config history storage.cfg' lists its earlier versions.",
        values={"reason": reason},
    )


def _lacks_packages(storage: str, packages: str) -> Problem:
    return Problem(
        code="storage-package-missing",
        severity=Severity.ERROR,
        object=Object.storage(storage),
        message=f"Storage '{storage}' can't be used, because a package is missing: {packages}.",
        remedy=f"Run 'apt install {packages}' on the affected nodes.",
        values={"storage": storage, "packages": packages},
    )


def _unavailable(storage: str, reason: str) -> Problem:
    reason = reason.rstrip(".")
    return Problem(
        code="storage-unavailable",
        severity=Severity.ERROR,
        object=Object.storage(storage),
        message=f"Storage '{storage}' can't be used: {reason}.",
        remedy="Check the storage's disk, server and settings, or run "
        f"'pvesm set {storage} --disable 1' if no node needs it.",
        values={"storage": storage, "reason": reason},
    )
