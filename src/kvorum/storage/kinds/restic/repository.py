"""Runs restic on one repository, and explains its errors. Works with restic 0.14 and newer.

StorageError
└── ResticError
    ├── RepositoryMissing   there is no repository at the address
    ├── DataMissing         restic refuses to prune, because snapshots need data that is lost
    ├── ListingIncomplete   nothing is deleted, because some snapshots can't be read
    └── RepositoryLocked    another restic process has locked the repository
"""

from __future__ import annotations

import datetime
import os
import re
import signal
import socket
from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path
from urllib.parse import quote

import msgspec

from kvorum.core.connection_errors import login_secrets, without_secrets
from kvorum.core.programs import STDOUT, Ending, Process, Result
from kvorum.storage.errors import StorageError
from kvorum.storage.host import programs
from kvorum.storage.host.programs import ProgramFailed, ProgramTimedOut
from kvorum.storage.kinds.restic import own_password

DEADLINE_S = 120.0
ENDING = Ending(signal.SIGINT, 10.0)
"""restic removes its lock after SIGINT."""
LOCK_WAIT_S = 3600.0
"""How long a backup waits for a locked repository. A lock left by a dead node expires within this time."""
LOCK_RETRY_S = 10.0
_LOCK_EXPIRES = datetime.timedelta(minutes=30)
_MISSING_PHRASES = ("does not exist", "no such file or directory")


class ResticError(StorageError):
    """restic failed. The message names the storage."""


class RepositoryMissing(ResticError):
    """There is no repository at the address."""


class DataMissing(ResticError):
    """Some snapshots need data that the repository has lost, so restic frees no space."""


class ListingIncomplete(ResticError):
    """Some snapshots can't be read. They may be the record or the pin of any backup, so all stays."""


class RepositoryLocked(ResticError):
    """The command can't run, because another restic process has locked the repository."""


class _Lock(msgspec.Struct):
    time: datetime.datetime
    hostname: str = ""
    pid: int = 0


class _Message(msgspec.Struct):
    message: str


