"""Changes the number of CPUs and the amount of memory of a running guest.

CPUs are plugged into their slots in the same order that QEMU uses when it starts. Memory is plugged in as
DIMMs of fixed sizes (``memory.py``). So after any sequence of changes, the guest has the same devices as
after a fresh start. Migration depends on this, because the target node starts a fresh QEMU.
"""

from __future__ import annotations

import contextlib
from collections.abc import Container

from kvorum.core.guest_errors import GuestError, QmpError, QmpLate, QmpRefused, RemovalRequested
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.qmp import Monitor
from kvorum.guests.vm.machine.limits import with_vhost_hint
from kvorum.guests.vm.machine.memory import Dimm, dimms

UNPLUG_DEADLINE_S = 5.0
"""How long to wait for a guest to release a device.

A guest that lacks the driver for a device never releases the device.
"""

_REFUSED = ("DEVICE_UNPLUG_GUEST_ERROR", "MEM_UNPLUG_ERROR")
_UNPLUG_IN_PROGRESS = "in the process of unplug"
_ABSENT = ("not found", "Failed to find")


async def unplug(monitor: Monitor, device: str) -> None:
    """Ask the guest to release a device, and wait until it has done so. ``device`` is an id or a QOM path.

    Does nothing if QEMU has no such device. Raises ``GuestError`` if the guest refuses.

    Raises ``RemovalRequested`` if the guest does not react in time. The request then stays pending, because
    ``device_del`` can't be withdrawn. QEMU removes the device at the latest when the guest is reset (QEMU's
    QMP reference).
    """
    async with monitor.listen("DEVICE_DELETED", *_REFUSED) as events:
        try:
            await monitor.execute("device_del", {"id": device})
        except QmpRefused as error:
            if error.kind == "DeviceNotFound":
                return
            if _UNPLUG_IN_PROGRESS not in str(error):
                raise
        except QmpLate as error:
            raise RemovalRequested(
                f"{error}; the guest may still release {device} until it reboots"
            ) from error
        try:
            event = await events.until(
                lambda e: device in (e.data.get("device"), e.data.get("path")), UNPLUG_DEADLINE_S
            )
        except QmpLate:
            raise RemovalRequested(
                f"{device}: the guest did not release the device within {UNPLUG_DEADLINE_S:g} s, but may "
                "still do so until it reboots"
            ) from None
        if event.name != "DEVICE_DELETED":
            raise GuestError(f"{device}: the guest refused to release the device")


async def remove(monitor: Monitor, command: str, arguments: dict[str, object]) -> None:
    """Remove a device's back end. A missing back end is ignored. Raises ``QmpError``.

    ``command`` is ``netdev_del``, ``object-del`` or ``blockdev-del``.
    """
    try:
        await monitor.execute(command, arguments)
    except QmpRefused as error:
        if error.kind != "DeviceNotFound" and not any(phrase in str(error) for phrase in _ABSENT):
            raise


async def change_cpus(monitor: Monitor, new_count: int, accelerator: str) -> None:
    """Change the number of CPUs.

    If a CPU can't be added or removed, restores the previous number as far as possible. Then raises
    ``GuestError``, which names the number of CPUs that the guest has.
    """
    slots = await _cpu_slots(monitor)
    old_count = sum("qom-path" in slot for slot in slots)
    if not 1 <= new_count <= len(slots):
        raise GuestError(
            f"vcpus: the running VM can have at most {len(slots)} CPUs; {new_count} CPUs need a restart"
        )
    if new_count < old_count and accelerator == "tcg":
        # Without KVM, QEMU 10 keeps counting the TCG thread of a removed CPU. It would then abort when
        # another CPU is plugged.
        raise GuestError(
            f"vcpus: the VM keeps its {old_count} CPUs, because QEMU can't remove a CPU without KVM"
        )
    try:
        for slot in slots[old_count:new_count]:
            await _plug_cpu(monitor, slot)
        for slot in reversed(slots[new_count:old_count]):
            await unplug(monitor, str(slot["qom-path"]))
    except GuestError as error:
        with contextlib.suppress(GuestError):
            await _restore_cpus(monitor, old_count, accelerator)
        count = old_count
        with contextlib.suppress(QmpError):
            count = await cpu_count(monitor)
        state = (
            f"keeps its {old_count} CPUs"
            if count == old_count
            else f"now has {count} CPUs instead of {new_count}"
        )
        error_type = RemovalRequested if isinstance(error, RemovalRequested) else GuestError
        raise error_type(f"vcpus: the VM {state}: {error}") from error


