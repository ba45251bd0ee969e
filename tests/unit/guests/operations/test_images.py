"""Tests the catalogue of VM images, the publishers' files, a launch's choices, and finding addresses."""

from __future__ import annotations

import asyncio
import socket
from ipaddress import ip_address
from typing import Any
from unittest.mock import AsyncMock

import pytest
from driven_clock import hurry
from patient_loop import fast_forward

from kvorum.core.guest_errors import AgentAbsent, GuestError
from kvorum.guests.operations.vm.images import addresses, catalogue, plan, releases

OWN = "image: own\n\turl https://192.0.2.5/own.qcow2\n\tchecksums SHA256SUMS\n"
SUM = "ab" * 32
MAC = "BC:24:11:00:00:01"
CARD, OTHER = bytes.fromhex("bc2411000001"), bytes.fromhex("bc2411000002")


def test_own_entries_add_replace_and_hide_images() -> None:
    images = catalogue.images(f"{OWN}\n{OWN.replace('own', 'debian')}\nimage: haos\n\tdisable 1\n")
    assert list(images) == ["debian", "ubuntu", "ubuntu-26", "alpine", "fedora", "rocky", "own"]
    assert images["debian"].source.url == "https://192.0.2.5/debian.qcow2"


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (f"{OWN}\tsignatur SHA256SUMS.gpg\n", "line 4: .*signature"),
        (f"{OWN}\tsignature SHA256SUMS.gpg\n", "line 1: a signature and its 'key' need each other"),
        (f"{OWN}\tsignature\n", "line 4: "),
        (f"{OWN}\tset cores=many\n", "line 4: set: "),
        (f"{OWN}\tset scsi0=/dev/sda\n", "line 4: set: an image can't set 'scsi0'"),
        (f"{OWN}\tport ²\n", "line 4: port: "),
        (OWN.replace("https://", "file://"), "line 2: url: "),
        (OWN.replace("192.0.2.5", "[x"), "line 2: url: "),
        (OWN.replace("checksums SHA256SUMS", "title Own"), "line 1: an image needs a checksum"),
        (OWN.replace("checksums SHA256SUMS", f"checksum {'a' * 32}"), "line 3: checksum: "),
    ],
)
def test_an_entry_with_an_error_is_not_used_and_the_others_are(text: str, error: str) -> None:
    with pytest.raises(GuestError, match=rf"correct /etc/pve/vm-images\.cfg {error}"):
        catalogue.find(text, "own")
    assert catalogue.find(text, "debian").title == "Debian 13"


@pytest.mark.parametrize(
    ("text", "found"),
    [
        (f"{SUM}  a b.img\n", True),
        (f"\ufeff{SUM.upper()} *./a b.img\r\n", True),
        (f"-----BEGIN PGP SIGNED MESSAGE-----\n\nSHA256 (a b.img) = {SUM}\n", True),
        (f"SHA2-256(a b.img)= {SUM}\n", True),
        (f"{SUM}\n", True),
        (f"{SUM}\n{SUM}\n", False),
        (f"{SUM}  a b.img.manifest\n", False),
        (f"{SUM[:40]}  a b.img\n", False),
    ],
)
def test_a_checksum_counts_only_for_its_own_file(text: str, found: bool) -> None:
    assert releases.checksum_in(text.encode(), "a b.img") == (SUM if found else "")


def test_a_storage_with_snapshots_beats_a_larger_one_without() -> None:
    sizes = (("thick", False, 9), ("thin", True, 2), ("local", True, 1))
    assert plan.best_storage(plan.Candidate(*each) for each in sizes) == "thin"
    assert [plan.best_bridge(each) for each in (["br0", "vmbr0"], ["lan", "dmz"], [])] == ["vmbr0", "dmz", ""]
    assert plan.best_bridge(["docker0", "lxcbr0", "vmbr1"]) == "vmbr1"
    for other, best in (("cni0", "guests"), ("br0", "br0"), ("vmbr1", "vmbr1")):
        assert plan.best_bridge([other, "guests"], ["guests"]) == best
    assert plan.best_bridge(["docker0", "br-0123456789ab"]) == ""


def test_a_pool_with_room_beats_a_larger_system_disk() -> None:
    local = plan.Candidate("local", True, 900 << 30)
    pools = (plan.Candidate("local-lvm", True, gib << 30) for gib in (200, 2))
    assert [plan.best_storage([local, pool]) for pool in pools] == ["local-lvm", "local"]


def test_a_share_for_backups_gets_disks_only_if_nothing_else_has_room() -> None:
    nas = plan.Candidate("nas", True, 900 << 30, is_backup_share=True)
    disks = (plan.Candidate("local", True, gib << 30) for gib in (200, 2))
    assert [plan.best_storage([nas, local]) for local in disks] == ["local", "nas"]


