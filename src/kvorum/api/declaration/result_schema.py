"""Derives the JSON schema of a method's answer from its annotated result type. Does no I/O.

The schema follows two rules of ``encode.plain``: booleans become 0 or 1, and objects omit fields whose value
is ``None``. No library generates schemas with these rules.
"""

from __future__ import annotations

import dataclasses
import enum
import types
import typing
from collections.abc import Collection, Mapping
from collections.abc import Sequence as AbstractSequence
from collections.abc import Set as AbstractSet
from typing import Annotated, Any, Union

import msgspec
from pydantic import BaseModel

from kvorum.api.declaration.declare import Work
from kvorum.api.declaration.encode import Download, Encoded, JsonBoolean, Page, Streamed, ViewerFile

Schema = dict[str, Any]

_PLAIN: Mapping[object, Schema] = {
    str: {"type": "string"},
    int: {"type": "integer"},
    float: {"type": "number"},
    bool: {"type": "integer", "enum": [0, 1]},
    JsonBoolean: {"type": "boolean"},
    type(None): {"type": "null"},
}
UPID: Schema = {"type": "string", "pattern": "^UPID:", "description": "The id of the task that was started."}


class Fields:
    """Declares the fields of a row that is built as a plain dict, such as the settings from a file.

        JobRow = Annotated[dict[str, object], Fields({"id": str, "next-run": int | None}, CreateParameters)]

    mypy can't check such a row, so prefer a ``TypedDict``. A field that allows ``None`` is optional, and a
    nested dict stands for an object.

    Each of ``settings`` adds optional fields. It is a mapping of names to types, or the parameters of the
    method that stores the settings. ``hidden`` names the settings that the row never has, such as passwords.
    ``others`` is the type of all further fields, if the row has any.
    """

    __slots__ = ("fields", "hidden", "others", "settings")

    def __init__(
        self,
        fields: Mapping[str, object],
        *settings: type[BaseModel] | Mapping[str, object],
        hidden: Collection[str] = (),
        others: object = None,
    ) -> None:
        self.fields, self.settings, self.hidden, self.others = fields, settings, hidden, others


class Beside:
    """Declares optional keys that a ``Page`` puts beside ``data``: ``Annotated[Page[Row], Beside(…)]``."""

    def __init__(self, **keys: object) -> None:
        self.keys = keys


Opaque = Annotated[Mapping[str, object], Fields({}, others=object)]
"""An object whose fields are deliberately left undeclared, such as a dump for debugging."""

TROUBLE = "kvorum-trouble"
"""The field of a list's row that says what is wrong with the entry."""
_Row = typing.TypeVar("_Row")
Marked = Annotated[_Row, TROUBLE]
"""A row that gets ``TROUBLE`` if its entry in a file has an error (see ``ClusterFile.lists``)."""


def body_schema(result: Any) -> Schema:
    """Returns the schema of the whole body of a method's answer."""
    properties = {"data": result_schema(result), "warnings": result_schema(list[str])}
    properties["warning_causes"] = {
        "type": "object",
        "additionalProperties": {"$ref": "#/components/schemas/ErrorCause"},
    }
    if typing.get_origin(result) is typing.Annotated and isinstance(result.__metadata__[0], Beside):
        properties |= {key: result_schema(hint) for key, hint in result.__metadata__[0].keys.items()}
        result = result.__origin__
    if is_page(result):
        properties["total"] = {"type": "integer"}
    return {"type": "object", "required": ["data"], "properties": properties}


def result_schema(result: Any) -> Schema:
    """Returns the schema of the ``data`` field in a method's answer.

    ``result`` is the method's return type. The schema is empty if the method can return anything.
    """
    if result is Work:
        return dict(UPID)
    if isinstance(result, dict):
        return _object(result, frozenset(result))
    if result in _PLAIN:
        return dict(_PLAIN[result])
    origin, parts = typing.get_origin(result), typing.get_args(result)
    if origin is typing.Annotated and parts[-1] == TROUBLE:
        row = _fields(parts[-2]) if isinstance(parts[-2], Fields) else result_schema(parts[0])
        return {**row, "properties": {**row.get("properties", {}), TROUBLE: {"type": "string"}}}
    if origin is typing.Annotated and isinstance(parts[-1], Fields):
        return _fields(parts[-1])
    if origin in (typing.Annotated, Encoded, Download, ViewerFile):
        return result_schema(parts[0])
    if origin is typing.Literal:
        return {"enum": list(parts)}
    if origin in (Union, types.UnionType):
        json_parts = [part for part in parts if not is_download(part)]
        schemas = [result_schema(part) for part in json_parts]
        return {"anyOf": schemas} if len(schemas) > 1 else schemas[0]
    if typing.is_typeddict(result):
        return _typed_dict(result)
    kind = origin or result
    if not isinstance(kind, type) or kind is Streamed:
        return {}
    return _class(kind, parts)


def is_page(result: Any) -> bool:
    """Returns whether the result may be a ``Page``, whose response has ``total`` as well as ``data``."""
    return any((typing.get_origin(part) or part) is Page for part in _alternatives(result))


