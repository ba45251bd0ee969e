"""Compares the page's requests, and the answers to them, with openapi.json in all browser tests.

The servers of the tests add their faults to ``FAULTS``, and a fixture in conftest.py fails the test.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Awaitable, Callable, Iterable
from urllib.parse import parse_qsl, unquote, urlsplit

import api_schema
from aiohttp import web
from playwright.sync_api import Error, Page, Request

FAULTS: list[str] = []
_API = "/api2/json"


def check(
    verb: str, path: str, fields: Iterable[tuple[str, str]] | None, status: int, body: bytes | None
) -> None:
    """Notes the faults of one exchange. A request that was refused may have values that a user mistyped.

    ``fields`` is ``None`` for an upload, whose form the browser does not show.
    """
    faults = [] if fields is None else api_schema.request_faults(verb, path, fields)
    FAULTS.extend(fault for fault in faults if status != 400 or "is not a valid value" not in fault)
    if body is not None:
        FAULTS.extend(api_schema.answer_faults(verb, path, json.loads(body), status))


@web.middleware
async def middleware(
    request: web.Request, handler: Callable[[web.Request], Awaitable[web.StreamResponse]]
) -> web.StreamResponse:
    """Checks the exchanges of a server in this process."""
    if not request.path.startswith(f"{_API}/"):
        return await handler(request)
    if request.content_type == "multipart/form-data":
        form = [
            (name, text if isinstance(text, str) else "") for name, text in (await request.post()).items()
        ]
    else:
        form = parse_qsl(await request.text(), keep_blank_values=True)
    response = await handler(request)
    body = response.body if isinstance(response, web.Response) and isinstance(response.body, bytes) else None
    check(
        request.method,
        request.path.removeprefix(_API),
        [*request.query.items(), *form],
        response.status,
        body,
    )
    return response


def watch(page: Page) -> None:
    """Checks the exchanges of a page with a server in another process."""
    page.on("requestfinished", _check_finished)


def _check_finished(request: Request) -> None:
    url = urlsplit(request.url)
    if not url.path.startswith(f"{_API}/"):
        return
    is_upload = request.headers.get("content-type", "").startswith("multipart/")
    with contextlib.suppress(Error):  # the browser drops an answer when it leaves the page
        if (response := request.response()) is not None:
            text = url.query or request.post_data or ""
            fields = None if is_upload else parse_qsl(text, keep_blank_values=True)
            check(
                request.method, unquote(url.path.removeprefix(_API)), fields, response.status, response.body()
            )
