"""Tests a worker's time slice, which needs a recent kernel."""

from __future__ import annotations

import platform
import re

import pytest
from unit.backup.test_priority import worker_priority

from kvorum.backup.worker import priority

LINUX = tuple(int(part) for part in re.findall(r"\d+", platform.release())[:2])


@pytest.mark.skipif(LINUX < (6, 12), reason="this kernel does not let processes choose their time slice")
def test_a_guest_that_wakes_up_need_not_wait_for_a_backup() -> None:
    assert re.search(rf"se\.slice\s*:\s*{priority.SLICE_NS}\n", worker_priority(7))
