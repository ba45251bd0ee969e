"""Carries out a plan: erases its disk, and copies the image's system to it."""

from __future__ import annotations

import shutil
import subprocess
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from installer.machine import KEYBOARD, failure, run
from installer.plan import GROUP, Disk, InstallError, Plan, grub_settings, network_files

HERE = Path(__file__).parent
TARGET = Path("/target")
EFI = Path("/sys/firmware/efi")
PARTITIONS = """label: gpt
size=1MiB, type=21686148-6449-6E6F-744E-656564454649, name=bios
size=512MiB, type=uefi, name=efi
size=1GiB, type=linux, name=boot
size={root_gib}GiB, type=linux, name=root
type=lvm, name=lvm
"""
"""The system is outside of the volume group, so it is found by its UUID beside another server's disk."""
_EFI, _BOOT, _ROOT, _LVM = 2, 3, 4, 5
NEW_GROUP = ("vgcreate", "--metadatasize", f"{16 << 20}b")
"""The command with which Kvorum makes a group. LVM's own metadata area is too small, and can't grow."""
_SECOND_MBR_ENTRY = 462
_BOOT_FLAG = bytes.fromhex("80000100 00000100 00000000 01000000")
"""An entry of an MBR that has the boot flag, no type, and one sector."""

Progress = Callable[[int, str], None]
"""Shows a percentage, and the name of the step."""


