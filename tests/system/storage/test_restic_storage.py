"""Tests the API of restic repositories: their settings, secrets, state and locks."""

import asyncio
import base64
import http.server
import json
import shutil
import socket
import subprocess
import threading
from pathlib import Path
from unittest.mock import Mock

import pytest
from driven_clock import hurry
from permits import ANYTHING
from restic_repository import PASSWORD, create_repository, lock, needs_restic
from storage_api import World

from kvorum.core import durable
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.ids import VolumeId
from kvorum.core.keep.permit import NOTHING, NotPermitted
from kvorum.core.paths import Paths
from kvorum.core.programs import Ending
from kvorum.storage import StorageError, Storages, old_keys
from kvorum.storage.kinds.pbs import keyring
from kvorum.storage.kinds.restic import own_password, reader, storage
from kvorum.storage.kinds.restic.address import address_error
from kvorum.storage.kinds.restic.catalog import Record, data_tags
from kvorum.storage.kinds.restic.locks import remove_stale_locks
from kvorum.storage.model import Verification
from kvorum.storage.passwords import drop_passwords, password_of, put_password

pytestmark = needs_restic
VOLUME = VolumeId("vault", "backup/vzdump-qemu-100-2026_03_13-21_00_04.restic")


@pytest.fixture
def world(tmp_path):
    return World(tmp_path)


@pytest.fixture
async def kind(world, tmp_path):
    create_repository(tmp_path / "vault")
    await add(world, tmp_path / "vault")
    return world.storages.get("vault")


async def add(world, repository, **more):
    params = {"type": "restic", "storage": "vault", "repository": str(repository), "password": PASSWORD}
    await world.call("POST", "/storage", params | more)


async def state(world, deadline_s=30):
    return await world.storages.state(world.storages.config().get("vault"), deadline_s)


@pytest.mark.parametrize("case", ["drawn", "refused by restic", "put there", "entered"])
async def test_only_a_password_that_kvorum_has_drawn_gets_a_cheap_key(world, tmp_path, monkeypatch, case):
    (folder := tmp_path / "vault").mkdir()
    if case == "put there":
        (folder / own_password.FILE).write_text("weak\n")
    if case == "refused by restic":
        monkeypatch.setattr(own_password, "_sealed", lambda key, data: bytes(200))
    settings = {"password": PASSWORD} if case == "entered" else {"own-password": "1"}
    await world.call(
        "POST", "/storage", {"type": "restic", "storage": "vault", "repository": str(folder)} | settings
    )
    assert (await world.storages.get("vault").catalog(create=True)).backups == ()
    (key,) = (folder / "keys").iterdir()
    assert reader.is_intact(key) and (json.loads(key.read_bytes())["N"] == 128) == (case == "drawn")


async def add_without_repository(world, folder):
    settings = {"type": "restic", "storage": "vault", "repository": str(folder), "own-password": "1"}
    await world.call("POST", "/storage", settings | {"shared": "1", "disable": "1"})
    await world.call("PUT", "/storage/vault", {"disable": "0"})


async def test_nodes_that_find_a_shared_repository_missing_create_it_once(world, tmp_path):
    """A second ``restic init`` at the same time would add a key that does not open the first one's files."""
    (folder := tmp_path / "vault").mkdir()
    await add_without_repository(world, folder)
    other = Storages(world.store, Paths.under(tmp_path / "n2"), ())
    await asyncio.gather(*(each.get("vault").catalog(create=True) for each in (world.storages, other)))
    (key,) = (folder / "keys").iterdir()
    assert json.loads(key.read_bytes())["N"] == 128


async def test_a_crash_while_the_password_is_written_does_not_block_the_folder(world, tmp_path):
    (folder := tmp_path / "vault").mkdir()
    (folder / (own_password.FILE + durable.TEMP_SUFFIX)).write_text("ha")
    await add_without_repository(world, folder)
    assert (await world.storages.get("vault").catalog(create=True)).backups == ()