def is_download(result: Any) -> bool:
    """Returns whether the answer may be a file instead of JSON."""
    return any((typing.get_origin(part) or part) in (Download, Streamed) for part in _alternatives(result))


def is_picture(result: Any) -> bool:
    """Returns whether a method's result may be an image.

    Such a result is a ``Download`` that also has ``data``. Clients that ask for JSON get ``data`` instead of
    the image.
    """
    return any(
        typing.get_origin(part) is Download and typing.get_args(part) != (types.NoneType,)
        for part in _alternatives(result)
    )


def is_viewer_file(result: Any) -> bool:
    """Returns whether the answer is a file for a remote viewer."""
    return typing.get_origin(result) is ViewerFile


def _alternatives(result: Any) -> tuple[Any, ...]:
    union = typing.get_origin(result) in (Union, types.UnionType)
    return typing.get_args(result) if union else (result,)


def _class(kind: type, parts: tuple[Any, ...]) -> Schema:
    if issubclass(kind, enum.Enum):
        return {"enum": [member.value for member in kind]}
    if issubclass(kind, BaseModel):
        hints = {f.serialization_alias or f.alias or n: f.annotation for n, f in kind.model_fields.items()}
        return _object(hints, frozenset(hints))
    if issubclass(kind, msgspec.Struct):
        hints = typing.get_type_hints(kind)
        names = zip(kind.__struct_encode_fields__, kind.__struct_fields__, strict=True)
        return _object({key: hints[name] for key, name in names}, frozenset(kind.__struct_encode_fields__))
    if issubclass(kind, Page):
        return {"type": "array", "items": result_schema(parts[0]) if parts else {}}
    if dataclasses.is_dataclass(kind):
        hints = typing.get_type_hints(kind)
        field_names = [field.name for field in dataclasses.fields(kind)]
        return _object({name: hints[name] for name in field_names}, frozenset(field_names))
    if issubclass(kind, Mapping):
        return {"type": "object", "additionalProperties": result_schema(parts[1]) if len(parts) == 2 else {}}
    if issubclass(kind, AbstractSequence | AbstractSet) and not issubclass(kind, str | bytes):
        return {"type": "array", "items": result_schema(parts[0]) if parts else {}}
    return {"type": "string"} if issubclass(kind, str) else {}


def _fields(declared: Fields) -> Schema:
    optional: dict[str, object] = {}
    for settings in declared.settings:
        if isinstance(settings, Mapping):
            optional |= settings
        else:
            optional |= {f.alias or name: _stored(f.annotation) for name, f in settings.model_fields.items()}
    shown = {name: hint for name, hint in optional.items() if name not in declared.hidden}
    schema = _object({**shown, **declared.fields}, frozenset(declared.fields))
    if declared.others is not None:
        schema["additionalProperties"] = True if declared.others is object else result_schema(declared.others)
    return schema


def _stored(parameter: Any) -> Any:
    """Returns the type with which the API shows a parameter's stored value.

    A file that was edited by hand may have any text in place of a number or of a fixed choice.
    """
    origin, parts = typing.get_origin(parameter), typing.get_args(parameter)
    if origin in (typing.Annotated, Union, types.UnionType):
        return _stored(parts[0])
    if origin in (list, tuple):
        return list[str]
    if parameter in (int, float):
        return parameter | str
    return bool if parameter is bool else str


def _typed_dict(kind: Any) -> Schema:
    """Returns the schema of a TypedDict.

    The optional keys are found from the type hints, because ``__required_keys__`` is wrong with postponed
    annotations (see the documentation of ``TypedDict``).
    """
    hints = typing.get_type_hints(kind, include_extras=True)
    origins = {name: typing.get_origin(hint) for name, hint in hints.items()}
    optional = {name for name, origin in origins.items() if origin is typing.NotRequired}
    if not kind.__total__:
        optional |= {name for name, origin in origins.items() if origin is not typing.Required}
    unwrapped = {
        name: typing.get_args(hint)[0] if origins[name] in (typing.NotRequired, typing.Required) else hint
        for name, hint in hints.items()
    }
    return _object(unwrapped, frozenset(unwrapped.keys() - optional))


def _object(hints: Mapping[str, Any], required_names: frozenset[str]) -> Schema:
    """Returns the schema of an object.

    The API omits fields whose value is ``None``. So a field that allows ``None`` is optional in the schema.
    """
    required, properties = [], {}
    for name, hint in hints.items():
        parts = typing.get_args(hint) if typing.get_origin(hint) in (Union, types.UnionType) else (hint,)
        not_none = [part for part in parts if part not in (types.NoneType, msgspec.UnsetType)]
        if len(not_none) == 1:
            properties[name] = result_schema(not_none[0])
        else:
            properties[name] = {"anyOf": [result_schema(part) for part in not_none]}
        if name in required_names and len(not_none) == len(parts):
            required.append(name)
    schema: Schema = {"type": "object", "properties": properties}
    if required:
        schema["required"] = required
    return schema
