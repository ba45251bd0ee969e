"""Implements ``restic`` storages: backup repositories in a directory or on an SFTP, REST or S3 server."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Self

import msgspec

from kvorum.core import clock, durable
from kvorum.core.ids import VolumeId
from kvorum.core.keep import backups as keep_backups
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Permit, Thing
from kvorum.core.reconciler import until
from kvorum.storage import own_mounts, prune
from kvorum.storage.backups_only import BackupStorage
from kvorum.storage.entry import StorageEntry
from kvorum.storage.errors import StorageError
from kvorum.storage.host import backing, programs, silence
from kvorum.storage.kind import NodeResources, cluster_turn
from kvorum.storage.kinds.directory.storage import PRUNE_BACKUPS, SHARED
from kvorum.storage.kinds.network.settings import fingerprint_error
from kvorum.storage.kinds.restic import line, own_password
from kvorum.storage.kinds.restic.address import address_error, mistaken_port, server_of
from kvorum.storage.kinds.restic.catalog import Backup, Catalog, Record
from kvorum.storage.kinds.restic.failures import (
    DataMissing,
    RepositoryLocked,
    RepositoryMissing,
    is_retry,
)
from kvorum.storage.kinds.restic.locks import remove_stale_locks
from kvorum.storage.kinds.restic.reader import CatalogReader
from kvorum.storage.kinds.restic.repair import can_salvage, rebuild_index, was_repaired
from kvorum.storage.kinds.restic.repository import LOCK_RETRY_S, LOCK_WAIT_S, Repository, Snapshot
from kvorum.storage.model import (
    APPEND_ONLY,
    MAX_PROTECTED_BACKUPS,
    RESTRICT_DELETION,
    InvalidSetting,
    Secret,
    Setting,
    StartsWith,
    StorageStatus,
    Verification,
    Volume,
)

FORMAT = "restic"
OWN_PASSWORD = "own-password"  # noqa: S105
SERVER_MAX_UNUSED = "40%"
"""How much of a repository on a server may be unused. To free more, restic would download and send again
several times as much as the guests have changed."""
MAX_NOTES_BYTES = 8 << 10
"""The size limit for a backup's notes.

Notes must be small for two reasons: they are passed on restic's command line, and every listing of the
backups reads all notes.
"""
CONNECT_DEADLINE_S = 20.0
TRIAL_CONNECT_S = 4
"""How long a user waits to learn that new settings reach no server."""
CHECK_EVERY_S = 60.0
FAILED_CHECKS = 5
"""How many connection checks in a row must fail before a running operation is cancelled.

