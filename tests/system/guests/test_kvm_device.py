"""Tests the permissions that a node gives to KVM's device."""

from __future__ import annotations

import os

import pytest
from unit.guests.qemu.test_kvm_host import (
    Host,
    host,  # noqa: F401
    obstacle_text,
)

from kvorum.guests.qemu import kvm_host

# ruff: noqa: F811


@pytest.mark.skipif(os.getuid() != 0, reason="needs root, to change a file's group")
async def test_guests_need_the_permissions_that_udev_sets(host: Host) -> None:
    host.device.touch(0o600)
    assert "guests may not open /dev/kvm" in await obstacle_text()
    (host.root / "udev").touch()
    host.set_program("udevadm", "chgrp 993 kvm; chmod 660 kvm")
    assert (await obstacle_text(), kvm_host.device_groups()) == ("", (993,))
    os.chown(host.device, 0, 0)
    assert kvm_host.device_groups() == (), "no guest gets root's group"
