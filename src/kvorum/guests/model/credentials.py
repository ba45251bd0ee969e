"""Hashes the passwords that guests get, as in /etc/shadow (crypt(5), SHA-512), and checks public SSH keys."""

from __future__ import annotations

import ctypes
import re

from kvorum.core.error_codes import ErrorCode, InvalidValue

_PREFIX = b"$6$"
_HASH = re.compile(r"\$(?:1|2[aby]|5|6|y|gy|7)\$[./A-Za-z0-9$=,]+")
_MAX_BYTES = 255
_KEY = re.compile(
    r"(?:(?:[^\s\"#]|\"(?:[^\"\\]|\\.)*\")+ +)?"  # options, whose quoted values may contain spaces
    r"(?:ssh-(?:rsa|dss|ed25519)|ecdsa-sha2-nistp(?:256|384|521)|"
    r"sk-(?:ssh-ed25519|ecdsa-sha2-nistp256)@openssh\.com) [A-Za-z0-9+/]+={0,3}(?: .*)?"
)


def is_hash(text: str) -> bool:
    """Returns whether a text is a crypt(5) hash rather than a plain password."""
    return _HASH.fullmatch(text) is not None


def password_hash(password: str) -> str:
    """Returns the hash of a password, made with a new salt. Raises ``ValueError``.

    If ``password`` is already a hash, it is returned unchanged.
    """
    if is_hash(password):
        return password
    phrase = password.encode()
    if not 0 < len(phrase) <= _MAX_BYTES or b"\0" in phrase:
        raise ValueError(f"the password must have 1 to {_MAX_BYTES} bytes")
    try:
        library = ctypes.CDLL("libcrypt.so.1")
    except OSError as error:
        raise ValueError("libcrypt.so.1 is missing; install Debian's package libcrypt1") from error
    library.crypt_gensalt.restype = library.crypt.restype = ctypes.c_char_p
    library.crypt_gensalt.argtypes = [ctypes.c_char_p, ctypes.c_ulong, ctypes.c_char_p, ctypes.c_int]
    library.crypt.argtypes = [ctypes.c_char_p, ctypes.c_char_p]
    result = library.crypt(phrase, library.crypt_gensalt(_PREFIX, 0, None, 0))
    if not result or result.startswith(b"*"):
        raise ValueError("the password can't be hashed")
    return bytes(result).decode()


def public_keys(text: str) -> tuple[str, ...]:
    """Returns the keys in a text of the form of an authorized_keys file (sshd(8)). Raises ``ValueError``."""
    lines = [line.strip() for line in text.removeprefix("\ufeff").splitlines()]
    keys = tuple(line for line in lines if line and not line.startswith("#"))
    for line in keys:
        if not _KEY.fullmatch(line):
            excerpt = line if len(line) <= 40 else line[:37] + "..."
            raise InvalidValue(
                f"'{excerpt}' is not a public SSH key; write one key per line, such as ssh-ed25519 AAAA..."
            ).because(ErrorCode.INVALID_SSH_KEY)
    return keys
