"""Tests the storage kind ``pbs`` through the API, against a strict test server."""

from __future__ import annotations

import asyncio
import datetime
import socket
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from backup_server import PASSWORD, SECRET, TOKEN, USER, BackupServer, Snapshot, backup_server
from permits import ANYTHING
from retention_marks import kept
from storage_api import ROUTER, World

from kvorum.api.declaration import Identity
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.ids import VolumeId
from kvorum.storage import StorageError, prune
from kvorum.storage.kinds.pbs import datastore
from kvorum.storage.kinds.pbs import server as connection
from kvorum.storage.kinds.pbs.catalog import (
    Label,
    Row,
    join_notes,
    label_in,
    parse_name,
    record_file,
    split_notes,
)
from kvorum.storage.model import Made, Verification, Volume

AT, NAME = 1773435604, "backup/vm/104/2026-03-13T21:00:04Z"
CONTENT = "/nodes/n1/storage/pbs/content"
CONFIG = {"qemu-server.conf": "name: web\n"}


@pytest.fixture
def world(tmp_path: Path) -> World:
    return World(tmp_path)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[BackupServer]:
    with backup_server(tmp_path / "server") as server:
        yield server


async def call(world: World, verb: str, path: str, parameters: dict[str, Any] | None = None) -> Any:
    return await world.call(verb, path, {key: str(value) for key, value in (parameters or {}).items()})


@pytest.mark.parametrize(("username", "password"), [(USER, PASSWORD), (TOKEN, SECRET)])
async def test_a_user_or_a_token_logs_in(
    world: World, server: BackupServer, username: str, password: str
) -> None:
    settings = server.settings(username=username, password=password, fingerprint=server.fingerprint.upper())
    login = {key: settings[key] for key in ("server", "port", "username", "password", "fingerprint")}
    found = await call(world, "GET", "/nodes/n1/scan/pbs", login)
    assert found == [{"store": "store1"}, {"store": "tapes", "comment": "off-site"}]
    await call(world, "POST", "/storage", settings)
    assert world.text("priv/storage/pbs.pw") == f"{password}\n" and password not in world.text("storage.cfg")
    for _ in range(2):
        status = await call(world, "GET", "/nodes/n1/storage/pbs/status")
        assert (status["active"], status["shared"], status["total"]) == (True, True, 1 << 40)
        server.tickets.clear()  # a ticket expires
    with pytest.raises(StorageError, match="rejects the"):
        await call(world, "PUT", "/storage/pbs", {"password": "wrong"})
    assert world.text("priv/storage/pbs.pw") == f"{password}\n"


@pytest.mark.parametrize(
    ("change", "sentence"),
    [
        ({"password": "wrong"}, "rejects the secret of the token 'backup@pbs!kvorum'; check it"),
        ({"username": USER}, "rejects the password of 'backup@pbs'; check it"),
        ({"password": ""}, "has no password"),
        ({"datastore": "other"}, "says: no such datastore 'other'"),
        ({"namespace": "site/b"}, "can't list namespace 'site/b' of datastore 'store1'"),
        ({"namespace": "../x"}, "key 'namespace': '../x' is not valid"),
        ({"datastore": "a/b"}, "key 'datastore'"),
        ({"username": "backup"}, "allowed: USER@REALM"),
        ({"fingerprint": "ab:cd"}, "32 pairs of hex digits"),
        ({"port": 65536}, "'65536' is not a port"),
        ({"content": "images"}, "can't store 'images'"),
    ],
)
async def test_a_storage_that_cannot_work_is_not_added(
    world: World, server: BackupServer, change: dict[str, object], sentence: str
) -> None:
    with pytest.raises(KvorumError) as refusal:
        await call(world, "POST", "/storage", server.settings(**change))
    assert sentence in str(refusal.value) and SECRET not in str(refusal.value)
    assert world.text("storage.cfg") is None and world.text("priv/storage/pbs.pw") is None


@pytest.mark.parametrize("fingerprint", ["", ":".join(["ab"] * 32)])
async def test_nothing_is_sent_to_an_unknown_certificate(
    world: World, server: BackupServer, fingerprint: str
) -> None:
    with pytest.raises(StorageError, match=f"password was not sent; .* fingerprint {server.fingerprint}"):
        await call(world, "POST", "/storage", server.settings(fingerprint=fingerprint))
    assert server.requests == []


