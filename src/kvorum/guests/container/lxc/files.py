"""Names, writes and removes the files that a container has on its node while it runs."""

from __future__ import annotations

import contextlib
import os
import shutil
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.guest_errors import GuestError
from kvorum.core.lxc_commands import LXC_FOLDER

RUN_FOLDER = Path("/run/kvorum-lxc")
"""It is not below /run/kvorum, because the root of an unprivileged container must pass through it."""
HEADER = "# Kvorum writes this file at each start. Change the container with 'pct set'.\n"
_PROFILE_CACHE = Path("/var/cache/lxc/apparmor")


@dataclass(frozen=True, slots=True)
class Files:
    """The paths of one container."""

    vmid: int
    lxc_folder: Path = LXC_FOLDER
    run_folder: Path = RUN_FOLDER
    console_log: Path | None = None
    """Gets the console's output. It outlives the other files."""

    @property
    def config(self) -> Path:
        """LXC's configuration."""
        return self.lxc_folder / str(self.vmid) / "config"

    @property
    def seccomp(self) -> Path:
        """The list of forbidden system calls."""
        return self.config.with_name("seccomp")

    @property
    def hook(self) -> Path:
        """The script by which LXC reports the container's start and its wish to reboot."""
        return self.config.with_name("hook")

    @property
    def dhcp_script(self) -> Path:
        """The script that sets the address of a host-managed card."""
        return self.config.with_name("dhcp")

    @property
    def settings(self) -> Path:
        """Kvorum's configuration as the container runs with it. It exists from the launch to the release."""
        return self.run_folder / str(self.vmid) / "running.conf"

    @property
    def log(self) -> Path:
        """LXC's log of the current boot."""
        return self.settings.with_name("log")

    @property
    def monitor_pid(self) -> Path:
        """Has the pid of ``lxc-start``."""
        return self.settings.with_name("monitor.pid")

    @property
    def init_pid(self) -> Path:
        """Has the pid of the first process when a boot is complete, and a word during a reboot."""
        return self.settings.with_name("init.pid")

    @property
    def reboot(self) -> Path:
        """The hook creates it when the container has ended in order to reboot."""
        return self.settings.with_name("reboot")

    @property
    def waits(self) -> Path:
        """Exists while the container is frozen only because a storage is full."""
        return self.settings.with_name("waits")

    @property
    def held(self) -> Path:
        """The first process does not run while this file exists. The hook writes its pid into it."""
        return self.settings.with_name("held")

    @property
    def leased(self) -> Path:
        """The DHCP script appends the name of each card that gets an address, while the file exists."""
        return self.settings.with_name("leased")

    @property
    def stage(self) -> Path:
        """The folder in which LXC finds each mount and device under its key, during a boot."""
        return self.settings.with_name("stage")

    def is_foreign(self) -> bool:
        """Returns whether somebody else has made an LXC container whose name is this id."""
        try:
            with self.config.open("rb") as file:
                return file.readline() != HEADER.encode()
        except OSError:
            return False

    def write(self, path: Path, text: str, mode: int = 0o600) -> None:
        """Replace one of the files. Raises ``GuestError``."""
        new = path.with_name(f"{path.name}.new")
        try:
            for folder in (path.parent.parent, path.parent):
                if not folder.is_dir():
                    folder.mkdir(exist_ok=True)
                    folder.chmod(0o711)
            path.parent.chmod(0o711)
            with os.fdopen(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
                file.write(text.encode(errors="replace"))
            new.chmod(mode)
            new.replace(path)
        except OSError as error:
            raise GuestError(f"can't write '{path}': {error.strerror}") from error

    def remove(self) -> None:
        """Remove the files. Nothing is removed recursively that could have a volume mounted below it."""
        own = [self.log, self.monitor_pid, self.init_pid, self.reboot, self.held, self.leased, self.waits]
        own.append(self.settings)
        if not self.is_foreign():
            shutil.rmtree(self.config.with_name("apparmor"), ignore_errors=True)
            own += [
                *_PROFILE_CACHE.glob(f"**/lxc-{self.vmid}"),
                *_PROFILE_CACHE.glob(f"**/lxc-{self.vmid}_*"),
            ]
            own += [self.seccomp, self.hook, self.dhcp_script, self.config]
        for path in (*own, *self.settings.parent.glob("*.new")):  # a folder that stays counts as a container
            with contextlib.suppress(OSError):
                path.unlink()
        for folder in (self.settings.parent, self.config.parent):
            with contextlib.suppress(OSError):
                folder.rmdir()


def vmids_in(folder: Path) -> list[int]:
    """Returns the ids that have a folder in ``LXC_FOLDER`` or ``RUN_FOLDER``."""
    return sorted(int(path.name) for path in folder.glob("[1-9]*") if path.name.isdecimal())
