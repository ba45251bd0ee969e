"""Tests changes of the settings that Corosync can't reload.

They are refused before the file is distributed, and the error says how to make the change.
"""

from __future__ import annotations

import pytest

from kvorum.store.corosync import Configuration, ConfiguredNode, judge
from kvorum.store.corosync.configuration import new_cluster
from kvorum.store.corosync.fixed import AT_START, LINK_AT_START

OLD = (
    new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "10.0.0.1", 1: "10.1.0.1"}))
    .with_node(ConfiguredNode("n2", 2, 1, {0: "10.0.0.2", 1: "10.1.0.2"}))
    .with_node(ConfiguredNode("n3", 3, 1, {0: "10.0.0.3", 1: "10.1.0.3"}))
)


def edited(*changes: tuple[str, str]) -> str:
    """Returns the text of the next version of ``OLD``, with each ``(old, new)`` replacement applied."""
    text = OLD.bumped().text
    for old, new in changes:
        assert old in text
        text = text.replace(old, new, 1)
    return text


def with_setting(name: str, key: str, value: str) -> str:
    if f"{name} {{\n" not in OLD.text:
        return edited(("logging {\n", f"{name} {{\n  {key}: {value}\n}}\nlogging {{\n"))
    lines = [line for line in OLD.bumped().text.splitlines(keepends=True) if f"  {key}: " not in line]
    return "".join(lines).replace(f"{name} {{\n", f"{name} {{\n  {key}: {value}\n", 1)


@pytest.mark.parametrize("setting", sorted(AT_START))
def test_a_setting_that_needs_a_restart_is_refused_with_the_remedy(setting: str) -> None:
    name, _, key = setting.partition(".")
    errors = judge(OLD, with_setting(name, key, "7"), {1, 2, 3}).errors
    assert errors
    if setting != "totem.version":  # that file can't even be read
        assert setting in errors[0] and "systemctl restart corosync" in errors[0]
        assert not judge(OLD, with_setting(name, key, "7"), already_distributed=True).errors


@pytest.mark.parametrize("key", sorted(LINK_AT_START))
def test_a_link_setting_that_needs_a_restart_is_refused_too(key: str) -> None:
    (error,) = judge(OLD, edited(("linknumber: 1\n", f"linknumber: 1\n    {key}: 7\n")), {1, 2, 3}).errors
    assert f"{key} of link 1" in error


@pytest.mark.parametrize(
    "change",
    [
        ("token: 1000", "token: 2000"),
        ("secauth: on", "secauth: on\n  transport: knet"),
        ("secauth: on", "secauth: on\n  crypto_cipher: aes128"),
        ("linknumber: 1", "linknumber: 1\n    knet_link_priority: 5"),
        ("linknumber: 1", "linknumber: 1\n    mcastport: 5406"),
        ("linknumber: 0", "linknumber: 0\n    bindnetaddr: 10.0.0.0"),
        ("debug: off", "debug: on"),
        ("provider: corosync_votequorum", "provider: corosync_votequorum\n  two_node: 1"),
    ],
)
def test_reloadable_and_ineffective_changes_are_accepted(change: tuple[str, str]) -> None:
    assert judge(OLD, edited(change), {1, 2, 3}).errors == ()


def test_an_address_is_not_moved_in_place() -> None:
    (error,) = judge(OLD, edited(("10.1.0.2", "10.1.0.22")), {1, 2, 3}).errors
    assert "pvecm link set n2 --link1 10.1.0.22" in error and "systemctl restart corosync" in error
    (error,) = judge(
        OLD, edited(("10.0.0.1\n", "10.0.9.1\n"), ("10.0.0.2\n", "10.0.9.2\n")), {1, 2, 3}
    ).errors
    assert "(and 1 more)" in error
    named = Configuration.read(OLD.text.replace("10.0.0.2\n", "n2.example.org\n"))
    assert judge(named, edited(), {1, 2, 3}).errors == (), "the name may stand for that address"


def test_all_nodes_need_the_same_links() -> None:
    (error,) = judge(OLD, edited(("    ring1_addr: 10.1.0.3\n", "")), {1, 2, 3}).errors
    assert "n3 has no ring1_addr" in error


@pytest.mark.parametrize(("size", "fits"), [(510, True), (511, False)])
@pytest.mark.parametrize("line", ["# {}", "  # ü{}", "  interface_name: {}"])
def test_lines_are_as_long_as_corosync_reads_them(size: int, fits: bool, line: str) -> None:
    raw = line.format("x" * (size - len(line.format("").encode())))
    errors = judge(OLD, edited(("totem {\n", f"totem {{\n{raw}\n")), {1, 2, 3}).errors
    assert (errors == ()) is fits
    assert fits or f"the line has {size} bytes" in errors[0]


def test_with_two_node_one_node_is_enough_for_an_edit() -> None:
    two = OLD.without_node("n3")
    only_token = two.bumped().text.replace("token: 1000", "token: 2000")
    (error,) = judge(two, only_token, {1}).errors
    assert "would have 1 of the 2 votes needed" in error
    enough = ("provider: corosync_votequorum\n", "provider: corosync_votequorum\n  two_node: 1\n")
    assert judge(Configuration.read(two.text.replace(*enough)), only_token.replace(*enough), {1}).errors == ()
