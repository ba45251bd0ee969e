"""Tests stopping a guest while its shutdown hangs."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from guests_daemons import ROOT, USER, Daemons, two_daemons
from skips import needs_qemu

from kvorum.api.declaration import Identity
from kvorum.guests.model.gate import gate as gate_module

pytestmark = needs_qemu
VM = "/nodes/n2/qemu/101/status"


@pytest.fixture
async def daemons(tmp_path: Path) -> AsyncIterator[Daemons]:
    async with two_daemons(tmp_path) as pair:
        yield pair


async def start_hanging_shutdown(daemons: Daemons, action: str, identity: Identity) -> str:
    """Start both guests, then shut VM 101 down or reboot it. Its BIOS ignores the power button."""
    await daemons.bulk("start", {"vms": "100,101"})
    upid = await daemons.post("n2", f"{VM}/{action}", {"timeout": "600"}, identity)
    async with asyncio.timeout(10):
        while not daemons.world.nodes["n2"].manager.gate.busy(101):
            await asyncio.sleep(0.01)
    return upid


@pytest.mark.parametrize(
    ("action", "first", "second"),
    [("shutdown", USER, USER), ("shutdown", USER, ROOT), ("reboot", ROOT, ROOT)],
)
async def test_a_stop_ends_a_hanging_shutdown(
    daemons: Daemons, action: str, first: Identity, second: Identity
) -> None:
    waiting = await start_hanging_shutdown(daemons, action, first)
    stop = await daemons.post("n2", f"{VM}/stop", {"overrule-shutdown": "1"}, second)
    assert (await daemons.runners["n2"].wait(stop, 30)).status == "OK"
    assert daemons.runners["n2"].find(waiting).status == f"interrupted: stopped by {second.name}"
    assert daemons.states() == {100: "running", 101: "stopped", 102: "stopped"}


@pytest.mark.parametrize(("params", "identity"), [({}, ROOT), ({"overrule-shutdown": "1"}, USER)])
async def test_a_shutdown_goes_on_without_the_option_or_without_the_right_to_stop_its_task(
    daemons: Daemons, monkeypatch: pytest.MonkeyPatch, params: dict[str, str], identity: Identity
) -> None:
    waiting = await start_hanging_shutdown(daemons, "shutdown", ROOT)
    monkeypatch.setattr(gate_module, "BUSY_WAIT_S", 0.05)
    stop = await daemons.post("n2", f"{VM}/stop", params, identity)
    assert "is busy (shutdown)" in (await daemons.runners["n2"].wait(stop, 30)).status
    assert daemons.runners["n2"].find(waiting).endtime is None
    await daemons.runners["n2"].stop(waiting, ROOT.name)
