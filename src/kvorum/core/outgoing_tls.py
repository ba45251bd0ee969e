"""Builds the TLS context of all connections to servers outside the cluster.

Directories, OpenID providers, mail servers, webhooks and downloads thus accept the same certificates.
Connections between nodes trust only the cluster's own certificates, and don't use this module.
"""

from __future__ import annotations

import functools
import hashlib
import re
import ssl
from pathlib import Path

_FINGERPRINT = r"[0-9A-Fa-f]{2}(?::?[0-9A-Fa-f]{2}){31}"
"""The pattern for a fingerprint in a setting. Servers show it in either case, and some without colons."""


def context(*, verify: bool = True) -> ssl.SSLContext:
    """Returns a shared context that trusts the system's CAs. The caller must not change it.

    A CA that ``update-ca-certificates`` has added counts from the next call on, without a restart.
    """
    paths = ssl.get_default_verify_paths()
    return _shared(verify, tuple(_version(path) for path in (paths.cafile, paths.capath) if path))


def new_context(*, verify: bool = True, authorities: Path | None = None) -> ssl.SSLContext:
    """Returns a context that the caller may change. Raises ``OSError`` if ``authorities`` can't be read.

    ``authorities`` is a file or a hashed folder of certificates that are trusted instead of the system's.
    """
    result = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # Python 3.13's default context has VERIFY_X509_STRICT. That refuses a CA without a key usage, which is
    # what a plain `openssl req -x509` makes. With a partial chain, the administrator may trust the server's
    # own certificate instead of a CA.
    result.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if not verify:
        result.check_hostname, result.verify_mode = False, ssl.CERT_NONE
    elif authorities is None:
        result.load_default_certs()
    elif authorities.is_dir():
        result.load_verify_locations(capath=authorities)
    else:
        result.load_verify_locations(cafile=authorities)
    return result


def fingerprint_of(certificate: bytes) -> str:
    """Returns the SHA-256 fingerprint of a certificate in DER, as browsers show it."""
    return hashlib.sha256(certificate).digest().hex(":").upper()


def is_fingerprint(text: str) -> bool:
    """Returns whether a setting has the form of a SHA-256 fingerprint."""
    return re.fullmatch(_FINGERPRINT, text) is not None


def has_fingerprint(certificate: bytes, pinned: str) -> bool:
    """Returns whether a certificate in DER is the one that a setting names. None has an empty fingerprint."""
    return hashlib.sha256(certificate).hexdigest() == pinned.replace(":", "").lower()


@functools.lru_cache(maxsize=2)
def _shared(verify: bool, versions: tuple[tuple[str, int], ...]) -> ssl.SSLContext:
    """``versions`` is only part of the cache's key. Reading the system's CAs takes tens of milliseconds."""
    return new_context(verify=verify)


def _version(path: str) -> tuple[str, int]:
    try:
        return path, Path(path).stat().st_mtime_ns
    except OSError:
        return path, 0
