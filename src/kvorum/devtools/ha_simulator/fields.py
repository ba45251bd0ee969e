"""Reads the fields of the JSON objects in a scenario, which is the input of the HA simulator.

An invalid value raises an error that names the field.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping
from typing import Any

SCENARIO = "The scenario"
"""The name of the top-level object in error messages."""


class WrongScenario(ValueError):
    """A part of a scenario is invalid. The message is a complete sentence for the user."""


class Fields:
    """The fields of one part of a scenario. A field that is ``null`` counts as missing."""

    def __init__(self, label: str, value: object) -> None:
        """Wrap the JSON object ``value``. Raises ``WrongScenario`` if it is not an object.

        ``label`` names this part of the scenario in error messages.
        """
        if not isinstance(value, Mapping):
            raise WrongScenario(f"{label} is {_format_value(value)}. Write an object with names and values.")
        self.label = label
        self.values: Mapping[str, Any] = {str(key): item for key, item in value.items() if item is not None}

    def __iter__(self) -> Iterator[str]:
        return iter(self.values)

    def unknown(self, *known: str) -> list[str]:
        """Returns a sentence for each field that is not in ``known``."""
        names = ", ".join(known)
        return [
            f"{self.label} has an unknown field '{name}', which is ignored. Known are {names}."
            for name in self.values
            if name not in known
        ]

    def has(self, name: str) -> bool:
        """Returns whether the field is present."""
        return name in self.values

    def any(self, name: str) -> Any:
        """Returns a required field of any type."""
        if name not in self.values:
            raise WrongScenario(f"{self.label} has no '{name}'. Add it.")
        return self.values[name]

    def text(self, name: str, default: str | None = None, choices: Collection[str] = ()) -> str:
        """Returns a string field. The field is required unless there is a ``default``.

        If ``choices`` is not empty, the value must be one of them.
        """
        value = default if default is not None and name not in self.values else self.any(name)
        if not isinstance(value, str) or (choices and value not in choices):
            hint = f"Choose one of {', '.join(sorted(choices))}." if choices else "Write a text."
            raise WrongScenario(f"{self.label}: '{name}' is {_format_value(value)}. {hint}")
        return value

    def number(self, name: str, default: float | None = None) -> float:
        """Returns a field as a number of 0 or more. The number may also be written as a string."""
        value = default if default is not None and name not in self.values else self.any(name)
        return number(f"{self.label}: '{name}'", value)

    def flag(self, name: str, *, default: bool = False) -> bool:
        """Returns a field as a boolean. The field may also be written as a number, such as 1 or "1"."""
        return bool(self.number(name, float(default)))

    def part(self, name: str) -> Fields:
        """Returns a nested object, or an empty one if the field is missing."""
        label = name if self.label == SCENARIO else f"{self.label}, {name}"
        return Fields(label, self.values.get(name, {}))

    def list(self, name: str) -> list[Any]:
        """Returns a list field, or an empty list if the field is missing."""
        value = self.values.get(name, [])
        if not isinstance(value, list):
            raise WrongScenario(f"{self.label}: '{name}' is {_format_value(value)}. Write a list.")
        return value


def number(label: str, value: object) -> float:
    """Returns ``value`` as a number of 0 or more. Raises ``WrongScenario``."""
    try:
        result = float(value) if isinstance(value, str | int | float) else math.nan
    except ValueError:
        result = math.nan
    if not 0 <= result < math.inf:
        raise WrongScenario(f"{label} is {_format_value(value)}. Write a number from 0 on.")
    return result


def _format_value(value: object) -> str:
    text = f"'{value}'" if isinstance(value, str) else str(value)
    return text if len(text) <= 60 else f"{text[:60]}…"
