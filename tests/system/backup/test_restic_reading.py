"""Tests how a worker reads a whole backup from a repository: as a stream, which judges nothing."""

from __future__ import annotations

import hashlib
import random
import shutil
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest
from backed_up_guests import damage_a_pack
from restic_repository import PASSWORD, create_repository, needs_restic

from kvorum.backup.errors import BackupError, DamagedArchive, DamagedSource
from kvorum.backup.pieces import PIECE_BYTES
from kvorum.backup.restic import manifest, reading, writing
from kvorum.backup.restic.sums import Sums
from kvorum.backup.worker import client
from kvorum.backup.worker.jobs import Extract, Extracted, RawDisk
from kvorum.storage.kinds.restic.catalog import ids_of
from kvorum.storage.kinds.restic.failures import Damaged
from kvorum.storage.kinds.restic.repair import _repair_data, can_salvage, rebuild_index
from kvorum.storage.kinds.restic.repository import Repository, Snapshot

pytestmark = needs_restic
DEVICE, NUMBERS = "drive-scsi0", (0, 2, 10)
"""restic sorts the pieces by their names, so piece 10 comes before piece 2."""
SIZE = 10 * PIECE_BYTES + 1000


class Backup:
    """A snapshot with three pieces. ``restic`` notes its commands.

    The file ``cut`` makes the stream end after some bytes, with some exit status.
    """

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.folder, self.path = folder, folder / "vault"
        create_repository(self.path)
        self.repository = Repository(
            storage="vault", address=str(self.path), password=PASSWORD, folder=str(folder / "state")
        )
        disk = manifest.Disk(size=SIZE, generations=[int(number in NUMBERS) for number in range(11)])
        self.manifest = manifest.Manifest(generation=1, created=1, configs={}, disks={DEVICE: disk})
        self.content = bytearray(SIZE)
        (folder / "files" / DEVICE / "0").mkdir(parents=True)
        (folder / "files" / manifest.FILE).write_bytes(msgspec.json.encode(self.manifest))
        for piece in self.manifest.pieces():
            data = random.Random(piece.number).randbytes(piece.size)
            self.content[piece.offset : piece.offset + piece.size] = data
            (folder / "files" / piece.path).write_bytes(data)
        restic = shutil.which("restic")
        (folder / "restic").write_text(
            f'#!/bin/sh\necho "$1" >>{folder}/calls\n'
            f'if [ "$3" = / ] && [ -e {folder}/cut ]; then\n'
            f'  {restic} "$@" >{folder}/tar; read -r size status <{folder}/cut\n'
            f'  head -c "$size" {folder}/tar; exit "$status"\n'
            f'fi\nexec {restic} "$@"\n'
        )
        (folder / "restic").chmod(0o700)
        monkeypatch.setenv("PATH", str(folder), prepend=":")

    async def save(self) -> Snapshot:
        await self.repository.follow("backup", "--force", ".", log=print, cwd=self.folder / "files")
        (id,) = ids_of(self.repository.run("snapshots", "--json", "--latest", "1"))
        self.snapshot = Snapshot(repository=self.repository, id=id, volume="vault:backup")
        return self.snapshot

    async def restore(self, *, skips_damage: bool = False) -> Extracted:
        (self.folder / "calls").write_text("")
        with (self.folder / "disk").open("wb") as disk:
            disk.truncate(SIZE)
        disks = [RawDisk(device=DEVICE, path=disk.name)]
        job = Extract(archive=self.snapshot, disks=disks, skips_damage=skips_damage)
        return await client.extract(job, lambda report: None)

    @property
    def calls(self) -> list[str]:
        return (self.folder / "calls").read_text().split()

    @property
    def wrong_pieces(self) -> list[int]:
        found = (self.folder / "disk").read_bytes()
        spans = {number: slice(number * PIECE_BYTES, (number + 1) * PIECE_BYTES) for number in range(11)}
        return [number for number, span in spans.items() if found[span] != self.content[span]]


@pytest.fixture
async def backup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Backup:
    await (backup := Backup(tmp_path, monkeypatch)).save()
    return backup


async def test_a_restore_needs_no_mount_and_leaves_no_lock(backup: Backup) -> None:
    result = await backup.restore()
    assert backup.wrong_pieces == [] and (result.total, result.zero) == (SIZE, 8 * PIECE_BYTES)
    assert backup.calls == ["dump", "dump"] and not any((backup.path / "locks").iterdir())


def test_a_stream_that_is_given_up_leaves_no_lock(backup: Backup) -> None:
    with reading.opened(backup.snapshot, print, needs_mount=False) as opened:
        next(pieces := opened.in_bulk([DEVICE]))
        assert any((backup.path / "locks").iterdir())
        pieces.close()
    assert not any((backup.path / "locks").iterdir())


