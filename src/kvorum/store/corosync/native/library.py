"""Loads Corosync's libraries at their first use, and converts error codes to exceptions."""

from __future__ import annotations

from functools import cache
from typing import Any

from kvorum.store.corosync.errors import CorosyncMissing, error_of
from kvorum.store.corosync.native._abi import ffi

CS_OK = 1
CS_ERR_TRY_AGAIN = 6
CS_ERR_INTERRUPT = 16
DISPATCH_ONE_NONBLOCKING = 4
TRACK_CURRENT = 1
TRACK_CHANGES = 2

_LIBRARIES = {
    "cpg": ("libcpg.so.4", "libcpg4"),
    "quorum": ("libquorum.so.5", "libquorum5"),
    "votequorum": ("libvotequorum.so.8", "libvotequorum8"),
    "cmap": ("libcmap.so.4", "libcmap4"),
    "cfg": ("libcfg.so.7", "libcfg7"),
}
"""Maps each Corosync service to its client library: the file name and the Debian package.

The file name includes the ABI version.
"""

__all__ = [
    "CS_ERR_INTERRUPT",
    "CS_ERR_TRY_AGAIN",
    "CS_OK",
    "DISPATCH_ONE_NONBLOCKING",
    "TRACK_CHANGES",
    "TRACK_CURRENT",
    "call",
    "ffi",
    "library",
]


@cache
def library(service: str) -> Any:
    """Load and return the client library of a Corosync service, such as ``cpg``.

    Raises ``CorosyncMissing`` if the library is not installed.
    """
    file, package = _LIBRARIES[service]
    try:
        return ffi.dlopen(file)
    except OSError as error:
        raise CorosyncMissing(
            file, "missing", f"can't load {file} ({error}); install it with 'apt install {package}'"
        ) from None


def call(service: str, function: str, *arguments: Any) -> None:
    """Call a C function in a service's library. Raises ``CorosyncError`` unless the result is CS_OK."""
    code = getattr(library(service), function)(*arguments)
    if code != CS_OK:
        raise error_of(function, code)
