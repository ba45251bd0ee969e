"""Validates the cluster-wide options in datacenter.cfg, and converts them for the API. Does no I/O."""

from __future__ import annotations

import contextlib
import ipaddress
import re
from collections.abc import Mapping

from kvorum.api.declaration.formats import IP_ADDRESS
from kvorum.core import property_string
from kvorum.core.entry_checks import Speller
from kvorum.core.options_file import OptionsFile
from kvorum.core.plain_text import visible
from kvorum.core.sections import Problem

FILE = "datacenter.cfg"
PUBLIC_OPTIONS = frozenset({"console", "consent-text", "description", "keyboard", "language", "tag-style"})
"""The options that every user may read, because the web page needs them."""
NEXT_ID = (100, 1_000_000)
RETIRED_OPTION = "api-quirks"
"""Only nodes with Kvorum 0.6 obey this option. Its line stays in the file until the last one is upgraded."""
_RETIRED_TIMING = ("timing", "patient")
"""The same holds for this property of the option ``ha``."""

_TRANSPORT = {"type": "secure|insecure", "network": "CIDR"}
_LIMIT = "number"
_FORMATS: Mapping[str, tuple[str | None, Mapping[str, str]]] = {
    "bwlimit": (None, dict.fromkeys(("clone", "default", "migration", "move", "restore"), _LIMIT)),
    "crs": (
        None,
        {
            "ha": "basic|static|dynamic",
            "ha-rebalance-on-start": "boolean",
            "ha-auto-rebalance": "boolean",
            "ha-auto-rebalance-hold-duration": _LIMIT,
            "ha-auto-rebalance-margin": _LIMIT,
            "ha-auto-rebalance-method": "bruteforce|topsis",
            "ha-auto-rebalance-threshold": _LIMIT,
        },
    ),
    "ha": (
        None,
        {
            "shutdown_policy": "freeze|failover|conditional|migrate",
            "timing": "usual|fast",
            "max_replica_age": "seconds",
        },
    ),
    "migration": ("type", _TRANSPORT),
    "replication": ("type", _TRANSPORT),
    "next-id": (None, {"lower": "number", "upper": "number"}),
    "notify": (
        None,
        {
            "fencing": "always|never",
            "package-updates": "auto|always|never",
            "replication": "always|never",
            "target-fencing": "",
            "target-package-updates": "",
            "target-replication": "",
        },
    ),
    "tag-style": (
        None,
        {
            "case-sensitive": "boolean",
            "color-map": "",
            "ordering": "config|alphabetical",
            "shape": "full|circle|dense|none",
        },
    ),
    "templates": (None, {"url": "URL", "key": "path"}),
    "u2f": (None, {"appid": "", "origin": ""}),
    "user-tag-access": (None, {"user-allow": "none|list|existing|free", "user-allow-list": "list"}),
    "webauthn": (None, {"allow-subdomains": "boolean", "id": "", "origin": "", "rp": ""}),
}
"""The formats of the options whose value is a property string (``key=value,key=value``).

Each format is a pair. The first item is the default key, which applies to a value without ``key=``. The
second item maps each key to its allowed values.
"""
MERGED = frozenset({"ha", "replication", "webauthn"})
"""The options in which a change keeps the properties that it does not name.

A change replaces the others, because Terraform removes one of their properties by leaving it out.
"""
_CHOICES = {
    "console": "applet|vv|html5|xtermjs",
    "fencing": "watchdog|hardware|both",
    "keyboard": (
        "de|de-ch|da|en-gb|en-us|es|fi|fr|fr-be|fr-ca|fr-ch|hu|is|it|ja|lt|mk|nl|no|pl|pt|pt-br|sv|sl|tr"
    ),
    "language": "ar|ca|da|de|en|es|eu|fa|fr|hr|he|it|ja|ka|kr|nb|nl|nn|pl|pt_BR|ru|sl|sv|tr|ukr|zh_CN|zh_TW",
}
_FREE_FORM = frozenset(
    {"consent-text", "email_from", "http_proxy", "max_workers", "migration_unsecure", "registered-tags"}
)
"""Options without a fixed format."""
_TYPE_PATTERNS = {
    "": "[^,=]+",
    "list": "[^,=]+",
    "boolean": "[01]",
    "number": r"[0-9]+(?:\.[0-9]+)?",
    "seconds": "[0-9]+",
    "URL": r"https?://[^,=@\s]+",
    "path": r"/[^,=\s]+",
    "CIDR": f"(?:{IP_ADDRESS})/(?:[12]?[0-9]|3[0-2])",
}
_EXAMPLES = {"URL": "https://images.example.org", "path": "/etc/pve/images.asc"}
_MAC_PREFIX = re.compile(r"[0-9A-Fa-f][02468ACEace](?::[0-9A-Fa-f]{2}){0,4}:?")


