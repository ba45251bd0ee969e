"""Calls a certificate authority (CA), with a deadline for each call.

    async with connected(store, account.directory) as authority:
        await authority.log_in(account)
        await authority.call("revoke the certificate", "revoke", pem)

The calls are the methods of ``worker.Session``. Leaving the block kills the worker's process.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator
from typing import Any

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from kvorum.api.declaration import TaskLog
from kvorum.core import clock, programs
from kvorum.core.connection_errors import without_secrets
from kvorum.core.errors import KvorumError
from kvorum.core.programs import PIPE, Process
from kvorum.node.acme.accounts import Account
from kvorum.node.acme.retry_after import Busy
from kvorum.store import Store
from kvorum.store.options import cluster_option

DIRECTORY_S = 25.0
"""The limit for the directory. An API request may wait for it."""
CALL_S = 300.0
"""The limit for every other call, which includes the CA's time to validate and to issue."""
LONGEST_WAIT_S, WAITS = 300, 5
"""How long and how often a task waits in one call when the CA asks for a pause."""
_MAX_ANSWER_BYTES = 1 << 18


class Authority:
    """A connection to a CA. Only a task, which has a ``log``, waits for a busy CA."""

    def __init__(self, directory: str, process: Process, log: TaskLog | None) -> None:
        self._directory, self._process, self._log = without_secrets(directory), process, log
        self.meta: dict[str, Any] = {}
        """What the CA's directory says about it, such as ``termsOfService``."""

    async def call(self, purpose: str, *call: object, deadline_s: float = CALL_S) -> Any:
        """Returns a call's result. Raises ``KvorumError``, whose text begins with "can't ``purpose``"."""
        for _ in range(WAITS):
            try:
                return await self._call(purpose, call, deadline_s)
            except Busy as busy:
                if self._log is None or busy.retry_s > LONGEST_WAIT_S:
                    raise
                self._log.line(f"The CA is busy; waiting {busy.retry_s} s, as it asks")
                await clock.sleep(busy.retry_s)
        return await self._call(purpose, call, deadline_s)

    async def _call(self, purpose: str, call: tuple[object, ...], deadline_s: float) -> Any:
        try:
            async with asyncio.timeout(deadline_s):
                self._process.stdin.write(json.dumps(call).encode() + b"\n")
                line = await self._process.stdout.readline()
            answer = json.loads(line) if line else {"error": "the process that talks to the CA has ended"}
        except TimeoutError:
            answer = {"error": f"no result within {deadline_s:g} s"}
        except ValueError:
            answer = {"error": "the answer is too large"}
        if "error" in answer:
            message = f"can't {purpose} at {self._directory}: {answer['error']}"
            if retry_s := int(answer.get("retry_s", 0)):
                raise Busy(f"{message}; the CA asks for a pause of {retry_s} s", retry_s)
            raise KvorumError(message)
        return answer["result"]

    async def log_in(self, account: Account) -> None:
        """Make the further calls in the name of an account."""
        await self.call("use the account's key", "log_in", account.key, account.location)


@contextlib.asynccontextmanager
async def connected(store: Store, directory: str, log: TaskLog | None = None) -> AsyncIterator[Authority]:
    """Read a CA's directory, through the cluster's ``http_proxy`` if it has one. Raises ``KvorumError``."""
    async with Process(programs.worker("kvorum.node.acme.worker"), _MAX_ANSWER_BYTES, stdin=PIPE) as process:
        authority, proxy = Authority(directory, process, log), cluster_option(store, "http_proxy")
        authority.meta = await authority.call(
            "reach the CA", "connect", directory, proxy, deadline_s=DIRECTORY_S
        )
        yield authority


def new_key() -> tuple[ec.EllipticCurvePrivateKey, str]:
    """Returns a new key for an account or a certificate, and its PEM form."""
    key = ec.generate_private_key(ec.SECP256R1())
    form = (serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return key, key.private_bytes(*form).decode()
