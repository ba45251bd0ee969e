"""Tests that threads can read a claimant's records from the start."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from kvorum.storage.claims import Claim, RecordClaimant


def test_the_type_of_the_records_is_analysed_before_a_thread_reads_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Record(msgspec.Struct):
        volume: VolumeName  # noqa: F821  # it is defined only while the claimant is made

    class Claims(RecordClaimant[Record]):
        def claims_of(self, record: Record) -> list[Claim]:
            return []

    with monkeypatch.context() as patch:
        patch.setitem(globals(), "VolumeName", str)
        Claims(tmp_path, Record)
    assert msgspec.convert({"volume": "a"}, Record) == Record("a")
