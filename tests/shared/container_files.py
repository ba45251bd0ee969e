"""Makes the trees and archives of containers for tests."""

from __future__ import annotations

import io
import os
import stat
import tarfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can enter a container's jail")
Member = tuple[tarfile.TarInfo, bytes]


def make_tree(root: Path, files: Mapping[str, str]) -> Path:
    """Write files. A text that begins with ``-> `` makes a link."""
    root.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        path = root / name.lstrip("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        if text.startswith("-> "):
            path.symlink_to(text[3:])
        else:
            path.write_text(text)
    return root


def member(name: str, data: bytes = b"", **fields: Any) -> Member:
    info = tarfile.TarInfo(name)
    info.size = len(data)
    for key, value in fields.items():
        setattr(info, key, value)
    return info, data


def make_archive(path: Path, *members: Member) -> Path:
    """Write a tar archive, compressed if the name ends with .gz."""
    with tarfile.open(path, "w:gz" if path.suffix == ".gz" else "w") as archive:
        for info, data in members:
            archive.addfile(info, io.BytesIO(data))
    return path


def everything(root: Path, shift: int = 0) -> dict[str, tuple[object, ...]]:
    """Returns each entry below a folder with its mode, owners, number of names, attributes and content."""
    found = {}
    for path in (root, *root.rglob("*")):
        facts = path.lstat()
        is_file = stat.S_ISREG(facts.st_mode)
        content = path.read_bytes() if is_file else str(path.readlink()) if path.is_symlink() else None
        names = os.listxattr(path, follow_symlinks=False)
        attributes = {name: os.getxattr(path, name, follow_symlinks=False) for name in names}
        owners = (facts.st_uid - shift, facts.st_gid - shift)
        found[str(path.relative_to(root))] = (
            facts.st_mode,
            owners,
            is_file and facts.st_nlink,
            attributes,
            content,
        )
    return found
