"""Downloads, checks and unpacks VM images, and keeps them in the node's cache.

Each image has a folder. ``CHECKSUM.part`` is a download that can go on, ``CHECKSUM.image`` is a checked and
unpacked image, and ``record.json`` names the current one. A file gets its name only when it is complete, so
a crash needs no clean-up but the next ``_tidy``.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import hashlib
import os
import shutil
import time
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import BinaryIO

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core import durable
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.keyed_locks import KeyedLocks
from kvorum.core.plain_text import visible
from kvorum.core.task_lines import detail
from kvorum.guests.operations.vm.images import releases
from kvorum.guests.operations.vm.images.catalogue import FILE, Image
from kvorum.guests.operations.vm.images.releases import Release
from kvorum.storage import StorageError, signatures
from kvorum.storage.errors import NoSpace, NotADiskImage
from kvorum.storage.fetch import fetching, read_whole, redact_url
from kvorum.storage.images.inspection import check_complete, check_importable
from kvorum.storage.model import StorageStatus
from kvorum.storage.space import shortage
from kvorum.store import Store
from kvorum.store.options import cluster_option

MAX_CACHE_BYTES = 10 << 30
FRESH_S = 7 * 86400.0
MAX_LIST_BYTES = 16 << 20
LIST_DEADLINE_S = 30.0
"""For each list, file of checksums and signature."""
DOWNLOAD_DEADLINE_S = 6 * 3600.0
_BATCH_BYTES = 1 << 20
_RECORD = "record.json"


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the current download of an image."""

    source: str
    """The fingerprint of the catalogue's entry."""
    file: str
    """The publisher's name for the file."""
    checksum: str
    size_bytes: int
    """The size that a guest sees."""
    checked_at: float
    """When the publisher last listed this checksum, in Unix seconds."""

    @property
    def version(self) -> str:
        """Tells this file from the image's other versions."""
        return self.checksum[:16]


@dataclass(frozen=True, slots=True)
class Cached:
    """An image that is ready to be copied."""

    path: Path
    record: Record


