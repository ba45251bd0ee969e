"""Reads credentials from a request's headers. This module does not verify the credentials."""

from __future__ import annotations

import os
import re
import socket
import struct
from collections.abc import Mapping
from urllib.parse import unquote

from aiohttp import hdrs, web

from kvorum.api.access import Credentials
from kvorum.api.declaration import ROOT, Identity

COOKIE = "PVEAuthCookie"
CSRF_HEADER = "CSRFPreventionToken"
PARAMETERS_HEADER = "Kvorum-Parameters"
"""The header in which a calling node sends its signature of the call's parameters."""
FORWARDED_FOR = "X-Forwarded-For"
"""The header with the client's address. pveproxy sets it on every request to pvedaemon."""

_NONE = Credentials()


def read(headers: Mapping[str, str]) -> Credentials:
    """Read a request's credentials from the ``Authorization`` header, or else from the cookie.

    Either value may be percent-encoded.
    """
    authorization = headers.get(hdrs.AUTHORIZATION)
    if authorization:
        # Prometheus can only write a blank after the scheme.
        kind, _, text = re.sub("^PVEAPIToken ", "PVEAPIToken=", authorization).partition("=")
        match kind:
            case "PVEAPIToken":
                return Credentials(token=_raw(text))
            case "PVEAuthCookie":
                return Credentials(ticket=_raw(text), csrf=headers.get(CSRF_HEADER, ""))
            case "KvorumNode":
                return Credentials(
                    node_ticket=_raw(text), parameters_signature=_raw(headers.get(PARAMETERS_HEADER, ""))
                )
            case _:
                pass  # another scheme, such as that of a proxy in between
    cookies = headers.get(hdrs.COOKIE)
    if cookies:
        for part in cookies.split(";"):
            name, _, text = part.strip().partition("=")
            if name == COOKIE and text:
                return Credentials(ticket=_raw(text.strip('"')), csrf=headers.get(CSRF_HEADER, ""))
    return _NONE


def _raw(text: str) -> str:
    """Undo the percent-encoding of a ticket or token.

    This is safe for a value that was not encoded, because tickets and tokens never contain a per cent sign.
    """
    return unquote(text) if "%" in text else text


def command_identity(request: web.BaseRequest) -> Identity | None:
    """Returns ``root@pam`` if the request comes from a local command such as ``qm``, else ``None``.

    A local command connects to pvedaemon's Unix socket, and runs as root or as the same user as this daemon.
    The kernel reports the client's user (unix(7), SO_PEERCRED). A request forwarded by pveproxy has an
    ``X-Forwarded-For`` header, and never counts as a local command.
    """
    if FORWARDED_FOR in request.headers or request.transport is None:
        return None
    peer = request.transport.get_extra_info("socket")
    if peer is None or peer.family != socket.AF_UNIX:
        return None
    raw = peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    _, uid, _ = struct.unpack("3i", raw)
    return Identity(user=ROOT, address="local") if uid in (0, os.getuid()) else None
