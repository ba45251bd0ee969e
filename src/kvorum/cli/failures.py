"""The errors that end a command.

CommandFailure              exit status 255, with its text on stderr
├── UsageFailure            the command line is invalid; the usage is printed after the message
├── DaemonSilent            pvedaemon can't be reached, or stopped during an answer
└── CallRefused             the API answered with an error
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping


class CommandFailure(Exception):
    """The base class of the errors that end a command. ``str()`` gives the message for the user."""

    exit_status = 255


class UsageFailure(CommandFailure):
    """The arguments are invalid.

    ``command`` names the command whose usage is printed. It is empty if the command was not recognised.
    """

    def __init__(self, text: str, command: str = "") -> None:
        super().__init__(text)
        self.command = command


class DaemonSilent(CommandFailure):
    """pvedaemon sent no answer, or an incomplete one."""


class CallRefused(CommandFailure):
    """An error of the API: its HTTP status, its message, and a message for each invalid parameter."""

    def __init__(self, code: int, message: str, errors: Mapping[str, str] | None = None) -> None:
        self.code = code
        self.message = message.strip() or f"error {code}"
        self.errors = dict(errors or {})
        lines = self.message.splitlines()
        if self.errors:
            lines = [f"{code} {lines[0]}", *(f"{name}: {text}" for name, text in self.errors.items())]
        elif code == 400 and not lines[0].startswith("400 "):
            lines[0] = f"400 {lines[0]}"
        super().__init__("\n".join(lines))


class Ended(Exception):
    """Ends a command without a message, with the exit status of the program that it has run."""

    def __init__(self, status: int) -> None:
        self.status = status


def did_you_mean(word: str, choices: Iterable[str], prefix: str = "--") -> str:
    """Returns a hint such as ``; did you mean --memory?``. The hint is empty if no choice is similar."""
    from difflib import get_close_matches

    matches = get_close_matches(word, choices, 1, 0.7)
    return f"; did you mean {prefix}{matches[0]}?" if matches else ""
