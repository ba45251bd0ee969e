"""Keeps a source open between requests, because opening it takes long. Users of one source share a session.

A session keeps its source from being pruned. It gives way to a user's deletion unless a transfer is under
way, and always to an operation that needs the guest's disks, such as a failover.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections import Counter
from collections.abc import AsyncIterator, Iterator

import msgspec

from kvorum.api.declaration import ROOT
from kvorum.core import clock
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestLocked
from kvorum.core.reconciler import Reconciler, running
from kvorum.guests.model.gate import Kind, Operation, Participant
from kvorum.workflows.file_restore.reader.protocol import Answer, Begin, End, Entry, Form, List, Read, Request
from kvorum.workflows.file_restore.readers import Readers
from kvorum.workflows.file_restore.sources import NEED_THE_DISKS, Source

IDLE_S = 300.0
ANSWER_S = 600.0
"""How long a reader that has opened its source may take for one request."""
MAX_SESSIONS = 4
"""Root gets one more if others keep all of them busy."""
MAX_SESSIONS_OF_USER = 2
"""This does not apply to root."""
MAX_TRANSFERS = 16
"""The limit for one user in one session."""
END_S = 15.0
"""How long all operations together wait for a session to end."""


class Transfer(msgspec.Struct, frozen=True, kw_only=True):
    """A file or a folder that is being sent. Nodes exchange it, so fields may only be added."""

    id: str
    size: int | None = None
    """The size of a single file."""
    warnings: list[str] = []


def _user_of(source: Source) -> str:
    """Returns whose limits a request counts for. Tokens count for their user, but none counts as root."""
    identity = source.ctx.identity
    return identity.name if identity.user == ROOT else identity.user


class _Session:
    """One task opens the source, passes the requests to the reader in turn, and closes the source."""

    def __init__(self, source: Source, readers: Readers) -> None:
        self.source = source
        self.used_at = clock.now()
        self.waiting = 0
        self.transfers: dict[str, contextlib.ExitStack] = {}
        self.uses = Counter[str]()
        """Has each user who holds the session, with the number of their requests and transfers under way."""
        self.failure: Exception | None = None
        self._requests = asyncio.Queue[tuple[Request, asyncio.Future[Answer]]]()
        self._given_up_at: float | None = None
        self._opened = asyncio.Future[None]()
        self.task = asyncio.create_task(self._run(readers), name="restore of single files")

    @property
    def is_busy(self) -> bool:
        return any(self.uses.values())

    @contextlib.contextmanager
    def used_by(self, user: str) -> Iterator[None]:
        self.uses[user] += 1
        try:
            yield
        finally:
            self.uses[user] -= 1

    async def until_open(self, wait_s: float) -> None:
        await self._wait(self._opened, wait_s)
        if not self._opened.done():
            raise KvorumError("the files are still being opened; ask again").because(ErrorCode.FILES_OPENING)

    def send(self, request: Request) -> asyncio.Future[Answer]:
        self._requests.put_nowait((request, future := asyncio.Future[Answer]()))
        return future

    async def ask(self, request: Request) -> Answer:
        await self._wait(future := self.send(request), None)
        if error := future.result().error:
            raise KvorumError(error)
        return future.result()

    def stop(self, reason: str) -> None:
        if self.failure is None:
            self.failure = KvorumError(f"reading the files was stopped, because {reason}; try again")
            self.task.cancel()

    async def give_way(self, is_urgent: bool) -> None:
        if is_urgent or not self.transfers:
            self.stop("another operation needs the disks")
            self._given_up_at = self._given_up_at or clock.now() + END_S
            if (rest_s := self._given_up_at - clock.now()) > 0:
                await asyncio.wait([self.task], timeout=rest_s)

    async def _wait(
        self, future: asyncio.Future[None] | asyncio.Future[Answer], wait_s: float | None
    ) -> None:
        self.waiting += 1
        try:
            await asyncio.wait([future, self.task], timeout=wait_s, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self.waiting, self.used_at = self.waiting - 1, clock.now()
        if self.failure is not None:
            raise self.failure

    async def _run(self, readers: Readers) -> None:
        async with contextlib.AsyncExitStack() as stack:
            try:
                reader = await self.source.open(stack, readers, self.give_way)
                self._opened.set_result(None)
                while self.failure is None:
                    request, future = await self._requests.get()
                    async with asyncio.timeout(ANSWER_S):
                        answer = await reader.ask(request)
                    self.source.check()
                    future.set_result(answer)
            except OSError as error:
                reason = error.strerror or "no answer in time"
                self.failure = KvorumError(f"the files can't be read ({reason}); check their storage")
            except Exception as error:
                self.failure = error  # the requests raise it
            finally:
                for hold in self.transfers.values():
                    hold.close()


class Sessions(Participant):
    """This node's sessions. The methods raise ``KvorumError``.

    If a source is not open after ``wait_s``, the error's code is ``FILES_OPENING``, and the opening goes on.
    """

    def __init__(self, readers: Readers) -> None:
        self._readers = readers
        self._sessions: list[_Session] = []
        self._sweeper = Reconciler("restores of single files", self._end_idle)

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """End idle sessions while the context is open, and all of them afterwards."""
        try:
            async with running(self._sweeper):
                yield
        finally:
            await asyncio.gather(*(each.give_way(True) for each in self._sessions))

    async def entries(
        self, source: Source, path: bytes, wait_s: float, warnings: list[str] | None = None
    ) -> list[Entry]:
        """List a folder. ``warnings`` gets a sentence if the files of an empty folder may be elsewhere."""
        with (session := self._session_of(source)).used_by(_user_of(source)):
            await session.until_open(wait_s)
            answer = await session.ask(List(path))
        if warnings is not None:
            warnings += answer.warnings
        return answer.entries

    async def begin(self, source: Source, path: bytes, form: Form, wait_s: float) -> Transfer:
        """Begin a transfer. The caller must ``end`` it."""
        session, id, user = self._session_of(source), secrets.token_hex(8), _user_of(source)
        if session.uses[user] >= MAX_TRANSFERS:
            raise KvorumError(f"you have {MAX_TRANSFERS} downloads from this source; wait for one of them")
        session.transfers[id] = hold = contextlib.ExitStack()
        hold.enter_context(session.used_by(user))
        try:
            hold.enter_context(source.in_transfer())
            await session.until_open(wait_s)
            answer = await session.ask(Begin(id, path, form))
        except BaseException:
            self.end(id)
            raise
        size = next((each.size for each in answer.entries if each.type == "f"), None)
        return Transfer(id=id, size=size, warnings=answer.warnings)

    async def read(self, id: str) -> Answer:
        """Returns a transfer's next piece, which may be empty."""
        for session in self._sessions:
            if id in session.transfers:
                return await session.ask(Read(id))
        raise KvorumError("the transfer was interrupted; start it again")

    def end(self, id: str) -> None:
        """End a transfer, whether it is complete or not."""
        for session in self._sessions:
            if (hold := session.transfers.pop(id, None)) is not None:
                hold.close()
                session.send(End(id))

    async def prepare(self, operation: Operation) -> None:
        own = [e for e in self._sessions if e.source.name.vmid == operation.vmid and not e.task.done()]
        for session in own:
            name = session.source.name
            if operation.kind is Kind.DELETE_SNAPSHOT and session.transfers:
                raise GuestLocked(
                    f"files are being read from '{name.snapshot or name.copy}'; try again afterwards"
                ).because(ErrorCode.GUEST_BUSY, vmid=operation.vmid)
        if operation.kind in NEED_THE_DISKS:
            await asyncio.gather(*(each.give_way(True) for each in own))

    def _session_of(self, source: Source) -> _Session:
        user, key = _user_of(source), (source.name, source.version)
        session = next((e for e in self._alive() if (e.source.name, e.source.version) == key), None)
        if user != ROOT and (session is None or user not in session.uses):
            self._keep_to_limit(user)
        if session is None:
            self._make_room(user)
            self._sessions.append(session := _Session(source, self._readers))
            session.task.add_done_callback(lambda _: self._sweeper.wake())
            self._sweeper.wake()
        return session

    def _alive(self) -> list[_Session]:
        """Returns the sessions that have not ended, the least recently used first."""
        return sorted((e for e in self._sessions if e.failure is None), key=lambda each: each.used_at)

    def _keep_to_limit(self, user: str) -> None:
        """Take an idle session from a user who wants one too many."""
        if len(own := [each for each in self._alive() if user in each.uses]) < MAX_SESSIONS_OF_USER:
            return
        if (idle := next((each for each in own if not each.uses[user]), None)) is None:
            raise KvorumError(
                f"you read files from {MAX_SESSIONS_OF_USER} sources on this node already; wait for one of "
                "your downloads, or cancel it"
            )
        del idle.uses[user]
        if not idle.uses:
            idle.stop("others were opened")

    def _make_room(self, user: str) -> None:
        """End idle sessions until another one may begin."""
        alive = self._alive()
        busy, idle = [e for e in alive if e.is_busy], [e for e in alive if not e.is_busy]
        users = sorted({name for each in busy for name, count in each.uses.items() if count})
        if len(busy) >= MAX_SESSIONS and (user != ROOT or ROOT in users):
            advice = f"end a download of {', '.join(users)}" if user == ROOT else "ask an administrator"
            raise KvorumError(
                f"the node reads files from {len(busy)} sources already; try again later, or {advice}"
            )
        for each in idle[: max(0, len(alive) + 1 - MAX_SESSIONS)]:
            each.stop("others were opened")

    async def _end_idle(self) -> float | None:
        """An ended session stays for a while if it has transfers, so that they learn the reason."""
        rests = {e: IDLE_S if e.waiting else e.used_at + IDLE_S - clock.now() for e in self._sessions}
        for session in (each for each, rest in rests.items() if rest <= 0):
            session.stop("nobody has asked for them")
        self._sessions = [e for e, rest in rests.items() if not e.task.done() or (e.transfers and rest > 0)]
        return min((rests[each] for each in self._sessions if rests[each] > 0), default=None)
