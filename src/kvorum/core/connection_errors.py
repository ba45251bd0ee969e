"""Turns the errors of libraries, servers and other programs into plain words without secrets.

    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise KvorumError(f"can't reach '{host}': {describe(error, secrets=[password])}") from None

The texts of libraries' errors contain Python objects, and some contain a URL or a header with its secrets. So
no message uses ``str(error)`` for such an error.

=================================  ==========================================================
``describe(error)``                an error of aiohttp, aiosmtplib, python-ldap, ssl or a socket
``describe_unexpected(error)``     any error that ``except Exception`` has caught
``excerpt(text, secrets)``         the start of a server's answer, or of a program's output
``without_secrets(text, secrets)`` a whole text of that kind
=================================  ==========================================================

**How to add a connection to an outside server**

1. Report its errors with ``describe``, and quote its answers with ``excerpt``. Pass its secrets to both.
2. If a stored secret goes to the server, call ``require_again`` (``core/stored_secrets.py``) when the address
   changes.
3. Plant the secret in ``tests/system/tables/test_secrets_stay_secret.py``, which fails until you do.
4. Give the whole request one deadline, and read the answer with ``core/limited.py``. Add both limits to the
   table in ``docs/reference/isolation.md``.
"""

from __future__ import annotations

import base64
import html
import json
import os
import re
import socket
import ssl
import subprocess  # noqa: TID251  # only for the errors of libraries
from collections.abc import Iterable
from http import HTTPStatus
from urllib.parse import unquote, urlsplit

HIDDEN = "***"
EXCERPT_CHARS = 300
_LOGIN_IN_URL = re.compile(r"(?<=://)[^/\s]*@")
_PATH_IN_URL = re.compile(r"(://[^/?\s]*)[/?]\S+")
_QUOTED = re.compile(r"""(?<!\w)b?(['"]).*\1""", re.DOTALL)


def describe(error: BaseException, secrets: Iterable[str] = ()) -> str:
    """Returns the cause of a library's error, such as ``Connection refused``.

    The text names no host, because the caller's sentence does. Mail and LDAP servers explain their refusals,
    and such an explanation is quoted without ``secrets``.
    """
    # The libraries are slow to import, so an error is recognized by the module of its class.
    match type(error).__module__.partition(".")[0]:
        case "kvorum":
            return without_secrets(str(error), secrets)
        case "aiohttp":
            return _of_aiohttp(error)
        case "aiosmtplib":
            return _of_smtp(error, secrets)
        case "ldap":
            details = error.args[0] if error.args and isinstance(error.args[0], dict) else {}
            parts = [str(details[key]).strip() for key in ("desc", "info") if details.get(key)]
            return excerpt(", ".join(dict.fromkeys(parts)), secrets) or type(error).__name__
    match error:
        case TimeoutError():
            return "no answer in time"
        case json.JSONDecodeError():
            return "the answer is not JSON"
        case UnicodeDecodeError():
            return "the text is not valid UTF-8"
        case subprocess.CalledProcessError():  # its own text has the program's arguments
            return f"a program ended with status {error.returncode}"
        case subprocess.TimeoutExpired():
            return f"a program did not end within {error.timeout:g} s"
        case OSError() if error.filename is not None:
            return f"{_of_socket(error)}: '{error.filename}'"
        case OSError():
            return _of_socket(error)
        case _:
            return _without_values(error, secrets) or type(error).__name__


def describe_unexpected(error: BaseException) -> str:
    """Returns the message of one of Kvorum's errors, or the class and the cause of any other error."""
    name = type(error).__name__
    if type(error).__module__.startswith("kvorum."):
        return str(error) or name
    return f"{name}: {describe(error)}" if error.args else name


def without_secrets(text: str, secrets: Iterable[str] = ()) -> str:
    """Returns a foreign text without the logins in its URLs, and without ``secrets`` in any encoding."""
    longest_first = sorted({secret for secret in secrets if secret.strip()}, key=len, reverse=True)
    if longest_first:
        text = re.sub("|".join(map(_pattern, longest_first)), HIDDEN, text)
    return _LOGIN_IN_URL.sub(f"{HIDDEN}@", text)


