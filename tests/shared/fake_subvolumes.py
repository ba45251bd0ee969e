"""Fakes ``kvorum.storage.host.subvolumes`` with plain directories, so that tests need no btrfs."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from kvorum.storage.host import subvolumes


def install(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replaces the functions that call the kernel with the fakes below."""
    for function in (is_btrfs, create, snapshot, delete, exchange, set_nocow):
        monkeypatch.setattr(subvolumes, function.__name__, function)


def is_btrfs(folder: Path) -> bool:
    return folder.is_dir()


def create(path: Path) -> None:
    path.mkdir()


def snapshot(source: Path, target: Path, *, read_only: bool = False) -> None:
    shutil.copytree(source, target)


def delete(path: Path) -> None:
    if not path.exists():
        raise FileNotFoundError(2, "No such file or directory", str(path))
    shutil.rmtree(path)


def exchange(first: Path, second: Path) -> None:
    temporary = first.with_name(f"{first.name}.between")
    first.rename(temporary)
    second.rename(first)
    temporary.rename(second)


def set_nocow(folder: Path) -> None:
    (folder / ".nocow").touch()
