"""Records the PCI functions that stay with vfio-pci while no guest has them.

A function is reserved when a guest's start takes it, and until no configuration names it. Merely naming it
reserves nothing, because a restored or copied configuration may name a device that the node depends on. The
record outlasts the node's boot, so that the node can take the functions again.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Collection, Mapping
from functools import cached_property
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.small_files import value_in
from kvorum.guests.vm.passthrough.claims import Binding
from kvorum.guests.vm.passthrough.sysfs import VFIO, Sysfs

log = logging.getLogger(__name__)


class Reservation(msgspec.Struct, frozen=True):
    """One reserved function. The hook for the initramfs relies on the order of the first two fields."""

    vmid: int
    """The guest that has taken it from the node."""
    ids: str
    """``VENDOR:DEVICE``. After a boot, another device may have the address."""
    former: Binding
    boot: str
    """The id of the boot in which the function went to vfio-pci."""


class Reservations:
    """The reserved functions of this node, by address."""

    def __init__(self, path: Path, sysfs: Sysfs) -> None:
        self._path, self._sysfs = path, sysfs
        self._mutex = asyncio.Lock()

    @cached_property
    def _boot(self) -> str:
        return value_in(self._sysfs.root / "proc/sys/kernel/random/boot_id")

    @cached_property
    def _all(self) -> dict[str, Reservation]:
        with contextlib.suppress(OSError, msgspec.MsgspecError):
            return msgspec.json.decode(self._path.read_bytes(), type=dict[str, Reservation])
        return {}

    def of_this_boot(self) -> dict[str, Reservation]:
        """Returns the functions that have gone to vfio-pci since the node's boot."""
        return {address: each for address, each in self._all.items() if each.boot == self._boot}

    def of_earlier_boot(self) -> dict[str, Reservation]:
        """Returns the functions that have not gone to vfio-pci again since the node's boot."""
        return {address: each for address, each in self._all.items() if each.boot != self._boot}

    def ids(self) -> dict[str, str]:
        """Returns ``VENDOR:DEVICE`` of all reserved functions."""
        return {address: each.ids for address, each in self._all.items()}

    async def adopt(self) -> None:
        """Count the functions that the initramfs has given to vfio-pci as taken in this boot."""
        for address, each in self.of_earlier_boot().items():
            function = self._sysfs.function(address)
            if function is not None and function.ids == each.ids and self._sysfs.override(address) == VFIO:
                await self.add(each.vmid, {address: each.former})

    async def add(self, vmid: int, former: Mapping[str, Binding]) -> None:
        """Reserve functions. One that is reserved keeps its former driver."""
        async with self._mutex:
            new = {
                address: Reservation(vmid, function.ids, binding, self._boot)
                for address, binding in former.items()
                if (function := self._sysfs.function(address)) is not None
            }
            await self._save(self._all | new | self.of_this_boot())

    async def remove(self, addresses: Collection[str]) -> None:
        """Forget functions."""
        async with self._mutex:
            await self._save({key: each for key, each in self._all.items() if key not in addresses})

    async def _save(self, reservations: dict[str, Reservation]) -> None:
        if reservations == self._all:
            return
        self._all = reservations
        try:
            await durable.in_thread(durable.write, self._path, msgspec.json.encode(reservations))
        except OSError as error:  # a full disk must not keep a guest from starting
            log.warning("%s can't be written: %s", self._path, error.strerror)
