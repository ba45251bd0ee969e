"""Explains why QEMU does not start with the setting ``args``, which users copy from guides.

Those guides assume a QEMU that runs as root. Here it has the guest's own uid, which may open few files.
"""

from __future__ import annotations

import itertools
import os
import re
import shlex
import stat
from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path

from kvorum.core import programs
from kvorum.core.findings import Finding
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.process import Identity, as_user

FOLDER = Path("/var/lib/qemu-files")
"""The folder that the remedies suggest. Only they create it."""
_DEADLINE_S = 5.0
_MISSING_BUS = re.compile(r"Bus '([^']+)' not found")
_USB_CONTROLLERS = {"ehci": "usb-ehci", "xhci": "qemu-xhci", "uhci": "piix3-usb-uhci"}


class Use(Enum):
    """What QEMU does with a path."""

    READ = auto()
    WRITE = auto()
    CREATE = auto()
    """QEMU writes to the file, and creates it if it is missing."""
    LISTEN = auto()
    """QEMU creates a socket, and removes the old one first."""


_WHOLE_VALUE = {
    **dict.fromkeys(("bios", "cdrom", "dtb", "initrd", "kernel", "option-rom", "readconfig"), Use.READ),
    **dict.fromkeys(("fda", "fdb", "hda", "hdb", "hdc", "hdd", "pflash"), Use.WRITE),
    **dict.fromkeys(("D", "pidfile"), Use.CREATE),
}
_CHARACTER_DEVICES = frozenset({"debugcon", "monitor", "parallel", "qmp", "serial"})


@dataclass(frozen=True, slots=True)
class File:
    """A path in ``args``."""

    path: Path
    use: Use


def files(text: str) -> Iterator[File]:
    """Yields the absolute paths in QEMU's common options, as its manual ("Invocation") describes them."""
    try:
        words = shlex.split(text)
    except ValueError:
        return
    for option, value in itertools.pairwise(words):
        if option.startswith("-"):
            found = _paths(option.lstrip("-"), value)
            yield from (File(Path(path), use) for path, use in found if path.startswith("/"))


def _paths(option: str, value: str) -> Iterator[tuple[str, Use]]:
    parts = [part.replace("\0", ",") for part in value.replace(",,", "\0").split(",")]
    first = parts[0]
    values = {key: rest or "on" for key, _, rest in (part.partition("=") for part in parts)}
    on = {key for key, rest in values.items() if rest in ("on", "yes", "true")}
    socket = Use.LISTEN if "server" in on else Use.WRITE
    if values.keys() & {"reconnect", "reconnect-ms"}:
        return  # QEMU starts without the other end
    if option in _WHOLE_VALUE:
        yield first if option == "option-rom" else value, _WHOLE_VALUE[option]
    elif option in _CHARACTER_DEVICES:
        kind, _, path = first.removeprefix("mon:").partition(":")
        yield (
            (path, Use.CREATE if kind == "file" else socket) if kind in ("file", "unix") else (first, socket)
        )
    elif option == "chardev" and first != "pipe":
        yield values.get("path", ""), {"file": Use.CREATE, "socket": socket}.get(first, Use.WRITE)
        yield values.get("logfile", ""), Use.CREATE
    elif option in ("drive", "blockdev"):
        is_read = on & {"readonly", "read-only", "snapshot"} or values.get("media") == "cdrom"
        for key in ("file", "filename", "file.filename"):
            yield values.get(key, ""), Use.READ if is_read else Use.WRITE
    elif option in ("acpitable", "device", "fw_cfg", "object", "smbios"):
        yield from ((values.get(key, ""), Use.READ) for key in ("file", "romfile"))
        yield values.get("evdev", ""), Use.WRITE
        yield values.get("mem-path", ""), Use.READ if "readonly" in on else Use.CREATE


def file_obstacle(config: VmConfig, identity: Identity | None) -> Finding | None:
    """Returns the first file in ``args`` that QEMU can't open as ``identity``. This call blocks."""
    for file in files(config.text("args")):
        try:
            mode = file.path.stat().st_mode
        except OSError:
            mode = 0
        if not _may_use(file, bool(mode), identity):
            return _obstacle(config, identity.uid if identity else os.geteuid(), file, mode)
    return None


