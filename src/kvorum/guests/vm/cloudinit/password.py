"""Hashes cloud-init passwords as in /etc/shadow (crypt(5), SHA-512). A configuration holds only the hash.

For the plain text that Windows needs, see ``guests/model/windows_passwords.py``.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from kvorum.core.errors import KvorumError
from kvorum.guests.model import windows_passwords
from kvorum.guests.model.credentials import is_hash, password_hash
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.windows_passwords import KEY, Passwords
from kvorum.store import Delete, Store, Write

_LINE_ENDS = "\r\n"


def given_passwords(given: Mapping[str, str], hashed_settings: Mapping[str, str]) -> Passwords:
    """Returns the password among a request's settings. ``hashed_settings`` has its hash."""
    password = given.get(KEY, "")
    return {hashed_settings[KEY]: password} if KEY in hashed_settings and not is_hash(password) else {}


def without_plain_passwords(config: VmConfig) -> tuple[VmConfig, Passwords]:
    """Returns the configuration with a hash for each plain ``cipassword``, and these passwords.

    This covers snapshots and pending changes. Raises ``KvorumError`` if a password can't be hashed.
    """
    document = config.document
    hashes = {text: hashed(text) for text in windows_passwords.values(document, KEY) if not is_hash(text)}
    if not hashes:
        return config, {}
    lines = list(document.lines)
    for number, key, value in (entry for part in document.parts for entry in part.entries):
        if key == KEY and value in hashes:
            line = lines[number - 1]
            lines[number - 1] = f"{KEY}: {hashes[value]}{line[len(line.rstrip(_LINE_ENDS)) :]}"
    passwords = {its_hash: text for text, its_hash in hashes.items()}
    return config.with_document(replace(document, lines=tuple(lines))), passwords


def secured(store: Store, config: VmConfig) -> tuple[VmConfig, list[Write | Delete]]:
    """Takes the plain passwords out of a configuration from Proxmox VE. Raises ``KvorumError``.

    Returns the configuration to write, and the operations for the same transaction, which put a Windows
    guest's passwords into /etc/pve/priv.
    """
    config, passwords = without_plain_passwords(config)
    return config, windows_passwords.following(store, config, passwords)


def hashed(password: str) -> str:
    """Returns the hash of a password, made with a new salt. Raises ``KvorumError``.

    If ``password`` is already a hash, it is returned unchanged.
    """
    try:
        return password_hash(password)
    except ValueError as error:
        raise KvorumError(f"{KEY}: {error}") from error
