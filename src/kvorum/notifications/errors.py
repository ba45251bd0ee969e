"""Defines the errors that can occur when a notification is sent.

KvorumError                       the settings of the target are incomplete
└── DeliveryError                 the server can't be reached, or does not answer
    └── Refused                   the server answers, but refuses the notification
"""

from __future__ import annotations

from kvorum.core.errors import KvorumError


class DeliveryError(KvorumError):
    """A target's server can't be reached or does not answer. All notifications for the target then wait."""


class Refused(DeliveryError):
    """The server refuses this notification.

    If the mail reached only some recipients, ``mailto`` lists the refused ones.
    """

    def __init__(self, message: str, mailto: tuple[str, ...] = ()) -> None:
        super().__init__(message)
        self.mailto = mailto
