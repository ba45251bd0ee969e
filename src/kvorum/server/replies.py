"""Builds HTTP responses in the format that existing clients expect.

An error's message appears both in the body and in the reason phrase of the status line.
"""

from __future__ import annotations

import asyncio
import logging
import secrets
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import quote

from aiohttp import web
from multidict import CIMultiDict

from kvorum.api.declaration import Download, Streamed, ViewerFile, success, to_json
from kvorum.core.error_codes import ErrorCode, causes_of
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.reconciler import until
from kvorum.core.waiting import until_first
from kvorum.server.sockets import RECHECK_INTERVAL_S

log = logging.getLogger(__name__)

JSON = "application/json;charset=UTF-8"
"""The content type of JSON responses.

Clients compare it literally, so keep the spelling: no space, and ``UTF-8`` in upper case.
"""

PNG = "png"
"""The response format for images, as in ``/api2/png/...``."""

SPICE = "spiceconfig"
"""The response format for a SPICE viewer's settings file, as in ``/api2/spiceconfig/...``."""

FORMATS = frozenset({"json", "extjs", PNG, SPICE})

TEXT = "text"
"""The response format for plain text. It is only used for paths outside /api2."""

REASON_BYTES = 1000

_HEADERS = CIMultiDict(
    {
        "Content-Type": JSON,
        "Cache-Control": "no-store",
        "X-Content-Type-Options": "nosniff",
        "Server": "kvorum",
    }
)


def reason(text: str) -> str:
    """Returns a message's first line as an HTTP reason phrase: printable, and at most 1,000 bytes."""
    lines = text.strip().splitlines()
    line = "".join(c if c.isprintable() else " " for c in lines[0]) if lines else "error"
    return line.encode("utf-8", "replace")[:REASON_BYTES].decode("utf-8", "ignore")


def reply(body: Mapping[str, object], status: int = 200, text: str = "") -> web.Response:
    """Returns an answer with a JSON body. ``text`` becomes the reason phrase."""
    phrase = reason(text) if text else "OK"
    return web.Response(body=to_json(body), status=status, reason=phrase, headers=_HEADERS.copy())


def result(value: object, response_format: str, warnings: Sequence[str] = ()) -> web.StreamResponse:
    """Returns the answer of a successful method. ``response_format`` is one of ``FORMATS``, or ``text``."""
    if isinstance(value, Download) and (value.data is None or response_format == PNG):
        return _file(value)
    if response_format == SPICE and isinstance(value, ViewerFile):
        return _viewer_file(value)
    if response_format == TEXT:
        content_type = {"Content-Type": "text/plain; version=0.0.4; charset=utf-8"}
        headers = _HEADERS.copy()
        headers.update(content_type)
        return web.Response(text=str(value), headers=headers)
    body = success(value)
    if warnings:
        body |= warning_fields(warnings)
    if response_format == "extjs":
        return reply({"success": 1, **body})
    return reply(body)


def warning_fields(warnings: Sequence[str]) -> dict[str, object]:
    """Returns the fields that an answer has for its warnings. An empty field is left out."""
    fields = {"warnings": [str(text) for text in warnings], "warning_causes": causes_of(warnings)}
    return {name: value for name, value in fields.items() if value}


def _viewer_file(file: ViewerFile[Any]) -> web.Response:
    """Returns a response with a ``[virt-viewer]`` settings file.

    The file has one ``key=value`` line per setting (GLib's manual, "Key-value file parser").
    """
    lines = "".join(f"{key}={value}\n" for key, value in file.data.items())
    headers = _HEADERS.copy()
    headers["Content-Type"] = "application/x-virt-viewer; charset=UTF-8"
    headers["Content-Disposition"] = f'attachment; filename="{_safe_filename(file.name)}"'
    return web.Response(text=f"[virt-viewer]\n{lines}", headers=headers)


def _safe_filename(name: str) -> str:
    return "".join(c if c.isalnum() or c in "-._" else "_" for c in name)


def _file(download: Download[object]) -> web.FileResponse:
    headers = _HEADERS.copy()
    headers["Content-Type"] = download.content_type
    disposition = "inline" if download.content_type.startswith("image/") else "attachment"
    headers["Content-Disposition"] = f'{disposition}; filename="{_safe_filename(download.name)}"'
    return web.FileResponse(Path(download.path), headers=headers)


async def streamed(
    request: web.BaseRequest, file: Streamed, check_access: Callable[[], None] = lambda: None
) -> web.StreamResponse:
    """Send a file at the client's pace. An error before its first byte is raised as usual.

    An error of ``check_access`` ends the download, also while the client does not read.
    """
    headers, plain_name = _HEADERS.copy(), _safe_filename(file.name.encode("ascii", "replace").decode())
    headers["Content-Type"] = "application/octet-stream"  # a browser must never show a guest's file
    headers["Content-Disposition"] = (
        f"attachment; filename=\"{plain_name}\"; filename*=UTF-8''{quote(file.name, safe='')}"
    )
    response = web.StreamResponse(headers=headers)
    response.content_length = file.size

    async def recheck() -> None:
        check_access()
        if file.check_rights is not None:
            await file.check_rights()

    async def keep_checking() -> None:
        await until(recheck, every_s=RECHECK_INTERVAL_S)  # only its error ends this

    async def send() -> None:
        async for piece in file.pieces:
            if request.transport is None or request.transport.is_closing():
                break
            if piece:
                await response.prepare(request)
                await response.write(piece)

    try:
        for task in await until_first(asyncio.create_task(keep_checking()), asyncio.create_task(send())):
            task.result()
    except KvorumError as error:
        if not response.prepared:
            raise
        log.warning("the download of '%s' has failed: %s", file.name, error)
        if request.transport is not None:
            request.transport.abort()  # shows the client that the file is incomplete
    except ConnectionError:
        pass  # the client has left
    finally:
        file.close()
    return response


def failure(error: KvorumError, response_format: str) -> web.Response:
    """Returns the answer for an error."""
    errors = error.errors if isinstance(error, ParameterError) else {}
    message = str(error.args[0]) if isinstance(error, ParameterError) else str(error)
    body: dict[str, object] = {"data": None, "message": f"{message}\n"}
    if errors:
        body["errors"] = errors
    if cause := error.cause:
        body["cause"] = cause
    if isinstance(error, ParameterError) and error.causes:
        body["causes"] = error.causes
    if response_format == "extjs":
        return reply({"success": 0, "status": error.code, **body})
    return reply(body, error.code, message)


def unexpected(error: Exception, request: str, response_format: str) -> web.Response:
    """Log an unexpected exception under a new incident id, and return an error response with that id."""
    incident = secrets.token_hex(4)
    log.error("incident %s in %s", incident, request, exc_info=error)
    message = f"internal error, incident {incident}; see the journal of pvedaemon and pveproxy on this node"
    body: dict[str, object] = {"data": None, "message": f"{message}\n", "incident": incident}
    body["cause"] = ErrorCode.INTERNAL_ERROR.cause(incident=incident)
    if response_format == "extjs":
        return reply({"success": 0, "status": 500, **body})
    return reply(body, 500, message)
