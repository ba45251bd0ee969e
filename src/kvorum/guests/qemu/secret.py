"""Manages the TLS key of one migration or replication. One node creates the key, and both ends use it.

QEMU's object ``tls-creds-psk`` reads the key from the file ``keys.psk``. Only the guest's uid can access that
file's directory. The directory is removed afterwards.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import shutil
from pathlib import Path

from kvorum.core.guest_errors import GuestError, QmpRefused
from kvorum.guests.qemu.host_resources import HostResources
from kvorum.guests.qemu.qmp import Monitor

OBJECT = "migration-tls"
CIPHERS = "NORMAL:-CHACHA20-POLY1305"
"""The GnuTLS priority string. It selects AES, for which processors have special instructions.

By default, GnuTLS prefers ChaCha20 to AES-128 when it uses a pre-shared key.
"""
_USER = "qemu"
_DH_PARAMETERS = """\
-----BEGIN DH PARAMETERS-----
MIIBCAKCAQEA//////////+t+FRYortKmq/cViAnPTzx2LnFg84tNpWp4TZBFGQz
+8yTnc4kmz75fS/jY2MMddj2gbICrsRhetPfHtXV/WVhJDP1H18GbtCFY2VVPe0a
87VXE15/V8k1mE8McODmi3fipona8+/och3xWKE2rec1MKzKT0g6eXq8CrGCsyT7
YdEIqUuyyOP7uWrat2DX9GgdT0Kj3jlN9K5W7edjcrsZCwenyO4KbXCeAvzhzffi
7MA0BM0oNC9hkXL+nOmFg/+OTxIy7vKBg8P+OxtMb61zO7X8vC7CIAXFjvGDfRaD
ssbzSibBsu/6iGtCOGEoXJf//////////wIBAg==
-----END DH PARAMETERS-----
"""
"""The Diffie-Hellman group ffdhe2048 (RFC 7919).

Without a predefined group, each TLS server would spend up to 2 s computing its own.
"""


def new_key() -> str:
    """Returns a random key of 256 bits in hexadecimal."""
    return secrets.token_hex(32)


def folder(run_dir: Path, vmid: int) -> Path:
    """Returns the directory that holds the TLS key of a guest's migration."""
    return run_dir / f"{vmid}.tls"


def helpers_folder(run_dir: Path, vmid: int) -> Path:
    """Returns the directory with the key and the sockets of root's processes that copy snapshots."""
    return run_dir / f"{vmid}.states"


def write(path: Path, resources: HostResources, vmid: int, key: str) -> None:
    """Write a migration's TLS key into the directory ``path``, where only the guest's QEMU can read it."""
    shutil.rmtree(path, ignore_errors=True)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.mkdir(mode=0o700)
    file = path / "keys.psk"
    with os.fdopen(os.open(file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as out:
        out.write(f"{_USER}:{key}\n")
    group = path / "dh-params.pem"
    group.write_text(_DH_PARAMETERS)
    resources.chown_to_guest(vmid, group)
    resources.chown_to_guest(vmid, file)
    resources.chown_to_guest(vmid, path, 0o700)


def remove(path: Path) -> None:
    """Remove the directory that holds a migration's TLS key."""
    shutil.rmtree(path, ignore_errors=True)


def remove_all(run_dir: Path, vmid: int) -> None:
    """Remove both directories of a guest's migration."""
    remove(folder(run_dir, vmid))
    remove(helpers_folder(run_dir, vmid))


async def add(monitor: Monitor, path: Path, endpoint: str, id: str = OBJECT) -> None:
    """Make a QEMU load the TLS key from the directory ``path``. ``endpoint`` is ``server`` or ``client``."""
    credentials = {"qom-type": "tls-creds-psk", "id": id, "dir": str(path), "endpoint": endpoint}
    user = {"username": _USER} if endpoint == "client" else {}
    arguments = {**credentials, "priority": CIPHERS, **user}
    try:
        await monitor.execute("object-add", arguments)
    except QmpRefused:  # the credentials of an earlier migration may still exist
        await forget(monitor, id)
        await monitor.execute("object-add", arguments)


def option(path: Path, endpoint: str) -> str:
    """Returns the value of ``--object`` that gives a QEMU tool the TLS credentials, under the id ``tls``."""
    user = f",username={_USER}" if endpoint == "client" else ""
    return f"tls-creds-psk,id=tls,endpoint={endpoint},dir={path},priority={CIPHERS}{user}"


async def forget(monitor: Monitor, id: str = OBJECT) -> None:
    """Remove TLS credentials from a QEMU. Does nothing if QEMU doesn't have them."""
    with contextlib.suppress(GuestError):
        await monitor.execute("object-del", {"id": id})
