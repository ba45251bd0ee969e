"""Fetches an image server's signed index, and downloads its templates to a storage."""

from __future__ import annotations

import asyncio
import os
import time
from dataclasses import dataclass
from pathlib import Path

from kvorum.api.declaration import TaskLog
from kvorum.core import property_string
from kvorum.core.task_lines import result
from kvorum.guests.container.templates import index
from kvorum.guests.container.templates.index import Template
from kvorum.storage import signatures
from kvorum.storage.arrival import IncomingFile, destination_of, has_checksum
from kvorum.storage.errors import StorageError
from kvorum.storage.fetch import at_most, fetching, read_whole, redact_url
from kvorum.storage.half_made import IncompleteVolumes
from kvorum.storage.space import Need
from kvorum.storage.storages import Storages
from kvorum.store.api import Store
from kvorum.store.options import cluster_option

DEFAULT_URL = "https://images.linuxcontainers.org"
SHIPPED_KEY = Path(__file__).with_name("linuxcontainers.asc")
"""The key "LXC pre-built images", with the fingerprint E7FB0CAEC8173D669066514CBAEFF88C22F6E216."""
INDEX = "streams/v1/images.json"
MAX_INDEX_BYTES = 16 << 20
MAX_SIGNATURE_BYTES = 64 << 10
INDEX_DEADLINE_S = 25.0
"""For the index with its signature. Clients wait 30 s for an answer."""
DOWNLOAD_DEADLINE_S = 6 * 3600.0
_FRESH_S = 3600.0
_RETRY_S = 10.0


@dataclass(frozen=True, slots=True)
class Server:
    """The image server that datacenter.cfg names, and the proxy that leads to it."""

    url: str
    key: Path
    proxy: str


@dataclass(frozen=True, slots=True)
class _Reading:
    """The result of one attempt to read the index. ``at`` is a monotonic time."""

    server: Server
    at: float
    templates: list[Template]
    failure: str = ""


class Catalogue:
    """The templates that this node can download. It keeps the last index in memory."""

    def __init__(self, store: Store, storages: Storages, incomplete: IncompleteVolumes) -> None:
        self._store = store
        self._storages = storages
        self._incomplete = incomplete
        self._lock = asyncio.Lock()
        self._last: _Reading | None = None

    def server(self) -> Server:
        """Raises ``StorageError`` if the option has an error, since the default may be forbidden here."""
        try:
            option = property_string.parse(cluster_option(self._store, "templates"))
        except ValueError as error:
            raise StorageError(f"the option 'templates' in datacenter.cfg has an error: {error}") from None
        key = Path(option.get("key", SHIPPED_KEY))
        url = option.get("url", DEFAULT_URL).rstrip("/")
        return Server(url, key, cluster_option(self._store, "http_proxy"))

    async def templates(self, *, refresh: bool = False) -> list[Template]:
        """Returns all builds. The index is fetched if it is old, or with ``refresh``.

        Callers that come during a fetch share its result. Raises ``StorageError``.
        """
        asked_at, server = time.monotonic(), self.server()
        async with self._lock:
            last = self._last
            kept_s = 0.0 if refresh or last is None else _RETRY_S if last.failure else _FRESH_S
            if last is None or last.server != server or last.at + kept_s < asked_at:
                try:
                    templates, failure = await _read_index(server), ""
                except StorageError as error:
                    templates, failure = [], str(error)
                last = self._last = _Reading(server, time.monotonic(), templates, failure)
        if last.failure:
            raise StorageError(last.failure)
        return last.templates

    async def find(self, name: str) -> Template:
        """Returns a build from a fresh index; for a package's name, the newest. Raises ``StorageError``."""
        templates = await self.templates(refresh=True)
        newest = {each.package: each for each in index.newest(templates)}
        if found := newest.get(name) or next((each for each in templates if each.name == name), None):
            return found
        if successor := newest.get(name.partition("_")[0]):
            raise StorageError(f"the server no longer has '{name}'; its newest build is '{successor.name}'")
        raise StorageError(f"no such template '{name}'; 'pveam available' lists the templates")

    async def download(self, template: Template, storage: str, log: TaskLog) -> None:
        """Put a template on a storage, if it has the index's size and checksum. Raises ``StorageError``."""
        kind, server = self._storages.get(storage), self.server()
        volume, path = destination_of(kind, "vztmpl", template.name)
        await kind.activate()
        if await kind.access(os.path.lexists, path):
            if not await has_checksum(path, "sha256", template.sha256, kind.access):
                raise StorageError(f"'{volume}' already exists with another checksum; remove it first")
            log.line(result(f"'{volume}' already exists with the right checksum, so nothing is downloaded"))
            return
        url = f"{server.url}/{template.path}"
        log.line(f"downloading {redact_url(url)} to {path}")
        incoming = IncomingFile(path, self._incomplete, "sha256", kind.access)
        try:
            async with (
                asyncio.timeout(DOWNLOAD_DEADLINE_S),
                self._storages.space.reserve([Need(kind.id, template.size_bytes)]) as room,
                fetching(url, True, server.proxy, log.progress) as (_, chunks),
            ):
                await room.guard(incoming.receive(at_most(chunks, template.size_bytes, url)))
        except TimeoutError:
            raise StorageError(f"'{redact_url(url)}' took over {DOWNLOAD_DEADLINE_S:g} s") from None
        await incoming.commit(template.sha256)
        log.line(result(f"download of '{volume}' finished: {template.size_bytes} bytes, checksum verified"))


async def _read_index(server: Server) -> list[Template]:
    url = f"{server.url}/{INDEX}"
    try:
        async with asyncio.timeout(INDEX_DEADLINE_S):
            data = await read_whole(url, MAX_INDEX_BYTES, server.proxy)
            detached = await read_whole(f"{url}.gpg", MAX_SIGNATURE_BYTES, server.proxy)
    except TimeoutError:
        raise StorageError(f"'{redact_url(url)}' did not arrive within {INDEX_DEADLINE_S:g} s") from None
    advice = "correct 'key' of the option 'templates' in datacenter.cfg"
    if not await asyncio.to_thread(signatures.is_signed, data, detached, server.key, advice):
        raise StorageError(
            f"'{redact_url(url)}' is not signed by the key '{server.key}', so Kvorum does not use it; try "
            "again, since the server may just be replacing it, or correct the option 'templates' in "
            "datacenter.cfg"
        )
    try:
        return await asyncio.to_thread(index.parse, data, index.node_architecture())
    except ValueError as error:
        raise StorageError(f"'{redact_url(url)}' is not an index of images: {error}") from None
