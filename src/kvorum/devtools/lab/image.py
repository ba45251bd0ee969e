"""Builds the test guest's disk image: ``kvorum lab image [--output F]``.

    path = build(None)  # from the cache, or newly built (downloads packages, takes a minute)

The image boots from its disk under SeaBIOS and runs ``guest/pulse.c``. It consists of Debian's cloud kernel,
busybox-static and qemu-guest-agent. An image's cache key is a hash of everything it is built from.
"""

from __future__ import annotations

import argparse
import hashlib
import json
import shutil
import sys
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from kvorum.core.repeated_options import Once
from kvorum.devtools.lab.cache import cache_dir, exclusive_lock
from kvorum.devtools.lab.guest import disk, initramfs
from kvorum.devtools.lab.guest.packages import Apt, FetchFailed, run
from kvorum.devtools.lab.guest.tools import TIMEOUT_S, Tools

MAX_CACHED = 4
"""The number of images that stay in the cache."""
LAYOUT = 1
"""Increase this number when this module builds a different image from the same inputs.

Images that were cached under an earlier number are then no longer used.
"""
SUITE = "bookworm"
"""The guest's Debian release, which is Debian 12.

Under emulation, Debian 12's cloud kernel boots twice as fast as Debian 13's. The main reason is the kernel's
compression: LZ4 in Debian 12, and Zstandard in Debian 13.
"""
GUEST_FILES = Path(__file__).with_name("guest")
SOURCE_FILES = ("init", "shutdown", "syslinux.cfg", "pulse.c")
PACKAGES = (
    "linux-image-cloud-amd64",
    "qemu-guest-agent",
    "busybox-static",
    "syslinux",
    "syslinux-common",
    "mtools",
)
UNUSED = (
    "systemd",
    "udev",
    "initramfs-tools",
    "linux-image-cloud-amd64",
    "debconf",
    "openssl",
    "libssl",
    "perl",
)
"""Dependencies that are not unpacked, because they are needed only in an installed system."""
MODULES = (
    "virtio_pci", "virtio_console", "virtio_blk", "virtio_scsi", "sd_mod", "ata_piix",
    "virtio_net", "virtio_rng", "virtio_balloon", "evdev", "button",
)  # fmt: skip
COMPILE_TIMEOUT_S = 120.0

Log = Callable[[str], None]
"""A callback that gets a line of text for each step of a build."""


class ImageFailed(Exception):
    """The image could not be built. The message names the cause and the remedy."""


def build(output: Path | None = None, *, refresh: bool = False, log: Log = lambda text: None) -> Path:
    """Returns the path of the disk image for test guests, and builds the image if needed.

    With ``output``, the result is a copy at that path. ``refresh`` checks for newer Debian packages even if
    an image is cached. Several processes may call this function at once. Raises ``ImageFailed``.
    """
    try:
        images = _images_dir()
        with exclusive_lock(images, log):
            image = None if refresh else _newest_image()
            if image is None:
                image = _make_current(log)
    except (FetchFailed, OSError) as error:
        raise ImageFailed(f"can't create the guest image: {error}") from error
    if output is None:
        return image
    output.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(image, output)
    return output


def _images_dir() -> Path:
    """Returns the directory of images in the cache."""
    return cache_dir() / "images"


def _newest_image() -> Path | None:
    """Returns the newest cached image that was built from this repository's current files, if any."""
    images = sorted(_images_dir().glob(f"guest-{_source_key()}-*.qcow2"), key=lambda p: p.stat().st_mtime)
    return images[-1] if images else None


def _source_key() -> str:
    """Returns a hash of everything that this repository adds to the image."""
    digest = hashlib.sha256(json.dumps([LAYOUT, SUITE, PACKAGES, UNUSED, MODULES]).encode())
    for name in SOURCE_FILES:
        digest.update((GUEST_FILES / name).read_bytes())
    for module in ("disk.py", "initramfs.py", "packages.py", "ring.py", "tools.py"):
        digest.update((GUEST_FILES / module).read_bytes())
    return digest.hexdigest()[:12]


