"""Converts what a client sent into the parameters of a method.

A query string, a form and a JSON body are all first converted to a sequence of (name, text) pairs, so a value
means the same in each of them. A path parameter may be repeated in the query or body, with the same value.
Each invalid parameter gets its own error message.
"""

from __future__ import annotations

import types
import typing
from collections.abc import Iterable, Mapping, Sequence
from typing import Union
from urllib.parse import parse_qsl

import msgspec
from pydantic import ValidationError
from pydantic_core import ErrorDetails

from kvorum.api.declaration.declare import Parameters
from kvorum.api.declaration.formats import split_list
from kvorum.core.error_codes import Cause, ErrorCode, value_cause
from kvorum.core.errors import ParameterError
from kvorum.core.list_parameters import LISTS

type Pairs = Sequence[tuple[str, str]]

_SELECTIONS = frozenset({"vmid", "vms"})
"""The parameters that select which guests a method acts on.

Omitting them selects all guests, so an empty value must not be treated as omitted.
"""
_PROPERTY_STRINGS = frozenset({
    "crs", "fleecing", "ha", "migration", "next-id", "notify", "performance", "prune-backups", "replication",
    "tag-style", "u2f", "user-tag-access", "webauthn",
})  # fmt: skip
"""The ``key=value,…`` parameters that a GET returns as objects. A JSON body may send them back as objects."""
_SEPARATORS = {"groups": ",", "registered-tags": ";"}
"""The parameters that are one text, but that a GET returns as arrays. A JSON body may send them as arrays."""
MAX_PARAMETERS = 4096
"""The maximum number of parameters in a request. No method has this many.

A request with more parameters is refused before they are validated.
"""
MAX_CHARACTERS = 128 << 10
"""The limit of every parameter that declares no larger one. It is Linux's limit for a command's argument."""


def check_lengths(model: type[Parameters], pairs: Pairs) -> None:
    """Raise ``ParameterError`` if a parameter is too long. The values of an array count together."""
    lengths: dict[str, int] = {}
    for name, text in pairs:
        lengths[name] = lengths.get(name, 0) + len(text)
    for name in (name for name, length in lengths.items() if length > MAX_CHARACTERS):
        fields = (field for key, field in model.model_fields.items() if name in (key, field.alias))
        declared = (getattr(rule, "max_length", 0) for field in fields for rule in field.metadata)
        if lengths[name] > (limit := max(filter(None, declared), default=MAX_CHARACTERS)):
            raise ParameterError({name[:100]: f"value may only be {limit} characters long"})


def read_form(text: str) -> Pairs:
    """Parse a query string or form body (WHATWG ``application/x-www-form-urlencoded``).

    Raises ``ParameterError`` if it has more than ``MAX_PARAMETERS`` parameters.
    """
    if not text:
        return ()
    try:
        return parse_qsl(text, keep_blank_values=True, max_num_fields=MAX_PARAMETERS)
    except ValueError as error:
        raise ParameterError({}, f"can't read the parameters: {error}") from None


def read_json(body: bytes) -> Pairs:
    """Convert a JSON object to (name, text) pairs.

    An array gives one pair per element, booleans become 1 and 0, and ``null`` is left out. Raises
    ``ParameterError`` if the body is not a JSON object, or has other nested objects than
    ``_PROPERTY_STRINGS``.
    """
    if not body.strip():
        return ()
    try:
        value = msgspec.json.decode(body)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ParameterError({}, f"the body is not JSON: {error}") from None
    if not isinstance(value, dict):
        raise ParameterError({}, "the body must be a JSON object of parameters")
    pairs: list[tuple[str, str]] = []
    for name, item in value.items():
        if name in _PROPERTY_STRINGS and _is_flat_object(item):
            pairs.append((name, ",".join(f"{key}={_text(part)}" for key, part in item.items())))
            continue
        if name in _SEPARATORS and item and _is_texts(item):
            pairs.append((name, _SEPARATORS[name].join(item)))
            continue
        for part in item if isinstance(item, list) else [item]:
            if isinstance(part, dict | list):
                raise ParameterError(
                    {name: ("must be a plain value or an array of plain values, not a nested object")}
                )
            if part is not None:
                pairs.append((name, _text(part)))
    if len(pairs) > MAX_PARAMETERS:
        raise ParameterError({}, f"at most {MAX_PARAMETERS} parameters are allowed")
    return pairs


