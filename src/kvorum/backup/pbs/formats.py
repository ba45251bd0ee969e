"""Encodes and checks the blobs, indexes and manifests of a Proxmox Backup Server.

With a key, data is compressed and then encrypted, and a chunk's digest depends on the key.

An index grows with its disk, so it is kept in a file. Nothing else here does I/O.
"""

from __future__ import annotations

import functools
import hashlib
import hmac
import os
import re
import struct
import zlib
from collections.abc import Iterable, Iterator
from typing import IO, Annotated, Any, NamedTuple

import msgspec
import zstandard
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from kvorum.backup.pieces import PIECE_BYTES, piece_count, piece_size
from kvorum.storage.kinds.pbs.keys import Key

MAX_BLOB_BYTES = 16 << 20
MAX_MANIFEST_BYTES = 1 << 20
MAX_CONFIG_BYTES = 2 << 20
MAX_BACKUP_BYTES = 1 << 49
"""The size of all disks together. Their indexes then take 4 GiB on the node."""
BLOB_HEAD_BYTES = 12
DIGEST_BYTES = 32
INDEX_HEAD_BYTES = 4096
DISK_SUFFIX = ".img.fidx"
CONFIG_FILES = {
    "vm": {"qemu-server.conf": "qemu-server.conf.blob", "qemu-server.fw": "fw.conf.blob"},
    "ct": {"pct.conf": "pct.conf.blob", "pct.fw": "fw.conf.blob"},
}
"""The file on the server for each configuration file of a backup."""
WRAPPED_KEY = "rsa-encrypted.key.blob"
_PLAIN, _ZSTD = bytes.fromhex("42ab3807be8370a1"), bytes.fromhex("31b958426fb6a37f")
_ENCRYPTED, _ENCRYPTED_ZSTD = bytes.fromhex("7b6785be222d4cf0"), bytes.fromhex("e6591bbf0bbfd80b")
_IV_BYTES = _TAG_BYTES = 16
_INDEX_MAGIC = bytes.fromhex("2f7f41ed91fd0fcd")
_INDEX_HEAD = struct.Struct("<8s24x32sQQ")
"""The magic, the checksum, the disk's size and the chunks' size. The UUID and the time are skipped."""
_BATCH = 8192


class Invalid(Exception):
    """Data is not what it must be. The message completes a sentence such as "can't read X: …"."""


class File(msgspec.Struct, frozen=True, kw_only=True, rename="kebab"):
    """A file in a manifest. ``size`` and ``csum`` describe an encoded blob, or the disk of an index."""

    filename: Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9_][A-Za-z0-9._-]*\Z")]
    size: Annotated[int, msgspec.Meta(ge=0)]
    csum: str
    crypt_mode: str = "none"

    @property
    def is_encrypted(self) -> bool:
        """Whether the blob, or each chunk of the index, is encrypted."""
        return self.crypt_mode == "encrypt"


class Manifest(msgspec.Struct, frozen=True, kw_only=True, rename="kebab"):
    """Describes a snapshot."""

    backup_type: str
    backup_id: str
    backup_time: int
    files: list[File]
    signature: str | None = None
    unprotected: Any = {}

    def file(self, name: str) -> File | None:
        """Returns the file with this name."""
        return next((file for file in self.files if file.filename == name), None)


class Received(NamedTuple):
    """A manifest from a server, whose signature has not been checked yet."""

    manifest: Manifest
    signed_part: bytes

    @property
    def fingerprint(self) -> str:
        """The fingerprint of the key that the manifest claims to have, or ""."""
        unprotected = self.manifest.unprotected
        text = unprotected.get("key-fingerprint") if isinstance(unprotected, dict) else None
        return text if isinstance(text, str) and re.fullmatch(r"[0-9a-f:]{95}", text) else ""

    def is_signed_by(self, key: Key) -> bool:
        """Returns whether the signature is that of a key."""
        signature = self.manifest.signature or ""
        return hmac.compare_digest(signature.encode(), key.sign(self.signed_part).encode())


