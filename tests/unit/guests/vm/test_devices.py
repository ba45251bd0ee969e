"""Tests what the devices of a guest tell rights, migration and HA."""

from __future__ import annotations

import pytest

from kvorum.guests.model.obstacles import DeviceNeeds
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.machine.devices import device_for, devices_of


def test_devices_are_acquired_by_kind_and_number() -> None:
    text = "net10: e1000\nusb0: spice\nnet2: e1000\nscsihw: lsi\nunused0: local:100/a.raw\nscsi1: /dev/sdb\n"
    keys = [device.key for device in devices_of(VmConfig.parse(100, text))]
    assert keys == ["scsi1", "net2", "net10", "usb0"]


@pytest.mark.parametrize(
    ("key", "value", "needs"),
    [
        ("scsi0", "local:100/vm-100-disk-0.raw", DeviceNeeds()),
        ("scsi0", "/dev/sdb", DeviceNeeds(path="/dev/sdb")),
        ("net0", "virtio=BC:24:11:00:00:01,bridge=vmbr1", DeviceNeeds(bridge="vmbr1")),
        ("usb0", "spice", DeviceNeeds()),
        ("usb0", "host=1-2", DeviceNeeds(root_only=True, of_node=True)),
        ("serial0", "socket", DeviceNeeds()),
        ("serial0", "/dev/ttyS0", DeviceNeeds(root_only=True, of_node=True)),
    ],
)
def test_a_device_says_what_it_needs(key: str, value: str, needs: DeviceNeeds) -> None:
    device = device_for(key, value)
    assert device is not None and device.needs() == needs
