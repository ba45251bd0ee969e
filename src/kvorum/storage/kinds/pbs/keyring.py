"""Keeps the encryption keys of ``pbs`` storages in /etc/pve/priv/storage. Nothing here deletes a key.

A storage's present key is in ``KEY_FILE``. A key that goes out of use moves to ``old-keys/ID.TIME.enc``,
where the restores of all storages find it.

A key's file also records when its storage encrypted all backups: from the file's member ``modified`` until
``TIME``. A server can't pass off an unsigned backup as one of that period, nor one that is signed with a key
that was retired by then. **This is a stored format.**
"""

from __future__ import annotations

import contextlib
import itertools
import math
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from kvorum.storage.entry import StorageEntry
from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.pbs.keys import KeyFile, Trust, short
from kvorum.storage.kinds.pbs.settings import KEY, MASTER_KEY
from kvorum.store import Edit, Store

FOLDER = "priv/storage"
KEY_FILE = f"{FOLDER}/{{name}}.enc"
MASTER_FILE = f"{FOLDER}/{{name}}.master.pem"
OLD_KEYS = f"{FOLDER}/old-keys"
FILES = (KEY_FILE, MASTER_FILE, f"{OLD_KEYS}/{{name}}.enc")
KEPT_FILE = f"{OLD_KEYS}/{{name}}.json"
"""See ``storage.old_keys``."""
_OLD_NAME = re.compile(r"(.+)\.([0-9]{1,12})\.enc")
_UNDATED = 1_000_000_000
"""A smaller ``TIME`` only counts the keys that have come from elsewhere."""
GRACE_S = 600
"""How long a retired key still signs. A backup gets its key before its time, and on another node's clock."""


@dataclass(frozen=True, slots=True)
class Keyring:
    """The keys that one storage can use."""

    storage: str
    present: KeyFile | None
    wrapped: bytes
    """The present key, encrypted with the storage's master key if it has one."""
    text_of: Callable[[str], str]
    names_in: Callable[[str], Sequence[str]]

    @classmethod
    def of(
        cls, entry: StorageEntry, text_of: Callable[[str], str], names_in: Callable[[str], Sequence[str]]
    ) -> Keyring:
        """Raises ``StorageError`` if the storage is meant to encrypt, but its key can't be used."""
        path, expected = KEY_FILE.format(name=entry.id), entry.options.get(KEY)
        present, wrapped, option = None, b"", KEY
        try:
            if (text := text_of(path)) or expected is not None:
                present = KeyFile.parse(_required(text))
            if present is not None and expected not in (None, "1") and not present.has_fingerprint(expected):
                found = short(present.key.fingerprint)
                raise ValueError(f"it has the key {found}, but storage.cfg names {short(expected)}")
            if present is not None and MASTER_KEY in entry.options:
                path, option = MASTER_FILE.format(name=entry.id), MASTER_KEY
                wrapped = present.wrapped(_required(text_of(path)))
        except ValueError as error:
            raise StorageError(
                f"storage '{entry.id}' can't use the key file /etc/pve/{path}: {error}; enter the right key "
                f"with 'pvesm set {entry.id} --{option} FILE'"
            ) from None
        return cls(entry.id, present, wrapped, text_of, names_in)

    def trust_at(self, time: int) -> Trust:
        """Returns the keys for a backup of this time: the present one, and the old ones of all storages."""
        uses = [(self.present, self.storage, math.inf)] if self.present is not None else []
        for name in self.names_in(OLD_KEYS):
            if (file := _parsed(self.text_of(f"{OLD_KEYS}/{name}"))) is not None:
                match = _OLD_NAME.fullmatch(name)
                uses.append((file, match[1], int(match[2])) if match else (file, "", 0))
        must_be_signed = any(
            storage == self.storage and file.modified.timestamp() < time < until
            for file, storage, until in uses
        )
        keys = dict.fromkeys(
            file.key for file, _, until in uses if not (must_be_signed and _UNDATED < until < time - GRACE_S)
        )
        retired = dict.fromkeys(file.key for file, _, _ in uses if file.key not in keys)
        return Trust(tuple(keys), tuple(retired), must_be_signed)


def is_key_file(path: str) -> bool:
    """Returns whether a path in /etc/pve is that of a present or an old key."""
    return path.startswith(f"{FOLDER}/") and (path.endswith(".enc") or path.startswith(f"{OLD_KEYS}/"))


def install(edit: Edit, storage: str, text: str, now: int) -> str:
    """Make a key file a storage's present one. Returns the new path of the key that it replaces, or ""."""
    path = KEY_FILE.format(name=storage)
    old, new = _parsed(edit.text(path)), _parsed(text)
    if old is not None and new is not None and old.key == new.key:
        return ""
    kept = retire(edit, storage, now)
    edit.write(path, text)
    return kept


def retire(edit: Edit, storage: str, now: int) -> str:
    """Move a storage's key to the old keys. Returns its new path, or "" if the storage has no key."""
    path = KEY_FILE.format(name=storage)
    if not (text := edit.text(path)):
        return ""
    edit.delete(path)
    return _add_old(edit, storage, text, now)


def last_retired(store: Store, storage: str) -> str:
    """Returns the path of the newest old key of a storage, or "" if it has none."""
    matches = filter(None, map(_OLD_NAME.fullmatch, store.names(OLD_KEYS)))
    own = [match for match in matches if match[1] == storage]
    return f"{OLD_KEYS}/{max(own, key=lambda match: int(match[2]))[0]}" if own else ""


def keep(edit: Edit, storage: str, text: str) -> None:
    """Add a key from elsewhere to the old keys, unless it is the storage's present key."""
    if text and text != edit.text(KEY_FILE.format(name=storage)):
        _add_old(edit, storage, text, 0)


def saved(store: Store) -> dict[str, str]:
    """Returns the text of all key files by their paths."""
    paths = [f"{FOLDER}/{name}" for name in store.names(FOLDER) if name.endswith((".enc", ".master.pem"))]
    paths += [f"{OLD_KEYS}/{name}" for name in store.names(OLD_KEYS)]
    return {path: file.text for path in paths if (file := store.read(path)) is not None}


def bring(edit: Edit, files: Mapping[str, str], storages: Sequence[str]) -> None:
    """Add the files that ``saved`` has returned in another cluster, from which ``storages`` have come."""
    own = {template.format(name=id) for id in storages for template in (KEY_FILE, MASTER_FILE)}
    for path, text in files.items():
        if (path in own or path.startswith(OLD_KEYS)) and edit.text(path) in ("", text):
            edit.update(path, text)
        elif not path.endswith(".master.pem"):
            keep(edit, path.rpartition("/")[2].removesuffix(".enc"), text)


def _add_old(edit: Edit, storage: str, text: str, until: int) -> str:
    paths = (f"{OLD_KEYS}/{storage}.{number}.enc" for number in itertools.count(until))
    path = next(path for path in paths if edit.text(path) in ("", text))
    edit.update(path, text)
    return path


def _parsed(text: str) -> KeyFile | None:
    with contextlib.suppress(ValueError):
        return KeyFile.parse(text)
    return None


def _required(text: str) -> str:
    if not text:
        raise ValueError("it is missing")
    return text
