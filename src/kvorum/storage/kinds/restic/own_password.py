"""Keeps the password of a local repository in its folder, so that its disk alone restores the guests.

Each such repository has a random password of its own. The functions block, and raise ``OSError``.
"""

from __future__ import annotations

import base64
import hashlib
import json
import secrets
from collections.abc import Callable
from pathlib import Path

from kvorum.core import durable

FILE = "kvorum-password"
_BACKUPS_FOLDER = "dump"
_COST = {"N": 128, "r": 1, "p": 1}
"""The parameters of scrypt."""


def is_unused(folder: Path) -> bool:
    """Returns whether a repository may be created in a folder.

    A missing folder means that its disk is not mounted, unless a storage's folder for backups is there.
    """
    if not folder.exists():
        return folder.parent.name == _BACKUPS_FOLDER and folder.parent.is_dir()
    return all(path.name.removesuffix(durable.TEMP_SUFFIX) == FILE for path in folder.iterdir())


def prepare(folder: Path) -> str:
    """Create the folder for root alone, and give it a password. Returns that, or "" if it had one."""
    folder.mkdir(0o700, exist_ok=True)
    folder.chmod(0o700)
    if (folder / FILE).exists():
        return ""
    password = secrets.token_hex(24)
    durable.write(folder / FILE, f"{password}\n".encode(), 0o600)
    return password


def make_key_cheap(folder: Path, password: str, run: Callable[..., str]) -> None:
    """Replace a new repository's key by one that opens at once. ``run`` is ``Repository.run``.

    restic's own key costs each start of restic up to half a second, to slow down the guessing of passwords.
    Nobody guesses the 192 random bits from ``prepare``. Never pass another password.

    The first key goes only when restic has opened the new one. Its format is the one that restic
    publishes. Also raises ``StorageError`` and ``ValueError``.
    """
    (first,) = (folder / "keys").iterdir()
    salt, master = secrets.token_bytes(64), run("cat", "masterkey", "--no-lock")
    derived = hashlib.scrypt(password.encode(), salt=salt, n=_COST["N"], r=_COST["r"], p=_COST["p"])
    fields = {"salt": salt, "data": _sealed(derived, json.dumps(json.loads(master)).encode())}
    key = json.loads(first.read_bytes()) | _COST
    content = json.dumps(key | {name: base64.b64encode(data).decode() for name, data in fields.items()})
    cheap = first.with_name(hashlib.sha256(content.encode()).hexdigest())
    durable.write(cheap, content.encode(), 0o400)
    spare = cheap
    try:
        listed = json.loads(run("key", "list", "--json", "--no-lock", "--key-hint", cheap.name))
        if any(each["current"] and cheap.name.startswith(each["id"]) for each in listed):
            spare = first
    finally:
        durable.remove(spare)


def _sealed(key: bytes, data: bytes) -> bytes:
    """Encrypts with AES-256 in counter mode, and signs with Poly1305-AES."""
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes  # slow to load
    from cryptography.hazmat.primitives.poly1305 import Poly1305

    nonce = secrets.token_bytes(16)
    secret = Cipher(algorithms.AES(key[:32]), modes.CTR(nonce)).encryptor().update(data)
    pad = Cipher(algorithms.AES(key[32:48]), modes.CTR(nonce)).encryptor().update(bytes(16))
    return nonce + secret + Poly1305.generate_tag(key[48:] + pad, secret)
