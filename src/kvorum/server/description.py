"""Serves the API's documentation, as ``/api2/openapi.json`` and as web pages under ``/api2/html/``.

The OpenAPI document is generated in advance. Anyone may read it, since it says nothing about this node. The
pages use no JavaScript and load nothing from other servers.
"""

from __future__ import annotations

import json
import re
from pathlib import Path

from aiohttp import hdrs, web

import kvorum.api.declaration
from kvorum.api.declaration import reference

DOCUMENT = "/api2/openapi.json"
PAGES = "/api2/html"
FILE = Path(kvorum.api.declaration.__file__).with_name("openapi.json")

_COMMON = {"Cache-Control": "no-cache", "X-Content-Type-Options": "nosniff", "Server": "kvorum"}
_JSON = {**_COMMON, "Content-Type": "application/json;charset=UTF-8"}
_HTML = {
    **_COMMON,
    "Content-Type": "text/html;charset=UTF-8",
    "Content-Security-Policy": "default-src 'none'; base-uri 'none'; frame-ancestors 'none'",
    "Referrer-Policy": "no-referrer",
}
_LINK = re.compile(r'href="(\w+)\.md"')


class Description:
    """Serves the OpenAPI document and its HTML pages. The pages are built on first request and cached."""

    def __init__(self) -> None:
        self._page_cache: dict[str, bytes] = {}

    def handles_path(self, path: str) -> bool:
        """Returns whether a path belongs to the API's documentation."""
        return path in (DOCUMENT, PAGES) or path.startswith(f"{PAGES}/")

    def handle(self, request: web.BaseRequest, path: str) -> web.StreamResponse:
        """Answer a GET or HEAD request for the OpenAPI document or one of its HTML pages."""
        if request.method not in (hdrs.METH_GET, hdrs.METH_HEAD):
            return web.Response(status=405, text="only GET\n", headers={**_COMMON, "Allow": "GET, HEAD"})
        if path == DOCUMENT:
            return web.FileResponse(FILE, headers=_JSON)
        if path == PAGES:
            return web.Response(status=301, headers={**_COMMON, "Location": f"{PAGES}/"})
        page = self._pages().get(path.removeprefix(f"{PAGES}/"))
        if page is None:
            return web.Response(status=404, text="no such page\n", headers=_COMMON)
        return web.Response(body=page, headers=_HTML)

    def _pages(self) -> dict[str, bytes]:
        if not self._page_cache:
            from markdown_it import MarkdownIt

            markdown = MarkdownIt("commonmark", {"html": False}).enable("table")
            for name, text in reference.pages(json.loads(FILE.read_bytes())).items():
                area = "" if name == "README.md" else name.removesuffix(".md")
                body = _LINK.sub(r'href="\1"', markdown.render(text))
                self._page_cache[area] = _page(area, body).encode()
        return self._page_cache


def _page(area: str, body: str) -> str:
    back_link = "" if not area else '<p><a href="./">The API</a></p>\n'
    return (
        '<!doctype html>\n<html lang="en">\n<meta charset="utf-8">\n'
        '<meta name="viewport" content="width=device-width">\n'
        '<meta name="color-scheme" content="light dark">\n'
        f"<title>Kvorum API {area}</title>\n{back_link}{body}</html>\n"
    )
