"""Keeps the files and the records of the sessions' overlays (``vm.synchronous.overlays``).

The invariant: an overlay is recorded as used before its first write, and until its image has all its data.
The image gets no other write meanwhile. So after any crash, merging the used overlays gives the images each
flushed write.

The files exist for the whole session, because the storage daemon's sandbox can't get new ones.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import secrets
import shutil
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.intents import SUFFIX, Intent, read_all
from kvorum.guests.vm.synchronous.server import ReplicaServer
from kvorum.replication.transfer.replicas import Replicas, ReplicationError
from kvorum.storage import Source
from kvorum.storage.images import operations

FOLDER = ".overlays"
"""The folder beside the guests' folders of a directory storage."""


class _Record(msgspec.Struct, frozen=True, kw_only=True):
    """It is stored on disk, so fields may only be added."""

    files: Mapping[str, str] = {}
    """The path of each disk's overlay, by key."""
    used: frozenset[str] = frozenset()
    session: str = ""
    """The session whose writes the used overlays have."""


class Overlays:
    """The overlays of one replica. The caller holds the replica. All methods raise ``KvorumError``."""

    def __init__(self, folder: Path, job: str) -> None:
        self._job, self._intent = job, Intent(folder / f"{job}{SUFFIX}", _Record)

    async def create(self, images: Mapping[str, Source]) -> dict[str, Path]:
        """Make an empty file for each qcow2 image, on the image's storage. Returns the paths by key."""
        name = f"{self._job}-{secrets.token_hex(4)}"
        files = {
            key: image.path.parents[1] / FOLDER / name / key
            for key, image in images.items()
            if image.format == "qcow2"
        }
        if files:
            await self._write(_Record(files={key: str(path) for key, path in files.items()}))
        with self._explained():
            for path in files.values():
                await durable.in_thread(_touch, path)
        return files

    async def blank(self, server: ReplicaServer) -> None:
        """Make an empty image of each overlay."""
        await self.merge(server)  # an interrupted ``cover`` may have left nodes
        record = await self._read()
        if record.files.keys() != server.keys:
            raise ReplicationError(f"replication job {self._job}: its session has no overlays")
        for key, size in (await (await server.graph()).sizes()).items():
            await operations.create_loose_overlay(Path(record.files[key]), size)

    async def cover(self, server: ReplicaServer, *, is_blank: bool) -> None:
        """Let the overlays take the writes, unless they do. The images keep their content of this instant."""
        if not server.keys or await (graph := await server.graph()).covered():
            return
        if not is_blank:
            await self.blank(server)
        record = await self._read()
        await self._write(_Record(files=record.files, used=server.keys, session=server.endpoint.session))
        await graph.cover()

    async def merge(self, server: ReplicaServer) -> None:
        """Bring the overlays' data into the images, which then take the writes again."""
        for key, path in (await self._read()).files.items():
            await (await server.graph()).merge(key, partial(self.retire, key))
            with self._explained():
                await durable.in_thread(os.truncate, path, 0)

    async def retire(self, key: str) -> None:
        """Record that an image has all data of its overlay."""
        if key in (record := await self._read()).used:
            await self._write(msgspec.structs.replace(record, used=record.used - {key}))

    async def follow_set_aside(self, replicas: Replicas) -> None:
        """Let the guest's unmerged overlays follow a replica that has got another job id."""
        folder, vmid = self._intent.path.parent, self._job.partition("-")[0]

        def follow() -> None:
            for intent, record in read_all(folder, _Record, prefix=f"{vmid}-"):
                if isinstance(record, _Record) and record.used:
                    owners = (each for each in replicas.of(int(vmid)) if each.session == record.session)
                    paths = [folder / f"{each.job}{SUFFIX}" for each in owners]
                    if paths and intent.path not in paths:
                        intent.path.rename(paths[0])
                        durable.sync_folder(folder)

        with self._explained():
            await durable.in_thread(follow)

    async def used(self, session: str) -> dict[str, Path]:
        """Returns the overlays that may have writes of a session which their images lack, by key."""
        record = await self._read()
        return {key: Path(record.files[key]) for key in record.used if record.session == session}

    async def remove(self) -> None:
        """Delete the files with all their data. The storage daemon has ended."""
        if not (record := await self._read()).files:
            return
        if record.used:
            await self._write(_Record(files=record.files))
        for path in record.files.values():
            await durable.in_thread(shutil.rmtree, Path(path).parent, ignore_errors=True)
        with self._explained():
            await durable.in_thread(self._intent.remove)

    async def _read(self) -> _Record:
        return await asyncio.to_thread(self._intent.read) or _Record()

    async def _write(self, record: _Record) -> None:
        with self._explained():
            await durable.in_thread(self._intent.write, record)

    @contextlib.contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            path = error.filename or self._intent.path
            raise ReplicationError(
                f"replication job {self._job} can't write '{path}': {error.strerror}; check that disk"
            ) from error


def _touch(path: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    path.touch(0o600)
    for folder in path.parents[:3]:
        durable.sync_folder(folder)