class Repository(msgspec.Struct, frozen=True, kw_only=True):
    """The address and the passwords of a repository.

    They are passed to restic in environment variables, never on its command line.
    """

    storage: str
    address: str
    password: str
    """Empty if the repository's folder has the password (``own_password``)."""
    username: str = ""
    server_password: str = ""
    folder: str
    """A local directory for restic's cache and for the mount points of ``restic mount``."""

    def __repr__(self) -> str:
        return f"Repository({self.address!r})"

    @property
    def directory(self) -> Path | None:
        """The repository's directory, or ``None`` if it is on a server."""
        return Path(self.address) if self.address.startswith("/") else None

    @property
    def timeout_message(self) -> str:
        """The error message for a repository that does not answer."""
        return f"storage '{self.storage}' does not answer; check '{self.address}', or disable the storage"

    def environment(self) -> dict[str, str]:
        """Returns the environment variables for restic."""
        address, login = self.address, {}
        if self.username and address.startswith("rest:"):
            credentials = f"{quote(self.username, safe='')}:{quote(self.server_password, safe='')}"
            address = address.replace("://", f"://{credentials}@", 1)
        elif self.username:
            login = {"AWS_ACCESS_KEY_ID": self.username, "AWS_SECRET_ACCESS_KEY": self.server_password}
        return {
            **os.environ,
            **login,
            "LC_ALL": "C",
            "RESTIC_REPOSITORY": address,
            **(
                {"RESTIC_PASSWORD": self.password}
                if self.password
                else {"RESTIC_PASSWORD_FILE": f"{self.address}/{own_password.FILE}"}
            ),
            "RESTIC_CACHE_DIR": f"{self.folder}/cache",
        }

    def run(self, *arguments: str, stdin: str = "", deadline_s: float = DEADLINE_S) -> str:
        """Run a short restic command and return its output. This call blocks. Raises ``StorageError``.

        ``stdin`` is sent to restic's standard input.
        """
        return self._result(arguments, stdin, deadline_s).output

    def run_with_warnings(self, *arguments: str, deadline_s: float = DEADLINE_S) -> tuple[str, list[str]]:
        """Like ``run``, but also returns restic's warnings, without what ssh has printed."""
        result = self._result(arguments, "", deadline_s)
        lines = (_plain_text(line).strip() for line in self._without_secrets(result.errors).splitlines())
        return result.output, [line for line in lines if line and not line.startswith("subprocess ")]

    def _result(self, arguments: Sequence[str], stdin: str, deadline_s: float) -> Result:
        try:
            return programs.result_of(("restic", *arguments), deadline_s, stdin, self.environment())
        except ProgramTimedOut as timeout:
            if causes := re.findall(r"returned error, retrying after \S+ (.*)", timeout.errors):
                raise self.error(causes[-1]) from None
            raise ResticError(self.timeout_message) from None
        except ProgramFailed as failure:
            raise self.error(failure.errors) from None

    async def follow(self, *arguments: str, log: Callable[[str], None], cwd: Path | None = None) -> None:
        """Run a long restic command, and pass each output line to ``log``. Raises ``ResticError``.

        Cancelling the call stops restic.
        """
        env, last_lines = {**self.environment(), "RESTIC_PROGRESS_FPS": "0.1"}, deque[str](maxlen=20)
        try:
            command = [*(("env", f"--chdir={cwd}") if cwd else ()), "restic", *arguments]
            async with Process(command, env=env, stderr=STDOUT, ending=ENDING) as process:
                async for line in process.stdout:
                    if text := self._without_secrets(line.decode(errors="replace").strip()):
                        last_lines.append(text)
                        log(text)
                    if is_failed_upload(text):
                        raise self.error(text)
                if await process.wait():
                    raise self.error("\n".join(last_lines))
        except ValueError:  # from the stream, which limits a line
            raise self.error("restic has written a line of more than 64 KiB") from None

    def remove_stale_locks(self) -> None:
        """Remove the locks of dead restic processes. This call blocks. Raises ``StorageError``.

        All locks stay in place if another program has reused the pid of any lock.
        """
        for name in self.run("list", "locks", "--no-lock").split():
            try:
                lock = msgspec.json.decode(self.run("cat", "lock", name, "--no-lock"), type=_Lock)
            except (ResticError, msgspec.MsgspecError):
                return  # the lock's owner has probably just replaced it with a fresh one
            if _is_pid_reused(lock):
                # "restic unlock" tests whether a lock's owner is alive by sending SIGHUP to its pid. After a
                # reboot, that pid may belong to a guest's QEMU, and SIGHUP would terminate the guest.
                return
        self.run("unlock")

    def error(self, output: str) -> ResticError:
        """Converts the output of a failed restic command to an error."""
        text = "\n".join(map(_plain_text, output.splitlines()))
        lines = [line for line in text.splitlines() if line.strip()] or ["restic ended without a message"]
        cause = next((line for line in lines if line.startswith("Fatal: ")), lines[-1]).removeprefix(
            "Fatal: "
        )
        prefix = f"storage '{self.storage}'"
        if "is already locked" in text:
            return RepositoryLocked(f"{prefix} is locked by another restic; try again when that has ended")
        if "index is not complete" in text:
            return DataMissing(
                f"{prefix} frees no space while it has backups whose data is lost; run 'pvesm repair "
                f"{self.storage}', and if this goes on, delete those that fail 'pvesm test-backup'"
            )
        if "unable to start the sftp session" in cause:
            return ResticError(
                f"{prefix}: SSH can't log in to '{self.address}'; as root on this node, 'ssh USER@HOST' must "
                "work without a question"
            )
        if own_password.FILE in text and not self.password:
            return self.missing() if not Path(self.address, "config").exists() else self._lost_password()
        if "wrong password" in cause:
            return ResticError(f"{prefix}: the password does not open '{self.address}'; enter the right one")
        if "unable to open config file" in cause and any(phrase in cause for phrase in _MISSING_PHRASES):
            return self.missing()
        return ResticError(f"{prefix}: {self._without_secrets(cause)}")

    def missing(self) -> RepositoryMissing:
        """Returns the error for an address without a repository."""
        hint = (
            "mount its disk, or create this directory for a new one" if self.directory else "check its server"
        )
        return RepositoryMissing(f"storage '{self.storage}' has no repository at '{self.address}'; {hint}")

    def incomplete(self) -> ListingIncomplete:
        """Returns the error for a deletion in a repository whose listing is incomplete."""
        return ListingIncomplete(
            f"storage '{self.storage}' deletes nothing, because some of its records can't be read; run "
            f"'pvesm repair {self.storage}'"
        )

    def _lost_password(self) -> ResticError:
        return ResticError(
            f"storage '{self.storage}': '{self.address}' lacks the file {own_password.FILE}; put the "
            "repository's password there"
        )

    def _without_secrets(self, text: str) -> str:
        return without_secrets(text, login_secrets(self.username, self.server_password))


class Snapshot(msgspec.Struct, frozen=True, kw_only=True, tag="restic"):
    """A reference to the restic snapshot that contains the data of a backup."""

    repository: Repository
    id: str
    volume: str

    @property
    def storage(self) -> str:
        """The storage's name."""
        return self.repository.storage

    def __str__(self) -> str:
        return self.volume


def is_failed_upload(line: str) -> bool:
    """Returns whether a line of restic's output reports a failed upload.

    If so, the caller must interrupt restic, because restic 0.18 may hang forever after this error.
    """
    return re.match(r"Save\(<data/\w+>\) failed: ", line) is not None


def _plain_text(line: str) -> str:
    """Returns the plain text of an output line. Newer versions of restic print messages as JSON."""
    try:
        return msgspec.json.decode(line, type=_Message).message
    except msgspec.MsgspecError:
        return line


def _is_pid_reused(lock: _Lock) -> bool:
    if (
        lock.hostname != socket.gethostname()
        or datetime.datetime.now(datetime.UTC) - lock.time > _LOCK_EXPIRES
    ):
        return False
    try:
        return Path(f"/proc/{lock.pid}/comm").read_text(errors="replace") != "restic\n"
    except OSError:
        return False