def check(key: str, text: str) -> str:
    """Validate the value of the option ``key``, and return it. Raises ``ValueError`` if it is invalid."""
    if key in _CHOICES:
        _check_value(key, text, _CHOICES[key])
    elif key == "mac_prefix":
        if not _MAC_PREFIX.fullmatch(text):
            raise ValueError(
                f"'{text}' is not a prefix of MAC addresses; write for example BC:24:11 (no multicast)"
            )
    else:
        default, keys = _FORMATS[key]
        properties = property_string.parse(text, default)
        for name in (*properties, *(_emptied(text) if key in MERGED else ())):
            if name not in keys:
                raise ValueError(f"'{name}' is not a property of {key}; known: {', '.join(keys)}")
            if name in properties:
                _check_value(f"{key}: {name}", properties[name], keys[name])
        if key == "next-id":
            next_id_range(text)
    return text


def merged(key: str, stored: str, given: str) -> str:
    """Returns an option in ``MERGED`` after a change. An empty value removes its property.

    Stored text that can't be parsed is replaced, and so is an unknown property, which no change could name.
    """
    default, keys = _FORMATS[key]
    try:
        before = property_string.parse(stored, default)
    except ValueError:
        before = {}
    emptied = _emptied(given) if given else keys
    kept = {name: value for name, value in before.items() if name in keys and name not in emptied}
    return property_string.render(kept | property_string.parse(given, default))


def without_retired_timing(text: str) -> str:
    """Returns the value of the option ``ha`` without ``timing=patient``. Any other value stays as it is."""
    try:
        properties = property_string.parse(text, None)
    except ValueError:
        return text
    kept = dict(each for each in properties.items() if each != _RETIRED_TIMING)
    return text if kept == properties else property_string.render(kept)


def _in_force(file: OptionsFile) -> dict[str, str]:
    """Returns the options without what only nodes with Kvorum 0.6 obey."""
    values = {key: value for key, value in file.values.items() if key != RETIRED_OPTION}
    if values.get("ha"):
        values["ha"] = without_retired_timing(values["ha"])
        if not values["ha"]:
            del values["ha"]
    return values


def _emptied(text: str) -> list[str]:
    pairs = (part.partition("=") for part in text.split(","))
    return [name.strip() for name, equals, value in pairs if equals and not value.strip()]


def value_pattern(key: str) -> str:
    """Returns a regular expression that describes the valid values of the option ``key``."""
    if key in _CHOICES:
        return _CHOICES[key]
    if key == "mac_prefix":
        return _MAC_PREFIX.pattern
    default, keys = _FORMATS[key]
    optional = "?" if key in MERGED else ""
    parts = [f"{name}=(?:{_TYPE_PATTERNS.get(allowed, allowed)}){optional}" for name, allowed in keys.items()]
    if default is not None:
        parts.append(keys[default])
    part = "|".join(parts)
    return f"(?:{part})(?:,(?:{part}))*"


def problems(text: str) -> tuple[Problem, ...]:
    """Returns the errors in a datacenter.cfg. An invalid option does not affect the others."""
    file = OptionsFile.parse(text)
    errors, line_numbers, speller = list(file.problems), file.line_numbers, Speller()
    known_keys = (*_CHOICES, *_FORMATS, *_FREE_FORM, "mac_prefix")
    for key, value in _in_force(file).items():
        cause = ""
        if key not in known_keys:
            similar = speller.similar(key, known_keys)
            cause = f"'{key}' is not an option" + (f"; write '{similar}'" if similar else "")
        elif key == "max_workers" and value and not value.isdecimal():
            cause = f"{key}: '{value}' is not a whole number"
        elif key == "migration_unsecure" and value.lower() not in (
            "",
            *property_string.YES,
            *property_string.NO,
        ):
            cause = f"{key}: '{value}' is neither true nor false; use 1 or 0"
        elif key not in _FREE_FORM and value:
            try:
                check(key, value)
            except ValueError as error:
                cause = str(error) if key in str(error) else f"{key}: {error}"
        if cause:
            errors.append(Problem(line_numbers[key], visible(cause)))
    return tuple(sorted(errors, key=lambda problem: problem.line))


