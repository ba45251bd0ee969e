"""Tests that a disk's mirror job ends although the guest writes as fast as the job copies."""

import asyncio
import contextlib
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from patient_loop import fast_forward

from kvorum.guests.operations.disk_move import mirror


class OutrunMonitor:
    """Its job stays 10 MiB behind the guest, until the guest's writes have to wait for the copy."""

    def __init__(self):
        self.mode, self.copied = "", 0

    async def execute(self, command, arguments=None):
        self.mode = (arguments or {}).get("copy-mode", self.mode)
        if command == "query-commands":
            return [{"name": "block-job-change"}]
        self.copied += 300 << 20
        return [{"device": mirror.job_of("scsi0"), "offset": self.copied, "len": self.copied + (10 << 20)}]

    def listen(self, *names):
        return contextlib.nullcontext(self)

    async def next(self, timeout_s):
        if self.mode == "write-blocking":
            return SimpleNamespace(name="BLOCK_JOB_READY", data={"device": mirror.job_of("scsi0")})
        await asyncio.sleep(timeout_s)
        raise TimeoutError


@pytest.mark.xfail(strict=True, raises=TimeoutError, reason="a job slows the guest only once it is ready")
async def test_a_mirror_that_the_guest_outruns_gets_in_sync(monkeypatch):
    fast_forward()
    monkeypatch.setattr(mirror.block_nodes, "uncovered", AsyncMock(return_value="drive-scsi0"))
    monkeypatch.setattr(mirror, "_is_synced", AsyncMock(return_value=True))
    async with asyncio.timeout(60):
        await mirror.mirror_until_synced(OutrunMonitor(), "scsi0", {}, Mock(), 0)
