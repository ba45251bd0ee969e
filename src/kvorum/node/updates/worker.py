"""Installs all updates, as a process of its own: ``python -m kvorum.node.updates.worker FOLDER``.

An upgrade of Kvorum restarts pvedaemon, so this process does not depend on it. It reads its job from the
folder, and writes its log and its result there (``files.py``). It imports everything at its start, because
the upgrade replaces Python's own modules.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import signal
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from kvorum.core import lenient, programs
from kvorum.core.errors import KvorumError
from kvorum.core.plain_text import listed
from kvorum.core.programs import STDOUT, Ending
from kvorum.node.updates import space
from kvorum.node.updates.apt import SIMULATE, UPGRADE, Apt
from kvorum.node.updates.files import DPKG, Files, Installation, Job, Says, save
from kvorum.node.updates.output import installation_error
from kvorum.node.updates.package_file import require_intact
from kvorum.node.updates.plan import Plan

POLL_S = 0.1
KEEP_FILES = ("--force-confdef", "--force-confold")
"""The options with which dpkg keeps the configuration files that the administrator has changed."""


class _Stopped(Exception):
    """Somebody has stopped the installation before dpkg began."""


class Worker:
    """One installation."""

    def __init__(self, files: Files, job: Job) -> None:
        self._files = files
        self._job = job
        self._apt = Apt(Path(job.root))
        sources = [job.package_file] if job.package_file else []
        self._simulate = [*SIMULATE, *sources]
        self._apt_get = [
            "apt-get", "--yes", "--quiet", "-o", "Dpkg::Use-Pty=0",
            "-o", f"DPkg::Lock::Timeout={job.lock_wait_s:.0f}",
            *(word for option in KEEP_FILES for word in ("-o", f"Dpkg::Options::={option}")),
            *(f"--with-source={file}" for file in sources),
        ]  # fmt: skip

    def install(self) -> str:
        """Install the updates, and return the sentence about it. Raises ``KvorumError`` or ``_Stopped``."""
        if self._job.package_file:
            require_intact(Path(self._job.package_file), self._job.package_sha256)
        self._wait_for_dpkg()
        if self._unfinished():
            self._say(Says.REPAIR)
            # A failure is not final, because a newer version of the package may mend it.
            self._run(self._apt.dpkg(*KEEP_FILES, "--configure", "-a"), check=False)
        plan = self._plan()
        space.remove_unused_downloads(plan)
        if plan.changes:
            self._say(Says.DOWNLOAD)
            self._run([*self._apt_get, "--download-only", *UPGRADE], stoppable=True)
            self._wait_for_dpkg()
            plan = self._plan()  # again, because somebody may have refreshed the lists during the download
        if not self._files.pass_gate(DPKG):
            raise _Stopped
        self._say(Says.INSTALL)
        if plan.old_kernels:  # first, and with dpkg: apt would configure a new kernel in the full /boot
            self._remove_kernels(list(plan.old_kernels))
        removes = set(plan.removals) - plan.old_kernels.keys()
        try:
            self._run([*self._apt_get, *(() if removes else ("--no-remove",)), *UPGRADE])
        finally:  # also after a failure, because the next attempt will not see the packages that succeeded
            missing = self._not_installed(plan)
            self._ask_for_reboot([name for name in plan.reboot_packages if name not in missing])
        if missing:
            raise KvorumError(
                f"apt reported success, but did not install {listed(missing)}; "
                "read the task's log, and check the settings in /etc/apt/apt.conf.d"
            )
        if self._unfinished():
            raise KvorumError("some packages are not completely installed; run 'dpkg --audit' on the node")
        space.remove_unused_downloads(replace(plan, changes=()))
        count = len(plan.changes)
        done = (
            f"installed {count} update{'s' * (count != 1)}" if count else "there were no updates to install"
        )
        return done + (f"; apt keeps back {listed(plan.kept_back)}" if plan.kept_back else "")

    def _remove_kernels(self, packages: Sequence[str]) -> None:
        self._say(f"{Says.KERNELS} {' '.join(packages)}")
        try:
            self._run(self._apt.dpkg("--remove", *packages))
        except KvorumError:
            raise KvorumError(
                f"dpkg could not remove the old kernels ({listed(packages)}), so no update was installed; "
                "fix the cause that the task's log shows, and install the updates again"
            ) from None

    def _plan(self) -> Plan:
        answer = self._ask(self._simulate)
        if answer.status:
            self._say(answer.output.rstrip())
            raise KvorumError(installation_error(answer.output, answer.status))
        plan = Plan.decode(answer.output)
        if plan.refusal:
            self._say(f"{Says.REMOVALS} {' '.join(plan.removals)}")
        if refusal := space.refusal(self._apt.root, plan):
            raise KvorumError(refusal)
        return plan

    def _not_installed(self, plan: Plan) -> list[str]:
        """Returns the packages of a plan that apt still wants to install.

        apt may offer the installed version forever, if two repositories have different builds of it.
        """
        answer = self._ask(self._simulate) if plan.changes else None
        left = Plan.decode(answer.output).changes if answer is not None and not answer.status else ()
        return [change.name for change in left if change in plan.changes and change.old != change.new]

    def _unfinished(self) -> bool:
        """Returns whether dpkg was interrupted, or has left a package half installed."""
        journal = (self._apt.root / "var/lib/dpkg/updates").glob("[0-9]*")
        return any(journal) or self._ask(self._apt.dpkg("--audit")).output.strip() != ""

    def _wait_for_dpkg(self) -> None:
        deadline, announced = time.monotonic() + self._job.lock_wait_s, False
        while self._is_locked("lock-frontend") or self._is_locked("lock"):
            if not announced:
                self._say(Says.WAIT)
                announced = True
            if self._files.at_gate():
                raise _Stopped
            if time.monotonic() > deadline:
                raise KvorumError(
                    f"another program has held dpkg's lock for {self._job.lock_wait_s:g} s, so nothing was "
                    "installed; let apt or dpkg finish on the node, and try again"
                )
            time.sleep(POLL_S)

    def _is_locked(self, name: str) -> bool:
        try:
            with (self._apt.root / "var/lib/dpkg" / name).open("r+b") as file:
                fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except FileNotFoundError:
            return False
        except BlockingIOError:
            return True
        return False

    def _ask_for_reboot(self, packages: Sequence[str]) -> None:
        """Mark the node as other packages do. Debian's kernel and C library don't."""
        if packages:
            (self._apt.root / "run/reboot-required").touch()
            with (self._apt.root / "run/reboot-required.pkgs").open("a") as file:
                file.writelines(f"{name}\n" for name in packages)

    def _ask(self, argv: Sequence[str]) -> programs.Result:
        return programs.run_blocking(argv, None, stderr=STDOUT, env=self._apt.environment())

    def _run(self, argv: Sequence[str], *, stoppable: bool = False, check: bool = True) -> None:
        """Run a program that writes straight to the log, so that it needs no reader to go on."""
        with self._files.log.open("a+b") as log:
            start = log.tell()
            status = programs.run_blocking(
                argv, None, stdout=log, stderr=log, env=self._apt.environment(self._job.proxy),
                abort=self._files.at_gate if stoppable else None,
                ending=Ending(signal=None, grace_s=None),  # no error of ours may kill dpkg
            ).status  # fmt: skip
            if stoppable and self._files.at_gate():
                raise _Stopped
            if status and check:
                log.seek(start)
                raise KvorumError(installation_error(log.read().decode(errors="replace"), status))

    def _say(self, text: str) -> None:
        with self._files.log.open("a", encoding="utf-8") as log:
            log.write(f"{text}\n")


def main(folder: Path) -> None:
    """Carry out the job in a folder, unless pvedaemon has given it up."""
    files = Files(folder)
    # systemd sends this signal when the node shuts down, and then waits for dpkg.
    signal.signal(signal.SIGTERM, lambda *_: files.pass_gate("the node's shutdown"))
    os.umask(0o022)
    with files.locked(wait=True):
        job, state = lenient.from_json_file(files.job, Job), lenient.from_json_file(files.state, Installation)
        if job is None or state is None:
            return
        files.job.unlink()
        ok = stopped = False
        try:
            message, ok = Worker(files, job).install(), True
        except _Stopped:
            message, stopped = f"interrupted: stopped by {files.at_gate()}; no update was installed", True
        except (KvorumError, ValueError) as error:
            message = str(error)
        except OSError as error:
            message = f"the installation failed: {error.filename or files.log}: {error.strerror}"
        with contextlib.suppress(OSError), files.log.open("ab") as log:
            os.fsync(log.fileno())
        result = Installation(state.upid, "ok" if ok else "failed", message, int(time.time()), stopped)
        save(files.state, result)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