async def test_a_trusted_certificate_needs_no_fingerprint(
    world: World, server: BackupServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(server.folder / "certificate.pem"))
    with pytest.raises(StorageError, match="no trusted authority"):  # it is for another name
        await call(world, "POST", "/storage", server.settings(fingerprint=""))
    await call(world, "POST", "/storage", server.settings(fingerprint="", server="localhost"))
    assert "pbs: pbs" in world.text("storage.cfg")


async def test_a_stored_secret_goes_to_no_other_certificate(world: World, server: BackupServer) -> None:
    await call(world, "POST", "/storage", server.settings())
    change = [("fingerprint", ":".join(["ab"] * 32))]
    with pytest.raises(ParameterError, match="enter it again"):
        await world.caller.call(ROUTER.match("PUT", "/storage/pbs"), Identity("anna@pve"), change)


async def test_a_storage_of_proxmox_ve_works(world: World, server: BackupServer) -> None:
    await world.store.write(
        "storage.cfg", server.section(**{"content": "backup", "prune-backups": "keep-all=1"})
    )
    await world.store.write("priv/storage/pbs.pw", f"{SECRET}\n")
    assert await call(world, "GET", CONTENT) == []


async def test_the_list_has_the_complete_backups_of_the_namespace(world: World, server: BackupServer) -> None:
    await call(world, "POST", "/storage", server.settings(namespace="site/a"))
    for key in (
        ("", "vm", "105"),
        ("site/a", "host", "106"),
        ("site/a", "vm", "web"),
        ("site/a", "ct", "103"),
    ):
        server.plant((*key, AT), CONFIG)
    server.plant(("site/a", "vm", "104", 1 << 60), CONFIG)
    server.plant(("site/a", "vm", "104", AT), CONFIG).verified = "failed"
    server.snapshots["site/a", "vm", "104", AT + 9] = Snapshot()
    container, backup = await call(world, "GET", CONTENT)
    assert (backup.volid, backup.format, backup.vmid, backup.ctime) == (f"pbs:{NAME}", "pbs-vm", 104, AT)
    assert backup.verification.state == "failed" and container.format == "pbs-ct"
    assert await call(world, "GET", CONTENT, {"vmid": 104}) == [backup]
    kind = world.storages.get("pbs")
    for name, sentence in {
        container.volid: r"\(pxar\), .* back the container up to a directory or a share",
        "pbs:backup/vm/104/2026-03-13T21:00:13Z": "does not exist",
        "pbs:backup/vm/104/today": "is not the name of a backup",
    }.items():
        with pytest.raises(StorageError, match=sentence):
            await kind.snapshot_of(VolumeId.parse(name))


async def test_a_vm_that_kvorum_has_created_owns_no_backup_of_proxmox_ve(
    world: World, server: BackupServer
) -> None:
    await call(world, "POST", "/storage", server.settings())
    await world.store.write("nodes/n1/qemu-server/104.conf", "name: new\n")
    server.plant(("", "vm", "104", AT), CONFIG)
    assert not (await world.storages.content("pbs"))[0].earlier, "a VM that has moved in keeps its backups"
    await world.store.write("identities/104", f"{AT - 60}-00112233445566ff\n")
    assert (await world.storages.content("pbs"))[0].earlier, "the old cluster still backs up its own VM 104"


async def test_notes_protection_and_test_results_are_kept_on_the_server(
    world: World, server: BackupServer
) -> None:
    await call(world, "POST", "/storage", server.settings(username=USER, password=PASSWORD))
    snapshot, volume, kind = (
        server.plant(("", "vm", "104", AT), CONFIG),
        VolumeId("pbs", NAME),
        world.storages.get("pbs"),
    )
    await call(world, "PUT", f"{CONTENT}/{volume}", {"notes": "eins\nzwö", "protected": 1})
    assert (snapshot.notes, snapshot.protected) == ("eins\nzwö", True)
    await kind.save_verification(volume, result := Verification(state="ok", time=AT + 60, text="it booted"))
    await call(world, "PUT", f"{CONTENT}/{NAME}", {"notes": "one\ntwo"})
    (listed,) = await call(world, "GET", CONTENT)
    assert (listed.notes, listed.verification.state, listed.verification.time) == ("one", "ok", AT + 60)
    details = await call(world, "GET", f"{CONTENT}/{volume}")
    assert (details["notes"], details["verification"]) == ("one\ntwo", result)
    with pytest.raises(StorageError, match="is protected; remove its protection first"):
        await kind.free(volume, ANYTHING)
    await call(world, "PUT", f"{CONTENT}/{volume}", {"protected": 0})
    assert (await kind.free(volume, ANYTHING), await kind.free(volume, ANYTHING), server.snapshots) == (
        True,
        False,
        {},
    )


