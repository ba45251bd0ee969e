"""Tests a restic storage on a server at home: its port, certificate and login, and what it refuses."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import shutil
import socket
import ssl
import subprocess
import time

import msgspec
import pytest
from permits import ANYTHING
from restic_repository import PASSWORD, create_repository, lock, needs_restic
from restic_servers import needs_rest_and_sftp, serving, serving_sftp
from storage_api import World

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.outgoing_tls import fingerprint_of
from kvorum.monitoring.verdict.unpruned import space_problems
from kvorum.storage import StorageError
from kvorum.storage.kinds.restic import locks
from kvorum.storage.kinds.restic.catalog import Record, data_tags
from kvorum.storage.kinds.restic.failures import Damaged, LineDown
from kvorum.storage.kinds.restic.locks import remove_stale_locks
from kvorum.storage.kinds.restic.reader import read_catalog
from kvorum.storage.kinds.restic.repair import _repair_data, repair, was_repaired
from kvorum.storage.kinds.restic.repository import Repository

pytestmark = [needs_restic, needs_rest_and_sftp]
VOLUME = VolumeId("vault", "backup/vzdump-qemu-100-2026_03_13-21_00_04.restic")
OTHER = ":".join(["AB"] * 32)


@pytest.fixture
def world(tmp_path):
    return World(tmp_path)


async def add(world, **settings):
    await world.call(
        "POST", "/storage", {"type": "restic", "storage": "vault", "password": PASSWORD} | settings
    )
    return world.storages.get("vault")


async def back_up(kind):
    tags = ",".join(data_tags("k", VOLUME.name))
    await asyncio.to_thread(kind.repository.run, "backup", "--stdin", "--tag", tags, stdin="data")
    await kind.complete(VOLUME, Record(key="k", size=4))


def make_old(*files):
    for file in files:
        os.utime(file, (time.time() - 1900,) * 2)


async def test_a_self_signed_certificate_without_the_servers_name_works_by_its_fingerprint(
    world, tmp_path, monkeypatch
):
    both = tmp_path / "nas.pem"
    request = [
        "req",
        "-x509",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:P-256",
        "-nodes",
        "-subj",
        "/CN=nas",
    ]
    command = ["openssl", *request, "-keyout", "-", "-out", "-"]
    both.write_text(text := (await asyncio.to_thread(subprocess.check_output, command, text=True)))
    right = fingerprint_of(ssl.PEM_cert_to_DER_cert(text[text.index(ssl.PEM_HEADER) :]))
    async with serving("rest", tmp_path / "server", certificate=both) as server:
        for wrong in ({}, {"fingerprint": OTHER}):
            with pytest.raises(StorageError, match=f"fingerprint {right}, enter that"):
                await add(world, **server.settings, **wrong)
        with pytest.raises(StorageError, match="expects TLS; write https://"):
            await add(world, **server.settings | {"repository": server.address.replace("https", "http")})
        await back_up(kind := await add(world, **server.settings, fingerprint=right.lower()))
        assert [each.volid for each in await world.storages.content("vault")] == [str(VOLUME)]

        for setting, sentence in (("fingerprint", f"{right}, enter that"), ("username", "refuses the login")):
            with pytest.raises(StorageError, match=sentence):
                await world.call("PUT", "/storage/vault", {setting: OTHER})
            assert OTHER not in world.text("storage.cfg")

        # As if the server had another certificate now: restic must not get through.
        pinned = msgspec.structs.replace(kind.repository, fingerprint=OTHER)
        with pytest.raises(StorageError, match="certificate is not the one in 'fingerprint'"):
            await asyncio.to_thread(pinned.run, "cat", "config", "--no-lock", deadline_s=3)
        monkeypatch.setattr(Repository, "run_with_warnings", None)  # restic would try for a minute
        with pytest.raises(StorageError, match=f"{right}, enter that"):
            await asyncio.to_thread(read_catalog, pinned)


async def test_a_wrong_address_or_login_gets_one_sentence(world, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as closed:
        port = closed.getsockname()[1]
    async with serving("rest", tmp_path / "server") as server:
        for settings, sentence in (
            (server.settings | {"server-password": "wrong"}, "refuses the login of 'kvorum'"),
            ({"repository": server.address}, "refuses a request without a login"),
            (server.settings | {"fingerprint": OTHER}, "has no certificate"),
            ({"repository": f"rest:https://127.0.0.1:{port}/a"}, f"on port {port} (Connection refused)"),
            ({"repository": "rest:https://127.0.0.1:65536/a"}, "is not the address"),
            ({"repository": "rest:https://127.0.0.1/a", "fingerprint": "AB:CD"}, "not a SHA-256"),
            (
                {"repository": f"sftp://me@127.0.0.1:{port}//a"},
                f"as root on this node, 'ssh -p {port} me@",
            ),
            ({"repository": "sftp:me@127.0.0.1:23/backups"}, "write sftp://me@127.0.0.1:23//backups"),
            ({"repository": str(tmp_path / "new"), "password": "blank "}, "ends with a blank"),
        ):
            with pytest.raises(KvorumError) as raised:
                await add(world, **settings)
            assert sentence in f"{raised.value} {vars(raised.value)}" and not world.text("storage.cfg")


@pytest.mark.parametrize("kind", ["rest:http", "rest:https", "s3:http", "s3:https"])
async def test_a_port_that_stays_silent_ends_the_trial_before_restic_starts(world, monkeypatch, kind):
    monkeypatch.setattr("kvorum.storage.kinds.restic.storage.TRIAL_CONNECT_S", 0.2)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"{kind}://127.0.0.1:{silent.getsockname()[1]}/a"
        with pytest.raises(StorageError, match="no answer in time"):
            await add(world, repository=address, username="me", **{"server-password": "secret"})


def test_a_task_says_which_kind_of_lock_it_waits_for(tmp_path):
    repository = Repository(storage="vault", address="/vault", password=PASSWORD, folder=str(tmp_path))
    unreadable = repository.error(
        "Fatal: invalid lock file: LoadRaw(<lock/ca978112ca>): invalid data returned"
    )
    assert "can't be read" in unreadable.waiting and "30 minutes" in unreadable.waiting
    assert "another restic" in repository.error("Fatal: repository is already locked by PID 1").waiting


@pytest.mark.parametrize(
    ("address", "output", "remedy"),
    [
        (
            "/vault",
            "Fatal: LoadRaw(<key/c5a1c64c4c>): invalid data returned",
            "another key, run 'pvesm repair",
        ),
        ("rest:https://nas/a", "Fatal: LoadRaw(<key/c5a1c64c4c>): invalid data returned", "out of keys/"),
        (
            "rest:https://nas/a",
            "Remove(<index/a2e97b50a0>) failed: unexpected HTTP response (403): 403 Forbidden\n"
            "Fatal: unexpected HTTP response (403): 403 Forbidden",
            "--append-only 1",
        ),
    ],
)
def test_an_error_that_no_repair_mends_names_its_own_remedy(tmp_path, address, output, remedy):
    """The outputs are those of restic 0.18."""
    error = Repository(storage="vault", address=address, password=PASSWORD, folder=str(tmp_path)).error(
        output
    )
    assert remedy in str(error) and not isinstance(error, Damaged)


async def test_a_deletion_that_the_server_refuses_fails(world, tmp_path):
    async with serving("append-only", tmp_path / "server") as server:
        await back_up(kind := await add(world, **server.settings))
        run = kind.run_locked

        async def exits_with_0(*arguments, stdin=""):
            """restic 0.18 does. Older ones would try again for a minute."""
            if arguments[0] != "forget":
                await run(*arguments, stdin=stdin)

        if "restic 0.18" not in await asyncio.to_thread(kind.repository.run, "version"):
            kind.run_locked = exits_with_0
        with pytest.raises(StorageError, match="refuses to delete backups"):
            await kind.free(VOLUME, ANYTHING)
        assert len(await world.storages.content("vault")) == 1


@pytest.mark.parametrize("content", [b"", bytes(200)])
async def test_an_unreadable_lock_goes_when_it_is_old_and_shields_no_other(world, tmp_path, content):
    create_repository(folder := tmp_path / "vault")
    kind = await add(world, repository=str(folder))
    (unreadable := folder / "locks" / ("0" * 64)).write_bytes(content)
    with subprocess.Popen(["true"]) as ended:
        pass
    stale, living = lock(folder, exclusive=True, pid=ended.pid), lock(folder, exclusive=False)
    await asyncio.to_thread(remove_stale_locks, kind.repository)
    assert (unreadable.exists(), stale.exists(), living.exists()) == (True, False, True)
    make_old(unreadable)
    await asyncio.to_thread(remove_stale_locks, kind.repository)
    assert (unreadable.exists(), living.exists()) == (False, True)


async def test_an_unreadable_lock_on_a_server_goes_half_an_hour_after_it_was_seen(
    world, tmp_path, monkeypatch
):
    async def remove(*, blocks):
        """Whether such a lock blocks others depends on restic's version, which needs 35 s to say so."""
        monkeypatch.setattr(locks, "_refuses_locks", lambda _: blocks)
        await asyncio.to_thread(remove_stale_locks, repository)

    async with serving_sftp(tmp_path / "server", monkeypatch) as server:
        repository = (await add(world, **server.settings)).repository
        assert not await asyncio.to_thread(locks._refuses_locks, repository)
        (unreadable := server.folder / "locks" / ("0" * 64)).write_bytes(bytes(200))
        await remove(blocks=True)
        make_old(*tmp_path.glob("**/unreadable-locks/vault/*"))
        await remove(blocks=False)
        living = lock(server.folder, exclusive=False)
        await remove(blocks=True)
        assert living.exists() and unreadable.exists()
        living.unlink()
        await remove(blocks=True)
        assert not unreadable.exists()