def encode_blob(data: bytes, key: Key | None = None) -> bytes:
    """Returns data as a blob. It is compressed if that saves space."""
    packed = zstandard.ZstdCompressor(level=1).compress(data)
    is_packed = len(packed) < len(data)
    magic, nonce_and_tag, stored = _ZSTD if is_packed else _PLAIN, b"", packed if is_packed else data
    if key is not None:
        iv = os.urandom(_IV_BYTES)
        encryptor = Cipher(algorithms.AES(key.secret), modes.GCM(iv)).encryptor()
        stored = encryptor.update(stored) + encryptor.finalize()
        magic, nonce_and_tag = _ENCRYPTED_ZSTD if is_packed else _ENCRYPTED, iv + encryptor.tag
    return b"".join((magic, struct.pack("<I", zlib.crc32(stored)), nonce_and_tag, stored))


def decode_blob(blob: bytes, max_bytes: int = MAX_BLOB_BYTES, key: Key | None = None) -> bytes:
    """Returns a blob's data. It must be encrypted exactly if ``key`` is given. Raises ``Invalid``."""
    magic = blob[:8]
    is_encrypted = magic in (_ENCRYPTED, _ENCRYPTED_ZSTD)
    start = BLOB_HEAD_BYTES + (_IV_BYTES + _TAG_BYTES if is_encrypted else 0)
    if not (is_encrypted or magic in (_PLAIN, _ZSTD)) or len(blob) < start:
        raise Invalid("its format is unknown")
    if is_encrypted != (key is not None):
        raise Invalid(f"it is {'' if is_encrypted else 'not '}encrypted, contrary to the backup's manifest")
    stored = memoryview(blob)[start:]
    if struct.pack("<I", zlib.crc32(stored)) != blob[8:BLOB_HEAD_BYTES]:
        raise Invalid("its CRC is wrong")
    plain = stored if key is None else _decrypted(stored, blob[BLOB_HEAD_BYTES:start], key)
    data = _unpacked(plain, max_bytes + 1) if magic in (_ZSTD, _ENCRYPTED_ZSTD) else bytes(plain)
    if len(data) > max_bytes:
        raise Invalid("it is too large")
    return data


def _decrypted(stored: memoryview, iv_and_tag: bytes, key: Key) -> bytes:
    mode = modes.GCM(iv_and_tag[:_IV_BYTES], iv_and_tag[_IV_BYTES:])
    decryptor = Cipher(algorithms.AES(key.secret), mode).decryptor()
    try:
        return decryptor.update(stored) + decryptor.finalize()
    except InvalidTag:
        raise Invalid("it was changed, or encrypted with another key") from None


def _unpacked(packed: bytes | memoryview, max_bytes: int) -> bytes:
    decompressor = zstandard.ZstdDecompressor(max_window_size=2 * MAX_BLOB_BYTES)
    try:
        return decompressor.stream_reader(packed, read_across_frames=True).read(max_bytes)
    except zstandard.ZstdError:
        raise Invalid("it can't be decompressed") from None


def chunk_digest(data: bytes, key: Key | None) -> bytes:
    """Returns the name of the chunk with this content."""
    return hashlib.sha256(data).digest() if key is None else key.digest(data)


@functools.cache
def zero_digest(size: int, key: Key | None) -> bytes:
    """Returns the digest of a chunk that contains only zeros."""
    return chunk_digest(bytes(size), key)


def decode_chunk(blob: bytes, digest: bytes, size: int, key: Key | None = None) -> bytes:
    """Returns a chunk's data. Raises ``Invalid``."""
    data = decode_blob(blob, size, key)
    if len(data) != size or chunk_digest(data, key) != digest:
        raise Invalid("its content does not match its digest")
    return data


def crypt_mode(key: Key | None) -> str:
    """Returns the ``crypt_mode`` of the files that are written with a key, or without one."""
    return "none" if key is None else "encrypt"


def blob_file(name: str, blob: bytes, mode: str = "none") -> File:
    """Returns the manifest's entry for a blob."""
    return File(filename=name, size=len(blob), csum=hashlib.sha256(blob).hexdigest(), crypt_mode=mode)


