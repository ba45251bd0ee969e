"""Keeps what decrypts the backups of a removed storage, and finds it when their place is added again.

Each ``Kept`` has a file ``old-keys/ID.NUMBER.json``, where a higher number is newer. Nothing deletes these
files. **This is a stored format.**
"""

from __future__ import annotations

import re

import msgspec

from kvorum.core.keep import rules
from kvorum.core.keep.permit import NOTHING, Permit, Thing
from kvorum.storage.entry import StorageEntry
from kvorum.storage.kinds.pbs import keyring
from kvorum.storage.kinds.pbs.server import PORT
from kvorum.storage.passwords import password_of, paths_of
from kvorum.store import Edit, Store

_NAME = re.compile(r".+\.([0-9]{1,12})\.json")


class Kept(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The secrets of one repository or datastore."""

    place: str = ""
    """The result of ``place_of``, or "" if the place is unknown."""
    password: str = ""
    key_file: str = ""
    """The path of a backup server's key among the old keys."""
    master_pem: str = ""


def place_of(entry: StorageEntry) -> str:
    """Returns where a storage's backups lie, whatever its name is."""
    get = entry.options.get
    if entry.type == "pbs":
        server = f"{get('server', '').lower()}:{get('port', str(PORT))}"
        return f"pbs:{server}/{get('datastore', '')}/{get('namespace', '')}"
    return f"{entry.type}:{get('repository', '').rstrip('/')}"


def keep_password(edit: Edit, entry: StorageEntry) -> Permit:
    """Keep the password that encrypts a storage's backups. Returns the permit to drop its present files."""
    if not entry.kind.takes_password(entry):
        return NOTHING
    if password := password_of(edit.store, entry.id):
        add(edit, entry.id, Kept(place=place_of(entry), password=password))
    return rules.duplicate(map(Thing.of_key, paths_of(entry.id, "password")), is_elsewhere=True)


def add(edit: Edit, storage: str, kept: Kept) -> None:
    """Store secrets as the newest ones of their place."""
    if kept != newest(edit.store, kept.place):
        number = max((number for number, _ in _files(edit.store)), default=0) + 1
        edit.write(keyring.KEPT_FILE.format(name=f"{storage}.{number}"), msgspec.json.encode(kept) + b"\n")


def newest(store: Store, place: str) -> Kept:
    """Returns the secrets that a place had last. They are empty if none were kept."""
    for _, name in sorted(_files(store), reverse=True):
        file = store.read(f"{keyring.OLD_KEYS}/{name}")
        try:
            if file is not None and (kept := msgspec.json.decode(file.data, type=Kept)).place == place:
                return kept
        except (ValueError, msgspec.MsgspecError):
            continue
    return Kept()


def _files(store: Store) -> list[tuple[int, str]]:
    matches = filter(None, map(_NAME.fullmatch, store.names(keyring.OLD_KEYS)))
    return [(int(match[1]), match[0]) for match in matches]
