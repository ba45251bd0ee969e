"""Keeps the state of one guest that migrates to this node, and records what was created for it."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from kvorum.core.ids import VolumeId
from kvorum.core.intents import Intent
from kvorum.guests.operations.migration.request import Request
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.machine.announce import Announcer
from kvorum.storage.claims import Claim, RecordClaimant

type Arriving = tuple[Request, dict[str, str]]
"""The on-disk record of an incoming migration. Later versions of Kvorum must be able to read this format.

The record is a pair. The first part is the source node's migration request, without its TLS key. The second
part maps each disk's key, such as ``scsi0``, to the id of the disk's volume on this node.
"""


class IncomingClaims(RecordClaimant[Arriving]):
    """The claims of guests that are migrating to this node, whose configurations are not here yet."""

    label = "migration"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, tuple[Request, dict[str, str]])

    def claims_of(self, record: Arriving) -> Iterator[Claim]:
        request, volumes = record
        for key, name in volumes.items():
            yield Claim(
                name=name, type=self.label, holder=request.token, remedy="wait until the migration has ended",
                reason=f"it receives {key} of {request.label}, which is migrating from '{request.source}'",
            )  # fmt: skip


@dataclass(slots=True)
class Session:
    """One guest that is migrating to this node."""

    request: Request
    intent: Intent[Arriving]
    volumes: dict[str, VolumeId] = field(default_factory=dict)
    guest: RunningGuest | None = None
    announcer: Announcer = field(default_factory=Announcer)
    serving: AsyncExitStack = field(default_factory=AsyncExitStack)
    """Keeps the volume open that receives a snapshot's data."""
    reserved: AsyncExitStack = field(default_factory=AsyncExitStack)
    """Keeps the space for the new volumes."""
    watcher: asyncio.Task[None] | None = None
    warnings: list[str] = field(default_factory=list)
    """What the source shall write to the task's log."""
    done: bool = False
    resumed: bool = False
    """Whether the guest runs here, or is being resumed."""
    abandoned: bool = False
    """Whether this node has ended the QEMU that waited for the guest, because the source did not answer."""
    preparing: asyncio.Lock = field(default_factory=asyncio.Lock)
    """Held while the disks and the QEMU are created. A removal before that would miss some of them."""
    removing: asyncio.Lock = field(default_factory=asyncio.Lock)
    called: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the source has called ``resume``."""
    resuming: asyncio.Lock = field(default_factory=asyncio.Lock)

    def save(self) -> None:
        """Record on disk which migration is arriving, and which volumes on this node receive its disks.

        With this record, the daemon can remove newly created volumes even after a reboot. This call blocks.
        """
        turn = self.request.turn and msgspec.structs.replace(self.request.turn, key="")
        request = msgspec.structs.replace(self.request, key="", turn=turn)
        self.intent.write((request, {key: str(volume) for key, volume in self.volumes.items()}))
