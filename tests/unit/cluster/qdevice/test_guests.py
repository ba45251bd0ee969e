"""Tests detecting that the QDevice's host is one of the cluster's own guests.

The detection uses the guests' configurations and the kernel's ARP table.
"""

from __future__ import annotations

import threading
from pathlib import Path

import pytest
from memory_store import MemoryStore

from kvorum.cluster.status.qdevice_guests import (
    Guest,
    MachineAddresses,
    guest_at,
    guest_with,
    node_of_guest_at,
    resolve_addresses,
)

MAC = "bc:24:11:00:00:07"
ARP = f"""IP address       HW type     Flags       HW address            Mask     Device
10.0.0.7         0x1         0x2         {MAC}     *        vmbr0
10.0.0.8         0x1         0x0         00:00:00:00:00:00     *        vmbr0
"""
VOTER = f"name: voter\nnet0: virtio={MAC.upper()},bridge=vmbr0\n"
OTHER = (
    "net0: virtio=BC:24:11:00:00:01,bridge=vmbr0\nipconfig0: ip=10.0.0.9/24,gw=10.0.0.1\n"
    f"\n[before]\nnet0: virtio={MAC},bridge=vmbr0\nipconfig0: ip=10.0.0.7/24\n"
)
GUESTS = [(Guest("100", "n1"), OTHER), (Guest("101", "n2"), VOTER)]


@pytest.mark.parametrize(
    ("addresses", "guest"),
    [
        (MachineAddresses(frozenset({"10.0.0.7"}), frozenset({MAC})), Guest("101", "n2")),
        (MachineAddresses(frozenset({"10.0.0.9"})), Guest("100", "n1")),
        (MachineAddresses(frozenset({"10.0.0.7"})), None),
        (MachineAddresses(frozenset({"10.0.0.5"}), frozenset({"bc:24:11:00:00:05"})), None),
        (MachineAddresses(frozenset()), None),
    ],
)
def test_a_guest_is_known_by_its_hardware_address_or_its_configured_one(
    addresses: MachineAddresses, guest: Guest | None
) -> None:
    assert guest_with(addresses, GUESTS) == guest


def test_the_mac_of_an_address_is_read_from_the_kernel(tmp_path: Path) -> None:
    arp = tmp_path / "arp"
    assert resolve_addresses("10.0.0.7", arp) == MachineAddresses(frozenset({"10.0.0.7"})), (
        "without an ARP table there is no MAC address"
    )
    arp.write_text(ARP)
    assert resolve_addresses("10.0.0.7", arp) == MachineAddresses(frozenset({"10.0.0.7"}), frozenset({MAC}))
    assert resolve_addresses("10.0.0.8", arp).macs == frozenset(), "nobody answers there"
    for nobody in ("no such name.invalid", ""):
        assert resolve_addresses(nobody, arp) == MachineAddresses(frozenset())


async def test_the_store_and_etc_pve_give_the_same_result(tmp_path: Path) -> None:
    store = MemoryStore("n1")
    for guest, text in GUESTS:
        path = f"nodes/{guest.node}/qemu-server/{guest.vmid}.conf"
        await store.write(path, text)
        (tmp_path / path).parent.mkdir(parents=True)
        (tmp_path / path).write_text(text)
    assert await guest_at(store, "10.0.0.9") == Guest("100", "n1")
    assert node_of_guest_at("10.0.0.9", tmp_path, 5) == "n1"
    assert await guest_at(store, "10.0.0.5") is None
    assert node_of_guest_at("10.0.0.5", tmp_path, 5) == ""


def test_a_hanging_lookup_blocks_no_caller(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    hang = threading.Event()
    monkeypatch.setattr(
        "kvorum.cluster.status.qdevice_guests.resolve_addresses", lambda address: hang.wait(20)
    )
    assert node_of_guest_at("10.0.0.9", tmp_path, 0.05) == ""
    hang.set()
