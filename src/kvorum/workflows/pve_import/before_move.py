#!/usr/bin/env python3
"""Checks a Proxmox VE server before its move to Kvorum, and saves the files that a reinstallation erases.

Run it as root on the old server. It starts no program, and writes nothing but its archive.
"""

# This file runs without Kvorum, on Python 3.9 or newer. So it imports only the standard library.
# Tests compare its tables with those of the product.

from __future__ import annotations

import argparse
import contextlib
import hashlib
import io
import json
import os
import re
import stat
import sys
import tarfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

MANIFEST, REPORT, FORMAT = "kvorum-move.json", "report.txt", 1
MAX_FILE_BYTES = 1 << 20
"""The largest file that is saved. No file in /etc/pve can be larger."""
MAX_OTHER_BYTES = 64 << 20
"""The limit for all files outside of /etc/pve together."""

STORAGE_TYPES = frozenset(
    (
        "btrfs",
        "cephfs",
        "cifs",
        "dir",
        "esxi",
        "iscsi",
        "lvm",
        "lvmthin",
        "nfs",
        "pbs",
        "rbd",
        "restic",
        "zfspool",
    )
)
OTHER_ZONES = {"evpn": "EVPN", "qinq": "QinQ", "faucet": "Faucet"}
UNSUPPORTED_KEYS = r"amd-sev|intel-tdx|ivshmem|parallel\d+"
UNSUPPORTED_DISK_OPTIONS = frozenset(("scsiblock", "snapshot"))
_DRIVE = r"(?:ide|sata|scsi|virtio|efidisk|tpmstate)\d+"
RAW_KEYS = r"""lxc\.(?:
  apparmor\.(?:allow_incomplete|allow_nesting|profile|raw) | arch | autodev(?:\.tmpfs\.size)?
| cap\.(?:drop|keep) | cgroup2\.[a-z]+\.[\w.]+ | console\.(?:buffer\.size|logfile|path|rotate|size)
| environment | group | hook\.(?:autodev|mount|post-stop|pre-mount|pre-start|start|start-host|stop|version)
| include | init\.(?:cmd|cwd|gid|groups|uid) | keyring\.session | monitor\.(?:signal\.pdeath|unshare)
| mount\.(?:auto|entry|fstab) | namespace\.(?:clone|keep|share\.[a-z]+) | no_new_privs
| net\.\d+\.(?:flags|hwaddr|ipv[46]\.(?:address|gateway)|ipvlan\.(?:isolation|mode)|l2proxy|link
    |macvlan\.mode|mtu|name|script\.(?:down|up)|type|vlan\.id
    |veth\.(?:ipv[46]\.route|mode|n_rxqueues|n_txqueues|pair|vlan\.id|vlan\.tagged\.id))
| prlimit\.[a-z]+ | proc\.\w+ | pty\.max | rootfs\.options | sched\.core
| seccomp\.(?:allow_nesting|notify\.(?:cookie|proxy)|profile) | selinux\.context(?:\.keyring)?
| signal\.(?:halt|reboot|stop) | sysctl\.[-\w.]+ | time\.offset\.(?:boot|monotonic) | tty\.(?:dir|max)
| uts\.name
)"""
"""The raw keys with which Kvorum starts a container, as a verbose pattern."""
TRANSLATED_RAW_KEYS = frozenset((
    "lxc.aa_profile", "lxc.cgroup.devices.allow", "lxc.cgroup.devices.deny", "lxc.environment.hooks",
    "lxc.environment.runtime", "lxc.idmap",
))  # fmt: skip
_SCRIPT = "the script must work without Proxmox VE's Perl modules"
_DIFFERENCES = (
    ("hugepages", "", "the VM uses the kernel's transparent huge pages instead"),
    ("vga", "virtio-gl", "the display has no 3D acceleration"),
    ("rng0", "/dev/hwrng", "the VM reads /dev/urandom"),
    ("efidisk0", r"^(?!.*efitype=4m)", "the first start converts this old EFI disk, and keeps the original"),
    ("tpmstate0", "", "have BitLocker's recovery key at hand, because the firmware changes"),
    (r"hostpci\d+", "", "the new system needs an IOMMU again; see the kernel's command line in the archive"),
    (r"virtiofs\d+", "", "the new system needs the package virtiofsd, and the directory"),
    ("vga", "qxl", "the new system needs the package qemu-system-modules-spice"),
    ("args", "", "QEMU does not run as root, and Debian's QEMU may lack these arguments"),
    ("hookscript", "", _SCRIPT),
)
"""The settings that don't keep a VM from starting: patterns for the key and the value, and the remark."""
_NEEDS = (
    ("efidisk0", "pre-enrolled-keys=1", "machine", "q35", "Secure Boot is off without the machine type q35"),
    (r"audio0|usb\d+", "spice", "vga", "qxl", "it does nothing without a SPICE display (vga: qxl)"),
)
"""The settings that need another one: key and value of each of the two, and the remark."""
_OTHER_FILES = """
etc/network/interfaces etc/network/interfaces.d etc/systemd/network usr/local/lib/systemd/network etc/hosts
etc/hostname etc/resolv.conf etc/timezone etc/chrony etc/fstab etc/crypttab etc/systemd/system/*.*
etc/modprobe.d etc/modules etc/modules-load.d etc/default/grub etc/default/grub.d etc/kernel/cmdline
proc/cmdline etc/sysctl.conf etc/sysctl.d etc/udev/rules.d etc/vzdump.conf etc/iscsi etc/multipath.conf
etc/multipath etc/nvme etc/lvm/lvm.conf etc/lvm/lvmlocal.conf etc/lvm/backup etc/mdadm/mdadm.conf etc/hostid
etc/ceph etc/corosync etc/crontab etc/cron.d etc/cron.hourly etc/cron.daily etc/cron.weekly etc/cron.monthly
var/spool/cron/crontabs etc/aliases etc/postfix/main.cf etc/postfix/sasl_passwd etc/exports
etc/samba/smb.conf etc/nut etc/passwd etc/group etc/subuid etc/subgid etc/apparmor.d/lxc etc/ssh
root/.ssh root/.forward etc/apt/sources.list etc/apt/sources.list.d
"""
_OWN_FOLDERS = ("/root", "/home", "/opt", "/srv", "/mnt", "/usr/local", "/var/lib/docker", "/var/lib/ceph")
_CONTENT = {
    "images": "disks of guests",
    "private": "containers' files",
    "template": "ISO images and templates",
    "dump": "backups",
    "import": "files to import",
}
_KEYS_ANEW = "these security keys and recovery keys; their users set them up again"
_SHOWN = 20
LOST, WONT_START, DIFFERS, BEFORE = (
    "Not saved, and lost with the root file system",
    "Won't start or work in Kvorum",
    "Will differ",
    "To do before the move",
)
Finding = tuple[str, str]
"""One of the four headings, and a sentence."""


