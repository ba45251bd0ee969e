"""Tests that the intent log keeps an operation's record across restarts, until the operation is finished."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

import msgspec
import pytest

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.intents import Intent, IntentLog


class Copy(msgspec.Struct, frozen=True):
    """A record as a replication job might write it."""

    volume: str
    parts: dict[int, str] = {}


def log_in(tmp_path: Path) -> IntentLog[Copy]:
    """Returns the intent log as a newly started daemon sees it."""
    return IntentLog(tmp_path / "copies", Copy)


@pytest.mark.parametrize("text", ["plain", "ä", "no UTF-8: \udcff"])
def test_a_record_is_read_as_it_was_written(tmp_path: Path, text: str) -> None:
    intent = Intent(tmp_path / "state" / "copy.json", Copy)
    assert intent.read() is None
    intent.write(Copy(text, {1: text}))
    assert Intent(intent.path, Copy).read() == Copy(text, {1: text})
    assert intent.path.stat().st_mode & 0o777 == 0o600, "the record may contain a secret"
    intent.remove()
    assert intent.read() is None


def test_only_an_interrupted_operation_counts_as_unfinished(tmp_path: Path) -> None:
    copies = log_in(tmp_path)
    with copies.operation("a") as completed, copies.operation("b") as broken:
        completed.write(Copy("a"))
        broken.write(Copy("b"))
        assert copies.unfinished() == [] and copies.in_progress == [Copy("a"), Copy("b")]
        assert [record for _, record in log_in(tmp_path).unfinished()] == [Copy("a"), Copy("b")]
        completed.remove()
        assert not copies.needs_recovery.is_set()
    assert copies.needs_recovery.is_set()
    ((intent, record),) = copies.unfinished()
    assert (intent.path.name, record) == ("b.json", Copy("b"))


def test_an_operation_that_ends_without_a_record_leaves_nothing(tmp_path: Path) -> None:
    copies = log_in(tmp_path)
    with copies.operation():
        pass
    assert not copies.needs_recovery.is_set() and copies.unfinished() == []


def test_a_failed_write_keeps_the_previous_record(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(path: Path, data: bytes) -> None:
        raise OSError(28, "No space left on device")

    copies = log_in(tmp_path)
    with copies.operation("a") as old, copies.operation("b") as new:
        old.write(Copy("a"))
        monkeypatch.setattr(durable, "write", full)
        for intent in (old, new):
            with pytest.raises(OSError, match="No space"):
                intent.write(Copy("c"))
        assert copies.in_progress == [Copy("a")]
        copies.end(new)
        assert not copies.needs_recovery.is_set(), "nothing was recorded, so nothing is unfinished"
    assert [record for _, record in copies.unfinished()] == [Copy("a")]


def test_drafts_are_removed_and_unreadable_records_are_reported_and_kept(tmp_path: Path) -> None:
    folder = tmp_path / "copies"
    folder.mkdir()
    bad = {"array.json": "[]", "cut.json": '{"volume"', "empty.json": "", "bytes.json": "\udcff"}
    for name, text in {**bad, "good.json": '{"volume": "a"}', "draft.json.new": "{"}.items():
        (folder / name).write_bytes(text.encode("utf-8", "surrogateescape"))
    (folder / "folder.json").mkdir()
    records = {intent.path.name: record for intent, record in log_in(tmp_path).unfinished()}
    assert records.pop("good.json") == Copy("a")
    for name, content in records.items():
        assert isinstance(content, str) and content.startswith(f"can't read '{folder}/{name}': ")
        assert content.endswith("; check the file, then remove it")
    assert records.keys() == {*bad, "folder.json"}
    assert not (folder / "draft.json.new").exists()


async def test_each_operation_is_finished_and_a_failure_is_reported_once(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    copies, stuck, finished = log_in(tmp_path), {"a", "b"}, list[str]()
    for name in ("a", "b", "c"):
        with copies.operation(name) as intent:
            intent.write(Copy(name))
    (copies.directory / "d.json").write_text("{")

    async def finish(record: Copy) -> None:
        if record.volume in stuck:
            raise KvorumError("no answer") if record.volume == "a" else TimeoutError
        finished.append(record.volume)

    with caplog.at_level(logging.ERROR):
        for _ in range(3):
            copies.needs_recovery.clear()
            await copies.finish(finish)
            assert copies.needs_recovery.is_set() and finished == ["c"]
    messages = [record.getMessage() for record in caplog.records]
    assert len(messages) == 3 and messages[0].startswith("no answer; the node tries again")
    lines = list[str]()
    await copies.finish(finish, lines.append)
    assert len(lines) == 3, "each call reports the problem"
    stuck.clear()
    copies.needs_recovery.clear()
    await copies.finish(finish)
    assert finished == ["c", "a", "b"] and not copies.needs_recovery.is_set()
    assert [path.name for path in copies.directory.iterdir()] == ["d.json"]


async def test_a_record_stays_if_its_recovery_is_cancelled(tmp_path: Path) -> None:
    copies, started = log_in(tmp_path), asyncio.Event()
    with copies.operation() as intent:
        intent.write(Copy("a"))

    async def finish(record: Copy) -> None:
        started.set()
        await asyncio.Event().wait()

    task = asyncio.create_task(copies.finish(finish))
    await asyncio.wait_for(started.wait(), 5)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert len(copies.unfinished()) == 1