def excerpt(text: str, secrets: Iterable[str] = (), limit: int = EXCERPT_CHARS) -> str:
    """Returns the start of a foreign text in one printable line, without secrets."""
    words = without_secrets(text, secrets)[: limit * 8].split()
    line = "".join(character if character.isprintable() else "?" for character in " ".join(words))
    return line if len(line) <= limit else f"{line[:limit]}…"


def login_secrets(user: str, password: str) -> tuple[str, ...]:
    """Returns a password, and the texts in which HTTP and SMTP send it together with the user's name."""
    return (password, f"{user}:{password}", f"\0{user}\0{password}") if password else ()


def url_secrets(url: str) -> tuple[str, ...]:
    """Returns the secrets of the login in a URL, such as a proxy's address."""
    try:
        parts = urlsplit(url)
    except ValueError:
        return (url,)
    return login_secrets(unquote(parts.username or ""), unquote(parts.password or ""))


def _pattern(secret: str) -> str:
    """Returns a regular expression for a secret as it is, in base64, or with any of its characters escaped.

    Each library escapes other characters of a URL, so each character has its own alternatives.
    """
    # aiohttp encodes a login in Latin-1.
    encoded = (base64.b64encode(secret.encode(name, "replace")).decode() for name in ("utf-8", "latin-1"))
    whole = (*encoded, secret, " ".join(secret.split()))
    return "|".join([*map(re.escape, whole), "".join(map(_character_pattern, secret))])


def _character_pattern(character: str) -> str:
    if character.isascii() and character.isalnum():
        return character
    percent = "".join(f"%{byte:02X}" for byte in character.encode(errors="replace"))
    escapes = {percent, json.dumps(character)[1:-1], f"\\u{ord(character):04x}", f"\\{character}"}
    escapes |= {
        html.escape(character),
        f"&#{ord(character)};",
        character,
        "+" if character == " " else character,
    }
    # The group is atomic, so that no secret can make the search slow.
    return f"(?>(?i:{'|'.join(map(re.escape, sorted(escapes, key=len, reverse=True)))}))"


def _without_values(error: BaseException, secrets: Iterable[str] = ()) -> str:
    """Returns the text of an unknown error without the paths of URLs, and without a refused value."""
    text = _PATH_IN_URL.sub(r"\1/…", without_secrets(str(error), secrets))
    return excerpt(_QUOTED.sub("'…'", text) if isinstance(error, ValueError | KeyError) else text)


def http_status(code: int) -> str:
    """Returns an HTTP status with its standard phrase. The server's own phrase could repeat a secret."""
    try:
        return f"{code} {HTTPStatus(code).phrase}"
    except ValueError:
        return str(code)


def _of_aiohttp(error: BaseException) -> str:
    import aiohttp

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
            return f"the proxy answered {http_status(error.status)}"
        case aiohttp.ContentTypeError():
            return "the answer is not JSON"
        case aiohttp.WSServerHandshakeError():
            return f"the websocket was refused with status {error.status}"
        case aiohttp.ClientResponseError():
            return "the answer is not valid HTTP"
        case aiohttp.InvalidURL() | aiohttp.NonHttpUrlClientError():
            return "the address is not a valid HTTP URL"
        case aiohttp.ClientOSError() if isinstance(error.__cause__, OSError):
            return describe(error.__cause__)
        case OSError() if error.errno:
            return _of_socket(error)
        case _:
            return "the connection failed"


def _of_smtp(error: BaseException, secrets: Iterable[str]) -> str:
    import aiosmtplib

    match error:
        case aiosmtplib.SMTPRecipientsRefused():
            return _of_smtp(error.recipients[0], secrets)
        case aiosmtplib.SMTPResponseException():
            return excerpt(f"{error.code} {error.message}", secrets)
        case _ if isinstance(error.__cause__, OSError):
            return describe(error.__cause__, secrets)
        case TimeoutError():
            return "no answer in time"
        case aiosmtplib.SMTPServerDisconnected():
            return "the server closed the connection"
        case _:
            return _without_values(error, secrets)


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
    text = _without_values(error)
    if text.startswith("Multiple exceptions"):  # asyncio's summary for a name with several addresses
        return "none of the server's addresses accepts the connection"
    return text or "the connection failed"
