"""Defines the exceptions for the error codes of Corosync's libraries.

CorosyncError            any error code; ``name`` is Corosync's name for it, such as CS_ERR_TOO_BIG
├── CorosyncMissing      the libraries are not installed
├── CorosyncGone         corosync is not running or has ended: open a new handle
├── CorosyncBusy         CS_ERR_TRY_AGAIN: flow control or a membership change; the call may work soon
├── CorosyncNotFound     the key, node or group does not exist
└── CorosyncDenied       the call is only allowed for root and for users named in corosync.conf
"""

from __future__ import annotations

from kvorum.core.errors import KvorumError

NAMES = {
    2: "CS_ERR_LIBRARY",
    3: "CS_ERR_VERSION",
    4: "CS_ERR_INIT",
    5: "CS_ERR_TIMEOUT",
    6: "CS_ERR_TRY_AGAIN",
    7: "CS_ERR_INVALID_PARAM",
    8: "CS_ERR_NO_MEMORY",
    9: "CS_ERR_BAD_HANDLE",
    10: "CS_ERR_BUSY",
    11: "CS_ERR_ACCESS",
    12: "CS_ERR_NOT_EXIST",
    13: "CS_ERR_NAME_TOO_LONG",
    14: "CS_ERR_EXIST",
    15: "CS_ERR_NO_SPACE",
    16: "CS_ERR_INTERRUPT",
    17: "CS_ERR_NAME_NOT_FOUND",
    18: "CS_ERR_NO_RESOURCES",
    19: "CS_ERR_NOT_SUPPORTED",
    20: "CS_ERR_BAD_OPERATION",
    21: "CS_ERR_FAILED_OPERATION",
    22: "CS_ERR_MESSAGE_ERROR",
    23: "CS_ERR_QUEUE_FULL",
    24: "CS_ERR_QUEUE_NOT_AVAILABLE",
    25: "CS_ERR_BAD_FLAGS",
    26: "CS_ERR_TOO_BIG",
    27: "CS_ERR_NO_SECTIONS",
    28: "CS_ERR_CONTEXT_NOT_FOUND",
    30: "CS_ERR_TOO_MANY_GROUPS",
    100: "CS_ERR_SECURITY",
}
"""Corosync's error codes (corotypes.h) by number. 1 is CS_OK."""


class CorosyncError(KvorumError):
    """Corosync refused a call.

    ``call`` is the name of the C function. ``name`` is Corosync's name for the error, such as CS_ERR_TOO_BIG.
    """

    def __init__(self, call: str, name: str, message: str = "") -> None:
        super().__init__(message or f"corosync: {call} answered {name}")
        self.call = call
        self.name = name


class CorosyncMissing(CorosyncError):
    """A library of Corosync is not installed."""


class CorosyncGone(CorosyncError):
    """Corosync is not running, or ended while this handle was open. The handle can't be used any longer."""


class CorosyncBusy(CorosyncError):
    """Corosync can't accept the call now, because of flow control or a membership change. Retry soon."""


class CorosyncNotFound(CorosyncError):
    """The key, node or group does not exist."""


class CorosyncDenied(CorosyncError):
    """The call is only allowed for root and for users named in Corosync's configuration."""


def error_of(call: str, code: int) -> CorosyncError:
    """Returns the exception for an error code. ``call`` is the name of the C function that failed."""
    name = NAMES.get(code, f"CS_ERR_{code}")
    match name:
        case "CS_ERR_LIBRARY" | "CS_ERR_BAD_HANDLE":
            return CorosyncGone(
                call,
                name,
                f"corosync does not answer ({call}: {name}); see 'systemctl status corosync'",
            )
        case "CS_ERR_TRY_AGAIN" | "CS_ERR_QUEUE_FULL" | "CS_ERR_TIMEOUT":
            return CorosyncBusy(call, name, f"corosync is busy ({call}: {name}); try again")
        case "CS_ERR_NOT_EXIST" | "CS_ERR_NAME_NOT_FOUND":
            return CorosyncNotFound(call, name)
        case "CS_ERR_ACCESS" | "CS_ERR_SECURITY":
            return CorosyncDenied(call, name, f"corosync refuses {call} ({name}): root is needed")
    return CorosyncError(call, name)