class Failure(Exception):
    """The archive can't be made. The message says why."""


class Saved(NamedTuple):
    """A file for the archive."""

    data: bytes
    mode: int


class Section(NamedTuple):
    """An entry of storage.cfg, or of a similar file."""

    type: str
    id: str
    options: dict[str, str]


class System:
    """Saves up to ``room`` bytes of a system's own files. Their names are relative to ``root``."""

    def __init__(self, root: Path, room: int) -> None:
        self.root = root
        self.files: dict[str, Saved] = {}
        self.skipped: list[str] = []
        self._room = room

    def path(self, name: str) -> Path:
        """Returns where a path of the server is."""
        return self.root / name.lstrip("/")

    def save(self, further: list[str]) -> None:
        """Save the usual files, and some ``further`` files and folders."""
        for pattern in _OTHER_FILES.split():
            for path in sorted(self.root.glob(pattern)):
                self._save_others(path)
        for name in further:
            self._save_others(self.path(name))

    def _save_others(self, top: Path) -> None:
        for path in walk(top) if top.is_dir() and not top.is_symlink() else [top]:
            name = path.relative_to(self.root).as_posix()
            try:
                is_unit_link = path.is_symlink() and name.startswith("etc/systemd/system/")
                if is_unit_link or not path.is_file():
                    continue
                with path.open("rb") as file:
                    data = file.read(MAX_FILE_BYTES + 1)
                if len(data) > min(MAX_FILE_BYTES, self._room):
                    self.skipped.append(
                        f"/{name} is too large for the archive ({size_of(path.stat().st_size)})"
                    )
                    continue
                self._room -= len(data)
                self.files[name] = Saved(data, stat.S_IMODE(path.stat().st_mode) & 0o777)
            except OSError as error:
                self.skipped.append(f"/{name} can't be read: {error.strerror}")


