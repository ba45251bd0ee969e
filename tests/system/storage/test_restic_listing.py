"""Tests with real restic that a repository loses nothing while, or after, a snapshot's file is unreadable."""

import shutil
from pathlib import Path

import pytest
from permits import ANYTHING
from restic_repository import PASSWORD, create_repository, needs_restic
from storage_api import World

from kvorum.core.ids import VolumeId
from kvorum.storage import StorageError
from kvorum.storage.kinds.restic import reader
from kvorum.storage.kinds.restic.catalog import Record, data_tags, ids_of
from kvorum.storage.kinds.restic.repair import repair
from kvorum.storage.kinds.restic.repository import Repository

pytestmark = needs_restic


def volume(day):
    return VolumeId("vault", f"backup/vzdump-qemu-100-2026_03_0{day}-21_00_00.restic")


class Vault:
    """A repository with a protected backup and a newer one. ``files`` has their snapshots' files."""

    async def setup(self, folder):
        self.world, self.path, self.files, self.log = World(folder), folder / "vault", {}, []
        create_repository(self.path)
        params = {"type": "restic", "storage": "vault", "repository": str(self.path), "password": PASSWORD}
        await self.world.call("POST", "/storage", params)
        self.kind = self.world.storages.get("vault")
        await self.back_up(1, protected=True)
        await self.back_up(2)

    def note_file(self, name):
        [self.files[name]] = {*self.path.glob("snapshots/*")} - {*self.files.values()}

    async def pin(self, day):
        """Pins a backup, and returns the new files, the oldest first."""
        await self.kind.annotate(volume(day), None, True)
        new = {*self.path.glob("snapshots/*")} - {*self.files.values()}
        return sorted(new, key=lambda file: file.stat().st_mtime_ns)

    async def back_up(self, day, **fields):
        await self.kind.begin(100, f"k{day}")
        tags = ",".join(data_tags(f"k{day}", volume(day).name))
        self.kind.repository.run("backup", "--stdin", "--force", "--tag", tags, stdin=f"data {day}")
        self.note_file(f"data {day}")
        await self.kind.complete(volume(day), Record(key=f"k{day}", size=6, **fields))
        self.note_file(f"record {day}")

    def damage(self, name, *, keep_cache=False):
        """Flips one bit, and returns the intact content."""
        intact = self.files[name].read_bytes()
        self.put(name, intact[:40] + bytes([intact[40] ^ 1]) + intact[41:])
        if not keep_cache:
            shutil.rmtree(Path(self.kind.repository.folder, "cache"))
        return intact

    def put(self, name, content):
        self.files[name].unlink(missing_ok=True)
        self.files[name].write_bytes(content)

    async def listed(self):
        return [
            (each.unreadable, bool(each.protected)) for each in await self.world.storages.content("vault")
        ]

    async def read(self, day):
        return self.kind.repository.run("dump", (await self.kind.snapshot_of(volume(day))).id, "/stdin")

    async def repair(self):
        return await repair(self.kind, self.log.append)

    async def prune(self):
        await self.kind.reclaim(self.log.append, storage_is_full=True)
        self.kind.repository.run("prune", "--max-unused", "0")


@pytest.fixture
async def vault(tmp_path):
    await (vault := Vault()).setup(tmp_path)
    return vault


async def test_an_incomplete_listing_deletes_nothing_and_backups_go_on(vault):
    intact = vault.damage("record 1")
    await vault.back_up(3)
    await vault.kind.reclaim(vault.log.append, storage_is_full=True)
    assert all(file.exists() for file in vault.files.values()) and "pvesm repair vault" in vault.log[-1]
    with pytest.raises(StorageError, match="pvesm repair vault"):
        await vault.kind.free(volume(2), ANYTHING)
    with pytest.raises(StorageError, match="pvesm repair vault"):
        await vault.kind.forget([vault.files["data 2"].name], ANYTHING)
    assert await vault.listed() == [("place", False)] * 3
    assert await vault.read(2) == "data 2"
    vault.put("record 1", intact)
    assert await vault.listed() == [(None, True), (None, False), (None, False)]
    assert await vault.read(1) == "data 1"


@pytest.mark.parametrize("name", ["record 1", "data 1"])
async def test_a_repair_sets_the_file_aside_and_putting_it_back_brings_the_backup_back(vault, name):
    intact = vault.damage(name)
    assert "set aside" in await vault.repair()
    assert not vault.files[name].exists() and (vault.path / "damaged" / vault.files[name].name).exists()
    await vault.prune()
    assert await vault.listed() == [*([("record", False)] if name == "record 1" else []), (None, False)]
    vault.put(name, intact)
    assert await vault.listed() == [(None, True), (None, False)]
    assert (await vault.world.storages.content("vault"))[0].verification is None
    assert await vault.read(1) == "data 1"
    vault.kind.repository.run("check")


async def test_a_lost_pin_holds_every_backup_that_may_have_had_it(vault):
    vault.files["pin"], twin = await vault.pin(2)
    twin.unlink()
    vault.damage("pin")
    await vault.repair()
    assert await vault.listed() == [("record", True), ("record", False)]
    assert await vault.kind.free(volume(2), ANYTHING)
    assert await vault.listed() == [("record", True)]
    await vault.kind.annotate(volume(1), None, True)
    assert await vault.listed() == [(None, True)]


@pytest.mark.parametrize("index", [0, -1])
async def test_a_backup_stays_pinned_if_a_file_with_its_pin_has_vanished(vault, index):
    (await vault.pin(2))[index].unlink()
    assert [is_pinned for _, is_pinned in await vault.listed()] == [True, True]


