"""Tests what the list of problems offers for a failed disk."""

from __future__ import annotations

from unittest.mock import AsyncMock, Mock

import pytest
from memory_store import MemoryStore

from kvorum.replication.copies.failed_primary import FailedPrimaries
from kvorum.replication.records.freshness import Freshness
from kvorum.replication.records.freshness_reader import FreshnessReader


async def test_a_recovery_names_the_disks_that_stay_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    replica = Freshness("100-0", 100, "n2", session="a", excluded=("scsi1", "scsi2"))
    monkeypatch.setattr(FreshnessReader, "of", lambda *_: [replica])
    failures = Mock(all=lambda: {100: Mock(paused_at=1.0)}, lost_writes=AsyncMock(return_value=[]))
    primaries = FailedPrimaries(Mock(store=MemoryStore()), failures, Mock(), Mock(), AsyncMock())
    [problem] = await primaries.problems()
    assert "scsi1, scsi2" in problem.remedy and problem.remedy.endswith("pvesr recover 100 100-0")
    assert problem.values["excluded"] == "scsi1, scsi2"
