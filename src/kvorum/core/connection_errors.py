"""Describes a failed connection in plain words.

The texts of aiohttp's and asyncio's errors contain Python objects, and some contain the URL with its secrets.
So an error message uses ``describe(error)`` instead of ``str(error)``.
"""

from __future__ import annotations

import json
import os
import socket
import ssl


def describe(error: BaseException) -> str:
    """Returns the cause of an error from aiohttp, asyncio or a socket, such as ``Connection refused``.

    The text names no host, because the caller's sentence does.
    """
    import aiohttp  # slow to import, and some callers never need it

    match error:
        case aiohttp.ClientConnectorCertificateError():
            return describe(error.certificate_error)
        case aiohttp.ClientProxyConnectionError():
            return f"can't connect to the proxy: {describe(error.os_error)}"
        case aiohttp.ClientConnectorError():
            return describe(error.os_error)
        case TimeoutError():
            return "no answer in time"
        case aiohttp.ServerFingerprintMismatch():
            return "the certificate has an unexpected fingerprint"
        case (
            aiohttp.ServerDisconnectedError()
            | aiohttp.ClientPayloadError()
            | aiohttp.ClientConnectionResetError()
        ):
            return "the connection ended before the answer was complete"
        case aiohttp.ClientHttpProxyError():
            return f"the proxy answered {error.status} {error.message}"
        case aiohttp.ContentTypeError() | json.JSONDecodeError() | UnicodeDecodeError():
            return "the answer is not JSON"
        case aiohttp.WSServerHandshakeError():
            return f"the websocket was refused with status {error.status}"
        case aiohttp.ClientResponseError():
            return "the answer is not valid HTTP"
        case aiohttp.InvalidURL() | aiohttp.NonHttpUrlClientError():
            return "the address is not a valid HTTP URL"
        case aiohttp.ClientOSError() if isinstance(error.__cause__, OSError):
            return describe(error.__cause__)
        case OSError():
            return _of_socket(error)
        case _:
            return str(error) or "the connection failed"


def _of_socket(error: OSError) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"the certificate is not accepted ({error.verify_message.rstrip('.')})"
    if isinstance(error, ssl.SSLError):
        reason = getattr(error, "reason", None) or "unknown error"
        return f"TLS failed ({reason.lower().replace('_', ' ')})"
    if isinstance(error, socket.gaierror):
        return f"the name can't be resolved ({error.strerror})"
    if error.errno:
        return os.strerror(error.errno)  # asyncio's own text is "Connect call failed ('192.0.2.1', 8006)"
    if isinstance(error, ConnectionResetError):
        return "the server closed the connection"
    text = error.strerror or str(error)
    if text.startswith("Multiple exceptions"):  # asyncio's summary for a name with several addresses
        return "none of the server's addresses accepts the connection"
    return text or "the connection failed"