async def test_adding_a_storage_creates_its_repository(world, tmp_path):
    await add(world, tmp_path / "new one")
    assert (tmp_path / "new one/config").exists() and PASSWORD not in world.text("storage.cfg")
    assert (await state(world)).status.total > 0
    [row] = await world.call("GET", "/nodes/n1/storage", {"storage": "vault", "format": "1"})
    assert (row["active"], row["content"], row["shared"]) == (True, "backup", False)
    await world.call("DELETE", "/storage/vault")
    assert world.text("priv/storage/vault.pw") is None


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        ({"password": "wrong"}, "does not open"),
        ({"password": ""}, "needs a password"),
        ({"delete": "password"}, "needs a password"),
        ({"repository": "/elsewhere"}, "only be set when"),
        ({"content": "images"}, "can't store 'images'"),
        ({"server-password": "cat"}, "with a 'username'"),
    ],
)
async def test_a_wrong_change_keeps_the_settings_and_the_password(world, kind, change, cause):
    before = world.text("storage.cfg"), world.text("priv/storage/vault.pw")
    with pytest.raises(KvorumError) as raised:
        await world.call("PUT", "/storage/vault", change)
    assert cause in f"{raised.value} {vars(raised.value)}"
    assert (world.text("storage.cfg"), world.text("priv/storage/vault.pw")) == before


async def test_a_repository_that_is_added_again_gets_its_password_back(world, kind, tmp_path):
    await world.call("DELETE", "/storage/vault")
    params = {"type": "restic", "storage": "again"}
    with pytest.raises(ParameterError):
        await world.call("POST", "/storage", params | {"repository": str(tmp_path / "another")})
    await world.call("POST", "/storage", params | {"repository": f"{tmp_path}/vault/"})
    assert password_of(world.store, "again") == PASSWORD and await world.storages.content("again") == []


async def test_no_command_loses_a_password(world, tmp_path):
    await world.store.transact(put_password("vault", "left behind"), who="root@pam")
    await add(world, tmp_path / "vault", disable="1")
    await world.call("PUT", "/storage/vault", {"password": "the second"})
    with pytest.raises(NotPermitted):
        drop_passwords(world.store, world.storages.config().get("vault"), NOTHING, "password")
    await world.call("DELETE", "/storage/vault")
    kept = "".join(keyring.saved(world.store).values())
    assert all(password in kept for password in ("left behind", PASSWORD, "the second"))
    assert old_keys.newest(world.store, f"restic:{tmp_path}/vault").password == "the second"


async def test_the_state_follows_a_changed_password(world, kind):
    assert not (await state(world)).error
    await world.store.transact(put_password("vault", "wrong"), who="root@pam")
    refused = await state(world)
    assert "does not open" in refused.error and refused.status is None
    await world.call("PUT", "/storage/vault", {"password": PASSWORD})
    assert not (await state(world)).error


def test_an_address_runs_no_program_and_has_no_secret():
    for good in ("sftp:me@nas:/a b", "sftp://me@[::1]:22//a", "rest:http://nas:8000", "s3:example.com/a/b"):
        assert address_error(good) is None
    for bad in ("", "/", "here", "rclone:a:b", "sftp:-oProxyCommand=x:/a", "rest:http://me:cat@nas/"):
        assert "cat" not in address_error(bad).cause


async def test_a_disk_that_is_not_mounted_gets_no_new_repository(world, kind, tmp_path):
    (tmp_path / "vault").rename(tmp_path / "away")
    with pytest.raises(StorageError, match="mount its disk"):
        await kind.catalog(create=True)
    assert "mount its disk" in (await state(world)).error
    (tmp_path / "vault").mkdir()
    assert not (await state(world)).error and await world.storages.content("vault") == []


async def test_notes_protection_and_tests_are_kept_in_the_repository(world, kind):
    kind.repository.run("backup", "--stdin", "--tag", ",".join(data_tags("k", VOLUME.name)), stdin="data")
    await kind.complete(VOLUME, Record(key="k", size=4))
    await kind.annotate(VOLUME, "--a, b\n€", True)
    await kind.save_verification(VOLUME, result := Verification(state="ok", time=1, text="it booted"))
    with pytest.raises(StorageError, match="is protected"):
        await kind.free(VOLUME, ANYTHING)
    with pytest.raises(StorageError, match="shorten them"):
        await kind.annotate(VOLUME, "€" * 3000, None)
    [backup] = await world.storages.content("vault", 100)
    assert (backup.notes, backup.protected, backup.verification) == ("--a, b\n€", True, result)
    assert await world.storages.content("vault", 101) == []


