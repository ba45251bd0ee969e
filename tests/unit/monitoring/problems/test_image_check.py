"""Tests the problems of a node that was installed from the image, on a folder with its files."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from kvorum.core.problems import Checks
from kvorum.monitoring.problems.checks import image
from kvorum.monitoring.problems.report import MAX_TEXT
from kvorum.monitoring.problems.service import add_image_check

MAC = "52:54:00:12:34:56"


def write(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def card(name: str, state: str = "up", assignment: str = "0", mac: str = MAC) -> dict[str, str]:
    facts = {"address": mac, "operstate": state, "addr_assign_type": assignment}
    return {f"sys/class/net/{name}/{file}": f"{text}\n" for file, text in facts.items()}


MARK = {"etc/issue.d/kvorum.issue": "Open https://\\4:8006 in a browser, and log in as root.\n"}
FROM_0_6 = card("enp2s0") | {
    "boot/grub/i386-pc/core.img": "",
    "sys/module/i915/refcnt": "1\n",
    "etc/fstab": "/dev/mapper/kvorum-root / ext4 errors=remount-ro 0 1\n",
    "etc/lvm/backup/kvorum": "\t\t\tpe_start = 2048\n",
}
REMEDIES = {
    "card-not-pinned": {"etc/systemd/network/10-lan.link": f"[Match]\nPermanentMACAddress={MAC}\n"},
    "no-uefi-loader": {"boot/efi/EFI/BOOT/BOOTX64.EFI": ""},
    "firmware-missing": {"var/lib/dpkg/info/firmware-intel-graphics.md5sums": ""},
    "system-in-common-group": {"etc/fstab": "UUID=1234 / ext4 errors=remount-ro 0 1\n"},
    "small-metadata-area": {"etc/lvm/backup/kvorum": "pe_start = 2048\npe_start = 34816\n"},
}


async def run_the_command(root: Path) -> None:
    (root / "etc/systemd/network").mkdir(parents=True)
    (problem,) = await image.check("n1", root)
    writing = str(problem.values["command"]).rpartition(" && ")[0].replace(">/", ">")
    subprocess.run(["sh", "-c", writing], cwd=root, check=True)


async def codes(root: Path) -> set[str]:
    add_image_check(checks := Checks(), "n1", root)
    return {problem.code for check in checks.all() for problem in await check.find()}


@pytest.mark.parametrize("code", REMEDIES)
async def test_each_problem_of_the_former_image_ends_with_its_remedy(tmp_path: Path, code: str) -> None:
    write(tmp_path, MARK | FROM_0_6)
    assert await codes(tmp_path) == set(REMEDIES)
    write(tmp_path, REMEDIES[code])
    assert await codes(tmp_path) == set(REMEDIES) - {code}


async def test_a_node_from_debians_installer_has_none_of_them(tmp_path: Path) -> None:
    write(tmp_path, FROM_0_6)
    assert not await codes(tmp_path)


@pytest.mark.parametrize(
    "files",
    [
        *(card(name) for name in ("eno1", "enp0s31f6", "enx525400123456", "enp2s0.5", "nic0")),
        card("enp2s0", state="down"),
        card("enp2s0", assignment="1"),
        card("enp2s0") | card("enp3s0"),  # an address that two cards have identifies neither
    ],
)
async def test_a_stable_unused_or_random_card_needs_no_pin(tmp_path: Path, files: dict[str, str]) -> None:
    write(tmp_path, MARK | files)
    assert not await codes(tmp_path)


async def test_the_command_pins_a_bonds_card_by_its_own_address(tmp_path: Path) -> None:
    own = {"sys/class/net/enp2s0/bonding_slave/perm_hwaddr": "52:54:00:00:00:02\n"}
    write(tmp_path, MARK | card("enp2s0", assignment="3") | own)
    await run_the_command(tmp_path)
    assert (tmp_path / "etc/systemd/network/10-enp2s0.link").read_text().splitlines() == [
        *("[Match]", "PermanentMACAddress=52:54:00:00:00:02", "Type=ether"),
        *("[Link]", "Name=enp2s0"),
    ]
    assert not await codes(tmp_path)


async def test_the_command_also_pins_the_cards_that_could_take_the_name(tmp_path: Path) -> None:
    others = card("enp1s0", "down", mac="52:54:00:00:00:01") | card("eno1", "down", mac="52:54:00:00:00:02")
    write(tmp_path, MARK | card("enp2s0") | others)
    await run_the_command(tmp_path)
    links = sorted(path.name for path in (tmp_path / "etc/systemd/network").iterdir())
    assert links == ["10-eno1.link", "10-enp1s0.link", "10-enp2s0.link"]
    assert not await codes(tmp_path)


async def test_the_command_for_many_cards_is_not_cut_off(tmp_path: Path) -> None:
    for number in range(1, 17):
        write(tmp_path, card(f"enp{number}s0f0np0", mac=f"52:54:00:00:00:{number:02x}"))
    (problem,) = await image.check("n1", tmp_path)
    assert len(problem.remedy) <= MAX_TEXT
