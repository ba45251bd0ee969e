"""Tests the manifest of a restic backup, which stores each disk as many files (pieces).

restic skips a file whose modification time is unchanged. So a piece may keep its time only while its content
stays the same.
"""

import random

import msgspec
import pytest

from kvorum.backup.errors import DamagedArchive
from kvorum.backup.pieces import PIECE_BYTES, SCRUB_CYCLE
from kvorum.backup.restic.manifest import DiskState, next_manifest, parse
from kvorum.storage.blocks.nbd import Extent

BLOCK = PIECE_BYTES // 4
STORED = '{"version":1,"generation":2,"created":5,"configs":{},"disks":{"d":{"size":1,"generations":[1]}}}'


def extents(flags):
    return [Extent(at * BLOCK, BLOCK, bool(flag)) for at, flag in enumerate(flags)]


@pytest.mark.parametrize("seed", range(20))
def test_each_backup_of_a_random_history_equals_the_disk(seed):
    rng, disk, manifest, files = random.Random(seed), [0] * 13, None, {}
    for _ in range(50):
        disk += [0] * rng.choice([0] * 9 + [1, 6])
        written = rng.sample(range(len(disk)), rng.randrange(4))
        for at in written:
            disk[at] = rng.choice([0, rng.random()])
        changed = extents(at in written for at in range(len(disk))) if rng.random() < 0.9 else None
        manifest = next_manifest(manifest, {"d": DiskState(len(disk) * BLOCK, extents(disk), changed)}, {}, 0)
        files = {entry: files.get(entry) or disk[entry.number * 4 :][:4] for entry in manifest.pieces()}
        restored = [0] * len(disk)
        for piece, blocks in files.items():
            restored[piece.number * 4 : piece.number * 4 + piece.size // BLOCK] = blocks
        assert restored == disk


def test_one_cycle_of_backups_reads_each_unchanged_piece_back_once():
    disks, read = {"d": DiskState(400 * BLOCK, extents([1] * 400), [])}, []
    manifest = next_manifest(None, disks, {}, 0)
    assert len(list(manifest.pieces_to_verify())) == 100
    for _ in range(SCRUB_CYCLE):
        manifest = next_manifest(manifest, disks, {}, 0)
        read += [piece.number for piece in manifest.pieces_to_verify()]
    assert sorted(read) == list(range(100))


def test_one_cycle_of_backups_finds_untracked_writes_to_empty_and_to_used_pieces():
    manifest = next_manifest(None, {"d": DiskState(400 * BLOCK, extents([1] * 200), None)}, {}, 0)
    for _ in range(SCRUB_CYCLE):
        manifest = next_manifest(manifest, {"d": DiskState(400 * BLOCK, extents([1] * 400), [])}, {}, 0)
    assert min(manifest.disks["d"].generations) > 1


def test_the_stored_format_is_unchanged():
    assert msgspec.json.encode(parse(STORED, "b")).decode() == STORED


@pytest.mark.parametrize(
    ("old", "new", "cause"),
    [('"version":1', '"version":2', "newer"), ('"d"', '"../d"', "invalid"), ("[1]", "[]", "only a part")],
)
def test_a_wrong_manifest_is_refused(old, new, cause):
    with pytest.raises(DamagedArchive, match=cause):
        parse(STORED.replace(old, new), "b")