@pytest.mark.parametrize("cut", [0, 700, PIECE_BYTES, PIECE_BYTES + (64 << 10)])
async def test_a_stream_that_ends_early_is_no_damage_even_with_exit_status_0(
    backup: Backup, cut: int
) -> None:
    (backup.folder / "cut").write_text(f"{cut} 0")
    assert not (await backup.restore(skips_damage=True)).skipped
    assert backup.wrong_pieces == []


async def test_only_the_damaged_piece_is_skipped_and_one_restic_judges_it(backup: Backup) -> None:
    damage_a_pack(backup.path)
    skipped = (await backup.restore(skips_damage=True)).skipped[DEVICE]
    assert backup.wrong_pieces == skipped and len(skipped) == 1
    assert backup.calls == ["dump", "dump", "mount", "dump"]


async def test_a_piece_of_another_size_is_damage(backup: Backup) -> None:
    (backup.folder / "files" / DEVICE / "0/2").write_bytes(b"short")
    await backup.save()
    with pytest.raises(DamagedSource, match="wrong size"):
        await backup.restore()


def test_after_a_stream_that_has_broken_off_the_check_reads_the_other_files(backup: Backup) -> None:
    (backup.folder / "cut").write_text(f"{SIZE} 1")
    with reading.opened(backup.snapshot, print, needs_mount=False) as opened:
        assert len([*opened.in_bulk([DEVICE])]) == len(NUMBERS)
        with pytest.raises(DamagedArchive, match="'sums'"):
            opened.check_other_files()


def test_after_known_damage_the_read_back_of_all_pieces_has_the_other_files_too(backup: Backup) -> None:
    """Without a parent, restic has not checked them either."""
    job = Mock(repository=backup.repository, volume="vault:backup", damage=[f"{DEVICE}/0/2"])
    stored = writing._Stored(backup.snapshot.id, backup.manifest, Sums(backup.manifest.sizes))
    with pytest.raises(DamagedArchive, match="'sums'"):
        writing._Saving(job, None, {}, Mock(), print)._read_back(stored, backup.manifest.pieces())


def test_the_read_back_has_all_folders_also_those_without_a_new_piece(backup: Backup) -> None:
    job = Mock(repository=backup.repository, volume="vault:backup", damage=[])
    stored = writing._Stored(backup.snapshot.id, backup.manifest, Sums(backup.manifest.sizes))
    (saving := writing._Saving(job, None, {}, Mock(), print))._read_back(stored, [])
    (copy,) = backup.repository.cache.glob("*/data/*/*")
    (pack,) = backup.path.glob(f"data/*/{copy.name}")
    pack.chmod(0o600)
    pack.write_bytes(bytes(20) + pack.read_bytes()[20:])  # the innermost folder is the first one
    with pytest.raises(DamagedArchive, match="pvesm repair"):
        saving._read_back(stored, [])


def test_a_lost_pack_is_confirmed_once_for_all_its_pieces(backup: Backup, monkeypatch) -> None:
    def read_file(repository: Repository, snapshot: str, path: str) -> bytes:
        paths.append(path)
        raise repository.error(f"Fatal: Load(<data/{path[0] * 10}>, 1, 0): no such file or directory")

    paths = list[str]()
    with reading.opened(backup.snapshot, print, needs_mount=False) as opened:
        monkeypatch.setattr(Repository, "read_file", read_file)
        for path in ("a1", "a2", "b1"):
            with pytest.raises(Damaged):
                opened._dumped(path)
    assert paths == ["a1", "a1", "a2", "b1", "b1"]


async def test_a_repair_takes_out_a_blob_that_was_wrong_before_its_pack_got_a_name(backup: Backup) -> None:
    """Faulty memory does that. A first backup leaves this check to the read-back."""
    damage_a_pack(backup.path)
    pack = max(backup.path.glob("data/*/*"), key=lambda file: file.stat().st_size)
    name = hashlib.sha256(pack.read_bytes()).hexdigest()
    (backup.path / "data" / name[:2]).mkdir(exist_ok=True)
    pack.rename(backup.path / "data" / name[:2] / name)
    await rebuild_index(backup.repository, print)
    with pytest.raises(BackupError, match="pvesm repair"):
        await backup.restore()
    found = await _repair_data(backup.repository, print)
    if not await can_salvage(backup.repository):
        assert "lack data" in found and (backup.path / "data" / name[:2] / name).exists()
        return
    assert "1 damaged files" in found
    await backup.save()
    await backup.restore()
    assert backup.wrong_pieces == []


def test_a_mount_that_fails_without_fuse_names_the_device(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "restic").write_text(
        "#!/bin/sh\necho 'unable to umount (maybe already umounted?)' >&2; exit 1\n"
    )
    (tmp_path / "restic").chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(reading, "_FUSE", tmp_path / "dev/fuse")
    repository = Repository(storage="vault", address="/vault", password=PASSWORD, folder=str(tmp_path))
    with pytest.raises(BackupError, match="/dev/fuse"), reading._mounted(repository, tmp_path / "mount"):
        pass
