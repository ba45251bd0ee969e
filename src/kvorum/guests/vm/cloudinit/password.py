"""Hashes cloud-init passwords as in /etc/shadow (crypt(5), SHA-512). A configuration holds only the hash.

For the plain text that Windows needs, see ``guests/vm/windows_passwords.py``.
"""

from __future__ import annotations

import ctypes
import re
from collections.abc import Mapping
from dataclasses import replace

from kvorum.core.errors import KvorumError
from kvorum.guests.vm import windows_passwords
from kvorum.guests.vm.config import VmConfig
from kvorum.guests.vm.windows_passwords import KEY, Passwords
from kvorum.store import Delete, Store, Write

_PREFIX = b"$6$"
_HASH = re.compile(r"\$(?:1|2[aby]|5|6|y|gy|7)\$[./A-Za-z0-9$=,]+")
_MAX_BYTES = 255
_LINE_ENDS = "\r\n"


def is_hash(text: str) -> bool:
    """Returns whether a text is a crypt(5) hash rather than a plain password."""
    return _HASH.fullmatch(text) is not None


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
    passwords = {password_hash: text for text, password_hash in hashes.items()}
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
    if is_hash(password):
        return password
    phrase = password.encode()
    if not 0 < len(phrase) <= _MAX_BYTES or b"\0" in phrase:
        raise KvorumError(f"cipassword: the password must have 1 to {_MAX_BYTES} bytes")
    try:
        library = ctypes.CDLL("libcrypt.so.1")
    except OSError as error:
        raise KvorumError(
            "cipassword: libcrypt.so.1 is missing; install Debian's package libcrypt1"
        ) from error
    library.crypt_gensalt.restype = library.crypt.restype = ctypes.c_char_p
    library.crypt_gensalt.argtypes = [ctypes.c_char_p, ctypes.c_ulong, ctypes.c_char_p, ctypes.c_int]
    library.crypt.argtypes = [ctypes.c_char_p, ctypes.c_char_p]
    result = library.crypt(phrase, library.crypt_gensalt(_PREFIX, 0, None, 0))
    if not result or result.startswith(b"*"):
        raise KvorumError("cipassword: the password can't be hashed")
    return bytes(result).decode()
