"""Tests that a second copy counts as progress only while it moves, and that a hopeless one ends."""

import contextlib
from pathlib import Path
from unittest.mock import AsyncMock, MagicMock, Mock

import pytest

from kvorum.api.declaration import TaskLog
from kvorum.backup.place import Place
from kvorum.backup.places import debts
from kvorum.core.errors import KvorumError

VOLUME = "local:backup/vzdump-qemu-100-2026_01_01-00_00_00.vma"


async def test_a_copy_that_stands_still_is_a_problem(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clock, shown = Mock(), list[tuple[str, object]]()
    clock.now.return_value = 0.0
    monkeypatch.setattr(debts, "clock", clock)

    async def copy(original: object, options: object, place: Place, log: TaskLog) -> None:
        for fraction in (0.1, 0.1, 0.2):
            clock.now.return_value += 3600
            log.progress(fraction)
            shown.extend((each.code, each.values["awaits"]) for each in await twins.problems())
        raise KvorumError("enough")

    twins = debts.Twins(
        Mock(node="n1"), MagicMock(of=lambda _: AsyncMock()), Mock(), Mock(copier=Mock(copy=copy)), tmp_path
    )
    monkeypatch.setattr(twins, "_backups", AsyncMock(return_value={VOLUME: Mock(verification=None)}))
    owed = twins._open[VOLUME] = debts._Open(Mock(), Mock(volume=VOLUME), awaits="n2")
    with pytest.raises(KvorumError, match="enough"):
        await twins._copy(owed, Place("local", "n2"), Mock())
    assert shown == [("backup-catching-up", "n2"), ("backup-copy-failed", ""), ("backup-catching-up", "n2")]


@pytest.mark.parametrize("frozen", ["", "another cluster uses it"])
async def test_a_damaged_backup_that_is_frozen_is_not_copied_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, frozen: str
) -> None:
    """Any other stays owed until its damage is on record, because it would pass for a sound one."""
    storages = MagicMock(of=lambda _: AsyncMock())
    storages.volumes.frozen.return_value = frozen
    storages.volumes.save_verification = AsyncMock(side_effect=KvorumError("it can't be changed"))
    copier = Mock(copy=AsyncMock(side_effect=debts.DamagedSource("a wrong checksum")))
    twins = debts.Twins(Mock(node="n1"), storages, Mock(), Mock(copier=copier), tmp_path)
    monkeypatch.setattr(twins, "_backups", AsyncMock(return_value={VOLUME: Mock(verification=None)}))
    owed = twins._open[VOLUME] = debts._Open(Mock(), Mock(volume=VOLUME, key=VOLUME))
    with contextlib.suppress(KvorumError):
        await twins._copy(owed, Place("local", "n2"), Mock())
    assert (VOLUME in twins._open) == (not frozen)
