"""Property strings: ``value,key=value,key=value``, the small format inside many configuration values.

A format may have a default key, whose value is written without ``key=``, as in
``local:100/disk.qcow2,size=4G``.

The parser keeps the order and rejects duplicate keys. It skips parts whose value is empty, and strips
invisible characters from both ends of each key and value.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from kvorum.core.plain_text import stripped


def parts(text: str) -> Iterator[tuple[str, str]]:
    """Split a text at its commas, and yield a (key, value) pair for each part.

    A part without ``=`` is a value with the key "". A part with an empty value, such as ``key=``, is skipped.
    Raises ``ValueError`` for a part such as ``=value``.
    """
    for part in text.split(","):
        key, equals, value = part.partition("=")
        key, value = (stripped(key), stripped(value)) if equals else ("", stripped(part))
        if value and equals and not key:
            raise ValueError(f"'{part}' in '{text}' has an empty key")
        if value:
            yield key, value


def parse(text: str, default_key: str | None = None) -> dict[str, str]:
    """Parse a property string into a dict, in order. A part without ``=`` is the value of ``default_key``.

    Raises ``ValueError`` if a key is repeated, or if a part has no ``=`` and there is no default key.
    """
    result: dict[str, str] = {}
    for name, value in parts(text):
        key = name or default_key
        if key is None:
            raise ValueError(f"'{value}' in '{text}' must have the form key=value")
        if key in result:
            raise ValueError(f"'{key}' is set twice in '{text}'")
        result[key] = value
    return result


def render(properties: Mapping[str, str], default_key: str | None = None) -> str:
    """Join properties into a string such as ``local:disk,size=4G``.

    If ``properties`` contains ``default_key``, that key's value comes first and has no ``key=`` prefix.
    """
    parts = []
    if default_key is not None and default_key in properties:
        parts.append(properties[default_key])
    parts += [f"{key}={value}" for key, value in properties.items() if key != default_key]
    return ",".join(parts)


YES, NO = frozenset({"1", "on", "yes", "true"}), frozenset({"0", "off", "no", "false"})


def boolean(text: str) -> bool:
    """Parse a boolean as users write it: 1/0, on/off, yes/no, true/false. Raises ``ValueError`` otherwise.

    Case does not matter. All files, parameters and property strings use this function, or ``flag``.
    """
    lowered = text.lower()
    if lowered not in YES and lowered not in NO:
        raise ValueError(f"'{text}' is neither true nor false; use 1 or 0")
    return lowered in YES


def flag(text: str | None, default: bool = False, *, invalid: bool) -> bool:
    """Returns a boolean from a file, or ``default`` if ``text`` is ``None``. Never raises.

    An unreadable text gives ``invalid``. Pass the value that does less harm if the opposite was meant. The
    file's ``check`` reports the line.
    """
    try:
        return default if text is None else boolean(text)
    except ValueError:
        return invalid
