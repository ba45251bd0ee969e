"""A guest's network card, with its tap on the host."""

from __future__ import annotations

import contextlib

from kvorum.core.guest_errors import QmpError
from kvorum.core.own_interfaces import is_vnet
from kvorum.guests.model.config import Nic
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.host_resources import close_links
from kvorum.guests.vm.machine.cards import nic_device
from kvorum.guests.vm.machine.devices.base import ApplyMode, Device, Launch
from kvorum.guests.vm.machine.devices.plugging import Plugging, properties, restore_on_error
from kvorum.guests.vm.machine.layout import board
from kvorum.guests.vm.machine.plug import remove
from kvorum.host_network.links.filter import changing
from kvorum.host_network.links.tap import tap_port

_FREE_NIC = frozenset({"link_down", "firewall", "rate", "tag", "trunks"})


class NicDevice(Device):
    """The setting ``netN``. Its tap vanishes when QEMU closes it."""

    async def acquire(self, launch: Launch) -> None:
        card = (launch.config.vmid, self.key, Nic.parse(self.value))
        if not launch.only_disks:  # such a QEMU never runs the guest
            await launch.starter.card_filter.admit(tap_port(*card))
        link = await launch.starter.resources.open_link(*card)
        launch.links[self.key] = link
        for descriptor in (*link.fds, *link.vhost_fds):
            launch.inherit(descriptor)

    def apply_mode(self, before: VmConfig, after: VmConfig) -> ApplyMode:
        key = self.key
        old, new = before.nics.get(key), after.nics.get(key)
        if old and new and fixed_nic_properties(old) == fixed_nic_properties(new):
            return ApplyMode.HOTPLUG
        same_buses = board(before) == board(after)
        return ApplyMode.HOTPLUG if same_buses and "network" in before.hotplug else ApplyMode.NEXT_START

    @property
    def can_be_released(self) -> bool:
        return True

    async def plug(self, plugging: Plugging, before: VmConfig, after: VmConfig) -> None:
        await _change_nic(plugging, after, self.key, before.nics.get(self.key), after.nics.get(self.key))

    async def remove_backend(self, plugging: Plugging) -> None:
        await remove(plugging.monitor, "netdev_del", {"id": self.key})


def fixed_nic_properties(nic: Nic) -> tuple[object, ...]:
    """Returns a network card's fixed properties. Changing any of them means replacing the card."""
    # A virtio card with mtu=1 or in a vnet tells the guest the bridge's MTU. A new bridge needs a new card.
    inherits_mtu = nic.model == "virtio" and int(nic.options.get("mtu", is_vnet(nic.bridge or "lo"))) == 1
    fixed_bridge = nic.bridge if inherits_mtu else None
    options = {name: value for name, value in nic.options.items() if name not in _FREE_NIC}
    # A card without a bridge has no tap, so adding or removing the bridge needs a new card too.
    return nic.model, nic.mac, nic.bridge is None, fixed_bridge, options


async def _change_nic(
    plugging: Plugging, after: VmConfig, key: str, old: Nic | None, new: Nic | None
) -> None:
    if old and new and fixed_nic_properties(old) == fixed_nic_properties(new):
        ports = (tap_port(after.vmid, key, nic) for nic in (old, new))
        async with changing(plugging.starter.card_filter, *ports):
            await _reconnect_nic(plugging, key, old, new)
        return
    if old:
        with plugging.awaiting_release(key):
            await plugging.unplug(key)
        await remove(plugging.monitor, "netdev_del", {"id": key})
    if new:
        async with restore_on_error(lambda: _plug_nic(plugging, after, key, old) if old else None):
            await _plug_nic(plugging, after, key, new)


async def _reconnect_nic(plugging: Plugging, key: str, old: Nic, new: Nic) -> None:
    """Change a network card's tap and its virtual cable. The card stays in the guest."""
    resources, vmid = plugging.starter.resources, plugging.guest.vmid
    # A cable is unplugged before the tap changes, and plugged in afterwards. So the guest never reaches a
    # network for which ``link_down`` is set.
    if new.link_down:
        await plugging.guest.set_cable(key, new)
        async with restore_on_error(lambda: plugging.guest.set_cable(key, old)):
            await resources.change_link(vmid, key, old, new)
    else:
        await resources.change_link(vmid, key, old, new)
        async with restore_on_error(lambda: resources.change_link(vmid, key, new, old)):
            await plugging.guest.set_cable(key, new)


async def _plug_nic(plugging: Plugging, after: VmConfig, key: str, nic: Nic) -> None:
    await plugging.starter.card_filter.admit(tap_port(plugging.guest.vmid, key, nic))
    link = await plugging.starter.resources.open_link(plugging.guest.vmid, key, nic)
    try:
        netdev: dict[str, object] = {"type": "tap" if link.fds else "user", "id": key}
        for name, descriptors in (("fd", link.fds), ("vhostfd", link.vhost_fds)):
            fd_names = [f"{key}-{name}{number}" for number in range(len(descriptors))]
            for fd_name, descriptor in zip(fd_names, descriptors, strict=True):
                await plugging.monitor.send_fd(descriptor, "getfd", {"fdname": fd_name})
            if fd_names:
                netdev[name if len(fd_names) == 1 else f"{name}s"] = ":".join(fd_names)
        if link.vhost_fds:
            netdev["vhost"] = True
        await plugging.monitor.execute("netdev_add", netdev)
    finally:
        close_links({key: link})
    try:
        await plugging.monitor.execute("device_add", properties(nic_device(after, key, nic, link)))
        await plugging.guest.set_cable(key, nic)
    except BaseException:
        await plugging.undo_plug(key)
        with contextlib.suppress(QmpError):
            await plugging.monitor.execute("netdev_del", {"id": key})
        raise
