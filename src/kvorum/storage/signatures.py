"""Checks the OpenPGP signature of a download.

It uses gpgv. The keys of Ubuntu's images and of images.linuxcontainers.org certify their own names with
SHA-1, so sqv refuses them, and so does gpgv with ``--weak-digest``. The data needs a stronger hash.
"""

from __future__ import annotations

import base64
import binascii
import re
import tempfile
from pathlib import Path

from kvorum.core.sandbox import Sandbox
from kvorum.storage.errors import StorageError
from kvorum.storage.host import programs

MAX_KEY_BYTES = 1 << 20
_DEADLINE_S = 20.0
_SLOWEST_BYTES_S = 10 << 20
_ARMOUR = re.compile(
    rb"-----BEGIN PGP PUBLIC KEY BLOCK-----.*?\n\s*?\n([\w+/=\s]*?)(?:\n=....\s*)?-----END", re.S
)
_SHA2 = frozenset({"8", "9", "10", "11"})
"""OpenPGP's numbers for SHA-256, SHA-384, SHA-512 and SHA-224."""


def is_signed(data: bytes | Path, signature: bytes, key: Path, advice: str) -> bool:
    """Returns whether one of the keys in a file has signed ``data``. Blocks.

    If ``data`` is a file, everybody must be able to read it. Raises ``StorageError`` with ``advice`` if the
    key can't be read.
    """
    with tempfile.TemporaryDirectory(prefix="kvorum-index-") as name:
        folder = Path(name)
        folder.chmod(0o755)
        files = {"keys.gpg": _keyring(key, advice), "signature": signature}
        files |= {"data": data} if isinstance(data, bytes) else {}
        for file, content in files.items():
            (folder / file).write_bytes(content)
            (folder / file).chmod(0o644)
        signed = data if isinstance(data, Path) else folder / "data"
        arguments = ["gpgv", "--homedir", name, "--status-fd", "1", "--keyring"]
        arguments += [str(folder / "keys.gpg"), str(folder / "signature"), str(signed)]
        deadline_s = _DEADLINE_S + signed.stat().st_size / _SLOWEST_BYTES_S
        programs.require("gpgv")
        try:
            status = programs.run(
                Sandbox(memory_bytes=256 << 20, reads=[folder, signed]).command(arguments), deadline_s
            )
        except programs.ProgramFailed:
            return False
    return any(map(_is_good, status.split("\n[GNUPG:] NEWSIG")))


def _is_good(status: str) -> bool:
    """Judges gpgv's status lines about one signature (doc/DETAILS of GnuPG)."""
    lines = dict(re.findall(r"^\[GNUPG:\] (\w+) (.*)", status, re.M))
    # gpgv also succeeds with a key that has expired or is revoked, but then says another word.
    return "GOODSIG" in lines and not _SHA2.isdisjoint(lines.get("VALIDSIG", "").split()[7:8])


def _keyring(key: Path, advice: str) -> bytes:
    """Returns the keys of a file in the binary form, which alone gpgv reads."""
    try:
        if not key.is_file() or key.stat().st_size > MAX_KEY_BYTES:
            raise StorageError(f"'{key}' is not a file with a public key on this node; {advice}")
        content = key.read_bytes()
        return b"".join(map(base64.b64decode, _ARMOUR.findall(content))) or content
    except (OSError, binascii.Error) as error:
        raise StorageError(f"the key '{key}' can't be read; {advice}") from error