def _make_current(log: Log) -> Path:
    """Returns an image with the latest Debian packages, either from the cache or newly built."""
    images = _images_dir()
    apt = Apt(images / f"apt-{SUITE}", suite=SUITE)
    log("asking the Debian archive for packages")
    apt.update()
    packages = [p for p in apt.closure(PACKAGES) if not p.startswith(UNUSED)]
    key = hashlib.sha256("\n".join(packages).encode()).hexdigest()[:12]
    image = images / f"guest-{_source_key()}-{key}.qcow2"
    if not image.exists():
        with tempfile.TemporaryDirectory(dir=images, prefix=".making-") as scratch:
            built = _make(apt, packages, Path(scratch), log)
            built.replace(image)
        for old in sorted(images.glob("guest-*.qcow2"), key=lambda p: p.stat().st_mtime)[:-MAX_CACHED]:
            old.unlink()
    return image


def _make(apt: Apt, packages: Sequence[str], scratch: Path, log: Log) -> Path:
    """Build the image in ``scratch``.

    This unpacks the packages, compiles pulse.c, creates the initramfs and writes the disk.
    """
    root = scratch / "root"
    log(f"unpacking {len(packages)} packages")
    apt.unpack(packages, root)
    log("compiling pulse")
    pulse = scratch / "pulse"
    compiler = ["gcc", "-static", "-O2", "-Wall", "-o", str(pulse), str(GUEST_FILES / "pulse.c")]
    run(compiler, COMPILE_TIMEOUT_S)
    tools = Tools(root, scratch)
    log("packing the root file system")
    initrd = scratch / "initrd"
    initrd.write_bytes(initramfs.archive(contents(root, pulse.read_bytes(), tools)))
    kernel = next((root / "boot").glob("vmlinuz-*"))
    files = {"vmlinuz": kernel, "initrd": initrd}
    shutil.copyfile(GUEST_FILES / "syslinux.cfg", scratch / "syslinux.cfg")
    files["syslinux.cfg"] = scratch / "syslinux.cfg"
    files["startup.nsh"] = scratch / "startup.nsh"
    files["startup.nsh"].write_text(disk.uefi_script(files["syslinux.cfg"].read_text()), newline="")
    log("writing the disk")
    disk.make(scratch / "disk.raw", root, tools, files)
    built = scratch / "guest.qcow2"
    convert = ["qemu-img", "convert", "-f", "raw", "-O", "qcow2", str(scratch / "disk.raw"), str(built)]
    run(convert, TIMEOUT_S)
    return built


def contents(root: Path, pulse: bytes, tools: Tools) -> dict[str, initramfs.Entry]:
    """Returns the files of the guest's root file system.

    ``root`` is the directory with the unpacked Debian packages, and ``pulse`` is the compiled guest/pulse.c.
    """
    busybox = (root / "usr/bin/busybox").read_bytes()
    entries = {
        "init": initramfs.file((GUEST_FILES / "init").read_bytes(), executable=True),
        "bin/busybox": initramfs.file(busybox, executable=True),
        "bin/pulse": initramfs.file(pulse, executable=True),
        "sbin/shutdown": initramfs.file((GUEST_FILES / "shutdown").read_bytes(), executable=True),
    }
    for applet in run([str(root / "usr/bin/busybox"), "--list"], TIMEOUT_S).split():
        entries.setdefault(f"bin/{applet}", initramfs.link("busybox"))
    for path, source in tools.libraries("usr/sbin/qemu-ga").items():
        entries[path] = initramfs.file(source.read_bytes(), executable=True)
    for directory in ("proc", "sys", "dev", "run", "tmp", "var"):
        entries[directory] = initramfs.Entry(0o40755)
    entries["dev/console"] = initramfs.Entry(0o20600, device=(5, 1))
    tree = next((root / "usr/lib/modules").iterdir())
    for driver in MODULES:
        files = initramfs.modules(tree, [driver])
        entries |= {f"modules/{name}": initramfs.file(content) for name, content in files.items()}
        entries[f"modules/{driver}.order"] = initramfs.file("".join(f"{name}\n" for name in files).encode())
    return entries


def main(argv: Sequence[str]) -> int:
    """``kvorum lab image``: build the image if needed and print its path."""
    parser = argparse.ArgumentParser(prog="kvorum lab image", description="Make the test guest's disk image.")
    parser.add_argument("--output", action=Once, type=Path, help="also copy the image to this path")
    parser.add_argument("--refresh", action="store_true", help="look for newer Debian packages")
    options = parser.parse_args(argv)
    try:
        print(build(options.output, refresh=options.refresh, log=lambda text: print(text, file=sys.stderr)))
    except ImageFailed as failure:
        print(failure, file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
