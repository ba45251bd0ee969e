"""Tests the installer's dialogs, which disks and addresses it takes, and the image's search for secrets."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

import pytest
from build_iso import secrets_in
from installer import install, machine, plan
from installer.interview import Interview
from installer.plan import GIB, Card, Disk, InstallError, Network, Plan
from installer.screen import Back

from kvorum.storage.kinds.lvm.commands import NEW_GROUP


def device(name: str, gib: int = 500, **fields: Any) -> dict[str, Any]:
    """Returns an entry as lsblk prints it."""
    empty = dict.fromkeys(("model", "serial", "tran", "fstype", "label", "mountpoint"))
    return {"name": name, "type": "disk", "size": gib * GIB, "ro": False, **empty, **fields}


def part(name: str, **fields: Any) -> dict[str, Any]:
    return device(name, 100, type="part", **fields)


DISKS = plan.usable_disks([device("nvme0n1", children=[part("nvme0n1p4")]), device("sda")])
CARDS = [Card("enp1s0", "52:54:00:00:00:01", "nic0"), Card("enp2s0", "52:54:00:00:00:02", "nic1")]
OFFER = """reason='TEST'
new_domain_name_servers='192.0.2.2 192.0.2.3'
new_ip_address='192.0.2.52'
new_routers='192.0.2.254'
new_subnet_cidr='24'
"""
"""A part of what dhcpcd 10.1 prints."""


def test_the_stick_and_unfit_devices_are_not_offered() -> None:
    devices = [
        device("sda", mountpoint="/run/image"),
        device("sdb", children=[part("sdb1", mountpoint="/run/image")]),
        device("sdc", ro=True),
        device("sdd", 16),
        device("sr0", type="rom"),
        device("mmcblk0", 29),
    ]
    assert [disk.name for disk in plan.usable_disks(devices)] == ["mmcblk0"]


def test_a_disk_shows_what_it_holds() -> None:
    parts = [part("sda1", fstype="ntfs", label="Photos\x1b[2J"), part("sda2")]
    devices = [device("sda", model="WD Red", serial="W1", children=parts), device("sdb", fstype="zfs_member")]
    first, second = plan.usable_disks(devices)
    assert first.title == "sda: 500.0 GiB, WD Red, serial W1"
    assert first.contents == ("sda1: 100.0 GiB, ntfs, 'Photos?[2J'", "sda2: 100.0 GiB, unknown data")
    assert second.contents == ("sdb: 500.0 GiB, zfs_member",)


def test_an_earlier_installation_can_be_replaced_but_gets_no_twin() -> None:
    plan.check_no_twin(DISKS[0], ["/dev/nvme0n1p4", "[unknown]"])
    with pytest.raises(InstallError, match="nvme0n1p4 already has a volume group"):
        plan.check_no_twin(DISKS[1], ["/dev/nvme0n1p4"])


def test_the_group_gets_the_metadata_area_that_kvorum_gives_its_own() -> None:
    assert install.NEW_GROUP == NEW_GROUP


@pytest.mark.parametrize("takes_entries", [True, False])
def test_a_firmware_that_takes_no_boot_entry_gets_no_loader_that_makes_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, takes_entries: bool
) -> None:
    fallback, settings = tmp_path / "boot/efi/EFI/BOOT/fbx64.efi", list[str]()
    for file in (fallback.with_name("BOOTX64.EFI"), tmp_path / "boot-loaders/grub-efi-amd64_2.deb"):
        file.parent.mkdir(parents=True)
        file.touch()

    def run(*argv: str | Path, text: str = "") -> str:
        settings.extend(text.splitlines())
        if "grub-install" in argv and "--no-nvram" not in argv:
            fallback.touch()  # Debian's grub-install copies its files before it makes the entry
            if not takes_entries:
                raise InstallError("failed to register the EFI boot entry")
        return ""

    for name, value in {"run": run, "HERE": tmp_path, "TARGET": tmp_path, "EFI": tmp_path}.items():
        monkeypatch.setattr(install, name, value)
    install._add_boot_loader(DISKS[0])
    assert fallback.exists() == takes_entries
    assert ("grub-efi-amd64 grub2/update_nvram boolean false" in settings) != takes_entries


def test_only_keyboards_that_can_type_the_answers_are_offered() -> None:
    rules = (
        "! model\n  pc105 Generic\n\n! layout\n  us English\n  ru Russian\n  de German\n\n! variant\n  x y\n"
    )
    assert plan.latin_layouts(rules) == {"us": "English", "de": "German"}


def test_partitions_are_named_as_by_linux_and_the_system_grows_with_the_disk() -> None:
    assert [disk.partition(2) for disk in DISKS] == ["/dev/nvme0n1p2", "/dev/sda2"]
    disks = plan.usable_disks([device("sda", 29), device("sdb", 1000)])
    assert [disk.root_gib for disk in disks] == [16, 250]


@pytest.mark.parametrize("text", ["", "192.0.2.5", "n1/24"])
def test_an_address_needs_its_prefix(text: str) -> None:
    with pytest.raises(InstallError, match="with its prefix"):
        plan.fixed_address(text)


@pytest.mark.parametrize(
    "text", ["192.0.2.0/24", "192.0.2.255/24", "127.0.0.2/8", "192.0.2.5/0", "192.0.2.5/32"]
)
def test_an_address_must_fit_a_server(text: str) -> None:
    with pytest.raises(InstallError, match=f"A server can't have {text}"):
        plan.fixed_address(text)


@pytest.mark.parametrize("text", ["0.0.0.0", "224.0.0.1", "255.255.255.255", "dns"])
def test_a_dns_server_is_a_host(text: str) -> None:
    with pytest.raises(InstallError):
        plan.ip_address(text)


@pytest.mark.parametrize("text", ["192.0.2.5", "192.0.3.1", "router"])
def test_the_gateway_is_another_address_of_the_network(text: str) -> None:
    with pytest.raises(InstallError):
        plan.gateway_of(plan.fixed_address("192.0.2.5/24"), text)


def test_the_card_gets_its_address_or_dhcp_by_its_pinned_name() -> None:
    router, card = IPv4Address("192.0.2.1"), CARDS[0]
    fixed = plan.network_files(CARDS, Network(card, plan.fixed_address("192.0.2.5/24"), router, router))
    interfaces = fixed["etc/network/interfaces"]
    assert "iface nic0 inet static\n\taddress 192.0.2.5/24\n\tgateway 192.0.2.1\n" in interfaces
    assert fixed["etc/resolv.conf"] == "nameserver 192.0.2.1\n"
    assert "iface nic0 inet dhcp\n" in plan.network_files(CARDS, Network(card))["etc/network/interfaces"]


def test_each_card_is_pinned_if_its_mac_address_identifies_it() -> None:
    found = [Card("enp1s0", "a"), Card("enp2s0", "twin"), Card("enp3s0", "twin"), Card("usb0", "random")]
    cards = plan.pinned_cards([*found, Card("enp4s0", "b")], ["a", "twin", "twin", "b"])
    assert [card.installed_name for card in cards] == ["nic0", "enp2s0", "enp3s0", "usb0", "nic4"]
    links = {name: text for name, text in plan.network_files(cards, None).items() if name.endswith(".link")}
    assert list(links) == ["etc/systemd/network/10-nic0.link", "etc/systemd/network/10-nic4.link"]
    assert [*links.values()][1] == "[Match]\nPermanentMACAddress=b\nType=ether\n\n[Link]\nName=nic4\n"


def test_only_plain_ethernet_with_its_own_address_is_pinned(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(machine, "_NET", tmp_path)
    monkeypatch.setattr("subprocess.run", lambda *_, **__: None)  # it would switch the cards on
    cards = {
        "enp1s0": {},
        "enp2s0": {"addr_assign_type": "1"},
        "ibp3s0": {"type": "32"},
        "wlp4s0": {"phy80211": ""},
        "wwp5s0": {"uevent": "DEVTYPE=wwan"},
    }
    for name, own in cards.items():
        (tmp_path / name / "device").mkdir(parents=True)
        for file, text in {
            "address": name,
            "type": "1",
            "addr_assign_type": "0",
            "uevent": "",
            **own,
        }.items():
            (tmp_path / name / file).write_text(f"{text}\n")
    names = [card.installed_name for card in machine.Machine().cards()]
    assert names == ["nic0", "enp2s0", "ibp3s0", "wwp5s0"]


@pytest.mark.parametrize(
    ("output", "proposal"),
    [
        (OFFER, "192.0.2.52/24 192.0.2.254 192.0.2.2"),
        (OFFER.replace("192.0.2.254", "198.51.100.1"), "192.0.2.52/24 None 192.0.2.2"),
        (OFFER.replace("'24'", "'32'"), "None None 192.0.2.2"),
        ("", "None None None"),
    ],
)
def test_the_usable_part_of_an_offer_is_proposed(output: str, proposal: str) -> None:
    offer = plan.offered_network(CARDS[0], output)
    assert f"{offer.address} {offer.gateway} {offer.dns}" == proposal


class Server:
    """Stands in for ``Machine``. Only its second card has a link."""

    def __init__(self) -> None:
        self.present_disks, self.present_cards = [DISKS], CARDS

    def layouts(self) -> dict[str, str]:
        return {"us": "English", "de": "German"}

    def use_layout(self, layout: str) -> None:
        self.layout = layout

    def zones(self) -> dict[str, str]:
        return plan.time_zones("# a comment\nDE\t+52\tEurope/Berlin\tmost\nAT\t+48\tEurope/Vienna\n")

    def disks(self) -> list[Disk]:
        """Returns the next of ``present_disks``, and at last always the same."""
        return self.present_disks.pop(0) if self.present_disks[1:] else self.present_disks[0]

    def group_members(self) -> list[str]:
        return []

    def cards(self) -> list[Card]:
        return self.present_cards

    def has_link(self, card: Card) -> bool:
        return card == CARDS[1]

    def offer(self, card: Card) -> Network:
        return plan.offered_network(card, OFFER)


class User:
    """Stands in for ``Screen``. Answers each dialog with the next answer; "" takes the proposal."""

    def __init__(self, *answers: str) -> None:
        self.answers, self.texts = list(answers), list[str]()

    def ask(self, title: str, text: str, default: str = "") -> str:
        self.texts.append(text)
        if (answer := self.answers.pop(0)) == "back":
            raise Back
        return answer or default

    def choose(self, title: str, text: str, items: Mapping[str, str], default: str, back: str = "") -> str:
        answer = self.ask(title, text, default if default in items else next(iter(items)))
        assert answer in items
        return answer

    def confirm(self, title: str, text: str, yes: str, back: str) -> None:
        self.ask(title, text)

    def tell(self, title: str, text: str) -> None:
        self.texts.append(text)

    @contextmanager
    def progress(self, title: str, text: str) -> Iterator[None]:
        yield


def interview(user: User, server: Server | None = None) -> Plan:
    chosen = Interview(user, server or Server()).run()  # type: ignore[arg-type]
    assert not user.answers
    return chosen


def test_the_proposals_give_a_fixed_address_and_the_keyboards_time_zone() -> None:
    server = Server()
    chosen = interview(User("de", "", "", "sda 1", "", "", "", "", "erase"), server)
    assert (server.layout, chosen.zone, chosen.disk.name) == ("de", "Europe/Berlin", "sda")
    assert str(chosen.network) == "nic1, 192.0.2.52/24, gateway 192.0.2.254, DNS 192.0.2.2"


@pytest.mark.parametrize("steps", range(1, 9))
def test_each_dialog_leads_back_and_keeps_its_answer(steps: int) -> None:
    answers = ("de", "", "Europe/Vienna", "sda 0", "enp1s0", "192.0.2.9/24", "192.0.2.1", "192.0.2.3")
    again = interview(User(*answers, *["back"] * steps, *[""] * steps, "erase"))
    assert again == interview(User(*answers, "erase"))


def test_the_way_back_skips_what_was_not_asked_and_ends_at_the_shell() -> None:
    user = User("us", "", "", "", "dhcp", *["back"] * 6)
    with pytest.raises(Back):
        interview(user)
    assert not user.answers
    assert str(interview(User("us", "", "", "", "DHCP", "erase")).network) == "nic1, DHCP"


def test_an_address_in_another_network_does_not_get_the_offered_gateway() -> None:
    user = User("us", "", "", "", "198.51.100.7", "198.51.100.7/24", "", "", "erase")
    assert str(interview(user).network) == "nic1, 198.51.100.7/24, gateway 198.51.100.1, DNS 198.51.100.1"


@pytest.mark.parametrize("word", ["", "yes", "nvme0n1"])
def test_only_the_word_erase_confirms(word: str) -> None:
    with pytest.raises(Back):
        interview(User("us", "", "", "", "dhcp", word, *["back"] * 6))


def test_a_disk_that_was_exchanged_after_its_choice_is_not_erased() -> None:
    server = Server()
    server.present_disks.append(plan.usable_disks([device("nvme0n1", serial="another")]))
    user = User("us", "", "", "", "dhcp", "erase", *["back"] * 6)
    with pytest.raises(Back):
        interview(user, server)
    assert any("no longer the disk that was shown" in text for text in user.texts)


def test_a_server_without_a_card_is_installed_once_it_has_a_disk() -> None:
    server = Server()
    server.present_disks, server.present_cards = [[], DISKS], []
    assert interview(User("us", "", "search again", "", "go on", "erase"), server).network is None


def test_the_system_keeps_only_the_arguments_after_the_dashes() -> None:
    assert plan.grub_settings("boot=installer quiet ---\n", is_efi=True) == ""
    kept = plan.grub_settings("boot=installer quiet --- nomodeset\n", is_efi=False)
    assert kept == 'GRUB_CMDLINE_LINUX="$GRUB_CMDLINE_LINUX nomodeset"\n'


@pytest.mark.parametrize(
    ("name", "harmless", "secret"),
    [
        ("etc/shadow", "root:*:1:", "root:$y$j9T$abc:1:"),
        ("etc/machine-id", "", "0123456789abcdef"),
        ("var/lib/new/key", "-----BEGIN PUBLIC KEY-----", "-----BEGIN OPENSSH PRIVATE KEY-----"),
    ],
)
def test_the_build_finds_secrets(tmp_path: Path, name: str, harmless: str, secret: str) -> None:
    (file := tmp_path / name).parent.mkdir(parents=True)
    for text, found in ((harmless, []), (secret, [f"/{name}"])):
        file.write_text(text)
        assert list(secrets_in(tmp_path)) == found
