"""Keeps a node's Corosync in sync with the corosync.conf in the store.

When the store has a newer corosync.conf, each node's pvedaemon copies it to /etc/corosync and tells the other
nodes. When all nodes have the file, Corosync reloads it on all nodes at once. The version is then "on trial":
if the cluster loses quorum during the trial, the version is rolled back.

Other modules do parts of this work:

- ``local`` reads this node's corosync.conf and records the trial.
- ``rollback`` handles the rollback.
- ``manual_edits`` writes a version to the store if an admin has activated it by hand on all nodes.
- ``catch_up`` fetches the current version from the other nodes after this node was off.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path

from kvorum.api.declaration import Peers
from kvorum.cluster.config.adoption import replacement_for_refused
from kvorum.cluster.config.catch_up import CatchingUp, is_renamed
from kvorum.cluster.config.local import LocalConfiguration
from kvorum.cluster.config.local_corosync import LocalCorosync, NotNow
from kvorum.cluster.config.manual_edits import RUNS_KEY, ManualEdits
from kvorum.cluster.config.own_versions import OwnVersions, readable
from kvorum.cluster.config.rollback import JOIN_S, ROLLBACK_AFTER_S, Trial, Verdict, decide, prepare_rollback
from kvorum.cluster.host import Host
from kvorum.cluster.join.create_join import CONFIGURATION, Cluster
from kvorum.cluster.links.pending_change import FILE as LINK_CHANGE
from kvorum.core import clock
from kvorum.core.background import cancelled_on_exit
from kvorum.core.errors import DeadlineExceeded, KvorumError
from kvorum.core.reconciler import TICK_S, Reconciler, until
from kvorum.store import File, Store
from kvorum.store.corosync import Configuration, Running, judge
from kvorum.store.corosync.events import CorosyncEvents
from kvorum.store.corosync.fixed import changed_addresses
from kvorum.store.fuse.corosync_conf import REFUSED, RUNNING_VERSION_KEY, parse_config_version

VERSION_KEY = RUNNING_VERSION_KEY
STAGED_KEY = "corosync-config-staged"
UNLOADABLE_KEY = "corosync-config-unloadable"
"""The key under which a node publishes the store's version while ``AddressMoved`` keeps it from loading."""
SETTLED_EVERY_S = 6 * TICK_S
"""The period while Corosync runs the store's version. An edit of the file on disk has no event."""
TRIAL_EVERY_S = 1.0
STAGE_S = 5.0
"""Seconds to wait for the other nodes to write a new corosync.conf to disk, before Corosync is reloaded."""
_logger = logging.getLogger(__name__)


class AddressMoved(KvorumError):
    """Raised if the store's corosync.conf changes a node's address on an existing link.

    Corosync would refuse such a change.
    """

    def __init__(self, version: Configuration) -> None:
        super().__init__(
            f"version {version.config_version} of corosync.conf changes an address of a "
            "running node, which corosync refuses; use 'pvecm link set'"
        )
        self.version = version


