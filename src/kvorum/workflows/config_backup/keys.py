"""Encrypts archives with the cluster's key, and writes and reads the file that the user keeps elsewhere.

The cipher is Fernet, from the library cryptography. No error and no ``repr`` contains a key.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
from dataclasses import dataclass, field

import msgspec

from kvorum.backup.jobs import backup_jobs
from kvorum.core import plain_text
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.storage import StorageConfig, StorageEntry
from kvorum.storage.config import FILE as STORAGES
from kvorum.storage.passwords import PASSWORD_FILES, SECRETS, password_of
from kvorum.store import Edit, Store

FILE = "priv/settings-key"
HANDED_OUT = "priv/settings-key.handed-out"
"""Has a digest of the key, and of each storage, in the last key file that the user has got."""
_KEY = re.compile(r"[A-Za-z0-9_-]{43}=")
_NAMED_KEY = re.compile(r"\bkey[^\w-]{1,20}((?:[\w-][\s>]{0,9}){43}=)", re.ASCII)
"""The key after its name, with any quotes, also across the lines of a quoted mail."""
_LONE_KEY = re.compile(rf"(?<![\w-]){_KEY.pattern}")
_ABOUT = "Keep this file secret, and outside the cluster. 'pvecm settings restore FILE' needs it."
_OF_ACCESS = ("username", "fingerprint", "domain", "port", "namespace", "subdir", "content-dirs")
_NOT_NEEDED = ("nodes", "disable", "encryption-key", "master-pubkey")


@dataclass(frozen=True, slots=True)
class Key:
    """The key of a cluster's archives."""

    text: str = field(repr=False)

    @property
    def id(self) -> str:
        """Names the key in public."""
        return _digest(self.text)[:8]

    def encrypt(self, data: bytes) -> bytes:
        """Returns the data encrypted and signed, in ASCII."""
        from cryptography.fernet import Fernet

        return Fernet(self.text).encrypt(data)

    def decrypt(self, token: bytes, name: str) -> bytes:
        """Undoes ``encrypt``. Raises ``KvorumError`` if the archive ``name`` was changed."""
        from cryptography.fernet import Fernet, InvalidToken

        try:
            return Fernet(self.text).decrypt(token)
        except InvalidToken:
            raise KvorumError(f"'{name}' is damaged") from None


class KeyFile(msgspec.Struct, frozen=True, kw_only=True):
    """The file that the user keeps. This is stored, so fields may only be added."""

    about: str = ""
    key: str
    files: dict[str, str] = {}
    """storage.cfg with the storages for backups, their passwords, and ``HANDED_OUT``."""

    def __repr__(self) -> str:
        return f"KeyFile({Key(self.key).id})"


def parse(text: str) -> KeyFile:
    """Reads a key file, or the bare key. Raises ``ParameterError``.

    If the file is no valid JSON any more, only its key is taken. A mended password could be wrong.
    """
    # Notes and mails turn the indentation into no-break spaces.
    text = re.sub(r'("(?:[^"\\]|\\.)*"?)|\s', lambda match: match[1] or " ", text)
    try:
        file = msgspec.json.decode(text[text.index("{") : text.rindex("}") + 1], type=KeyFile)
    except (msgspec.MsgspecError, ValueError, RecursionError):
        file = KeyFile(key=_search(text))
    if not _KEY.fullmatch(file.key):
        raise ParameterError({"keyfile": "has no key; give the file that 'pvecm settings key' has printed"})
    return file


def _search(text: str) -> str:
    if named := _NAMED_KEY.search(text):
        return re.sub(r"[\s>]", "", named[1])
    found = set(_LONE_KEY.findall(text))
    return found.pop() if len(found) == 1 and STORAGES not in text else ""  # a password may look like a key


def warnings(text: str, file: KeyFile) -> list[str]:
    """Returns a sentence if ``parse`` has lost the storages of a key file."""
    if file.files or STORAGES not in text:
        return []
    return [
        "the key file was changed, perhaps by a mail program, so only its key is used; add the storages for "
        "backups with 'pvesm add', or give an unchanged copy"
    ]


def stored(store: Store) -> Key | None:
    """Returns the cluster's key, if it has one. Raises ``KvorumError`` if its file is damaged."""
    if (file := store.read(FILE)) is None:
        return None
    if not _KEY.fullmatch(file.text.strip()):
        raise KvorumError(f"/etc/pve/{FILE} is damaged; put the key into it, or delete it for a new key")
    return Key(file.text.strip())


def ensure(edit: Edit) -> Key:
    """Returns the cluster's key, and creates it at its first use."""
    if (key := stored(edit.store)) is None:
        key = Key(base64.urlsafe_b64encode(os.urandom(32)).decode())
        edit.write(FILE, f"{key.text}\n")
    return key


def hand_out(edit: Edit, config: StorageConfig) -> str:
    """Returns the text of the key file, and notes that the user has it."""
    key, entries, listed = ensure(edit), _for_backups(config), StorageConfig(()).file
    files = dict[str, str]()
    for entry in entries:
        options = {name: value for name, value in entry.options.items() if name not in _NOT_NEEDED}
        listed = listed.with_section(entry.type, entry.id, options)
        files |= {path: plain_text.readable(edit.text(path)) for path in secret_paths(entry.id)}
    files = {STORAGES: plain_text.readable(listed.render()), **{p: text for p, text in files.items() if text}}
    marks = [key.id, *(_mark(edit.store, entry) for entry in entries)]
    edit.update(HANDED_OUT, "".join(f"{mark}\n" for mark in marks))
    files[HANDED_OUT] = edit.text(HANDED_OUT)
    # In ASCII, a password survives any code page on its way to the new server.
    return json.dumps(msgspec.to_builtins(KeyFile(about=_ABOUT, key=key.text, files=files)), indent=2)


def secret_paths(storage: str) -> list[str]:
    """Returns the files in /etc/pve without which a storage can't be read."""
    return [template.format(name=storage) for template in PASSWORD_FILES]


def is_due(store: Store, config: StorageConfig) -> bool:
    """Returns whether the user lacks a key file that leads to all archives."""
    jobs = [job.options for job in backup_jobs(store).values() if job.flag("settings", invalid=False)]
    if (key := stored(store)) is None:
        return bool(jobs)
    used = {job.get(option) for job in jobs for option in ("storage", "second-storage", "offsite-storage")}
    marks = {key.id, *(_mark(store, entry) for entry in _for_backups(config) if entry.id in used)}
    return not marks <= {*Edit(store).text(HANDED_OUT).split()}


def _for_backups(config: StorageConfig) -> list[StorageEntry]:
    return [entry for entry in config.entries if "backup" in entry.content and not entry.error]


def _mark(store: Store, entry: StorageEntry) -> str:
    names = sorted({*_OF_ACCESS, *(each.key for each in entry.kind.settings if each.required)})
    secrets = (password_of(store, entry.id, name) for name in SECRETS)
    return _digest("\n".join((entry.id, *(entry.options.get(name, "") for name in names), *secrets)))


def _digest(text: str) -> str:
    return hashlib.sha256(plain_text.encode(text)).hexdigest()