def _may_use(file: File, exists: bool, identity: Identity | None) -> bool:
    """Asks the kernel as QEMU's user, so that groups, access control lists and file servers count too."""
    path, folder = str(file.path), str(file.path.parent)
    if file.use is Use.LISTEN or (file.use is Use.CREATE and not exists):
        test = ["-w", folder, "-a", "-x", folder]
    else:
        test = ["-r" if file.use is Use.READ else "-w", path]
    try:
        return programs.run_blocking([*as_user(identity), "test", *test], _DEADLINE_S).status == 0
    except OSError:
        return True  # only a known fact is an obstacle


def _obstacle(config: VmConfig, uid: int, file: File, mode: int) -> Finding:
    """``mode`` is the file's ``st_mode``, or 0 if it is missing. No remedy opens a file to other users."""
    path, folder, quote = file.path, FOLDER / str(config.vmid), shlex.quote
    verb = "read" if file.use is Use.READ else "write to"
    denied = f"QEMU runs without privileges as uid {uid}, and may not {verb} '{path}'"
    is_device = stat.S_ISBLK(mode) or stat.S_ISCHR(mode)
    if stat.S_ISBLK(mode):
        key = next((f"scsi{n}" for n in range(31) if f"scsi{n}" not in config.disks), "sata0")
        return Finding(
            "args", denied, f"remove it from args, and add it as a disk: qm set {config.vmid} --{key} {path}"
        )
    if is_device or stat.S_ISDIR(mode) or (stat.S_ISSOCK(mode) and file.use is not Use.LISTEN):
        lasting = ", and let a udev rule repeat that at each boot" if is_device else ""
        closed = "" if is_device else ", and keep it in a folder that this uid may enter"
        return Finding("args", denied, f"run 'chown {uid} {quote(str(path))}'{lasting}{closed}")
    if file.use in (Use.CREATE, Use.LISTEN):
        command, new = f"install -d -o {uid} -m 700 {folder}/run", folder / "run" / path.name
        return Finding("args", denied, f"run '{command}', and change the path in args to '{new}'")
    new = folder / path.name
    command = f"install -D -o {uid} -m 600 {quote(str(path)) if mode else 'FILE'} {quote(str(new))}"
    if not mode:
        remedy = f"remove it from args, or copy it with '{command}' and use that path"
        return Finding("args", f"'{path}' does not exist", remedy)
    if path.is_relative_to(folder):
        return Finding(
            "args", denied, f"run 'chown {uid} {quote(str(path))}' and 'chmod 755 {FOLDER} {folder}'"
        )
    return Finding("args", denied, f"copy it with '{command}', and change the path in args to '{new}'")


def explain(config: VmConfig, identity: Identity | None, output: str) -> Finding | None:
    """Returns the cause of a failed start if QEMU's ``output`` blames ``args``. This call blocks."""
    text = config.text("args")
    if (match := _MISSING_BUS.search(output)) and f"bus={match[1]}" in text:
        return _missing_bus(match[1])
    named = [path for path in re.findall(r"(?<![\w/.-])/[^\s,'\"]+", text) if path in output]
    if not named:
        return None
    if obstacle := file_obstacle(config, identity):
        return obstacle
    if identity is None or "Permission denied" not in output:
        return None
    return Finding(
        "args",
        f"QEMU runs without privileges as uid {identity.uid}, and may not open '{named[0]}'",
        f"move it to a folder that this uid may enter, such as '{FOLDER}/{config.vmid}', run "
        f"'chown -R {identity.uid}' on it, and change the path in args",
    )


def _missing_bus(bus: str) -> Finding:
    name, message = bus.removesuffix(".0"), f"the VM has no bus '{bus}'"
    if model := _USB_CONTROLLERS.get(name):
        return Finding("args", message, f"put '-device {model},id={name}' at the beginning of args")
    return Finding(
        "args",
        message,
        f"remove 'bus={bus}' and the device's address, so that QEMU chooses a bus, or add the device that "
        "provides this bus earlier in args ('qm showcmd' lists the VM's devices)",
    )
