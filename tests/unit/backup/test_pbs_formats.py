"""Tests the blobs and indexes of a Proxmox Backup Server against those of the strict test server."""

import hashlib
import json
import random
import struct
import tempfile
import zlib

import pytest
from backup_server import (
    CHUNK,
    ENCRYPTED,
    ENCRYPTED_ZSTD,
    PLAIN,
    ZSTD,
    blob_of,
    data_of,
    digest_of,
    entry_of,
    index_of,
    signed,
)

from kvorum.backup.errors import BackupError
from kvorum.backup.pbs import formats
from kvorum.backup.pbs.formats import File, Index, Invalid, Manifest
from kvorum.backup.pbs.reading import signing_key
from kvorum.storage.kinds.pbs.catalog import Name, Snapshot
from kvorum.storage.kinds.pbs.keys import Key, Trust
from kvorum.storage.kinds.pbs.server import Server

KEY, OTHER = Key(bytes(range(32))), Key(bytes(32))


@pytest.mark.parametrize("data", [b"", b"a" * 5000, random.Random(1).randbytes(300_000)], ids=len)
def test_blobs_go_both_ways(data):
    assert data_of(formats.encode_blob(data)) == data
    assert len(formats.encode_blob(data)) <= len(data) + 12
    for magic in (PLAIN, ZSTD):
        assert formats.decode_chunk(blob_of(data, magic), hashlib.sha256(data).digest(), len(data)) == data


@pytest.mark.parametrize("magic", [PLAIN, ZSTD])
def test_every_changed_or_shortened_chunk_is_noticed(magic):
    data = b"some text " * 10
    blob, digest = blob_of(data, magic), hashlib.sha256(data).digest()
    for at in range(len(blob)):
        for broken in (blob[:at], blob[:at] + bytes([blob[at] ^ 1]) + blob[at + 1 :]):
            with pytest.raises(Invalid):
                formats.decode_chunk(broken, digest, len(data))


@pytest.mark.parametrize("data", [b"", b"a" * 5000, random.Random(1).randbytes(300_000)], ids=len)
def test_encrypted_blobs_go_both_ways(data):
    assert data_of(formats.encode_blob(data, KEY), KEY.secret) == data
    assert formats.encode_blob(data, KEY)[12:28] != formats.encode_blob(data, KEY)[12:28], "a new IV"
    for magic in (ENCRYPTED, ENCRYPTED_ZSTD):
        blob = blob_of(data, magic, KEY.secret)
        assert formats.decode_chunk(blob, digest_of(data, KEY.secret), len(data), KEY) == data


def test_no_other_data_passes_for_an_encrypted_chunk():
    data = b"some text"
    blob = blob_of(data, ENCRYPTED, KEY.secret)
    flipped = [blob[:at] + bytes([blob[at] ^ 1]) + blob[at + 1 :] for at in range(12, len(blob))]
    for forged in (
        *(each[:8] + struct.pack("<I", zlib.crc32(each[44:])) + each[12:] for each in flipped),
        *(blob[:at] for at in range(len(blob))),
        ENCRYPTED_ZSTD + blob[8:],
        blob_of(data),
        blob_of(data, ENCRYPTED, OTHER.secret),
        blob_of(b"more text", ENCRYPTED, KEY.secret),
    ):
        with pytest.raises(Invalid):
            formats.decode_chunk(forged, digest_of(data, KEY.secret), len(data), KEY)
    with pytest.raises(Invalid, match="it is encrypted"):
        formats.decode_blob(blob)


def test_a_signature_equals_the_published_test_vector():
    """The values are from the tests of gopbs, an independent client that works with real servers."""
    key = Key(hashlib.scrypt(b"test", salt=b"", n=65536, r=8, p=1, dklen=32, maxmem=1 << 27))
    files = [
        File(filename="test1.img.fidx", size=200, csum="01" * 32, crypt_mode="encrypt"),
        File(filename="abc.blob", size=200, csum="02" * 32),
    ]
    manifest = Manifest(backup_type="host", backup_id="elsa", backup_time=1593179765, files=files)
    written = json.loads(data_of(formats.encode_manifest(manifest, key)))
    assert written["signature"] == "d7b446fb7db081662081d4b40fedd858a1d6307a5aff4ecff7d5bf4fd35679e9"
    assert written == signed(written, key.secret)


