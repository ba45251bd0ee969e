"""Keeps the password of a local repository in its folder, so that its disk alone restores the guests.

Each such repository has a random password of its own. The functions block, and raise ``OSError``.
"""

from __future__ import annotations

import secrets
from pathlib import Path

from kvorum.core import durable

FILE = "kvorum-password"
_BACKUPS_FOLDER = "dump"


def is_unused(folder: Path) -> bool:
    """Returns whether a repository may be created in a folder.

    A missing folder means that its disk is not mounted, unless a storage's folder for backups is there.
    """
    if not folder.exists():
        return folder.parent.name == _BACKUPS_FOLDER and folder.parent.is_dir()
    return all(path.name == FILE for path in folder.iterdir())


def prepare(folder: Path) -> None:
    """Create the folder for root alone, and give it a password unless it has one."""
    folder.mkdir(0o700, exist_ok=True)
    folder.chmod(0o700)
    if not (folder / FILE).exists():
        durable.write(folder / FILE, f"{secrets.token_hex(24)}\n".encode(), 0o600)
