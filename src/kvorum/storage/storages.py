"""Gives access to this node's storages: their settings, their ``StorageKind`` objects and their state."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from weakref import WeakValueDictionary

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.memo import Memo
from kvorum.core.paths import Paths
from kvorum.storage import identities, opened, own_mounts
from kvorum.storage.activation import Activation
from kvorum.storage.backup_readers import BackupReaders
from kvorum.storage.claims import Claimant, frozen
from kvorum.storage.config import FILE, StorageConfig
from kvorum.storage.entry import StorageEntry
from kvorum.storage.errors import StorageConfigError, StorageError
from kvorum.storage.host import guest_devices
from kvorum.storage.host.probe import Probe, ProbeResult
from kvorum.storage.host.shared_listing import SharedListing
from kvorum.storage.imports.same_file import same_file
from kvorum.storage.kind import NodeResources, StorageKind
from kvorum.storage.kinds.registry import KINDS, entry_of, loaded_kinds
from kvorum.storage.model import Part, StorageStatus, Volume
from kvorum.storage.mounts import Mounts
from kvorum.storage.passwords import password_of
from kvorum.storage.postponed import PostponedRemovals
from kvorum.storage.roles.disks import GuestDisks
from kvorum.storage.space import Space
from kvorum.storage.volumes import Volumes
from kvorum.store import Edit, Operation, Store, edit_files

log = logging.getLogger(__name__)

STATUS_DEADLINE_S = 2.0
CONTENT_DEADLINE_S = 10.0
TEST_DEADLINE_S = 40.0
"""How long the test of a new storage may take. Undoing a failed test may take as long again."""


@dataclass(frozen=True, slots=True)
class StorageState:
    """The last known state of a storage on this node."""

    entry: StorageEntry
    status: StorageStatus | None
    error: str = ""
    age_s: float = 0.0


class Storages:
    """The service that gives access to this node's storages. Each call uses the current storage.cfg."""

    def __init__(
        self, store: Store, paths: Paths, claimants: Sequence[Claimant], mounts: Mounts | None = None
    ) -> None:
        """``claimants`` are the features that need disks, the guests' configurations first."""
        self._store = store
        self._paths = paths
        self._config = Memo(StorageConfig.parse)
        self._probes: dict[tuple[StorageEntryKey, Hashable], Probe[StorageStatus]] = {}
        self._owner_probes: dict[StorageEntryKey, Probe[frozenset[int]]] = {}
        self._hung_listings: dict[tuple[StorageEntryKey, frozenset[str]], Probe[list[Volume]]] = {}
        self._listings = WeakValueDictionary[Hashable, SharedListing[ProbeResult[list[Volume]]]]()
        mounts = mounts or Mounts(paths.run / "mounts", lambda storage: password_of(store, storage))
        open_volumes = opened.OpenVolumes(partial(frozen, claimants))
        self._own_mounts = own_mounts.OwnMounts(paths.state)
        self._resources = NodeResources(
            partial(password_of, store), paths.state, mounts, open_volumes, store, self.get,
            PostponedRemovals(store), paths.guests_run,
            lambda path: file.text if (file := store.read(path)) else "", store.names,
            partial(guest_devices.attached, store), self._own_mounts.check,
        )  # fmt: skip
        readers = BackupReaders(store, self._is_shared)
        self.volumes = Volumes(self.get, self._is_shared, self._resources.opened, claimants, readers)
        self.space = Space(lambda: store.node, self.status)
        self._release_probe = Probe("the mounts", self._release)
        self._in_test: list[StorageEntry] = []

    @property
    def node_folder(self) -> Path:
        """The local directory in which this node keeps its own state, outside of any storage."""
        return self._paths.state

    def config(self) -> StorageConfig:
        """Returns the parsed storage.cfg.

        If the file does not exist, returns a default configuration with one directory storage, ``local``.
        """
        file = self._store.read(FILE)
        return self._config.of(file.text) if file is not None else self._default()

    def _default(self) -> StorageConfig:
        installed = self._paths == Paths.system()
        path = Path("/var/lib/vz") if installed else self._paths.state / "vz"
        options = {"path": str(path), "content": "iso,vztmpl,backup,images,rootdir,import,snippets"}
        return StorageConfig((entry_of("dir", "local", options),))

    def _is_shared(self, storage: str) -> bool:
        return any(entry.id == storage and entry.shared for entry in self.config().entries)

    def get(self, storage: str) -> StorageKind:
        """Returns a storage of this node.

        Raises ``StorageError`` if the storage is unknown, disabled, or restricted to other nodes.
        """
        return self.open(self.config().get(storage))

    def open(self, entry: StorageEntry) -> StorageKind:
        """Returns an entry's storage. Raises ``StorageError`` if this node can't use that storage."""
        node = self._store.node
        if entry.error:
            raise StorageConfigError(entry.error)
        if entry.disabled:
            raise StorageError(
                f"storage '{entry.id}' is disabled; run 'pvesm set {entry.id} --disable 0' to enable it"
            ).because(ErrorCode.STORAGE_DISABLED, storage=entry.id)
        if not entry.available_on(node):
            allowed = ", ".join(sorted(entry.nodes))
            raise StorageError(
                f"storage '{entry.id}' is not available on node '{node}', only on: {allowed}"
            ).because(ErrorCode.STORAGE_NOT_ON_NODE, storage=entry.id, node=node)
        return self._kind(entry)

    def of_any_node(self, storage: str) -> StorageKind:
        """Like ``get``, also for a storage that this node lacks. Ask the result only what needs no I/O."""
        entry = self.config().get(storage)
        if entry.error:
            raise StorageConfigError(entry.error)
        return self._kind(entry)

    def _kind(self, entry: StorageEntry) -> StorageKind:
        kind = KINDS.get(entry.type)
        if kind is None:
            raise StorageError(
                f"{FILE}{f' line {entry.line}' if entry.line else ''}: storage '{entry.id}' has the type "
                f"'{entry.type}', which is not supported here; supported: {', '.join(sorted(KINDS))}"
            )
        return kind.open(entry, self._resources)

    def forget_failure(self, storage: str) -> None:
        """Let the next operation contact a storage's server, even if that has just failed to answer."""
        self._resources.mounts.forget_error(storage)

    async def set_up(self, entry: StorageEntry) -> None:
        """Prepare the base of a new storage, if it has one and this node uses it. Raises ``StorageError``."""
        if (base := entry.base) is None:
            return
        if claims := (await self.volumes.claims([base]))[base]:
            raise StorageError(f"'{base}' can't hold storage '{entry.id}', because {claims[0].reason}")
        if entry.available_on(self._store.node):
            await self.open(entry).set_up()

    async def try_secrets(
        self, entry: StorageEntry, secrets: Mapping[str, str], before: StorageEntry | None
    ) -> None:
        """Check that a storage accepts the new passwords in ``secrets``. Call this before saving them.

        ``before`` is ``None`` for a new storage. Does nothing if this node does not use the storage. See
        ``StorageKind.try_secrets``.
        """
        kind = KINDS.get(entry.type, StorageKind)
        is_changed = before is None or any(
            entry.options.get(key) != before.options.get(key) for key in kind.login_settings
        )
        if (secrets or is_changed) and entry.available_on(self._store.node):
            await kind.try_secrets(entry, self._resources, secrets, is_new=before is None)

    @contextlib.asynccontextmanager
    async def testing(self, entry: StorageEntry, secrets: Mapping[str, str]) -> AsyncIterator[str]:
        """Activate a storage that is not saved yet, and read its status. Yields the error, or "".

        Save the storage inside the ``with`` block. If the block raises, the test's mounts and logins end.
        """
        async with contextlib.AsyncExitStack() as undo:
            undo.push_async_callback(self.release_mounts)
            self._in_test.append(entry)
            self._own_mounts.hear_others(self._store)
            try:
                failure = await self._test(entry, secrets, undo)
                self.publish_mounts()  # before the other nodes see the storage, and create its folder
                yield failure
            finally:
                self._in_test.remove(entry)
            undo.pop_all()

    @contextlib.asynccontextmanager
    async def unsaved(self, view: Store) -> AsyncIterator[Storages]:
        """Yields the storages of a view of the store that is not saved. Their mounts end with the block."""
        others = Storages(view, self._paths, ())
        self._in_test += (entries := others.config().entries)
        try:
            yield others
        finally:
            for entry in entries:
                self._in_test.remove(entry)
            await self.release_mounts()

    async def _test(
        self, entry: StorageEntry, secrets: Mapping[str, str], undo: contextlib.AsyncExitStack
    ) -> str:
        saved, silent = self._resources, f"it did not answer within {TEST_DEADLINE_S:g} s"
        resources = replace(
            saved,
            password=lambda id, key: secrets.get(key, "") if id == entry.id else saved.password(id, key),
            mounts=saved.mounts.with_password(secrets.get("password", "")),
            cache={},
        )
        try:
            async with asyncio.timeout(TEST_DEADLINE_S):
                kind = KINDS[entry.type].open(entry, resources)
                silent = kind.timeout_message or silent
                undo.push_async_callback(_undo_test, entry, await kind.prepare_test())
                await kind.activate()
                return (await Probe(entry.id, kind.status_blocking, silent).ask(TEST_DEADLINE_S)).error
        except TimeoutError:
            return silent
        except (KvorumError, OSError) as error:
            return str(error)

    def kinds(self) -> tuple[str, ...]:
        """Returns the supported kinds of storage."""
        return tuple(sorted(KINDS))

    def of(self, volume: VolumeId) -> StorageKind:
        """Returns the storage of a volume."""
        return self.get(volume.storage)

    def find_by_path(self, path: Path) -> StorageKind | None:
        """Returns the storage whose directory contains a path, or ``None``. Does not access any storage."""
        for entry in self.config().entries:
            if entry.path and path.is_relative_to(entry.path):
                with contextlib.suppress(StorageError):
                    return self.open(entry)
        return None

    @contextlib.asynccontextmanager
    async def import_source(self, volume: VolumeId) -> AsyncIterator[Path | Part]:
        """Open ``volume`` for an import, and yield the file to read.

        For an id such as ``STORAGE:import/x.ova/NAME``, this is the file ``NAME`` inside the OVA. Raises
        ``StorageError`` if the storage, the OVA or the file in the OVA does not exist. It also raises at the
        block's end if an upload has replaced the file.
        """
        folder, _, rest = volume.name.partition("/")
        archive, slash, name = rest.partition("/")
        if folder == "import" and slash and archive.lower().endswith(".ova"):
            from kvorum.storage.imports import ova

            file = self.of(volume).file(VolumeId(volume.storage, f"import/{archive}"))
            async with same_file(file):
                yield await asyncio.to_thread(ova.part, file, name)
            return
        async with contextlib.AsyncExitStack() as stack:
            source = await stack.enter_async_context(self.volumes.open(volume, "an import", None))
            if folder == "import":
                await stack.enter_async_context(same_file(source.path))
            yield source.path

    async def deactivate_unused(self) -> None:
        """Deactivate the volumes that nobody has open. An earlier daemon may have left them active."""
        for entry in self.config().entries:
            if entry.error or entry.type not in KINDS or not entry.available_on(self._store.node):
                continue
            try:
                kind = self.open(entry)
                async with asyncio.timeout(STATUS_DEADLINE_S):
                    active = await kind.active_volumes() if isinstance(kind, Activation) else ()
            except (StorageError, TimeoutError) as error:
                log.info("storage '%s' can't list its active volumes: %s", entry.id, error)
                continue
            for volume in active:
                await self.volumes.opened.deactivate_if_unused(kind, volume)

    async def state(self, entry: StorageEntry, deadline_s: float = STATUS_DEADLINE_S) -> StorageState:
        """Returns the free and used space of a storage.

        If the storage does not answer within ``deadline_s`` seconds, returns its last known values and the
        error.
        """
        try:
            kind = self.open(entry)
        except StorageError as error:
            return StorageState(entry, None, str(error))
        self._own_mounts.hear_others(self._store)
        # A probe keeps using the settings and the cached connection that it was created with. So the key
        # contains both, and a change of either one creates a new probe.
        key = (_key(entry), self._resources.cache.get(entry.id))
        if key not in self._probes:
            self._drop_outdated_probes()
        probe = self._probes.setdefault(
            key, Probe(f"storage '{entry.id}'", kind.status_blocking, kind.timeout_message)
        )
        result: ProbeResult[StorageStatus] = await probe.ask(deadline_s)
        return StorageState(entry, result.value, result.error, result.age_s)

    def _drop_outdated_probes(self) -> None:
        """Drop the probes of removed storages and of former settings. A hanging probe stays."""
        with contextlib.suppress(KvorumError):
            keys = {(_key(entry), self._resources.cache.get(entry.id)) for entry in self.config().entries}
            self._probes = {key: each for key, each in self._probes.items() if key in keys or each.is_running}

    async def status(self, storage: str, deadline_s: float = CONTENT_DEADLINE_S) -> StorageStatus | None:
        """Returns a storage's present space, or ``None`` if it does not answer."""
        state = await self.state(self.config().get(storage), deadline_s)
        return None if state.error else state.status

    async def content(
        self, storage: str, vmid: int | None = None, content: Sequence[str] = ()
    ) -> list[Volume]:
        """Returns the volumes of a storage. Raises ``StorageError`` if the storage does not answer.

        If an earlier listing still hangs, this method first waits for it to end, so that hanging threads
        don't pile up. The method then lists the volumes anew, because the earlier result may be outdated.
        Callers with the same arguments share a listing that begins after their calls.
        """
        kind = self.get(storage)
        key = (_key(kind.entry), frozenset(content))

        def hangs() -> bool:
            return key in self._hung_listings and self._hung_listings[key].is_running

        async def listing() -> ProbeResult[list[Volume]]:
            if hangs():
                hung_result = await (hung_probe := self._hung_listings[key]).ask(CONTENT_DEADLINE_S)
                if hung_probe.is_running:
                    return replace(hung_result, value=None)
            self._hung_listings.pop(key, None)
            listed = partial(kind.list_blocking, vmid, content)
            probe = Probe(f"storage '{storage}'", listed, kind.timeout_message)
            try:
                return await probe.ask(CONTENT_DEADLINE_S)
            finally:
                if probe.is_running:
                    self._hung_listings[key] = probe

        result = await self._listings.setdefault((key, vmid), SharedListing()).get(listing, hangs)
        if result.value is None:
            raise StorageError(result.error).because(ErrorCode.STORAGE_UNAVAILABLE, storage=storage)
        return identities.labelled(self._store, result.value)

    def with_disks(self, content: Sequence[str] = ("images",)) -> list[StorageEntry]:
        """Returns the enabled storages of this node that may hold VMs' disks, or other ``content``."""
        usable = (entry for entry in self.config().entries if entry.available_on(self._store.node))
        return [entry for entry in usable if {*content} & {*entry.content}]

    async def disk_owners(self) -> set[int]:
        """Returns the guest ids that have disks on this node's storages, also of containers.

        A storage that does not answer counts with its last answer.
        """
        probes = {}
        for entry in self.config().entries:
            with contextlib.suppress(StorageError):
                if entry.holds_disks:
                    probe = Probe(f"storage '{entry.id}'", GuestDisks.of(self.open(entry)).owners_blocking)
                    probes[_key(entry)] = self._owner_probes.get(_key(entry), probe)
        self._owner_probes = probes
        results = await asyncio.gather(*(probe.ask(STATUS_DEADLINE_S) for probe in probes.values()))
        return {vmid for result in results for vmid in result.value or ()}

    def publish_mounts(self) -> None:
        """Tell the other nodes which storages have a mount of their own here."""
        self._store.keep_published(own_mounts.KEY, self._own_mounts.published())

    async def release_mounts(self) -> None:
        """Unmount network storages that were removed, disabled, or restricted to other nodes.

        A mount that is in use stays; the next call tries again.
        """
        await self._release_probe.ask(STATUS_DEADLINE_S)

    def _release(self) -> None:
        known = (*self._in_test, *self.config().entries)
        if self._store.read(FILE) is not None:
            self._own_mounts.keep_only({entry.id for entry in known})
        entries = [entry for entry in known if entry.available_on(self._store.node)]
        self._resources.mounts.release({(entry.id, entry.path) for entry in entries})
        for kind in loaded_kinds():
            kind.release_others(
                [each for each in entries if each.type == kind.type and not each.error], self._resources
            )

    async def change(
        self,
        change: Callable[[StorageConfig], StorageConfig],
        *,
        who: str,
        digest: str = "",
        extra_operations: Callable[[], Sequence[Operation]] = tuple,
        extra_edit: Callable[[Edit], None] = lambda edit: None,
    ) -> None:
        """Apply ``change`` to storage.cfg with ``edit_files``. The two extras join the transaction.

        Raises ``Conflict`` if ``digest`` is given and does not match the file.
        """

        def change_file(edit: Edit) -> None:
            edit.check_digest(FILE, digest)
            edit.write(FILE, change(self.config()).render())
            edit.add(*extra_operations())
            extra_edit(edit)

        await edit_files(self._store, change_file, who=who)


async def _undo_test(entry: StorageEntry, undo: Callable[[], None]) -> None:
    if error := (await Probe("the storage", undo).ask(TEST_DEADLINE_S)).error:
        log.warning("the test of storage '%s' was not undone: %s", entry.id, error)


StorageEntryKey = tuple[str, str, tuple[tuple[str, str], ...]]


def _key(entry: StorageEntry) -> StorageEntryKey:
    return entry.id, entry.type, tuple(sorted(entry.options.items()))
