"""Starts and watches QEMU processes.

Each process runs with its guest's uid and writes its output to a log file. A pidfd tells the daemon when the
process exits. If the daemon exits first, the process keeps running. A restarted daemon finds the process by
pid and start time, and opens a new pidfd.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import errno
import os
import re
import select
import shutil
import signal
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import psutil

from kvorum.core import durable, linux
from kvorum.core.guest_errors import GuestError, StartFailed
from kvorum.core.programs import BlockingProcess
from kvorum.core.small_files import text_in

_AWAITING = re.compile(r"^.*: info: QEMU waiting for connection on: .*\n?", re.MULTILINE)
LAST_OUTPUT_BYTES = 4096
TERM_DEADLINE_S = 3.0
_PR_SET_IO_FLUSHER = 57


@dataclass(frozen=True, slots=True)
class Identity:
    """The user and the groups of a process."""

    uid: int
    gid: int
    groups: tuple[int, ...] = ()
    lockable_bytes: int = 0
    """How much memory the process may lock. 0 keeps the daemon's limit."""


class Process:
    """One QEMU, or one of its helpers, such as swtpm."""

    def __init__(self, pid: int, pidfd: int, log: Path) -> None:
        self.pid = pid
        self.ended = asyncio.Event()
        self.status: int | None = None
        """The exit status, as in ``Popen.returncode``.

        It stays ``None`` if the process was started before the daemon's last restart.
        """
        self._pidfd = pidfd
        self._log = log
        asyncio.get_running_loop().add_reader(pidfd, self._on_exit)

    @classmethod
    async def start(
        cls, arguments: Sequence[str], descriptors: Sequence[int], log: Path, identity: Identity | None
    ) -> Process:
        """Start a process that inherits these descriptors and writes its output to ``log``.

        Raises ``StartFailed`` if the program does not exist or can't be run.
        """
        pids: list[int] = []
        try:
            await durable.in_thread(lambda: pids.append(_spawn(arguments, descriptors, log, identity)))
        except asyncio.CancelledError:
            for pid in pids:  # nobody else knows of it, and it has the guest's disks open
                await asyncio.shield(cls(pid, linux.pidfd_open(pid), log).kill())
            raise
        return cls(pids[0], linux.pidfd_open(pids[0]), log)

    @classmethod
    def start_below_kernel(
        cls, arguments: Sequence[str], descriptors: Sequence[int], log: Path, identity: Identity | None
    ) -> Process:
        """Like ``start``, for a process that serves a block device of this node.

        The kernel frees memory by writing to that device. So the process must never wait for such writes
        (``PR_SET_IO_FLUSHER`` in prctl(2)), and must not be killed for lack of memory. Both settings need
        ``CAP_SYS_RESOURCE``, and are left out on a node that lacks it.
        """

        def spawn() -> int:
            ctypes.CDLL(None).prctl(_PR_SET_IO_FLUSHER, *map(ctypes.c_ulong, (1, 0, 0, 0)))
            return _spawn(arguments, descriptors, log, identity)

        with ThreadPoolExecutor(1) as pool:  # the child inherits the flag from this thread, which then ends
            pid = pool.submit(spawn).result()
        with contextlib.suppress(OSError):
            Path(f"/proc/{pid}/oom_score_adj").write_text("-1000")
        return cls(pid, linux.pidfd_open(pid), log)

    @classmethod
    def attach(cls, pid: int, started: int, log: Path) -> Process | None:
        """Attach to an existing process, which is identified by its pid and its start time.

        Returns ``None`` if the process has ended, even if another process now has its pid.
        """
        try:
            pidfd = linux.pidfd_open(pid)
        except OSError:
            return None
        if start_time(pid) != started:
            os.close(pidfd)
            return None
        return cls(pid, pidfd, log)

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to the process. Does nothing if it has ended, even if its pid has been reused."""
        if self._pidfd >= 0:
            with contextlib.suppress(ProcessLookupError):
                linux.pidfd_send_signal(self._pidfd, number)

    async def wait(self, deadline_s: float) -> bool:
        """Wait for the end of the process. Returns whether it ended within the deadline."""
        try:
            async with asyncio.timeout(deadline_s):
                await self.ended.wait()
        except TimeoutError:
            return False
        return True

    async def kill(self, deadline_s: float = 10.0) -> bool:
        """Send SIGTERM, and SIGKILL if the process still runs after 3 s. Returns whether it ended."""
        self.signal(signal.SIGTERM)
        if not await self.wait(TERM_DEADLINE_S):
            self.signal(signal.SIGKILL)
        return await self.wait(deadline_s)

    def children(self) -> list[int]:
        """Returns the pids of the processes that this one has started."""
        try:
            return [child.pid for child in psutil.Process(self.pid).children()]
        except psutil.Error:
            return []

    def why_still_alive(self) -> str:
        """Returns why a killed process has not ended, judging by its state in /proc."""
        if state(self.pid) != "D":
            return "the kernel has not ended the process yet"
        return "the process is waiting for a device in the kernel (uninterruptible sleep); check its storage"

    def last_output(self) -> str:
        """Returns the last lines that the process has written."""
        return last_output(self._log)

    def detach(self) -> None:
        """Stop watching for the exit of the process. The process continues to run."""
        if self._pidfd >= 0:
            asyncio.get_running_loop().remove_reader(self._pidfd)
            os.close(self._pidfd)
            self._pidfd = -1

    def _on_exit(self) -> None:
        with contextlib.suppress(ChildProcessError):
            result = os.waitid(linux.P_PIDFD, self._pidfd, os.WEXITED | os.WNOHANG)
            if result is not None:
                self.status = result.si_status if result.si_code == os.CLD_EXITED else -result.si_status
        self.detach()
        self.ended.set()


def start_time(pid: int) -> int:
    """Returns when a process started, in clock ticks since boot, or 0 if the process has ended.

    The value is field 22 of /proc/PID/stat, see proc(5).
    """
    try:
        text = Path(f"/proc/{pid}/stat").read_text()
    except OSError:
        return 0
    fields = text.rpartition(")")[2].split()
    return 0 if fields[0] == "Z" else int(fields[19])


def state(pid: int) -> str:
    """Returns the state of a process as one letter, such as ``T`` for stopped.

    The value is field 3 of /proc/PID/stat, see proc(5).
    """
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return ""


def find_by_uid_range(first: int, last: int, name: str) -> dict[int, int]:
    """Returns the processes whose uid is between ``first`` and ``last``, as a mapping from pid to uid.

    A process is included only if its name begins with ``name``.
    """
    uids = {}
    for path in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            uid = path.stat().st_uid
            matches = first <= uid <= last and (path / "comm").read_text(errors="replace").startswith(name)
            if matches and start_time(int(path.name)):
                uids[int(path.name)] = uid
    return uids


def control_groups(pid: int) -> str:
    """Returns the text of /proc/PID/cgroup, which is empty if the process has ended."""
    return text_in(Path(f"/proc/{pid}/cgroup"))


def set_affinity(pid: int, cpus: Iterable[int]) -> None:
    """Restrict all threads of a process to these CPUs of the host. Raises ``GuestError``."""
    cpu_set = frozenset(cpus)
    for task in Path(f"/proc/{pid}/task").iterdir():
        try:
            os.sched_setaffinity(int(task.name), cpu_set)
        except ProcessLookupError:
            continue
        except OSError as error:
            cpu_list = ",".join(map(str, sorted(cpu_set)))
            raise GuestError(
                f"affinity: none of the CPUs {cpu_list} is available on this node: {error.strerror}"
            ) from error


def left_over(proc: Path = Path("/proc"), daemon_pid: int = 0) -> list[int]:
    """Returns the pids of processes that a killed daemon has left behind in the daemon's systemd service.

    None of these processes is a running guest, because each QEMU is moved from the service to its own scope
    before its guest runs. The list is empty if the daemon doesn't run as a service.

    The present daemon's descendants are not listed, because it already runs programs such as a storage's
    check. ``daemon_pid`` is the daemon's pid; 0 means ``os.getpid()``.
    """
    daemon_pid = daemon_pid or os.getpid()
    daemon_cgroup = (proc / str(daemon_pid) / "cgroup").read_text()
    if not any(line.endswith(".service") for line in daemon_cgroup.splitlines()):
        return []
    parents = {}
    for path in proc.glob("[0-9]*/cgroup"):
        with contextlib.suppress(OSError):
            if path.read_text() == daemon_cgroup:
                after_name = path.with_name("stat").read_bytes().rpartition(b")")[2]  # proc_pid_stat(5)
                parents[int(path.parent.name)] = int(after_name.split()[1])
    own = {daemon_pid}
    while children := {pid for pid, parent in parents.items() if parent in own} - own:
        own |= children
    return sorted(parents.keys() - own)


def end(pid: int) -> None:
    """Kill a process that is not our child, and wait up to 10 s for it to exit."""
    with contextlib.suppress(ProcessLookupError):
        descriptor = linux.pidfd_open(pid)
        try:
            linux.pidfd_send_signal(descriptor, signal.SIGKILL)
            select.select([descriptor], [], [], 10.0)
        finally:
            os.close(descriptor)


def last_output(log: Path, max_bytes: int = LAST_OUTPUT_BYTES) -> str:
    """Returns the last lines of a log file, by default at most 4 KiB, without ``AWAIT_DAEMON``'s note."""
    try:
        with log.open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - max_bytes))
            return _AWAITING.sub("", file.read().decode(errors="replace")).strip()
    except OSError:
        return ""