async def test_a_repair_takes_a_line_that_drops_for_no_damage(world, tmp_path, monkeypatch):
    async with serving_sftp(tmp_path / "server", monkeypatch) as server:
        kind = await add(world, **server.settings)
        await asyncio.to_thread(kind.repository.run, "backup", "--stdin", stdin=os.urandom(2 << 20).hex())
        server.cuts = [1 << 20]
        with pytest.raises(LineDown):
            await repair(kind, print)
        assert not server.cuts and not was_repaired(kind.repository).exists()
        assert await repair(kind, print) == "the repository has no damage"


@pytest.mark.parametrize(
    ("reason", "is_damage"),
    [
        ("readFull: unexpected EOF", False),
        ("unexpected HTTP response (500): 500 Internal Server Error", False),
        ("unexpected HTTP response (403): 403 Forbidden", False),
        ("<data/cb4e523e4c> does not exist", True),
    ],
)
async def test_a_repair_takes_a_file_that_never_arrives_for_no_damage(
    tmp_path, monkeypatch, reason, is_damage
):
    """restic 0.18 says this after it has tried for 15 minutes."""

    async def check(repository, *_, log):
        log(f"Load(<data/cb4e523e4c>, 6913395, 0) failed: {reason}")
        log("download error: circuit breaker open for file <data/cb4e523e4c>")
        raise repository.error("Fatal: repository contains errors")

    monkeypatch.setattr(Repository, "follow", check)
    monkeypatch.setattr(Repository, "run", lambda *_: "")
    repository = Repository(storage="vault", address="rest:https://nas/a", password="a", folder=str(tmp_path))
    words = re.escape(reason.removeprefix("readFull: "))
    with contextlib.nullcontext() if is_damage else pytest.raises(StorageError, match=words):
        assert "lack data" in await _repair_data(repository, print)
    assert was_repaired(repository).exists() is is_damage