class Downloads:
    """The node's cache of VM images."""

    def __init__(self, store: Store, folder: Path) -> None:
        self._store, self._folder = store, folder
        self._locks = KeyedLocks[str]()
        self._tidying = asyncio.Lock()
        self._users = Counter[str]()
        self._decoder = msgspec.json.Decoder(Record)

    def cached(self, image: Image) -> Cached | None:
        """Returns an image's download, if it is complete and fits the catalogue's entry. Blocks."""
        cached = self._read(self._folder / image.name)
        return cached if cached and cached.record.source == image.source.fingerprint else None

    @contextlib.asynccontextmanager
    async def using(
        self, image: Image, log: TaskLog, *, may_download: bool, refresh: bool
    ) -> AsyncIterator[Cached]:
        """Yields an image, which stays in the cache during the ``with`` block. Raises ``StorageError``."""
        await self._tidy()
        async with self._tidying:
            self._users[image.name] += 1
        try:
            lock = self._locks[image.name]
            if lock.locked():
                log.line(f"waiting for another task, which is getting the image '{image.name}'")
            async with lock:
                with _cache_errors(self._folder):
                    cached = await self._obtain(image, log, may_download, refresh)
                    await asyncio.to_thread(os.utime, cached.path.parent)
            yield cached
        finally:
            self._users -= Counter([image.name])
            await asyncio.shield(self._tidy())

    def has_files(self, name: str) -> bool:
        """Returns whether the cache has anything of an image, which may have left the catalogue. Blocks."""
        return (self._folder / name).exists()

    async def remove(self, name: str) -> bool:
        """Remove an image's files, and return whether it had any. Raises ``StorageError``."""
        async with self._tidying:
            if self._users[name]:
                raise StorageError(f"a launch is using the image '{name}'; wait until that task has ended")
            with _cache_errors(self._folder):
                if exists := await asyncio.to_thread(self.has_files, name):
                    await durable.in_thread(shutil.rmtree, self._folder / name)
        return exists

    async def _obtain(self, image: Image, log: TaskLog, may_download: bool, refresh: bool) -> Cached:
        old = await asyncio.to_thread(self.cached, image)
        is_fresh = old is not None and 0 <= time.time() - old.record.checked_at < FRESH_S and not refresh
        if old is not None and (is_fresh or not may_download):
            log.line(f"using the cached image '{old.record.file}'")
            return old
        if not may_download:
            raise StorageError(f"the image '{image.name}' is no longer cached, and you may not download it")
        download = _Download(image, self._folder / image.name, cluster_option(self._store, "http_proxy"), log)
        try:
            return await download.run(old)
        except StorageError as error:
            if old is None or refresh:
                raise
            text = f"using the cached image '{old.record.file}', which may be outdated: {error}"
            log.warn(CodedWarning(text, ErrorCode.IMAGE_NOT_REFRESHED.cause(image=image.name)))
            return old

    def _read(self, folder: Path) -> Cached | None:
        try:
            record = self._decoder.decode((folder / _RECORD).read_bytes())
        except (OSError, msgspec.MsgspecError):
            return None
        path = folder / f"{record.version}.image"
        return Cached(path, record) if path.is_file() else None

    async def _tidy(self) -> None:
        async with self._tidying:
            with contextlib.suppress(OSError):  # the next launch tries again
                await durable.in_thread(self._tidy_blocking, frozenset(self._users))

    def _tidy_blocking(self, in_use: frozenset[str]) -> None:
        """Remove older versions, and then the images that were unused for longest, down to the bound."""
        folders = sorted(self._folder.glob("*/"), key=lambda each: each.stat().st_mtime)
        unused = [each for each in folders if each.name not in in_use]
        for folder in unused:
            current = self._read(folder)
            for path in (*folder.glob("*.image"), *folder.glob("*.unpacking")):
                if current is None or path != current.path:
                    path.unlink()
        sizes = {each: sum(path.stat().st_blocks * 512 for path in each.iterdir()) for each in folders}
        for folder in unused:
            if sum(sizes.values()) > MAX_CACHE_BYTES:
                shutil.rmtree(folder)
                del sizes[folder]


