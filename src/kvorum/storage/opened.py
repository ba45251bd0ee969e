"""Counts who has each volume open on this node. The last close deactivates the volume.

Some volumes can be used only while they are active: a logical volume, for example, has no device before.
Every program's volume is opened here, so this is also where its format is checked.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar, Protocol
from weakref import WeakValueDictionary

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.storage.activation import Activation
from kvorum.storage.errors import StorageError
from kvorum.storage.images.formats import Holds
from kvorum.storage.model import Source
from kvorum.storage.names import content, is_base

log = logging.getLogger(__name__)

DEADLINE_S = 30.0
"""How long a storage may take to activate or deactivate a volume."""


class Activator(Protocol):
    """The methods of ``StorageKind`` that open and close a volume."""

    command_deadline_s: ClassVar[float]

    def path(self, volume: VolumeId) -> Path: ...
    def format(self, volume: VolumeId) -> str: ...
    async def activate(self) -> None: ...
    async def check_format(self, volume: VolumeId, holds: Holds) -> None: ...


@dataclass(frozen=True, slots=True, eq=False)
class OpenVolume:
    """One use of a volume. ``path`` is valid until the volume is closed."""

    id: VolumeId
    path: Path
    format: str
    user: str
    """Who has the volume open, as the subject of a sentence: "VM 100", or "a clone"."""
    kind: Activator

    @property
    def source(self) -> Source:
        """The image, for qemu-img and qemu-storage-daemon."""
        return Source(self.path, self.format)

    def as_target(self, *, is_zero: bool = False) -> tuple[str, ...]:
        """Returns the arguments with which ``convert`` writes to this volume.

        Set ``is_zero`` if the volume is new, so that no zeroes are written.
        """
        return ("-n", *(["--target-is-zero"] if is_zero else []), "-O", self.format, str(self.path))


class OpenVolumes:
    """The open volumes of this node. Two ids that lead to the same path count as one volume."""

    def __init__(self, frozen: Callable[[VolumeId], str]) -> None:
        """``frozen`` returns why a volume must not change, or ""."""
        self._frozen = frozen
        self._uses: dict[Path, list[OpenVolume]] = {}
        self._locks: WeakValueDictionary[Path, asyncio.Lock] = WeakValueDictionary()

    def all(self) -> list[OpenVolume]:
        """Returns all current uses of volumes."""
        return [use for uses in self._uses.values() for use in uses]

    def lock(self, path: Path) -> asyncio.Lock:
        """Returns the lock that is held while a volume is activated, deactivated or removed."""
        return self._locks.setdefault(path, asyncio.Lock())

    async def open(
        self, kind: Activator, volume: VolumeId, user: str, holds: Holds | None = Holds.DISK
    ) -> OpenVolume:
        """Activate a volume, check its format, and count its new user. The caller must ``close`` the result.

        ``holds`` is what the user takes the content for. Only a user that writes nothing may pass ``None``.

        Raises ``StorageError``. A missing volume is no error here; the program that uses it reports that.
        """
        may_write = holds is not None and content(volume) == "images" and not is_base(volume)
        if may_write and (reason := self._frozen(volume)):
            raise StorageError(f"'{volume}' can't be opened for writing, because {reason}")
        path, use = kind.path(volume), None
        deadline_s = max(DEADLINE_S, kind.command_deadline_s)
        try:
            async with asyncio.timeout(deadline_s):
                await kind.activate()
                async with self.lock(path):
                    use = self.count(kind, volume, user)
                    if isinstance(kind, Activation):
                        await kind.activate_volume(volume)
            if holds is not None:  # without the deadline: a file server may wait for a dead node's lease
                await kind.check_format(volume, holds)
        except BaseException as error:
            if use is not None:
                await self.close(use)
            if isinstance(error, TimeoutError):
                raise StorageError(
                    f"'{volume}' can't be opened, because its storage did not answer within "
                    f"{deadline_s:g} s; check storage '{volume.storage}'"
                ) from None
            raise
        return use

    def count(self, kind: Activator, volume: VolumeId, user: str) -> OpenVolume:
        """Count a user that has the volume open already, such as an earlier daemon's QEMU. Does no I/O."""
        use = OpenVolume(volume, kind.path(volume), kind.format(volume), user, kind)
        self._uses.setdefault(use.path, []).append(use)
        return use

    def forget(self, use: OpenVolume) -> None:
        """Stop counting a use, but leave the volume active."""
        if remaining := [other for other in self._uses.pop(use.path, ()) if other is not use]:
            self._uses[use.path] = remaining

    async def close(self, use: OpenVolume) -> None:
        """End a use, and deactivate the volume if that use was the last. A failure is only logged."""
        self.forget(use)
        await asyncio.shield(self.deactivate_if_unused(use.kind, use.id))

    @contextlib.asynccontextmanager
    async def using(
        self, kind: Activator, volume: VolumeId, user: str, holds: Holds | None = Holds.DISK
    ) -> AsyncIterator[OpenVolume]:
        """Keep a volume open while the ``with`` block runs."""
        use = await self.open(kind, volume, user, holds)
        try:
            yield use
        finally:
            await self.close(use)

    async def deactivate_if_unused(self, kind: Activator, volume: VolumeId) -> None:
        """Deactivate a volume unless it is open. A failure is only logged, because it endangers no data."""
        path = kind.path(volume)
        try:
            async with asyncio.timeout(DEADLINE_S), self.lock(path):
                if path not in self._uses and isinstance(kind, Activation):
                    await kind.deactivate_volume(volume)
        except (KvorumError, OSError) as error:
            log.warning("'%s' stays active: %s", volume, str(error) or "its storage does not answer")