@pytest.mark.parametrize("small", ["index", "keys", "locks", "snapshots"])
@pytest.mark.parametrize("content", [b"", bytes(200)], ids=["empty", "zeros"])
async def test_the_repair_mends_each_kind_of_small_file(world, tmp_path, small, content):
    create_repository(folder := tmp_path / "vault")
    await back_up(kind := await add(world, repository=str(folder)))
    (bad := folder / small / ("0" * 64)).write_bytes(content)
    make_old(bad)
    if small == "index":
        with pytest.raises(StorageError, match="run 'pvesm repair vault'"):
            await kind.annotate(VOLUME, "before", None)
    await repair(kind, print)
    await kind.annotate(VOLUME, "after", None)
    assert not bad.exists() and [each.notes for each in await world.storages.content("vault")] == ["after"]


async def test_space_that_is_not_freed_run_after_run_is_a_problem_until_it_is(world, tmp_path):
    async def problems():
        return space_problems("n1", {"vault": await kind.failed_reclaims()})

    create_repository(folder := tmp_path / "vault")
    await back_up(kind := await add(world, repository=str(folder)))
    await kind.free(VOLUME, ANYTHING)
    (bad := folder / "index" / ("0" * 64)).touch()
    for _ in range(3):
        assert not await problems()
        with pytest.raises(StorageError, match="pvesm repair vault"):
            await kind.reclaim(print)
    assert await problems()
    bad.unlink()
    await kind.reclaim(print)
    assert not await problems()


async def test_a_repository_that_was_wiped_is_not_created_again_in_silence(world, tmp_path):
    (folder := tmp_path / "vault").mkdir()
    settings = {"type": "restic", "storage": "vault", "repository": str(folder), "password": PASSWORD}
    await world.call("POST", "/storage", settings | {"disable": "1"})
    await world.call("PUT", "/storage/vault", {"disable": "0"})
    await (kind := world.storages.get("vault")).catalog(create=True)
    await back_up(kind)
    assert not kind.take_warning()
    shutil.rmtree(folder)
    folder.mkdir()
    await kind.catalog(create=True)
    assert "was gone with all its backups" in kind.take_warning() and not kind.take_warning()
