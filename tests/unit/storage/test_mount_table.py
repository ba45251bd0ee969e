"""Tests reading the kernel's mount table."""

from __future__ import annotations

from pathlib import Path

import pytest

from kvorum.storage.host import mount_table


@pytest.mark.parametrize("name", ["My Disk", "My\u00a0Disk", "a\rb", "a\u2028b", "a\x0cb"])
def test_a_mount_point_may_have_any_character(tmp_path: Path, name: str) -> None:
    written = name.replace(" ", r"\040")
    (table := tmp_path / "mountinfo").write_text(f"36 35 8:1 / /media/{written} rw shared:1 - ext4  rw\n")
    (mount,) = mount_table.read(table)
    assert (mount.path, mount.type, mount.source, mount.is_writable) == (f"/media/{name}", "ext4", "", True)
