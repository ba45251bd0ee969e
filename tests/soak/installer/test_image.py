"""Tests the image of ``make iso`` on emulated servers, by typing at their serial console.

KVORUM_ISO names an image to test instead of building one. A server has no network beyond QEMU.
"""

from __future__ import annotations

import json
import os
import re
import select
import shutil
import socket
import ssl
import struct
import subprocess
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import kvorum

REPOSITORY = Path(__file__).parents[3]
OVMF = Path("/usr/share/OVMF")
PASSWORD = "correct horse battery"
STEP_S = 3600
CLEAR_FIELD = "\x15"
REPOSITORY_OF_BACKUPS = "/var/lib/vz/dump/restic"
_PARTITION_TABLE = struct.pack("<450xB3xII48xH", 0x83, 2048, 131072, 0xAA55)
"""An MBR with one partition of 64 MiB, which begins at 1 MiB."""
_ESCAPES = re.compile(r"\x1b\[[0-9;?=]*[A-Za-z]|\x1b[()][0B]|[\r\x0e\x0f]")


class Console:
    """The serial console of a running server. ``log`` gets all of its output."""

    def __init__(self, qemu: subprocess.Popen[bytes], log: Path) -> None:
        self._qemu, self._log, self._unread = qemu, log, ""

    def expect(self, text: str) -> str:
        """Returns the output up to ``text``."""
        self.first_of(text)
        before, _, self._unread = self._unread.partition(text)
        return before

    def first_of(self, *texts: str) -> str:
        """Waits for one of the texts, and returns it. The output stays unread."""
        assert self._qemu.stdout
        deadline = time.monotonic() + STEP_S
        while not (found := [text for text in texts if text in self._unread]):
            assert not re.search(r"The installation has failed|\(initramfs\)", self._unread), self._unread
            is_ready = select.select([self._qemu.stdout], [], [], max(0, deadline - time.monotonic()))[0]
            data = os.read(self._qemu.stdout.fileno(), 1 << 16) if is_ready else b""
            assert data, f"{texts} did not come after: {self._unread[-2000:]}"
            with self._log.open("ab") as log:
                log.write(data)
            self._unread = _ESCAPES.sub("", self._unread + data.decode(errors="replace"))
        return min(found, key=self._unread.index)

    def type(self, keys: str) -> None:
        assert self._qemu.stdin
        os.write(self._qemu.stdin.fileno(), keys.encode())

    def answer(self, question: str, answer: str = "") -> str:
        """Returns the output before the question."""
        before = self.expect(question)
        self.type(f"{answer}\n")
        return before

    def dialog(self, text: str, keys: str = "", button: str = "<Ok>") -> str:
        """Waits for a dialog, types the keys and Enter, and returns what it has shown after ``text``."""
        self.expect(text)
        shown = self.expect(button)
        self.type(f"{keys}\r")
        return shown

    def run(self, command: str) -> str:
        """Returns the output of a command in a shell. The command must succeed."""
        self.type(f"echo BEGIN$?; {command}; echo END$((1 + 1))=$?.\n")
        self.expect("BEGIN0")
        output = self.expect("END2=")
        assert self.expect(".") == "0", output
        return output


