"""Reads and writes the passwords of storages.

Each password has its own file in /etc/pve/priv/storage, with the single line ``password=…``. A backup
server's password is stored as it is, and so is a Ceph keyring, in /etc/pve/priv/ceph.
Passwords are never in storage.cfg.
"""

from __future__ import annotations

from kvorum.core.keep.permit import Permit, Thing
from kvorum.storage.entry import StorageEntry
from kvorum.store import Delete, Operation, Store, Write

_FILES = {
    # The .cred file is an older location, which is read as a fallback. It may also have a line username=….
    "password": ("priv/storage/{name}.pw", "priv/{name}.cred"),
    "server-password": ("priv/storage/{name}.login",),
    "keyring": ("priv/ceph/{name}.keyring", "priv/ceph/{name}.secret"),
}
SECRETS = tuple(_FILES)
"""The settings that are secrets."""
PASSWORD_FILES = tuple(path for paths in _FILES.values() for path in paths)


def password_of(store: Store, storage: str, setting: str = "password") -> str:
    """Returns a storage's password, or "" if none is set. ``setting`` selects one of the ``SECRETS``.

    A password file normally has a line ``password=…``. Otherwise, the whole first line is the password.
    """
    for path in paths_of(storage, setting):
        if (file := store.read(path)) is not None:
            if setting == "keyring":
                return file.text
            lines = file.text.removeprefix("\ufeff").splitlines()
            passwords = [line.partition("=")[2] for line in lines if line.startswith("password=")]
            return (passwords or lines or [""])[0]
    return ""


def put_password(
    storage: str, password: str, setting: str = "password", *, bare: bool = False
) -> list[Operation]:
    """Returns the store operations that save a secret of a storage. See ``Secret.bare``."""
    prefix = "" if bare and not password.startswith("password=") else "password="
    text = f"{password.rstrip()}\n" if setting == "keyring" else f"{prefix}{password}\n"
    return [Write.of(paths_of(storage, setting)[-1 if bare and setting == "keyring" else 0], text)]


def drop_passwords(store: Store, entry: StorageEntry, permit: Permit, *settings: str) -> list[Operation]:
    """Returns the store operations that remove the storage's passwords named in ``settings``.

    Passwords that are not set are skipped. One that encrypts the storage's backups needs ``permit``.
    """
    if "password" in settings and entry.kind.takes_password(entry):
        permit.check(*map(Thing.of_key, paths_of(entry.id, "password")))
    paths = (path for setting in settings for path in paths_of(entry.id, setting))
    return [Delete(path) for path in paths if store.read(path) is not None]


def replace_passwords(
    store: Store, entry: StorageEntry, permit: Permit, settings: list[str], new: list[Operation]
) -> list[Operation]:
    """Returns ``new`` from ``put_password``, and the removal of all other files of these settings."""
    written = [Delete(each.path) for each in new if isinstance(each, Write)]
    return [*(each for each in drop_passwords(store, entry, permit, *settings) if each not in written), *new]


def paths_of(storage: str, setting: str) -> list[str]:
    """Returns the files that may hold a secret of a storage."""
    return [path.format(name=storage) for path in _FILES[setting]]
