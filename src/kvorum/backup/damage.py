"""Records that a backup has proved damaged.

The verdict then says so, a restore prefers another place, and the next backup reads all its pieces back.
"""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator

from kvorum.backup.errors import DamagedSource
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.storage import Storages
from kvorum.storage.kinds.pbs.storage import PbsStorage


async def note_damage(storages: Storages, volume: VolumeId, damage: DamagedSource) -> None:
    """Record the damage beside a backup of this node, if that is possible."""
    with contextlib.suppress(KvorumError):  # the damage is the error to report
        if not isinstance(storages.of(volume), PbsStorage):  # a server that fails looks like damage
            await storages.volumes.save_verification(volume, str(damage), failed=True, damaged=damage.piece)


@contextlib.asynccontextmanager
async def noting_damage(storages: Storages, volume: VolumeId | None) -> AsyncIterator[None]:
    """Record any damage that the block meets while it reads ``volume``."""
    try:
        yield
    except DamagedSource as damage:
        if volume is not None:
            await note_damage(storages, volume, damage)
        raise
