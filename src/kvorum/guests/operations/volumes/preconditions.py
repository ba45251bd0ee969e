"""Checks a request's drives and volumes before its task begins.

Each function raises ``KvorumError`` if its check fails, and changes nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.drives import is_disk_key
from kvorum.guests.operations.volumes.creation import check_image
from kvorum.guests.vm.cloudinit.drive import new_drive_storage
from kvorum.storage import Storages
from kvorum.storage.errors import NoSpace
from kvorum.storage.names import is_partial_import
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.space import Need

STORAGE_DEADLINE_S = 10.0
"""Seconds that a check waits for a storage to answer.

If the storage takes longer, the check is skipped. The task that carries out the operation makes the check
later.
"""


@contextlib.asynccontextmanager
async def unless_slow() -> AsyncIterator[None]:
    """End a check without an error after ``STORAGE_DEADLINE_S``. The task must repeat that check."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(STORAGE_DEADLINE_S):
            yield


async def check_volumes(storages: Storages, volumes: Iterable[VolumeId]) -> None:
    """Check whether these volumes exist."""
    async with unless_slow():
        for volume in volumes:
            await storages.of(volume).size(volume)


async def check_space(
    storages: Storages, whole: Collection[Need], measured: Callable[[], Awaitable[Collection[Need]]]
) -> None:
    """Check whether copies of disks fit.

    ``whole`` has the needs of disks that are full of data. Only if those don't fit, ``measured`` is asked for
    the true needs, because that reads each disk's map of holes.
    """
    try:
        await storages.space.check(whole)
    except NoSpace:
        await storages.space.check(await measured())


async def check_drives(storages: Storages, settings: Mapping[str, str]) -> None:
    """Check the storage, format and volume of each drive in ``settings``.

    Raises ``ParameterError`` with a message for each invalid drive.
    """
    errors, causes = {}, {}
    for key, value in settings.items():
        if is_disk_key(key):
            try:
                async with asyncio.timeout(STORAGE_DEADLINE_S):
                    await _check_drive(storages, Disk.parse(value))
            except TimeoutError:
                continue
            except KvorumError as error:
                errors[key], causes[key] = str(error), error.cause
    if errors:
        raise ParameterError(errors, causes=causes)


async def _check_drive(storages: Storages, disk: Disk) -> None:
    if (storage := new_drive_storage(disk)) is not None:
        storages.get(storage)
        return
    if (volume := disk.volume) is None:
        return
    kind = storages.get(volume.storage)
    source = disk.options.get("import-from")
    if is_partial_import(name := source or str(volume)):
        raise GuestError(f"'{name}' is an incomplete copy; continue its import (see 'qm imports list')")
    if disk.is_cdrom or (source is None and disk.new_size_gib is None):
        await kind.size(volume)
        return
    Allocation.of(kind).check_new(disk.options.get("format"))
    if source is not None:
        await check_image(storages, source, disk.options.get("format"))
