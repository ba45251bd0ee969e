"""Gives each parser of a backup server's formats its largest inputs, under a cap on time and memory."""

import json
import struct
import tempfile

import pytest
import zstandard
from backup_server import CHUNK, ENCRYPTED_ZSTD, PLAIN, ZSTD, blob_of, entry_of, framed, index_of, key_file
from bounded import MIB, check, filled, run, stretched

from kvorum.backup.pbs import formats
from kvorum.backup.pbs.formats import File, Index, Invalid
from kvorum.storage import StorageError
from kvorum.storage.kinds.pbs import keys
from kvorum.storage.kinds.pbs.catalog import Row
from kvorum.storage.kinds.pbs.server import MAX_ANSWER_BYTES, MAX_ANSWER_VALUES, Action, Server

SECRET = bytes(range(32))
SERVER = Server(host="127.0.0.1", username="a@pbs", password="a b")
FILES = [{"filename": "index.json.blob", "size": 1, "csum": "ab", "crypt-mode": "encrypt"}]
MANIFEST = {"backup-type": "vm", "backup-id": "1", "backup-time": 1, "files": FILES}
ROW = MANIFEST | {
    "size": 1, "comment": "[test ok 2026-03-13T21:00:04Z] a",
    "verification": {"state": "failed", "upid": "UPID:a"},
}  # fmt: skip


def listing(body):
    for row in SERVER.decode(body, list[Row]):
        if row.name is not None:
            row.volume("pbs")
            row.found_damaged_since(1)


def manifest(text):
    received = formats.decode_manifest(blob_of(text))
    return received.fingerprint, received.is_signed_by(keys.Key(SECRET))


def index(content, size=CHUNK, csum=""):
    with tempfile.TemporaryFile() as file:
        file.write(content)
        Index.checked(file, File(filename="a.fidx", size=size, csum=csum))


@pytest.mark.parametrize("unit", [b"{},", b'"ab",', b'{"filename":"ab"},'])
@pytest.mark.parametrize("start", [b'{"data":[', b'{"data":[{"files":['], ids=["rows", "files"])
def test_a_list_of_many_short_values_takes_little_memory(start, unit):
    for size in (MAX_ANSWER_BYTES, MAX_ANSWER_VALUES * len(unit)):
        run(listing, filled(size, unit, start, b"]}]}"), refusals=(StorageError,), memory=160 * MIB)


def test_answers():
    sample, row = json.dumps({"data": [ROW]}).encode(), json.dumps(ROW).encode()
    rows = b'{"data":[' + b",".join([row] * (MAX_ANSWER_VALUES // (row.count(b",") + 1))) + b"]}"
    run(listing, rows, memory=256 * MIB)
    check(listing, stretched(sample, MAX_ANSWER_BYTES), refusals=(StorageError,), memory=256 * MIB)
    errors = stretched(b'{"message":"unable to acquire https://a@b lock"}', MAX_ANSWER_BYTES, places=1)
    check(lambda body: SERVER.refusal(Action("ask"), 400, body), errors, memory=64 * MIB)


def test_manifests():
    sample = json.dumps(MANIFEST | {"signature": "ab", "unprotected": {"key-fingerprint": "ab"}}).encode()
    inputs = [*stretched(sample, formats.MAX_MANIFEST_BYTES)]
    for unit in (b"{},", b"[[]],", b"1e9,"):
        inputs.append((repr(unit), filled(formats.MAX_MANIFEST_BYTES, unit, b'{"a":[', b"1]," + sample[1:])))
    check(manifest, inputs, refusals=(Invalid,), memory=128 * MIB)


@pytest.mark.parametrize("magic", [PLAIN, ZSTD, ENCRYPTED_ZSTD], ids=bytes.hex)
def test_blobs(magic):
    key, size = keys.Key(SECRET) if magic == ENCRYPTED_ZSTD else None, formats.MAX_BLOB_BYTES
    frames = {
        "a bomb": zstandard.compress(bytes(64 * MIB)),
        "empty frames": zstandard.compress(b""),
        "skipped frames": struct.pack("<II", 0x184D2A50, 0),
        "a window of 2 GiB": bytes.fromhex("28b52ffd 00 a8 010000"),
    }
    for inputs in (
        stretched(zstandard.compress(b"some text " * 100), size, places=1),
        ((label, filled(size, frame)) for label, frame in frames.items()),
    ):
        blobs = ((label, framed(data, magic, SECRET)) for label, data in inputs)
        check(lambda blob: formats.decode_blob(blob, key=key), blobs, refusals=(Invalid,), memory=128 * MIB)


def test_indexes():
    """An index is read from a file in batches, so one of 128 MiB stands for the largest."""
    check(index, stretched(index_of(CHUNK, bytes(32)), 16 * MIB, places=1), refusals=(Invalid,))
    large = index_of(size := 1 << 44, b"a" * (size // CHUNK * 32))
    run(lambda content: index(content, size, entry_of("a.fidx", large)["csum"]), large, memory=32 * MIB)


def test_key_files():
    for parse in (keys.KeyFile.parse, keys.parse_master_key):
        inputs = stretched(key_file(SECRET).encode(), keys.MAX_FILE_CHARS)
        check(lambda data, parse=parse: parse(data.decode("latin-1")), inputs, refusals=(ValueError,))