async def test_a_silent_server_is_remembered_and_occupies_no_shared_thread(
    world: World, server: BackupServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "CONNECT_DEADLINE_S", 0.3)
    monkeypatch.setattr(datastore, "SLOW_S", 0.1)
    with socket.create_server(("127.0.0.1", 0), backlog=64) as silent:
        await world.store.write("storage.cfg", server.section(port=silent.getsockname()[1]))
        await world.store.write("priv/storage/pbs.pw", SECRET)
        status = await call(world, "GET", "/nodes/n1/storage/pbs/status")
        assert not status["active"] and "check that" in status["error"]
        monkeypatch.setattr(connection, "CONNECT_DEADLINE_S", 600.0)
        waiting = [asyncio.create_task(world.storages.get("pbs").activate()) for _ in range(40)]
        await asyncio.sleep(0)
        with pytest.raises(StorageError, match="no answer in time"):
            await call(world, "GET", CONTENT)
        assert await asyncio.to_thread(int, "1") and not any(task.done() for task in waiting)
    assert all(
        isinstance(each, StorageError) for each in await asyncio.gather(*waiting, return_exceptions=True)
    )


@pytest.mark.parametrize("notes", ["", "a\nb", "a\n[test] b", "[test ok 2026-03-13T21:00:04Z] forged"])
def test_notes_and_results_do_not_mix(notes: str) -> None:
    result = Verification(state="failed", time=AT, text="no boot")
    assert split_notes(join_notes(notes, result)) == (notes, result)
    text, found = split_notes(join_notes(notes, None))
    assert (text.strip(), found) == (notes, None)


def test_the_label_is_a_stored_format() -> None:
    label = Label(12, "0123456789abcdef", "1773435604-00112233445566ff")
    assert label.file == "kvorum-12-0123456789abcdef-1773435604-00112233445566ff.blob"
    assert label_in(["fw.conf.blob", label.file]) == label
    assert label_in([label._replace(identity="../x").file]) == label._replace(identity="")


@pytest.mark.parametrize(
    "rest", ["0104/2026-03-13T21:00:04Z", "104/2026-3-13T21:00:04Z", "104/2026-02-30T21:00:04Z"]
)
def test_a_backup_has_only_one_name(rest: str) -> None:
    assert parse_name(f"backup/vm/{rest}") is None and str(parse_name(NAME)) == NAME


def test_the_newest_backup_is_kept_in_the_hour_that_the_clocks_repeat(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    names = [f"pbs:backup/vm/104/2026-10-25T{at}:00Z" for at in ("00:45", "01:15")]
    volumes = [Volume(volid=name, content="backup", format="pbs-vm", size=1) for name in names]
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        stays = kept(volumes, {"keep-last": 1})
        newest = prune.parse_backup_name(names[1])[2].timestamp()
    time.tzset()
    assert stays == [names[1]]
    assert newest == datetime.datetime(2026, 10, 25, 1, 15, tzinfo=datetime.UTC).timestamp()


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_backups_record_is_read_from_a_files_name(is_damaged: bool) -> None:
    made = Made(order=12, time=11, owner="0123456789abcdef", rescue=7)
    name = record_file(made).replace("12-", "x-" if is_damaged else "12-")
    row = Row(backup_type="vm", backup_id="100", backup_time=5, size=1, files=["index.json.blob", name])
    volume = row.volume("pbs")
    assert (volume.made, volume.unreadable) == ((None, "record") if is_damaged else (made, None))
    assert row.label is None, "an earlier release must not take the record for a label"
