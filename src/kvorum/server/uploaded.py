"""Reads a body of ``multipart/form-data`` (RFC 7578) as it arrives: fields, then one file.

The file must be the last part, so that its destination is known before its content arrives. The number of
fields and the size of each field are limited.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import aiohttp
from aiohttp import BodyPartReader, MultipartReader, web

from kvorum.api.declaration import Pairs, Upload
from kvorum.core.connection_errors import excerpt
from kvorum.core.errors import ParameterError

CHUNK_BYTES = 64 << 10
FIELD_BYTES = 64 << 10
MAX_FIELDS = 32
FILE = "filename"
"""The API parameter for the uploaded file's name.

The client can send the parameter as a form field. By default, the name comes from the file part's header.
"""

_INVALID_BODY_ERRORS = (
    ValueError,
    AssertionError,
    aiohttp.ClientPayloadError,
    aiohttp.http.HttpProcessingError,
)
"""The exceptions that aiohttp's multipart reader raises for an invalid body."""


class UploadedFile(Upload):
    """An uploaded file that is streamed after the form fields.

    The upload fails if the client sends nothing for ``timeout_s`` seconds.
    """

    def __init__(self, reader: MultipartReader, part: BodyPartReader, timeout_s: float) -> None:
        self._reader = reader
        self._part = part
        self._timeout_s = timeout_s

    @classmethod
    async def begin(cls, request: web.BaseRequest, timeout_s: float) -> tuple[Pairs, UploadedFile]:
        """Read the form fields that precede the file. Raises ``ParameterError`` if the body is invalid."""
        if request.content_type != "multipart/form-data":
            raise ParameterError({}, f"send a file as multipart/form-data, in a part named '{FILE}'")
        pairs: list[tuple[str, str]] = []
        try:
            reader = await request.multipart()
            while len(pairs) < MAX_FIELDS:
                async with asyncio.timeout(timeout_s):
                    part = await reader.next()
                    if part is None:
                        raise ParameterError({FILE: "the file is missing: its part must have a file name"})
                    if not isinstance(part, BodyPartReader) or not part.name:
                        raise ParameterError(
                            {}, ("each part of the body needs a name and can't have parts itself")
                        )
                    if part.filename is not None:
                        if all(name != FILE for name, _ in pairs):
                            pairs.append((FILE, part.filename))
                        return pairs, cls(reader, part, timeout_s)
                    pairs.append((part.name, await _field(part)))
        except _INVALID_BODY_ERRORS as error:
            raise _invalid_body_error("the body is not valid multipart/form-data", error) from None
        except TimeoutError:
            raise _stalled_error(timeout_s) from None
        raise ParameterError({}, f"at most {MAX_FIELDS} fields are allowed before the file")

    async def chunks(self) -> AsyncIterator[bytes]:
        try:
            while True:
                async with asyncio.timeout(self._timeout_s):
                    chunk = await self._part.read_chunk(CHUNK_BYTES)
                if not chunk:
                    break
                yield chunk
            async with asyncio.timeout(self._timeout_s):
                next_part = await self._reader.next()
        except _INVALID_BODY_ERRORS as error:
            raise _invalid_body_error("the file was not received completely", error) from None
        except TimeoutError:
            raise _stalled_error(self._timeout_s) from None
        if next_part is not None:
            raise ParameterError({next_part.name or FILE: "must be sent before the file"} if isinstance(
                next_part, BodyPartReader
            ) else {}, "the file must be the last part of the body")  # fmt: skip


async def _field(part: BodyPartReader) -> str:
    data = bytearray()
    while chunk := await part.read_chunk(CHUNK_BYTES):
        data += chunk
        if len(data) > FIELD_BYTES:
            raise ParameterError({part.name or "": f"is longer than {FIELD_BYTES} bytes"})
    return data.decode("utf-8")


def _invalid_body_error(what: str, error: Exception) -> ParameterError:
    """The library's text quotes the client's body, and the audit log records this error."""
    return ParameterError({}, f"{what}: {excerpt(str(error))}")


def _stalled_error(timeout_s: float) -> ParameterError:
    return ParameterError({}, f"no more data of the body was received within {timeout_s:g} s")