async def _restore_cpus(monitor: Monitor, old_count: int, accelerator: str) -> None:
    """Restore the number of CPUs to ``old_count`` after a failed change. Raises ``GuestError``.

    Under TCG, extra CPUs stay, because QEMU needs KVM to remove a CPU safely.
    """
    slots = await _cpu_slots(monitor)
    for slot in slots[:old_count]:
        if "qom-path" not in slot:
            await _plug_cpu(monitor, slot)
    for slot in reversed(slots[old_count:]):
        if "qom-path" in slot and accelerator != "tcg":
            await unplug(monitor, str(slot["qom-path"]))


async def cpu_count(monitor: Monitor) -> int:
    """Returns the number of the guest's CPUs."""
    return sum("qom-path" in slot for slot in await _cpu_slots(monitor))


async def _cpu_slots(monitor: Monitor) -> list[dict[str, object]]:
    """Returns the used and free CPU slots, in the order in which QEMU fills them."""
    return sorted(await monitor.execute("query-hotpluggable-cpus"), key=_topology_ids)


async def _plug_cpu(monitor: Monitor, slot: dict[str, object]) -> None:
    props = slot["props"]
    assert isinstance(props, dict)
    name = "cpu-" + "-".join(str(number) for number in _topology_ids(slot))
    props = {key: value for key, value in props.items() if key != "node-id"}
    await monitor.execute("device_add", {"driver": slot["type"], "id": name, **props})


def _topology_ids(slot: dict[str, object]) -> tuple[int, ...]:
    props = slot["props"]
    assert isinstance(props, dict)
    keys = ("socket-id", "die-id", "module-id", "core-id", "thread-id")
    return tuple(int(props[key]) for key in keys if key in props)


async def change_memory(monitor: Monitor, old: VmConfig, new: VmConfig) -> None:
    """Plug or unplug DIMMs to change the guest's memory size from ``old`` to ``new``.

    If a step fails, this function tries to restore the old size and raises ``GuestError``.
    """
    before, after = dimms(old), dimms(new)
    changed: list[Dimm] = []
    try:
        for dimm in after[len(before) :]:
            await _plug_dimm(monitor, dimm)
            changed.append(dimm)
        for dimm in reversed(before[len(after) :]):
            await _unplug_dimm(monitor, dimm)
            changed.append(dimm)
    except GuestError:
        for dimm in reversed(changed):
            with contextlib.suppress(GuestError):
                await (_unplug_dimm if len(after) > len(before) else _plug_dimm)(monitor, dimm)
        raise


async def replug_dimms(monitor: Monitor, config: VmConfig, devices: Container[str]) -> None:
    """Replug the DIMMs that the guest has released although ``config`` still requires them.

    ``devices`` contains the ids of the devices that QEMU currently has. Raises ``GuestError``.
    """
    for dimm in dimms(config):
        if dimm.name not in devices:
            await remove(monitor, "object-del", {"id": f"mem-{dimm.name}"})
            await _plug_dimm(monitor, dimm)


async def _plug_dimm(monitor: Monitor, dimm: Dimm) -> None:
    backend = f"mem-{dimm.name}"
    size = {"size": dimm.mib << 20}
    await monitor.execute("object-add", {"qom-type": "memory-backend-ram", "id": backend, **size})
    try:
        await monitor.execute(
            "device_add", {"driver": "pc-dimm", "id": dimm.name, "memdev": backend, "node": 0}
        )
    except BaseException as error:
        with contextlib.suppress(QmpError):
            await monitor.execute("object-del", {"id": backend})
        if isinstance(error, QmpRefused):
            raise QmpRefused(with_vhost_hint(str(error)), error.kind) from error
        raise


async def _unplug_dimm(monitor: Monitor, dimm: Dimm) -> None:
    await unplug(monitor, dimm.name)
    await remove(monitor, "object-del", {"id": f"mem-{dimm.name}"})
