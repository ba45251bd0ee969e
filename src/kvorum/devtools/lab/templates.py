"""Builds and caches container templates for tests and for the demo, without a server of images."""

from __future__ import annotations

import hashlib
import io
import subprocess
import tarfile
from collections.abc import Callable
from pathlib import Path

from kvorum.devtools.lab.cache import cache_dir, cached_folder
from kvorum.devtools.lab.guest.packages import run
from kvorum.devtools.lab.rootfs import RootError, cached_root

DEBIAN = "debian-13-lab_1_amd64.tar.zst"
BUSYBOX = "busybox-1-lab_1_amd64.tar.gz"
DEBIAN_PACKAGES = ("systemd-sysv", "dbus", "iproute2", "iputils-ping", "procps", "login", "ifupdown")
"""With both systemd-networkd and ifupdown, so that both formats of the network's settings can be tried."""
_HOST_BUSYBOX = Path("/bin/busybox")
_BUSYBOX_FOLDERS = (
    "bin sbin dev etc etc/network etc/network/if-pre-up.d etc/network/if-up.d mnt proc root run sys tmp var"
)
_BUSYBOX_FILES = {
    "etc/inittab": (
        "::sysinit:/bin/ifup -af\n::ctrlaltdel:/bin/reboot\nconsole::respawn:/bin/sh\ntty1::respawn:/bin/sh\n"
    ),
    "etc/network/interfaces": "auto lo\niface lo inet loopback\n",
    "etc/os-release": 'ID=busybox\nNAME="BusyBox"\n',
    "etc/passwd": "root:x:0:0:root:/root:/bin/sh\n",
    "etc/group": "root:x:0:\n",
    "etc/shadow": "root:*:20000:0:::::\n",
}
_TIMEOUT_S = 300.0

Log = Callable[[str], None]


def debian(log: Log = lambda line: None, *more: str) -> Path:
    """Returns a template of Debian 13 with systemd, and with ``more`` packages.

    The first build downloads packages and takes a minute. Raises ``RootError`` or ``FetchFailed``.
    """
    kind = "_".join(("container", *more[:1]))
    cache = cache_dir() / "containers"  # it has its own lock, so the nodes' root can be built meanwhile
    root = cached_root(kind, (*DEBIAN_PACKAGES, *more), cache=cache, on_progress=log)

    def pack(folder: Path) -> None:
        options = ("--numeric-owner", "--xattrs", "--zstd", "--exclude=./dev/*", "--exclude=./etc/machine-id")
        run(["tar", "--create", *options, "-f", str(folder / DEBIAN), "-C", str(root), "."], _TIMEOUT_S)

    return cached_folder(f"{kind}.template", root.name, pack, log) / DEBIAN


def busybox(log: Log = lambda line: None) -> Path:
    """Returns a template that has only BusyBox, and boots at once. Raises ``RootError``."""
    try:
        program = _HOST_BUSYBOX.read_bytes()
        applets = subprocess.check_output([_HOST_BUSYBOX, "--list"], text=True, timeout=_TIMEOUT_S).split()
    except (OSError, subprocess.SubprocessError) as error:
        raise RootError(f"Can't read BusyBox: {error}. Run `apt-get install busybox-static`.") from error

    def pack(folder: Path) -> None:
        with tarfile.open(folder / BUSYBOX, "w:gz", compresslevel=1) as archive:
            for name in ("", *_BUSYBOX_FOLDERS.split(), "var/run"):
                _add(archive, name, tarfile.DIRTYPE, 0o1777 if name == "tmp" else 0o755)
            _add(archive, "bin/busybox", tarfile.REGTYPE, 0o755, program)
            for link in ("sbin/init", *(f"bin/{applet}" for applet in applets if applet != "busybox")):
                _add(archive, link, tarfile.SYMTYPE, 0o777, target="../bin/busybox")
            for name, text in _BUSYBOX_FILES.items():
                _add(archive, name, tarfile.REGTYPE, 0o600 if name == "etc/shadow" else 0o644, text.encode())

    key = hashlib.sha256(program + Path(__file__).read_bytes()).hexdigest()[:16]
    return cached_folder("busybox.template", key, pack, log) / BUSYBOX


def _add(
    archive: tarfile.TarFile, name: str, type: bytes, mode: int, content: bytes = b"", target: str = ""
) -> None:
    entry = tarfile.TarInfo(f"./{name}")
    entry.type, entry.mode, entry.size, entry.linkname = type, mode, len(content), target
    archive.addfile(entry, io.BytesIO(content))
