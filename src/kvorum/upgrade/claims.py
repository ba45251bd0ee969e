"""Protects the volumes that only files in an old form name."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

from kvorum.storage.claims import Claim, Claimant, claims_of_damaged, names_in
from kvorum.store import Store
from kvorum.upgrade import failovers, state_files


class OldFileClaims(Claimant):
    """The claims of the failovers that wait for quorum, and of the records that could not be migrated."""

    label = "last-state"

    def __init__(self, store: Store, state: Path) -> None:
        self._store = store
        self._state = state

    async def claims(self, hints: Collection[str]) -> Iterable[Claim]:
        return await asyncio.to_thread(lambda: list(self.remembered()))

    def remembered(self) -> Iterator[Claim]:
        for path in state_files.old_files(self._state):
            yield from claims_of_damaged(path, self.label)
        for file in failovers.journals(self._store):
            for name in names_in(file.text):
                yield Claim(
                    name=name,
                    type=self.label,
                    holder=file.path,
                    reason=f"the failover in '/etc/pve/{file.path}' names it",
                    remedy="wait until the node has quorum",
                )
