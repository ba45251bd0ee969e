"""Finds containers' volumes that are full, have had errors, hang or are lost. Waits for no storage."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator

from kvorum.container.volumes import devices
from kvorum.container.volumes.attachment import Attachment
from kvorum.container.volumes.model import Entry, Purpose
from kvorum.container.volumes.service import ContainerVolumes
from kvorum.core.problems import Object, Problem, Severity

CHECK = "container-volumes"
FULL_PERCENT = 95
HANG_S = 30.0


def full_percent(space: os.statvfs_result) -> int:
    """Returns how full a file system is for others than root, by its blocks or by its inodes."""
    used = space.f_blocks - space.f_bfree
    blocks = 100 * used // max(1, used + space.f_bavail)
    return max(blocks, 100 * (space.f_files - space.f_ffree) // max(1, space.f_files))


class VolumeProblems:
    """The check of this node's attached volumes."""

    def __init__(self, volumes: ContainerVolumes) -> None:
        self._volumes = volumes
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
            yield Problem(
                "container-volumes-lost", Severity.ERROR, Object.guest(vmid),
                f"CT {vmid} has lost its volumes: {reason}.",
                f"Check their storage. Then run 'pct stop {vmid}', or 'pct unmount {vmid}'.",
                {"vmid": vmid, "reason": reason},
            )  # fmt: skip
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
    return Problem(
        "container-volume-hangs", Severity.ERROR, Object.guest(vmid),
        f"The volume {entry.volume} of CT {vmid} does not answer.",
        f"Check its storage. 'pct stop {vmid}' gives up what the container has not written yet.",
        {"vmid": vmid, "volume": entry.volume},
    )  # fmt: skip


def _has_errors(vmid: int, entry: Entry) -> Problem:
    return Problem(
        "container-volume-errors", Severity.ERROR, Object.guest(vmid),
        f"The file system on the volume {entry.volume} of CT {vmid} has had an error, and is now read-only.",
        f"Check whether its storage is full or has failed. Then run 'pct reboot {vmid}', which repairs it.",
        {"vmid": vmid, "volume": entry.volume},
    )  # fmt: skip


def _is_full(vmid: int, entry: Entry, percent: int) -> Problem:
    return Problem(
        "container-volume-full", Severity.WARNING, Object.guest(vmid),
        f"The volume {entry.key} of CT {vmid} is {percent} % full.",
        f"Delete files in the container, or run: pct resize {vmid} {entry.key} +4G",
        {"vmid": vmid, "key": entry.key, "percent": percent},
    )  # fmt: skip