class Server(System):
    """The old server's files, with those of /etc/pve."""

    def __init__(self, root: Path) -> None:
        super().__init__(root, MAX_OTHER_BYTES)
        self._save_configuration()
        self.node = self._node()
        self.storages = parse_storages(self.text("etc/pve/storage.cfg"), self.node)
        self.mounts = [line.split()[:3] for line in self.read("proc/mounts").splitlines() if " /" in line]
        self.save([f"{storage.options['path']}/snippets" for storage in self.directories()])

    def read(self, name: str) -> str:
        """Returns the text of a file that need not be saved, or "" if it can't be read."""
        try:
            return self.path(name).read_text(errors="replace")
        except OSError:
            return ""

    def text(self, name: str) -> str:
        """Returns the text of a saved file, or ""."""
        data = self.files[name].data if name in self.files else b""
        is_utf16 = data[:2] in (b"\xff\xfe", b"\xfe\xff")
        return re.sub(r"\r\n?", "\n", data.decode("utf-16" if is_utf16 else "utf-8-sig", "replace"))

    def guests(self, folder: str) -> dict[int, str]:
        """Returns the texts of this node's configurations in ``qemu-server`` or ``lxc``, by id."""
        pattern = re.compile(rf"etc/pve/nodes/{re.escape(self.node)}/{folder}/([0-9]+)\.conf")
        matches = filter(None, map(pattern.fullmatch, self.files))
        return dict(sorted((int(match[1]), self.text(match[0])) for match in matches))

    def directories(self) -> list[Section]:
        """Returns the storages that are directories on the root file system."""
        return [
            storage
            for storage in self.storages.values()
            if storage.type in ("dir", "btrfs") and self.is_erased(storage.options.get("path", ""))
        ]

    def mount(self, name: str) -> list[str]:
        """Returns the source, the mount point and the type of the file system that has a path."""
        above = [each for each in self.mounts if f"{name}/".startswith(f"{each[1].rstrip('/')}/")]
        return max(reversed(above), key=lambda each: len(each[1]), default=["", "/", ""])

    @property
    def root_pool(self) -> str:
        """The ZFS pool from which the server boots, or ""."""
        source, _, type = self.mount("/")
        return source.partition("/")[0] if type == "zfs" else ""

    def is_erased(self, name: str) -> bool:
        """Returns whether a path is on the root file system or its pool. Touches no other file system."""
        if not name.startswith("/"):
            return False
        if self.mount(name)[1] == "/" and self.root == Path("/"):
            name = os.path.realpath(name)
        source, _, type = self.mount(name)
        return source == self.mount("/")[0] or (type == "zfs" and source.partition("/")[0] == self.root_pool)

    def _save_configuration(self) -> None:
        folder = self.path("etc/pve")
        if not (folder / "nodes").is_dir():
            raise Failure(
                f"'{folder}' has no folder 'nodes'. Run this on the Proxmox VE server, while the service "
                "pve-cluster is running."
            )
        for path in walk(folder, strict=True):
            # The links lead into nodes/. The hidden files in the top folder show the cluster's state.
            if not path.is_symlink() and not (path.parent == folder and path.name.startswith(".")):
                with contextlib.suppress(FileNotFoundError):  # a service has just renamed its temporary file
                    self.files[path.relative_to(self.root).as_posix()] = Saved(path.read_bytes(), 0o600)

    def _node(self) -> str:
        link, nodes = self.path("etc/pve/local"), [each.name for each in self.path("etc/pve/nodes").iterdir()]
        name = link.readlink().name if link.is_symlink() else self.read("etc/hostname").strip().split(".")[0]
        if name not in nodes and len(nodes) != 1:
            raise Failure(
                f"this server's name '{name}' is none of those in /etc/pve/nodes: {', '.join(nodes)}."
            )
        return name if name in nodes else nodes[0]


