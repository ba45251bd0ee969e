"""Checks the OpenPGP signature of an image server's index.

It uses gpgv. sqv refuses the key of images.linuxcontainers.org, because that key certifies its own name with
SHA-1. The index itself must be signed with a stronger hash.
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

SHIPPED_KEY = Path(__file__).with_name("linuxcontainers.asc")
"""The key "LXC pre-built images", with the fingerprint E7FB0CAEC8173D669066514CBAEFF88C22F6E216."""
MAX_KEY_BYTES = 1 << 20
_DEADLINE_S = 20.0
_ARMOUR = re.compile(
    rb"-----BEGIN PGP PUBLIC KEY BLOCK-----.*?\n\s*?\n([\w+/=\s]*?)(?:\n=....\s*)?-----END", re.S
)


def is_signed(data: bytes, signature: bytes, key: Path) -> bool:
    """Returns whether one of the keys in a file has signed ``data``. Blocks. Raises ``StorageError``."""
    with tempfile.TemporaryDirectory(prefix="kvorum-index-") as name:
        folder = Path(name)
        folder.chmod(0o755)
        files = {"keys.gpg": _keyring(key), "signature": signature, "data": data}
        for file, content in files.items():
            (folder / file).write_bytes(content)
            (folder / file).chmod(0o644)
        arguments = ["gpgv", "--homedir", name, "--status-fd", "1", "--weak-digest", "SHA1", "--keyring"]
        arguments += [str(folder / file) for file in files]
        programs.require("gpgv")
        try:
            status = programs.run(
                Sandbox(memory_bytes=256 << 20, reads=[folder]).command(arguments), _DEADLINE_S
            )
        except programs.ProgramFailed:
            return False
    # gpgv also succeeds with a key that has expired or is revoked, but then says another word.
    return any(line.startswith("[GNUPG:] GOODSIG ") for line in status.splitlines())


def _keyring(key: Path) -> bytes:
    """Returns the keys of a file in the binary form, which alone gpgv reads."""
    advice = "correct 'key' of the option 'templates' in datacenter.cfg"
    try:
        if not key.is_file() or key.stat().st_size > MAX_KEY_BYTES:
            raise StorageError(f"'{key}' is not a file with a public key on this node; {advice}")
        content = key.read_bytes()
        return b"".join(map(base64.b64decode, _ARMOUR.findall(content))) or content
    except (OSError, binascii.Error) as error:
        raise StorageError(f"the key '{key}' can't be read; {advice}") from error
