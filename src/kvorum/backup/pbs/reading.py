"""Reads a backup on a Proxmox Backup Server, and checks all that it reads. Blocks."""

from __future__ import annotations

import contextlib
import sqlite3
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import IO

from kvorum.backup.errors import BackupError, DamagedArchive
from kvorum.backup.pbs import formats
from kvorum.backup.pbs.formats import (
    CONFIG_FILES,
    DISK_SUFFIX,
    MAX_CONFIG_BYTES,
    File,
    Index,
    Invalid,
    Received,
)
from kvorum.backup.pbs.session import Session
from kvorum.backup.pieces import PIECE_BYTES, piece_count, piece_size
from kvorum.backup.worker.jobs import Content
from kvorum.backup.worker.pieced import PiecedBackup
from kvorum.storage import StorageError
from kvorum.storage.kinds.pbs.catalog import MANIFEST, Snapshot
from kvorum.storage.kinds.pbs.keys import Key, short
from kvorum.storage.kinds.pbs.server import Client, NotPermitted, Refused, Server, Values


def inspect_backup(snapshot: Snapshot) -> Content:
    """Read the configuration of a backup, and the sizes of its disks. Raises ``KvorumError``."""
    with Session(Client(snapshot.server), snapshot, writing=False) as session:
        backup = ServerBackup(snapshot, session)
        return Content(
            configs=backup.configs(),
            devices=dict(backup.sizes),
            created=snapshot.name.time,
            random_access=True,
        )


@contextlib.contextmanager
def opened(snapshot: Snapshot, client: Client | None = None) -> Iterator[ServerBackup]:
    """Open a backup with the indexes of all its disks. Raises ``KvorumError``."""
    server = snapshot.server
    with Scratch(server) as scratch, Session(client or Client(server), snapshot, writing=False) as session:
        backup = ServerBackup(snapshot, session)
        backup.load_indexes(scratch)
        yield backup


class Scratch(contextlib.ExitStack):
    """Provides files without names on the node's disk, and explains their errors."""

    def __init__(self, server: Server) -> None:
        super().__init__()
        self._folder = Path(server.folder)
        self.enter_context(self._explained())

    def file(self) -> IO[bytes]:
        """Returns a new file, which lasts as long as the context."""
        self._folder.mkdir(0o700, parents=True, exist_ok=True)
        return self.enter_context(tempfile.TemporaryFile(dir=self._folder))

    @contextlib.contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise BackupError(f"can't keep a backup's index in '{self._folder}': {error.strerror}") from None
        except sqlite3.Error as error:
            raise BackupError(f"can't keep the list of known chunks in /var/tmp: {error}") from None


def download_index(
    session: Session, path: str, values: Values, entry: File, key: Key | None, scratch: Scratch
) -> Index:
    """Download the index that a manifest's entry describes. Raises ``Invalid`` and ``StorageError``."""
    file, size = scratch.file(), formats.INDEX_HEAD_BYTES + formats.DIGEST_BYTES * piece_count(entry.size)
    session.get(path, values, file.write, size + formats.MAX_BLOB_BYTES)
    return Index.checked(file, entry, key)


