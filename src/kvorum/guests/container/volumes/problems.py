"""Finds containers' volumes that are full, have had errors, hang or are lost. Waits for no storage."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator

from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.guests.container.volumes import devices
from kvorum.guests.container.volumes.attachment import Attachment
from kvorum.guests.container.volumes.model import Entry, Purpose
from kvorum.guests.container.volumes.service import ContainerVolumes

CHECK = "container-volumes"
FULL_PERCENT = 95
HANG_S = 30.0

CONTAINER_VOLUMES_LOST = ProblemType(
    "container-volumes-lost",
    Severity.ERROR,
    values="vmid reason",
    message="{guest} has lost its volumes: {reason}.",
    remedy="Check their storage. Then run 'pct stop {vmid}', or 'pct unmount {vmid}'.",
    page_remedy="Check their storage, then stop the container. If it is off, run 'pct unmount {vmid}'.",
    button="stopIfRunning",
    view=View(guest="hardware"),
    manual="containers.md",
)
CONTAINER_VOLUME_HANGS = ProblemType(
    "container-volume-hangs",
    Severity.ERROR,
    values="vmid volume",
    message="The volume {volume} of {guest} does not answer.",
    remedy="Check its storage. 'pct stop {vmid}' gives up what the container has not written yet.",
    page_remedy="Check its storage. Stop gives up what the container has not written yet.",
    button="stop",
    view=View(guest="hardware"),
    traits=Trait.OWN_CAUSE,
    manual="containers.md",
    note="After 30 s.",
)
CONTAINER_STORAGE_FULL = ProblemType(
    "container-storage-full",
    Severity.ERROR,
    values="vmid volume",
    message="{guest} is paused, because the storage of its volume {volume} is full.",
    remedy="Free some space on that storage. The container then goes on by itself, and has lost nothing.",
    view=View(guest="summary"),
    traits=Trait.OWN_CAUSE,
    manual="storage.md",
)
CONTAINER_VOLUME_ERRORS = ProblemType(
    "container-volume-errors",
    Severity.ERROR,
    values="vmid volume",
    message="The file system on the volume {volume} of {guest} has had an error, and is now read-only.",
    remedy="Check whether its storage is full or has failed. Then run 'pct reboot {vmid}', which repairs it.",
    page_remedy="Check whether its storage is full or has failed. A reboot then repairs it.",
    button="reboot",
    view=View(guest="hardware"),
    traits=Trait.RISKS_DATA | Trait.OWN_CAUSE,
    manual="containers.md",
)
CONTAINER_VOLUME_FULL = ProblemType(
    "container-volume-full",
    Severity.WARNING,
    values="vmid key percent",
    message="The volume {key} of {guest} is {percent} % full.",
    remedy="Delete files in the container, or run: pct resize {vmid} {key} +4G",
    page_remedy="Delete files in the container, or enlarge the volume under Resources.",
    view=View(guest="hardware"),
    traits=Trait.OWN_CAUSE,
    manual="containers.md",
    note="From 95 %.",
)


def full_percent(space: os.statvfs_result) -> int:
    """Returns how full a file system is for others than root, by its blocks or by its inodes."""
    used = space.f_blocks - space.f_bfree
    blocks = 100 * used // max(1, used + space.f_bavail)
    return max(blocks, 100 * (space.f_files - space.f_ffree) // max(1, space.f_files))


class VolumeProblems:
    """The check of this node's attached volumes."""

    def __init__(self, volumes: ContainerVolumes, pause_of: Callable[[int], str]) -> None:
        """``pause_of`` is ``Gate.pause_of``."""
        self._volumes = volumes
        self._pause_of = pause_of
        self._waiting: dict[tuple[str, int], float] = {}
        """Since when requests wait, by the device and its number of completed requests."""

    async def find(self) -> list[Problem]:
        """Returns the problems that exist now."""
        before, self._waiting = self._waiting, {}
        attachments = self._volumes.attachments().values()
        return [problem for attachment in attachments for problem in self._of(attachment, before)]

    def _of(self, attachment: Attachment, before: dict[tuple[str, int], float]) -> Iterator[Problem]:
        vmid, now = attachment.vmid, time.monotonic()
        if reason := attachment.record.lost:
            yield CONTAINER_VOLUMES_LOST.at(Object.guest(vmid), vmid=vmid, reason=reason, guest=f"CT {vmid}")
            return
        if self._pause_of(vmid):  # its writes wait for a synchronous replica until the majority is back
            return
        if full := attachment.waiting:
            yield CONTAINER_STORAGE_FULL.at(
                Object.guest(vmid), vmid=vmid, volume=full.volume, guest=f"CT {vmid}"
            )
            return
        for entry in filter(lambda entry: entry.device, attachment.record.entries):
            completed, waiting = devices.activity(entry.device)
            since = before.get((entry.device, completed), now)
            if waiting:
                self._waiting[entry.device, completed] = since
            is_running = attachment.record.purpose is Purpose.RUN
            space = self._volumes.space(vmid, entry.key) if is_running and not entry.read_only else None
            if waiting and now - since >= HANG_S:
                yield _hangs(vmid, entry)
            elif is_running and devices.error_count(entry.device):
                yield _has_errors(vmid, entry)
            elif space is not None and (percent := full_percent(space)) >= FULL_PERCENT:
                yield _is_full(vmid, entry, percent)


def _hangs(vmid: int, entry: Entry) -> Problem:
    return CONTAINER_VOLUME_HANGS.at(Object.guest(vmid), vmid=vmid, volume=entry.volume, guest=f"CT {vmid}")


def _has_errors(vmid: int, entry: Entry) -> Problem:
    return CONTAINER_VOLUME_ERRORS.at(Object.guest(vmid), vmid=vmid, volume=entry.volume, guest=f"CT {vmid}")


def _is_full(vmid: int, entry: Entry, percent: int) -> Problem:
    return CONTAINER_VOLUME_FULL.at(
        Object.guest(vmid), vmid=vmid, key=entry.key, percent=percent, guest=f"CT {vmid}"
    )