def manifest_of(mode, key=None, **changes):
    members = {"backup-type": "vm", "backup-id": "7", "backup-time": 9, "new": {"b": 1, "a": "ü"}}
    return signed(members | {"files": [entry_of("a.blob", b"", mode)]} | changes, key.secret if key else b"")


def key_for(manifest, *keys, retired=(), must_be_signed=False):
    server = Server(storage="pbs", host="a", username="a", password="a")
    snapshot = Snapshot(server=server, name=Name("vm", 7, 9), trust=Trust(keys, retired, must_be_signed))
    return signing_key(snapshot, formats.decode_manifest(blob_of(json.dumps(manifest).encode())))


def test_a_manifest_finds_its_key_also_without_a_fingerprint():
    assert key_for(manifest_of("encrypt", KEY), OTHER, KEY) == KEY
    assert key_for(manifest_of("encrypt", KEY) | {"unprotected": {"notes": "a"}}, OTHER, KEY) == KEY
    assert key_for(manifest_of("none"), KEY) is key_for(manifest_of("sign-only", OTHER), KEY) is None


@pytest.mark.parametrize(
    ("manifest", "sentence"),
    [
        (manifest_of("encrypt", KEY) | {"files": []}, "its signature is wrong"),
        (manifest_of("encrypt", KEY) | {"new": 1}, "its signature is wrong"),
        (manifest_of("encrypt", KEY) | {"signature": "ü"}, "its signature is wrong"),
        (manifest_of("encrypt", KEY) | {"signature": None}, "its signature is wrong"),
        (manifest_of("encrypt", KEY, **{"backup-id": "8"}), "signed for another backup"),
        (manifest_of("encrypt", KEY, **{"backup-time": 8}), "signed for another backup"),
        (manifest_of("encrypt"), "has no signature"),
        (manifest_of("encrypt", OTHER), f"encrypted with the key {OTHER.fingerprint[:23]}, which"),
        (manifest_of("none"), "is not signed, although"),
        (manifest_of("sign-only", OTHER), "is not signed, although"),
        (
            manifest_of("none", KEY, files=[{"filename": "a", "csum": "", "size": 1 << 62}]),
            "more than 512 TiB",
        ),
    ],
    ids=range(11),
)
def test_no_other_manifest_passes_for_a_signed_one(manifest, sentence):
    with pytest.raises((Invalid, BackupError), match=sentence):
        key_for(manifest, KEY, must_be_signed=True)


def test_the_signature_of_a_retired_key_is_refused():
    with pytest.raises(BackupError, match="already out of use at that time"):
        key_for(manifest_of("encrypt", OTHER), KEY, retired=(OTHER,), must_be_signed=True)


def test_a_blob_that_unpacks_to_too_much_is_refused():
    with pytest.raises(Invalid, match="too large"):
        formats.decode_blob(blob_of(bytes(17 << 20), ZSTD))


@pytest.mark.parametrize(
    "text",
    [
        b"",
        b"[]",
        b"\xff",
        b"[" * 100_000,
        b'{"backup-type":"vm","backup-id":"1","backup-time":1,"files":[{}]}',
    ],
    ids=len,
)
def test_an_invalid_manifest_is_refused(text):
    with pytest.raises(Invalid, match="not a manifest"):
        formats.decode_manifest(blob_of(text))


def test_an_index_must_be_the_one_in_the_manifest():
    digests = [hashlib.sha256(data).digest() for data in (b"x", bytes(CHUNK), bytes(512))]
    good = index_of(2 * CHUNK + 512, b"".join(digests))
    entry = File(filename="a.fidx", size=2 * CHUNK + 512, csum=entry_of("a.fidx", good)["csum"])

    def read(content):
        with tempfile.TemporaryFile() as file:
            file.write(content)
            index = Index.checked(file, entry)
            return [index.has_data(number) for number in range(index.count)]

    assert read(good) == [True, False, False]
    flipped = [good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :] for at in (0, 32, 64, 72, 4096)]
    other = index_of(entry.size, b"".join(reversed(digests)))
    for broken in (b"", good[:50], good[:-1], good + bytes(32), other, *flipped):
        with pytest.raises(Invalid):
            read(broken)
