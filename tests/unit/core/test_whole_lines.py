from __future__ import annotations

import os
from pathlib import Path

import pytest

from kvorum.core import whole_lines


def test_a_partial_write_leaves_no_torn_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "made" / "log"
    descriptor = whole_lines.open_log(file)
    assert whole_lines.append(descriptor, b"first\n") == 6
    real = os.write
    monkeypatch.setattr(os, "write", lambda fd, data: real(fd, data[:4]))
    with pytest.raises(OSError, match="No space left"):
        whole_lines.append(descriptor, b"second\n")
    monkeypatch.undo()
    assert file.read_bytes() == b"first\n"
    assert whole_lines.append(descriptor, b"third\n") == 12
    os.close(descriptor)
    assert file.read_bytes() == b"first\nthird\n"
