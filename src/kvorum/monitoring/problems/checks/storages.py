"""Checks that this node's storages answer, and that the node has the packages that they need."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

from kvorum.core.errors import KvorumError
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.monitoring.problems.checks import programs
from kvorum.storage import Storages, statistics
from kvorum.store import Store

STORAGE_CONFIG_INVALID = ProblemType(
    "storage-config-invalid",
    Severity.ERROR,
    values="reason",
    message="No storage can be used, because their configuration is invalid: {reason}.",
    remedy="Correct /etc/pve/storage.cfg. 'pvecm config history storage.cfg' lists its earlier versions.",
    view=View(datacenter="storage"),
    manual="storage.md",
)
STORAGE_PACKAGE_MISSING = ProblemType(
    "storage-package-missing",
    Severity.ERROR,
    values="storage packages",
    message="Storage '{storage}' can't be used, because a package is missing: {packages}.",
    remedy="Run 'apt install {packages}' on the affected nodes.",
    button="disable",
    view=View(storage=True, datacenter="storage"),
    manual="install.md",
)
STORAGE_UNAVAILABLE = ProblemType(
    "storage-unavailable",
    Severity.ERROR,
    values="storage reason",
    message="Storage '{storage}' can't be used: {reason}.",
    remedy="Check the storage's disk, server and settings, or run 'pvesm set {storage} --disable 1' if no "
    "node needs it.",
    page_remedy="Check the storage's disk, server and settings, or disable the storage.",
    button="disable",
    view=View(storage=True, datacenter="storage"),
    manual="storage.md",
)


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
    return STORAGE_CONFIG_INVALID.at(Object.cluster(), reason=reason)


def _lacks_packages(storage: str, packages: str) -> Problem:
    return STORAGE_PACKAGE_MISSING.at(Object.storage(storage), storage=storage, packages=packages)


def _unavailable(storage: str, reason: str) -> Problem:
    reason = reason.rstrip(".")
    return STORAGE_UNAVAILABLE.at(Object.storage(storage), storage=storage, reason=reason)
