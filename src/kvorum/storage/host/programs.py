"""Turns the failures of the storages' programs into ``StorageError``."""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence

from kvorum.core import programs
from kvorum.core.limited import TooLarge
from kvorum.storage.errors import StorageError


class ProgramMissing(StorageError):
    """A program is not installed on this node."""


class ProgramFailed(StorageError):
    """A program failed. The message is the last meaningful line of its error output."""

    errors = ""
    """The program's whole error output."""


class ProgramTimedOut(StorageError):
    """A program did not end before its deadline. It was killed."""

    errors = ""
    """The program's error output up to the deadline."""


def require(program: str) -> None:
    """Raise ``ProgramMissing`` unless a program is installed."""
    if shutil.which(program) is None:
        raise programs.not_installed(program, ProgramMissing)


def run(
    command: Sequence[str], deadline_s: float, stdin: str = "", environment: Mapping[str, str] | None = None
) -> str:
    """Run a program and return its standard output. This call blocks.

    ``stdin`` is sent to the program's standard input, and ``environment`` is added to its environment.
    Raises ``ProgramMissing``, ``ProgramFailed`` and ``ProgramTimedOut``.
    """
    return result_of(command, deadline_s, stdin, environment).output


def result_of(
    command: Sequence[str], deadline_s: float, stdin: str = "", environment: Mapping[str, str] | None = None
) -> programs.Result:
    """Like ``run``, for a caller that also needs the warnings of a program that has succeeded."""
    env = programs.in_english(**environment or {})
    try:
        result = programs.run_blocking(command, deadline_s, stdin.encode("utf-8", "replace"), env=env)
    except FileNotFoundError:
        raise programs.not_installed(command[0], ProgramMissing) from None
    except TooLarge as error:
        failure = ProgramFailed(error.strerror)
        failure.errors = str(failure)
        raise failure from None
    except programs.TimedOut as error:
        late = ProgramTimedOut(f"'{command[0]}' did not end within {deadline_s:g} s")
        late.errors = error.errors
        raise late from None
    if result.status:
        # mount.cifs ends its output with a pointer to its manual, which says nothing about the error.
        lines = [line for line in result.errors.splitlines() if not line.startswith("Refer to the ")]
        failure = ProgramFailed(lines[-1] if lines else f"'{command[0]}' ended with {result.status}")
        failure.errors = result.errors
        raise failure
    return result
