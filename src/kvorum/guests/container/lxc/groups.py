"""Gives a program the groups of ``lxc.init.groups``, which LXC 6.0 ignores in an unprivileged container.

LXC starts the image's own setpriv(1) as the container's root. That takes the user and its groups, and becomes
the program. So no file of the node enters the container.
"""

from __future__ import annotations

import contextlib
import os
import stat
from pathlib import Path
from typing import NamedTuple

from kvorum.core.guest_errors import GuestError
from kvorum.guests.container.lxc.staging import LinkInPath, open_without_links
from kvorum.guests.model.container_config import ContainerConfig

SETPRIV = Path("/usr/bin/setpriv")
_LOADS_CODE = ("LD_", "GCONV_PATH")
"""With these variables, setpriv would run libraries as root which the user may be able to change."""


class User(NamedTuple):
    """The ids of a first process, as the container sees them."""

    uid: int
    gid: int
    groups: tuple[int, ...]

    @property
    def command(self) -> tuple[str, ...]:
        """The words before those of the program."""
        groups = ",".join(map(str, self.groups))
        return str(SETPRIV), f"--reuid={self.uid}", f"--regid={self.gid}", f"--groups={groups}", "--"


def user_of(config: ContainerConfig) -> User | None:
    """Returns the program's user if it has groups that LXC would drop."""
    raw, ids = {line.key: line.unquoted for line in config.raw}, config.id_map
    try:
        uid, gid = (int(raw.get(f"lxc.init.{name}", "0")) for name in ("uid", "gid"))
        named = [int(each) for each in raw.get("lxc.init.groups", "").split(",")]
    except ValueError:
        return None
    groups = tuple(each for each in named if ids.outside("g", each) is not None)
    return User(uid, gid, groups) if ids and groups and config.text("entrypoint") else None


def obstacle(config: ContainerConfig, root: Path) -> str:
    """Returns why setpriv can't be used, or "". ``root`` is the staged root volume. This blocks."""
    config = config.with_raw_variables_in_env()
    for name in (*config.env, *(line.key for line in config.raw)):
        if name.startswith((*_LOADS_CODE, "lxc.cap.", "lxc.environment", "lxc.include", "lxc.console.")):
            return f"the container has {name}"
    is_hidden = any(SETPRIV.is_relative_to(each.path) for each in config.mounts.values() if each.path != "/")
    with contextlib.suppress(OSError, LinkInPath), contextlib.ExitStack() as stack:
        stack.callback(os.close, folder := open_without_links(root, SETPRIV.parts[1:-1]))
        file, owner = os.lstat(SETPRIV.name, dir_fd=folder), config.id_map.outside("u", 0)
        is_roots = all(each.st_uid == owner and not each.st_mode & 0o022 for each in (file, os.fstat(folder)))
        # BusyBox's setpriv, which is a link of either kind, can't change the user.
        if is_roots and stat.S_ISREG(file.st_mode) and file.st_nlink == 1 and not is_hidden:
            return ""
    return f"the image lacks util-linux's {SETPRIV}"


def give_console(config: ContainerConfig, user: User, pid: int) -> None:
    """Let the user open /dev/stdout, as LXC does for its own. Call this before the container's code runs."""
    root, owner = (config.id_map.outside("u", uid) for uid in (0, user.uid))
    if not config.has_console or owner is None:
        return
    try:
        with contextlib.ExitStack() as stack:
            stack.callback(os.close, folder := open_without_links(Path(f"/proc/{pid}/root/dev"), ()))
            found = os.lstat("console", dir_fd=folder)
            if stat.S_ISCHR(found.st_mode) and found.st_uid == root:
                os.chown("console", owner, -1, dir_fd=folder, follow_symlinks=False)
    except OSError as error:
        raise GuestError(f"its user can't get /dev/console: {error.strerror}") from error
