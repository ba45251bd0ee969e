"""Linux calls that Python lacks: mounts, the capability bounding set, and crypt(3)."""

from __future__ import annotations

import ctypes
import fcntl
import os
import secrets
from pathlib import Path

MS_REC = 0x4000
MS_SLAVE = 0x80000
MNT_DETACH = 2
_PR_CAPBSET_DROP = 24
_CAP_SYS_TIME = 25
_FITHAW = 0xC0045878

_libc = ctypes.CDLL(None, use_errno=True)
_libc.mount.argtypes = [ctypes.c_char_p] * 3 + [ctypes.c_ulong, ctypes.c_char_p]


def _check(result: int, action: str) -> None:
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{action}: {os.strerror(number)}")


def mount(source: str, target: Path, fs_type: str, flags: int = 0, options: str = "") -> None:
    """Mount a file system (mount(2)). Raises ``OSError`` that names the target."""
    _check(
        _libc.mount(source.encode(), bytes(target), fs_type.encode(), flags, options.encode()),
        f"mounting {fs_type or source} at {target}",
    )


def unmount(target: Path, flags: int = 0) -> None:
    """Unmount a file system (umount2(2)). Raises ``OSError`` that names the target."""
    _check(_libc.umount2(bytes(target), flags), f"unmounting {target}")


def thaw(descriptor: int) -> None:
    """Thaw the file system of an open folder. Raises ``OSError`` if it is not frozen."""
    fcntl.ioctl(descriptor, _FITHAW, 0)


def drop_clock_capability() -> None:
    """Remove CAP_SYS_TIME from the bounding set, so that programs started afterwards can't set the clock.

    The processes of a lab machine already lack this capability. But a process that enters the machine from
    the host still has the host's capabilities.
    """
    _check(_libc.prctl(_PR_CAPBSET_DROP, _CAP_SYS_TIME, 0, 0, 0), "dropping CAP_SYS_TIME")


def password_hash(password: str) -> str:
    """Returns the SHA-512 crypt(5) hash of ``password`` for /etc/shadow."""
    crypt = ctypes.CDLL("libcrypt.so.1", use_errno=True).crypt
    crypt.restype = ctypes.c_char_p
    hashed = crypt(password.encode(), f"$6${secrets.token_hex(8)}$".encode())
    if not isinstance(hashed, bytes) or not hashed.startswith(b"$6$"):
        raise OSError(ctypes.get_errno(), "libcrypt could not hash the lab's password with SHA-512")
    return hashed.decode()
