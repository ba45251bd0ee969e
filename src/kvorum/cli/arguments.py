"""Converts the words of a command line to the parameters of an API method. Does no I/O.

- ``--name value``, ``-name value`` and ``--name=value`` are equivalent.
- A boolean may stand alone, or have the value 0 or 1 (on, off, yes, no, true, false).
- For an array or a list, the option may be repeated. Any other option has one value.
- ``--`` ends the options.
- An option may be shortened to any unique prefix, and letter case does not matter.
- A positional argument may also be given as an option.
- ``--password`` without a value asks for the password.
- A typographic dash before an option's name counts as ``--``. Users copy commands from web pages, which
  often turn ``--`` into such a dash.

The values are not validated here, because the daemon does that for all clients.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from kvorum.cli.failures import UsageFailure, did_you_mean
from kvorum.cli.table import Entry, MethodEntry, Parameter
from kvorum.core.list_parameters import LISTS

_TRUE = frozenset(("1", "on", "yes", "true"))
_FALSE = frozenset(("0", "off", "no", "false"))
FORMATS = ("text", "json", "json-pretty", "yaml")


class Presentation(NamedTuple):
    """The output settings, from the options that every command accepts."""

    format: str = "text"
    border: bool = True
    header: bool = True
    human_readable: bool = True
    quiet: bool = False
    verbose: bool = False
    box: bool = True
    """Whether the terminal can show Unicode's box characters."""
    columns: tuple[str, ...] = ()
    """The columns of the result in their declared order, if known."""


_SWITCHES = {
    "noborder": ("border", False),
    "noheader": ("header", False),
    "human-readable": ("human_readable", True),
    "quiet": ("quiet", True),
    "verbose": ("verbose", True),
}
_COMMON = ("output-format", *_SWITCHES)
COMMON = {
    f"--output-format <{' | '.join(FORMATS)}>": "Print the result in this format.",
    "--noborder <1|0>": "Print tables without borders.",
    "--noheader <1|0>": "Print tables without the names of the columns.",
    "--human-readable <1|0>": "With 0, tables show sizes and times as plain numbers.",
    "--quiet <1|0>": "Print only errors.",
    "--verbose <1|0>": "Print more details, such as the whole log of a task.",
}
"""The options that every command accepts, with their descriptions."""
_SEPARATORS = {
    **dict.fromkeys(LISTS, ","),
    "dest": ",",
    "env": "\0",
    "registered-tags": ";",
    "remove-vanished": ";",
    "scopes": " ",
    "search": " ",
    "source": ",",
}
"""The string parameters that hold lists. Repeating such an option appends to its list."""
_LIST_ONLY_IN = {
    "content": "/storage",
    "dest": "/firewall/",
    "search": "/dns",
    "source": "/firewall/",
    "storage": "/pools",
}
"""The names that are lists only in the methods whose path has this text."""
PASSWORDS = ("password", "server-password")
PROMPT = "\0"
"""The placeholder for a ``--password`` that was given without a value. The user is then prompted for it."""
_LONG_DASHES = "\u2012\u2013\u2014\u2015\u2212"


class ParsedArguments:
    """A parsed command line: the parameters as strings, the positional words, and the output format."""

    def __init__(self) -> None:
        self.parameters: dict[str, str | list[str]] = {}
        self.presentation = Presentation()
        self.positionals: list[str] = []


def parse(entry: Entry, words: list[str], defaults: Mapping[str, str] | None = None) -> ParsedArguments:
    """Parse the arguments and options of a command.

    ``defaults`` has values for placeholders in the method's path, such as ``{node}``. They apply if the user
    gave no value. Raises ``UsageFailure`` for unknown options, missing values, and a wrong number of
    arguments.
    """
    parsed = parse_options(entry.method, words, entry.name)
    _assign_positionals(entry, parsed)
    for name, value in entry.fixed.items():
        if parsed.parameters.setdefault(name, value) != value:
            raise UsageFailure(f"400 this command sets '{name}' itself; leave --{name} out", entry.name)
    for name, value in (defaults or {}).items():
        if f"{{{name}}}" in entry.method.path:
            parsed.parameters.setdefault(name, value)
    return parsed


