"""Tests how an administrator's script is run."""

import asyncio
import os
from pathlib import Path

import pytest
from patient_loop import fast_forward

from kvorum.core import scripts


def open_files() -> int:
    return len(list(Path("/proc/self/fd").iterdir()))


async def test_a_script_ends_although_its_background_child_keeps_the_output_open(tmp_path: Path) -> None:
    fast_forward(10)
    gate, mark = tmp_path / "gate", tmp_path / "mark"
    os.mkfifo(gate)
    descriptors = open_files()
    lines: list[str] = []
    script = f"(read word < {gate}; echo late; touch {mark}) & echo one; printf two"
    try:
        await scripts.run("/bin/sh", "-c", script, on_output=lines.append, deadline_s=5)
    finally:
        fast_forward(1)
        await asyncio.to_thread(gate.write_text, "go\n")
    async with asyncio.timeout(5):  # the child may still print, and the pipe is closed after its end
        while not mark.exists() or open_files() > descriptors:
            await asyncio.sleep(0.01)
    assert lines == ["one", "two"]


@pytest.mark.parametrize(
    ("script", "deadline_s", "reason"),
    [
        ("exit 3", 5, "exit code 3"),
        ("sleep 60", 0.01, "was killed"),
    ],
)
async def test_a_failure_has_its_reason(script: str, deadline_s: float, reason: str) -> None:
    with pytest.raises(scripts.ScriptFailed, match=reason):
        await scripts.run("/bin/sh", "-c", script, on_output=print, deadline_s=deadline_s)


async def test_a_progress_bar_or_an_endless_line_neither_kills_the_script_nor_fills_the_log() -> None:
    script = r"seq 30000 | tr '\n' '\r'; printf '\ndos\r\n\n'; head -c 300000 /dev/zero; printf '\nend'"
    lines: list[str] = []
    await scripts.run("/bin/sh", "-c", script, on_output=lines.append, deadline_s=None)
    assert lines == ["30000", "dos", "", "\0" * scripts.MAX_LINE_BYTES, "end"]


async def test_a_cancellation_spares_the_children_of_a_script_that_has_ended(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scripts, "OUTPUT_GRACE_S", 60)
    gate, descriptors = tmp_path / "gate", open_files()
    wait = "do sleep 0.01; done"
    script = f"(while [ -d /proc/$$ ]; {wait}; echo alone; until [ -e {gate} ]; {wait}; rm {gate}) &"
    run = scripts.run("/bin/sh", "-c", script, on_output=lambda _: task.cancel(), deadline_s=None)
    await asyncio.wait([task := asyncio.create_task(run)])
    gate.touch()
    async with asyncio.timeout(30):
        while open_files() > descriptors:
            await asyncio.sleep(0.01)
    assert not gate.exists()
