r"""Parses ``env``, the variables of a container's first process. Does no I/O.

The API separates the variables with NUL characters. A command line can't hold those, and they would make
``grep`` take the file for a binary one. So the two characters ``\0`` separate too, and the file has these.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""The search path of an application that has none."""
_SEPARATOR = re.compile(r"\x00|\\0(?=\w+=)", re.ASCII)
_VARIABLE = re.compile(r"(\w+)=([^\x00-\x08\x0a-\x1f\x7f\x85\u2028\u2029]*)", re.ASCII)


def parse(text: str) -> dict[str, str]:
    """Returns the variables by name. Raises ``ValueError``."""
    variables = {}
    for part in filter(None, _SEPARATOR.split(text)):
        if not (match := _VARIABLE.fullmatch(part)):
            raise ValueError(f"'{part}' is not NAME=VALUE on one line")
        variables[match[1]] = match[2]
    return variables


def render(variables: Mapping[str, str], separator: str = r"\0") -> str:
    """Returns the value of ``env`` for these variables."""
    return separator.join(f"{name}={value}" for name, value in variables.items())
