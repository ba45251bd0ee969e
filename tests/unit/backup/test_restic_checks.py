"""Tests which pieces a backup reads back, and which ones a copy reads from its original."""

from __future__ import annotations

import math
from collections import Counter

import pytest

from kvorum.backup.pieces import PIECE_BYTES
from kvorum.backup.restic import checks
from kvorum.backup.restic.manifest import Disk, Manifest, next_part
from kvorum.backup.restic.sums import Sums, sum_of

START, DAY = 1_800_000_000, 86400


def manifest(generations: list[int], created: int = START) -> Manifest:
    disk = Disk(size=len(generations) * PIECE_BYTES, generations=generations)
    return Manifest(generation=max(generations), created=created, configs={}, disks={"d": disk})


def sums(contents: str) -> Sums:
    """Each letter is the content of one piece. That of ``?`` is unknown."""
    found = Sums({"d": len(contents) * PIECE_BYTES})
    for number, letter in enumerate(contents):
        found.put("d", number, None if letter == "?" else sum_of(letter.encode()))
    return found


@pytest.mark.parametrize("every_s", [3600, DAY, 5 * DAY, 30 * DAY])
def test_each_piece_is_read_back_once_a_month_however_often_the_job_runs(every_s: int) -> None:
    read, count = Counter[int](), 300
    for since in range(START, START + checks.CYCLE_S, every_s):
        due = checks.due_pieces(manifest([1] * count, since + every_s), since)
        assert len(due) <= count * every_s / checks.CYCLE_S + 3
        read.update(piece.number for piece in due)
    assert read == dict.fromkeys(range(count), 1)


def test_a_long_pause_reads_all_back_and_a_clock_that_went_back_reads_nothing() -> None:
    assert len(checks.due_pieces(manifest([1] * 50), START - 90 * DAY)) == 50
    assert checks.due_pieces(manifest([1] * 50), START + DAY) == []


def test_only_pieces_with_new_content_are_read_back_although_all_were_read_from_the_disk() -> None:
    new = checks.new_pieces(manifest([2, 2, 2, 2]), sums("aXcd"), sums("ab?"))
    assert [piece.number for piece in new] == [1, 2, 3]


def test_a_copy_takes_over_what_its_base_has_and_reads_the_rest_in_parts() -> None:
    base, whole, old, new = manifest([3, 3, 1, 0]), manifest([1, 1, 0, 1, 1]), sums("abc?"), sums("aX?de")

    def part(limit: float) -> list[int]:
        following = next_part(base, whole, lambda piece: new.agree(old, "d", piece.number), limit)
        return following.disks["d"].generations

    assert part(math.inf) == [3, 4, 0, 4, 4]
    assert part(2 * PIECE_BYTES) == [3, 4, 0, 4, 0]


def test_the_file_of_checksums_has_a_line_for_each_piece_and_a_bad_file_only_loses_them() -> None:
    sizes, text = {"d": 2 * PIECE_BYTES}, sums("a?").render()
    assert text == b"ca978112ca1bbdcafac231b39a23dc4d\n" + b"0" * 32 + b"\n"
    assert len(text) == Sums(sizes).file_bytes and Sums.parse(sizes, text).agree(sums("a"), "d", 0)
    assert all(Sums.parse(sizes, bad).are_unknown for bad in (b"", text[:40], b"\xff" * 66))
