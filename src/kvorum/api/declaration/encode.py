"""Converts the result of a method to the JSON that existing clients expect.

Booleans become 1 and 0, ``None`` is left out, and enumerations become their values. Only a ``JsonBoolean``
becomes ``true`` or ``false``. Methods return pydantic models, dataclasses, msgspec structs, TypedDicts or
plain values, nested in any way.
"""

from __future__ import annotations

import dataclasses
import enum
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from pathlib import PurePath

import msgspec
from pydantic import BaseModel

from kvorum.core import plain_text

_AS_IS = frozenset({str, int, float, type(None)})
_encoder = msgspec.json.Encoder()


class JsonBoolean(enum.Enum):
    """A boolean for the few fields in which clients refuse 1 and 0: ``JsonBoolean(is_running)``."""

    FALSE = False
    TRUE = True

    def __bool__(self) -> bool:
        return self.value


@dataclass(frozen=True, slots=True)
class Page[T]:
    """One page of a longer list.

    In the response, ``data`` holds the page's rows, and ``total`` is the length of the whole list. ``extra``
    holds further top-level keys for the response.
    """

    rows: Sequence[T]
    total: int
    extra: Mapping[str, object] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Encoded[T]:
    """A result of type ``T`` that is already encoded as JSON, and is copied into the response unchanged.

    This is for long lists whose rows are cached as JSON. The bytes must be the same as the output of
    ``to_json(plain(result))``.
    """

    json: bytes

    @classmethod
    def rows(cls, rows: Iterable[bytes]) -> Encoded[T]:
        """Joins rows that are already encoded as JSON into one JSON array."""
        return cls(b"[%s]" % b",".join(rows))

    @classmethod
    def each(cls, rows: Iterable[object]) -> Encoded[T]:
        """Encodes a long list row by row. In a thread, that lets the event loop run meanwhile."""
        return cls.rows([to_json(plain(row)) for row in rows])


@dataclass(frozen=True, slots=True)
class Download[T]:
    """A result that sends a file from this node's disk to the client, unchanged.

    If ``data`` is set, the file is only sent for requests under ``/api2/png``. Requests for JSON get
    ``data`` instead of the file.
    """

    path: PurePath
    content_type: str
    name: str
    """The file name for the client's browser."""
    data: T | None = None


@dataclass(frozen=True, slots=True)
class Streamed:
    """A result that sends a file while it is being made. ``pieces`` may raise ``KvorumError``."""

    name: str
    size: int | None
    pieces: AsyncIterator[bytes]
    close: Callable[[], None]
    """The server calls this in any case, also if the client has left."""
    check_rights: Callable[[], Awaitable[None]] | None = None
    """The server calls this every few seconds. Its ``KvorumError`` ends the download."""


@dataclass(frozen=True, slots=True)
class ViewerFile[T]:
    """A result with the settings for a SPICE viewer.

    Requests under ``/api2/spiceconfig`` get the settings as a file. Other requests get them as JSON.
    """

    data: T
    name: str
    """The file name for the client's browser."""


def plain(value: object) -> object:
    """Convert a result to dicts, lists, texts and numbers. Raises ``TypeError`` if it has no JSON form."""
    kind = value.__class__
    if kind in _AS_IS:
        return value
    if kind is dict:
        return _object(value)  # type: ignore[arg-type]  # the class was checked above
    if kind is bool:
        return int(value)  # type: ignore[call-overload]
    if isinstance(value, list | tuple | AbstractSet):
        return [item if item.__class__ in _AS_IS else plain(item) for item in value]
    if isinstance(value, msgspec.Struct):
        names = zip(value.__struct_encode_fields__, value.__struct_fields__, strict=True)
        return _object({key: getattr(value, name) for key, name in names})
    if isinstance(value, Encoded):
        return msgspec.json.decode(value.json)
    if isinstance(value, BaseModel):
        return _object(value.model_dump(by_alias=True))
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return _object({field.name: getattr(value, field.name) for field in dataclasses.fields(value)})
    if isinstance(value, enum.Enum):
        return value.value if isinstance(value, JsonBoolean) else plain(value.value)
    if isinstance(value, str | PurePath):
        return str(value)
    if isinstance(value, Mapping):
        return _object(value)
    if isinstance(value, Sequence) and not isinstance(value, bytes | bytearray | memoryview):
        return [plain(item) for item in value]
    if isinstance(value, int | float):
        return value
    raise TypeError(f"{kind.__name__} has no JSON form")


def _object(value: Mapping[str, object]) -> dict[str, object]:
    return {
        key: item if item.__class__ in _AS_IS else plain(item)
        for key, item in value.items()
        if item is not None
    }


def to_json(value: object) -> bytes:
    """Encode a value as JSON in UTF-8. Convert the value with ``plain()`` first.

    Text read from a file can contain bytes that are invalid in UTF-8. These bytes are read as Windows-1252.
    """
    try:
        return _encoder.encode(value)
    except UnicodeEncodeError:
        return _encoder.encode(_readable(value))


def _readable(value: object) -> object:
    if isinstance(value, str):
        return plain_text.readable(value)
    if isinstance(value, dict):
        return {_readable(key): _readable(item) for key, item in value.items()}
    return [_readable(item) for item in value] if isinstance(value, list) else value


def success(result: object) -> dict[str, object]:
    """Returns the body of a successful response. It has the key ``data``, plus ``total`` for a ``Page``."""
    if isinstance(result, Page):
        return {"data": plain(result.rows), "total": result.total, **result.extra}
    if isinstance(result, Encoded):
        return {"data": msgspec.Raw(result.json)}
    if isinstance(result, Download | ViewerFile):
        return {"data": plain(result.data)}
    return {"data": plain(result)}
