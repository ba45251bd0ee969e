"""Tests how long a source stays open, and how a download ends."""

from __future__ import annotations

import asyncio
import itertools
from dataclasses import dataclass, field
from types import SimpleNamespace

import aiohttp
import pytest
from aiohttp.test_utils import RawTestServer
from driven_clock import elapse, settle

from kvorum.api.declaration import Identity, Streamed
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.server import replies
from kvorum.server.sockets import RECHECK_INTERVAL_S
from kvorum.workflows.file_restore import readers
from kvorum.workflows.file_restore.reader.protocol import Answer, OpenDisks
from kvorum.workflows.file_restore.sessions import END_S, IDLE_S, MAX_SESSIONS, MAX_TRANSFERS, Sessions
from kvorum.workflows.file_restore.sources import Name, Source

ROOT = SimpleNamespace(identity=Identity("root@pam"))


@dataclass(frozen=True)
class Counted(Source):
    events: list[str] = field(default_factory=list)
    delay: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def open(self, stack, readers, give_way):
        self.events.append("open")
        stack.callback(self.events.append, "close")
        async with self.delay:
            return self

    async def ask(self, request):
        return Answer()


@pytest.fixture
async def sessions():
    async with (made := Sessions(None)).running():
        yield made


async def test_a_source_opens_once_and_closes_when_nobody_asks(sessions: Sessions) -> None:
    source = Counted(ROOT, Name("a"), 0)
    async with source.delay:
        with pytest.raises(KvorumError) as raised:
            await sessions.entries(source, b"/", 0)
    assert raised.value.cause == ErrorCode.FILES_OPENING.cause()
    transfer = await sessions.begin(source, b"/", "zip", 60)
    for _ in range(3):
        await elapse(IDLE_S / 2)
        await sessions.read(transfer.id)
    assert source.events == ["open"]
    await elapse(IDLE_S + 1)
    assert source.events == ["open", "close"]
    with pytest.raises(KvorumError, match="again"):
        await sessions.read(transfer.id)


async def test_only_an_idle_source_makes_room_for_another(sessions: Sessions) -> None:
    further, *sources = (Counted(ROOT, Name("a"), number) for number in range(MAX_SESSIONS + 1))
    transfers = [await sessions.begin(each, b"/", "zip", 60) for each in sources]
    with pytest.raises(KvorumError, match="sources already"):
        await sessions.entries(further, b"/", 60)
    sessions.end(transfers[1].id)
    await sessions.entries(further, b"/", 60)
    await settle()
    assert [each for each in sources if "close" in each.events] == [sources[1]]


def of(user: str, number: int, token: str | None = None) -> Counted:
    return Counted(SimpleNamespace(identity=Identity(user, token)), Name("a"), number)


async def test_a_user_holds_two_sources_with_all_tokens_and_closes_only_own_ones(sessions: Sessions) -> None:
    await sessions.entries(others := of("bob@pve", 0), b"/", 60)
    first, second = of("ann@pve", 1), of("ann@pve", 2, "token")
    transfers = [await sessions.begin(each, b"/", "zip", 60) for each in (first, second)]
    for number in (0, 3):
        with pytest.raises(KvorumError, match="wait for one of your downloads"):
            await sessions.begin(of("ann@pve", number), b"/", "zip", 60)
    sessions.end(transfers[1].id)
    for number in (3, 0, 4, 5, 6):
        await sessions.entries(of("ann@pve", number), b"/", 60)
    await settle()
    assert (others.events, first.events, second.events) == (["open"], ["open"], ["open", "close"])


async def test_root_gets_a_source_while_others_keep_all_busy(sessions: Sessions) -> None:
    busy = [of(user, number) for number, user in enumerate(("ann@pve", "bob@pve") * 2)]
    for each in busy:
        await sessions.begin(each, b"/", "zip", 60)
    for other in (of("cy@pve", 7), of("root@pam", 7, "token")):
        with pytest.raises(
            KvorumError, match=r"4 sources already; try again later, or ask an administrator$"
        ):
            await sessions.entries(other, b"/", 60)
    await sessions.entries(idle := of("root@pam", 7), b"/", 60)
    await sessions.begin(of("root@pam", 8), b"/", "zip", 60)
    with pytest.raises(KvorumError, match="end a download of ann@pve, bob@pve"):
        await sessions.entries(of("root@pam", 9), b"/", 60)
    await settle()
    assert [each for each in (*busy, idle) if "close" in each.events] == [idle]