def walk(top: Path, strict: bool = False, mounts: frozenset[Path] = frozenset()) -> Iterator[Path]:
    """Yields the files below a folder, except below ``mounts``. With ``strict``, raises ``OSError``."""

    def failed(error: OSError) -> None:
        if strict:
            raise error

    for folder, folders, names in os.walk(top, onerror=failed):
        folders[:] = sorted(name for name in folders if Path(folder, name) not in mounts)
        yield from (Path(folder, name) for name in sorted(names))


def parse_sections(text: str) -> dict[str, Section]:
    """Returns the entries of a file, by id."""
    found: dict[str, Section] = {}
    options: dict[str, str] = {}
    for line in text.splitlines():
        header, words = re.match(r"\s*([A-Za-z]+)\s*:\s*(\S+)", line), line.split(None, 1)
        if header:
            options = {}
            found.setdefault(header[2], Section(header[1], header[2], options))
        elif words and not words[0].startswith("#"):
            options.setdefault(words[0], re.sub(r"\s+#.*", "", words[1]).strip() if words[1:] else "1")
    return found


def parse_storages(text: str, node: str) -> dict[str, Section]:
    """Returns the storages that a node has, by id. ``local`` always exists."""
    found = parse_sections(text)
    found.setdefault("local", Section("dir", "local", {"path": "/var/lib/vz"}))
    return {
        id: each
        for id, each in found.items()
        if node in re.split(r"[,;\s]+", each.options.get("nodes", node))
    }


def parse_guest(text: str) -> dict[str, str]:
    """Returns a guest's current settings."""
    main = re.split(r"(?m)^\s*\[", text)[0]
    pairs = re.findall(r"(?m)^[^\S\n]*([a-z][\w-]*)[^\S\n]*:[^\S\n]*(\S.*)$", main)
    return {key: re.sub(r"\s+#.*", "", value).strip() for key, value in pairs}


def is_on(value: str) -> bool:
    """Returns the value of a boolean."""
    return value.lower() in ("1", "on", "yes", "true")


def size_of(count: float) -> str:
    """Returns a number of bytes for people."""
    for unit in ("bytes", "KiB", "MiB", "GiB"):
        if count < 1024:
            return f"{count:.0f} {unit}" if unit == "bytes" else f"{count:.1f} {unit}"
        count /= 1024
    return f"{count:.1f} TiB"


def unsupported_settings(settings: dict[str, str]) -> Iterator[str]:
    """Yields the settings with which Kvorum starts no VM."""
    for key, value in settings.items():
        if re.fullmatch(UNSUPPORTED_KEYS, key):
            yield key
        elif key == "arch" and value != "x86_64":
            yield f"arch: {value}"
        elif key == "citype" and value == "opennebula" and "cloudinit" in " ".join(settings.values()):
            yield "citype: opennebula"
        elif re.fullmatch(_DRIVE, key):
            for name, _, flag in (option.partition("=") for option in value.split(",")):
                if name in UNSUPPORTED_DISK_OPTIONS and is_on(flag):
                    yield f"{key}: {name}={flag}"


def check_vm(server: Server, vmid: int, text: str) -> Iterator[Finding]:
    """Yields the findings about one VM."""
    settings = parse_guest(text)
    vm = f"VM {vmid} ({settings['name']})" if "name" in settings else f"VM {vmid}"
    for setting in unsupported_settings(settings):
        yield WONT_START, f"{vm}: '{setting}' is not supported; remove it"
    for key, value in settings.items():
        for keys, values, remark in _DIFFERENCES:
            if re.fullmatch(keys, key) and re.search(values, value):
                yield DIFFERS, f"{vm}: {key}: {remark}"
        for keys, values, other, wanted, remark in _NEEDS:
            if re.fullmatch(keys, key) and values in value and wanted not in settings.get(other, ""):
                yield DIFFERS, f"{vm}: {key}: {remark}"
        if re.fullmatch(_DRIVE, key):
            yield from ((heading, f"{vm}: {key}: {said}") for heading, said in check_drive(server, value))
        yield from check_card(server, vm, key, value)
    if "vmstate" in settings:
        yield BEFORE, f"{vm} is hibernated, and Kvorum can't load its memory; resume it, and shut it down"
    elif "lock" in settings:
        yield BEFORE, f"{vm} is locked ({settings['lock']}); let that operation end"
    elif re.search(r"(?m)^vmstate:", text):
        yield DIFFERS, f"{vm}: a rollback to its snapshots restores the disks, but not the memory"
    if server.path(f"run/qemu-server/{vmid}.pid").exists():
        yield BEFORE, f"{vm} is running; shut it down"


