"""Tests the ages that need no wall clock."""

from types import SimpleNamespace

from kvorum.core import stopwatches
from kvorum.core.stopwatches import SAVE_S, Stopwatches


async def test_an_age_outlasts_a_restart_and_is_never_too_high(tmp_path, monkeypatch):
    now, path = 0.0, tmp_path / "ages.json"
    monkeypatch.setattr(stopwatches, "clock", SimpleNamespace(now=lambda: now))
    ages = Stopwatches(path)
    assert await ages.read("group", ["a"]) == {"a": 0}
    now = SAVE_S
    assert await ages.read("group", ["a", "b"]) == {"a": SAVE_S, "b": 0}
    now = 1e9
    ages = Stopwatches(path)
    assert await ages.read("group", ["a"]) == {"a": SAVE_S}
    await ages.read("group", [])
    assert await Stopwatches(path).read("group", ["a"]) == {"a": 0}


async def test_a_started_name_outlasts_a_crash_and_replaces_the_others(tmp_path, monkeypatch):
    now, path = 0.0, tmp_path / "ages.json"
    monkeypatch.setattr(stopwatches, "clock", SimpleNamespace(now=lambda: now))
    await Stopwatches(path).start("group", "a")
    ages = Stopwatches(path)
    assert await ages.read("group") == {"a": 0}
    now = 5.0
    assert await ages.read("group") == {"a": 5}
    await ages.start("group", "b")
    assert await Stopwatches(path).read("group") == {"b": 0}


async def test_a_damaged_file_or_a_broken_disk_only_resets_the_ages(tmp_path):
    (path := tmp_path / "ages.json").write_text("[")
    assert await Stopwatches(path).read("group", ["a"]) == {"a": 0}
    ages = Stopwatches(path / "below a file")
    await ages.read("group", ["a"])
    assert await ages.read("group", ["b"]) == {"b": 0}
