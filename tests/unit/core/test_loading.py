import asyncio
import sys
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from kvorum.core.loading import load


async def test_the_loop_runs_during_an_import_and_all_callers_wait_for_its_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    steps = SimpleNamespace(begun=threading.Event(), may_end=threading.Event())
    monkeypatch.setitem(sys.modules, "its_steps", steps)
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "slow_module.py").write_text(
        "import its_steps as s\ns.begun.set()\nassert s.may_end.wait(60)"
    )
    first = asyncio.create_task(load("slow_module"))
    await asyncio.to_thread(steps.begun.wait)
    second = asyncio.create_task(load("slow_module"))
    await asyncio.sleep(0)
    assert not first.done() and not second.done()
    steps.may_end.set()
    await asyncio.gather(first, second)
    del sys.modules["slow_module"]
