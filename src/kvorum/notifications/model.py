"""Defines events, and the notifications about them. Does no I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

import msgspec

Severity = Literal["info", "notice", "warning", "error", "unknown"]
SEVERITIES: tuple[Severity, ...] = ("info", "notice", "warning", "error", "unknown")
FIELDS = ("type", "hostname", "job-id")
"""The fields that a notification can have."""


@dataclass(frozen=True, slots=True)
class Event:
    """Something that happened. ``type`` chooses the templates that turn it into a notification."""

    type: str
    severity: Severity
    fields: Mapping[str, str] = field(default_factory=dict)
    """Values such as ``hostname`` and ``job-id``. Matchers can compare these and the event's type."""
    data: Mapping[str, object] = field(default_factory=dict)
    """The values that templates can use."""
    follows: str = ""
    """The node whose outage is the only cause. Matchers that report that outage leave this event out."""
    ends: Severity | None = None
    """For an all-clear: the severity of the alarm. Whoever gets that severity also gets this event."""


class Notification(msgspec.Struct, frozen=True):
    """The message about an event, ready to send.

    Notifications wait on disk until they are delivered, so Kvorum may read ones that an older version has
    stored. Therefore, never remove or rename a field of this class.
    """

    title: str
    message: str
    severity: str
    timestamp: int
    """The time of the event, in Unix seconds."""
    fields: Mapping[str, str]
    """The values that matchers compare: the event's fields, and its type under the key ``type``."""
    html: str = ""
    """The message as HTML, if there is a template for it."""
