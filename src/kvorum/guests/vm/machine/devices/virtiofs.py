"""A directory of the node that a guest mounts, served by virtiofsd.

virtiofsd runs as root, so that files keep their owners. It locks itself into the directory, with namespaces
and a filter of system calls. It talks to QEMU over a socket that nobody else can reach, reads the guest's
memory directly, and exits when QEMU does.
"""

from __future__ import annotations

import asyncio
import os
import socket
from functools import partial
from pathlib import Path

from kvorum.core.guest_errors import StartFailed
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.passthrough import Virtiofs
from kvorum.guests.qemu.process import Process
from kvorum.guests.vm.machine.devices.base import Device, Extras, Launch
from kvorum.guests.vm.passthrough.host_devices import HostDevices
from kvorum.guests.vm.passthrough.model import Directory
from kvorum.guests.vm.start_checks import check_virtiofs
from kvorum.storage.host import mount_table
from kvorum.storage.host.probe import Probe

_SANDBOX, _SANDBOX_DEADLINE_S = "--sandbox=namespace", 30.0
_CAP_DAC_READ_SEARCH = 2


class VirtiofsDevice(Device):
    """The setting ``virtiofsN``."""

    invalid_needs_root = True

    async def check(self, host: HostDevices) -> None:
        await host.directory(Virtiofs.parse(self.value).mapping)

    async def acquire(self, launch: Launch) -> None:
        if launch.only_disks:
            return
        config, setting, starter = launch.config, Virtiofs.parse(self.value), launch.starter
        check_virtiofs(config, self.key, setting)
        directory = await starter.host_devices.directory(setting.mapping)
        # virtiofsd takes only a listening socket. QEMU's end is connected at once, and the file is removed.
        path = starter.files.path(config.vmid, self.key)
        server = launch.until_spawned.enter_context(starter.files.listen(config.vmid, [self.key])[self.key])
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as client:
            client.connect(str(path))
            path.unlink()
            self._add(launch.extras, config, setting, launch.inherit(client.detach()))
        log = starter.files.path(config.vmid, f"{self.key}.log")
        command = [str(starter.host_devices.virtiofsd), *_options(setting, directory.path, server.fileno())]
        launch.helpers[self.key] = partial(_start, command, server.fileno(), log, directory)

    def preview(self, config: VmConfig, host: HostDevices, extras: Extras) -> None:
        setting = Virtiofs.parse(self.value)
        check_virtiofs(config, self.key, setting)
        self._add(extras, config, setting, 200 + self._number)

    @property
    def _number(self) -> int:
        return int(self.key.removeprefix("virtiofs"))

    def _add(self, extras: Extras, config: VmConfig, setting: Virtiofs, descriptor: int) -> None:
        place = extras.place(config, self.key)
        extras.shares_memory = True
        extras.arguments += ["-chardev", f"socket,id={self.key},fd={descriptor}"]
        extras.arguments += [
            "-device", f"vhost-user-fs-pci,id={self.key},chardev={self.key},tag={setting.mapping},{place}",
        ]  # fmt: skip


async def _start(command: list[str], descriptor: int, log: Path, directory: Directory) -> Process:
    """Start virtiofsd, and wait until it has forked and locked itself into the checked directory.

    Both processes must move to the guest's scope. A restart of the daemon would kill one that stayed behind.
    """
    process = await Process.start(command, [descriptor], log, None)
    is_locked_in = Probe("the directory", partial(_is_locked_in, process, directory))
    try:
        async with asyncio.timeout(_SANDBOX_DEADLINE_S):
            while _SANDBOX in command and not await process.wait(0.02):  # no event tells about it
                if (await is_locked_in.ask(_SANDBOX_DEADLINE_S)).value:
                    break
    except BaseException as error:
        await asyncio.shield(process.kill())
        if isinstance(error, TimeoutError):
            raise StartFailed(
                f"virtiofsd did not lock itself into {directory.path} within {_SANDBOX_DEADLINE_S:g} s; "
                "check that the directory answers, and that nothing replaces it"
            ) from None
        raise
    return process


def _is_locked_in(process: Process, directory: Directory) -> bool:
    roots = (Path(f"/proc/{pid}/root").stat() for pid in process.children())
    return any(os.path.samestat(root, directory.status) for root in roots)


def _options(setting: Virtiofs, directory: str, descriptor: int) -> list[str]:
    """Returns the options of virtiofsd. ``descriptor`` is its listening socket."""
    flags = {"--allow-direct-io": setting.direct_io, "--xattr": setting.xattr, "--posix-acl": setting.acl}
    # Both values are given, because newer versions have another default.
    handles = "prefer" if _may_open_handles() and not _loses_handles(Path(directory)) else "never"
    # Only root can share files of all owners. Without CAP_MKNOD, a guest can't put device files on the node.
    sandbox = (_SANDBOX, "--modcaps=-mknod") if os.geteuid() == 0 else ("--sandbox=none",)
    return [
        *(f"--fd={descriptor}", f"--shared-dir={directory}", f"--cache={setting.cache}"),
        *(*sandbox, "--announce-submounts", "--log-level=warn", f"--inode-file-handles={handles}"),
        *(flag for flag, is_set in flags.items() if is_set),
    ]


def _may_open_handles() -> bool:
    """Returns whether virtiofsd can refer to files by handles, instead of one descriptor for each file.

    A virtiofsd that is told to use handles exits if it can't keep CAP_DAC_READ_SEARCH, as in a container.
    """
    status = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
    return os.geteuid() == 0 and bool(int(status["CapBnd"], 16) >> _CAP_DAC_READ_SEARCH & 1)


def _loses_handles(directory: Path) -> bool:
    """Returns whether a part of a directory is on FAT or on FUSE, such as mergerfs.

    These give out handles too, but FAT (the kernel's vfat.rst) and most FUSE servers can't open one after the
    kernel has dropped its inode.
    """
    types = {Path(mounted.path): mounted.type for mounted in mount_table.read()}
    own = next((path for path in (directory, *directory.parents) if path in types), None)
    return any(
        type.startswith(("fuse", "vfat", "msdos"))
        for path, type in types.items()
        if path == own or path.is_relative_to(directory)
    )
