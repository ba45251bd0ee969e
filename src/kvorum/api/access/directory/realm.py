"""Checks passwords against an LDAP or Active Directory server.

Each realm has its own thread pool, so a slow server does not block logins to other realms.
"""

from __future__ import annotations

import asyncio
import functools
import logging
import math
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from typing import Any

from kvorum.api.access.directory import client
from kvorum.api.access.directory.client import FoundGroup, FoundUser
from kvorum.api.access.directory.link import Unreachable, connected
from kvorum.api.access.directory.settings import Directory
from kvorum.api.access.files.domains_cfg import RealmEntry
from kvorum.api.access.realms import Realm
from kvorum.core.errors import AuthenticationError, DeadlineExceeded, KvorumError
from kvorum.core.limited import Allowance, TooLarge

LOGIN_TIMEOUT_S = 25.0
"""This leaves time for the second server after the first has been silent for ``client.TIMEOUT_S``."""
READ_TIMEOUT_S = 900.0
MAX_LOGIN_BYTES, MAX_READ_BYTES = 1 << 20, 128 << 20
"""How much a server may send for a login, and for the list of all users and groups."""
AVOID_S = 300.0
"""For this many seconds, a server that has failed is asked last, so that not every login waits for it."""
_failed_at: dict[str, float] = {}
"""When each server last failed, by URL."""
_THREADS_PER_REALM = 4
_log = logging.getLogger(__name__)


class DirectoryRealm(Realm):
    """A realm of type ``ldap`` or ``ad``."""

    def __init__(self, name: str, entry: RealmEntry, password: str) -> None:
        super().__init__(name, entry.comment)
        self._entry, self._password = entry, password

    async def check(self, user: str, password: str) -> None:
        try:
            async with asyncio.timeout(LOGIN_TIMEOUT_S):
                await self._run(client.check_password, MAX_LOGIN_BYTES, user, password)
        except TimeoutError:
            raise DeadlineExceeded(f"the server of realm '{self.name}' did not answer in time") from None
        except AuthenticationError:
            raise
        except KvorumError as error:
            # The error names internal servers, and the caller is not logged in. So only log the details.
            _log.warning("realm '%s': %s", self.name, error)
            raise KvorumError(
                f"realm '{self.name}' can't check passwords now; see the reason in the journal of pvedaemon"
            ) from None

    async def check_connection(self) -> None:
        """Bind as the realm's ``bind_dn``. Raises ``KvorumError`` with the reason if that fails."""
        await self._run(client.check_connection, MAX_LOGIN_BYTES)

    async def read(self) -> tuple[list[FoundUser], list[FoundGroup]]:
        """Returns all users and groups. Raises ``KvorumError`` if they can't be read completely."""
        return await self._run(client.read, MAX_READ_BYTES)

    async def _run[T](self, query: Callable[..., T], max_bytes: int, *arguments: str) -> T:
        """Run a query, and repeat all of it on the next server if one fails at any step."""
        directory, threads = Directory.of(self._entry, self._password), _threads(self.name)
        causes, recently = [], time.monotonic() - AVOID_S
        for url in sorted(directory.urls, key=lambda url: max(_failed_at.get(url, -math.inf), recently)):
            try:
                async with _limited(directory, url, max_bytes) as connection:
                    result = await asyncio.get_running_loop().run_in_executor(
                        threads, query, directory, connection, *arguments
                    )
            except Unreachable as error:
                _failed_at[url] = time.monotonic()
                _log.warning("realm '%s': %s: %s", self.name, url, error)
                causes.append(f"{url}: {error}")
            except asyncio.CancelledError:  # several slow answers have used up the login's time
                _failed_at[url] = time.monotonic()
                raise
            else:
                _failed_at.pop(url, None)
                return result
        raise Unreachable("; ".join(causes))


@asynccontextmanager
async def _limited(directory: Directory, url: str, max_bytes: int) -> AsyncIterator[Any]:
    """Yield a connection that ends at its limits. That also ends a thread that follows endless pages."""
    allowance = Allowance()
    allowance.renew(READ_TIMEOUT_S, max_bytes)
    try:
        async with (
            asyncio.timeout(allowance.seconds_left()),
            connected(directory, url, allowance) as connection,
        ):
            yield connection
    except TimeoutError:
        raise Unreachable(f"the directory has not sent everything within {READ_TIMEOUT_S:g} s") from None
    except Unreachable:
        try:
            allowance.use(0)
        except TooLarge as error:
            raise Unreachable(f"{error}; narrow the realm's 'base_dn' or its filters") from None
        raise


@functools.cache
def _threads(realm: str) -> ThreadPoolExecutor:
    """Returns the realm's own thread pool."""
    return ThreadPoolExecutor(_THREADS_PER_REALM, thread_name_prefix=f"realm-{realm}")
