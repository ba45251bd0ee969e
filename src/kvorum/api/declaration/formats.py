"""Defines parameter types for the special formats that existing clients use.

A list can be sent in two ways. A ``-list`` parameter contains several values in one string, separated by
commas, semicolons, NULs or blanks. An array parameter is instead repeated once for each value. Both are
converted to a sequence of strings.
"""

from __future__ import annotations

import ipaddress
import re
from dataclasses import dataclass
from typing import Annotated

from pydantic import AfterValidator, BeforeValidator, Field, GetJsonSchemaHandler
from pydantic.json_schema import JsonSchemaValue
from pydantic_core import CoreSchema

from kvorum.core import calendar_event
from kvorum.core.error_codes import ErrorCode, InvalidValue

MAX_LIST_VALUES = 10_000
_SEPARATOR = re.compile(r"[,;\0\s]+")


@dataclass(frozen=True, slots=True)
class SchemaPattern:
    """Documents a string parameter's ``pattern`` in OpenAPI. A separate validator must check the value.

        NodeName = Annotated[str, AfterValidator(ids.node_name), SchemaPattern(ids.NODE)]

    ``expression`` is a regular expression for the whole string, in the syntax that Python and ECMAScript
    share. For a list of strings, it applies to each element.
    """

    expression: str

    def __get_pydantic_json_schema__(
        self, schema: CoreSchema, handler: GetJsonSchemaHandler
    ) -> JsonSchemaValue:
        json_schema = handler(schema)
        for alternative in json_schema.get("anyOf", [json_schema]):
            value_schema = alternative.get("items", alternative)
            if value_schema.get("type") == "string":
                value_schema["pattern"] = f"^(?:{self.expression})$"
        return json_schema


_OCTET = "(?:25[0-5]|2[0-4][0-9]|1[0-9]{2}|[1-9]?[0-9])"
_GROUP = "[0-9a-fA-F]{1,4}"
_GROUPS = f"{_GROUP}(?::{_GROUP})*"
IPV4 = rf"(?:{_OCTET}\.){{3}}{_OCTET}"
IPV6 = rf"(?:{_GROUP}:){{7}}{_GROUP}|(?:{_GROUPS})?::(?:{_GROUPS})?"
IP_ADDRESS = f"{IPV4}|{IPV6}"
"""A pattern for IPv4 and IPv6 addresses. It does not limit the number of groups in an address with ``::``."""


def _ip_address(text: str) -> str:
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        raise InvalidValue(f"'{text}' is not an IP address").because(
            ErrorCode.WRONG_FORM, example="192.0.2.7"
        ) from None


IpAddress = Annotated[str, AfterValidator(_ip_address), SchemaPattern(IP_ADDRESS)]
"""An IPv4 or IPv6 address. The handler gets its shortest form."""


def list_of(pattern: str) -> str:
    """Returns the pattern for a ``-list`` parameter whose values each match ``pattern``."""
    return f"(?:{pattern})(?:[,; ]+(?:{pattern}))*"


def split_list(text: str) -> list[str]:
    """Split the text of a ``-list`` parameter into its values. Empty ones are dropped."""
    return [part for part in _SEPARATOR.split(text) if part]


def split_each(value: object) -> list[object]:
    """Returns the values of a list that came as one text, or as several. Raises ``ValueError``."""
    items = value if isinstance(value, list | tuple | set | frozenset) else [value]
    values = [part for item in items for part in (split_list(item) if isinstance(item, str) else [item])]
    if len(values) > MAX_LIST_VALUES:
        raise ValueError(f"the list has {len(values)} values; at most {MAX_LIST_VALUES} are allowed")
    return values


TextList = Annotated[tuple[str, ...], BeforeValidator(split_each)]
"""A ``-list`` parameter: ``a,b;c d`` becomes ``("a", "b", "c", "d")``."""


def _schedule(text: str) -> str:
    try:
        calendar_event.CalendarEvent.checked(text)
    except ValueError as error:
        raise InvalidValue(str(error)).because(ErrorCode.INVALID_SCHEDULE) from None
    return text


Schedule = Annotated[
    str,
    Field(max_length=calendar_event.MAX_LENGTH),
    AfterValidator(_schedule),
    SchemaPattern(calendar_event.SCHEDULE_PATTERN),
]
"""A calendar event, such as ``*/15`` or ``sat 02:00``."""
ScheduleOrNever = Annotated[
    str,
    Field(max_length=calendar_event.MAX_LENGTH),
    AfterValidator(lambda text: text if text == "never" else _schedule(text)),
    SchemaPattern(f"^never$|{calendar_event.SCHEDULE_PATTERN}"),
]
