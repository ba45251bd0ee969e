"""Tests the rule for a storage's reserve."""

from __future__ import annotations

import pytest

from kvorum.storage.model import StorageStatus
from kvorum.storage.space import shortage

GIB = 1 << 30


@pytest.mark.parametrize(("total", "avail", "most"), [(20, 10, 9), (4000, 100, 96)])
def test_a_twentieth_of_a_storage_stays_free_but_at_most_4_gib(total: int, avail: int, most: int) -> None:
    status = StorageStatus(total=total * GIB, used=(total - avail) * GIB, avail=avail * GIB)
    assert not shortage(status, most * GIB, storage="tank", node="n2")
    assert shortage(status, most * GIB + 1, storage="tank", node="n2") == (
        f"storage 'tank' on node 'n2' has {avail}.0 GiB free, but {most}.0 GiB are needed, and "
        f"{avail - most}.0 GiB must stay free"
    )


def test_a_storage_of_unknown_size_takes_anything() -> None:
    assert not shortage(StorageStatus(total=0, used=0, avail=0), GIB, storage="tank", node="n2")