async def test_a_stale_lock_is_removed_without_a_signal_to_the_new_owner_of_its_pid(kind, tmp_path):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as other:
        stale = lock(tmp_path / "vault", exclusive=True, pid=other.pid)
        remove_stale_locks(kind.repository)
    assert other.returncode == 0
    remove_stale_locks(kind.repository)
    assert not stale.exists()


async def test_the_server_gets_the_login_and_no_error_shows_it(world, monkeypatch):
    logins = []

    class RefusingHandler(http.server.BaseHTTPRequestHandler):
        def do_HEAD(self):
            logins.append(base64.b64decode(self.headers["Authorization"].split()[1]))
            self.send_error(401)

    with http.server.HTTPServer(("127.0.0.1", 0), RefusingHandler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        login = {"username": "anna", "server-password": "t0p@/:"}
        try:
            with pytest.raises(StorageError, match="refuses the login of 'anna'") as raised:
                await add(world, f"rest:http://127.0.0.1:{server.server_port}/a", **login)
        finally:
            server.shutdown()
    assert logins[0] == b"anna:t0p@/:" and "t0p" not in str(raised.value) and not world.text("storage.cfg")


async def test_a_silent_server_is_reported_and_ends_the_work_on_it(world, monkeypatch):
    monkeypatch.setattr(reader, "DEADLINE_S", 0.2)
    monkeypatch.setattr(storage, "CONNECT_DEADLINE_S", 0.1)
    hurry(6000)
    with socket.create_server(("127.0.0.1", 0)) as server:
        await add(world, f"rest:http://127.0.0.1:{server.getsockname()[1]}/a", disable="1")
        await world.call("PUT", "/storage/vault", {"disable": "0"})
        status = await state(world)
        assert "does not answer" in status.error and status.entry.shared
        monkeypatch.setattr(reader.CatalogReader, "read", None)
        with pytest.raises(StorageError, match="does not answer"):
            await world.storages.content("vault")
        kind = world.storages.get("vault")
        with pytest.raises(StorageError, match="does not answer"):
            await kind.run_with_watchdog(kind.repository.follow("prune", log=print))


@pytest.mark.parametrize(
    ("script", "cause"),
    [
        (
            "echo 'Stat(<config/0>) returned error, retrying after 1s: no bucket'; exec sleep 60",
            "'vault': no bucket",
        ),
        ("echo 'Fatal: unable to start the sftp session, error: EOF'; exit 1", "without a question"),
    ],
)
async def test_a_failed_connection_names_its_cause(world, tmp_path, monkeypatch, script, cause):
    (tmp_path / "restic").write_text(f"#!/bin/sh\nexec >&2\n{script}")
    (tmp_path / "restic").chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    # The script ignores SIGINT if the tests run in the background.
    monkeypatch.setattr("kvorum.storage.kinds.restic.repository.ENDING", Ending())
    with pytest.raises(StorageError, match=cause):
        await add(world, "sftp:me@127.0.0.1:/vault")


async def test_restic_starts_only_if_a_directory_has_changed_or_its_listing_is_old(world, kind, monkeypatch):
    reads = Mock(wraps=reader._snapshots)
    monkeypatch.setattr(reader, "_snapshots", reads)
    kind.repository.run("backup", "--stdin", "--tag", ",".join(data_tags("k", VOLUME.name)), stdin="data")
    await kind.complete(VOLUME, Record(key="k", size=4))
    for _ in range(5):
        assert len(await world.storages.content("vault")) == 1
    assert reads.call_count == 1

    monkeypatch.setattr(reader, "CHECK_EVERY_S", 0.0)
    await kind.catalog()
    assert reads.call_count == 2

    monkeypatch.setattr(reader, "CHECK_EVERY_S", 300.0)
    file = next(kind.repository.directory.glob("snapshots/*"))
    file.chmod(0o600)
    file.write_bytes(bytes(file.stat().st_size))
    shutil.rmtree(Path(kind.repository.folder, "cache"))
    assert (await kind.catalog()).unreadable == (file.name,)
