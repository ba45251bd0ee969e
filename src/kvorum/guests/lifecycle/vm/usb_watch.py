"""Gives running guests their USB devices whenever these appear, and tells the guests when they are gone.

The watch stores nothing that it needs: it asks each QEMU what it has. So it also serves the guests that an
earlier daemon has started. It runs only while a guest has a setting for a USB device of the node.
"""

from __future__ import annotations

import contextlib
import logging
import os
from collections.abc import AsyncIterator

from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.findings import Finding
from kvorum.core.guest_errors import GuestError, GuestLocked
from kvorum.core.reconciler import Reconciler, running, until
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.obstacles import Unavailable
from kvorum.guests.model.vm_config.hardware import Usb
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.machine.devices.plugging import Plugging
from kvorum.guests.vm.machine.devices.usb import Port, look_at, replug
from kvorum.guests.vm.passthrough import usb

log = logging.getLogger(__name__)

SETTLE_S = 0.3
"""The pause after an event, so that a burst of events causes one round."""
BUSY_RETRY_S = 1.0
RETRY_S = 30.0
"""The time between rounds without an event. None tells that the node has stopped using a device."""


class UsbWatch:
    """Keeps the USB ports of this node's running guests in step with the node's devices."""

    def __init__(self, manager: GuestManager) -> None:
        self._manager = manager
        self._host = manager.starter.host_devices
        self._served: dict[tuple[int, str], Usb] = {}
        """The settings that had their device last, by VM id and key. No other setting gets that device."""

    async def run(self) -> None:
        """Watch until the task is cancelled."""
        changes = [self._manager.changes, self._host.usb_changed.watch]
        async with running(Reconciler("events of USB devices", self._watch_kernel, on=changes)):
            mappings = self._manager.store.on_files("mapping/")
            await Reconciler("USB devices", self._step, on=[*changes, mappings]).run()

    async def _step(self) -> float | None:
        if not self._settings():
            self._served.clear()
            return None
        await clock.sleep(SETTLE_S)
        return RETRY_S if await self.connect_all() else BUSY_RETRY_S

    async def _watch_kernel(self) -> None:
        if self._settings() and (events := self._host.sysfs.open_events()) is not None:
            with events:
                reader = Reconciler("USB events", lambda: usb.watch(events, self._host.usb_changed.notify))
                async with running(reader):
                    await until(lambda: not self._settings(), on=[self._manager.changes])

    def _settings(self) -> list[tuple[RunningGuest, str, Usb]]:
        return [
            (guest, key, setting)
            for guest in self._manager.all_qemus()
            if not guest.record.incoming
            for key, setting in guest.config.usbs.items()
            if not setting.spice
        ]

    async def connect_all(self) -> bool:
        """Do one round. Returns false if a guest was busy or did not answer."""
        settings = sorted(self._settings(), key=lambda each: each[0].vmid)
        current = {(guest.vmid, key): setting for guest, key, setting in settings}
        self._served = {
            place: setting
            for place, setting in self._served.items()
            if current.get(place) == setting or self._manager.gate.busy(place[0])  # it may be restarting
        }
        is_complete = self._served.items() <= current.items()
        for guest, key, setting in settings:
            try:
                if guest.responsive.is_set():
                    await self._connect(guest, key, setting)
                else:
                    is_complete = False
            except Unavailable as error:
                self._note(guest, key, error.obstacle)
            except GuestLocked:
                is_complete = False
            except KvorumError as error:
                self._note(
                    guest, key, Finding("device", str(error), "connect the device again, or restart the VM")
                )
        return is_complete

    async def _connect(self, guest: RunningGuest, key: str, setting: Usb) -> None:
        port = await look_at(guest, key)
        if port is Port.NO_CONTROLLER:
            raise Unavailable("the VM was started without this setting", "restart the VM")
        if port is not Port.CONNECTED and key in guest.record.pending_unplugs:
            return
        if port is Port.STALE:
            await self._replug(guest, key, setting, None)
        is_new = self._served.get((guest.vmid, key)) != setting
        if port is not Port.CONNECTED:
            if is_new and await self._rivals(guest, key, setting):
                raise usb.in_use(await self._host.usb_port(setting))
            descriptor = await self._host.open_usb(setting)
            try:
                await self._replug(guest, key, setting, descriptor)
            finally:
                os.close(descriptor)
            log.info("VM %d: %s: connected the USB device", guest.vmid, key)
        guest.lacks.pop(key, None)
        if is_new:
            for rival in await self._rivals(guest, key, setting):
                del self._served[rival]
            self._served[guest.vmid, key] = setting

    async def _rivals(self, guest: RunningGuest, key: str, setting: Usb) -> list[tuple[int, str]]:
        """Returns the other served settings that mean the same connected device."""
        ports = {}
        for place, each in (self._served | {(guest.vmid, key): setting}).items():
            with contextlib.suppress(Unavailable):
                ports[place] = await self._host.usb_port(each)
        own = ports.pop((guest.vmid, key), None)
        return [place for place, port in ports.items() if port == own]

    async def _replug(self, guest: RunningGuest, key: str, setting: Usb, descriptor: int | None) -> None:
        async with self.plugging(guest) as plugging:
            is_same = guest.config.usbs.get(key) == setting and key not in guest.record.pending_unplugs
            if not is_same or await look_at(guest, key) is Port.CONNECTED:
                raise GuestLocked(f"{key} has changed in the meantime")
            await replug(plugging, key, descriptor)

    @contextlib.asynccontextmanager
    async def plugging(self, guest: RunningGuest) -> AsyncIterator[Plugging]:
        """Hold a guest, so that no snapshot or change of its settings sees half a replug."""
        async with self._manager.gate.hold(Operation(Kind.REPLUG, guest.vmid, Origin.RECOVERY)):
            if self._manager.qemu(guest.vmid) is not guest:
                raise GuestError(f"VM {guest.vmid} has ended")
            yield Plugging(self._manager.starter, guest)

    def _note(self, guest: RunningGuest, key: str, obstacle: Finding) -> None:
        if guest.lacks.get(key) != obstacle and not guest.process.ended.is_set():
            log.warning("VM %d runs without %s: %s", guest.vmid, key, obstacle.message)
        guest.lacks[key] = obstacle