@dataclass(frozen=True, slots=True)
class _Download:
    """One attempt to get the newest version of an image."""

    image: Image
    folder: Path
    proxy: str
    log: TaskLog

    async def run(self, old: Cached | None) -> Cached:
        """Returns the newest version. Raises ``StorageError`` and ``OSError``."""
        release = await self._release()
        if old is not None and old.record.checksum == release.checksum:
            self.log.line(detail(f"the cached image '{old.record.file}' is still the newest"))
            path, size_bytes = old.path, old.record.size_bytes
        else:
            path = self.folder / f"{release.checksum[:16]}.image"
            size_bytes = await self._get(release, path)
        record = Record(
            source=self.image.source.fingerprint, file=visible(release.file), checksum=release.checksum,
            size_bytes=size_bytes, checked_at=time.time(),
        )  # fmt: skip
        await durable.in_thread(durable.write, self.folder / _RECORD, msgspec.json.encode(record))
        return Cached(path, record)

    async def _release(self) -> Release:
        """Ask the publisher for the image's address and checksum."""
        source, correct = self.image.source, f"correct the image '{self.image.name}' in /etc/pve/{FILE}"
        release = Release(source.url)
        if source.list:
            data, found = await self._small_file(source.list), None
            with contextlib.suppress(ValueError):
                found = await asyncio.to_thread(releases.newest, data, source.list, source.match)
            if found is None:
                like = " or ".join(f"'{each}'" for each in source.match)
                raise StorageError(f"'{redact_url(source.list)}' lists no file like {like}; {correct}")
            release = found
        checksum, place = source.checksum.lower() or release.checksum, source.list
        if source.checksums:
            data = await self._small_file(place := release.beside(source.checksums))
            if source.signature:
                await self._check_signature(data, place, release.beside(source.signature))
            checksum = await asyncio.to_thread(releases.checksum_in, data, release.file)
        if not checksum:
            raise StorageError(
                f"'{redact_url(place)}' has no checksum for '{visible(release.file)}'; {correct}"
            )
        return replace(release, checksum=checksum)

    async def _small_file(self, url: str) -> bytes:
        with self._network(url, LIST_DEADLINE_S):
            async with asyncio.timeout(LIST_DEADLINE_S):
                return await read_whole(url, MAX_LIST_BYTES, self.proxy)

    @contextlib.contextmanager
    def _network(self, url: str, deadline_s: float, part: Path | None = None) -> Iterator[None]:
        """Add the next step to a failure of the network."""
        try:
            yield
        except NoSpace:
            raise
        except (StorageError, TimeoutError) as error:
            cause = str(error) or f"'{redact_url(url)}' did not arrive within {deadline_s:g} s"
            if part is not None and part.exists() and part.stat().st_size:
                advice = "launch again to go on with the download"
            elif self.proxy:
                advice = "check the address, and the proxy that 'http_proxy' in datacenter.cfg names"
            else:
                advice = "check the address and the node's way to it, or set 'http_proxy' in datacenter.cfg"
            raise StorageError(f"{cause}; {advice}").because(
                ErrorCode.IMAGE_UNREACHABLE, image=self.image.name
            ) from None

    async def _check_signature(self, data: bytes | Path, name: str, signature_url: str) -> None:
        signature, key = await self._small_file(signature_url), self.image.source.key_file
        correct = f"correct 'key' of the image '{self.image.name}' in /etc/pve/{FILE}"
        if not await asyncio.to_thread(signatures.is_signed, data, signature, key, correct):
            if isinstance(data, Path):
                await durable.in_thread(data.unlink)
            raise StorageError(
                f"'{redact_url(name)}' is not signed by the key '{key}', so Kvorum does not use it; try "
                f"again, since the server may just be replacing it, or {correct}"
            ).because(ErrorCode.IMAGE_NOT_SIGNED, image=self.image.name)
        self.log.line(detail(f"the signature of '{redact_url(name)}' is good"))

    async def _get(self, release: Release, path: Path) -> int:
        """Download, check and unpack a release to ``path``. Returns the size that a guest sees."""
        source, part, unpacking = self.image.source, path.with_suffix(".part"), path.with_suffix(".unpacking")
        await durable.in_thread(_prepare, part)
        try:
            await self._fetch_checked(release, part)
            if source.image_signature:
                await self._check_signature(part, release.url, release.beside(source.image_signature))
            unsigned = "" if source.key else "; no signature was checked"
            self.log.line(f"the {release.algorithm} checksum is right{unsigned}")
            plain = await self._unpacked(release, part, unpacking)
            try:
                info = await check_importable(plain)
                await check_complete(plain, info.format)
            except NotADiskImage as error:
                raise NotADiskImage(str(error).replace(str(plain), redact_url(release.url))) from None
            await durable.in_thread(durable.sync_file, plain)
            await durable.in_thread(plain.replace, path)
        except (NoSpace, NotADiskImage, OSError):
            await durable.in_thread(part.unlink, missing_ok=True)
            raise
        await durable.in_thread(part.unlink, missing_ok=True)
        return info.virtual_size

    async def _fetch_checked(self, release: Release, part: Path) -> None:
        """Complete the partial file. If its earlier content turns out to be damaged, start again once."""
        has_begun = bool((await asyncio.to_thread(part.stat)).st_size)
        if has_begun and await _checksum(part, release.algorithm) == release.checksum:
            return
        for is_last in (False, True) if has_begun else (True,):
            with self._network(release.url, DOWNLOAD_DEADLINE_S, part):
                async with asyncio.timeout(DOWNLOAD_DEADLINE_S):
                    await self._fetch(release.url, part)
            if await _checksum(part, release.algorithm) == release.checksum:
                return
            await durable.in_thread(part.unlink)
            if not is_last:
                self.log.line("the earlier part of the download was damaged, so it starts again")
                await durable.in_thread(_prepare, part)
        raise StorageError(
            f"'{redact_url(release.url)}' does not have the published {release.algorithm} checksum, so it "
            "was removed; try again, since the server may just be replacing it"
        ).because(ErrorCode.CHECKSUM_MISMATCH)

    async def _fetch(self, url: str, part: Path) -> None:
        def progress(fraction: float) -> None:
            self.log.progress(fraction, "download")

        with await asyncio.to_thread(part.open, "r+b") as file:
            offset = file.seek(0, os.SEEK_END)
            async with fetching(url, True, self.proxy, progress, offset=offset) as (info, chunks):
                size = f" ({info.size / (1 << 20):.1f} MiB)" if info.size >= 0 else ""
                place = f", going on at {info.start / (1 << 20):.1f} MiB" if info.start else ""
                self.log.line(f"downloading {redact_url(url)}{size}{place}")
                await durable.in_thread(file.truncate, file.seek(info.start))
                await asyncio.to_thread(_check_room, self.folder, max(0, info.size - info.start))
                batch = bytearray()
                async for chunk in chunks:
                    batch += chunk
                    if len(batch) >= _BATCH_BYTES:
                        await durable.in_thread(_append, file, bytes(batch), self.folder)
                        batch.clear()
                await durable.in_thread(_append, file, bytes(batch), self.folder)

    async def _unpacked(self, release: Release, part: Path, target: Path) -> Path:
        """Returns the file with the plain image, which is ``part`` itself if that is not packed."""
        from kvorum.storage.unpacking import FORMATS, unpacked

        if (format := release.file.rpartition(".")[2]) not in FORMATS:
            return part
        self.log.line(f"unpacking '{visible(release.file)}'")
        with await asyncio.to_thread(part.open, "rb") as packed:
            size = os.fstat(packed.fileno()).st_size

            async def batches() -> AsyncIterator[bytes]:
                while batch := await durable.in_thread(packed.read, _BATCH_BYTES):
                    self.log.progress(packed.tell() / size, "unpack")
                    yield batch

            with await asyncio.to_thread(target.open, "wb") as file:
                async for piece in unpacked(batches(), format):
                    await durable.in_thread(_append, file, piece, self.folder)
        return target


