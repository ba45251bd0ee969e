"""Tests how a container's log is read, and how long it stays."""

from __future__ import annotations

import tempfile
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from memory_store import MemoryStore

from kvorum.guests.container.console_log import ConsoleLogs, mark_start, read

WRITTEN = "\x1b[1;31mgrün\x1b[0m €\r\n\x07a\tb\r\nlogin: ".encode()


@given(st.sets(st.integers(0, len(WRITTEN))), st.integers(0, len(WRITTEN) - 1))
def test_a_follower_gets_all_text_once_wherever_the_file_is_cut(reads: set[int], rotation: int) -> None:
    with tempfile.TemporaryDirectory() as folder:
        path, text, cursor = Path(folder, "log"), "", ""
        path.touch()
        for index in range(len(WRITTEN) + 1):
            if index == rotation:
                path.rename(path.with_suffix(".1"))
            if index in reads or index == len(WRITTEN):
                answer = read(path, cursor)
                text, cursor = text + answer["text"], answer["cursor"]
                assert not answer["gap"]
            with path.open("ab") as file:
                file.write(WRITTEN[index : index + 1])
        assert text == read(path)["text"] == "grün €\na\tb\nlogin: "


def test_a_follower_learns_of_lost_text_and_no_control_reaches_its_terminal(tmp_path: Path) -> None:
    path = tmp_path / "log"
    assert read(path) == {"text": "", "cursor": "0-0", "gap": False}
    path.write_bytes(b"\x1b]0;title\x07\x1bc\xc2\x9b\xff\0end\n")
    answer = read(path, f"{path.stat().st_ino + 1}-5")
    assert (answer["text"], answer["gap"]) == ("\ufffdend\n", True)


@pytest.mark.parametrize("text", ["", "a", "a\n", "a\n\nb\n", "a\nb\nc"])
def test_the_last_lines_are_those_of_tail(tmp_path: Path, text: str) -> None:
    (path := tmp_path / "log").write_text(text)
    assert read(path, lines=0)["text"] == ""
    for count in range(1, 5):
        assert read(path, lines=count)["text"] == "".join(text.splitlines(keepends=True)[-count:])


async def test_a_log_goes_with_its_container_and_is_no_later_guest_s(tmp_path: Path) -> None:
    logs = ConsoleLogs(store := MemoryStore("n1"), tmp_path)
    for vmid, node in ((100, "n1"), (101, "n1"), (102, "n2")):
        await store.write(f"nodes/{node}/lxc/{vmid}.conf", "")
        logs.path(vmid).with_suffix(".1").write_text("secret")
    await store.write("identities/101", "7-0123456789abcdef\n")
    assert read(logs.path(101))["text"] == ""
    await logs.prune()
    assert list(tmp_path.iterdir()) == [logs.path(100).with_suffix(".1")]


def test_a_line_separates_the_runs(tmp_path: Path) -> None:
    mark_start(path := tmp_path / "log")
    for before, after in (("", ""), ("a", "a\n-- new start --\n"), ("a\n", "a\n-- new start --\n")):
        path.write_text(before)
        mark_start(path)
        assert read(path)["text"] == after
