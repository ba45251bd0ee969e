"""Runs restic on one repository, and explains its errors. Works with restic 0.14 and newer."""

from __future__ import annotations

import os
import re
import signal
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from urllib.parse import quote

import msgspec

from kvorum.core.connection_errors import login_secrets, without_secrets
from kvorum.core.programs import STDOUT, Ending, Process, Result
from kvorum.storage.host import programs
from kvorum.storage.host.programs import ProgramFailed, ProgramTimedOut
from kvorum.storage.kinds.restic import failures, line, own_password
from kvorum.storage.kinds.restic.address import Server, server_of
from kvorum.storage.kinds.restic.failures import (
    Damaged,
    DataMissing,
    InvalidLock,
    LineDown,
    ListingIncomplete,
    RepositoryLocked,
    RepositoryMissing,
    ResticError,
)
from kvorum.storage.model import APPEND_ONLY

DEADLINE_S = 120.0
ENDING = Ending(signal.SIGINT, 10.0)
"""restic removes its lock after SIGINT."""
LOCK_WAIT_S = 3600.0
"""How long a backup waits for a locked repository. A lock left by a dead node expires within this time."""
LOCK_RETRY_S = 10.0
_PAUSES_S = (0, 0)
"""A short command begins anew twice at once, unless its caller waits for the line."""
_MISSING_PHRASES = ("does not exist", "no such file or directory")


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
    fingerprint: str = ""
    """The fingerprint that the server's certificate must have, whoever has signed it."""
    connect_s: int = 30
    """How long the server may take to accept a connection."""
    folder: str
    """A local directory for restic's cache and for the mount points of ``restic mount``."""
    is_check: bool = False
    """Whether restic gets a cache that has only downloads. It puts its own uploads into the usual one."""

    def __repr__(self) -> str:
        return f"Repository({self.address!r})"

    @property
    def directory(self) -> Path | None:
        """The repository's directory, or ``None`` if it is on a server."""
        return Path(self.address) if self.address.startswith("/") else None

    @property
    def server(self) -> Server | None:
        """The repository's server, or ``None`` if it is in a directory."""
        return server_of(self.address)

    @property
    def cache(self) -> Path:
        """The directory in which restic keeps copies of snapshots, indexes, and the packs with folders."""
        return Path(self.folder, "check-cache" if self.is_check else "cache")

    @property
    def is_http(self) -> bool:
        """Whether the repository is on a REST or S3 server."""
        return self.address.startswith(("rest:", "s3:"))

    @property
    def _relay(self) -> line.PinnedTls | None:
        return (
            line.pinned_tls(server, self.fingerprint)
            if self.fingerprint and (server := self.server)
            else None
        )

    @property
    def timeout_message(self) -> str:
        """The error message for a repository that does not answer."""
        return f"storage '{self.storage}' does not answer; check '{self.address}', or disable the storage"

    def command(self, *arguments: str) -> list[str]:
        """Returns the command line for restic, which needs ``environment``."""
        if (server := self.server) is None or server.scheme != "sftp":
            return ["restic", *arguments]
        return ["restic", f"--option=sftp.command={line.ssh_command(server, self.connect_s)}", *arguments]

    def environment(self) -> dict[str, str]:
        """Returns the environment variables for restic."""
        address, login = self.address, {}
        if (relay := self._relay) and (server := self.server):
            address = f"{address.partition(':')[0]}:http://127.0.0.1:{relay.port}{server.path}"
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
            "RESTIC_CACHE_DIR": str(self.cache),
        }

    def run(self, *arguments: str, stdin: str = "", deadline_s: float = DEADLINE_S) -> str:
        """Run a short restic command and return its output. This call blocks. Raises ``StorageError``.

        ``stdin`` is sent to restic's standard input.
        """
        return self._result(arguments, stdin, deadline_s).output

    def check_certificate(self) -> None:
        """Raise ``ResticError`` if a pinned certificate has changed. restic would try for minutes."""
        if not (self.fingerprint and (server := self.server)):
            return
        if refusal := line.other_certificate(server, self.fingerprint):
            raise ResticError(f"storage '{self.storage}': {refusal}")

    def version(self) -> tuple[int, ...]:
        """Like ``run``, but returns restic's version, such as (0, 18, 1). An unknown one is empty."""
        found = re.match(r"restic (\d{1,4})\.(\d{1,4})\.(\d{1,4})", self.run("version"))
        return tuple(map(int, found.groups())) if found else ()

    def read_file(self, snapshot: str, path: str) -> bytes:
        """Like ``run``, but returns a file of a snapshot."""
        return bytes(self._result(("dump", "--no-lock", snapshot, f"/{path}"), "", DEADLINE_S).stdout)

    def run_with_warnings(self, *arguments: str, deadline_s: float = DEADLINE_S) -> tuple[str, list[str]]:
        """Like ``run``, but also returns restic's warnings, without what ssh has printed."""
        result = self._result(arguments, "", deadline_s)
        lines = failures.plain_lines(self._without_secrets(result.errors))
        return result.output, [text for text in lines if not text.startswith("subprocess ")]

    def _result(self, arguments: Sequence[str], stdin: str, deadline_s: float) -> Result:
        once = partial(self._result_once, arguments, stdin, deadline_s)
        return line.patiently(once, pauses_s=_PAUSES_S, within_s=deadline_s / 2)

    def _result_once(self, arguments: Sequence[str], stdin: str, deadline_s: float) -> Result:
        try:
            result = programs.result_of(self.command(*arguments), deadline_s, stdin, self.environment())
        except ProgramTimedOut as timeout:
            if retries := [*filter(failures.is_retry, timeout.errors.splitlines())]:
                raise self.error("\n".join(retries)) from None
            raise self.silence() from None
        except ProgramFailed as failure:
            raise self.error(failure.errors) from None
        lines = failures.plain_lines(self._without_secrets(result.errors))
        if warning := next(filter(failures.has_broken_off, lines), ""):
            raise self.broken_off(warning)
        return result

    async def follow(self, *arguments: str, log: Callable[[str], None], cwd: Path | None = None) -> None:
        """Run a long restic command, and pass each output line to ``log``. Raises ``ResticError``.

        Cancelling the call stops restic.
        """
        env, last_lines = {**self.environment(), "RESTIC_PROGRESS_FPS": "0.1"}, deque[str](maxlen=20)
        try:
            command = [*(("env", f"--chdir={cwd}") if cwd else ()), *self.command(*arguments)]
            async with Process(command, env=env, stderr=STDOUT, ending=ENDING) as process:
                async for output in process.stdout:
                    if text := self._without_secrets(output.decode(errors="replace").strip()):
                        last_lines.append(text)
                        log(text)
                    if failures.is_failed_upload(text) or failures.has_lost_ssh(text):
                        raise self.error(text)
                if await process.wait():
                    raise self.error("\n".join(last_lines))
        except ValueError:  # from the stream, which limits a line
            raise self.error("restic has written a line of more than 64 KiB") from None

    def error(self, output: str) -> ResticError:
        """Converts the output of a failed restic command to an error."""
        lines = failures.plain_lines(self._without_secrets(output))
        text, cause, prefix = "\n".join(lines), failures.decisive(lines), f"storage '{self.storage}'"
        if error := self._connection_error(lines):
            return error
        if "invalid lock file" in text:
            return InvalidLock(
                f"{prefix} has a lock that can't be read; 'pvesm repair {self.storage}' removes it once it "
                "is 30 minutes old, and so does the next backup"
            )
        if "is already locked" in text:
            return RepositoryLocked(f"{prefix} is locked by another restic; try again when that has ended")
        if "index is not complete" in text:
            return DataMissing(
                f"{prefix} frees no space while it has backups whose data is lost; run 'pvesm repair "
                f"{self.storage}', and if this goes on, delete those that fail 'pvesm test-backup'"
            )
        if own_password.FILE in text and not self.password:
            return self.missing() if not Path(self.address, "config").exists() else self._lost_password()
        if "wrong password" in cause:
            return ResticError(f"{prefix}: the password does not open '{self.address}'; enter the right one")
        if "unable to open config file" in cause and any(phrase in cause for phrase in _MISSING_PHRASES):
            return self.missing()
        if "config file has zero size" in text or "config or key" in cause:
            return ResticError(f"{prefix}: the file 'config' in '{self.address}' is damaged; put a copy back")
        reason = failures.without_retry(cause)
        if failures.has_refused_removal(lines):
            return self.refuses_deletion()
        if (key := failures.key_in(cause)) and failures.is_about_content(cause):
            remedy = f"run 'pvesm repair {self.storage}'" if self.directory else "move the file out of keys/"
            return ResticError(
                f"{prefix}: the file keys/{key}… in '{self.address}' is damaged; put a copy back, or, if the "
                f"repository has another key, {remedy}"
            )
        if failures.shows_bad_file(cause, is_http=self.is_http):
            damaged = Damaged(f"{prefix} is damaged ({reason}); run 'pvesm repair {self.storage}'")
            damaged.reason = reason
            return damaged
        return ResticError(f"{prefix}: {reason}")

    def _connection_error(self, lines: list[str]) -> ResticError | None:
        if (server := self.server) is None:
            return None
        text, cause, prefix = "\n".join(lines), failures.decisive(lines), f"storage '{self.storage}'"
        if (relay := self._relay) and relay.refusal:
            return ResticError(f"{prefix}: {relay.refusal}")
        if "unable to start the sftp session" in text:
            said = [each.partition(": ")[2] for each in lines if each.startswith("subprocess ")]
            reason = f" ({said[-1].removeprefix('ssh: ').rstrip('.')})" if said else ""
            port, user = f"-p {server.port} " * bool(server.port), f"{server.user}@" * bool(server.user)
            is_refused = "Permission denied" in text or "Host key verification failed" in text
            return (ResticError if is_refused else LineDown)(
                f"{prefix}: SSH can't log in to '{self.address}'{reason}; as root on this node, "
                f"'ssh {port}{user}{server.host}' must work without a question"
            )
        if "config" in cause and failures.is_bad_login(cause):
            who = f"the login of '{self.username}'" if self.username else "a request without a login"
            return ResticError(
                f"{prefix}: '{server.host}' refuses {who}; check 'username' and 'server-password'"
            )
        if failures.shows_bad_line(lines) or (
            self.is_http and cause.endswith("EOF") and "short" not in cause
        ):
            reason = failures.line_fault(lines)
            return LineDown(f"{prefix}: the connection to '{server.host}' has failed ({reason})")
        return None

    def silence(self) -> ResticError:
        """Returns the error for a repository that does not answer."""
        return (ResticError if self.directory else LineDown)(self.timeout_message)

    def broken_off(self, warning: str) -> ResticError:
        """Returns the error for a run that has exited with 0, although it has not seen all files."""
        return (ResticError if self.directory else LineDown)(
            f"storage '{self.storage}': restic could not list all backups: {warning}; check '{self.address}'"
        )

    def missing(self) -> RepositoryMissing:
        """Returns the error for an address without a repository."""
        hint = (
            "mount its disk, or create this directory for a new one" if self.directory else "check its server"
        )
        return RepositoryMissing(f"storage '{self.storage}' has no repository at '{self.address}'; {hint}")

    def refuses_deletion(self) -> ResticError:
        """Returns the error for a repository that keeps what restic wants to remove."""
        return ResticError(
            f"storage '{self.storage}' refuses to delete backups; allow that in '{self.address}', "
            f"or run 'pvesm set {self.storage} --{APPEND_ONLY} 1'"
        )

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

    def for_check(self) -> Snapshot:
        """Returns this snapshot as another server would read it, which lacks this node's cache."""
        repository = msgspec.structs.replace(self.repository, is_check=True)
        return msgspec.structs.replace(self, repository=repository)

    def __str__(self) -> str:
        return self.volume