def parse_options(method: MethodEntry, words: list[str], command: str = "") -> ParsedArguments:
    """Parse the options. Other words are added to ``positionals`` in order. Raises ``UsageFailure``."""
    parsed, rest = ParsedArguments(), list(words)
    common: set[str] = set()
    while rest:
        word = rest.pop(0)
        if word == "--":
            parsed.positionals += rest
            break
        if not _is_option(method, word):
            parsed.positionals.append(word)
            continue
        name, equals, text = word.lstrip(f"-{_LONG_DASHES}").partition("=")
        name = _full_name(method, name, command)
        # An open method accepts any name, but gets a common option only if it declares that option.
        parameter = method.parameters.get(name) if name in _COMMON else method.parameter(name)
        if parameter is not None:
            value = text if equals else _value(method, name, rest, command)
            _store_value(parsed, method, parameter, name, value, command)
            if name in _SWITCHES and parameter.type == "boolean":
                parsed.presentation = _parse_common_option(parsed.presentation, name, value, [], command)
        else:
            value_or_none, before = text if equals else None, parsed.presentation
            parsed.presentation = _parse_common_option(
                before, name, value_or_none, rest, command, method.parameters
            )
            if name in common and parsed.presentation != before:
                raise _given_twice(f"--{name}", command)
            common.add(name)
    return parsed


def _is_option(method: MethodEntry, word: str) -> bool:
    if word[:1] and word[0] in _LONG_DASHES:
        name = word.lstrip(f"-{_LONG_DASHES}").partition("=")[0]
        return name in _COMMON or method.parameter(name) is not None
    return word.startswith("-") and word != "-" and not word[1:2].isdigit()


def _is_known(method: MethodEntry, word: str) -> bool:
    """Returns whether a word is one of this method's options, or an option that every command accepts."""
    name = word.lstrip("-").partition("=")[0]
    return word.startswith("-") and (name in _COMMON or method.parameter(name) is not None)


def _full_name(method: MethodEntry, name: str, command: str) -> str:
    """Expand an abbreviated option name. Raises ``UsageFailure`` if the abbreviation is ambiguous.

    An abbreviation of ``machine`` does not stand for ``machine.layout`` too.
    """
    if method.parameter(name) is not None or name in _COMMON or not name:
        return name
    names = {*method.parameters, *_COMMON}
    lowered = name.lower()
    if exact := [option for option in names if option.lower() == lowered]:
        return exact[0]
    if method.parameter(lowered) is not None:
        return lowered  # a numbered option in another case, such as Net0
    matches = sorted(option for option in names if option.lower().startswith(lowered))
    matches = [option for option in matches if option.partition(".")[0] not in {*matches} - {option}]
    if len(matches) > 1:
        listed = ", ".join(f"--{option}" for option in matches)
        raise UsageFailure(f"400 option '{name}' is ambiguous: {listed}", command)
    # An option of a numbered family, such as net[n], needs its number.
    return matches[0] if matches and not matches[0].endswith("[n]") else name


def _value(method: MethodEntry, name: str, rest: list[str], command: str) -> str:
    """Remove the value of an option from the front of ``rest``, and return it.

    If the user gave no value, the result is "1" for a boolean and ``PROMPT`` for a password. Some methods
    also accept options that they don't declare. An undeclared option without a value gives "1" too.
    """
    parameter = method.parameter(name)
    if parameter is not None and parameter.type == "boolean":
        return rest.pop(0) if rest and rest[0].lower() in _TRUE | _FALSE else "1"
    if (
        method.open
        and name not in method.parameters
        and name not in PASSWORDS
        and not (rest and rest[0][:1] != "-")
    ):
        return "1"
    if name in PASSWORDS and not (rest and not _is_known(method, rest[0])):
        return PROMPT
    if not rest:
        raise UsageFailure(f"400 option '{name}' requires an argument", command)
    return rest.pop(0)