def check_card(server: Server, guest: str, key: str, value: str) -> Iterator[Finding]:
    """Yields the findings about a guest's setting, if that is a network card."""
    bridge = re.search(r"bridge=([^,]+)", value) if re.fullmatch(r"net\d+", key) else None
    vnet = sdn_entries(server, "vnets").get(bridge[1]) if bridge else None
    zone = sdn_entries(server, "zones").get(vnet.options.get("zone", "")) if vnet else None
    if vnet and zone and (lack := lack_of(zone)):
        yield WONT_START, f"{guest}: {key}: vnet '{vnet.id}' has no effect, because Kvorum has no {lack}"


def sdn_entries(server: Server, name: str) -> dict[str, Section]:
    """Returns the entries of a file in /etc/pve/sdn, by id."""
    return parse_sections(server.text(f"etc/pve/sdn/{name}.cfg"))


def lack_of(zone: Section) -> str:
    """Returns what Kvorum lacks for a zone, or ""."""
    if zone.type in OTHER_ZONES:
        return f"{OTHER_ZONES[zone.type]} zones"
    return "fabrics" if "fabric" in zone.options else ""


def check_sdn(server: Server) -> Iterator[Finding]:
    """Yields the findings about zones and vnets."""
    for zone in sdn_entries(server, "zones").values():
        if lack := lack_of(zone):
            yield (
                WONT_START,
                f"SDN zone '{zone.id}': Kvorum has no {lack}; use a VLAN zone, or VXLAN with peers",
            )
        elif zone.options.get("ipam", "pve") != "pve":
            yield WONT_START, f"SDN zone '{zone.id}': Kvorum has no outside IPAM; set 'ipam' to pve"
        elif "dns" in zone.options or "reversedns" in zone.options:
            yield DIFFERS, f"SDN zone '{zone.id}': Kvorum updates no outside DNS server"
    for name in server.files:
        if re.fullmatch(r"etc/pve/sdn/firewall/[^/]+\.fw", name) and server.text(name).strip():
            yield DIFFERS, f"/{name}: the rules of a whole vnet have no effect; give them to its guests"
    if sdn_entries(server, "vnets"):
        yield DIFFERS, "Kvorum makes the vnets' interfaces itself; don't copy /etc/network/interfaces.d/sdn"


def check_container(server: Server, vmid: int, text: str) -> Iterator[Finding]:
    """Yields the findings about one container."""
    settings = parse_guest(text)
    ct = f"CT {vmid} ({settings['hostname']})" if "hostname" in settings else f"CT {vmid}"
    for key, value in settings.items():
        if re.fullmatch(r"rootfs|mp\d+", key):
            yield from ((part, f"{ct}: {key}: {said}") for part, said in check_mount(server, vmid, value))
        elif re.fullmatch(r"dev\d+", key):
            yield DIFFERS, f"{ct}: {key}: the new system needs the device and its driver ({value})"
        elif key == "hookscript":
            yield DIFFERS, f"{ct}: {key}: {_SCRIPT}"
        elif key == "arch" and value not in ("amd64", "i386"):
            yield WONT_START, f"{ct}: 'arch: {value}' needs an emulator in the new system (qemu-user-binfmt)"
        yield from check_card(server, ct, key, value)
    for number, line in enumerate(re.split(r"(?m)^\s*\[(?!PENDING)", text)[0].split("\n"), 1):
        if match := re.match(r"\s*(lxc\.[\w.-]+)\s*[:=]\s*[\"']?(\S*)", line):
            key, path, where = match[1], match[2], f"{ct}: line {number}: {match[1]}"
            if key not in TRANSLATED_RAW_KEYS and not re.fullmatch(RAW_KEYS, key, re.VERBOSE):
                yield WONT_START, f"{where} is not supported; remove the line"
            elif (
                re.fullmatch(r"lxc\.(hook\..*|include|mount\.entry|seccomp\.profile)", key)
                and path[:1] == "/"
            ):
                yield DIFFERS, f"{where}: the new system needs {path}"
    if "lock" in settings:
        yield BEFORE, f"{ct} is locked ({settings['lock']}); let that operation end"
    if server.path(f"sys/fs/cgroup/lxc/{vmid}").exists():
        yield BEFORE, f"{ct} is running; shut it down"