class CorosyncConfiguration:
    """Applies the store's corosync.conf on this node."""

    def __init__(
        self,
        store: Store,
        host: Host,
        journal: Path,
        peers: Peers,
        log: Callable[[str], None],
        is_changing: Callable[[], bool],
        corosync: LocalCorosync | None = None,
    ) -> None:
        """Resume the trial of a new corosync.conf, if a restart has interrupted one.

        During a trial, the new corosync.conf can still be rolled back. The file ``journal`` records the
        trial.

        ``peers`` fetches the versions of corosync.conf that this node has missed. ``log`` writes a sentence
        to the cluster's log. ``is_changing`` returns whether this node is creating, joining or leaving a
        cluster. While it returns true, ``CatchingUp`` must not stop or start Corosync.
        """
        self._store = store
        self._host = host
        self._auto_versions = OwnVersions(store, log)
        self._corosync = corosync or LocalCorosync()
        self._local = LocalConfiguration(store, host, self._corosync, journal)
        self.catching_up = CatchingUp(store, host, self._corosync, peers, is_changing, self._local)
        self.manual_edits = ManualEdits(store, host, self._corosync, self._local, self._auto_versions, log)
        self._acknowledged = store.read(CONFIGURATION)
        self._running: Running | None = None
        self._refused_text = b""
        """The last text of corosync.conf that Corosync refused. This node does not apply that text again."""

    @classmethod
    def of(
        cls,
        cluster: Cluster,
        peers: Peers,
        log: Callable[[str], None],
        corosync: LocalCorosync | None = None,
    ) -> CorosyncConfiguration:
        """Returns an instance that uses the store, host and state directory of ``cluster``."""

        def is_changing() -> bool:
            return cluster.change_lock.locked() or cluster.journal.has_unfinished()

        journal = cluster.paths.state / "corosync-trial.json"
        return cls(cluster.store, cluster.host, journal, peers, log, is_changing, corosync)

    async def follow(self) -> None:
        """Apply the store's corosync.conf, and keep the daemon's connection to Corosync, until cancelled."""
        store, events = self._store, CorosyncEvents()
        in_store = [store.on_files(CONFIGURATION, LINK_CHANGE), store.watch_membership]
        on = [*in_store, events.changed.watch, *map(store.on_published, (RUNS_KEY, REFUSED, UNLOADABLE_KEY))]
        async with cancelled_on_exit(asyncio.create_task(events.run(in_store, self._has_cluster))):
            await Reconciler(
                CONFIGURATION, self._step, on=on, every_s=SETTLED_EVERY_S, while_=self._has_cluster
            ).run()

    def _has_cluster(self) -> bool:
        return self._store.read(CONFIGURATION) is not None or self._host.configuration.exists()

    async def _step(self) -> float | None:
        if not (self._has_cluster() or self._running or self._local.trial):
            return None
        await self.apply_and_publish()
        await self.check_trial()
        await _logging_errors(self.manual_edits.adopt_running, self._auto_versions.note_refusals)
        await self._await_acknowledgement()
        await _logging_errors(self.catching_up.pause_for_readdress, self.catching_up.catch_up)
        if self._local.trial is not None and self._running is None:
            await clock.sleep(TRIAL_EVERY_S)  # the events of a failing start must not use up the attempts
        return self._poll_interval_s()

    def _poll_interval_s(self) -> float | None:
        if self.catching_up.is_readdressing():
            return TRIAL_EVERY_S
        if (trial := self._local.trial) is not None:
            is_recent = time.monotonic() - self._local.trial_started_at < trial.patience_s + TICK_S
            return TRIAL_EVERY_S if is_recent else TICK_S
        stored = readable(self._acknowledged.text) if self._acknowledged else None
        is_settled = stored and self._store.membership.quorate and self._running == Running.of(stored)
        return None if is_settled else TICK_S

    async def _await_acknowledgement(self) -> None:
        """Wait until all nodes have saved the store's latest change to corosync.conf.

        The change is visible earlier, but Corosync must not reload yet. A reload that adds a node can end
        quorum. The client that made the change would then get no answer from the store.
        """
        while (file := self._store.read(CONFIGURATION)) != self._acknowledged:
            self._acknowledged = file
            try:
                await self._store.transact((), who="corosync.conf follows")
            except KvorumError as error:
                _logger.info("corosync.conf changed, but the change can't be confirmed: %s", error)

    async def apply_and_publish(self) -> None:
        """Apply the store's corosync.conf if it is newer than this node's copy.

        Then publish the config_version that Corosync runs. Errors are logged, not raised.
        """
        await _logging_errors(self._apply, self._publish_running)

    async def _apply(self) -> None:
        await self._await_acknowledgement()
        await self.catching_up.pause_for_readdress()  # before any call that can wait for Corosync
        try:
            staged = await asyncio.to_thread(self.stage, self._acknowledged)
        except AddressMoved as error:
            await self._follow_or_replace(error.version)
            return
        self._store.keep_published(UNLOADABLE_KEY, None)
        if staged is not None:
            await self._wait_until_staged(staged)
            self._local.trial_started_at = time.monotonic()  # quorum is only at risk from the reload on
        await self._reload()

    async def _follow_or_replace(self, stored: Configuration) -> None:
        """Handle a version that changes an address, which this node's Corosync can't reload.

        Other nodes may have reached it by the versions in between, and what they publish about their Corosync
        can lag behind. So it is replaced only when each of them says that it can't load this version either.
        Otherwise, each side would undo the other's version in turn.
        """
        store, version = self._store, str(stored.config_version).encode()
        if await self.catching_up.follow_others_to(stored):
            return
        store.keep_published(UNLOADABLE_KEY, version)
        unloadable = store.published(UNLOADABLE_KEY)
        if all(unloadable.get(node) == version for node in store.membership.online if node != store.node):
            await self._replace_refused(stored)

    async def _publish_running(self) -> None:
        running = self._running = await asyncio.to_thread(self._corosync.running)
        self._store.keep_published(VERSION_KEY, str(running.version).encode() if running else None)
        self._store.keep_published(RUNS_KEY, running.digest().encode() if running else None)

    def apply(self) -> bool:
        """Write a newer configuration from the store to disk, and reload Corosync.

        Returns whether there was a newer configuration. Raises ``KvorumError`` if the new configuration is
        refused; Corosync then keeps the old one.
        """
        staged = self.stage(self._store.read(CONFIGURATION))
        return self._local.reload_if_behind() or staged is not None

    def stage(self, file: File | None) -> int | None:
        """Write the store's corosync.conf to disk if it is newer than this node's.

        The new version is marked as "on trial", which means that it is rolled back if the cluster loses
        quorum.

        Returns the new config_version, or ``None`` if nothing was written. Does nothing on a node that is not
        in a cluster yet, because creating or joining a cluster writes the first configuration. Raises
        ``KvorumError`` if the new configuration fails this node's checks. Corosync then keeps the old one.
        """
        if file is None or not self._host.configuration.exists():
            return None
        old, new = self._local.effective_config(), Configuration.read(file.text)
        if old is not None and new.config_version <= old.config_version:
            return None  # ``ManualEdits`` handles a store whose version is not newer
        if old is not None and any(changed_addresses(old, new)):
            raise AddressMoved(new)
        if file.data == self._refused_text:
            return None
        judgement = judge(old, file.text, already_distributed=True)
        if judgement.errors:
            raise KvorumError("; ".join(judgement.errors))
        if new.node(self._store.node) is None:
            if is_renamed(old, new, self._store.node) or self.catching_up.is_readdressing():
                return None  # a rename or an address change of this node applies the version itself
            raise KvorumError(f"the cluster's configuration no longer has this node '{self._store.node}'")
        if (local := self._local.on_disk()) is not None and local.text == file.text:
            return None  # the file is already on disk and only has to be reloaded
        if not self._host.configuration.exists():
            return None  # the node has left its cluster while this thread waited for Corosync
        if old is not None:
            adds_node = any(old.node(node.name) is None for node in new.nodes)
            self._local.begin_trial(
                Trial(new.config_version, old.text, patience_s=JOIN_S if adds_node else ROLLBACK_AFTER_S)
            )
        self._host.write_configuration(file.text)
        return new.config_version

    async def _wait_until_staged(self, version: int) -> None:
        """Wait until every online node has this version of corosync.conf on disk.

        A single reload can then apply the version on all nodes.
        """
        store = self._store
        await store.publish(STAGED_KEY, str(version).encode())
        on = [store.on_published(STAGED_KEY), store.on_published(VERSION_KEY), store.watch_membership]
        with contextlib.suppress(TimeoutError):
            await until(lambda: not self._unstaged_nodes(version), on=on, within_s=STAGE_S)

    def _unstaged_nodes(self, version: int) -> list[str]:
        """Returns the other online nodes that don't have this version of corosync.conf on disk yet."""
        staged, running = self._store.published(STAGED_KEY), self._store.published(VERSION_KEY)
        return [
            member.name
            for member in self._store.membership.members
            if member.online
            and member.name != self._store.node
            and max(
                parse_config_version(staged.get(member.name)), parse_config_version(running.get(member.name))
            )
            < version
        ]

    async def _reload(self) -> None:
        try:
            await asyncio.to_thread(
                self._local.reload_if_behind
            )  # a frozen Corosync would block the event loop
        except (NotNow, DeadlineExceeded):
            raise
        except KvorumError:
            await self._handle_refusal()
            raise

    async def _handle_refusal(self) -> None:
        """Handle a version of corosync.conf that Corosync has refused to load.

        The refused version is normally replaced by the running configuration, on disk and in the store.
        ``replacement_for_refused`` makes an exception for a version that removes nodes. Such a version stays
        on disk, and the reload is tried again later.
        """
        trial, refused = self._local.trial, self._local.on_disk()
        if trial is None or refused is None or refused.config_version != trial.version or trial.taken_back:
            return
        running = await asyncio.to_thread(self._local.effective_config)
        if running is not None and replacement_for_refused(running, refused) is not None:
            self._host.write_configuration(running.text)
            self._local.end_trial()
            await self._replace_refused(refused)

    async def _replace_refused(self, refused: Configuration) -> None:
        """Write the running configuration to the store, in place of a version that Corosync refuses."""
        running, file = await asyncio.to_thread(self._local.effective_config), self._store.read(CONFIGURATION)
        replacement = replacement_for_refused(running, refused) if running is not None else None
        if replacement is None or file is None or file.text != refused.text:
            return
        await self._auto_versions.replace(
            file, replacement, f"corosync refused version {refused.config_version} of corosync.conf"
        )
        self._refused_text = file.data  # only now, so that a failed write is tried again

    # Versions on trial

    async def check_trial(self) -> None:
        """Confirm a new version of corosync.conf, or roll it back if the cluster has no quorum with it."""
        trial = self._local.trial
        if trial is None:
            return
        try:
            if trial.taken_back:
                await self._store_rollback(trial)
                return
            state = await asyncio.to_thread(self._corosync.read_state)
            match decide(trial, state, time.monotonic() - self._local.trial_started_at):
                case Verdict.KEEP:
                    self._local.end_trial()
                case Verdict.ROLL_BACK:
                    await asyncio.to_thread(self._roll_back, trial)
                case Verdict.WAIT:
                    pass
        except (KvorumError, OSError) as error:
            _logger.warning("corosync.conf: %s", error)

    def _roll_back(self, trial: Trial) -> None:
        text, rolled_back = prepare_rollback(trial)
        _logger.error("corosync.conf: %s", _rollback_message(trial))
        self._local.begin_trial(rolled_back)
        self._host.write_configuration(text)
        self._local.reload_if_behind()

    async def _store_rollback(self, trial: Trial) -> None:
        """Write the restored configuration to the store after a rollback, as soon as there is quorum.

        Nothing is written if another node has already done so.
        """
        await asyncio.to_thread(self._local.reload_if_behind)
        file, local = self._store.read(CONFIGURATION), self._local.on_disk()
        if not self._store.membership.quorate or file is None or local is None:
            return
        stored = readable(file.text)
        if stored is None or stored.config_version < local.config_version:
            failed = replace(trial, version=trial.version - 1)
            await self._auto_versions.replace(file, local, _rollback_message(failed))
        self._local.end_trial()


async def _logging_errors(*steps: Callable[[], Awaitable[None]]) -> None:
    """Run each step and log its error, if any. A failed step does not stop the later ones."""
    for step in steps:
        try:
            await step()
        except (KvorumError, OSError) as error:
            _logger.warning("corosync.conf: %s", error)


def _rollback_message(trial: Trial) -> str:
    return (
        f"version {trial.version} of corosync.conf was reverted, because the cluster had no quorum with "
        f"it within {trial.patience_s:g} s"
    )
