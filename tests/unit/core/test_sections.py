"""Tests reading hand-written section files."""

from __future__ import annotations

import pytest

from kvorum.core.sections import SectionFile


@pytest.mark.parametrize("blank", ["", " ", "\t", "\r"])
def test_only_a_flag_is_set_without_a_value(blank: str) -> None:
    text = f"dir: a\n\tpath /a\n\tnodes{blank}\n\tshared{blank}\n\tformat{blank}\n"
    (section,) = SectionFile.parse(text).sections
    assert section.options == {"path": "/a", "shared": "1"}
    assert (section.values("nodes"), section.values("shared")) == ((), ("1",))
    changed = section.changed({"nodes": "n1", "shared": "1"})
    assert changed.options == {"path": "/a", "nodes": "n1", "shared": "1"}
    assert len(changed.body) == len(section.body)
