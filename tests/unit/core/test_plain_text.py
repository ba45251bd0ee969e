"""Tests that hand-edited files are read as intended and lose no byte."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvorum.api.access.files.user_cfg import UserConfig
from kvorum.core import plain_text
from kvorum.core.errors import ParameterError
from kvorum.core.options_file import OptionsFile
from kvorum.core.sections import SectionFile


@given(st.binary())
def test_any_bytes_come_out_as_they_went_in(data: bytes) -> None:
    assert plain_text.encode(plain_text.decode(data)) == data


@given(st.text())
def test_lines_joined_are_the_text(text: str) -> None:
    assert "".join(plain_text.lines(text)) == text


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_file_is_written_in_the_encoding_that_it_was_read_in(encoding: str) -> None:
    text = plain_text.decode("keyboard: de\n".encode(encoding))
    assert plain_text.split_bom(text)[1] == "keyboard: de\n"
    assert plain_text.encode(text + "#groß\n") == "keyboard: de\n#groß\n".encode(encoding)


@pytest.mark.parametrize("character", ["\u2028", "\u2029", "\x85", "\f", "\v", "\x1c", "\r"])
def test_only_a_newline_ends_a_line(character: str) -> None:
    assert plain_text.lines(f"a{character}b\nc") == [f"a{character}b\n", "c"]


@pytest.mark.parametrize("blank", [" ", "\t", "\u00a0", "\u3000", "\ufeff", "\u200b", "\r", " \t\u00a0 "])
def test_blanks_and_invisible_characters_at_the_ends_mean_nothing(blank: str) -> None:
    assert plain_text.stripped(f"{blank}a b{blank}\n") == "a b"


@pytest.mark.parametrize("blank", [" ", "\t", "   ", "\u00a0", " \u200b", "\t \t"])
def test_any_blanks_may_separate_key_and_value(blank: str) -> None:
    assert plain_text.key_and_value(f"\tpath{blank}/mnt/a b\r\n") == ("path", "/mnt/a b")
    assert plain_text.key_and_value(f"\tsparse{blank}\n") == ("sparse", "")


def test_invisible_characters_are_named_in_messages() -> None:
    assert plain_text.visible("a\u00a0b\u200b\tc") == "a<U+00A0>b<U+200B><U+0009>c"


def test_bytes_of_windows_are_readable_text() -> None:
    text = plain_text.decode(b"B\xfcro \x80 \x81 \xc3\xbc")
    assert plain_text.readable(text) == "Büro € \x81 ü"
    assert plain_text.visible(text) == "Büro € <U+0081> ü"


@pytest.mark.parametrize(
    "read",
    [
        lambda text: [(s.id, dict(s.options)) for s in SectionFile.parse(text).sections],
        lambda text: dict(OptionsFile.parse(text).values),
        lambda text: sorted(UserConfig.parse(text).users),
    ],
)
def test_the_cluster_s_files_may_have_the_line_ends_of_an_old_mac(read: Callable[[str], object]) -> None:
    text = "user:eva@pve:1:0::::::\ndir: a\n\tpath /a\nkeyboard: de\n"
    assert read(text.replace("\n", "\r")) == read(text) != []


@pytest.mark.parametrize("text", ["a\nb: c", "a\n\tscript /root/x", "a\rb", "a\n", "\0", "a\x1bb"])
def test_no_value_begins_another_option_or_section(text: str) -> None:
    jobs = SectionFile.parse("vzdump: nightly\n\tstorage nas\n")
    with pytest.raises(ParameterError, match="comment: it has several lines"):
        jobs.with_section("vzdump", "other", {"comment": text})
    with pytest.raises(ParameterError, match="comment: it has several lines"):
        jobs.sections[0].changed({"comment": text})
    with pytest.raises(ParameterError, match="email_from: it has several lines"):
        OptionsFile.parse("keyboard: de\n").changed({"email_from": text})