def encode_manifest(manifest: Manifest, key: Key | None) -> bytes:
    """Returns index.json.blob. A key only signs it, because the server must read it."""
    if key is not None:
        signature = key.sign(_signed_part(msgspec.to_builtins(manifest)))
        unprotected = {"key-fingerprint": key.fingerprint}
        manifest = msgspec.structs.replace(manifest, signature=signature, unprotected=unprotected)
    return encode_blob(msgspec.json.encode(manifest))


def decode_manifest(blob: bytes) -> Received:
    """Parses index.json.blob. Raises ``Invalid``."""
    try:
        # The signature also covers the members that ``Manifest`` lacks. Both come from one parse, so that a
        # repeated member can't have one value for the signature and another for the restore.
        members = msgspec.json.decode(decode_blob(blob, MAX_MANIFEST_BYTES), type=dict[str, Any])
        received = Received(msgspec.convert(members, Manifest), _signed_part(members))
    except (msgspec.MsgspecError, ValueError, RecursionError):
        raise Invalid("it is not a manifest") from None
    if sum(file.size for file in received.manifest.files) > MAX_BACKUP_BYTES:
        raise Invalid(f"its disks have more than {MAX_BACKUP_BYTES >> 40} TiB")
    return received


def _signed_part(members: dict[str, Any]) -> bytes:
    signed = {name: value for name, value in members.items() if name not in ("signature", "unprotected")}
    return msgspec.json.encode(signed, order="sorted")


class Index:
    """The digests of a disk's chunks, in a file with the layout of a fixed index. Raises ``OSError``."""

    def __init__(self, file: IO[bytes], size: int, key: Key | None) -> None:
        self._file = file
        self.key = key
        """The key of the chunks."""
        self.size = size
        self.count = piece_count(size)

    @classmethod
    def checked(cls, file: IO[bytes], entry: File, key: Key | None = None) -> Index:
        """Returns a downloaded index, which must be the one that ``entry`` describes. Raises ``Invalid``."""
        file.flush()
        head = os.pread(file.fileno(), _INDEX_HEAD.size, 0)
        if len(head) < _INDEX_HEAD.size or not head.startswith(_INDEX_MAGIC):
            raise Invalid("it is not a fixed index")
        _, csum, size, chunk_bytes = _INDEX_HEAD.unpack(head)
        if chunk_bytes != PIECE_BYTES:
            raise Invalid(f"its chunks have {chunk_bytes} bytes instead of 4 MiB")
        index = cls(file, size, key)
        if size != entry.size or os.fstat(file.fileno()).st_size != _position(index.count):
            raise Invalid("its size is wrong")
        if not csum.hex() == entry.csum == index.checksum():
            raise Invalid("its checksum is wrong")
        return index

    def digest(self, number: int) -> bytes:
        """Returns the digest of a chunk."""
        return os.pread(self._file.fileno(), DIGEST_BYTES, _position(number))

    def has_data(self, number: int) -> bool:
        """Returns whether a chunk contains anything but zeros."""
        return self.digest(number) != zero_digest(piece_size(self.size, number), self.key)

    def put(self, entries: Iterable[tuple[int, bytes]]) -> None:
        """Set the digests of some chunks, each given with its number."""
        expected = -1
        for number, digest in entries:
            if number != expected:
                self._file.seek(_position(number))
            self._file.write(digest)
            expected = number + 1
        self._file.flush()

    def digests(self) -> Iterator[bytes]:
        """Yields all digests in order."""
        for batch in self._batches():
            yield from (batch[at : at + DIGEST_BYTES] for at in range(0, len(batch), DIGEST_BYTES))

    def checksum(self) -> str:
        """Returns the SHA-256 of all digests."""
        checksum = hashlib.sha256()
        for batch in self._batches():
            checksum.update(batch)
        return checksum.hexdigest()

    def _batches(self) -> Iterator[bytes]:
        for first in range(0, self.count, _BATCH):
            yield os.pread(
                self._file.fileno(), min(_BATCH, self.count - first) * DIGEST_BYTES, _position(first)
            )


def _position(number: int) -> int:
    return INDEX_HEAD_BYTES + number * DIGEST_BYTES