def as_user(identity: Identity | None) -> list[str]:
    """Returns the ``setpriv`` prefix that runs a program as another user.

    ``Popen`` could change the user too. But it would then have to use a full ``fork``, which stalls all of
    the daemon's threads.
    """
    if identity is None:
        return []
    groups = f"--groups={','.join(map(str, identity.groups))}" if identity.groups else "--clear-groups"
    limit = ["prlimit", f"--memlock={identity.lockable_bytes}", "--"] if identity.lockable_bytes else []
    return [*limit, "setpriv", f"--reuid={identity.uid}", f"--regid={identity.gid}", groups, "--"]


def _spawn(arguments: Sequence[str], descriptors: Sequence[int], log: Path, identity: Identity | None) -> int:
    try:
        if shutil.which(arguments[0]) is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
        log.write_bytes(b"")
        with log.open("ab") as output:  # append mode, so that the file can be truncated meanwhile
            command = [*as_user(identity), *arguments]
            child = BlockingProcess(
                command, stdout=output, stderr=output, pass_fds=descriptors, cwd="/", umask=0o077,
                restore_signals=False,  # with SIGXFSZ ignored, a limit on a file's size fails only the write
            )  # fmt: skip
    except OSError as error:
        raise StartFailed(f"'{arguments[0]}' can't be run: {error.strerror or error}") from error
    return child.release()  # the pidfd's handler reaps the process


def is_older_than(version: str, major: int) -> bool:
    """Returns whether a QEMU version, such as 7.2.22, comes before a major version. An unknown one does."""
    first = version.partition(".")[0]
    return not first.isdigit() or int(first) < major
