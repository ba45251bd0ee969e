"""Prompts the user for confirmations and passwords. Prompting keeps passwords off the command line."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping

from kvorum.cli.client import Client
from kvorum.cli.failures import CommandFailure, UsageFailure
from kvorum.cli.table import Confirm, MethodEntry, Parameter

Values = Mapping[str, str | list[str]]
Read = Callable[[str], str]


class NotConfirmed(CommandFailure):
    """The user did not confirm. Nothing was done."""


def missing_answers(method: MethodEntry, supplied: Values, read: Read | None = None) -> dict[str, str]:
    """Prompt the user for missing parameters, such as a password, and return the answers by name.

    Only a parameter with a question (``Parameter.ask``) gets a prompt. Raises ``UsageFailure`` if the input
    has ended, or if the user types two different passwords.
    """
    missing = [
        p for p in method.parameters.values() if p.ask and p.name not in supplied and _is_needed(p, supplied)
    ]
    return {parameter.name: _answer(parameter, supplied, read or _read) for parameter in missing}


def confirmed_values(
    method: MethodEntry, supplied: Values, client: Client, read: Read | None = None
) -> dict[str, str]:
    """Propose values for missing parameters, such as a fingerprint, and ask the user to accept each one.

    This applies to parameters that declare ``confirm``. The proposed values come from the API, and the
    accepted ones are returned by name. Without a terminal, nothing is proposed, and the API method later
    reports that the parameter is missing.

    Raises ``NotConfirmed`` if the user declines. Errors of ``Client.call`` propagate.
    """
    accepted: dict[str, str] = {}
    for parameter in method.parameters.values():
        confirm = parameter.confirm
        if confirm is None or parameter.name in supplied:
            continue
        if any(name not in supplied and method.parameters[name].required for name in confirm.given):
            continue
        if any(name in supplied for name in parameter.unless):
            continue
        if read is None and not sys.stdin.isatty():
            continue
        accepted[parameter.name] = _confirm(confirm, supplied, client, read or input)
    return accepted


def typed_password(option: str) -> str:
    """Prompt for a password. Used when an option such as ``--password`` is given without a value."""
    return _read(f"Enter {option.replace('-', ' ').title()}: ")


def _is_needed(parameter: Parameter, supplied: Values) -> bool:
    if parameter.unless:  # the user must give either this parameter or one of these alternatives
        return not any(name in supplied for name in parameter.unless)
    return parameter.required


def _confirm(confirm: Confirm, supplied: Values, client: Client, read: Read) -> str:
    verb, _, path = confirm.method.partition(" ")
    value = str(client.call(verb, path, {name: supplied[name] for name in confirm.given if name in supplied}))
    print(_filled(confirm.show, {**supplied, "value": value}))
    require_yes(confirm.ask, read)
    return _filled(confirm.accepted, {"value": value})


def require_yes(question: str, read: Read) -> None:
    """Ask until the user types yes or no. Raises ``NotConfirmed`` after a no, and at the end of the input."""
    while True:
        try:
            answer = read(question).strip().lower()
        except EOFError:
            answer = "no"
        if answer == "yes":
            return
        if answer == "no":
            raise NotConfirmed("not confirmed: nothing was changed")
        question = "Please type 'yes' or 'no': "


def _answer(parameter: Parameter, supplied: Values, read: Read) -> str:
    answer = read(_filled(parameter.ask, supplied))
    if parameter.ask_again and read(parameter.ask_again) != answer:
        raise UsageFailure("the two passwords are different; nothing was changed")
    return answer


def _filled(text: str, values: Values) -> str:
    """Returns the text with each ``{name}`` replaced by the value of that parameter."""
    for name, value in values.items():
        if isinstance(value, str):
            text = text.replace(f"{{{name}}}", value)
    return text


def _read(question: str) -> str:
    """Read one line of input. At a terminal, show the question and hide what the user types."""
    if sys.stdin.isatty():
        from getpass import getpass

        return getpass(question)
    line = sys.stdin.readline()
    if not line:
        raise UsageFailure(
            f"'{question.strip()}' needs an answer, but the input has ended; write the answer as a line "
            "on stdin"
        )
    return line.rstrip("\r\n")
