"""Tests that the store's files keep arbitrary bytes and can be displayed."""

from __future__ import annotations

import json

from hypothesis import given
from hypothesis import strategies as st

from kvorum.api.declaration import to_json
from kvorum.store import File, Write


@given(st.binary(max_size=200))
def test_any_file_is_written_as_it_was_read(data: bytes) -> None:
    file = File("nodes/n1/qemu-server/100.conf", data, 1, 0.0)
    assert Write.of(file.path, file.text).data == data


@given(st.binary(max_size=200))
def test_any_file_can_be_answered(data: bytes) -> None:
    text = File("storage.cfg", data, 1, 0.0).text
    json.loads(to_json({text: [text]}))


def test_latin_1_is_shown_as_its_letters() -> None:
    assert json.loads(to_json(File("storage.cfg", b"#B\xfcro\n", 1, 0.0).text)) == "#Büro\n"