class Server:
    """A server with an NVMe and a SATA disk, both of which hold data."""

    def __init__(self, folder: Path, firmware: str) -> None:
        folder.mkdir(exist_ok=True)
        self.folder, self.firmware = folder, firmware
        self.nvme, self.sata = folder / "nvme.raw", folder / "sata.raw"
        for disk, label in ((self.nvme, "old-system"), (self.sata, "photos")):
            with disk.open("wb") as file:
                file.write(_PARTITION_TABLE)
                file.truncate(100 << 30)
            subprocess.run(["mkfs.ext4", "-q", "-L", label, "-E", "offset=1048576", disk, "64M"], check=True)
        shutil.copyfile(OVMF / "OVMF_VARS_4M.ms.fd", folder / "vars.fd")
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]

    @contextmanager
    def running(
        self, image: Path | None = None, *, as_cd: bool = False, second_nvme: Path | None = None
    ) -> Iterator[Console]:
        """Boots from ``image``, or else from the NVMe. A second NVMe shifts the other devices' PCI buses."""
        argv = [
            *("qemu-system-x86_64", "-nodefaults", "-display", "none", "-vga", "std", "-serial", "stdio"),
            *("-no-reboot", "-m", "2048", "-machine", "q35", "-cpu", "max,la57=off,erms=off,fsrm=off"),
            *("-accel", "tcg,tb-size=1024"),
            *(
                "-netdev",
                f"user,id=lan,restrict=on,ipv6=off,hostfwd=tcp:127.0.0.1:{self.port}-10.0.2.15:8006",
            ),
            *("-device", "pcie-root-port,id=card-slot,chassis=1,addr=11"),
            *("-device", "pcie-root-port,id=disk-slot,chassis=2,addr=12"),
            *("-device", "virtio-net-pci,netdev=lan,romfile=,bus=card-slot", "-device", "virtio-rng-pci"),
            *("-drive", f"file={self.nvme},format=raw,if=none,id=nvme,cache=unsafe,discard=unmap"),
            *("-device", "nvme,drive=nvme,serial=FIRST,bus=disk-slot,bootindex=1"),
            *("-drive", f"file={self.sata},format=raw,if=none,id=sata"),
            *("-device", "ide-hd,drive=sata,bus=ide.0,serial=SECOND"),
        ]
        if second_nvme:
            argv += ["-device", "pcie-root-port,id=second-slot,chassis=3,addr=10"]
            argv += ["-drive", f"file={second_nvme},format=raw,if=none,id=second,cache=unsafe"]
            argv += ["-device", "nvme,drive=second,serial=OTHER,bus=second-slot"]
        if image:
            device = "ide-cd,bus=ide.1" if as_cd else "usb-storage"
            argv += ["-drive", f"file={image},format=raw,if=none,id=image,readonly=on"]
            argv += ["-device", "qemu-xhci", "-device", f"{device},drive=image,bootindex=0"]
        if self.firmware == "bios":
            # This clock counts instructions, so time limits hold on a busy host. It hangs Secure Boot.
            argv += ["-icount", "shift=0,sleep=on"]
        else:
            argv += ["-machine", "smm=on", "-global", "driver=cfi.pflash01,property=secure,value=on"]
            argv += ["-drive", f"file={OVMF / 'OVMF_CODE_4M.ms.fd'},format=raw,if=pflash,readonly=on"]
            argv += ["-drive", f"file={self.folder / 'vars.fd'},format=raw,if=pflash"]
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as qemu:
            try:
                yield Console(qemu, self.folder / "console.log")
            finally:
                qemu.kill()

    def request(self, path: str, **form: str) -> str:
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        )
        data = urllib.parse.urlencode(form).encode() or None
        with opener.open(f"https://127.0.0.1:{self.port}{path}", data, timeout=STEP_S) as response:
            return response.read().decode()


@pytest.fixture(scope="module")
def image(lab_host: None) -> Path:
    if given := os.environ.get("KVORUM_ISO"):
        return Path(given).absolute()
    subprocess.run(["make", "-C", REPOSITORY, "iso"], check=True)
    return REPOSITORY / f"dist/kvorum_{kvorum.__version__}_amd64.iso"


def start_the_installer(console: Console) -> None:
    console.expect("on the serial console")
    console.type("s")


def reach_the_confirmation(console: Console, *, is_again: bool = False) -> str:
    """Takes the proposals for a German keyboard, and returns the last dialog's text.

    At a second attempt, the lists propose the former answers.
    """
    console.dialog("Choose your keyboard", "" if is_again else "G")
    console.dialog("Choose the server's region")
    console.dialog("Choose a city")
    disks = console.dialog("Choose the disk to ERASE", "" if is_again else "n")
    assert "ext4, 'old-system'" in disks and "serial SECOND" in disks and "ext4, 'photos'" in disks
    assert "nic0: 52:54:00:12:34:56" in console.dialog("Choose the network card")
    console.dialog("fixed address")  # DHCP's offer
    console.dialog("Type the gateway", f"{CLEAR_FIELD}10.0.2.2")  # a restricted network offers none
    console.dialog("Type the DNS server")
    console.expect("Network: nic0, 10.0.2.15/24, gateway 10.0.2.2")
    return console.expect("<Ok>")


def install(console: Console, *, is_again: bool = False) -> None:
    summary = reach_the_confirmation(console, is_again=is_again)
    assert "old-system" in summary and "photos" not in summary and "Europe/Berlin" in summary
    console.type("erase\r")
    console.expect("Copying")
    console.dialog("Kvorum is installed")
    console.expect("reboot: Restarting system")


