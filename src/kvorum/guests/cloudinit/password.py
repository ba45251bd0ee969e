"""Hashes cloud-init passwords as in /etc/shadow (crypt(5), SHA-512). The plain text is never stored."""

from __future__ import annotations

import ctypes
import re

from kvorum.core.errors import KvorumError

_PREFIX = b"$6$"
_HASH = re.compile(r"\$(?:1|2[aby]|5|6|y|gy|7)\$[./A-Za-z0-9$=,]+")
_MAX_BYTES = 255


def is_hash(text: str) -> bool:
    """Returns whether a text is a crypt(5) hash rather than a plain password."""
    return _HASH.fullmatch(text) is not None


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
