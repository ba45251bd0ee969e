"""Tests that a new file appears on a storage either complete or not at all."""

import hashlib
from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from aiohttp import web
from memory_store import MemoryStore

from kvorum.core.errors import ParameterError
from kvorum.core.ids import VolumeId
from kvorum.core.paths import Paths
from kvorum.storage import StorageError, Storages
from kvorum.storage.arrival import IncomingFile, destination_of, file_name
from kvorum.storage.download_rights import is_external_address
from kvorum.storage.fetch import fetching, query_file_info, redact_url
from kvorum.storage.half_made import IncompleteVolumes
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.kinds.registry import entry_of

DATA = b"0123456789" * 300_000


async def chunks(data: bytes = DATA, fail: bool = False) -> AsyncIterator[bytes]:
    for at in range(0, len(data), 65536):
        yield data[at : at + 65536]
    if fail:
        raise ParameterError({}, "the client is gone")


def incoming_file(path: Path, algorithm: str | None = None) -> IncomingFile:
    """Returns an ``IncomingFile`` whose intent log is beside its target folder."""
    root = path.parent.with_name(f"{path.parent.name}.node")
    storages = Storages(MemoryStore("n1"), Paths.under(root), ())
    return IncomingFile(path, IncompleteVolumes(storages, root / "notes"), algorithm)


def file_names(folder: Path) -> list[str]:
    return sorted(path.name for path in folder.iterdir()) if folder.exists() else []


async def test_a_file_is_visible_only_when_it_is_complete(tmp_path: Path) -> None:
    path = tmp_path / "iso" / "x.iso"
    arrival = incoming_file(path, "sha256")
    assert await arrival.receive(chunks()) == len(DATA)
    assert not path.exists()
    await arrival.commit(hashlib.sha256(DATA).hexdigest().upper())
    assert path.read_bytes() == DATA and file_names(path.parent) == ["x.iso"]
    assert path.stat().st_mode & 0o777 == 0o644, "guests' QEMUs read it under a uid of their own"


async def test_a_wrong_checksum_names_both_and_leaves_nothing(tmp_path: Path) -> None:
    arrival = incoming_file(tmp_path / "x.iso", "md5")
    await arrival.receive(chunks(b"abc"))
    with pytest.raises(StorageError, match="md5 is '900150983cd24fb0d6963f7d28e17f72', expected 'dead'"):
        await arrival.commit("dead")
    assert file_names(tmp_path) == []


async def test_a_client_that_goes_away_leaves_nothing(tmp_path: Path) -> None:
    with pytest.raises(ParameterError):
        await incoming_file(tmp_path / "x.iso").receive(chunks(fail=True))
    assert file_names(tmp_path) == []


async def test_an_existing_file_is_kept_unless_replacing_is_requested(tmp_path: Path) -> None:
    (tmp_path / "x.iso").write_text("old")
    second = incoming_file(tmp_path / "x.iso")
    await second.receive(chunks(b"new"))
    with pytest.raises(StorageError, match="already exists"):
        await second.commit()
    assert (tmp_path / "x.iso").read_text() == "old" and file_names(tmp_path) == ["x.iso"]
    third = incoming_file(tmp_path / "x.iso")
    await third.receive(chunks(b"new"))
    await third.commit(check_replacing=AsyncMock())
    assert (tmp_path / "x.iso").read_text() == "new"


@pytest.mark.parametrize(
    ("raw_name", "name"),
    [
        ("x.iso", "x.iso"),
        ("../../etc/x y.ISO", "x_y.ISO"),
        ("C:\\d\\ü.img", "_.img"),
        ("a/.b/x.iso", "x.iso"),
    ],
)
def test_a_name_is_sanitized(raw_name: str, name: str) -> None:
    assert file_name("iso", raw_name) == name


@pytest.mark.parametrize(
    ("content", "name"), [("import", "X.OVA"), ("import", "D.QCOW2"), ("vztmpl", "a.TAR.GZ")]
)
def test_a_names_extension_may_be_uppercase(content: str, name: str) -> None:
    assert file_name(content, name) == name


@pytest.mark.parametrize(
    "raw_name", ["", ".iso", "..", "../..", "x", "x.iso/", ".hidden.iso", "x.tar.gz", "-x.iso"]
)
def test_an_invalid_name_is_refused(raw_name: str) -> None:
    with pytest.raises(ParameterError, match=r"Parameter verification failed"):
        file_name("iso", raw_name)


