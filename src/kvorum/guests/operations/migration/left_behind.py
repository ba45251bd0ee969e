"""Finds the data that a migration does not take along, because the guest's configuration does not name it."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from kvorum.core.errors import KvorumError
from kvorum.core.findings import Finding
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.model.fit import Code
from kvorum.guests.operations.volumes.unlisted_snapshots import unlisted_snapshots
from kvorum.storage import Storages

DEADLINE_S = 5.0


async def left_behind(storages: Storages, config: GuestConfig, copied: Iterable[VolumeId]) -> list[Finding]:
    """Returns the unlisted snapshots of the ``copied`` volumes, and the guest's unreferenced local volumes.

    What can't be examined in time is a finding too, with the code ``UNEXAMINED``.
    """
    disks = {ref.volume: ref.key for ref in reversed(volume_references(config)) if not ref.is_cd}
    local = [entry.id for entry in storages.with_disks([config.type.content]) if not entry.shared]
    lists = await asyncio.gather(
        *(_snapshots(storages, config, each, disks[each]) for each in dict.fromkeys(copied) if each in disks),
        *(_volumes(storages, config, storage) for storage in local),
    )
    return [finding for findings in lists for finding in findings]


async def _snapshots(storages: Storages, config: GuestConfig, volume: VolumeId, key: str) -> list[Finding]:
    try:
        async with asyncio.timeout(DEADLINE_S):
            names = await unlisted_snapshots(storages, config, volume)
    except (KvorumError, TimeoutError) as error:
        return [_unexamined(config, f"the snapshots of '{volume}'", error, str(volume))]
    message = (
        f"'{volume}' has snapshots that the {config.type.noun} does not list, so a migration leaves the "
        f"old disk behind with them: {names}"
    )
    remedy = f"when you no longer need them, run on the old node: pvesm free {volume}"
    return [Finding(Code.UNLISTED_SNAPSHOT, message, remedy, key, str(volume))] if names else []


async def _volumes(storages: Storages, config: GuestConfig, storage: str) -> list[Finding]:
    try:
        async with asyncio.timeout(DEADLINE_S):
            listed = await storages.content(storage, config.vmid, ("images",))
    except (KvorumError, TimeoutError) as error:
        return [_unexamined(config, f"the volumes of storage '{storage}'", error, storage)]
    claims = await storages.volumes.claims([VolumeId.parse(each.volid) for each in listed])
    return [
        Finding(
            Code.UNREFERENCED,
            f"'{volume}' stays behind, because the {config.type.noun}'s configuration does not name it",
            f"to take it along, first run: {config.type.disk_command} rescan --vmid {config.vmid}",
            value=str(volume),
        )
        for volume, each in claims.items()
        if not each
    ]


def _unexamined(config: GuestConfig, what: str, error: Exception, value: str) -> Finding:
    message = f"{what} can't be listed ({str(error) or f'no answer within {DEADLINE_S:g} s'})"
    return Finding(
        Code.UNEXAMINED, message, f"a migration takes only what the {config.type.noun} lists", value=value
    )
