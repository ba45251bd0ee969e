"""Serves the files of the web page, and the manual under /manual/.

If a path matches no file, the answer is ``index.html``, because the path may be one of the page's routes.
Under /assets/ and /manual/, a missing file gets a 404 instead.

If a file of the page has a content hash in its name, browsers may cache it forever.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from urllib.parse import unquote

from aiohttp import web
from multidict import CIMultiDict

DIRECTORY = Path(__file__).parent / "page"

_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; font-src 'self'; img-src 'self' data:; "
    "connect-src 'self'; manifest-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
)
"""The Content Security Policy, which lets the page load only this node's own files.

The browser tests use the same policy.
"""

_HEADERS = {
    "Content-Security-Policy": _POLICY,
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Server": "kvorum",
}

_HASHED = re.compile(r"[-.][A-Za-z0-9_-]{8,255}+\.[a-z0-9]+$")
_SEGMENT = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9_.@-]*")
_FOREVER = "public, max-age=31536000, immutable"
_NOT_BUILT = "The page is not built yet. The API answers at /api2/json. In the repository: make page\n"


class BuiltPage:
    """Serves the built web page from a directory, and the manual from the folder ``manual`` beside it."""

    def __init__(self, directory: Path = DIRECTORY) -> None:
        self._directory = directory

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Answer a GET or HEAD request. Unknown paths outside /assets/ and /manual/ get ``index.html``."""
        if request.method not in ("GET", "HEAD"):
            return web.Response(status=405, text="only GET\n", headers={**_HEADERS, "Allow": "GET, HEAD"})
        path = unquote(request.raw_path.partition("?")[0])
        if path == "/manual" or path.startswith("/manual/"):
            return self._manual(path)
        file = _file(self._directory, path)
        if file is None and path.startswith("/assets/"):
            return web.Response(status=404, text="no such file\n", headers=_HEADERS)
        headers = CIMultiDict(_HEADERS)
        hashed = file is not None and _HASHED.search(file.name) is not None
        headers["Cache-Control"] = _FOREVER if hashed else "no-cache"
        file = file or self._directory / "index.html"
        if not file.is_file():
            return web.Response(status=503, text=_NOT_BUILT, headers=headers)
        return web.FileResponse(file, headers=headers)

    def _manual(self, path: str) -> web.StreamResponse:
        if path == "/manual":  # The links of the index are relative to the folder.
            return web.Response(status=301, headers={**_HEADERS, "Location": "manual/"})
        name = path.removeprefix("/manual") + ("index.html" if path.endswith("/") else "")
        file = _file(self._directory.with_name("manual"), name)
        if file is None:
            return web.Response(status=404, text="The manual has no such page.\n", headers=_HEADERS)
        return web.FileResponse(file, headers={**_HEADERS, "Cache-Control": "no-cache"})


def _file(directory: Path, path: str) -> Path | None:
    segments = path.strip("/").split("/")
    if not all(_SEGMENT.fullmatch(segment) for segment in segments):
        return None
    file = directory.joinpath(*segments)
    return file if os.path.isfile(file) else None  # noqa: PTH113 (Path.is_file raises for a long name)
