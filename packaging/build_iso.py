"""Builds the installer image (``make iso``): ``python build_iso.py PACKAGE IMAGE``, as root.

The image holds one Debian 13 with Kvorum, as a squashfs. That system boots from the image, with the files of
``installer/`` on top, and copies itself to a disk. The image is both a CD and a disk, for BIOS and for UEFI.
Debian has signed its shim, GRUB and kernel, so it boots under Secure Boot.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

from kvorum.devtools.lab import rootfs

FILES = Path(__file__).parent / "installer"
PACKAGES = (
    *("linux-image-amd64", "initramfs-tools", "intel-microcode", "amd64-microcode"),
    *("firmware-realtek", "firmware-bnx2", "firmware-bnx2x", "firmware-qlogic"),
    *("firmware-intel-graphics", "firmware-amd-graphics", "firmware-intel-misc", "firmware-misc-nonfree"),
    *("grub2-common", "grub-pc-bin", "grub-efi-amd64-signed", "shim-signed", "efibootmgr", "ucf"),
    *("systemd-sysv", "systemd-timesyncd", "libpam-systemd", "udev", "console-setup", "kbd", "whiptail"),
    *("ifupdown", "dhcpcd-base", "ethtool", "openssh-server", "curl"),
    *("lvm2", "thin-provisioning-tools", "fdisk", "dosfstools", "squashfs-tools", "smartmontools"),
    *("corosync-qdevice", "swtpm-tools", "virtiofsd", "pci.ids", "osinfo-db", "skopeo", "bash-completion"),
)
"""The packages beyond Kvorum's dependencies and those that Debian calls important."""
BOOT_LOADERS = "var/cache/boot-loaders"
"""The folder with grub-pc and grub-efi-amd64. They conflict, so the installer adds one of them."""
_INITRD_FILES = {
    "usr/share/initramfs-tools/modules.d/image": "isofs\nloop\nsquashfs\noverlay\n",
    # By default, the initrd would fit the swap and the processor of the machine that builds it.
    "etc/initramfs-tools/conf.d/image": "RESUME=none\n"
    "export AMD64UCODE_INITRAMFS=early IUCODE_TOOL_INITRAMFS=early IUCODE_TOOL_SCANCPUS=no\n",
}
BOOTSTRAP_OPTIONS = (
    "--variant=important",
    "--dpkgopt=path-include=/usr/share/man/*",
    '--setup-hook=sed -i "s/ main$/ main non-free-firmware/" "$1"/etc/apt/sources.list',
    *(
        f'--essential-hook=printf %s {shlex.quote(text)} | install -D -m 644 /dev/stdin "$1"/{path}'
        for path, text in _INITRD_FILES.items()
    ),
    f'--customize-hook=mkdir "$1"/{BOOT_LOADERS} && cd "$1"/{BOOT_LOADERS}'
    ' && APT_CONFIG="$MMDEBSTRAP_APT_CONFIG" apt-get --quiet download grub-pc grub-efi-amd64',
)
LEFT_OUT = (
    *("etc/ssh/ssh_host_*", "etc/machine-id", "var/lib/dbus/machine-id", "var/lib/systemd/random-seed"),
    *("etc/hostname", "etc/resolv.conf", "etc/apt/sources.list", "etc/*/*.d/99mmdebstrap"),
    "etc/console-setup/cached_*.kmap.gz",  # with a clock that is behind, it would outrank the chosen layout
    *_INITRD_FILES,
)
"""What must differ between servers, and what belongs to the machine that builds the image."""
_BIOS_MODULES = ("biosdisk", "iso9660", "normal", "echo", "linux", "serial", "terminal", "test", "part_gpt")


def build(package: Path, image: Path) -> None:
    """Writes ``image``. Nothing is cached, so that it has Debian's latest updates."""
    with tempfile.TemporaryDirectory(prefix="kvorum-iso-", dir="/var/tmp") as folder:
        root = rootfs.cached_root("iso", PACKAGES, package, options=BOOTSTRAP_OPTIONS, cache=Path(folder))
        assemble(root, Path(folder), image)


def assemble(root: Path, scratch: Path, image: Path) -> None:
    """Makes the image of a root file system. ``scratch`` is a folder on the same file system."""
    system, medium, now = scratch / "system", scratch / "medium", datetime.now(UTC)
    _run("cp", "--archive", "--link", root, system)
    (medium / "boot/grub").mkdir(parents=True)
    _add_installer(system, medium, scratch / "initrd")
    _add_boot_loaders(system, medium, scratch / "efi.img", uuid=f"{now:%Y-%m-%d-%H-%M-%S}-00")
    _generalize(system)
    if found := list(secrets_in(system)):
        sys.exit(f"All servers would share a secret in {', '.join(found)}. Add the files to LEFT_OUT.")
    print("compressing the system", flush=True)
    _run("mksquashfs", system, medium / "system.squashfs", "-comp", "zstd", "-Xcompression-level", "6")
    _run(
        *("xorriso", "-as", "mkisofs", "-r", "-V", "KVORUM", f"--modification-date={now:%Y%m%d%H%M%S}00"),
        *("--grub2-mbr", system / "usr/lib/grub/i386-pc/boot_hybrid.img", "--mbr-force-bootable"),
        *("-append_partition", "2", "0xef", scratch / "efi.img"),
        *("-appended_part_as_gpt", "-partition_offset", "16"),
        *("-b", "boot/grub/bios.img", "-no-emul-boot", "-boot-load-size", "4", "-boot-info-table"),
        *("--grub2-boot-info", "-eltorito-alt-boot"),
        *("-e", "--interval:appended_partition_2:all::", "-no-emul-boot"),
        *("-o", image, medium),
    )