A single check may fail just because a backup saturates the network link. And the work itself waits
four minutes for a line that is down.
"""


class ResticStorage(BackupStorage[Snapshot]):
    """A storage that keeps backups in a restic repository."""

    type = "restic"
    title = "restic (incremental backups)"
    settings = (
        Setting(
            "repository", fixed=True, required=True, label="Repository", example="/mnt/backup/restic",
            description="A directory, sftp:USER@HOST:/PATH, sftp://USER@HOST:PORT//PATH, "
            "rest:https://HOST/NAME or s3:HOST/BUCKET. It is created if it does not exist.",
        ),
        Setting(
            "username", label="User name or access key", only_if=StartsWith("repository", ("rest:", "s3:")),
            description="The user at a REST server, or the access key for S3.",
        ),
        Setting(
            "fingerprint", label="Fingerprint", only_if=StartsWith("repository", ("rest:", "s3:")),
            description="The SHA-256 fingerprint of the server's certificate, if it is self-signed.",
        ),
        replace(SHARED, only_if=StartsWith("repository", ("/",))),
        replace(own_mounts.SETTING, only_if=StartsWith("repository", ("/",))),
        Setting(
            OWN_PASSWORD, bool, fixed=True, label="Password in the folder", advanced=True,
            only_if=StartsWith("repository", ("/",)),
            description="Keep a random password in the repository's folder, for root only. Its disk alone "
            "then restores the guests, also for a thief.",
        ),
        Setting(
            APPEND_ONLY, bool, label="Append-only server", advanced=True,
            description="The server refuses to delete anything. So the cluster never prunes there.",
        ),
        PRUNE_BACKUPS,
        RESTRICT_DELETION,
        MAX_PROTECTED_BACKUPS,
    )  # fmt: skip
    secrets = (
        Secret(
            "password",
            "Keep a copy outside of this cluster. Without the password, nobody can restore the backups.",
            "Encryption password",
        ),
        Secret(
            "server-password",
            "The password at a REST server, or the secret key for S3.",
            "Password or secret key",
            needs=("username",),
        ),
    )
    encrypted = True
    login_settings = ("username", "fingerprint")

    @classmethod
    def takes_password(cls, entry: StorageEntry) -> bool:
        return not entry.flag(OWN_PASSWORD)

    @classmethod
    def is_on_server(cls, entry: StorageEntry) -> bool:
        return not entry.options.get("repository", "/").startswith("/")

    @classmethod
    def needed_programs(cls, entry: StorageEntry) -> Mapping[str, str]:
        over_ssh = entry.options.get("repository", "").startswith("sftp:")
        return {"restic": "restic", **({"ssh": "openssh-client"} if over_ssh else {})}

    @classmethod
    def find_invalid_setting(cls, entry: StorageEntry) -> InvalidSetting | None:
        address = entry.options.get("repository", "")
        if invalid := address_error(address) or own_mounts.invalid_setting(entry):
            return invalid
        if "username" in entry.options and not address.startswith(("rest:", "s3:")):
            return InvalidSetting("username", f"'{address}' takes none", "a user name for rest: and s3:")
        if entry.options.get("fingerprint") and not (
            (server := server_of(address)) and server.scheme == "https"
        ):
            return InvalidSetting(
                "fingerprint", f"'{address}' has no certificate", "one for a server with TLS"
            )
        if invalid := fingerprint_error(entry):
            return invalid
        if entry.flag(OWN_PASSWORD) and not address.startswith("/"):
            return InvalidSetting(OWN_PASSWORD, f"'{address}' is on a server", "1 only for a directory")
        if address.startswith("s3:") and not entry.options.get("username"):
            return InvalidSetting("username", "it is missing", "the access key for the bucket")
        return super().find_invalid_setting(entry)

    @classmethod
    def open(cls, entry: StorageEntry, resources: NodeResources) -> Self:
        repository = _repository(entry, resources, {})
        reader = resources.cache.get(entry.id)
        if not isinstance(reader, CatalogReader) or reader.repository != repository:
            reader = resources.cache[entry.id] = CatalogReader(repository)
        return cls(entry, reader, resources)

    @classmethod
    async def try_secrets(
        cls, entry: StorageEntry, resources: NodeResources, secrets: Mapping[str, str], *, is_new: bool
    ) -> None:
        """Check that new passwords open the repository. With ``is_new``, create a missing repository."""
        if is_new and (mistake := mistaken_port(entry.options["repository"])):
            raise StorageError(f"storage '{entry.id}': {mistake}")
        repository = _repository(entry, resources, secrets)
        reader = CatalogReader(msgspec.structs.replace(repository, connect_s=TRIAL_CONNECT_S))
        await cls(entry, reader, resources).connect(create=is_new)

    def __init__(self, entry: StorageEntry, reader: CatalogReader, resources: NodeResources) -> None:
        super().__init__(entry)
        self._reader, self._postponed = reader, resources.postponed
        self._check_mount, self._leases = resources.check_mount, resources.leases
        self.repository = reader.repository

    @property
    def timeout_message(self) -> str:
        return self.repository.timeout_message

    async def connect(self, *, create: bool) -> None:
        """Check that the repository can be opened with the storage's credentials.

        With ``create``, a missing repository is initialized. Raises ``StorageError``.
        """
        repository = self.repository
        await asyncio.to_thread(self._check_mounted)
        try:
            await self._read_config()
        except RepositoryMissing:
            if not create:
                raise
            if repository.password != repository.password.strip():
                raise StorageError(
                    f"storage '{self.id}': the password begins or ends with a blank, which restic drops when "
                    "it reads a password from a file; choose another one"
                ) from None
            folder = Path(repository.address)
            drawn = "" if repository.password else await self._prepare_folder(folder)
            await asyncio.to_thread(repository.run, "init")
            if drawn:
                with contextlib.suppress(StorageError, OSError, ValueError):  # then restic's own key stays
                    await asyncio.to_thread(own_password.make_key_cheap, folder, drawn, repository.run)

    async def check_server(self) -> None:
        """Raise ``StorageError`` at once if a REST or S3 server is down. restic would try for minutes."""
        repository, server = self.repository, self.repository.server
        if server is not None and server.scheme != "sftp":
            asking = partial(line.obstacle, server, repository.fingerprint, repository.connect_s)
            if obstacle := await asyncio.to_thread(asking):
                raise StorageError(f"storage '{self.id}': {obstacle}")

    async def _read_config(self) -> None:
        """The first error ends the attempt."""
        repository = self.repository

        def stop_at_retry(text: str) -> None:
            if is_retry(text):
                raise repository.error(text)

        programs.require("restic")
        try:
            async with asyncio.timeout(CONNECT_DEADLINE_S):
                await self.check_server()
                await repository.follow("cat", "config", "--no-lock", log=stop_at_retry)
        except TimeoutError:
            raise repository.silence() from None

    async def _prepare_folder(self, folder: Path) -> str:
        try:
            return await asyncio.to_thread(own_password.prepare, folder)
        except OSError as error:
            raise StorageError(f"storage '{self.id}': can't create '{folder}': {error.strerror}") from None

    async def wait_for_server(self) -> bool:
        if self.repository.server is None:
            return False
        await line.awaited_patiently(self.catalog)
        return True

    async def activate(self) -> None:
        if not await asyncio.to_thread(self._is_empty):
            await self.catalog()

    async def catalog(self, *, create: bool = False) -> Catalog:
        """Returns the catalog of the backups in the repository. Raises ``StorageError``.

        ``create`` initializes a missing repository. A local repository needs an existing, empty directory.
        """
        await asyncio.to_thread(self._check_mounted)
        try:
            return await asyncio.to_thread(self._read, self._postponed.ids())
        except RepositoryMissing:
            if not create:
                raise
        async with self._reader.creating, self._turn_to_create():
            # Never create a missing directory: its disk is probably not mounted.
            may_create = not self.repository.directory or await asyncio.to_thread(self._is_empty)
            await self.connect(create=may_create)
            self._reader.was_wiped |= await asyncio.to_thread(self._noted, "used") == self.repository.address
        return await self.catalog()

    def _turn_to_create(self) -> contextlib.AbstractAsyncContextManager[None]:
        """Two runs of ``restic init`` at once both succeed, and leave a key that opens nothing."""
        if self.repository.directory and not self.entry.shared:
            return contextlib.nullcontext()
        busy = f"storage '{self.id}': another node is still creating its repository; try again later"
        return cluster_turn(self._leases, f"restic-init:{self.id}", busy)

    def _note_file(self, name: str) -> Path:
        return Path(self.repository.folder, name, self.id)

    def _noted(self, name: str) -> str:
        """Returns what this node has noted about the storage, or "". This call blocks."""
        with contextlib.suppress(OSError):
            return self._note_file(name).read_text(errors="replace")
        return ""

    def _note(self, name: str, text: str) -> None:
        """A note only leads to a warning, so a failure is ignored. This call blocks."""
        if self._noted(name) != text:
            with contextlib.suppress(OSError):
                durable.write(self._note_file(name), text.encode())

    def take_warning(self) -> str:
        """Returns once that a backup has found the repository of this node's earlier backups gone, or ""."""
        was_wiped, self._reader.was_wiped = self._reader.was_wiped, False
        return was_wiped * (
            f"the repository of storage '{self.id}' was gone with all its backups, so a new one was created "
            f"in '{self.repository.address}'"
        )

    def _read(self, removed: Collection[str]) -> Catalog:
        """An append-only server loses no record. This call blocks."""
        catalog = self._reader.read().without(removed)
        return catalog.without_interrupted(lambda key: self.keeps_all or key in self._begun())

    def _begun(self) -> dict[str, Path]:
        """Returns the file for each backup that this node has begun and not completed, by key."""
        return {path.name.partition("-")[2]: path for path in self._begun_folder.glob("*-*")}

    @property
    def _begun_folder(self) -> Path:
        return self._note_file("begun")

    async def begin(self, vmid: int, key: str) -> None:
        """Note that a backup's data is about to be written. Only then is it garbage if it gets no record."""
        with contextlib.suppress(OSError):  # then a user deletes it
            await durable.in_thread(durable.write, self._begun_folder / f"{vmid}-{key}", b"")

    def _end_begun(self, vmid: int, unrecorded: Collection[str]) -> None:
        with contextlib.suppress(OSError):
            for key, path in self._begun().items():
                if path.name.startswith(f"{vmid}-") and key not in unrecorded:
                    durable.remove(path)

    def list_blocking(self, vmid: int | None = None, content: Sequence[str] = ()) -> list[Volume]:
        if (content and "backup" not in content) or self._is_empty():
            return []
        self._reader.check()  # fail at once if the server is known not to answer
        catalog = self._read(self._postponed.ids())
        listed = (*catalog.unrecorded, *catalog.backups)
        backups = {each.name: each for each in listed if vmid in (None, each.vmid)}
        volumes = [self._volume(each) for _, each in sorted(backups.items())]
        if catalog.unreadable:
            return [msgspec.structs.replace(each, unreadable="place") for each in volumes]
        return volumes

    def devices_blocking(self, content: str) -> set[str]:
        address = self.entry.options.get("repository", "")
        return backing.of_folder(self._folder_or_parent(Path(address))) if address.startswith("/") else set()

    def _folder_or_parent(self, folder: Path) -> Path:
        """Returns the folder that tells where a repository is, or will be created. This call blocks."""
        return folder.parent if not folder.exists() and self._is_empty() else folder

    def status_blocking(self) -> StorageStatus:
        if not self._is_empty():
            self._reader.check()
        if (directory := self.repository.directory) is None:
            return StorageStatus(total=0, used=0, avail=0)  # restic can't ask a server for its space
        try:
            return StorageStatus.of(self._folder_or_parent(directory))
        except FileNotFoundError:
            raise self.repository.missing() from None

    async def run_with_watchdog[T](self, work: Coroutine[Any, Any, T]) -> T:
        directory = self.repository.directory
        return await silence.run_with_watchdog(
            silence.wait_until_unresponsive([directory]) if directory else self._wait_until_unresponsive(),
            work,
        )

    def location(self, volume: VolumeId) -> str:
        if prune.parse_backup_name(str(volume)) is None:
            raise self._invalid_name(volume)
        return f"{self.repository.address}#{volume.name}"

    def format(self, volume: VolumeId) -> str:
        return FORMAT

    async def size(self, volume: VolumeId) -> int:
        return self._volume(await self._backup(volume)).size

    async def snapshot_of(self, volume: VolumeId) -> Snapshot:
        backup = await self._backup(volume)
        return Snapshot(repository=self.repository, id=backup.snapshot.id, volume=str(volume))

    async def complete(self, volume: VolumeId, record: Record) -> None:
        """Mark a backup as complete. Raises ``StorageError``.

        Call this after the backup's data has been read back from the repository as a check.
        """
        await line.awaited_patiently(partial(self._add_record, record, LOCK_WAIT_S))
        # Check that the backup still exists. The repository was not locked after the data was read back, so
        # another node may have removed the data in the meantime.
        catalog = await line.awaited_patiently(self.catalog)
        if (backup := catalog.named(volume.name)) is None:
            raise self._missing(volume)
        await durable.in_thread(self._end_begun, backup.vmid, catalog.begun)
        await durable.in_thread(self._note, "used", self.repository.address)

    async def annotate(self, volume: VolumeId, notes: str | None, protected: bool | None) -> None:
        if (size := len((notes or "").encode(errors="replace"))) > MAX_NOTES_BYTES:
            raise StorageError(
                f"the notes have {size} bytes; shorten them to {MAX_NOTES_BYTES} for storage '{self.id}'"
            )
        backup = await self._backup(volume)
        # New notes may come with the pin as it was read, which decides nothing.
        is_decided = protected or (protected is not None and backup.state.protected)
        settled = backup.state.lost if is_decided else None
        await self._add_record(
            _change_record(backup, notes=notes, protected=protected, settled=settled), wait_s=0
        )
        if protected and not backup.state.protected:
            # If a backup's last record vanishes, nothing shows it. So no pin is only in the last one.
            await self._add_record(_change_record(await self._backup(volume), protected=True), LOCK_WAIT_S)

    async def save_verification(self, volume: VolumeId, verification: Verification) -> None:
        await self._add_record(
            _change_record(await self._backup(volume), verification=verification), LOCK_WAIT_S
        )

    @property
    def keeps_all(self) -> bool:
        return self.entry.flag(APPEND_ONLY)

    async def _free(self, volume: VolumeId) -> bool:
        catalog = await self.catalog()
        if catalog.unreadable:
            raise self.repository.incomplete()
        if (backup := catalog.named(volume.name)) is None:
            return False
        if backup.state.protected:
            raise self._protected(volume)
        if self.keeps_all:
            raise StorageError(f"storage '{self.id}' is append-only; remove '{volume}' on its server")
        left, damage = catalog.without([backup.snapshot.id]), catalog.damage(backup.vmid)
        if (base := left.newest(backup.vmid)) and {*damage} - {*left.damage(backup.vmid)}:
            with contextlib.suppress(StorageError):  # a full storage must allow the removal
                await self._add_record(_change_record(base, suspects=tuple(damage)), LOCK_WAIT_S)
        try:
            await self.forget(left.garbage, self._garbage_permit(left))
        except RepositoryLocked:
            await self._postponed.change(add=[backup.snapshot.id])
        return True

    def things(self, snapshots: Iterable[str]) -> list[Thing]:
        """Returns some of the repository's snapshots, as a permit names them."""
        return [Thing.of_snapshot(self.id, id) for id in snapshots]

    def _garbage_permit(self, catalog: Catalog) -> Permit:
        listed = self.things(each.snapshot.id for each in catalog.backups)
        return keep_backups.garbage(self.things(catalog.garbage), listed, is_complete=not catalog.unreadable)

    async def forget(self, snapshots: Sequence[str], permit: Permit) -> None:
        """Remove snapshots, whose space the next ``reclaim`` on this node frees. Raises ``StorageError``."""
        if self._reader.is_incomplete:
            raise self.repository.incomplete()
        permit.check(*self.things(snapshots))
        with contextlib.suppress(OSError):  # then a later removal frees the space
            await durable.in_thread(durable.write, self._needs_pruning, b"")
        try:
            await self.run_locked("forget", *snapshots)
            await asyncio.to_thread(self._check_gone, snapshots)
        except RepositoryLocked:
            raise
        except StorageError:
            await self._postponed.change(drop=snapshots)  # what the server keeps is listed again
            raise
        await self._postponed.change(drop=snapshots)

    def _check_gone(self, snapshots: Collection[str]) -> None:
        """``restic forget`` exits with 0 also if the server refuses. This call blocks."""
        if (directory := self.repository.directory) is not None:
            listed = [file.name for file in directory.glob("snapshots/*")]
        else:
            listed = self.repository.run("list", "snapshots", "--no-lock").split()
        if not {*listed}.isdisjoint(snapshots):
            raise self.repository.refuses_deletion()

    @property
    def _needs_pruning(self) -> Path:
        return self._note_file("unpruned")

    async def reclaim(self, log: Callable[[str], None], *, storage_is_full: bool = False) -> None:
        try:
            await self._reclaim(log, storage_is_full=storage_is_full)
        except RepositoryLocked:  # the node that ends last prunes for all
            log(f"storage '{self.id}' is in use; a later backup job frees the space of removed backups")
        except StorageError:
            await durable.in_thread(self._note, "unfreed", str(await self.failed_reclaims() + 1))
            raise
        else:
            await durable.in_thread(self._note, "unfreed", "")

    async def failed_reclaims(self) -> int:
        noted = await asyncio.to_thread(self._noted, "unfreed")
        return int(noted) if noted.isdecimal() and not self.keeps_all else 0

    async def _reclaim(self, log: Callable[[str], None], *, storage_is_full: bool) -> None:
        if self.keeps_all or await asyncio.to_thread(self._is_empty):
            return
        catalog = await self.catalog()
        if catalog.unreadable:
            log(str(self.repository.incomplete()))
            return
        garbage = catalog.garbage
        if not (garbage or storage_is_full or await asyncio.to_thread(self._needs_pruning.exists)):
            return
        if garbage:
            await self.forget(garbage, self._garbage_permit(catalog))
        else:
            await asyncio.to_thread(remove_stale_locks, self.repository)
        log(f"freeing unused space on storage '{self.id}'")
        # Repacking partly used files needs free space, so skip it if the storage is full.
        limits = ["--max-repack-size", "0"] if storage_is_full else []
        limits += [] if self.repository.directory else ["--max-unused", SERVER_MAX_UNUSED]
        try:
            await self.run_with_watchdog(self.repository.follow("prune", *limits, log=log))
        except DataMissing:
            if not await self._give_up_lost_data(log):
                raise
            await self.run_with_watchdog(self.repository.follow("prune", *limits, log=log))
        with contextlib.suppress(OSError):
            await durable.in_thread(durable.remove, self._needs_pruning)
            await durable.in_thread(durable.remove, was_repaired(self.repository))

    async def _give_up_lost_data(self, log: Callable[[str], None]) -> bool:
        """Rewrite the backups that lack data as damaged ones. Returns whether it has done so.

        This needs a repair before, because until then the administrator may still bring the data back.
        """
        mark = was_repaired(self.repository)
        if not (await asyncio.to_thread(mark.exists) and await can_salvage(self.repository)):
            return False
        await self.run_with_watchdog(rebuild_index(self.repository, log))
        before = {each.snapshot.id for each in (await self.catalog()).backups if each.is_repaired}
        await self.run_with_watchdog(self.repository.follow("repair", "snapshots", log=log))
        catalog = await self.catalog()
        replaced = catalog.replaced(before)
        if old := [*replaced, *catalog.garbage]:
            rewritten = rules.duplicate(self.things(replaced), is_elsewhere=True)
            await self.forget(old, rewritten | self._garbage_permit(catalog))
        return True

    def _check_mounted(self) -> None:
        if (directory := self.repository.directory) is not None:
            self._check_mount(self.entry, directory)

    def _is_empty(self) -> bool:
        """Returns whether the repository's address is the path of an empty directory. This call blocks."""
        if (directory := self.repository.directory) is None:
            return False
        self._check_mounted()  # a mount point is empty too
        try:
            return (
                not any(directory.iterdir())
                if self.repository.password
                else own_password.is_unused(directory)
            )
        except OSError:
            return False

    def _volume(self, backup: Backup) -> Volume:
        state = backup.state
        return Volume(
            volid=f"{self.id}:{backup.name}",
            content="backup",
            format=FORMAT,
            size=state.size or 0,
            used=state.added or 0,
            vmid=backup.vmid,
            ctime=state.made.time if state.made else int(backup.snapshot.time.timestamp()),
            notes=state.notes or None,
            protected=bool(state.protected),
            verification=state.verification,
            identity=state.identity,
            made=state.made,
            unreadable="record" if state.lost else None,
        )

    async def _backup(self, volume: VolumeId) -> Backup:
        if (backup := (await self.catalog()).named(volume.name)) is None:
            raise self._missing(volume)
        return backup

    async def _add_record(self, record: Record, wait_s: float) -> None:
        await self.add_file("kvorum-record", record.tag, "The tag is the record.\n", wait_s)

    async def add_file(self, name: str, tags: str, text: str, wait_s: float) -> None:
        """Add a snapshot with one file. If a prune has locked the repository, wait at most ``wait_s``."""
        arguments = ("backup", "--quiet", "--force", "--stdin", "--stdin-filename", name)
        deadline = time.monotonic() + wait_s

        async def is_added() -> bool:
            try:
                await self.run_locked(*arguments, "--tag", tags, stdin=text)
            except RepositoryLocked:
                if time.monotonic() >= deadline:
                    raise
                return False
            return True

        await until(is_added, every_s=LOCK_RETRY_S)

    async def run_locked(self, *arguments: str, stdin: str = "") -> None:
        """Run a command that needs a lock. If the repository is locked, remove stale locks and retry."""
        try:
            await asyncio.to_thread(self.repository.run, *arguments, stdin=stdin)
        except RepositoryLocked:
            await asyncio.to_thread(remove_stale_locks, self.repository)
            await asyncio.to_thread(self.repository.run, *arguments, stdin=stdin)

    async def _wait_until_unresponsive(self) -> str:
        """Waits until the server stops answering, then returns the error message."""
        failures = 0

        async def is_silent() -> bool:
            nonlocal failures
            try:
                await self.connect(create=False)
                failures = 0
            except StorageError:
                failures += 1
            return failures >= FAILED_CHECKS

        await clock.sleep(CHECK_EVERY_S)
        await until(is_silent, every_s=CHECK_EVERY_S)
        return self.timeout_message


def _repository(entry: StorageEntry, resources: NodeResources, new_secrets: Mapping[str, str]) -> Repository:
    """Returns a storage's repository. The passwords in ``new_secrets`` override the stored ones."""
    secrets = {
        name: new_secrets.get(name) or resources.password(entry.id, name)
        for name in (secret.key for secret in ResticStorage.secrets)
    }
    if not ResticStorage.takes_password(entry):
        secrets["password"] = ""
    elif not secrets["password"]:
        raise StorageError(f"storage '{entry.id}' has no password; run 'pvesm set {entry.id} --password'")
    return Repository(
        storage=entry.id,
        address=entry.options["repository"],
        password=secrets["password"],
        username=entry.options.get("username", ""),
        server_password=secrets["server-password"],
        fingerprint=entry.options.get("fingerprint", ""),
        folder=str(resources.state_dir / "restic"),
    )


def _change_record(backup: Backup, **fields: object) -> Record:
    """A backup without any record counts as failed, which its first one must go on to say."""
    verification = None if backup.records else backup.state.verification
    record = Record(key=backup.state.key, number=backup.state.number + 1, verification=verification)
    return msgspec.structs.replace(record, **fields)