def check_mount(server: Server, vmid: int, value: str) -> Iterator[Finding]:
    """Yields the findings about a container's root volume or mount point."""
    volume = volume_in(value)
    if volume.startswith("/") and not volume.startswith("/dev/"):
        if server.is_erased(volume):
            yield LOST, f"the bind mount's folder {volume}; copy it with its owners"
        else:
            yield DIFFERS, f"mount {server.mount(volume)[1]} in the new system"
        return
    yield from check_drive(server, value)
    if re.search(r"[:/](subvol|basevol)-[^/]*$", volume):
        size = re.search(r"size=([0-9.]*[1-9][0-9.]*[KMGT]?)", value)
        yield (
            DIFFERS,
            f"'{volume}' is a subvolume, and 'pct convert {vmid}' must copy it before the first start. That "
            f"needs free space for its files without compression{f' (its size is {size[1]})' if size else ''}"
            ". The copy has no snapshots, and the host sees its files only after 'pct mount'. A large one "
            "can stay as a bind mount instead",
        )
    if re.search(r"(^|,)quota=(1|on|yes|true)", value):
        yield DIFFERS, "the quotas of the container's users are not enforced"


def volume_in(value: str) -> str:
    """Returns the volume or the path in a drive's setting."""
    parts = [part.partition("=") for part in value.split(",")]
    return next((rest or name for name, _, rest in parts if not rest or name in ("file", "volume")), "")


def check_drive(server: Server, value: str) -> Iterator[Finding]:
    """Yields the findings about one drive."""
    volume = volume_in(value)
    id, colon, name = volume.partition(":")
    storage = server.storages.get(id)
    if volume.startswith("/"):
        if not volume.startswith("/dev/") and server.is_erased(volume):
            yield LOST, f"the file {volume}"
        elif re.match(r"/dev/(sd|nvme)", volume):
            yield DIFFERS, f"{volume} may be another disk in the new system; use its name in /dev/disk/by-id"
    elif not colon:
        return
    elif storage is None:
        yield WONT_START, f"this node has no storage '{id}'"
    elif storage.type not in STORAGE_TYPES:
        yield WONT_START, f"Kvorum can't use storage '{id}'; move or eject '{volume}'"
    elif name.endswith(".vmdk") or (name.endswith(".qcow2") and storage.type == "lvm"):
        yield (
            WONT_START,
            f"Kvorum can't use the format of '{volume}'; move the disk, and choose the format raw",
        )
    elif storage in server.directories() and name.startswith("iso/"):
        yield WONT_START, f"'{volume}' is on the root file system; copy it to the new system, or eject it"
    elif storage in server.directories() and "cloudinit" in name:
        yield LOST, f"the cloud-init drive '{volume}'; copy it, or the VM gets a new instance id"
    elif storage in server.directories():
        yield LOST, f"the disk '{volume}'; copy it, or move it to another storage"