async def test_one_users_downloads_leave_a_source_open_to_others(sessions: Sessions) -> None:
    for _ in range(MAX_TRANSFERS):
        await sessions.begin(of("ann@pve", 0), b"/", "zip", 60)
    with pytest.raises(KvorumError, match="wait for one of them"):
        await sessions.begin(of("ann@pve", 0), b"/", "zip", 60)
    assert await sessions.read((await sessions.begin(of("bob@pve", 0), b"/", "zip", 60)).id) == Answer()


@pytest.mark.parametrize("lost", ["login", "right"])
async def test_a_download_that_nobody_reads_ends_with_its_users_right(lost: str) -> None:
    closed, revoked = asyncio.Event(), set[str]()

    def check(what: str) -> None:
        if what in revoked:
            raise PermissionDenied(what)

    async def check_rights() -> None:
        check("right")

    async def pieces():
        for piece in itertools.repeat(bytes(1 << 20)):
            yield piece

    async def handle(request):
        file = Streamed("a", None, pieces(), closed.set, check_rights)
        return await replies.streamed(request, file, lambda: check("login"))

    async with (
        RawTestServer(handle) as server,
        aiohttp.ClientSession() as client,
        client.get(server.make_url("/")) as answer,
    ):
        await elapse(2 * RECHECK_INTERVAL_S)
        assert not closed.is_set()
        revoked.add(lost)
        await elapse(RECHECK_INTERVAL_S)
        await closed.wait()
        with pytest.raises(aiohttp.ClientError):
            await answer.read()


@pytest.mark.parametrize("ending", ["complete", "fails", "client leaves"])
async def test_a_download_is_closed_and_never_only_seems_complete(ending: str) -> None:
    closed, has_begun = asyncio.Event(), asyncio.Event()

    async def pieces():
        yield b"start"
        await has_begun.wait()
        while ending == "client leaves":
            yield bytes(1 << 20)
            await asyncio.sleep(0)
        if ending == "fails":
            raise KvorumError("damaged")

    async def handle(request):
        return await replies.streamed(request, Streamed('ü"\n.html', None, pieces(), closed.set))

    async with RawTestServer(handle) as server, aiohttp.ClientSession() as client:
        async with client.get(server.make_url("/")) as answer:
            has_begun.set()
            assert answer.content_type == "application/octet-stream"
            assert answer.headers["Content-Disposition"].endswith("UTF-8''%C3%BC%22%0A.html")
            if ending == "complete":
                assert await answer.read() == b"start"
            elif ending == "fails":
                with pytest.raises(aiohttp.ClientError):
                    await answer.read()
        await closed.wait()


async def test_a_failover_waits_only_once_for_readers_that_hang(sessions: Sessions) -> None:
    ends, failover = asyncio.Event(), Operation(Kind.TAKE_OVER, 100, Origin.RECOVERY)

    class Hanging(Counted):
        async def open(self, stack, readers, give_way):
            stack.push_async_callback(ends.wait)
            return self

    for number in range(MAX_SESSIONS):
        await sessions.entries(Hanging(ROOT, Name(vmid=100, copy="a"), number), b"/", 60)
    try:
        first = asyncio.create_task(sessions.prepare(failover))
        await elapse(END_S + 1)
        second = asyncio.create_task(sessions.prepare(failover))
        await settle()
        assert second.done()
    finally:
        ends.set()
    await first


async def test_an_appliance_that_hangs_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(readers, "OPEN_S", 0)
    with pytest.raises(TimeoutError):
        await readers.started(["/bin/sleep", "inf"], OpenDisks("", "", [])).__aenter__()
