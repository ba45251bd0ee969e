"""Creates restic repositories and their lock files, following restic's published format.

These repositories open quickly. With a key from ``restic init``, each command would spend half a second on
key derivation.
"""

import base64
import datetime
import hashlib
import json
import os
import shutil
import socket
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

PASSWORD = "grüne Äpfel"
_MASTER = bytes(range(1, 65))
needs_restic = pytest.mark.skipif(
    not shutil.which("restic") or not os.access("/dev/fuse", os.W_OK), reason="needs restic and /dev/fuse"
)


def create_repository(path: Path) -> None:
    for folder in ("data", "index", "keys", "locks", "snapshots"):
        (path / folder).mkdir(parents=True)
    salt = os.urandom(64)
    master = {"encrypt": _text(_MASTER[:32]), "mac": {"k": _text(_MASTER[32:48]), "r": _text(_MASTER[48:])}}
    sealed = _sealed(hashlib.scrypt(PASSWORD.encode(), salt=salt, n=2, r=1, p=1), master)
    key = {"kdf": "scrypt", "N": 2, "r": 1, "p": 1, "salt": _text(salt), "data": _text(sealed)}
    _store(path / "keys", json.dumps(key).encode())
    config = {"version": 2, "id": os.urandom(32).hex(), "chunker_polynomial": "25b468838dcb75"}
    (path / "config").write_bytes(_sealed(_MASTER, config))


def lock(path: Path, *, exclusive: bool, pid: int = 0) -> Path:
    """Adds a lock held by another node or, with ``pid``, by a local process."""
    now, host = datetime.datetime.now(datetime.UTC).isoformat(), socket.gethostname() if pid else "elsewhere"
    content = {"time": now, "exclusive": exclusive, "hostname": host, "pid": pid}
    return _store(path / "locks", _sealed(_MASTER, content))


def add_snapshot(path: Path, row: dict[str, object]) -> Path:
    """Adds a snapshot like a row of ``restic snapshots --json``, without starting restic."""
    return _store(path / "snapshots", _sealed(_MASTER, row))


def _sealed(key: bytes, value: object) -> bytes:
    nonce = os.urandom(16)
    data = Cipher(algorithms.AES(key[:32]), modes.CTR(nonce)).encryptor().update(json.dumps(value).encode())
    pad = Cipher(algorithms.AES(key[32:48]), modes.CTR(nonce)).encryptor().update(bytes(16))
    return nonce + data + Poly1305.generate_tag(key[48:] + pad, data)


def _store(folder: Path, content: bytes) -> Path:
    file = folder / hashlib.sha256(content).hexdigest()
    file.write_bytes(content)
    return file


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()