def check_storages(server: Server) -> Iterator[Finding]:
    """Yields the findings about the storages."""
    for type, id, options in server.storages.values():
        if type not in STORAGE_TYPES:
            yield WONT_START, f"storage '{id}': Kvorum has no storages of type {type}"
        elif is_on(options.get("snapshot-as-volume-chain", "")):
            yield WONT_START, f"storage '{id}': disks with snapshots as volume chains; delete the snapshots"
        elif type == "zfspool" and options.get("pool", "").partition("/")[0] == server.root_pool != "":
            yield (
                BEFORE,
                f"storage '{id}' is in the boot pool {server.root_pool}; install Debian on another disk",
            )
        elif type.startswith("lvm") and server.mount("/")[0].startswith(
            f"/dev/mapper/{options.get('vgname', '').replace('-', '--')}-"
        ):
            yield (
                BEFORE,
                f"storage '{id}' shares its volume group with the system; partition manually in Debian",
            )
        elif type == "dir" and not server.is_erased(options.get("path", "")):
            yield (
                DIFFERS,
                f"storage '{id}': mount {server.mount(options.get('path', ''))[1]} in the new system",
            )
        elif type == "iscsi":
            yield DIFFERS, f"storage '{id}': the new system needs the old /etc/iscsi/initiatorname.iscsi"
    if any(path for part in ("osd", "mon") for path in server.path("var/lib/ceph").glob(f"{part}/*")):
        yield (
            WONT_START,
            "this server runs a part of Ceph, and Kvorum doesn't; move its OSDs and monitor first",
        )


def check_others(server: Server) -> Iterator[Finding]:
    """Yields the findings about the firewall, the network and the cluster."""
    yield from check_sdn(server)
    if re.search(r"(?mi)^\s*enable:\s*[1-9]", server.text("etc/pve/firewall/cluster.fw")):
        yield DIFFERS, "the firewall's rules move along, but filter no node until you confirm them"
    features = (
        ("etc/network/interfaces", r"(?m)^\s*ovs_type", "Open vSwitch; use Linux bridges"),
        ("etc/pve/priv/tfa.cfg", r'"(webauthn|u2f|yubico|recovery)"\s*:\s*[\[{]\s*[{"]', _KEYS_ANEW),
    )
    for name, pattern, feature in features:
        if re.search(pattern, server.text(name)):
            yield WONT_START, f"/{name}: Kvorum can't use {feature}"
    if re.search(r"(?m)^local:", server.text("etc/pve/replication.cfg")):
        yield DIFFERS, "replication copies each disk anew, and does not use the old replicas"
    others = sorted(
        set(re.findall(r"(?m)^\s*name:\s*(\S+)", server.text("etc/pve/corosync.conf"))) - {server.node}
    )
    if others:
        yield (
            BEFORE,
            f"this report is about {server.node}; run the script also on {', '.join(others)}",
        )
    if re.search(r"(?m)^(vm|ct):", server.text("etc/pve/ha/resources.cfg")) and others:
        yield BEFORE, "after this script, take the guests that move out of HA, or another node starts them"


def check_data(server: Server) -> Iterator[Finding]:
    """Yields the data on the root file system that the archive lacks, with its size."""
    kept = frozenset(server.path(each[1]) for each in server.mounts if not server.is_erased(each[1]))
    tops = {server.path(storage.options["path"]) for storage in server.directories()}

    def sizes(top: Path, skipped: frozenset[Path]) -> list[tuple[int, Path]]:
        found = []
        for path in () if top in skipped else walk(top, mounts=skipped):
            with contextlib.suppress(OSError):
                if path.relative_to(server.root).as_posix() not in server.files and not path.is_symlink():
                    found.append((path.stat().st_blocks * 512, path))
        return sorted(found, reverse=True)

    for top in sorted(tops):
        for folder in sorted(top.glob("*/")):
            if folder.is_dir() and not folder.is_symlink() and (files := sizes(folder, kept)):
                lines = [f"{size_of(size):>10}  {path.relative_to(folder)}" for size, path in files[:_SHOWN]]
                lines += [f"and {len(files) - _SHOWN} smaller files"] if files[_SHOWN:] else []
                what, total = _CONTENT.get(folder.name, "files"), size_of(sum(size for size, _ in files))
                yield LOST, "\n    ".join([f"/{folder.relative_to(server.root)}: {total} of {what}", *lines])
    for name in filter(server.is_erased, _OWN_FOLDERS):
        if used := sum(size for size, _ in sizes(server.path(name), kept | tops)):
            yield LOST, f"{name}: {size_of(used)}"
    for path in sorted(server.path("usr/share/kvm").glob("*")):
        if any(f"romfile={path.name}" in text for text in server.guests("qemu-server").values()):
            yield LOST, f"/usr/share/kvm/{path.name}, the ROM of a passed device"
    yield from ((LOST, sentence) for sentence in server.skipped)


