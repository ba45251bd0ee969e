"""Protects the volumes that only files in an old form name."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

from kvorum.storage.claims import Claim, Claimant, claims_of_damaged, names_in
from kvorum.store import Store
from kvorum.workflows.upgrade import failovers, state_files


class OldRecordClaims(Claimant):
    """The claims of this node's records that could not be migrated."""

    label = "last-state"

    def __init__(self, state: Path) -> None:
        self._state = state

    async def claims(self, hints: Collection[str]) -> Iterable[Claim]:
        return await asyncio.to_thread(lambda: list(self.remembered()))

    def remembered(self) -> Iterator[Claim]:
        for path in state_files.old_files(self._state):
            yield from claims_of_damaged(path, self.label)


class JournalClaims(Claimant):
    """The claims of the journals of failovers that wait for their migration, or that can't be read."""

    label = "failover"

    def __init__(self, store: Store) -> None:
        self._store = store

    async def claims(self, hints: Collection[str]) -> Iterable[Claim]:
        return [
            Claim(
                name=name,
                type=self.label,
                holder=file.path,
                reason=f"the failover in '/etc/pve/{file.path}' names it",
                remedy="if that file stays although the node has quorum, repair or remove it",
            )
            for file in failovers.journals(self._store)
            for name in names_in(file.text)
        ]
