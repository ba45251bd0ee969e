r"""Parses ``env``, the variables of a container's first process. Does no I/O.

The API separates the variables with NUL characters. A command line can't hold those, and they would make
``grep`` take the file for a binary one. So the two characters ``\0`` separate too, and the file has these.

Version 0.4 knows no names with dots or dashes, and has stored ``A=1\0b.c=2`` as one variable. So such names
come first in a file, and ``\0`` separates them only in a value that begins with one.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from kvorum.core.error_codes import ErrorCode, InvalidValue
from kvorum.core.plain_text import stripped

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The search path of an application that has none."""
_DOTTED = r"[A-Za-z_]\w*+[.-][\w.-]*+"
_NAME = rf"(?:{_DOTTED}|\w++)"
_PLAIN_SEPARATOR = re.compile(r"\x00|\\0(?=\w++=)", re.ASCII)
_SEPARATOR = re.compile(rf"\x00|\\0(?={_NAME}=)", re.ASCII)
_VARIABLE = re.compile(rf"({_NAME})=([^\x00-\x08\x0a-\x1f\x7f\x85\u2028\u2029]*+)", re.ASCII)


def parse(text: str) -> dict[str, str]:
    """Returns the variables by name. Raises ``ValueError``."""
    variables = {}
    for part in filter(None, (_SEPARATOR if is_dotted(text) else _PLAIN_SEPARATOR).split(text)):
        if not (match := _VARIABLE.fullmatch(part)):
            name, equals, _ = part.partition("=")  # auditors see this message, so it has no value
            raise InvalidValue(f"'{name}{equals and '=…'}' is not NAME=VALUE on one line").because(
                ErrorCode.INVALID_VARIABLE, name=name[:80]
            )
        variables[match[1]] = match[2]
    return variables


def render(variables: Mapping[str, str], separator: str = r"\0") -> str:
    """Returns the value of ``env`` for these variables."""
    names = sorted(variables, key=lambda name: not is_dotted(name))
    if names and _ends_blank(variables[names[-1]]):  # the end of a line would lose the blank
        names.sort(key=lambda name: (not is_dotted(name), not _ends_blank(variables[name])))
    return separator.join(f"{name}={variables[name]}" for name in names)


def typed(text: str) -> str:
    """Returns a request's value in a form in which ``parse`` finds names with dots at any place."""
    return text if "\0" in text else _SEPARATOR.sub("\0", text)


def is_dotted(text: str) -> bool:
    """Returns whether a text begins with a name that has a dot or a dash."""
    return bool(re.match(_DOTTED, text, re.ASCII))


def is_variable(text: str) -> bool:
    """Returns whether ``env`` can hold this text as one variable."""
    return bool(_VARIABLE.fullmatch(text)) and not _SEPARATOR.search(text)


def _ends_blank(value: str) -> bool:
    return stripped(value[-1:]) != value[-1:]
