"""Switches the forwarding of root's mail on and off in the node's mail server. All functions block.

``python -m kvorum.notifications.root_mail.setup`` switches it off, before the package is removed.
"""

from __future__ import annotations

import os
import pwd
import re
import stat
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from kvorum.core import durable, programs
from kvorum.core.connection_errors import excerpt
from kvorum.core.errors import KvorumError
from kvorum.notifications.root_mail import aliases

ALIASES = Path("/etc/aliases")
NEWALIASES = Path("/usr/bin/newaliases")
DEADLINE_S = 30.0
DATABASE_TICK_S = 1.0
"""The wait before ``NEWALIASES``. Postfix notices a new database by its time, in whole seconds."""


def is_enabled() -> bool:
    """Returns whether root's alias has the forwarding."""
    return aliases.has_forwarding(_read())


def enable(spool: Path) -> None:
    """Create the user with its folders, and add it to root's alias. Its home is the parent of ``spool``.

    A user of its own is needed because Exim runs no pipe from /etc/aliases, and none for root.
    """
    home = spool.parent
    try:
        user = pwd.getpwnam(aliases.USER)
    except KeyError:
        options = ["--system", "--user-group", "--no-create-home", "--shell", "/usr/sbin/nologin"]
        run(["useradd", *options, "--comment", "Kvorum's forwarding", "--home-dir", str(home), aliases.USER])
        user = pwd.getpwnam(aliases.USER)
    spool.mkdir(parents=True, exist_ok=True)
    home.chmod(0o755)
    spool.chmod(0o700)
    # The daemon's own copy of the code is removed after an upgrade.
    python = re.sub(r"/kvorum-code\.\w+/", "/kvorum/", sys.executable)
    command = f"{python} -I -m kvorum.notifications.root_mail.receive {spool}"
    durable.write(home / ".forward", f'"|{command}"\n'.encode())
    for path in (spool, home / ".forward"):
        os.chown(path, user.pw_uid, user.pw_gid)
    _change(aliases.with_forwarding)


def disable() -> None:
    """Remove the user from root's alias."""
    _change(aliases.without_forwarding)


def run(argv: Sequence[str], text: str = "") -> None:
    """Run a program with a text as its input. Raises ``KvorumError`` if it fails."""
    try:
        done = programs.run_blocking(argv, DEADLINE_S, text.encode(), umask=0o022)
    except TimeoutError as error:
        raise KvorumError(str(error)) from None
    if done.status:
        reason = excerpt(done.errors) or f"exit code {done.status}"
        raise KvorumError(f"{argv[0]} failed: {reason}")


def _read() -> str:
    try:
        return ALIASES.read_bytes().decode(errors="surrogateescape")
    except FileNotFoundError:
        return ""


def _change(edit: Callable[[str], str]) -> None:
    before = _read()
    if (after := edit(before)) != before:
        _write(after)
    if ALIASES.exists() and NEWALIASES.exists():  # also without a change, since it may have failed last time
        time.sleep(DATABASE_TICK_S)
        run([str(NEWALIASES)])


def _write(text: str) -> None:
    file = ALIASES.resolve()
    old = file.stat() if file.exists() else None
    mode = stat.S_IMODE(old.st_mode) if old else 0o644
    durable.write(file, text.encode(errors="surrogateescape"), mode)
    file.chmod(mode)
    if old:
        os.chown(file, old.st_uid, old.st_gid)


if __name__ == "__main__":
    disable()