def next_id_range(text: str) -> tuple[int, int]:
    """Parse the option ``next-id``, which is the range from which free VM ids are proposed.

    Returns the lower bound (inclusive) and the upper bound (exclusive). Raises ``ValueError`` if the range is
    empty or exceeds the valid VM ids.
    """
    parts = property_string.parse(text)
    lower, upper = int(parts.get("lower", NEXT_ID[0])), int(parts.get("upper", NEXT_ID[1]))
    if not NEXT_ID[0] <= lower < upper <= 1_000_000_000:
        raise ValueError(f"next-id: lower ({lower}) must be at least 100 and less than upper ({upper})")
    return lower, upper


def next_ids(text: str) -> tuple[int, int]:
    """Returns the ``next-id`` range from the text of datacenter.cfg.

    If the option is missing or invalid, the default range is returned.
    """
    value = OptionsFile.parse(text).values.get("next-id", "")
    try:
        return next_id_range(value) if value else NEXT_ID
    except ValueError:
        return NEXT_ID


def without_password(text: str) -> str:
    """Returns the text of a datacenter.cfg without the user and the password in ``http_proxy``."""
    return re.sub(r"(?m)^((?>.*?http_proxy[ \t]*:[ \t]*(?:\w+://)?)).*@", r"\1", text)


def api_types() -> dict[str, object]:
    """Returns the type of each option that ``api_options`` does not always return as text."""
    return {
        **{key: dict[str, str | bool] | str for key in _FORMATS if key != "bwlimit"},
        "user-tag-access": dict[str, str | list[str]] | str,
        "registered-tags": list[str],
        "max_workers": int | str,
        "migration_unsecure": bool | str,
    }


def api_options(file: OptionsFile) -> dict[str, object]:
    """Returns the options in the API's format.

    A property string (``key=value,…``) becomes a dict, with booleans and lists as such. ``bwlimit`` and
    unparsable values stay text.
    """
    result: dict[str, object] = {}
    for key, text in _in_force(file).items():
        result[key] = text
        if key == "registered-tags":
            result[key] = [tag for tag in re.split(r"[;,\s]+", text) if tag]
        elif key == "max_workers" and text.isdigit():
            result[key] = int(text)
        elif key == "migration_unsecure":
            with contextlib.suppress(ValueError):
                result[key] = property_string.boolean(text)
        elif key in _FORMATS and key != "bwlimit":
            try:
                default_key, kinds = _FORMATS[key]
                properties = property_string.parse(text, default_key)
                result[key] = {name: _api_value(kinds.get(name), value) for name, value in properties.items()}
            except ValueError:
                continue
    if file.description:
        result["description"] = file.description
    return result


def _api_value(kind: str | None, text: str) -> object:
    if kind == "list":
        return [item for item in text.split(";") if item]
    return property_string.boolean(text) if kind == "boolean" else text


def _check_value(label: str, text: str, allowed: str) -> None:
    if allowed == "boolean":
        property_string.boolean(text)
    elif allowed == "number":
        if not re.fullmatch(r"\d+(\.\d+)?", text):
            raise ValueError(f"{label}: '{text}' is not a number")
    elif allowed == "seconds":
        if not re.fullmatch("[0-9]+", text):
            raise ValueError(f"{label}: '{text}' is not a whole number of seconds")
    elif allowed in _EXAMPLES:
        if not re.fullmatch(_TYPE_PATTERNS[allowed], text):
            raise ValueError(f"{label}: '{text}' is not a {allowed}; write for example {_EXAMPLES[allowed]}")
    elif allowed == "CIDR":
        try:
            ipaddress.ip_network(text, strict=False)
        except ValueError:
            raise ValueError(
                f"{label}: '{text}' is not a network; write for example 198.51.100.0/24"
            ) from None
    elif allowed not in ("", "list") and text not in allowed.split("|"):
        raise ValueError(f"{label}: '{text}' is not one of {', '.join(allowed.split('|'))}")