def secrets_in(system: Path) -> Iterator[str]:
    """Yields the files that have a private key, a password or a machine id."""
    for folder in ("etc", "root", "var"):
        for path in sorted((system / folder).rglob("*")):
            if path.is_symlink() or not path.is_file():
                continue
            content = path.read_bytes()
            has_password = path.name.startswith("shadow") and b":$" in content
            if has_password or b"PRIVATE KEY-----" in content or (path.name == "machine-id" and content):
                yield f"/{path.relative_to(system)}"


def _generalize(system: Path) -> None:
    """Only removes and adds files, because the existing ones are hard links into the root."""
    for pattern in LEFT_OUT:
        for path in system.glob(pattern):
            path.unlink()
    (system / "etc/machine-id").touch()
    _put("debian.sources", system / "etc/apt/sources.list.d/debian.sources")


def _add_installer(system: Path, medium: Path, extra: Path) -> None:
    """Adds the kernel, the system's own initrd, and a second initrd that mounts the image."""
    (kernel,), (initrd,) = system.glob("boot/vmlinuz-*"), system.glob("boot/initrd.img-*")
    shutil.copyfile(kernel, medium / "boot/vmlinuz")
    shutil.copyfile(initrd, medium / "boot/initrd.img")
    _put("mount-image", extra / "scripts/installer")
    _put("lvmlocal.conf", extra / "etc/lvm/lvmlocal.conf")
    names = "\n".join(str(path.relative_to(extra)) for path in sorted(extra.rglob("*")))
    archive = _run("cpio", "--create", "--format=newc", "--directory", extra, data=names.encode())
    (medium / "boot/installer.img").write_bytes(archive)

    live = medium / "live"
    _put("lvmlocal.conf", live / "etc/lvm/lvmlocal.conf")
    _put("kvorum-installer.service", live / "etc/systemd/system/kvorum-installer.service")
    for name in (*(path.name for path in FILES.glob("*.py")), "first-boot", "kvorum-first-boot.service"):
        _put(name, live / "opt/installer" / name)
    shutil.move(system / BOOT_LOADERS, live / "opt/installer")
    listing = ["dpkg-query", "--show", "--showformat=${Package} ${Version} ${source:Package}\n"]
    (medium / "packages.txt").write_text(rootfs.in_root(system, listing, "The packages can't be listed"))


def _add_boot_loaders(system: Path, medium: Path, efi: Path, *, uuid: str) -> None:
    """``uuid`` is the image's time of modification, by which Linux finds it."""
    (medium / "boot/grub/grub.cfg").write_text((FILES / "grub.cfg").read_text().replace("@UUID@", uuid))
    command = ["grub-mkimage", "--format=i386-pc-eltorito", "--prefix=/boot/grub", "--output=/bios.img"]
    rootfs.in_root(system, [*command, *_BIOS_MODULES], "GRUB for BIOS can't be built")
    shutil.move(system / "bios.img", medium / "boot/grub")

    (medium / ".disk").mkdir()
    (medium / ".disk/info").write_text("Kvorum\n")  # Debian's signed GRUB looks for this file
    _run("mkfs.vfat", "-C", efi, "8192")
    _run("mmd", "-i", efi, "::EFI", "::EFI/BOOT")
    for source, name in (
        ("shim/shimx64.efi.signed", "BOOTX64.EFI"),
        ("shim/mmx64.efi.signed", "mmx64.efi"),
        ("grub/x86_64-efi-signed/gcdx64.efi.signed", "grubx64.efi"),
    ):
        _run("mcopy", "-i", efi, system / "usr/lib" / source, f"::EFI/BOOT/{name}")


def _put(name: str, path: Path) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(FILES / name, path)


def _run(*argv: str | Path, data: bytes = b"") -> bytes:
    done = subprocess.run(argv, input=data, capture_output=True, check=False)
    if done.returncode:
        sys.exit(f"{argv[0]} has failed: {done.stderr.decode(errors='replace').strip()}")
    return done.stdout


if __name__ == "__main__":
    os.umask(0o022)
    try:
        build(Path(sys.argv[1]), Path(sys.argv[2]))
    except rootfs.RootError as error:
        sys.exit(str(error))
    print(f"{sys.argv[2]} is ready. Write it to a USB stick; see docs/install.md.")