def set_up_and_log_in(console: Console) -> None:
    console.answer("(Enter for none): ", PASSWORD)
    console.answer("The password again: ", PASSWORD)
    console.answer("Name of this server [kvorum]: ", "n1")
    console.answer("by the bridge vmbr0")
    console.answer("Cluster (later")
    console.answer("Send problems to")
    console.answer("Carry it out (yes/no)? ", "yes")
    console.expect("The server is set up.")
    log_in(console)


def log_in(console: Console) -> None:
    """A busy host can make a login during the boot miss its minute, so that one gets a second attempt."""
    prompt = "root@n1:~# "
    for _ in range(2):
        assert "Open https://10.0.2.15:8006" in console.answer(" login: ", "root")
        console.answer("Password: ", PASSWORD)
        if console.first_of(prompt, "login: timed out") == prompt:
            console.expect(prompt)
            console.run("systemctl reset-failed 'session-*.scope'")  # that of a first attempt
            return
        console.expect("login: timed out")
    pytest.fail("the login has timed out twice")


def test_the_image_is_small_and_has_no_key_password_or_machine_id(image: Path, tmp_path: Path) -> None:
    assert image.stat().st_size < 700e6
    medium, system = tmp_path / "medium", tmp_path / "system"
    subprocess.run(["xorriso", "-osirrox", "on", "-indev", image, "-extract", "/", medium], check=True)
    subprocess.run(
        ["unsquashfs", "-q", "-d", system, medium / "system.squashfs", "etc", "root", "var"], check=True
    )
    assert (system / "etc/machine-id").read_text() == ""
    assert {line.split(":")[1].strip("!*") for line in (system / "etc/shadow").read_text().splitlines()} == {
        ""
    }
    for name in ("ssh_host_*", "authorized_keys", "authkey*", "*random-seed", "initiatorname*", "hostname"):
        assert not [path for path in system.rglob(name) if path.is_file()]
    assert not any((system / "var/lib/pve-cluster").iterdir())
    keys = subprocess.run(["grep", "-rl", "PRIVATE KEY-----", system, medium / "live"], capture_output=True)
    assert (keys.returncode, keys.stdout) == (1, b"")


def use_a_new_server(server: Server, console: Console) -> None:
    """Leaves a backup of VM 100 on the server's disk."""
    assert "<title>Kvorum" in server.request("/")
    login = server.request("/api2/json/access/ticket", username="root@pam", password=PASSWORD)
    assert json.loads(login)["data"]["ticket"]
    assert "10.0.2.15/24" in console.run("ip -brief address show vmbr0")
    assert "25G" in console.run("lsblk /dev/nvme0n1p4")
    assert "Europe/Berlin" in console.run("readlink /etc/localtime")
    assert "root=UUID=" in console.run("cat /proc/cmdline")
    assert float(console.run("vgs --noheadings --units m --nosuffix -o vg_mda_size kvorum")) >= 16
    console.run("systemctl is-system-running --wait && test -s /etc/ssh/ssh_host_ed25519_key")
    problems = console.run("pvenode problems; true")
    assert not re.search("rename the network card|legacy mode|firmware for|today's image", problems), problems
    console.run("ls /usr/lib/firmware/i915 /usr/lib/firmware/amdgpu /usr/share/osinfo/os >/dev/null")
    console.run("qm create 100 --memory 64 --scsi0 local-lvm:0.0625 --net0 virtio,bridge=vmbr0")
    console.run("lvchange -ay -K kvorum/vm-100-disk-0 && echo precious >/dev/kvorum/vm-100-disk-0 && sync")
    console.run("qm start 100 && qm snapshot 100 first && qm stop 100")
    assert re.search(r"vm-100-disk-0_first +local-lvm", console.run("lvs -o lv_name,pool_lv kvorum"))
    console.run(f"pvesm add restic own --repository {REPOSITORY_OF_BACKUPS} --own-password 1")
    console.run("vzdump 100 --storage own && sync")


def update_the_uefi_loader(console: Console) -> None:
    """An outdated loader is replaced when apt has changed any package."""
    loader = "/boot/efi/EFI/BOOT/grubx64.efi"
    console.run(f"echo outdated >{loader} && apt-get -qq --yes remove bash-completion </dev/null")
    console.run(f"cmp {loader} /usr/lib/grub/x86_64-efi-signed/grubx64.efi.signed && sync")


