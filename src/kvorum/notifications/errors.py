"""Defines the errors that can occur when a notification is sent.

KvorumError                       the settings of the target are incomplete
├── TargetGone                    the target is disabled or was removed
└── DeliveryError                 the server can't be reached, or does not answer
    ├── LoginRefused              the server refuses the password or the token
    └── Refused                   the server refuses the notification for now
        ├── Rejected              the server will always refuse the notification
        └── RecipientsRefused     the server refuses some recipients of a mail
"""

from __future__ import annotations

from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError


class TargetGone(KvorumError):
    """The target of a waiting notification is disabled or was removed."""


class DeliveryError(KvorumError):
    """A target's server can't be reached or does not answer. All notifications for the target then wait."""

    default_code = ErrorCode.TARGET_UNREACHABLE


class LoginRefused(DeliveryError):
    """The server refuses the target's login. More attempts could lock the account."""

    default_code = ErrorCode.TARGET_REFUSES_LOGIN


class Refused(DeliveryError):
    """The server refuses this notification, but may accept it later."""

    default_code = ErrorCode.TARGET_REFUSES_MESSAGE


class Rejected(Refused):
    """The server refuses this notification, and says that another attempt is useless."""


class RecipientsRefused(Refused):
    """The server refuses the recipients in ``later`` for now, and those in ``never`` for good."""

    def __init__(self, message: str, later: tuple[str, ...], never: tuple[str, ...]) -> None:
        super().__init__(message)
        self.later, self.never = later, never
