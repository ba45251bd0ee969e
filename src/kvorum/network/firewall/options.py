"""Reads the section ``[OPTIONS]``. No I/O."""

from __future__ import annotations

import dataclasses
import difflib
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from kvorum.core import property_string
from kvorum.core.entry_checks import SUGGESTIONS, one_of, words
from kvorum.core.plain_text import visible
from kvorum.core.sections import Problem
from kvorum.network.firewall.document import Document, Entry, Level, Part
from kvorum.network.firewall.model import (
    Action,
    ClusterOptions,
    GuestOptions,
    HostOptions,
    LogLevel,
    RateLimit,
)

HELPERS = ("amanda", "ftp", "irc", "netbios-ns", "pptp", "sane", "sip", "snmp", "tftp")
LARGEST = 2**31 - 1


@dataclass(frozen=True, slots=True)
class Option:
    """Declares an option."""

    parse: Callable[[str], Any]
    """Raises ``ValueError`` with a sentence."""
    strictest: object = None
    """What an unreadable value counts as. None means the default, for an option that can open nothing."""
    no_effect: str = ""
    """Says why another value than the default changes nothing in Kvorum."""


def _flag(text: str) -> bool:
    return bool(text.strip("0")) if re.fullmatch("[0-9]+", text) else property_string.boolean(text)


def _policy(*choices: Action) -> Option:
    return Option(lambda text: Action(one_of(*choices)(text.upper())), Action.DROP)


def _number(least: int, most: int = LARGEST) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not re.fullmatch("[0-9]{1,10}", text) or not least <= int(text) <= most:
            raise ValueError(f"'{text}' is not a number from {least} to {most}")
        return int(text)

    return parse


def _rate_limit(text: str) -> RateLimit:
    parts = property_string.parse(text, "enable")
    if unknown := sorted(parts.keys() - {"enable", "rate", "burst"}):
        raise ValueError(f"'{unknown[0]}' is not one of enable, rate, burst")
    rate = parts.get("rate", "1/second")
    if not re.fullmatch("[1-9][0-9]{0,5}/(second|minute|hour|day)", rate):
        raise ValueError(f"'{rate}' is not a rate such as 10/second, 5/minute, 1/hour or 1/day")
    return RateLimit(_flag(parts.get("enable", "1")), rate, _number(0, 10**6)(parts.get("burst", "5")))


_PROTECTS, _PERMITS = Option(_flag, True), Option(_flag, False)
_LEVEL = Option(lambda text: LogLevel(one_of(*LogLevel)(text.lower())))
OPTIONS: Mapping[str, Option] = {
    **dict.fromkeys(
        ("enable", "macfilter", "ipfilter", "nosmurfs", "tcpflags", "protection_synflood"), _PROTECTS
    ),
    **dict.fromkeys(("dhcp", "ndp", "radv", "nf_conntrack_allow_invalid"), _PERMITS),
    **dict.fromkeys(
        ("log_level_in", "log_level_out", "log_level_forward", "smurf_log_level", "tcp_flags_log_level"),
        _LEVEL,
    ),
    "policy_in": _policy(*Action),
    "policy_out": _policy(*Action),
    "policy_forward": _policy(Action.ACCEPT, Action.DROP),
    "log_ratelimit": Option(_rate_limit),
    "protection_synflood_rate": Option(_number(1)),
    "protection_synflood_burst": Option(_number(1)),
    "nf_conntrack_max": Option(_number(32768)),
    "nf_conntrack_tcp_timeout_established": Option(_number(7875)),
    "nf_conntrack_tcp_timeout_syn_recv": Option(_number(30, 60)),
    "nf_conntrack_helpers": Option(
        lambda text: tuple(map(one_of(*HELPERS), words(text.lower()))),
        no_effect="Kvorum loads no helpers; write rules for the further ports",
    ),
    "log_nf_conntrack": Option(_flag, no_effect="Kvorum logs packets, but not connections"),
    "ebtables": Option(_flag, no_effect="Kvorum uses no ebtables; write 'macfilter: 0' in a guest's file"),
    "nftables": Option(_flag),
}
DEFAULTS: Mapping[Level, Any] = {
    Level.CLUSTER: ClusterOptions(),
    Level.HOST: HostOptions(),
    Level.GUEST: GuestOptions(),
}
KEYS = {level: tuple(each.name for each in dataclasses.fields(kind)) for level, kind in DEFAULTS.items()}


@dataclass(frozen=True, slots=True)
class Setting:
    """A line that sets an option."""

    entry: Entry
    written_key: str
    key: str
    """The option that the line means, or "". A mistyped key counts, so that it still protects."""
    text: str


def settings(document: Document) -> Iterator[Setting]:
    """Yields the lines of ``[OPTIONS]``."""
    keys, guesses = KEYS[document.level], SUGGESTIONS
    for entry in document.entries(Part.OPTIONS):
        written, text = (*re.split(r"\s*[:=]\s*|\s+", entry.content, maxsplit=1), "")[:2]
        key = written.lower().replace("-", "_")
        if key not in OPTIONS and (guesses := guesses - 1) >= 0:
            key = "".join(difflib.get_close_matches(key[:60], keys, n=1, cutoff=0.8))
        yield Setting(entry, written, key if key in keys else "", text.strip("\"'"))


def read(document: Document) -> tuple[dict[str, Any], list[Problem]]:
    """Returns the values that a file sets, and the problems. The last line of an option wins."""
    found: dict[str, Any] = {}
    problems: list[Problem] = []
    for setting in settings(document):
        key, line = setting.key, setting.entry.line
        if not key:
            cause = f"{setting.written_key}: this file has no such option, so the line is ignored"
            problems.append(Problem(line, visible(cause)))
            continue
        option = OPTIONS[key]
        try:
            value = option.parse(setting.text)
        except ValueError as error:
            problems.append(Problem(line, visible(f"{key}: {error}"), fatal=option.strictest is not None))
            if option.strictest is not None:
                found[key] = option.strictest
            continue
        if key != setting.written_key.lower():
            problems.append(
                Problem(line, visible(f"'{setting.written_key}' is read as '{key}'; write it so"))
            )
        elif setting.entry.is_stray:
            problems.append(Problem(line, f"{key}: it counts, but belongs below [OPTIONS]"))
        elif found.get(key, value) != value:
            problems.append(Problem(line, f"{key}: it is set twice, and this line counts; remove one"))
        elif cause := without_effect(document.level, key, value):
            problems.append(Problem(line, cause))
        found[key] = value
    return found, problems


def without_effect(level: Level, key: str, value: object) -> str:
    """Returns a sentence if an option's value asks for something that Kvorum does not do, else ""."""
    reason = OPTIONS[key].no_effect
    return f"{key}: it has no effect; {reason}" if reason and value != getattr(DEFAULTS[level], key) else ""
