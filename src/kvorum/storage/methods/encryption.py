"""Carries out the part of a request that sets or removes the encryption keys of a ``pbs`` storage."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field

from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.errors import ParameterError
from kvorum.storage import old_keys
from kvorum.storage.entry import StorageEntry
from kvorum.storage.kinds.pbs import keyring
from kvorum.storage.kinds.pbs.keys import KEY_BYTES, KeyFile, parse_master_key
from kvorum.storage.kinds.pbs.settings import KEY, MASTER_KEY
from kvorum.storage.kinds.pbs.storage import PbsStorage
from kvorum.store import Edit, Store

KEYS = (KEY, MASTER_KEY)
"""The parameters whose values must not reach storage.cfg."""


@dataclass(slots=True)
class KeyChange:
    """A request's change of one storage's keys."""

    storage: str
    deleted: Collection[str]
    key: KeyFile | None = None
    is_generated: bool = False
    master_pem: str = ""
    kept: str = ""
    """The new path of the key that has gone out of use, after ``apply``."""
    warnings: list[str] = field(default_factory=list)
    """What to tell the user, after ``apply``."""

    @classmethod
    def of(cls, entry: StorageEntry, given: Mapping[str, str], deleted: Collection[str] = ()) -> KeyChange:
        """Checks the ``KEYS`` in ``given``. ``entry`` is the storage before the change."""
        # A client may send back what it has read.
        given = {key: given[key] for key in KEYS if given.get(key) not in (None, "", entry.options.get(key))}
        if given and entry.kind is not PbsStorage:
            raise ParameterError({key: f"only a pbs storage can have '{key}'" for key in given})
        change = cls(entry.id, deleted, is_generated=given.get(KEY) == "autogen")
        if change.is_generated:
            change.key = KeyFile.new(os.urandom(KEY_BYTES), int(time.time()))
        elif KEY in given:
            change.key = _parsed(KeyFile.parse, given, KEY).modified_at(int(time.time()))
        if MASTER_KEY in given:
            if change.key is None and (KEY in deleted or KEY not in entry.options):
                raise ParameterError({MASTER_KEY: f"it protects an encryption key; also set '{KEY}'"})
            change.master_pem = _parsed(parse_master_key, given, MASTER_KEY)
        return change

    @property
    def options(self) -> dict[str, str]:
        """The new settings for storage.cfg."""
        options = {KEY: self.key.key.fingerprint} if self.key is not None else {}
        return options | ({MASTER_KEY: "1"} if self.master_pem else {})

    @property
    def generated(self) -> str:
        """The text of the key file, if the request has asked for a new key."""
        return self.key.render() if self.key is not None and self.is_generated else ""

    def apply(self, edit: Edit) -> None:
        """Write the key files. A key that goes out of use is kept."""
        storage, now, kept = self.storage, int(time.time()), ""
        self.warnings = []
        if self.key is not None:
            kept = keyring.install(edit, storage, self.key.render(), now)
            file = f"/etc/pve/{keyring.KEY_FILE.format(name=storage)}"
            text = f"save a copy of {file} outside the cluster; without it, nobody can restore the backups"
            self.warnings.append(CodedWarning(text, ErrorCode.KEY_TO_SAVE.cause(file=file)))
        elif KEY in self.deleted:
            kept = keyring.retire(edit, storage, now)
        self.kept = kept
        if kept:
            file = f"/etc/pve/{kept}"
            text = f"the previous encryption key is now in {file}, where restores find it; keep your copy too"
            self.warnings.append(CodedWarning(text, ErrorCode.KEY_KEPT.cause(file=file)))
        if self.master_pem:
            edit.write(keyring.MASTER_FILE.format(name=storage), self.master_pem)
        elif MASTER_KEY in self.deleted:
            edit.delete(keyring.MASTER_FILE.format(name=storage))  # a public key, which decrypts nothing


def key_in_place(store: Store, entry: StorageEntry) -> dict[str, str]:
    """Returns the parameter for a key file that is already there for a new storage, which then uses it."""
    file = store.read(keyring.KEY_FILE.format(name=entry.id)) if entry.kind is PbsStorage else None
    return {KEY: file.text} if file is not None else {}


def earlier_keys(store: Store, entry: StorageEntry) -> dict[str, str]:
    """Returns the parameters for the keys that a removed storage had on the same datastore."""
    kept = old_keys.newest(store, old_keys.place_of(entry))
    if not kept.key_file or (file := store.read(kept.key_file)) is None:
        return {}
    return {KEY: file.text, MASTER_KEY: kept.master_pem}


def retire_keys(edit: Edit, entry: StorageEntry, keys: KeyChange) -> None:
    """Apply the change for a removed storage, and note to which datastore its keys belong."""
    master_pem = edit.text(keyring.MASTER_FILE.format(name=entry.id))
    keys.apply(edit)
    if keys.kept:
        kept = old_keys.Kept(place=old_keys.place_of(entry), key_file=keys.kept, master_pem=master_pem)
        old_keys.add(edit, entry.id, kept)


def plain_again(store: Store, entry: StorageEntry) -> list[str]:
    """Returns a warning if a new storage has no key, although an earlier one of its name had one."""
    if entry.kind is not PbsStorage or store.read(keyring.KEY_FILE.format(name=entry.id)) is not None:
        return []
    if not (path := keyring.last_retired(store, entry.id)):
        return []
    return [
        f"new backups on storage '{entry.id}' are not encrypted; to use its earlier key again, run "
        f"'pvesm set {entry.id} --{KEY} /etc/pve/{path}'"
    ]


def _parsed[T](parse: Callable[[str], T], given: Mapping[str, str], key: str) -> T:
    try:
        return parse(given[key])
    except ValueError as error:
        raise ParameterError({key: str(error)}) from None
