"""Provides the steps that the hot-plugging of all kinds of devices shares."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from typing import TYPE_CHECKING

import msgspec

from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError, RemovalRequested
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.vm.machine.plug import unplug

if TYPE_CHECKING:
    from kvorum.guests.vm.machine.starter import QemuStarter

_INTEGER_PROPERTIES = frozenset(
    {
        "bootindex",
        "channel",
        "lun",
        "rotation_rate",
        "scsi-id",
        "unit",
        "host_mtu",
        "num_queues",
        "num-queues",
        "p2",
        "p3",
        "vectors",
        "wwn",
    }
)
_BOOLEAN_PROPERTIES = frozenset({"mq"})


class Plugging:
    """A running guest whose devices are being changed."""

    def __init__(self, starter: QemuStarter, guest: RunningGuest) -> None:
        self.starter = starter
        self.guest = guest
        self.monitor = guest.monitor
        self.catching_up = ""
        """The key of a device that stays in ``RunRecord.pending_unplugs`` until its change is complete."""

    async def unplug(self, device: str) -> None:
        """Ask the guest to release a device, and wait for it. Raises like ``plug.unplug``."""
        await unplug(self.monitor, device)

    @contextlib.contextmanager
    def awaiting_release(self, key: str) -> Iterator[None]:
        """A context manager for code that asks the guest to release a device.

        While that code runs, the device is listed in ``RunRecord.pending_unplugs``. If the code raises
        ``RemovalRequested``, the device stays listed, because the guest may still release it later.
        """
        self.set_leaving(key, True)
        try:
            yield
        except GuestError as error:
            self.set_leaving(key, isinstance(error, RemovalRequested))
            raise
        self.set_leaving(key, False)

    def set_leaving(self, key: str, leaving: bool) -> None:
        """Record whether the guest has been asked to release a device, and may still do so."""
        if key == self.catching_up and not leaving:
            return
        record = self.guest.record
        keys = {*record.pending_unplugs, key} if leaving else {*record.pending_unplugs} - {key}
        if keys != {*record.pending_unplugs}:
            updated = msgspec.structs.replace(record, pending_unplugs=tuple(sorted(keys)))
            self.starter.update_record(self.guest, updated)

    @contextlib.asynccontextmanager
    async def with_controllers(self, controllers: Iterable[str]) -> AsyncIterator[None]:
        """Plug in the missing controllers. If the ``with`` block fails, unplug them again.

        If the unplug fails too, a ``GuestError`` reports both failures. The controller then stays in QEMU,
        and a later device can use it.
        """
        added: list[str] = []
        try:
            devices = await self.devices()
            for controller in map(properties, controllers):
                if controller["id"] not in devices:
                    await self.monitor.execute("device_add", controller)
                    added.append(str(controller["id"]))
            yield
        except BaseException as error:
            for device in reversed(added):
                try:
                    await unplug(self.monitor, device)
                except KvorumError as unplug_error:
                    if not isinstance(error, Exception):
                        break  # a cancellation must not become another error
                    raise GuestError(
                        f"{error}; {device} stays in QEMU until the next start: {unplug_error}"
                    ) from error
            raise

    async def undo_plug(self, key: str) -> None:
        """Unplug a device after a failed hot-plug, because QEMU may have added it despite the error."""
        with contextlib.suppress(GuestError):
            if key in await self.devices():
                with self.awaiting_release(key):
                    await unplug(self.monitor, key)

    async def devices(self) -> set[str]:
        """Returns the ids of QEMU's devices. Devices without an id are left out."""
        return await device_ids(self.monitor)


async def device_ids(monitor: Monitor) -> set[str]:
    """Like ``Plugging.devices``, for callers that change nothing."""
    entries = await monitor.execute("qom-list", {"path": "/machine/peripheral"})
    return {str(entry["name"]) for entry in entries}


@contextlib.asynccontextmanager
async def restore_on_error(restore: Callable[[], Awaitable[None] | None]) -> AsyncIterator[None]:
    """If the ``with`` block fails, call ``restore`` to plug the previous device back in, and re-raise."""
    try:
        yield
    except BaseException:
        with contextlib.suppress(KvorumError):
            if (plugging := restore()) is not None:
                await plugging
        raise


def properties(device: str) -> dict[str, object]:
    """Convert a ``-device`` argument to the arguments of ``device_add``."""
    driver, *pairs = device.split(",")
    properties: dict[str, object] = {"driver": driver}
    for pair in pairs:
        key, _, value = pair.partition("=")
        properties[key] = (
            int(value, 0)
            if key in _INTEGER_PROPERTIES
            else value == "on"
            if key in _BOOLEAN_PROPERTIES
            else value
        )
    return properties
