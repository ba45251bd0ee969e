"""Packs and unpacks a release's archive. It imports nothing of Kvorum, because every release uses it."""

from __future__ import annotations

import errno
import hashlib
import io
import json
import os
import re
import subprocess
import tarfile
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

FOLDER = Path(__file__).parent
ROOT = Path("/mnt/cluster")
"""The cluster's folder while it is recorded."""
MANIFEST = "manifest.json"
SHOW_MARK = "xp /1gx 0x7c08"
"""Shows a mark in a VM's memory. The BIOS has loaded it there as part of the boot sector."""
_BLOCK = 4096


def path_of(release: str) -> Path:
    return FOLDER / f"{release}.tar.xz"


def text(value: object) -> str:
    """Returns a value of an answer as a parameter would have it, so that its type may change."""
    if isinstance(value, list):
        return ",".join(map(text, value))
    return str(int(value) if isinstance(value, bool) else value)


def checksum(data: bytes | None) -> str:
    return hashlib.sha256(data or b"").hexdigest()[:16]


def digest(image: Path) -> str:
    """Returns a checksum of all bytes that a guest sees on a disk."""
    if image.suffix != ".qcow2":
        return checksum(image.read_bytes())
    with tempfile.TemporaryDirectory() as folder:
        raw = Path(folder) / "disk.raw"
        subprocess.run(["qemu-img", "convert", "-U", "-f", "qcow2", "-O", "raw", image, raw], check=True)
        return digest(raw)


def add(tar: tarfile.TarFile, name: str) -> None:
    """Add a folder of ``ROOT``, except for the nodes' ``run``, which a reboot empties."""
    for path in _walk(ROOT / name):
        entry, status = tar.gettarinfo(path, str(path.relative_to(ROOT))), path.lstat()
        if entry is None:  # a socket
            continue
        entry.mtime = int(entry.mtime)
        if not entry.isfile():
            tar.addfile(entry)
            continue
        attributes = {name: os.getxattr(path, name).hex() for name in os.listxattr(path)}
        entry.pax_headers = {"comment": json.dumps([status.st_ino, status.st_mtime_ns, attributes])}
        data = path.read_bytes()
        entry.size = len(data)
        tar.addfile(entry, io.BytesIO(data))


def _walk(path: Path) -> Iterator[Path]:
    yield path
    if path.is_dir() and not path.is_symlink():
        for child in sorted(path.iterdir()):
            if not child.match(f"{ROOT}/n?/run"):
                yield from _walk(child)


def unpack(release: str, root: Path) -> tuple[dict[str, Any], dict[bytes, bytes]]:
    """Unpack an archive. Returns its manifest, and the texts that ``relocated`` must replace.

    The files get other paths and inodes, which no upgrade changes. So the records that name them are adapted.
    """
    moved = {f"{ROOT}/".encode(): f"{root}/".encode()}
    with tarfile.open(path_of(release), "r|xz") as tar:
        for entry in tar:
            path = root / entry.name
            if entry.isdir():
                path.mkdir(exist_ok=True)
            elif entry.issym():
                path.symlink_to(entry.linkname)
            elif entry.islnk():
                path.hardlink_to(root / entry.linkname)
            else:
                inode, changed_ns, attributes = json.loads(entry.pax_headers["comment"])
                _write_sparse(path, tar.extractfile(entry).read())
                _mark(path, attributes)
                os.utime(path, ns=(changed_ns, changed_ns))
                path.chmod(entry.mode)
                moved[b"file:%d:" % inode] = b"file:%d:" % path.stat().st_ino
    for path in root.glob("n?/state/**/*"):
        if path.is_file() and not path.match("vm-*.raw") and path.stat().st_size < 1 << 16:
            data = path.read_bytes()
            if b"\0" not in data and (adapted := relocated(data, moved)) != data:
                path.write_bytes(adapted)
    return json.loads((root / MANIFEST).read_text()), moved


def relocated(data: bytes, moved: Mapping[bytes, bytes]) -> bytes:
    return re.sub(b"|".join(map(re.escape, moved)), lambda found: moved[found[0]], data)


def _write_sparse(path: Path, data: bytes) -> None:
    zeros = bytes(_BLOCK)
    with path.open("wb") as file:
        for at in range(0, len(data), _BLOCK):
            if (block := data[at : at + _BLOCK]) != zeros:
                os.pwrite(file.fileno(), block, at)
        file.truncate(len(data))


def _mark(path: Path, attributes: Mapping[str, str]) -> None:
    for name, value in attributes.items():
        try:
            os.setxattr(path, name, bytes.fromhex(value))
        except OSError as error:  # tmpfs has them since Linux 6.6, and Kvorum does without
            if error.errno != errno.ENOTSUP:
                raise
