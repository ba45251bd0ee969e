"""Derives the JSON schema of a method's answer from its annotated result type. Does no I/O.

The schema follows two rules of ``encode.plain``: booleans become 0 or 1, and objects omit fields whose value
is ``None``. No library generates schemas with these rules.
"""

from __future__ import annotations

import dataclasses
import enum
import types
import typing
from collections.abc import Mapping
from collections.abc import Sequence as AbstractSequence
from collections.abc import Set as AbstractSet
from typing import Any, Union

import msgspec
from pydantic import BaseModel

from kvorum.interface.declare import Work
from kvorum.interface.encode import Download, Encoded, Page, ViewerFile

Schema = dict[str, Any]

_PLAIN: Mapping[object, Schema] = {
    str: {"type": "string"},
    int: {"type": "integer"},
    float: {"type": "number"},
    bool: {"type": "integer", "enum": [0, 1]},
    type(None): {"type": "null"},
}
UPID: Schema = {"type": "string", "pattern": "^UPID:", "description": "The id of the task that was started."}


def result_schema(result: Any) -> Schema:
    """Returns the schema of the ``data`` field in a method's answer.

    ``result`` is the method's return type. The schema is empty if the method can return anything.
    """
    if result is Work:
        return dict(UPID)
    if result in _PLAIN:
        return dict(_PLAIN[result])
    origin, parts = typing.get_origin(result), typing.get_args(result)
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
    if not isinstance(kind, type):
        return {}
    return _class(kind, parts)


def is_page(result: Any) -> bool:
    """Returns whether the result may be a ``Page``, whose response has ``total`` as well as ``data``."""
    return any((typing.get_origin(part) or part) is Page for part in _alternatives(result))


def is_download(result: Any) -> bool:
    """Returns whether the answer may be a file instead of JSON."""
    return any((typing.get_origin(part) or part) is Download for part in _alternatives(result))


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
        not_none = [part for part in parts if part is not type(None)]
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
