"""Tests the calls to systemd, with a stand-in for D-Bus."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from kvorum.systemd import Systemd, SystemdError


async def test_a_call_that_systemd_does_not_answer_is_a_systemd_error() -> None:
    systemd = Systemd()
    systemd._bus = AsyncMock(call=AsyncMock(side_effect=TimeoutError))
    with pytest.raises(SystemdError, match="systemd did not answer StartUnit within 30 s"):
        await systemd.start("a.service")
