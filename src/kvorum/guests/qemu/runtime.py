"""Manages the files of running guests in /run/qemu-server, and the sockets for QEMU.

For example, VM 100 has these files:

    100.pid       the pid of QEMU, for other programs
    100.json      what pvedaemon needs to attach to the guest after a restart (``RunRecord``)
    100.volumes   the volumes that are open for QEMU (``open_volumes``)
    100.qmp       the QMP socket for pvedaemon
    100.mon       the QMP socket for ``qm monitor`` and emergencies
    100.serial0   the socket of a serial port
    100.qga       the socket of the guest agent
    100.log       QEMU's output
    100.tpm.log   the output of the guest's swtpm; each virtiofsd has such a log too

pvedaemon creates the sockets before QEMU starts, and passes them to QEMU. So the sockets belong to root, and
QEMU needs no permission to create them. QEMU waits for pvedaemon's connection (``AWAIT_DAEMON``).
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import socket
from collections.abc import Iterable
from pathlib import Path

import msgspec
import psutil

from kvorum.guests.qemu.process import last_output, start_time

LONGEST_OUTPUT_BYTES = 1 << 20
_MAX_SOCKET_PATH = 107


class RunRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The facts that the daemon needs to attach to a running guest after a restart.

    Saved as ``VMID.json``.
    """

    vmid: int
    pid: int
    started: int
    """When the process started, in clock ticks since boot. Used to detect that the pid has been reused."""
    running_since: float = msgspec.field(name="begun")
    """When the guest was started on this node or migrated to it, as Unix time."""
    booted_at: float = 0.0
    """When a migrated guest was started on its first node, as Unix time; 0 for any other guest."""
    machine: str
    accelerator: str
    version: str
    """QEMU's version."""
    incoming: bool = False
    """Whether QEMU waits for an incoming migration. If so, the guest still belongs to the source node."""
    tpm_pid: int = 0
    """The pid of the guest's swtpm; 0 if the guest has no TPM."""
    tpm_started: int = 0
    needs_resume: bool = msgspec.field(default=False, name="standing")
    """Whether the guest must still be resumed, because an operation such as a snapshot may have paused it."""
    needs_setup: bool = False
    """Whether the start must still finish the disks, and apply settings such as limits."""
    needs_thaw: bool = False
    """Whether the guest's file systems must still be thawed, because an operation may have frozen them."""
    pending_unplugs: tuple[str, ...] = msgspec.field(default=(), name="leaving")
    """The keys of devices that the guest was asked to release and has not released yet, such as ``net0``."""
    prelaunch_allowed: bool = msgspec.field(default=False, name="may_wait")
    """Whether QEMU may legitimately have the status ``prelaunch``.

    Normally, a restarted daemon takes this status as the sign of an interrupted start. But QEMU also enters
    ``prelaunch`` when a paused guest is reset, and such a guest keeps the status when it migrates. So this
    flag is set by a reset and by an incoming migration.
    """
    cpu: str = ""
    """QEMU's ``-cpu`` argument. The record of a very old QEMU lacks it; see ``with_cpu``."""
    only_disks: bool = False
    """Whether QEMU only receives the disks of a stopped guest that migrates. It never runs the guest."""
    paused_for_move: bool = False
    """Whether a disk move has paused the guest. Unlike ``needs_resume``, the resume needs quorum."""
    synchronous: bool = False
    """Whether the guest was started for a synchronous replica, or has had one since."""


def rebuild_record(vmid: int, pid: int) -> RunRecord:
    """Rebuild the lost ``RunRecord`` of a running QEMU from its process data and command line."""
    process = psutil.Process(pid)
    argv = process.cmdline()
    machine = re.search(r"(?:^|,)type=([^,]+)", _option_value("-machine", argv))
    return RunRecord(
        vmid=vmid,
        pid=pid,
        started=start_time(pid),
        running_since=process.create_time(),
        machine=machine[1] if machine else "",
        accelerator=_option_value("-accel", argv).partition(",")[0],
        version="",
        cpu=_option_value("-cpu", argv),
    )


def with_cpu(record: RunRecord) -> RunRecord:
    """Returns the record with its ``cpu``. If it lacks one, the value comes from QEMU's command line."""
    if not record.cpu:
        with contextlib.suppress(psutil.Error):
            argv = psutil.Process(record.pid).cmdline()
            return msgspec.structs.replace(record, cpu=_option_value("-cpu", argv))
    return record


def _option_value(option: str, argv: list[str]) -> str:
    return argv[argv.index(option) + 1] if option in argv[:-1] else ""


class RunFiles:
    """The files of running guests, all in one directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def path(self, vmid: int, name: str) -> Path:
        """Returns the path of one of a guest's files, such as ``qmp``."""
        return self.directory / f"{vmid}.{name}"

    def prepare(self) -> None:
        """Create the directory for the files of running guests, if it is missing."""
        self.directory.mkdir(parents=True, exist_ok=True, mode=0o755)

    def listen(self, vmid: int, names: Iterable[str]) -> dict[str, socket.socket]:
        """Create listening sockets, replacing stale ones. Returns them by name; the caller closes them."""
        sockets: dict[str, socket.socket] = {}
        try:
            for name in names:
                path = self.path(vmid, name)
                if len(os.fsencode(path)) > _MAX_SOCKET_PATH:
                    raise OSError(f"'{path}' is too long for the path of a socket")
                path.unlink(missing_ok=True)
                sockets[name] = server = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
                server.bind(str(path))
                path.chmod(0o600)
                server.listen(8)
        except BaseException:
            for server in sockets.values():
                server.close()
            raise
        return sockets

    def write(self, record: RunRecord) -> None:
        """Write a running guest's ``VMID.json`` and ``VMID.pid``. Each file is replaced atomically."""
        for name, data in (("json", msgspec.json.encode(record)), ("pid", f"{record.pid}\n".encode())):
            path = self.path(record.vmid, name)
            temp = path.with_name(path.name + ".new")
            temp.write_bytes(data)
            temp.replace(path)

    def read(self, vmid: int) -> RunRecord | None:
        """Returns a guest's record, or ``None`` if it can't be read or the guest's QEMU has exited."""
        try:
            record = msgspec.json.decode(self.path(vmid, "json").read_bytes(), type=RunRecord)
        except (OSError, msgspec.MsgspecError):
            return None
        return record if start_time(record.pid) == record.started else None

    def vmids(self) -> list[int]:
        """Returns the ids of all guests, running or not, that have files in ``self.directory``.

        A guest that has only log files is left out.
        """
        files = (path.name.partition(".") for path in self.directory.glob("*.*"))
        return sorted({int(vmid) for vmid, _, rest in files if vmid.isdigit() and not rest.endswith("log")})

    def shorten_output(self) -> None:
        """Cut long logs down to their last lines, because files in /run use memory. This call blocks."""
        for path in self.directory.glob("*.log"):
            with contextlib.suppress(OSError):
                if path.stat().st_blocks * 512 > LONGEST_OUTPUT_BYTES:
                    tail = last_output(path)
                    os.truncate(path, 0)
                    with path.open("a") as file:
                        file.write(f"{tail}\n")

    def remove(self, vmid: int) -> None:
        """Remove a guest's files from ``self.directory``, except the log with QEMU's last output."""
        for path in self.directory.glob(f"{vmid}.*"):
            if path.is_dir():
                shutil.rmtree(path, ignore_errors=True)
            elif path.name != f"{vmid}.log":
                with contextlib.suppress(OSError):
                    path.unlink()