def _is_flat_object(value: object) -> bool:
    return isinstance(value, dict) and all(
        isinstance(part, str | int | float) or (key == "user-allow-list" and _is_texts(part))
        for key, part in value.items()
    )


def _is_texts(value: object) -> bool:
    return isinstance(value, list) and all(isinstance(part, str) for part in value)


def _text(value: object) -> str:
    if isinstance(value, list):
        return ";".join(value)
    return str(int(value)) if isinstance(value, bool) else str(value)


class Decoder:
    """Converts (name, text) pairs into the parameter model of one method. Each method has one decoder.

    ``clears`` is true for methods that change settings (PUT). For these methods, an empty string is passed
    on, so that it can clear a setting.
    """

    def __init__(self, model: type[Parameters], *, clears: bool = True) -> None:
        self._model = model
        self._sequences: frozenset[str] = frozenset(
            field.alias or name
            for name, field in model.model_fields.items()
            if _is_sequence(field.annotation)
        )
        self._optional = {
            field.alias or name for name, field in model.model_fields.items() if not field.is_required()
        } - _SELECTIONS
        # The 'content' of a storage is a list, but that of a file is not.
        self._lists = LISTS - {"content"} if "file" in model.model_fields else LISTS
        self._has_delete = "delete" in model.model_fields
        none_by_default = {
            field.alias or name for name, field in model.model_fields.items() if field.default is None
        }
        self._omitted_if_empty = (
            frozenset() if clears or self._has_delete else frozenset(self._optional & none_by_default)
        )
        """The parameters that count as omitted if their value is empty."""
        self._empty_parameters = model() if not model.model_fields else None

    def decode(self, path_values: Mapping[str, str], pairs: Pairs = ()) -> Parameters:
        """Build the parameter model from the values in the URL's path and in the query or body (``pairs``).

        Raises ``ParameterError`` with a message for each parameter that is unknown, missing, invalid, or
        given twice with different values.
        """
        if self._empty_parameters is not None and not pairs and not path_values:
            return self._empty_parameters
        values = self._gather(path_values, pairs)
        try:
            return self._model.model_validate(values)
        except ValidationError as error:
            errors = error.errors(include_url=False)
        blank = {
            str(detail["loc"][0]) for detail in errors if detail["loc"] and detail["input"] == ""
        } & self._optional
        other_errors = [detail for detail in errors if str(next(iter(detail["loc"]), "")) not in blank]
        delete_hints = {
            name: f"the value is empty; to remove the setting, send delete={name}" for name in blank
        }
        if other_errors or not blank or self._has_delete:
            messages = _error_messages(other_errors) | (delete_hints if self._has_delete else {})
            causes = {_name(error): _cause(error) for error in reversed(other_errors)}
            raise ParameterError(messages, causes=causes)
        # The only errors are empty values of optional parameters, such as numbers. Treat these as omitted.
        return self.decode(path_values, [(name, text) for name, text in pairs if name not in blank])

    def _gather(self, path_values: Mapping[str, str], pairs: Pairs) -> dict[str, object]:
        values: dict[str, object] = dict(path_values)
        errors: dict[str, str] = {}
        lists: dict[str, dict[str, None]] = {}
        omitted = self._omitted_if_empty
        if self._has_delete and not all(text for _, text in pairs):  # an empty value agrees with a deletion
            named = (key for name, text in pairs if name == "delete" for key in split_list(text))
            omitted = frozenset(named) - _SELECTIONS
        for name, text in pairs:
            if not text and name in omitted:
                continue
            if name in self._sequences:
                items = values.setdefault(name, [])
                assert isinstance(items, list)
                items.append(text)
            elif name in self._lists and name not in path_values:
                lists.setdefault(name, {})[text] = None
            elif name not in values:
                values[name] = text
            elif values[name] != text:
                errors[name] = _given_twice(name, str(values[name]), text, in_path=name in path_values)
        if errors:
            raise ParameterError(errors)
        return values | {name: ",".join(filter(None, texts)) for name, texts in lists.items()}


