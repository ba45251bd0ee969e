"""Writes what makes a root file system one particular machine: its settings, root's password, SSH keys."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from kvorum.devtools.lab.machine_setup import File, with_root_password


def write(root: Path, name: str, files: Mapping[str, File], password_hash: str) -> None:
    """Write ``files`` below ``root``, set root's password, and give the machine ``name`` its own host key."""
    for path, file in files.items():
        target = root / path
        target.parent.mkdir(parents=True, exist_ok=True)
        target.unlink(missing_ok=True)
        target.write_text(file.text)
        target.chmod(file.mode)
    shadow = root / "etc/shadow"
    shadow.write_text(with_root_password(shadow.read_text(), password_hash))
    ssh = root / "etc/ssh"
    ssh.mkdir(parents=True, exist_ok=True)
    for old in ssh.glob("ssh_host_*"):
        old.unlink()
    public = _write_new_key(ssh / "ssh_host_ed25519_key")
    (ssh / "ssh_host_ed25519_key.pub").write_text(f"{public} root@{name}\n")


def authorize_root(root: Path, key: Path) -> None:
    """Write a new private SSH key to the file ``key``, and let that key log in to the machine as root."""
    folder = root / "root/.ssh"
    folder.mkdir(mode=0o700, exist_ok=True)
    (folder / "authorized_keys").write_text(f"{_write_new_key(key)} lab\n")


def _write_new_key(file: Path) -> str:
    """Write a new private SSH key, and return its public key."""
    key = Ed25519PrivateKey.generate()
    file.touch(mode=0o600)
    file.write_bytes(
        key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH, serialization.NoEncryption()
        )
    )
    public = key.public_key().public_bytes(serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH)
    return public.decode()