async def test_a_repair_takes_a_damaged_file_from_the_cache(vault):
    intact = vault.damage("record 1", keep_cache=True)
    await vault.repair()
    assert vault.files["record 1"].read_bytes() == intact
    assert await vault.listed() == [(None, True), (None, False)]


async def test_on_a_server_the_administrator_moves_the_file_between_two_repairs(vault, monkeypatch):
    monkeypatch.setattr(Repository, "directory", None)
    intact = vault.damage("record 1")
    with pytest.raises(StorageError, match=f"on its server, move snapshots/{vault.files['record 1'].name}"):
        await vault.repair()
    vault.files["record 1"].unlink()
    assert await vault.listed() == [("place", False)] * 2
    await vault.repair()
    await vault.prune()
    vault.put("record 1", intact)
    assert await vault.listed() == [(None, True), (None, False)]
    vault.kind.repository.run("check")


def wrap_restic(folder, monkeypatch, script):
    """Runs ``script`` before each ``restic snapshots``, and returns the file that lists all commands."""
    (folder / "restic").write_text(
        f'#!/bin/sh\necho "$1" >>{folder}/calls\nif [ "$1" = snapshots ]; then {script}; fi\n'
        f'exec {shutil.which("restic")} "$@"\n'
    )
    (folder / "restic").chmod(0o700)
    monkeypatch.setenv("PATH", str(folder), prepend=":")
    monkeypatch.setattr("kvorum.storage.kinds.restic.reader.CHECK_EVERY_S", 0.0)
    return folder / "calls"


@pytest.mark.parametrize(
    "warning", ["could not load snapshots: EOF", 'Ignoring "0123": connection lost', "a new text"]
)
async def test_a_connection_that_ends_during_the_listing_is_no_empty_storage(
    vault, tmp_path, monkeypatch, warning
):
    wrap_restic(tmp_path, monkeypatch, f"echo '{warning}' >&2; echo '[]'; exit 0")
    with pytest.raises(StorageError, match="could not list"):
        await vault.kind.catalog()


async def test_a_sound_listing_takes_one_call_despite_the_banner_of_ssh(vault, tmp_path, monkeypatch):
    calls = wrap_restic(tmp_path, monkeypatch, "echo 'subprocess ssh: Welcome' >&2")
    assert len((await vault.kind.catalog()).backups) == 2
    assert calls.read_text() == "snapshots\n"


async def test_the_data_of_a_backup_whose_record_has_vanished_stays_until_a_user_decides(vault):
    vault.files["record 1"].unlink()
    await vault.kind.reclaim(vault.log.append)
    assert await vault.read(1) == "data 1"
    await vault.kind.annotate(volume(1), "new notes", False)
    assert await vault.listed() == [("record", False), (None, False)]
    await vault.kind.annotate(volume(1), None, True)
    assert await vault.listed() == [(None, True), (None, False)]
    pinned = (await vault.kind.catalog()).named(volume(1).name)
    assert pinned.state.verification.state == "failed", "nothing has shown that its data is complete"


async def test_the_node_that_has_not_completed_a_backup_removes_its_data(vault):
    await vault.kind.begin(100, "k3")
    vault.kind.repository.run(
        "backup", "--stdin", "--tag", ",".join(data_tags("k3", volume(3).name)), stdin="3"
    )
    vault.note_file("data 3")
    await vault.back_up(4)
    assert [unreadable for unreadable, _ in await vault.listed()] == [None] * 3
    await vault.kind.reclaim(vault.log.append)
    assert not vault.files["data 3"].exists()


@pytest.fixture(params=["directory", "server"])
def loads(request, vault, monkeypatch):
    """Has the number of snapshots that each ``restic snapshots`` has loaded."""

    def snapshots(*arguments):
        text, warnings = load(*arguments)
        counts.append(len(ids_of(text)))
        return text, warnings

    counts, load = [], reader._snapshots
    monkeypatch.setattr(reader, "_snapshots", snapshots)
    if request.param == "server":
        monkeypatch.setattr(Repository, "directory", None)
        monkeypatch.setattr(reader, "MANY_ON_A_SERVER", 1)
    return counts


async def test_a_backup_and_its_pruning_load_only_the_new_snapshots(vault, loads):
    assert len(await vault.listed()) == 2
    await vault.back_up(3)
    assert await vault.kind.free(volume(2), ANYTHING)
    assert await vault.listed() == [(None, True), (None, False)]
    assert loads == [2]
    assert await vault.kind.catalog() == reader.read_catalog(vault.kind.repository)


async def test_a_pin_that_another_node_has_just_added_keeps_its_backup(vault, loads):
    assert await vault.listed() == [(None, True), (None, False)]
    pin = Record(key="k2", number=1, protected=True)
    vault.kind.repository.run("backup", "--stdin", "--tag", pin.tag, stdin="pin")
    with pytest.raises(StorageError, match="protected"):
        await vault.kind.free(volume(2), ANYTHING)
    assert loads == [1]


async def test_a_new_snapshot_that_is_unreadable_makes_the_listing_incomplete(vault, loads):
    vault.kind.repository.run("backup", "--stdin", stdin="another node's pin")
    vault.note_file("pin")
    vault.damage("pin")
    with pytest.raises(StorageError, match="pvesm repair vault"):
        await vault.kind.free(volume(2), ANYTHING)
