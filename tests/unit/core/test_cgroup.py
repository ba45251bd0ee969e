"""Tests the wait for a control group whose last event never comes. A plain file has no events either."""

from __future__ import annotations

import errno
import threading
from pathlib import Path
from unittest.mock import Mock

import pytest

from kvorum.core.cgroup import Cgroup


def test_a_group_is_seen_empty_without_an_event(tmp_path: Path) -> None:
    with (tmp_path / "cgroup.events").open("wb", buffering=0) as events:
        events.write(b"populated 1\n")
        assert not Cgroup(tmp_path).wait_empty(0)
        events.seek(0)
        (emptying := threading.Timer(0.1, events.write, [b"populated 0\n"])).start()
        assert Cgroup(tmp_path).wait_empty(10)
        emptying.join()


@pytest.mark.parametrize("code", [errno.ENOENT, errno.ENODEV])
def test_a_group_that_is_removed_meanwhile_is_empty(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    monkeypatch.setattr(Cgroup, "_wait", Mock(side_effect=OSError(code, "removed")))
    assert Cgroup(tmp_path).wait_empty(10)
