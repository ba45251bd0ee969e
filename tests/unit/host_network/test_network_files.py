"""Tests reading and editing hand-written files in /etc/network."""

from __future__ import annotations

from collections.abc import Mapping

import pytest
from work_done import lines_run

from kvorum.host_network.config import change, configured_rows
from kvorum.host_network.interfaces import Interfaces

TWO = "iface vmbr0 inet static\n\taddress 192.0.2.10/24\n"
BOTH = pytest.mark.parametrize(
    "text",
    [
        f"{TWO}\taddress 192.0.2.11/24\n\tgateway 192.0.2.1\n\tbridge-ports eno1\n",
        f"{TWO}\tgateway 192.0.2.1\n\tbridge-ports eno1\n\n"
        "iface vmbr0 inet static\n\taddress 192.0.2.11/24\n",
    ],
)


def after(text: str, name: str, settings: Mapping[str, object], *delete: str) -> str:
    return change(Interfaces.parse(text), name, settings, delete).render()


@BOTH
def test_a_second_address_is_shown_and_stays(text: str) -> None:
    row = configured_rows(Interfaces.parse(text))["vmbr0"]
    assert row["cidr"] == "192.0.2.10/24"
    assert row["options"] == ["address 192.0.2.11/24"]
    for address in ("192.0.2.10/24", "192.0.2.11/24"):
        assert after(text, "vmbr0", {"type": "bridge", "cidr": address, "bridge_ports": ("eno1",)}) == text
    changed = after(text, "vmbr0", {"type": "bridge", "cidr": "192.0.2.12/24"})
    assert changed == text.replace("192.0.2.10", "192.0.2.12")


@BOTH
def test_the_address_that_is_shown_can_be_taken_out_and_the_other_stays(text: str) -> None:
    changed = after(text, "vmbr0", {"type": "bridge"}, "cidr")
    assert changed == text.replace("\taddress 192.0.2.10/24\n", "")
    assert configured_rows(Interfaces.parse(changed))["vmbr0"]["method"] == "static"


def test_a_card_that_the_installer_has_named_is_a_card() -> None:
    rows = configured_rows(Interfaces.parse("iface nic0 inet manual\n\niface nice inet manual\n"))
    assert (rows["nic0"]["type"], rows["nice"]["type"]) == ("eth", "unknown")


def test_a_bond_with_the_old_names_of_its_options_is_a_bond() -> None:
    text = "iface bond0 inet manual\n\tslaves eno1 eno2\n\tbond_miimon 100\n\tbond_mode active-backup\n"
    row = configured_rows(Interfaces.parse(text))["bond0"]
    assert (row["type"], row["slaves"], row["bond_mode"]) == ("bond", "eno1 eno2", "active-backup")
    changed = after(text, "bond0", {"type": "bond", "slaves": ("eno1", "eno2", "eno3")})
    assert changed == text.replace("eno2", "eno2 eno3")


def test_a_comment_goes_with_the_stanza_below_it() -> None:
    text = "auto eno1\niface eno1 inet manual\n\n# Guests\nauto vmbr1\niface vmbr1 inet manual\n\tmtu 1500\n"
    file = Interfaces.parse(text)
    assert file.without("eno1").render() == text[text.index("# Guests") :]
    assert file.without("vmbr1").render().rstrip("\n") == text[: text.index("\n\n# Guests")]


def test_notes_that_come_back_as_they_were_shown_keep_their_bytes() -> None:
    text = "iface eno1 inet manual\n# B\udcfcro\n\tmtu 1500\n# second\n"
    assert after(text, "eno1", {"type": "eth", "comments": " Büro\n second\n"}) == text


def test_the_work_for_the_list_grows_linearly_with_the_file() -> None:
    def work(count: int) -> int:
        text = "".join(f"auto e{n}\niface e{n} inet manual\n\tmtu 1500\n\n" for n in range(count))
        assert len(configured_rows(Interfaces.parse(text))) == count
        return lines_run(lambda: configured_rows(Interfaces.parse(text)))

    assert work(800) < 9 * work(100)


@pytest.mark.parametrize("between", [" ", "\t", "   ", " \\\n    "])
def test_lists_have_one_separator(between: str) -> None:
    text = f"iface vmbr0 inet manual\n  bridge-ports eno1{between}eno2\n  bridge-vids 2{between}7-9\n"
    row = configured_rows(Interfaces.parse(text))["vmbr0"]
    assert (row["bridge_ports"], row["bridge_vids"]) == ("eno1 eno2", "2 7-9")


def test_the_tag_and_the_device_of_a_vlan_may_be_in_its_name() -> None:
    text = "iface eno1.50 inet manual\niface vlan20 inet manual\n\tvlan-raw-device eno1\n"
    rows = configured_rows(Interfaces.parse(text))
    assert [(row["vlan-id"], row["vlan-raw-device"]) for row in rows.values()] == [
        ("50", "eno1"),
        ("20", "eno1"),
    ]
