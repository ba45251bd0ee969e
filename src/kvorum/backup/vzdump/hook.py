"""Runs an administrator's script during backups, as root: ``SCRIPT PHASE [MODE VMID]``.

- A job has the phases ``job-init`` and ``job-start``, and ends with ``job-end`` or ``job-abort``.
- Each guest's backup has the phases ``backup-start``, ``pre-stop``, ``pre-restart`` and ``post-restart``.
  Then comes either ``backup-end`` or ``backup-abort``, and finally ``log-end``.

The script's output is written to the log. A phase has no time limit, because scripts upload backups or
wait for servers. Stopping the task kills the script.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Mapping

from kvorum.backup.errors import BackupError
from kvorum.core import scripts

AFTER_STOP_S = 300.0
"""How long the script may clean up after its task was stopped. Nobody can stop the script then."""


class HookScript:
    """Runs the hook script of a backup job. If the job has no script, ``run`` does nothing."""

    def __init__(self, path: str, log_line: Callable[[str], None], environment: Mapping[str, str]) -> None:
        self._path = path
        self._log_line = log_line
        self._environment = environment

    async def run(self, *args: str, deadline_s: float | None = None, **extra_env: str) -> None:
        """Run the script with ``args`` as its arguments and ``extra_env`` as extra environment variables.

        Raises ``BackupError`` if the script fails.
        """
        if not self._path:
            return
        try:
            await scripts.run(
                self._path, *args,
                on_output=self._log_line, deadline_s=deadline_s,
                environment={**self._environment, **extra_env},
            )  # fmt: skip
        except scripts.ScriptFailed as error:
            raise BackupError(f"hook script '{self._path}' {args[0]}: {error}") from error

    async def abort(self, *args: str, stopped: bool = False) -> None:
        """Run a phase that cleans up after a failure, or after the task was ``stopped``. Ignores errors."""
        with contextlib.suppress(BackupError):
            await (asyncio.shield(self.run(*args, deadline_s=AFTER_STOP_S)) if stopped else self.run(*args))