def _store_value(
    parsed: ParsedArguments, method: MethodEntry, parameter: Parameter, name: str, value: str, command: str
) -> None:
    """Store the value of an option. Lists and arrays collect the values of a repeated option.

    Raises ``UsageFailure`` if any other option has another value already.
    """
    if parameter.type == "boolean":
        value = "1" if value.lower() in _TRUE else "0" if value.lower() in _FALSE else value
    previous = parsed.parameters.get(name)
    is_list = parameter.type == "string" and not parameter.enum and _LIST_ONLY_IN.get(name, "") in method.path
    if parameter.type == "array":
        parsed.parameters[name] = [*(previous if isinstance(previous, list) else []), value]
    elif previous is None or previous == value:
        parsed.parameters[name] = value
    elif is_list and name in _SEPARATORS:
        if name == "env":
            _check_new_variable(str(previous), value, command)
        parsed.parameters[name] = _SEPARATORS[name].join(filter(None, (str(previous), value)))
    else:
        raise _given_twice(f"--{name}", command)


def _check_new_variable(earlier: str, variable: str, command: str) -> None:
    name, equals, _ = variable.partition("=")
    if equals and any(each != variable and each.startswith(f"{name}=") for each in earlier.split("\0")):
        raise _given_twice(f"--env {name}", command)


def _given_twice(option: str, command: str) -> UsageFailure:
    """The message has no values, because they may be secrets."""
    return UsageFailure(f"400 {option} is given twice with different values; give it once", command)


def _parse_common_option(
    presentation: Presentation,
    name: str,
    value: str | None,
    rest: list[str],
    command: str,
    known_options: Iterable[str] = (),
) -> Presentation:
    """Parse an option that every command accepts. Raises ``UsageFailure`` for any other option."""
    if name == "output-format":
        text = value if value is not None else rest.pop(0) if rest else ""
        if text not in FORMATS:
            raise UsageFailure(f"400 output-format '{text}' is not one of {', '.join(FORMATS)}", command)
        return presentation._replace(format=text)
    if name in _SWITCHES:
        attribute, when_on = _SWITCHES[name]
        if value is None and rest and rest[0].lower() in _TRUE | _FALSE:
            value = rest.pop(0)
        on = value is None or value.lower() in _TRUE
        changed: dict[str, Any] = {attribute: when_on if on else not when_on}
        return presentation._replace(**changed)
    raise UsageFailure(
        f"Unknown option: {name}{did_you_mean(name, known_options)}\n400 unable to parse option", command
    )


def _assign_positionals(entry: Entry, parsed: ParsedArguments) -> None:
    """Assign the positional words to the command's arguments, in order.

    An argument is skipped if the user has already given it as an option.
    """
    words = parsed.positionals
    by_option = [a.removesuffix("...") for a in entry.arguments if a.removesuffix("...") in parsed.parameters]
    arguments = [a for a in entry.arguments if a.removesuffix("...") not in by_option]
    for index, argument in enumerate(arguments):
        name = argument.removesuffix("...")
        parameter = entry.method.parameter(name)
        if argument.endswith("..."):
            rest = words[index:]
            as_array = parameter is not None and parameter.type == "array"
            if rest:
                parsed.parameters[name] = list(rest) if as_array else " ".join(rest)
            elif parameter is not None and parameter.required:
                raise UsageFailure("400 not enough arguments", entry.name)
            return
        if index >= len(words):
            if parameter is None or (parameter.required and not parameter.ask):
                raise UsageFailure("400 not enough arguments", entry.name)
            return
        as_array = parameter is not None and parameter.type == "array"
        parsed.parameters[name] = [words[index]] if as_array else words[index]
    if len(words) > len(arguments):
        if by_option:
            raise UsageFailure(
                f"400 '{by_option[0]}' is given by position; leave --{by_option[0]} out", entry.name
            )
        raise UsageFailure("400 too many arguments", entry.name)