def install(plan: Plan, progress: Progress) -> None:
    """Raises ``InstallError`` or ``OSError``. Leaves the disk unused, so that the installer can restart."""
    progress(0, f"Partitioning {plan.disk.name}")
    _format(plan.disk)
    with _mounted(plan.disk):
        for percent in _copy_system():
            progress(5 + percent * 3 // 4, "Copying the system")
        progress(80, "Configuring the system")
        _configure(plan)
        progress(88, "Installing the boot loader")
        _add_boot_loader(plan.disk)
        progress(97, "Writing the rest to the disk")


def _format(disk: Disk) -> None:
    device = f"/dev/{disk.name}"
    run("wipefs", "--all", *(f"/dev/{name}" for name in disk.partitions), device)
    run("udevadm", "settle")
    table = PARTITIONS.format(root_gib=disk.root_gib)
    run("sfdisk", "--lock", "--wipe-partitions", "always", device, text=table)
    run("udevadm", "settle")
    if not EFI.exists():
        _set_boot_flag(Path(device))
        run("udevadm", "settle")
    run("mkfs.vfat", "-F", "32", disk.partition(_EFI))
    run("mkfs.ext4", "-q", "-F", disk.partition(_BOOT))
    run("mkfs.ext4", "-q", "-F", "-L", "kvorum-root", disk.partition(_ROOT))
    # Kvorum activates its own pool. At a boot, LVM could take the pool on another server's disk instead.
    run(*NEW_GROUP, "--yes", "--setautoactivation", "n", GROUP, disk.partition(_LVM))


def _set_boot_flag(device: Path) -> None:
    """Some BIOSes boot only a disk with the flag, and some UEFIs ignore a GPT whose own MBR entry has it.

    So the flag gets an empty entry, as on the image (--mbr-force-bootable in xorrisofs(1)).
    """
    with device.open("r+b") as disk:
        disk.seek(_SECOND_MBR_ENTRY)
        disk.write(_BOOT_FLAG)


@contextmanager
def _mounted(disk: Disk) -> Iterator[None]:
    run("mount", "--mkdir", disk.partition(_ROOT), TARGET)
    try:
        run("mount", "--mkdir", disk.partition(_BOOT), TARGET / "boot")
        yield
    finally:
        run("umount", "--recursive", TARGET)


def _copy_system() -> Iterator[int]:
    """Yields the percentage that is done."""
    argv = ("unsquashfs", "-percentage", "-force", "-dest", str(TARGET), "/run/image/system.squashfs")
    messages = []
    with subprocess.Popen(
        argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace"
    ) as copy:
        assert copy.stdout
        for line in copy.stdout:
            if line.strip().isdecimal():
                yield int(line)
            else:
                messages.append(line)
    if copy.returncode:
        raise failure(argv, "".join(messages))


def _configure(plan: Plan) -> None:
    efi, boot, root = (_uuid(plan.disk, number) for number in (_EFI, _BOOT, _ROOT))
    files = network_files(plan.cards, plan.network) | {
        "etc/fstab": f"UUID={root} / ext4 errors=remount-ro 0 1\n"
        f"UUID={boot} /boot ext4 defaults 0 2\nUUID={efi} /boot/efi vfat umask=0077 0 2\n",
        "etc/machine-id": f"{uuid.uuid4().hex}\n",
        "etc/default/keyboard": KEYBOARD.read_text(),
        # By this file, Kvorum also knows a node from the image.
        "etc/issue.d/kvorum.issue": "Open https://\\4:8006 in a browser, and log in as root.\n\n",
        # The login would clear the screen, and with it the setup's last words.
        "etc/systemd/system/getty@tty1.service.d/keep-screen.conf": "[Service]\nTTYVTDisallocate=no\n",
        "etc/systemd/system/kvorum-first-boot.service": (HERE / "kvorum-first-boot.service").read_text(),
        "usr/local/lib/kvorum-first-boot": (HERE / "first-boot").read_text(),
    }
    if settings := grub_settings(Path("/proc/cmdline").read_text(), is_efi=EFI.exists()):
        files["etc/default/grub.d/installer.cfg"] = settings
    for name, text in files.items():
        (TARGET / name).parent.mkdir(exist_ok=True)
        (TARGET / name).write_text(text)
    for folder in ("dev", "proc", "sys", "run"):
        run(
            "mount",
            "--bind" if folder == "run" else "--rbind",
            "--make-rslave",
            f"/{folder}",
            TARGET / folder,
        )
    _in_target("ln", "-sf", f"/usr/share/zoneinfo/{plan.zone}", "/etc/localtime")
    _in_target("ln", "-s", "../kvorum-first-boot.service", "/etc/systemd/system/multi-user.target.wants/")
    _in_target("ssh-keygen", "-A")
    _in_target("setupcon", "--save-only")


def _add_boot_loader(disk: Disk) -> None:
    """Installs GRUB for this firmware, and tells Debian's package where its updates must go."""
    is_efi, device = EFI.exists(), f"/dev/{disk.name}"
    if is_efi:  # the path for removable disks also boots if the firmware forgets its entry
        name, setting = "grub-efi-amd64", "grub2/force_efi_extra_removable boolean true"
    else:
        links = sorted(str(link) for link in Path("/dev/disk/by-id").glob("*") if link.samefile(device))
        name, setting = "grub-pc", f"grub-pc/install_devices multiselect {(links or [device])[0]}"
    run("mount", "--mkdir", disk.partition(_EFI), TARGET / "boot/efi")
    _in_target("debconf-set-selections", text=f"{name} {setting}\n")
    shutil.copyfile(next(HERE.glob(f"boot-loaders/{name}_*.deb")), TARGET / "grub.deb")
    _in_target("dpkg", "--install", "/grub.deb")
    (TARGET / "grub.deb").unlink()
    if is_efi:
        command = ("grub-install", "--target=x86_64-efi", "--force-extra-removable")
        try:
            _in_target(*command)
        except InstallError:  # some firmwares take no new entry
            _in_target(*command, "--no-nvram")
            # The first attempt has left shim's fallback, which tries to make the entry at each boot. With a
            # TPM, it then resets the server, without end (rhboot/shim, issue 128).
            (TARGET / "boot/efi/EFI/BOOT/fbx64.efi").unlink(missing_ok=True)
            _in_target("debconf-set-selections", text=f"{name} grub2/update_nvram boolean false\n")
    else:
        _in_target("grub-install", "--target=i386-pc", device)
        # Many firmwares boot a stick in legacy mode, but an internal disk only by UEFI.
        _in_target("/usr/share/kvorum/add-uefi-loader")
    # Without this link, GRUB would name the root by a device such as nvme0n1p4, which a second disk can take.
    run("udevadm", "trigger", "--settle", disk.partition(_ROOT))
    run("udevadm", "wait", "--timeout=60", f"/dev/disk/by-uuid/{_uuid(disk, _ROOT)}")
    _in_target("update-grub")


def _in_target(*argv: str, text: str = "") -> None:
    run("chroot", TARGET, *argv, text=text)


def _uuid(disk: Disk, number: int) -> str:
    return run("blkid", "-p", "-s", "UUID", "-o", "value", disk.partition(number)).strip()
