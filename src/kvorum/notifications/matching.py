"""Evaluates the rules of matchers, which choose the targets of a notification. Does no I/O."""

from __future__ import annotations

import datetime
import re
from collections.abc import Callable

from kvorum.notifications.configuration import Configuration, Entry
from kvorum.notifications.daytime import Daytime
from kvorum.notifications.model import FIELDS, SEVERITIES, Notification
from kvorum.notifications.wording import BUILT_IN, never_sent

Rule = Callable[[Notification, datetime.datetime], bool]
_FIELD = re.compile(r"(exact|regex):([^=]+)=(.*)", re.DOTALL)
_WORDS = re.compile(r"\^?\(?[\w|-]+\)?\$?")


def targets_of(
    configuration: Configuration, notification: Notification, moment: datetime.datetime, follows: str = ""
) -> tuple[str, ...]:
    """Returns the names of the targets that get a notification, each once.

    ``moment`` is the local time of the event. See ``Event.follows``.
    """
    targets = configuration.targets
    chosen = (
        name
        for matcher in configuration.matchers.values()
        if not matcher.disabled and matches(matcher, notification, moment)
        if not (follows and _has_heard(matcher, follows, notification, moment))
        for name in matcher.all("target")
    )
    return tuple(name for name in dict.fromkeys(chosen) if name in targets and not targets[name].disabled)


def _has_heard(matcher: Entry, node: str, notification: Notification, moment: datetime.datetime) -> bool:
    """Returns whether a matcher reports the loss of ``node``, and does not name the notification's type."""
    if matcher.all("match-calendar"):  # the loss may have been outside its hours
        return False
    for text in () if matcher.flag("invert-match") else matcher.all("match-field"):
        try:
            if text.partition(":")[2].startswith("type=") and field_rule(text)(notification, moment):
                return False
        except ValueError:
            return False
    return all(
        matches(matcher, Notification("", "", "error", 0, {"type": type, "hostname": node}), moment)
        for type in ("fencing", "node-lost")
    )


def why_unrouted(configuration: Configuration) -> str:
    """Returns the likely reason why a notification has no target."""
    targets = configuration.targets
    for matcher in configuration.matchers.values():
        if not matcher.disabled and (
            unknown := [name for name in matcher.all("target") if name not in targets]
        ):
            return f"matcher '{matcher.name}' names the target '{unknown[0]}', which does not exist"
    return "no matcher chooses an enabled target for it"


def idle_rule(text: str) -> str:
    """Returns a warning if a ``match-field`` rule asks for something that no notification has, or else ""."""
    if (match := _FIELD.fullmatch(text)) is None:
        return ""
    kind, name, value = match.groups()
    if name not in FIELDS:
        return f"no notification has the field '{name}'; use {', '.join(FIELDS)}"
    # A regular expression could run for hours, so only one that merely lists words is judged.
    if name != "type" or (kind == "regex" and not _WORDS.fullmatch(value)):
        return ""
    if kind == "exact":
        unknown = [word.strip() for word in value.split(",") if word.strip() not in BUILT_IN]
    else:
        unknown = [
            word for word in re.findall(r"[\w-]+", value) if not any(word in type for type in BUILT_IN)
        ]
    return never_sent(unknown[0]) if unknown else ""


def matches(matcher: Entry, notification: Notification, moment: datetime.datetime) -> bool:
    """Returns whether a matcher applies to a notification.

    An invalid rule never suppresses a notification, even with ``invert-match``. Nor does an unreadable
    ``invert-match``.
    """
    if matcher.section.flag("invert-match", invalid=True) != matcher.flag("invert-match"):
        return True
    results, inverted = [], matcher.flag("invert-match")
    for key, parse_rule in RULES.items():
        for text in matcher.all(key):
            try:
                results.append(parse_rule(text)(notification, moment))
            except ValueError:
                results.append(not inverted)
    matched = any(results) if results and matcher.get("mode") == "any" else all(results)
    return matched != inverted


def field_rule(text: str) -> Rule:
    """Parses the value of a ``match-field`` option. Raises ``ValueError`` with a message for the user."""
    match = _FIELD.fullmatch(text)
    if match is None:
        raise ValueError(
            f"'{text}' is not a rule for a field; write 'exact:type=vzdump,fencing' or "
            "'regex:hostname=^n[12]$'"
        )
    kind, name, value = match.groups()
    if kind == "exact":
        values = frozenset(part.strip() for part in value.split(","))
        return lambda notification, moment: notification.fields.get(name) in values
    try:
        pattern = re.compile(value)
    except re.error as error:
        raise ValueError(f"'{value}' is not a regular expression: {error}") from None
    return lambda notification, moment: (
        name in notification.fields and pattern.search(notification.fields[name]) is not None
    )


def severity_rule(text: str) -> Rule:
    """Parses the value of a ``match-severity`` option. Raises ``ValueError`` with a message for the user."""
    severities = frozenset(part.strip() for part in text.split(","))
    if unknown := sorted(severities.difference(SEVERITIES)):
        raise ValueError(f"'{unknown[0]}' is not a severity; use {', '.join(SEVERITIES)}")
    return lambda notification, moment: notification.severity in severities


def calendar_rule(text: str) -> Rule:
    """Parses the value of a ``match-calendar`` option. Raises ``ValueError`` with a message for the user."""
    daytime = Daytime.parse(text)
    return lambda notification, moment: daytime.contains(moment)


RULES: dict[str, Callable[[str], Rule]] = {
    "match-severity": severity_rule,
    "match-field": field_rule,
    "match-calendar": calendar_rule,
}
"""Maps each rule option of a matcher to the function that parses its value."""