def test_only_the_storages_content_types_are_accepted(tmp_path: Path) -> None:
    storage = DirectoryStorage(entry_of("dir", "local", {"path": str(tmp_path), "content": "images"}))
    with pytest.raises(StorageError, match="does not allow content 'iso'"):
        destination_of(storage, "iso", "x.iso")


async def test_an_incomplete_file_is_not_listed(tmp_path: Path) -> None:
    storage = DirectoryStorage(entry_of("dir", "local", {"path": str(tmp_path), "content": "iso"}))
    volume, path = destination_of(storage, "iso", "x.iso")
    assert volume == VolumeId("local", "iso/x.iso")
    arrival = incoming_file(path)
    await arrival.receive(chunks(b"abc"))
    assert storage.list_blocking() == []
    await arrival.commit()
    assert [v.volid for v in storage.list_blocking()] == ["local:iso/x.iso"]


@pytest.fixture
async def server() -> AsyncIterator[str]:
    """A web server that serves ``/x.iso``, and ``/round``, which redirects to itself."""

    async def file(request: web.Request) -> web.Response:
        return web.Response(body=DATA, content_type="application/x-iso9660-image")

    async def round(request: web.Request) -> web.Response:
        raise web.HTTPFound("/round")

    app = web.Application()
    app.add_routes([web.get("/x.iso", file), web.get("/round", round)])
    runner = web.AppRunner(app)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    assert site._server is not None
    yield f"http://127.0.0.1:{site._server.sockets[0].getsockname()[1]}"  # type: ignore[attr-defined]
    await runner.cleanup()


async def test_a_file_is_fetched_and_its_progress_reported(server: str, tmp_path: Path) -> None:
    offer = await query_file_info(f"{server}/x.iso", True)
    assert offer == ("x.iso", "application/x-iso9660-image", len(DATA), 0)
    progress: list[float] = []
    arrival = incoming_file(tmp_path / "x.iso", "sha1")
    async with fetching(f"{server}/x.iso", True, "", progress.append) as (_, chunks):
        await arrival.receive(chunks)
    await arrival.commit(hashlib.sha1(DATA).hexdigest())
    assert (tmp_path / "x.iso").read_bytes() == DATA and progress[-1] == 1.0


@pytest.mark.parametrize(
    ("path", "message"), [("/none.iso", "answered 404"), ("/round", "redirects more than 5 times")]
)
async def test_a_url_without_a_file_is_named(server: str, path: str, message: str) -> None:
    with pytest.raises(StorageError, match=message):
        async with fetching(f"{server}{path}", True):
            pass
    with pytest.raises(StorageError, match="can't be downloaded"):
        await query_file_info("http://127.0.0.1:1/x.iso", True)


async def test_a_forbidden_address_is_not_contacted(server: str) -> None:
    checked: list[str] = []

    def is_allowed(address: str) -> bool:
        checked.append(address)
        return False

    for path in ("x.iso", "round"):
        with pytest.raises(StorageError, match=r"leads to 127\.0\.0\.1, which is .* only root"):
            await query_file_info(f"{server}/{path}", True, is_allowed=is_allowed)
    assert checked == ["127.0.0.1"] * 2


@pytest.mark.parametrize(
    ("address", "outside"),
    [
        ("192.0.2.7", True), ("2001:db8::7", True), ("127.0.0.1", False), ("::1", False),
        ("127.9.9.9", False), ("::ffff:127.0.0.1", False), ("169.254.1.1", False), ("fe80::1%eth0", False),
        ("0.0.0.0", False),
        ("10.0.0.1", False), ("::ffff:10.0.0.1", False), ("10.0.0.2", True),
    ],
)  # fmt: skip
def test_local_addresses_and_the_clusters_are_not_outside(address: str, outside: bool) -> None:
    assert is_external_address(address, {"10.0.0.1"}) is outside


def test_a_password_in_a_url_is_not_shown() -> None:
    assert redact_url("https://bob:secret@example.com:8443/a.iso?b=1") == "https://example.com:8443/a.iso?b=1"
    assert redact_url("http://example.com/a") == "http://example.com/a"
