"""Starts processes of the host inside a machine, by a pidfd of the machine's init.

Such a command ends when its machine does, and must never keep the machine from ending. The kernel ends a
process namespace only after all processes in it were reaped. So the command has a parent outside the
machine's process namespace that reaps it and returns its exit status: timeout(1) without a limit.

nsenter(1) can't be that parent, because it stops when its child is stopped. systemd-shutdown stops every
process in the machine, and its signal to continue would not reach nsenter.

A chain of small programs enters the machine. Doing it in Python would need a fork of the caller for each
command, which is slow if the caller is as large as a test run.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import IO

from kvorum.lab import kernel
from kvorum.lab.cgroup import Cgroup

ENVIRONMENT = {
    "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME": "/root",
    "USER": "root",
    "LOGNAME": "root",
    "SHELL": "/bin/bash",
    "LANG": "C.UTF-8",
}
"""The environment of a command in a machine, besides TERM."""

_JOIN = ("sh", "-c", 'echo 0 >"$0" && unset PWD && exec "$@"')
"""A command prefix that joins a control group and then executes a program.

Its arguments are the path of the group's ``cgroup.procs``, followed by the program's command line.
"""
_ENTER = (
    "nsenter", "--no-fork", "--wdns=/root", "--mount=ns/mnt", "--cgroup=ns/cgroup", "--uts=ns/uts",
    "--ipc=ns/ipc", "--pid=ns/pid", "--net=ns/net", "--",
)  # fmt: skip
"""A command prefix that enters a process's namespaces. It must run in that process's /proc directory.

A machine has no user namespace, because root in the lab's nodes must be real root.
"""
_REAPER = ("timeout", "--foreground", "0", "setpriv", "--bounding-set=-sys_time", "--pdeathsig", "TERM", "--")
"""A command prefix that waits for the command, and passes on signals and the exit status.

The command gets SIGTERM when this parent ends. It can't set the clock, which the machine shares with the
host.
"""

Stream = int | IO[bytes] | None


class NotEntered(Exception):
    """The machine can't be entered, because its init is exiting or has exited."""


def start(
    init: int, group: Cgroup | None, argv: Sequence[str], stdin: Stream, stdout: Stream, stderr: Stream
) -> subprocess.Popen[bytes]:
    """Start ``argv`` in the namespaces of the process behind the pidfd ``init``.

    With a ``group``, the command runs in /root, in all the machine's namespaces and in that control group.
    Without one, it only enters the network namespace. Raises ``NotEntered`` or ``OSError``.
    """
    if group is None:
        try:
            return subprocess.Popen(
                argv, stdin=stdin, stdout=stdout, stderr=stderr, preexec_fn=partial(_enter_network, init)
            )
        except subprocess.SubprocessError as error:  # Python reports failures before the exec only like this
            if is_there(init):
                raise OSError(f"its network namespace can't be entered ({error})") from error
            raise NotEntered from error
    with _directory_of(init) as directory:
        return subprocess.Popen(
            [*_JOIN, str(group.path / "cgroup.procs"), *_ENTER, *_REAPER, *argv],
            stdin=stdin,
            stdout=stdout,
            stderr=stderr,
            env=dict(ENVIRONMENT, TERM=os.environ.get("TERM", "dumb")),
            cwd=f"/proc/self/fd/{directory}",
        )


def is_there(init: int) -> bool:
    """Returns whether the machine whose init is behind the pidfd ``init`` can still be entered.

    The pidfd itself reports the exit too late. An exiting init first leaves its namespaces, and from then on
    no process can enter its process namespace. The kernel then kills and reaps the processes inside, and only
    after that does the pidfd become readable.
    """
    try:
        Path(f"/proc/{_pid_behind(init)}/ns/mnt").readlink()
    except OSError:
        return False
    return True


@contextlib.contextmanager
def _directory_of(init: int) -> Iterator[int]:
    """Opens the init's directory in /proc. Unlike a pid, the descriptor is safe from pid reuse."""
    try:
        directory = os.open(f"/proc/{_pid_behind(init)}", os.O_RDONLY | os.O_DIRECTORY)
    except OSError as error:
        raise NotEntered from error
    try:
        if not is_there(init):
            raise NotEntered
        yield directory
    except OSError as error:
        if is_there(init):
            raise
        raise NotEntered from error
    finally:
        os.close(directory)


def _enter_network(init: int) -> None:
    kernel.drop_clock_capability()
    kernel.setns(init, kernel.CLONE_NEWNET)


def _pid_behind(descriptor: int) -> int:
    """Returns the pid of a pidfd's process in this namespace, or -1 if it ended (proc_pid_fdinfo(5))."""
    for line in Path(f"/proc/self/fdinfo/{descriptor}").read_text().splitlines():
        key, _, value = line.partition(":")
        if key == "Pid":
            return int(value)
    return -1