def signing_key(snapshot: Snapshot, received: Received) -> Key | None:
    """Returns the key that has signed a backup, or ``None`` if the backup may be read without one.

    Raises ``Invalid`` for a forged manifest, and ``BackupError`` if the key is missing.
    """
    manifest, claimed, storage = received.manifest, received.fingerprint, snapshot.storage
    if (key := next(filter(received.is_signed_by, snapshot.trust.keys), None)) is not None:
        name = snapshot.name
        if (manifest.backup_type, manifest.backup_id, manifest.backup_time) != (
            name.type,
            str(name.vmid),
            name.time,
        ):
            raise Invalid("it is signed for another backup")
        return key
    if (key := next(filter(received.is_signed_by, snapshot.trust.retired), None)) is not None:
        raise BackupError(
            f"'{snapshot}' is signed with the key {short(key.fingerprint)}, which was already out of use at "
            "that time, so the backup may be forged; if another client has made it, copy that key's file in "
            "/etc/pve/priv/storage/old-keys to a name without a number"
        )
    if any(key.fingerprint == claimed for key in (*snapshot.trust.keys, *snapshot.trust.retired)):
        raise Invalid("its signature is wrong")
    if any(file.is_encrypted for file in manifest.files):
        if not manifest.signature:
            raise Invalid("it lists encrypted files, but has no signature")
        which = f"the key {short(claimed)}" if claimed else "a key"
        raise BackupError(
            f"'{snapshot}' is encrypted with {which}, which this cluster does not have for storage "
            f"'{storage}'; copy its file into /etc/pve/priv/storage/old-keys, or run 'pvesm set {storage} "
            "--encryption-key FILE' to use it for new backups too"
        )
    if snapshot.trust.must_be_signed:
        raise BackupError(
            f"'{snapshot}' is not signed, although storage '{storage}' encrypted its backups at that time, "
            "so the server may have replaced it; if another client has made it, add the datastore under a "
            "second name without a key, and restore it from there"
        )
    return None


class ServerBackup(PiecedBackup):
    """A snapshot that is open for reading."""

    def __init__(self, snapshot: Snapshot, session: Session) -> None:
        self._snapshot = snapshot
        self._session = session
        self._indexes: dict[str, Index] = {}
        with self.reading(f"'{MANIFEST}'"):
            received = formats.decode_manifest(session.get("/download", {"file-name": MANIFEST}))
            self.manifest, self._key = received.manifest, signing_key(snapshot, received)
        self._disks = {
            file.filename.removesuffix(DISK_SUFFIX): file
            for file in self.manifest.files
            if file.filename.endswith(DISK_SUFFIX)
        }
        self.sizes = {device: file.size for device, file in self._disks.items()}

    def configs(self) -> dict[str, str]:
        """Returns the guest's configuration files, by the names that they have in a VMA archive."""
        configs = {}
        for name, file_name in CONFIG_FILES[self._snapshot.name.type].items():
            if (entry := self.manifest.file(file_name)) is not None:
                with self.reading(f"'{file_name}'"):
                    blob = self._session.get("/download", {"file-name": file_name})
                    if formats.blob_file(file_name, blob).csum != entry.csum:
                        raise Invalid("its checksum is wrong")
                    data = formats.decode_blob(blob, MAX_CONFIG_BYTES, self._key_of(entry))
                    configs[name] = data.decode(errors="replace")
        return configs

    def load_indexes(self, scratch: Scratch) -> None:
        """Download the disks' indexes. The server hands out only the chunks of downloaded indexes."""
        for device, entry in self._disks.items():
            with self.reading(f"'{entry.filename}'"):
                values, key = {"file-name": entry.filename}, self._key_of(entry)
                self._indexes[device] = download_index(
                    self._session, "/download", values, entry, key, scratch
                )

    def has_data(self, device: str, number: int) -> bool:
        return self._indexes[device].has_data(number)

    def read_piece(self, device: str, number: int) -> bytes:
        index = self._indexes[device]
        digest, size = index.digest(number), piece_size(self.sizes[device], number)
        with self.reading(f"the chunk at {number * PIECE_BYTES >> 20} MiB of '{device}'"):
            blob = self._session.get("/chunk", {"digest": digest.hex()})
            return formats.decode_chunk(blob, digest, size, index.key)

    def _key_of(self, entry: File) -> Key | None:
        return self._key if entry.is_encrypted else None

    @contextlib.contextmanager
    def reading(self, what: str) -> Iterator[None]:
        """Turn the errors about a part of the backup into a ``BackupError`` that names the part."""
        try:
            yield
        except (Invalid, StorageError) as error:
            if isinstance(error, NotPermitted) or not isinstance(error, Invalid | Refused):
                raise BackupError(str(error)) from None
            cause = f"the server says: {error.reason}" if isinstance(error, Refused) else error
            raise DamagedArchive(
                f"can't read {what} in '{self._snapshot}': {cause}; run a verification of the guest's "
                "backups on the backup server"
            ) from None