def arp(sender: bytes, address: str) -> bytes:
    return b"\xff" * 6 + sender + b"\x08\x06" + bytes(8) + sender + ip_address(address).packed + bytes(10)


def ipv6(address: str) -> bytes:
    return OTHER + CARD + b"\x86\xdd" + bytes(8) + ip_address(address).packed + bytes(16)


def dhcp(client: bytes, type: int) -> bytes:
    header = b"\x45" + bytes(8) + b"\x11" + bytes(10) + b"\x00\x43\x00\x44" + bytes(4)
    message = (bytes(16) + ip_address("192.0.2.9").packed + bytes(8) + client).ljust(240, b"\0")
    return b"\xff" * 6 + OTHER + b"\x08\x00" + header + message + bytes([0, 1, 1, 53, 53, 1, type, 255])


@pytest.mark.parametrize(
    ("frame", "address"),
    [
        (arp(CARD, "192.0.2.7"), "192.0.2.7"),
        (OTHER + CARD + b"\x08\x00" + bytes(12) + bytes([192, 0, 2, 8]) + bytes(4), "192.0.2.8"),
        (dhcp(CARD, 5), "192.0.2.9"),
        (ipv6("2001:db8::7"), "2001:db8::7"),
        *((each, "") for each in (arp(OTHER, "192.0.2.7"), arp(CARD, "0.0.0.0"), arp(CARD, "169.254.1.1"))),
        *((each, "") for each in (dhcp(OTHER, 5), dhcp(CARD, 2), ipv6("fe80::1"))),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_frame_shows_only_the_cards_own_address(frame: bytes, address: str) -> None:
    assert str(addresses.in_frame(frame, CARD) or "") == address
    assert {str(addresses.in_frame(frame[:end], CARD) or "") for end in range(len(frame))} <= {"", address}


async def test_an_ipv4_address_is_preferred_and_silence_ends_the_wait() -> None:
    tap, frames = socket.socketpair(type=socket.SOCK_DGRAM)
    with tap, frames:
        for frame in (ipv6("2001:db8::7"), arp(OTHER, "192.0.2.1"), arp(CARD, "192.0.2.7")):
            tap.send(frame)
        assert await addresses.find(MAC, frames, None, lambda: True, 60) == "192.0.2.7"
        fast_forward()
        tap.send(ipv6("2001:db8::7"))
        assert await addresses.find(MAC, frames, None, lambda: True, 60) == "2001:db8::7"
        assert await addresses.find(MAC, frames, None, lambda: True, 0.01) == ""
        assert await asyncio.wait_for(addresses.find(MAC, frames, None, lambda: False, 60), 30) == ""


async def test_the_agent_counts_only_for_the_card() -> None:
    def card(mac: str, *texts: str) -> dict[str, Any]:
        return {"hardware-address": mac, "ip-addresses": [{"ip-address": text} for text in texts]}

    hurry()
    cards = [
        card("02:42:00:00:00:01", "172.17.0.1"),
        7,
        card(MAC.lower(), "fe80::1", "x", "2001:db8::1%\x1b"),
    ]
    assert [*map(str, addresses.of_agent(cards, MAC))] == ["2001:db8::1"]
    agent = AsyncMock()
    agent.execute.side_effect = [AgentAbsent("no agent"), None, *[[*cards, card(MAC, "192.0.2.7")]] * 9]
    assert await addresses.find(MAC, None, agent, lambda: True, 60) == "192.0.2.7"


@pytest.mark.parametrize(
    ("name", "given", "way"),
    [
        ("debian", ["sshkeys", "cipassword"], "ssh me@2001:db8::7"),
        ("debian", ["cipassword"], "qm terminal 100"),
        ("debian", [], ""),
        ("haos", [], "http://[2001:db8::7]"),
    ],
)
def test_a_launch_names_only_a_way_that_lets_its_owner_in(name: str, given: list[str], way: str) -> None:
    settings = {"ciuser": "me", **dict.fromkeys(given, "x")}
    assert plan.way_in(catalogue.find("", name), settings, 100, "2001:db8::7") == way


@pytest.mark.parametrize(
    ("lines", "given", "has_thread"),
    [
        ("", {}, True),
        ("", {"scsihw": "virtio-scsi-pci"}, False),
        ("\tdisk virtio0\n", {"scsihw": "lsi"}, True),
        ("\tdisk sata0\n", {}, False),
    ],
)
def test_the_disk_gets_an_iothread_where_that_works(
    lines: str, given: dict[str, str], has_thread: bool
) -> None:
    image = catalogue.find(OWN + lines, "own")
    chosen = plan.settings(image, plan.SIZES["small"], given, vmid=100, storage="a", format="raw", bridge="b")
    assert ("iothread=1" in chosen[image.disk]) == has_thread
