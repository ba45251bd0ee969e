"""Tests the calls to systemd, with a stand-in for D-Bus."""

from __future__ import annotations

from unittest.mock import AsyncMock

import pytest

from kvorum.core.systemd import Systemd, SystemdError


async def test_a_call_that_systemd_does_not_answer_is_a_systemd_error() -> None:
    systemd = Systemd()
    systemd._bus = AsyncMock(call=AsyncMock(side_effect=TimeoutError))
    with pytest.raises(SystemdError, match="systemd did not answer StartUnit within 30 s"):
        await systemd.start("a.service")


@pytest.mark.parametrize(
    "error", [EOFError(), ConnectionResetError(104, "Connection reset"), OSError(9, "Bad file descriptor")]
)
async def test_a_lost_connection_to_the_bus_is_a_systemd_error(error: Exception) -> None:
    systemd = Systemd()
    systemd._bus = AsyncMock(call=AsyncMock(side_effect=error))
    with pytest.raises(SystemdError, match="StartUnit: the connection to D-Bus is lost"):
        await systemd.start("a.service")
