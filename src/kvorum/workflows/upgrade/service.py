"""Runs the steps of the migration in pvedaemon."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from pathlib import Path
from typing import cast

from kvorum.api.wiring import Base, Phase
from kvorum.core import reconciler
from kvorum.core.errors import Conflict, KvorumError, NoQuorum, OutcomeUnknown
from kvorum.core.features import TODAYS_FORMS
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.storage.claims import Claimant, Claimants, Holder
from kvorum.store import Edit, Store, edit_files
from kvorum.store.node_versions import has_older_node, node_versions
from kvorum.workflows.upgrade import joined_volumes, realm_verify, state_files
from kvorum.workflows.upgrade.claims import JournalClaims, OldRecordClaims
from kvorum.workflows.upgrade.held_store import HeldStore
from kvorum.workflows.upgrade.steps import NODE_STEPS, STORE_STEPS, StoreStep

log = logging.getLogger(__name__)


class Upgrade:
    """The migration of one daemon's data."""

    def __init__(self, store: Store, state: Path) -> None:
        self._store = store
        self._held = HeldStore(store) if any(self._changes()) else None
        self.store = store if self._held is None else cast(Store, self._held)
        """The store for all other services. It has no quorum while it has old forms from the start."""
        self.claimants: list[Claimant] = [JournalClaims(store)]
        """Protects the volumes that only old files name."""
        if state_files.old_files(state):
            self.claimants.append(OldRecordClaims(state))

    @classmethod
    def begin(cls, store: Store, state: Path) -> Upgrade:
        """Migrate the files in this node's state folder. Blocks on the disk.

        Raises ``KvorumError`` if a file can't be written. The daemon must not start then, because it would
        take the volumes in the old files for garbage.
        """
        try:
            for step in NODE_STEPS:
                step(store, state)
        except OSError as error:
            raise KvorumError(
                f"can't migrate the files of an earlier release in '{state}': {error.strerror}; "
                "check that disk and its free space"
            ) from error
        return cls(store, state)

    async def migrate_store(self) -> None:
        """Take the store's steps that are due. Raises ``KvorumError`` if the store takes no change now.

        A change that fails for another reason is left out, so that one file can't keep all guests down.
        """
        for change in self._changes():
            try:
                await edit_files(self._store, change, who="root@pam")
            except (NoQuorum, OutcomeUnknown, Conflict):
                raise
            except Exception:
                log.exception(
                    "a file of an earlier release can't be migrated, and stays as it is: %r", change
                )
        if self._held is not None:
            self._held.release()

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Keep the store migrated while the context is open. Entering does not wait for quorum."""
        store = self._store
        if self._held is not None:
            with contextlib.suppress(KvorumError):  # the reconciler tries again, and logs the error
                await self._migrate_if_quorate()
        files = store.on_files(*(path for step in STORE_STEPS for path in step.returns_in))
        follower = Reconciler(
            "migration of old settings",
            self._migrate_if_quorate,
            on=[files, store.watch_membership],
            every_s=TICK_S,  # a node's version is part of its status, which changes all the time
            while_=self._awaits_last_node,
        )
        busy = store.on_files(*(path for step in STORE_STEPS for path in step.returns_while_mixed))
        while_mixed = Reconciler("migration beside older nodes", self._migrate_if_mixed, on=[busy])
        realms = Reconciler(
            "realms without 'verify'", self._follow_realms, on=[store.on_files(realm_verify.FILE)]
        )
        async with reconciler.running(realms), reconciler.running(follower), reconciler.running(while_mixed):
            yield

    async def _follow_realms(self) -> None:
        if self.store.membership.quorate:  # not before the migration, which has the realms from the start
            await realm_verify.follow(self._store)

    async def _migrate_if_mixed(self) -> None:
        if has_older_node(self._store):
            await self._migrate_if_quorate()

    async def _migrate_if_quorate(self) -> None:
        if self._store.membership.quorate:
            await self.migrate_store()

    def _changes(self) -> Iterator[Callable[[Edit], None]]:
        for step in STORE_STEPS:
            for change in self._changes_of(step):
                if not step.after_last_node or node_versions(self._store).all_have(TODAYS_FORMS):
                    yield change

    def _changes_of(self, step: StoreStep) -> list[Callable[[Edit], None]]:
        try:
            return list(step.changes(self._store))
        except Exception:  # people edit these files, and the daemon must start whatever they contain
            log.exception("can't look for files of an earlier release")
            return []

    def _awaits_last_node(self) -> bool:
        return any(self._changes_of(step) for step in STORE_STEPS if step.after_last_node)


def set_up(base: Base, upgrade: Upgrade) -> None:
    """Go on with a migration that has begun, and protect the volumes that only old files name."""
    base.add(Upgrade, upgrade)
    base.get(Claimants).add(Holder.FORMER, *upgrade.claimants)
    base.checks.add(joined_volumes.CHECK, partial(joined_volumes.problems, base.store))
    base.run("upgrade", upgrade.running(), Phase.UPGRADE)
