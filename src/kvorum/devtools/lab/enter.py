"""Lets the host run a command inside a lab machine. The machine is identified by a pidfd of its init.

The command ends when the machine does, and must never block the machine's shutdown. An unreaped command would
block it, because the kernel destroys a PID namespace only after all its processes have been reaped. So the
command gets a parent process outside the machine's PID namespace. This parent reaps the command at once and
passes on the exit status. The program timeout(1) serves as the parent, with its time limit turned off.

nsenter(1) can't be the parent, because it would hang at a shutdown. systemd-shutdown sends SIGSTOP and then
SIGCONT to every process in the machine. When the command stops, nsenter stops itself too. But nsenter is
outside the machine, so it never gets the SIGCONT.

The machine is entered by a chain of small programs (sh, nsenter, timeout and setpriv). Entering it in Python
would need a fork of the caller for each command, which is slow for a large process such as a test run.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import IO

from kvorum.core.cgroup import Cgroup
from kvorum.devtools.lab import kernel

ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME": "/root",
    "USER": "root",
    "LOGNAME": "root",
    "SHELL": "/bin/bash",
    "LANG": "C.UTF-8",
}
"""The environment of a command in a machine. The caller's TERM is added."""

_JOIN = ("sh", "-c", 'echo 0 >"$0" && unset PWD && exec "$@"')
"""A command prefix that joins a control group and then executes a program.

Its arguments are the path of the group's ``cgroup.procs``, followed by the program's command line.
"""
_ENTER = (
    "nsenter", "--no-fork", "--wdns=/root", "--mount=ns/mnt", "--cgroup=ns/cgroup", "--uts=ns/uts",
    "--ipc=ns/ipc", "--pid=ns/pid", "--net=ns/net", "--",
)  # fmt: skip
"""A command prefix that enters a process's namespaces. It must run in that process's /proc directory.

The prefix enters no user namespace. The lab's machines have none, because their root must be the real root.
"""
_REAPER = ("timeout", "--foreground", "0", "setpriv", "--bounding-set=-sys_time", "--pdeathsig", "TERM", "--")
"""A command prefix that acts as the command's parent. It passes on signals and the exit status.

The command gets SIGTERM when this parent ends. The prefix also takes away the right to set the clock, because
the machine shares its clock with the host.
"""

Stream = int | IO[bytes] | None


class NotEntered(Exception):
    """The machine can't be entered, because its init is exiting or has exited."""


def start(
    init: int, group: Cgroup | None, argv: Sequence[str], stdin: Stream, stdout: Stream, stderr: Stream
) -> subprocess.Popen[bytes]:
    """Start the command ``argv`` in a machine. ``init`` is a pidfd of the machine's init.

    With a ``group``, the command joins that control group, enters all the machine's namespaces, and runs in
    /root. Otherwise the command enters only the network namespace. Raises ``NotEntered`` or ``OSError``.
    """
    if group is None:
        try:
            return subprocess.Popen(
                argv, stdin=stdin, stdout=stdout, stderr=stderr, preexec_fn=partial(_enter_network, init)
            )
        except subprocess.SubprocessError as error:  # Python's only report of a failure in preexec_fn
            if can_enter(init):
                raise OSError(f"its network namespace can't be entered ({error})") from error
            raise NotEntered from error
    with _open_proc_directory(init) as directory:
        return subprocess.Popen(
            [*_JOIN, str(group.path / "cgroup.procs"), *_ENTER, *_REAPER, *argv],
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            env=dict(ENVIRONMENT, TERM=os.environ.get("TERM", "dumb")),
            cwd=f"/proc/self/fd/{directory}",
        )


def can_enter(init: int) -> bool:
    """Returns whether a machine can still be entered. ``init`` is a pidfd of the machine's init.

    This checks init's namespaces in /proc, because the pidfd reports an exit too late. An init exits in three
    steps:

    1. The init leaves its namespaces. From now on, the machine can't be entered.
    2. The kernel kills and reaps the machine's other processes.
    3. The pidfd becomes readable.
    """
    try:
        Path(f"/proc/{_pid_of_pidfd(init)}/ns/mnt").readlink()
    except OSError:
        return False
    return True


def root_of(init: int) -> Path:
    """Returns the machine's root directory with all its mounts. ``init`` is a pidfd of the machine's init."""
    return Path(f"/proc/{_pid_of_pidfd(init)}/root")


@contextlib.contextmanager
def _open_proc_directory(init: int) -> Iterator[int]:
    """Yields a descriptor of the directory /proc/PID of the machine's init.

    The descriptor never refers to another process, even if the pid is reused.
    """
    try:
        directory = os.open(f"/proc/{_pid_of_pidfd(init)}", os.O_RDONLY | os.O_DIRECTORY)
    except OSError as error:
        raise NotEntered from error
    try:
        if not can_enter(init):
            raise NotEntered
        yield directory
    except OSError as error:
        if can_enter(init):
            raise
        raise NotEntered from error
    finally:
        os.close(directory)


def _enter_network(init: int) -> None:
    kernel.drop_clock_capability()
    os.setns(init, os.CLONE_NEWNET)


def _pid_of_pidfd(descriptor: int) -> int:
    """Returns the pid that a pidfd refers to, or -1 if the process has ended (proc_pid_fdinfo(5)).

    The pid is valid in the caller's PID namespace.
    """
    for line in Path(f"/proc/self/fdinfo/{descriptor}").read_text().splitlines():
        key, _, value = line.partition(":")
        if key == "Pid":
            return int(value)
    return -1
