"""Parses and writes the key files of a Proxmox Backup Server's clients. Does no I/O.

No error and no ``repr`` contains a key.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
from datetime import UTC, datetime
from functools import cached_property
from typing import TYPE_CHECKING, Annotated

import msgspec

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey

KEY_BYTES = 32
MAX_FILE_CHARS = 16 << 10
MIN_MASTER_BITS = 3072
"""A key file does not fit into a block of a shorter RSA key."""
_FINGERPRINT_INPUT = hashlib.sha256(b"Proxmox Backup Encryption Key Fingerprint").digest()
_EPOCH = datetime.fromtimestamp(0, UTC)
_Time = Annotated[datetime, msgspec.Meta(tz=True)]


class Key(msgspec.Struct, frozen=True, dict=True):
    """A key for AES-256-GCM. A second key is derived from it for digests and signatures."""

    secret: bytes

    def __repr__(self) -> str:
        return f"Key({short(self.fingerprint)})"

    @property
    def fingerprint(self) -> str:
        """Names the key in public, as 32 pairs of hex digits."""
        return self.digest(_FINGERPRINT_INPUT).hex(":")

    def digest(self, data: bytes) -> bytes:
        """Returns the digest of an encrypted chunk, given its plain data."""
        digest = hashlib.sha256(data)
        digest.update(self._id_key)
        return digest.digest()

    def sign(self, data: bytes) -> str:
        """Returns the signature of a manifest's canonical form."""
        return hmac.digest(self._id_key, data, "sha256").hex()

    @cached_property
    def _id_key(self) -> bytes:
        return hashlib.pbkdf2_hmac("sha256", self.secret, b"_id_key", 10)


class Trust(msgspec.Struct, frozen=True):
    """Says which signatures one backup may have."""

    keys: tuple[Key, ...] = ()
    retired: tuple[Key, ...] = ()
    """The keys that were out of use when the backup was made. They may have leaked."""
    must_be_signed: bool = False


def short(fingerprint: str) -> str:
    """Returns the first 8 pairs of a fingerprint, which is how the backup server shows it."""
    return fingerprint[:23]


class KeyFile(msgspec.Struct, frozen=True, kw_only=True):
    """The content of a key file."""

    kdf: dict[str, msgspec.Raw] | None = None
    """How a passphrase protects ``data``."""
    created: _Time = _EPOCH
    modified: _Time = _EPOCH
    data: bytes
    fingerprint: str | None = None

    def __repr__(self) -> str:
        return f"KeyFile({self.key!r})"

    @classmethod
    def new(cls, secret: bytes, now: int) -> KeyFile:
        """Returns the file for a new key."""
        return cls(created=datetime.fromtimestamp(now, UTC), data=secret).modified_at(now)

    @classmethod
    def parse(cls, text: str) -> KeyFile:
        """Parses a key file, or the text of a paper key. Raises ``ValueError`` with the cause and remedy."""
        try:
            if len(text) > MAX_FILE_CHARS:
                raise ValueError
            file = msgspec.json.decode(text[text.index("{") : text.rindex("}") + 1], type=cls)
        except (msgspec.MsgspecError, ValueError, RecursionError):
            raise ValueError("it is not a key file, which is JSON with the key in 'data'") from None
        if file.kdf is not None:
            raise ValueError(
                "a passphrase protects the key; remove it in a copy of the file, with "
                "'proxmox-backup-client key change-passphrase COPY --kdf none'"
            )
        if len(file.data) != KEY_BYTES:
            raise ValueError(f"the key has {len(file.data)} bytes instead of {KEY_BYTES}; use another copy")
        if file.fingerprint and not file.has_fingerprint(file.fingerprint):
            raise ValueError("the key does not match the file's fingerprint; use another copy")
        return file

    @property
    def key(self) -> Key:
        """The key itself."""
        return Key(self.data)

    def has_fingerprint(self, text: str) -> bool:
        """Returns whether ``text`` is the key's fingerprint, or the start of that."""
        return self.key.fingerprint.startswith(text.lower())

    def modified_at(self, now: int) -> KeyFile:
        """Returns the file with another time of modification, and with its fingerprint."""
        modified = datetime.fromtimestamp(now, UTC)
        return msgspec.structs.replace(self, modified=modified, fingerprint=self.key.fingerprint)

    def render(self) -> str:
        """Returns the file's text."""
        return msgspec.json.encode(self).decode()

    def wrapped(self, master_pem: str) -> bytes:
        """Returns the file encrypted with a public master key. Raises ``ValueError``."""
        from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15

        return _master_key(master_pem).encrypt(self.render().encode(), PKCS1v15())


def parse_master_key(text: str) -> str:
    """Returns the PEM text of a public master key, which may be given in base64. Raises ``ValueError``."""
    if "-----BEGIN" not in text:
        try:
            text = base64.b64decode(text).decode()
        except ValueError:
            text = ""
    _master_key(text)
    return text


def _master_key(pem: str) -> RSAPublicKey:
    # These are slow to load, and few storages have a master key.
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicKey
    from cryptography.hazmat.primitives.serialization import load_pem_public_key

    try:
        key = load_pem_public_key(pem.encode()) if len(pem) <= MAX_FILE_CHARS else None
    except (ValueError, UnsupportedAlgorithm):
        key = None
    if not isinstance(key, RSAPublicKey) or not MIN_MASTER_BITS <= key.key_size <= 16384 or "PRIVATE" in pem:
        raise ValueError(f"it is not a public RSA key in PEM format with at least {MIN_MASTER_BITS} bits")
    return key
