"""Checks passwords against an LDAP or Active Directory server.

Each realm has its own thread pool, so a slow server does not block logins to other realms.
"""

from __future__ import annotations

import asyncio
import functools
import logging
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from kvorum.access.directory import client
from kvorum.access.directory.client import FoundGroup, FoundUser
from kvorum.access.directory.link import connected
from kvorum.access.directory.settings import Directory
from kvorum.access.files.domains_cfg import RealmEntry
from kvorum.access.realms import Realm
from kvorum.core.errors import AuthenticationError, DeadlineExceeded, KvorumError

LOGIN_TIMEOUT_S = 20.0
_THREADS_PER_REALM = 4
_log = logging.getLogger(__name__)

T = TypeVar("T")


class DirectoryRealm(Realm):
    """A realm of type ``ldap`` or ``ad``."""

    def __init__(self, name: str, entry: RealmEntry, password: str) -> None:
        super().__init__(name, entry.comment)
        self._entry, self._password = entry, password

    @property
    def type(self) -> str:
        return self._entry.type

    async def check(self, user: str, password: str) -> None:
        try:
            async with asyncio.timeout(LOGIN_TIMEOUT_S):
                await self._run(client.check_password, user, password)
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
        await self._run(client.check_connection)

    async def read(self) -> tuple[list[FoundUser], list[FoundGroup]]:
        """Returns all users and groups. Raises ``KvorumError`` if they can't be read completely."""
        return await self._run(client.read)

    async def _run(self, query: Callable[..., T], *arguments: str) -> T:
        directory, threads = Directory.of(self._entry, self._password), _threads(self.name)
        async with connected(directory) as connection:
            return await asyncio.get_running_loop().run_in_executor(
                threads, query, directory, connection, *arguments
            )


@functools.cache
def _threads(realm: str) -> ThreadPoolExecutor:
    """Returns the realm's own thread pool."""
    return ThreadPoolExecutor(_THREADS_PER_REALM, thread_name_prefix=f"realm-{realm}")
