"""Says which retention a job applies on each of its storages. Does no I/O."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from kvorum.core.sections import Section
from kvorum.storage import StorageEntry, prune
from kvorum.storage.model import APPEND_ONLY


class Keeper(NamedTuple):
    """What one job backs up, and what it keeps where."""

    id: str
    vmids: Collection[int]
    first: str
    """The storage to which it writes first."""
    rules: Mapping[str, Mapping[str, int]]
    """Its rules on each of its storages. Without rules, it keeps all."""


def keeper(
    job: Section, vmids: Collection[int], storages: Iterable[StorageEntry], defaults: Mapping[str, object]
) -> Keeper:
    """Returns what a job keeps. Its rules outrank those of its storage, which outrank the ``defaults``."""
    options, entries = {**defaults, **job.options}, {each.id: each for each in storages}
    own = {id: entry.options.get("prune-backups", "") for id, entry in entries.items()}
    first = str(options.get("storage", ""))
    text = job.options.get("prune-backups") or own.get(first) or str(defaults.get("prune-backups", ""))
    texts = {first: text}
    if second := str(options.get("second-storage", "")):
        texts.setdefault(second, str(options.get("second-prune-backups", text)))
    if offsite := str(options.get("offsite-storage", "")):
        texts.setdefault(offsite, own.get(offsite, ""))
    removes = str(options.get("remove", "1")) not in ("0", "False")
    append_only = {id for id, entry in entries.items() if entry.flag(APPEND_ONLY)}
    rules = {id: _counts(each) if removes and id not in append_only else {} for id, each in texts.items()}
    return Keeper(job.id, vmids, first, rules)


def _counts(text: str) -> dict[str, int]:
    with contextlib.suppress(ValueError):  # such a job does not run
        return {rule: count for rule, count in prune.parse(text).items() if count and rule != "keep-all"}
    return {}
