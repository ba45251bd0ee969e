"""Sends commands to a guest's agent (qemu-guest-agent), one at a time and with deadlines.

A command raises ``AgentAbsent`` (a ``GuestError``) if no agent answers, and a plain ``GuestError`` if the
agent refuses or is too slow. The guest is not trusted, so the size of an answer and the wait for it are
limited. Each command is preceded by ``guest-sync-delimited``, which lets us skip late answers to earlier
commands (see the protocol of QEMU's guest agent).
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
from collections.abc import Mapping
from pathlib import Path

import msgspec

from kvorum.core.guest_errors import AgentAbsent, GuestError
from kvorum.core.limited import decode_json

SYNC_S = 3.0
DEADLINE_S = 10.0
ERROR_WAIT_S = 5.0
"""How long to wait for an error after a command such as ``guest-shutdown``, which is silent on success."""
_ANSWER_BYTES = 32 << 20
_DELIMITER = b"\xff"


class AgentChannel:
    """The channel to one guest's agent."""

    def __init__(self, path: Path, *, sync_s: float = SYNC_S) -> None:
        """An agent that is silent for ``sync_s`` seconds counts as absent."""
        self._path = path
        self._sync_s = sync_s
        self._lock = asyncio.Lock()

    async def execute(
        self, command: str, arguments: Mapping[str, object] | None = None, *, deadline_s: float = DEADLINE_S
    ) -> object:
        """Run a command and return its answer.

        Raises ``GuestError`` if no agent answers, or if the agent refuses the command or takes too long.
        """
        return await self._session(command, arguments, deadline_s, expects_answer=True)

    async def execute_without_reply(
        self,
        command: str,
        arguments: Mapping[str, object] | None = None,
        *,
        deadline_s: float = ERROR_WAIT_S,
    ) -> None:
        """Run a command such as ``guest-shutdown``, which the agent answers only if it fails.

        The command counts as successful when QEMU exits, or when the deadline passes without an error. Raises
        ``GuestError`` if the agent is not running or refuses the command.
        """
        await self._session(command, arguments, deadline_s, expects_answer=False)

    async def _session(
        self, command: str, arguments: Mapping[str, object] | None, deadline_s: float, *, expects_answer: bool
    ) -> object:
        async with self._lock:
            try:
                async with asyncio.timeout(SYNC_S):
                    reader, writer = await asyncio.open_unix_connection(self._path, limit=_ANSWER_BYTES)
            except (OSError, TimeoutError) as error:
                raise _absent() from error
            try:
                await self._synchronise(reader, writer)
                writer.write(_request(command, arguments))
                if writer.is_closing():
                    await writer.drain()  # raises the reason why the command was not sent
                try:
                    async with asyncio.timeout(deadline_s):
                        return _result(command, await reader.readuntil(b"\n"))
                except (TimeoutError, ConnectionError, asyncio.IncompleteReadError) as error:
                    if not expects_answer:
                        return None
                    if not isinstance(error, TimeoutError):
                        raise
                    raise GuestError(
                        f"the guest agent did not answer '{command}' within {deadline_s:g} s"
                    ) from None
            except (OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError) as error:
                raise GuestError(
                    f"the connection to the guest agent was lost during '{command}': {error}"
                ) from error
            finally:
                writer.transport.abort()  # ``close`` would wait for a guest that does not read
                with contextlib.suppress(OSError):
                    await writer.wait_closed()

    async def _synchronise(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Skip late answers to earlier commands."""
        number = secrets.randbelow(1 << 31)
        writer.write(_DELIMITER + _request("guest-sync-delimited", {"id": number}))
        try:
            async with asyncio.timeout(self._sync_s):
                while True:
                    await reader.readuntil(_DELIMITER)
                    line = await reader.readuntil(b"\n")
                    if _result("guest-sync-delimited", line) == number:
                        return
        except TimeoutError:
            raise _absent() from None


def _absent() -> AgentAbsent:
    return AgentAbsent("QEMU guest agent is not running")


def _request(command: str, arguments: Mapping[str, object] | None) -> bytes:
    return msgspec.json.encode({"execute": command, "arguments": dict(arguments or {})}) + b"\n"


def _result(command: str, line: bytes) -> object:
    try:
        answer = decode_json(line)
    except ValueError as error:
        raise GuestError(f"the guest agent answered '{command}' with {error}") from error
    if isinstance(answer, dict) and "return" in answer:
        return answer["return"]
    refusal = answer.get("error") if isinstance(answer, dict) else None
    reason = refusal.get("desc") if isinstance(refusal, dict) else None
    raise GuestError(f"the guest agent refused '{command}': {str(reason or 'no reason given')[:500]}")