def _prepare(part: Path) -> None:
    """Create the partial file if it is missing, and remove those of other versions."""
    part.parent.mkdir(parents=True, exist_ok=True)
    for other in {*part.parent.glob("*.part")} - {part}:
        other.unlink()
    part.touch()
    part.chmod(0o644)  # gpgv reads it as nobody


def _append(file: BinaryIO, data: bytes, folder: Path) -> None:
    """Write to the end of a file. Zeroes become a hole."""
    if data.count(0) == len(data):
        file.truncate(file.seek(len(data), os.SEEK_CUR))
    else:
        _check_room(folder, len(data))
        file.write(data)


def _check_room(folder: Path, needed_bytes: int) -> None:
    """Leave the reserve of a storage, because this file system usually has the cluster's database too."""
    if shortage(StorageStatus.of(folder), needed_bytes, storage="", node=""):
        raise _full(folder.parent)


def _full(cache: Path) -> NoSpace:
    return NoSpace(
        f"there is not enough space for the image in '{cache}'; free some space on that file system, for "
        "example with 'qm images remove'"
    )


@contextlib.contextmanager
def _cache_errors(cache: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise _full(cache) from error
        raise StorageError(f"can't use the cache of images in '{cache}': {error.strerror}") from error


async def _checksum(path: Path, algorithm: str) -> str:
    def calculate() -> str:
        with path.open("rb") as file:
            return hashlib.file_digest(file, algorithm).hexdigest()

    return await asyncio.to_thread(calculate)