def report(server: Server) -> str:
    """Returns the text of all findings."""
    vms = server.guests("qemu-server")
    findings = [finding for vmid, text in vms.items() for finding in check_vm(server, vmid, text)]
    for vmid, text in server.guests("lxc").items():
        findings += check_container(server, vmid, text)
    findings += [*check_storages(server), *check_others(server), *check_data(server)]
    counts = f"VMs: {len(vms)}, containers: {len(server.guests('lxc'))}, storages: {len(server.storages)}"
    lines = [f"Node {server.node}. {counts}."]
    for heading in (LOST, WONT_START, DIFFERS, BEFORE):
        found = [f"  - {sentence}" for kind, sentence in findings if kind == heading]
        lines += ["", f"{heading}:", *(found or ["  nothing found"])]
    cards = [card for card in sorted(server.path("sys/class/net").glob("*")) if (card / "device").exists()]
    lines += ["", "Network cards, which Debian may name differently:"] if cards else []
    lines += [f"  {card.name}  {server.read(f'sys/class/net/{card.name}/address').strip()}" for card in cards]
    return "".join(f"{line}\n" for line in lines).encode("utf-8", "replace").decode()


def pack(server: Server, text: str) -> bytes:
    """Returns the server's archive, with the report ``text``."""
    return packed(server.node, int(time.time()), {REPORT: Saved(text.encode(), 0o600), **server.files})


def packed(node: str, now: int, files: dict[str, Saved]) -> bytes:
    """Returns an archive, a tar file with gzip."""
    manifest, buffer = json.dumps({"format": FORMAT, "node": node, "time": now}), io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
        for name, saved in {MANIFEST: Saved(f"{manifest}\n".encode(), 0o600), **files}.items():
            member = tarfile.TarInfo(name)
            member.size, member.mode, member.mtime = len(saved.data), saved.mode, now
            archive.addfile(member, io.BytesIO(saved.data))
    return buffer.getvalue()


def write(target: Path, data: bytes) -> None:
    """Write a new file that only its owner can read. Raises ``OSError`` and ``Failure``."""
    with os.fdopen(os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        try:
            if os.fstat(file.fileno()).st_mode & 0o077:
                raise Failure(
                    f"other users could read '{target}' on this file system. Choose another folder."
                )
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        except BaseException:
            target.unlink()
            raise


def run(root: Path, output: Path) -> str:
    """Check the server and write the archive. Returns the text for the user."""
    if root == Path("/") and os.geteuid() != 0:
        raise Failure("only root can read /etc/pve/priv. Run this script as root.")
    server = Server(root)
    name = f"kvorum-move-{server.node}-{time.strftime('%Y%m%d-%H%M%S')}.tar.gz"
    target = (output / name if output.is_dir() else output).resolve()
    if server.path("etc/pve") in target.parents:
        raise Failure(f"'{target}' would be in /etc/pve. Choose another folder with --output.")
    text = report(server)
    data = pack(server, text)
    write(target, data)
    return (
        f"{text}\nSaved {len(server.files)} files and this report in {target}\n"
        f"({size_of(len(data))}, SHA-256 {hashlib.sha256(data).hexdigest()}).\n"
        "It holds passwords and keys, but no disks.\n\n"
        "COPY IT TO ANOTHER MACHINE NOW, because a reinstallation erases it. On that machine, run:\n"
        f"  scp -p root@{server.node}:{target} .\n"
        f"Later, on the new server:\n  pvenode move-in start {target.name}\n"
    )


def main(argv: list[str]) -> int:
    """Runs the script, and returns its exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--output", type=Path, default=Path(), help="the archive, or its folder (default: here)"
    )
    parser.add_argument(
        "--root", type=Path, default=Path("/"), help="a folder with a copy of the server's files"
    )
    options = parser.parse_args(argv)
    try:
        text = run(options.root.resolve(), options.output)
    except (Failure, OSError) as error:
        reason = (
            f"'{error.filename or options.output}': {error.strerror}."
            if isinstance(error, OSError)
            else error
        )
        sys.stderr.write(f"Nothing was saved: {reason}\n")
        return 1
    sys.stdout.buffer.write(text.encode("utf-8", "replace"))
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
