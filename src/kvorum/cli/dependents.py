"""Shows what depends on an object before a command that a person has typed removes or moves it.

A script is never asked. It gets the server's warnings after the change.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Mapping
from pathlib import Path

from kvorum.cli.ask import require_yes
from kvorum.cli.client import Client
from kvorum.cli.failures import CallRefused
from kvorum.cli.table import MethodEntry
from kvorum.core.dependents import DETAILS
from kvorum.core.small_files import text_in


def is_typed() -> bool:
    """Returns whether a person has typed this command at a terminal.

    A script may have a terminal too. But only a shell with a prompt gives each command a process group of its
    own within the shell's session. The command of ``ssh -t``, which programs use, leads a session instead.
    """
    if not (sys.stdin.isatty() and sys.stderr.isatty()):
        return False
    started, parent = os.getpid(), os.getppid()
    # sudo may make a process group in scripts as well, so the first sudo stands for the command.
    while found := re.match(r"\d+ \(sudo\) . (\d+)", text_in(Path(f"/proc/{parent}/stat"))):
        started, parent = parent, int(found[1])
    return os.getpgid(started) == started != os.getsid(started)


def confirm(client: Client, method: MethodEntry, parameters: Mapping[str, str | list[str]]) -> None:
    """Print the dependents. If one would break, raise ``NotConfirmed`` unless the user goes on."""
    type, id = method.affects
    details = {name: parameters[name] for name in DETAILS if name in parameters}
    try:
        question = {"type": type, "id": id.format_map(parameters), **details}
        rows = client.call("GET", "/kvorum/dependents", question)
    except (KeyError, CallRefused):
        return  # the command itself says what is wrong with its arguments
    assert isinstance(rows, list)
    for row in rows:
        print(row["message"], file=sys.stderr)
    if any(row["breaks"] for row in rows):
        require_yes("Continue all the same (yes/no)? ", _read)


def _read(question: str) -> str:
    """The question must show also if the command's output goes to a file."""
    print(question, end="", file=sys.stderr, flush=True)
    return input()