def _given_twice(name: str, first: str, second: str, *, in_path: bool) -> str:
    if in_path:
        return f"duplicate parameter: already defined in the path as '{first}', conflicting values"
    return f"the parameter is set twice; set one value, or write one list: {name}={first},{second}"


def _is_sequence(annotation: object) -> bool:
    """Returns whether a field's type is a sequence or set. ``Annotated`` and ``| None`` are unwrapped."""
    origin = typing.get_origin(annotation)
    if origin is typing.Annotated:
        return _is_sequence(typing.get_args(annotation)[0])
    if origin in (Union, types.UnionType):
        return any(_is_sequence(part) for part in typing.get_args(annotation))
    kind = origin or annotation
    return (
        isinstance(kind, type) and issubclass(kind, Sequence | set | frozenset) and not issubclass(kind, str)
    )


def _error_messages(errors: Iterable[ErrorDetails]) -> dict[str, str]:
    messages: dict[str, str] = {}
    for error in errors:
        messages.setdefault(_name(error), error_message(error))
    return messages


def _name(error: ErrorDetails) -> str:
    return str(error["loc"][0]) if error["loc"] else "parameters"


def _cause(error: ErrorDetails) -> Cause | None:
    context = error.get("ctx", {})
    match error["type"]:
        case "missing":
            return ErrorCode.PARAMETER_MISSING.cause()
        case "greater_than_equal":
            return ErrorCode.TOO_SMALL.cause(minimum=str(context.get("ge")))
        case "less_than_equal":
            return ErrorCode.TOO_LARGE.cause(maximum=str(context.get("le")))
        case "greater_than":
            return ErrorCode.NOT_ABOVE.cause(limit=str(context.get("gt")))
        case "int_parsing" | "int_type" | "int_from_float":
            return ErrorCode.NOT_A_WHOLE_NUMBER.cause()
        case "float_parsing" | "float_type":
            return ErrorCode.NOT_A_NUMBER.cause()
        case "literal_error" | "enum":
            choices = str(context.get("expected")).replace("' or '", "', '").replace("'", "")
            return ErrorCode.NOT_A_CHOICE.cause(choices=choices)
        case "string_too_long":
            return ErrorCode.TOO_LONG.cause(maximum=str(context.get("max_length")))
        case "string_too_short":
            return ErrorCode.TOO_SHORT.cause(minimum=str(context.get("min_length")))
    return value_cause(context.get("error"), error_message(error))


def error_message(error: ErrorDetails) -> str:
    """Converts a pydantic error to the message that the API returns for an invalid parameter."""
    kind, value, context = error["type"], error.get("input"), error.get("ctx", {})
    match kind:
        case "missing":
            return "property is missing and it is not optional"
        case "extra_forbidden":
            return "property is not defined in schema and the schema does not allow additional properties"
        case "int_parsing" | "int_type" | "int_from_float":
            return f"type check ('integer') failed - got '{value}'"
        case "float_parsing" | "float_type":
            return f"type check ('number') failed - got '{value}'"
        case "bool_parsing" | "bool_type":
            return f"type check ('boolean') failed - got '{value}'"
        case "literal_error" | "enum":
            return f"value '{value}' is not one of {context.get('expected')}"
        case "greater_than_equal":
            return f"value '{value}' must have a minimum value of {context.get('ge')}"
        case "less_than_equal":
            return f"value '{value}' must have a maximum value of {context.get('le')}"
        case "string_too_long":
            return f"value may only be {context.get('max_length')} characters long"
        case "string_too_short":
            return f"value must be at least {context.get('min_length')} characters long"
        case "string_pattern_mismatch" if context.get("pattern") == r"^/[^\x00]*$":
            return f"value '{value}' must be an absolute path, which begins with '/'"
        case "string_pattern_mismatch":
            return f"value '{value}' does not match the pattern '{context.get('pattern')}'"
        case "value_error":
            return str(context.get("error", error["msg"]))
        case _:
            return error["msg"]
