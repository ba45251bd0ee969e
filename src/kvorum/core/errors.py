"""The errors that all packages share. Each message names the object, the cause and the next step.

    KvorumError                 500, the request could not be done
    ├── ParameterError          400, with a sentence for each parameter
    ├── AuthenticationError     401, the caller's identity could not be established
    ├── PermissionDenied        403, the caller lacks a privilege
    ├── NotImplementedHere      501, there is no such method
    ├── NoQuorum                500, the cluster can't change anything now
    ├── OutcomeUnknown          500, a change was sent, and its result is unknown
    ├── Conflict                500, the object has changed, is locked or exists already
    ├── Unreachable             595, another node could not be reached
    └── DeadlineExceeded        596, another node or QEMU did not answer in time

``code`` is the HTTP status of the API's answer. The first line of the message (at most 1,000 bytes) becomes
the HTTP reason phrase, and the body contains the whole message.

``cause`` is the stable code by which clients recognize an error (``core/error_codes.py``). It is optional.
"""

from __future__ import annotations

import errno
import os
import re
import sys
from collections.abc import Collection, Mapping
from enum import StrEnum
from typing import ClassVar, Self

from kvorum.core.error_codes import Cause, ErrorCode, cause_of, value_cause

_MISSING_PRIVILEGE = re.compile(r"Permission check failed \((/[^\s,]*), ([\w.|]+)(\)| or )")


class Failure(StrEnum):
    """Says whether a failed operation could succeed at another time or on another node."""

    TRY_AGAIN = "try-again"
    """The cause passes by itself. Examples are another operation and a lost race."""
    NOT_HERE = "not-here"
    """The operation may succeed with another node. An error whose cause is unknown counts as this."""
    NEVER = "never"
    """The operation fails on every node until somebody changes the guest or the request."""


class KvorumError(Exception):
    """A request failed. ``str(error)`` is the message for the user."""

    code: int = 500
    failure: Failure = Failure.NOT_HERE
    default_code: ClassVar[ErrorCode | None] = None
    """The code of all errors of this class that get no other one. It must have no values."""
    _cause: Cause | None = None

    @property
    def cause(self) -> Cause | None:
        """The error's code and values, if it has any."""
        if self._cause is not None:
            return self._cause
        if self.default_code is not None:
            return self.default_code.cause()
        # QEMU and other programs report a full disk only as text.
        return ErrorCode.NO_SPACE.cause() if os.strerror(errno.ENOSPC) in str(self) else None

    def because(self, code: ErrorCode, /, **values: str | int) -> Self:
        """Set the error's code and values, and return the error. The values never contain a secret."""
        return self.with_cause(code.cause(**values))

    def with_cause(self, cause: Cause | None) -> Self:
        """Take over the cause of another error, if it has one, and return this error."""
        self._cause = cause or self._cause
        return self

    def meaning(self, failure: Failure) -> Self:
        """Set the kind of failure, and return the error."""
        self.failure = failure
        return self


class ParameterError(KvorumError):
    """One or more parameters are wrong. ``errors`` maps each parameter's name to its error message.

    ``causes`` has the codes of those messages that have one. ``because`` gives all parameters the same code.
    A ``CodedText`` keeps its code. A message that quotes the ``InvalidValue`` which is being handled has that
    error's code.
    """

    code = 400
    failure = Failure.NEVER

    def __init__(
        self,
        errors: Mapping[str, str],
        message: str = "Parameter verification failed.",
        *,
        causes: Mapping[str, Cause | None] | None = None,
    ) -> None:
        super().__init__(message)
        self.errors: dict[str, str] = {name: str(text) for name, text in errors.items()}
        found = {name: cause_of(text) or value_cause(sys.exception(), text) for name, text in errors.items()}
        found |= causes or {}
        self.causes = {name: cause for name, cause in found.items() if cause and name in errors}
        self._cause = ErrorCode.INVALID_PARAMETERS.cause() if errors else None

    def with_cause(self, cause: Cause | None) -> Self:
        if cause is not None:
            self.causes = dict.fromkeys(self.errors, cause)
        return self

    def __str__(self) -> str:
        lines = [str(self.args[0]), *(f"{name}: {text}" for name, text in self.errors.items())]
        return "\n".join(lines)


class AuthenticationError(KvorumError):
    """The caller's ticket, token, password or CSRF token is missing or wrong."""

    code = 401

    def __init__(self, message: str) -> None:
        super().__init__(message)
        if message == "authentication failure":  # all failed logins must look the same, also in their code
            self.because(ErrorCode.LOGIN_FAILED)


class PermissionDenied(KvorumError):
    """The caller lacks a privilege. The message is like ``Permission check failed (/path, Priv)``."""

    code = 403
    failure = Failure.NEVER

    def __init__(self, message: str) -> None:
        super().__init__(message)
        if match := _MISSING_PRIVILEGE.match(message):  # clients parse this form, so it can't change
            self.because(ErrorCode.PRIVILEGE_MISSING, path=match[1], privileges=match[2])


class NotImplementedHere(KvorumError):
    """The requested API method does not exist. The message is like ``Method 'GET /x' not implemented``."""

    code = 501


class NoQuorum(KvorumError):
    """The node is not in a quorate partition, so nothing can be changed."""

    default_code = ErrorCode.NO_QUORUM
    failure = Failure.TRY_AGAIN


class OutcomeUnknown(KvorumError):
    """A change was sent, but it is unknown whether it took effect. Check before trying again."""

    default_code = ErrorCode.OUTCOME_UNKNOWN
    failure = Failure.TRY_AGAIN


class Conflict(KvorumError):
    """The object is locked, exists already, or is not in the state that the caller expected."""

    failure = Failure.TRY_AGAIN


class Unreachable(KvorumError):
    """Another node could not be reached."""

    code = 595
    failure = Failure.TRY_AGAIN


class DeadlineExceeded(KvorumError):
    """Another node, or QEMU, did not answer within its deadline."""

    code = 596


class HandledBy(KvorumError):
    """Another node must handle this request, so the API forwards it. Raise it before changing anything."""

    def __init__(self, node: str, path: str = "", parameters: Mapping[str, str] | None = None) -> None:
        """``path`` replaces the request's path, without ``/api2/json``, and ``parameters`` its parameters.

        With both, ``node`` may be this node, where that other method then handles the request.
        """
        super().__init__(f"node '{node}' must handle this request")
        self.node, self.path, self.parameters = node, path, parameters


def unknown_node(node: str, nodes: Collection[str]) -> str:
    """Returns the error message for a node name that is not among the cluster's ``nodes``."""
    return f"the cluster has no node '{node}', only {', '.join(nodes)}"


def check_node(node: str, nodes: Collection[str], parameter: str = "node") -> None:
    """Raise ``ParameterError`` if ``node`` is not one of the cluster's ``nodes``."""
    if node not in nodes:
        raise ParameterError({parameter: unknown_node(node, nodes)})
