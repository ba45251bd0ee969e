"""Starts the worker that installs the updates, and copies its log and its result into a task.

The task outlives pvedaemon: the next daemon goes on copying where this one has stopped.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import threading
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

from kvorum.api.declaration import Detached, TaskLog, Work
from kvorum.api.tasks.log_file import one_line
from kvorum.core import durable, lenient, programs
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.reconciler import until
from kvorum.core.task_lines import output, result
from kvorum.node.updates.apt import Apt
from kvorum.node.updates.files import DPKG, Files, Installation, Job, Says, save
from kvorum.node.updates.output import without_logins
from kvorum.node.updates.package_file import PackageFiles

TASK = "aptupgrade"
LOCK_WAIT_S = 300.0
START_S = 120.0
"""How long a worker may take to begin."""
POLL_S = 0.2
READ_BYTES = 1 << 18
INTERRUPTED = (
    "the installation was cut off, for example by a power cut or a full disk; "
    "install the updates again, which first completes the unfinished packages"
)
_UNIT = (
    "systemd-run", "--quiet", "--collect", "--service-type=exec",
    "--description=Kvorum's installation of updates",
    # systemd never signals dpkg, and a shutdown waits for it.
    "--property=KillMode=process", "--property=OOMPolicy=continue", "--property=TimeoutStopSec=30min",
)  # fmt: skip
TRANSIENT_UNITS = Path("/run/systemd/transient")


def free_unit(transient: Path) -> str:
    """Returns a name for the worker's unit. This call blocks.

    systemd keeps an ended unit, and refuses its name, while a process that a package has started lives in it.
    """
    names = (f"kvorum-updates{f'-{number}' if number > 1 else ''}.service" for number in itertools.count(1))
    return next(name for name in names if not (transient / name).exists())


class Installer:
    """Runs one installation at a time. ``after`` is called when one has ended, well or not."""

    def __init__(
        self,
        apt: Apt,
        files: Files,
        package_files: PackageFiles,
        proxy: Callable[[], str],
        after: Callable[[TaskLog], Awaitable[None]],
    ) -> None:
        self._apt = apt
        self._files = files
        self._package_files = package_files
        self._proxy = proxy
        self._after = after
        self._judging = threading.RLock()
        """A lock without which a worker that is just starting could be taken for dead."""
        self._upid = ""
        """The task that is running."""
        self._prepared = False
        """Whether the files belong to the running task yet."""

    def refuse_if_running(self) -> None:
        """Raise ``Conflict`` during an installation."""
        if self._upid:
            raise Conflict(f"updates are being installed on this node; wait for the task {self._upid}")

    async def last(self) -> Installation | None:
        """Returns the running or the last installation. It counts as running until its task ends."""
        state = None if self._upid else await asyncio.to_thread(self._settled)
        return Installation(self._upid) if self._upid else state

    def work(self) -> Work:
        """Returns the task that installs all updates."""
        self.refuse_if_running()
        return self._work(self._install)

    def resume(self, copied: int) -> Work:
        """Returns the rest of a task that an earlier daemon began. Its log has ``copied`` lines."""
        return self._work(partial(self._follow, skip=copied))

    def _work(self, body: Callable[[str, TaskLog], Awaitable[None]]) -> Work:
        own = ""

        def started(upid: str) -> None:
            nonlocal own
            own, self._upid = upid, self._upid or upid

        async def run(log: TaskLog) -> None:
            if own != self._upid:
                self.refuse_if_running()
            try:
                await body(own, log)
            except OSError as error:
                raise KvorumError(f"can't use the folder {self._files.folder}: {error.strerror}") from None
            finally:
                self._upid, self._prepared = "", False

        return Work(TASK, "", run, detached=Detached(started, self._stop))

    async def _stop(self, user: str) -> None:
        await until(lambda: self._prepared or not self._upid, every_s=POLL_S)
        await asyncio.to_thread(self._files.pass_gate, user)
        if await asyncio.to_thread(self._files.at_gate) == DPKG:
            raise Conflict("dpkg is installing packages, and stopping it could break the node; let it finish")

    async def _install(self, upid: str, log: TaskLog) -> None:
        package = await self._package_files.waiting()
        source = (str(self._package_files.path(package)), package.sha256) if package else ("", "")
        job = Job(str(self._apt.root), LOCK_WAIT_S, self._proxy(), *source)

        def launch() -> None:
            with self._judging:
                self._launch(upid, job)

        await durable.in_thread(launch)
        await self._follow(upid, log, skip=0)

    def _launch(self, upid: str, job: Job) -> None:
        """Write the job, start the worker, and wait until it has taken the job. This call blocks."""
        files = self._files
        if (last := self._settled()) is not None and last.status == "running":
            raise Conflict(f"updates are being installed on this node; see {files.log}")
        save(files.state, Installation(upid))
        files.gate.unlink(missing_ok=True)
        durable.write(files.log, b"")
        save(files.job, job)
        worker = programs.worker("kvorum.node.updates.worker", str(files.folder))
        unit = (*_UNIT, f"--unit={free_unit(TRANSIENT_UNITS)}", "--")
        with files.log.open("ab") as log:
            command = [*(unit if self._apt.is_host else ("setsid", "--fork")), *worker]
            status = programs.run_blocking(command, None, stdout=log, stderr=log).status
        deadline = time.monotonic() + START_S
        while not status and files.job.exists() and time.monotonic() < deadline:
            time.sleep(POLL_S / 4)

    def _settled(self) -> Installation | None:
        """Returns the state on disk, after recording the end of a worker that is gone. This call blocks."""
        files = self._files
        state = lenient.from_json_file(files.state, Installation)
        if state is None or state.status != "running":
            return state
        with self._judging, files.locked(wait=False) as worker_is_gone:
            state = lenient.from_json_file(files.state, Installation)
            if worker_is_gone and state is not None and state.status == "running":
                unstarted = "the installation did not start; see 'journalctl -u kvorum-updates*' on the node"
                message = unstarted if files.job.exists() else INTERRUPTED
                state = Installation(state.upid, "failed", message, int(time.time()))
                files.job.unlink(missing_ok=True)
                with contextlib.suppress(OSError):  # on a full disk, the next call concludes the same
                    save(files.state, state)
        return state

    async def _follow(self, upid: str, log: TaskLog, skip: int) -> None:
        """Copy the worker's log, line for line, except the first ``skip`` lines. Then report its result."""
        self._prepared = True
        offset, rest = 0, b""

        async def copy() -> Installation | None:
            nonlocal offset, rest, skip
            state = await asyncio.to_thread(self._settled)
            if state is None or state.upid != upid:
                raise KvorumError("the installation did not start; install the updates again")
            while data := await asyncio.to_thread(self._read, offset):
                offset += len(data)
                *lines, rest = (rest + data).split(b"\n")
                for line in lines[skip:]:
                    log.line(_shown(line))
                skip = max(0, skip - len(lines))
            return None if state.status == "running" else state

        state = await until(copy, every_s=POLL_S)
        if rest:
            log.line(_shown(rest))
        await self._after(log)
        if state.status != "ok":
            raise KvorumError(state.message)
        log.line(result(state.message))

    def _read(self, offset: int) -> bytes:
        try:
            with self._files.log.open("rb") as file:
                file.seek(offset)
                return file.read(READ_BYTES)
        except FileNotFoundError:
            return b""


def _shown(line: bytes) -> str:
    """Returns what a terminal would show of a line: the text after its last carriage return."""
    text = one_line(without_logins(line.rstrip(b"\r").rpartition(b"\r")[2].decode(errors="replace")))
    return text if text.startswith(tuple(Says)) else output(text)
