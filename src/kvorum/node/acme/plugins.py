"""Parses and checks priv/acme/plugins.cfg, which lists the ways to prove control of a domain. Does no I/O.

    dns: mydns
        api pdns
        data UEROU19Ub2tlbj1zZWNyZXQK

``data`` holds the provider's settings in base64, as lines of ``NAME=value``. No message quotes them.
"""

from __future__ import annotations

import base64
import binascii
import contextlib
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from kvorum.core import plain_text, property_string
from kvorum.core.entry_checks import (
    DISABLE,
    EntryType,
    Guards,
    Key,
    Known,
    Named,
    check_sections,
    missing,
    words,
)
from kvorum.core.errors import KvorumError
from kvorum.core.sections import Problem, Section, SectionFile
from kvorum.node.acme.accounts import FOLDER
from kvorum.node.acme_domains import STANDALONE, checked_name

FILE = f"{FOLDER}/plugins.cfg"
KEY_FILE = f"{FOLDER}/keys/{{name}}"
"""The files that a setting may name, such as nsupdate's key. A provider's script can read no others."""
DNS = "dns"
API = r"[A-Za-z0-9_]{1,64}"
DEFAULT_DELAY_S, LONGEST_DELAY_S = 30, 172_800
_SETTING = re.compile(r"(?:export\s+)?([A-Za-z][A-Za-z0-9_]*)\s*=\s*+([^\x00-\x1f]*)")


@dataclass(frozen=True, slots=True)
class Plugin:
    """A valid entry. One without ``api`` answers on port 80."""

    id: str
    api: str = ""
    """The DNS provider, by the name of its script in acme.sh."""
    settings: Mapping[str, str] = field(default_factory=dict, repr=False)
    delay_s: int = DEFAULT_DELAY_S
    """The time that a new record needs to reach all of the provider's name servers."""


def decoded(data: str) -> str:
    """Returns the text of ``data``, which is in base64 or plain. Raises ``ValueError``."""
    with contextlib.suppress(binascii.Error, ValueError):
        return base64.b64decode("".join(data.split()), validate=True).decode()
    if "=" not in data:
        raise ValueError("is neither base64 nor lines of NAME=value")
    return data


def settings_of(data: str) -> dict[str, str]:
    """Returns the settings in ``data``. Raises ``ValueError``.

    A value is the rest of its line, without a pair of quotes around it. No other character is special.
    """
    settings = {}
    for number, line in enumerate(re.split(r"\r\n|[\r\n]", decoded(data)), 1):
        if (line := plain_text.stripped(line)) and not line.startswith("#"):
            if not (match := _SETTING.fullmatch(line)):
                raise ValueError(f"its line {number} does not have the form NAME=value")
            name, value = match.groups()
            is_quoted = len(value) > 1 and value[0] == value[-1] and value[0] in "'\""
            if not is_quoted and " #" in value:
                raise ValueError(f"its line {number} may end in a comment; remove that, or quote the value")
            settings[name] = value[1:-1] if is_quoted else value
    return settings


def encoded(data: str) -> str:
    """Returns ``data`` as the file stores it. Raises ``ValueError`` if it is invalid."""
    settings_of(data)
    return base64.b64encode(decoded(data).encode()).decode()


def _stored(text: str) -> dict[str, str]:
    """The file has only base64. A damaged line must not count as the plain setting that it resembles."""
    if not text or decoded(text) == text:
        raise ValueError("is not in base64")
    return settings_of(text)


def _api(text: str) -> str:
    if not re.fullmatch(API, text):
        raise ValueError("is not the name of a DNS provider, such as 'cf'")
    return text


def _delay(text: str) -> int:
    if not (re.fullmatch(r"[0-9]{1,6}", text) and int(text) <= LONGEST_DELAY_S):
        raise ValueError(f"is not a number of seconds from 0 to {LONGEST_DELAY_S}")
    return int(text)


_COMMON = {"disable": Key(property_string.boolean), "nodes": Key()}
KEYS = {
    STANDALONE: _COMMON,
    DNS: {
        **_COMMON,
        "api": Key(_api, required=True),
        "data": Key(_stored, vital=True),
        "validation-delay": Key(_delay, vital=True),
    },
}
GUARDS = Guards(dict.fromkeys(KEYS, (DISABLE,)))


def parse(text: str) -> SectionFile:
    """Parses the file. This never fails."""
    return GUARDS.parse(text, lambda text: SectionFile.parse(text, KEYS, KEYS[DNS]))


def written(file: SectionFile) -> dict[str, Section]:
    """Returns the file's entries of known types by name. Of two with one name, the first counts."""
    return {each.id: each for each in reversed(file.sections) if each.id and each.type in KEYS}


def entries(file: SectionFile) -> dict[str, Section]:
    """Returns all plugins by name. ``standalone`` exists also if the file lacks it."""
    return {STANDALONE: Section(STANDALONE, STANDALONE, {}), **written(file)}


def find(file: SectionFile, id: str) -> Section:
    """Returns a plugin's entry. Raises ``KvorumError``."""
    if (section := entries(file).get(id)) is None:
        # Terraform looks for the first words, and Ansible for the second.
        raise KvorumError(f"the ACME plugin '{id}' does not exist: it is not defined in /etc/pve/{FILE}")
    return section


def is_disabled(section: Section) -> bool:
    """Returns whether an entry is switched off."""
    return section.flag("disable", invalid=True)


def usable(file: SectionFile, id: str, node: str) -> Plugin:
    """Returns a plugin for an order on ``node``. Raises ``KvorumError`` if it can't be used there."""
    section = find(file, id)
    options = section.options
    if is_disabled(section):
        raise KvorumError(f"the ACME plugin '{id}' is disabled")
    if node not in words(options.get("nodes", node)):
        raise KvorumError(f"the ACME plugin '{id}' is limited to other nodes than '{node}'")
    if section.type == STANDALONE:
        return Plugin(id)
    try:
        delay_s = _delay(options.get("validation-delay", str(DEFAULT_DELAY_S)))
        settings = _stored(options["data"]) if "data" in options else {}
        return Plugin(id, _api(options.get("api", "")), settings, delay_s)
    except ValueError:
        raise KvorumError(f"the ACME plugin '{id}' has an invalid entry in /etc/pve/{FILE}") from None


def _unknown_nodes(section: Section, known: Known) -> Iterator[Problem]:
    names = words(section.options.get("nodes", ""))
    return missing(section.line_of("nodes"), "nodes", Named.NODE, names, known)


def problems(text: str, known: Known) -> list[Problem]:
    """Returns the errors in the file. An error outside the harmless lines is named only by its line."""
    types = {type: EntryType(keys, _unknown_nodes, checked_name) for type, keys in KEYS.items()}
    lines = plain_text.lines(plain_text.with_newlines(text))

    def without_secrets(problem: Problem) -> Problem:
        line = "".join(lines[problem.line - 1 : problem.line])
        if re.match(r"\W*(dns|standalone|api|nodes|disabled?|validation-delay)\b", line, re.IGNORECASE):
            return problem
        cause = "is invalid or unknown; a plugin's settings belong in one indented line 'data BASE64'"
        return Problem(problem.line, f"this line {cause}", problem.entry, problem.fatal)

    return list(dict.fromkeys(map(without_secrets, check_sections(parse(text), types, known))))