def restore_from_the_second_disk(console: Console) -> None:
    """Follows docs/lost-cluster.md."""
    console.run("systemctl is-system-running --wait")  # the login comes before the daemons
    assert "0000:02:00.0" in console.run("readlink /sys/class/net/nic0"), "the card's bus has shifted"
    assert "nic0" in console.run("ls /sys/class/net/vmbr0/brif")
    assert "/" in console.run("lsblk -no MOUNTPOINT /dev/disk/by-id/nvme-*_FIRST-part4")
    console.run("mount --mkdir /dev/disk/by-id/nvme-*_OTHER-part4 /mnt/disk")
    console.run(f"pvesm add restic old --repository /mnt/disk{REPOSITORY_OF_BACKUPS} --own-password 1")
    (backup,) = re.findall(r"old:backup/\S+", console.run("pvesm list old"))
    console.run(f"qmrestore {backup} 100 --storage local-lvm")
    console.run("vgrename $(pvs --noheadings -o vg_uuid /dev/disk/by-id/nvme-*_OTHER-part5) old")
    console.run("lvchange -ay -K kvorum/vm-100-disk-0")
    assert "precious" in console.run("head -c 8 /dev/kvorum/vm-100-disk-0")
    assert "FIRST" in console.run("lsblk --inverse -o SERIAL /dev/kvorum/vm-100-disk-0")


def test_a_server_from_legacy_mode_boots_by_uefi_and_restores_from_another_servers_disk(
    image: Path, tmp_path: Path
) -> None:
    dead, survivor = Server(tmp_path / "dead", "bios"), Server(tmp_path / "survivor", "bios")
    untouched = dead.sata.stat().st_mtime_ns
    for server in (dead, survivor):
        with server.running(image) as console:
            start_the_installer(console)
            install(console)
    with dead.running() as console:
        console.answer("executed automatically")  # GRUB's countdown takes minutes on this clock
        set_up_and_log_in(console)
        use_a_new_server(dead, console)
    assert dead.sata.stat().st_mtime_ns == untouched
    with dead.nvme.open("rb") as disk:
        mbr = disk.read(512)
    assert (mbr[446], mbr[462]) == (0, 0x80), "some BIOSes need a boot flag, and some UEFIs none on the GPT"

    survivor.firmware = "secure-boot"
    with survivor.running() as console:
        set_up_and_log_in(console)
        console.run("test -d /sys/firmware/efi")
        assert "0000:01:00.0" in console.run("readlink /sys/class/net/nic0")
        update_the_uefi_loader(console)
    with survivor.running(second_nvme=dead.nvme) as console:
        log_in(console)
        restore_from_the_second_disk(console)
        assert "<title>Kvorum" in survivor.request("/")


def test_a_server_is_installed_under_secure_boot_and_only_with_consent(image: Path, tmp_path: Path) -> None:
    server = Server(tmp_path, "secure-boot")
    untouched = [disk.stat().st_mtime_ns for disk in (server.nvme, server.sata)]
    with server.running(image) as console:
        start_the_installer(console)
        reach_the_confirmation(console)
        console.type("\r")
        console.dialog("Nothing was changed")
        for text in ("'erase'", "DNS", "gateway's", "fixed", "card", "ERASE", "city", "region", "keyboard"):
            console.expect(text)
            console.expect("<Ok>")
            console.type("\t\t\r")  # the second button: Back, and at last Shell
        console.expect("# ")
        assert console.run("od -An -tu1 -j4 /sys/firmware/efi/efivars/SecureBoot-*").split() == ["1"]
        assert [disk.stat().st_mtime_ns for disk in (server.nvme, server.sata)] == untouched
        console.type("exit\n")
        install(console, is_again=True)
    with server.running() as console:
        console.expect("Making the storage for guests")
    assert server.sata.stat().st_mtime_ns == untouched[1]


@pytest.mark.parametrize("firmware", ["bios", "secure-boot"])
def test_the_image_shows_its_menu_as_a_cd(image: Path, tmp_path: Path, firmware: str) -> None:
    with Server(tmp_path, firmware).running(image, as_cd=True) as console:
        console.expect("Install Kvorum")
