"""Tests when the self-test's outage is refused, how it ends, and how it is judged."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from memory_store import MemoryStore

from kvorum.core import programs
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.reconciler import until
from kvorum.ha.daemons import late_resets
from kvorum.ha.model import Mode
from kvorum.ha.status.reports import LRM, LrmReport, PauseReport, encode
from kvorum.workflows.selftest import drill, failure, obstacles, outage
from kvorum.workflows.selftest.methods.running import PlanParameters, plan
from kvorum.workflows.selftest.report import Place
from kvorum.workflows.selftest.steps import Course, OutageNotes

PLACE = Place("pause", "n2", "local")
EVENTS = {
    "r": "populated 1\nfrozen 0\n",
    "f": "populated 1\nfrozen 1\n",
    "e": "populated 0\nfrozen 1\n",
    "-": "",
}


def notes(looks: str) -> OutageNotes:
    """A VM runs, is frozen, has ended or is gone at one look a second. The outage ends before the sixth."""
    course = Course()
    for second, look in enumerate(looks):
        course = outage.noted(course, EVENTS[look], 100.0 + second)
    return OutageNotes(100.0, 104.5, {1: course})


@pytest.mark.parametrize(
    ("looks", "counts_on", "code"),
    [("rrffffr", True, "went-on"), ("rrffffr", False, "not-resumed"), ("rrfffff", False, "not-resumed"),
     ("rrrrrrr", True, "not-paused"), ("rfrfffr", True, "not-paused"), ("rrrrrfr", True, "not-paused"),
     ("rrfffer", True, "restarted"), ("rr-rrrr", True, "restarted")],
)  # fmt: skip
def test_a_vm_passes_only_if_it_was_paused_to_the_end_and_goes_on(
    looks: str, counts_on: bool, code: str
) -> None:
    row = failure.pause(PLACE, notes(looks), 1, counts_on=counts_on, waited_s=9)
    assert row.code == code
    assert code != "went-on" or row.values == {"seconds": "2.0", "after": "1.5"}


@pytest.mark.parametrize(
    ("looks", "code"),
    [("rrfffe", "was-paused"), ("rrrrfe", "late-pause"), ("rrrrre", "late-pause"), ("rfrffe", "late-pause"),
     ("rrffff", "not-ended"), ("rrfffr", "not-ended")],
)  # fmt: skip
def test_a_vm_that_is_taken_over_must_be_paused_before_and_end_afterwards(looks: str, code: str) -> None:
    assert failure.takeover(PLACE, notes(looks), 1, 103.5, 9).code == code


@pytest.mark.parametrize(
    ("pause", "fence", "reason"),
    [(PauseReport(), "", ""), (PauseReport("A NAS."), "", "would reset it. A NAS."), (None, "", "version"),
     (PauseReport(), "device: bmc\n\tnode n2\n\tagent fence_ipmilan\n", "would switch n2 off")],
)  # fmt: skip
async def test_an_outage_is_refused_if_it_would_reset_the_node_or_switch_it_off(
    pause: PauseReport | None, fence: str, reason: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(obstacles, "in_cluster", AsyncMock(side_effect=lambda *_, **__: []))
    monkeypatch.setattr(drill, "ask", AsyncMock(return_value=[]))
    ctx = Mock(store=MemoryStore("n2"))
    await ctx.store.publish(LRM, encode(LrmReport("idle", Mode.ACTIVE, 0, pause=pause)), 60)
    await ctx.store.write("ha/fence.cfg", fence)
    planned = await plan(ctx, PlanParameters(outage="n2"))
    assert [reason in each for each in planned["obstacles"]] == [True] * bool(reason)
    assert "for 45 s" in planned["text"] and "its watchdog resets it" in planned["text"]
    assert await drill.find_obstacles(ctx, "drill", "n2") == []


async def test_two_failures_are_not_combined() -> None:
    with pytest.raises(ParameterError) as raised:
        await plan(Mock(), PlanParameters(drill="n2", outage="n3"))
    assert "outage" in raised.value.errors


async def test_the_outage_outlasts_a_slow_watchdog_but_has_a_limit() -> None:
    store = MemoryStore("n1")
    for reset_s, seconds in ((20, 65), (9000, outage.MAX_S)):
        await store.write(late_resets.path("n2"), f'{{"reset": {reset_s}}}')
        assert drill.outage_s(store, "n2") == seconds
    assert outage.rules(9000) == outage.rules(outage.MAX_S)


@pytest.fixture
def nft(monkeypatch: pytest.MonkeyPatch) -> AsyncMock:
    monkeypatch.setattr(programs, "run", run := AsyncMock(return_value=programs.Result()))
    monkeypatch.setattr(outage, "_events", lambda vmid: "")
    return run


async def test_the_daemons_next_run_removes_the_rules_and_claims_no_notes(
    nft: AsyncMock, tmp_path: Path
) -> None:
    first, second = outage.Outage(tmp_path / "sign"), outage.Outage(tmp_path / "sign")
    await first.end()
    assert not nft.called
    await first.begin(45, [1])
    await until(lambda: first.notes().courses, every_s=0.1)
    with pytest.raises(KvorumError, match="has restarted"):
        second.notes()
    await second.end()
    assert nft.call_args[0][2].endswith(b"delete table inet kvorum-selftest\n") and not [*tmp_path.iterdir()]


async def test_rules_that_nftables_refuses_are_an_error(nft: AsyncMock, tmp_path: Path) -> None:
    nft.return_value = programs.Result(1, stderr=bytearray(b"No such hook"))
    with pytest.raises(KvorumError, match="No such hook"):
        await outage.Outage(tmp_path / "sign").begin(45, [1])
