"""Stores the passwords of Windows guests, which cloudbase-init needs in plain text.

A guest's configuration holds only the hash, as ``cipassword``. The file ``priv/cloudinit/VMID`` maps each of
the guest's hashes to its password. So a password follows its hash into snapshots and back::

    operations = windows_passwords.following(store, config, {hash: password})  # when ``config`` is written
    password = windows_passwords.read(store, vmid).get(config.text("cipassword"))

Only root can read the file. A password goes when no part of the configuration has its hash.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from kvorum.core import lenient
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.document import Document
from kvorum.store import Delete, Store, Write

FOLDER = "priv/cloudinit"
KEY = "cipassword"

type Passwords = Mapping[str, str]
"""Passwords in plain text, by their hashes."""


def path(vmid: int) -> str:
    """Returns the path of the file with a guest's passwords."""
    return f"{FOLDER}/{vmid}"


def read(store: Store, vmid: int) -> Passwords:
    """Returns a guest's passwords. A damaged file has none."""
    file = store.read(path(vmid))
    return {} if file is None else lenient.from_json(file.data, dict[str, str]) or {}


def find(store: Store, password_hash: str) -> Passwords:
    """Returns the password with this hash, if any guest has it. The salt makes each hash unique."""
    for name in filter(str.isdecimal, store.names(FOLDER)):
        if password := read(store, int(name)).get(password_hash):
            return {password_hash: password}
    return {}


def following(store: Store, config: GuestConfig, new: Passwords) -> list[Write | Delete]:
    """Returns the operations that keep a guest's passwords right when its configuration becomes ``config``.

    The ``new`` passwords are stored only for a guest that runs Windows, or will, or does in a snapshot.
    """
    exists = store.read(path(config.vmid)) is not None
    if not (exists or new):
        return []
    old, hashes = read(store, config.vmid), values(config.document, KEY)
    is_windows = any(ostype.startswith("w") for ostype in values(config.document, "ostype"))
    kept = {key: value for key, value in {**old, **(new if is_windows else {})}.items() if key in hashes}
    if not kept:
        return [Delete(path(config.vmid))] if exists else []
    return [] if kept == old else [Write(path(config.vmid), msgspec.json.encode(kept) + b"\n")]


def values(document: Document, key: str) -> set[str]:
    """Returns the values of a setting in all parts of a configuration, also in lines without effect."""
    return {value for part in document.parts for _, name, value in part.entries if name == key and value}
