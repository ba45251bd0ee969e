"""Tests what the kind ``rbd`` reads and reports without a cluster."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from kvorum.core import plain_text
from kvorum.storage import StorageError
from kvorum.storage.images.protocol import RbdAddress, has_file, is_same_volume, protocol_options
from kvorum.storage.kinds.rbd import settings
from kvorum.storage.kinds.rbd.health import ceph_problems
from kvorum.storage.model import StorageStatus

KEY = "AQAAAAAAAAAAABAAAQIDBAUGBwgJCgsMDQ4PEA=="
KEYRING = f'[client.other]\n\tkey = AQBother==\n[client.vms]\n\tkey = {KEY}\n\tcaps mon = "profile rbd"\n'


@pytest.mark.parametrize(
    ("text", "addresses"),
    [
        ("192.0.2.1 192.0.2.2", ["192.0.2.1", "192.0.2.2"]),
        (" a.example;b.example:6789, ", ["a.example", "b.example:6789"]),
        ("2001:db8::1 [2001:db8::2]:3300", ["[2001:db8::1]", "[2001:db8::2]:3300"]),
        ("[v2:192.0.2.1:3300/0,v1:192.0.2.1:6789/0]", ["v2:192.0.2.1:3300/0", "v1:192.0.2.1:6789/0"]),
    ],
)
def test_monitors_are_read_as_people_write_them(text: str, addresses: list[str]) -> None:
    assert settings.monitors(text) == addresses
    assert settings.cluster_name(text) == settings.cluster_name(" ".join(reversed(addresses)))


@pytest.mark.parametrize("word", ["a:0", "a:65536", 'a"', "-a", "a=b", "http://a"])
def test_a_wrong_monitor_is_named(word: str) -> None:
    with pytest.raises(ValueError, match=f"'{word}' is not"):
        settings.monitors(f"192.0.2.1 {word}")


@pytest.mark.parametrize("text", [KEYRING, KEY, f"{KEY}\n", "\ufeff" + KEYRING.replace("\n", "\r\n")])
def test_the_user_s_key_is_found(text: str) -> None:
    assert settings.key_in(text, "vms") == KEY


@pytest.mark.parametrize(
    ("text", "reason"),
    [(KEYRING, "no key for client.admin, only for client.other, client.vms"), (KEY[:-4], "is damaged")],
)
def test_a_wrong_keyring_is_refused_without_showing_a_key(text: str, reason: str) -> None:
    with pytest.raises(StorageError, match=reason) as refusal:
        settings.key_in(text, "admin")
    assert KEY[:20] not in str(refusal.value)


def test_the_narrowest_section_wins_and_no_option_names_a_file_of_the_host() -> None:
    conf = (
        "[client.vms]\nrbd cache = false\n[client]\nrbd-cache = true # a comment\nkeyring = /etc/key\n"
        "[global]\nmon host = a b\n[osd]\nosd_x = 1\n[client.other]\nmon_host = c\n"
    )
    options = settings.options_in(conf, "vms")
    assert options == {"mon_host": "a b", "rbd_cache": "false"}
    assert settings.options_in(settings.render(options), "vms") == options


@pytest.mark.parametrize(
    "save",
    [
        lambda text: plain_text.decode(text.replace("\n", "\r\n").encode("utf-16")),
        lambda text: text.replace("\n", "\u200b\r"),
        lambda text: text.replace(" = ", " = \\\n\t"),
    ],
    ids=["UTF-16", "from a web page", "continued lines"],
)
def test_a_file_is_read_however_it_was_saved(save: Callable[[str], str]) -> None:
    assert settings.options_in(save("[global]\nmon_host = a b\n"), "vms") == {"mon_host": "a b"}
    assert settings.key_in(save(f"[client.vms]\n\tkey = {KEY}\n[client.b]\n\tkey = b\n"), "vms") == KEY
    assert settings.key_in(save(f"{KEY}\n"), "vms") == KEY


@pytest.mark.parametrize("namespace", ["", "team"])
def test_an_image_has_one_path_for_each_user(namespace: str) -> None:
    first, second = (RbdAddress("p", namespace, "vm-1-disk-0", user, Path(f"/c/{user}")) for user in "ab")
    assert RbdAddress.of(first.path) == RbdAddress.of_node(protocol_options(first.path)) == first
    assert is_same_volume(first.path, second.path) and not has_file(first.path)
    assert not is_same_volume(first.path, RbdAddress("p", namespace, "vm-1-disk-0", "a", Path("/d/a")).path)


@pytest.mark.parametrize(("used", "severities"), [(79, []), (80, ["warning"]), (95, ["error"])])
def test_a_filling_pool_is_reported(used: int, severities: list[str]) -> None:
    problems = ceph_problems("ceph", StorageStatus(total=100, used=used, avail=100 - used), makes_keys=True)
    assert [problem.severity for problem in problems] == severities
